//! The only source of randomness: a generator with a published algorithm, seeded by the driver.
//!
//! `ChaCha` never changes its output, so a seed always reproduces the same run. The mapping to ranges is written here
//! for the same reason. AES-GCM nonces come from another stream than decisions, so that nobody can guess nonces from
//! the traffic, or decisions from nonces.
//!
//! A virtual machine that is restored with its memory continues both streams from the point at which it was saved,
//! perhaps several times. Choices may repeat, but a nonce must not: an attacker who sees two messages with one nonce
//! can forge others. So a nonce also depends on its message. Only an equal message gets an equal nonce, and then both
//! packets are equal.

use crate::time::Duration;
use rand_chacha::{ChaCha8Rng, ChaCha20Rng};
use rand_core::{Rng as _, SeedableRng as _};
use std::hash::{DefaultHasher, Hasher};
use villein_cipher::derive_nonce;

/// Two independent `ChaCha` streams of one 32-byte seed.
#[derive(Clone)]
pub struct Rng {
    choices: ChaCha8Rng,
    nonces: ChaCha20Rng,
}

impl Rng {
    /// Creates a generator. Equal seeds make equal generators.
    pub fn new(seed: [u8; 32]) -> Rng {
        let choices = ChaCha8Rng::from_seed(seed);
        let mut nonces = ChaCha20Rng::from_seed(seed);
        nonces.set_stream(1);
        Rng { choices, nonces }
    }

    /// A uniform 64-bit number.
    pub fn u64(&mut self) -> u64 {
        self.choices.next_u64()
    }

    /// Draws a seed for another generator.
    pub fn seed(&mut self) -> [u8; 32] {
        let mut seed = [0; 32];
        seed.as_chunks_mut().0.fill_with(|| self.u64().to_le_bytes());
        seed
    }

    /// A uniform number below `bound`; 0 if `bound` is 0. (Lemire's multiplication; the bias of at most
    /// `bound`/2⁶⁴ is far below what any choice made here could show.)
    pub fn below(&mut self, bound: usize) -> usize {
        ((u128::from(self.u64()) * bound as u128) >> 64) as usize
    }

    /// A uniform number in [0, 1) with 53 bits.
    pub fn unit(&mut self) -> f64 {
        (self.u64() >> 11) as f64 / (1u64 << 53) as f64
    }

    /// A uniform duration below `limit`.
    pub fn duration_below(&mut self, limit: Duration) -> Duration {
        let nanoseconds = u64::try_from(limit.as_nanos()).unwrap_or(u64::MAX);
        Duration::from_nanos(((u128::from(self.u64()) * u128::from(nanoseconds)) >> 64) as u64)
    }

    /// Puts `items` into a uniformly random order (Fisher and Yates).
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for i in (1..items.len()).rev() {
            items.swap(i, self.below(i + 1));
        }
    }

    /// A key for hashes whose values never leave the node. Reading it does not advance the generator.
    pub fn hash_key(&self) -> u64 {
        let mut keys = self.nonces.clone();
        keys.set_stream(2);
        rand_core::Rng::next_u64(&mut keys)
    }

    /// An AES-GCM nonce for this plaintext with this additional data. The nonce is new. If the stream repeats after a
    /// restore, no other message gets the same nonce.
    pub fn nonce(&mut self, aad: &[u8], plain: &[u8]) -> [u8; 12] {
        let mut key = [0; 16];
        self.nonces.fill_bytes(&mut key);
        derive_nonce(key, aad, plain)
    }
}

/// Hides the state, which would reveal future nonces.
impl std::fmt::Debug for Rng {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Rng")
    }
}

/// Hash of a name. It cannot be predicted without the key.
pub(crate) fn hash(key: u64, name: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write_u64(key);
    hasher.write(name);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seed_determines_the_sequence() {
        let draw = |seed| {
            let mut rng = Rng::new([seed; 32]);
            (rng.u64(), rng.below(10), rng.nonce(b"", b"x"))
        };
        assert_eq!(draw(7), draw(7));
        assert_ne!(draw(7), draw(8));
    }

    /// Two machines that were restored from the same memory make these calls.
    #[test]
    fn repeated_seed_gives_different_messages_different_nonces() {
        let saved = Rng::new([7; 32]);
        let messages: [(&[u8], &[u8]); 5] =
            [(b"", b"ab"), (b"", b"ac"), (b"a", b"b"), (b"ab", b""), (b"", b"")];
        let mut nonces: Vec<_> = messages.map(|(aad, plain)| saved.clone().nonce(aad, plain)).into();
        assert_eq!(saved.clone().nonce(b"a", b"b"), nonces[2], "a replay does the same");
        // The stream continues as well.
        let mut rng = saved;
        nonces.extend([rng.nonce(b"", b"x"), rng.nonce(b"", b"x"), rng.nonce(b"", b"x")]);
        nonces.sort_unstable();
        nonces.dedup();
        assert_eq!(nonces.len(), messages.len() + 3);
    }

    #[test]
    fn draws_stay_in_range() {
        let mut rng = Rng::new([1; 32]);
        let mut seen = [false; 5];
        for _ in 0..1000 {
            seen[rng.below(5)] = true;
            assert!((0.0..1.0).contains(&rng.unit()));
            assert!(rng.duration_below(Duration::from_millis(3)) < Duration::from_millis(3));
        }
        assert_eq!(seen, [true; 5]);
        assert_eq!(rng.below(0), 0);
    }
}
