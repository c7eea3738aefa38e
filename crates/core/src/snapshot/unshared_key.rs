//! The record that a keyring was created from the configured key, and that its node has never met a member.
//!
//! The record is in the snapshot, because every release, and Serf, appends the members that it meets to that file. An earlier
//! release that rewrites the file drops the record, and a lost snapshot takes the record with it.
//!
//! Invariant: the record never outlasts the evidence of a member.

use super::{Known, Record, Snapshot};
use crate::crypto::Key;

impl Snapshot {
    /// The line to append after the keyring file was created from `key`. It reveals nothing of the key.
    pub fn unshared_key_line(key: &Key) -> Vec<u8> {
        let mut line = Vec::new();
        Record::UnsharedKey(key.fingerprint()).write(&mut line);
        line
    }

    /// Whether the keyring file was created from `key`, and this node has met no member, before or since.
    pub fn is_key_unshared(&self, key: &Key) -> bool {
        self.unshared_key == Some(key.fingerprint())
    }
}

impl Known {
    /// Whether the record shows another member than the file's owner. Without an owner, every member counts.
    pub(super) fn names_other_member(&self, record: &Record) -> bool {
        match record {
            Record::Alive(name, _)
            | Record::Failed(name, _)
            | Record::Away(name, _)
            | Record::Answered(name, _) => self.owner.as_ref().is_none_or(|owner| owner.name != *name),
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const ALONE: &str = "# owner: a 10.0.0.1:7946 0\nalive: a 10.0.0.1:7946\n# seed: 10.0.0.1\n";
    const MEMBER: &str = "alive: b 10.0.0.2:7946\n";

    /// The verdict on a file with these lines around the record. A compaction must not change it.
    fn is_unshared(before: &str, key: &Key, after: &str) -> bool {
        let file = [before.as_bytes(), &Snapshot::unshared_key_line(key), after.as_bytes()].concat();
        let snapshot = Snapshot::parse(&file, false);

        let mut compacted = Vec::new();
        Known::from(&snapshot).write(&mut compacted);
        assert_eq!(Snapshot::parse(&compacted, false).unshared_key, snapshot.unshared_key);
        snapshot.is_key_unshared(key)
    }

    proptest! {
        #[test]
        fn key_of_a_lone_node_stays_unshared(bytes: [u8; 16]) {
            let key = Key::from_bytes(&bytes).expect("16 bytes are a key");
            prop_assert!(is_unshared("", &key, ALONE));
            prop_assert!(is_unshared(ALONE, &key, "leave\n"));
        }
    }

    #[test]
    fn key_after_a_member_or_damage_counts_as_shared() {
        let key = Key::from_bytes(&[1; 16]).expect("16 bytes are a key");
        for end in ["", "not-alive: b\n", "leave\n"] {
            let history = [ALONE, MEMBER, end].concat();
            assert!(!is_unshared("", &key, &history), "{history}");
            assert!(!is_unshared(&history, &key, ""), "{history}");
        }
        for after in ["# failed: b 10.0.0.2:7946\n", "ali", "\0\0\0\0clock: 3\n"] {
            assert!(!is_unshared(ALONE, &key, after), "{after}");
        }
    }
}
