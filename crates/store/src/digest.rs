//! The hashes from which a state's digest is made (store.md 9).
//!
//! Keys and sessions enter as a sum of their hashes, which each change updates. So every applied entry can have a digest, however
//! large the store is. Invariant: whatever changes the digest of a state also changes [`METHOD`].

use villein_core::store::encode;
use villein_core::store::kv::{Entry, Session};
use xxhash_rust::xxh64::xxh64;

/// Digests of different methods are not compared.
pub(crate) const METHOD: u8 = 1;

pub(crate) fn of_key(key: &[u8], entry: &Entry) -> u64 {
    let Entry { value, flags, create_index, modify_index, lock_index, session } = entry;
    let holder = session.as_deref().copied().unwrap_or(0);
    let numbers = [*flags, *create_index, *modify_index, *lock_index, holder as u64, (holder >> 64) as u64];
    of_numbers(&numbers, xxh64(value, xxh64(key, 0)))
}

pub(crate) fn of_session(session: &Session) -> u64 {
    xxh64(&encode(session), 0)
}

pub(crate) fn of_numbers(numbers: &[u64], seed: u64) -> u64 {
    numbers.iter().fold(seed, |hash, number| xxh64(&number.to_le_bytes(), hash))
}
