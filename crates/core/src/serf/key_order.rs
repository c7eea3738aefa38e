//! The order of key changes (native.md 9).
//!
//! Gossip can deliver a query after a later one, above all to a member that has joined in between. If that member switched back
//! to an old key, the removal of that key would cut it off.
//!
//! Invariant: a change never undoes a remembered one with a later Lamport time.

use super::keys::KeyOperation;
use crate::limits;
use std::collections::VecDeque;

/// What a key query asks for.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeyChange {
    operation: KeyOperation,
    /// Stands for the key, which must not stay in memory after its removal.
    checksum: u32,
    ltime: u64,
}

impl KeyChange {
    pub(super) fn new(operation: KeyOperation, key: &[u8], ltime: u64) -> KeyChange {
        KeyChange { operation, checksum: crc32fast::hash(key), ltime }
    }

    fn undoes(self, other: KeyChange) -> bool {
        use KeyOperation::{Install, Remove, Use};
        match (self.operation, other.operation) {
            (Use, Use) => self.checksum != other.checksum,
            (Install, Remove) | (Remove, Install) => self.checksum == other.checksum,
            _ => false,
        }
    }
}

/// The last changes that this node has applied.
#[derive(Clone, Debug, Default)]
pub(super) struct AppliedChanges(VecDeque<KeyChange>);

impl AppliedChanges {
    /// Whether the change would undo a later one.
    pub(super) fn supersede(&self, change: KeyChange) -> bool {
        self.0.iter().any(|applied| applied.ltime > change.ltime && change.undoes(*applied))
    }

    pub(super) fn add(&mut self, change: KeyChange) {
        if self.0.len() == limits::APPLIED_KEY_CHANGES {
            self.0.pop_front();
        }
        self.0.push_back(change);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use KeyOperation::{Install, Remove, Use};

    #[test]
    fn only_an_earlier_conflicting_change_is_superseded() {
        for (applied, operation, key, ltime, expected) in [
            (Use, Use, b"b", 4, true),
            (Use, Use, b"a", 4, false),
            (Use, Use, b"b", 5, false),
            (Use, Install, b"b", 4, false),
            (Remove, Install, b"a", 4, true),
            (Remove, Install, b"b", 4, false),
            (Remove, Install, b"a", 6, false),
            (Install, Remove, b"a", 4, true),
            (Install, Install, b"a", 4, false),
        ] {
            let mut changes = AppliedChanges::default();
            changes.add(KeyChange::new(applied, b"a", 5));
            let change = KeyChange::new(operation, key, ltime);
            assert_eq!(changes.supersede(change), expected, "{change:?} after {applied:?}");
        }
    }
}
