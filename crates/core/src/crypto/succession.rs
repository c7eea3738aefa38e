//! The mark that tells a new key from the one that it replaces.
//!
//! While a key is replaced, members hold both, and nothing in a keyring says which one is newer. So the last bytes of a
//! new key are a mark that only the old key can make. Whoever holds both sees the direction of the change, and can go
//! on with it. To everybody else the mark is as random as the rest. This module does not decide when a key is replaced.
//!
//! Invariant: a key with a mark has [`RANDOM`] random bytes, as many as a key for AES-192.

use super::key::Key;
use villein_cipher::NONCE;

/// Random bytes in a key that replaces another one.
pub const RANDOM: usize = 24;
/// Bytes of the mark. No other key has the right ones by chance.
const MARK: usize = 8;

impl Key {
    /// Makes a key of 32 bytes that replaces this one.
    #[must_use]
    pub fn successor(&self, random: &[u8; RANDOM]) -> Key {
        let bytes = [&random[..], &self.mark(random)].concat();
        Key::from_bytes(&bytes).expect("24 random bytes and a mark of 8 are a key")
    }

    /// Whether this key was made to replace `old`.
    pub fn replaces(&self, old: &Key) -> bool {
        let parts = self.as_bytes().split_first_chunk::<RANDOM>();
        parts.is_some_and(|(random, mark)| *mark == old.mark(random))
    }

    /// A number by which two hosts tell whether they have the same key. It reveals nothing of the key.
    pub fn fingerprint(&self) -> u64 {
        u64::from_be_bytes(self.mark(&[0; RANDOM]))
    }

    /// Beginning of the tag with which this key authenticates the random bytes. Their first part is the nonce, which is
    /// as unlikely to come twice as that of a packet.
    fn mark(&self, random: &[u8; RANDOM]) -> [u8; MARK] {
        let (nonce, rest) = random.split_first_chunk::<NONCE>().expect("a nonce is shorter than this");
        *self.cipher.seal(nonce, rest, &mut []).first_chunk().expect("a tag is longer than a mark")
    }
}

/// The key to which a change is under way: it replaces one of the keys that were `seen`, and none of the others
/// replaces it. If two changes began at the same time, everybody chooses the same.
pub fn newest<'a>(keys: &'a [Key], seen: &[Key]) -> Option<&'a Key> {
    let is_new = |key: &&Key| seen.iter().any(|old| key.replaces(old));
    let is_last = |key: &&Key| !keys.iter().any(|newer| newer.replaces(key));
    keys.iter().filter(is_new).filter(is_last).max_by_key(|key| key.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn successor_key_identifies_its_predecessor() {
        for length in [16, 24, 32] {
            let old = Key::from_bytes(&vec![7; length]).unwrap();
            let new = old.successor(&[1; RANDOM]);
            let newest = new.successor(&[2; RANDOM]);
            assert_eq!(new.as_bytes().len(), 32);
            assert!(new.replaces(&old) && newest.replaces(&new));
            for (key, other) in [(&old, &new), (&old, &old), (&new, &new), (&newest, &old), (&new, &newest)] {
                assert!(!key.replaces(other));
            }
            assert_ne!(old.successor(&[3; RANDOM]), new);
        }
    }

    /// Agents and commands of different releases must agree about it.
    #[test]
    fn successor_derivation_is_stable() {
        let new = Key::from_bytes(&[7; 16]).unwrap().successor(&[1; RANDOM]);
        assert_eq!(new.to_base64(), "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBOcRYIGQsaTQ=");
    }

    #[test]
    fn rotation_is_recognized_by_its_keys() {
        let old = Key::from_bytes(&[1; 32]).unwrap();
        let other = Key::from_bytes(&[2; 32]).unwrap();
        let [low, high] = [[3; RANDOM], [4; RANDOM]].map(|random| old.successor(&random));
        let last = low.successor(&[5; RANDOM]);
        let find = |keys: &[&Key], gone: &[&Key]| {
            let keys: Vec<Key> = keys.iter().copied().cloned().collect();
            let seen: Vec<Key> = keys.iter().chain(gone.iter().copied()).cloned().collect();
            newest(&keys, &seen).cloned()
        };
        assert_eq!(find(&[&old], &[]), None);
        assert_eq!(find(&[&other, &old], &[]), None);
        assert_eq!(find(&[&low], &[]), None, "the change to it is finished");
        for keys in [[&old, &low, &other], [&low, &other, &old]] {
            assert_eq!(find(&keys, &[]), Some(low.clone()));
        }
        assert_eq!(find(&[&old, &low, &high], &[]), Some(high.clone()));
        assert_eq!(find(&[&low, &high], &[&old]), Some(high.clone()));
        assert_eq!(find(&[&old, &low, &last], &[]), Some(last));
    }
}
