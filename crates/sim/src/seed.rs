//! Seeds of runs.
//!
//! Any text is a seed: a number, the hash of a commit, a word. Each part of the world draws from its own random stream,
//! so that one part can draw more or less without a change in the others.

use std::fmt;
use villein_core::rng::Rng;

/// Seed of a run.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Seed(String);

impl Seed {
    /// Creates a seed from any text.
    pub fn new(text: impl Into<String>) -> Seed {
        Seed(text.into())
    }

    /// Random generator of the part called `part`. Equal parts of equal seeds draw the same values.
    pub fn rng(&self, part: &str) -> Rng {
        Rng::new(self.key(part))
    }

    /// 32 bytes for the part called `part`.
    pub fn key(&self, part: &str) -> [u8; 32] {
        // Each piece of the text goes through the generator, so that every byte influences every bit.
        let text = format!("{}\0{part}", self.0);
        text.as_bytes().chunks(24).fold([0x5e; 32], |mut key, piece| {
            key.iter_mut().zip(piece).for_each(|(key, byte)| *key ^= byte);
            key[31] ^= piece.len() as u8;
            draw_key(&mut Rng::new(key))
        })
    }
}

/// Draws 32 bytes, the seed of another generator.
pub fn draw_key(rng: &mut Rng) -> [u8; 32] {
    rng.seed()
}

impl fmt::Display for Seed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn seeds_and_parts_have_distinct_streams() {
        let hash = "da68197bb0c4e2f0a1d3c5b7e9f80a1b2c3d4e5f";
        let seeds = ["1", "2", "12", "1\u{1}", hash, &hash[..39], "", "1 "];
        let parts = ["network", "faults", ""];
        let first = |seed: &str, part| Seed::new(seed).rng(part).u64();
        let draws: BTreeSet<u64> =
            seeds.iter().flat_map(|seed| parts.iter().map(|part| first(seed, part))).collect();
        assert_eq!(draws.len(), seeds.len() * parts.len());
        assert_eq!(first(hash, "network"), first(hash, "network"));
    }
}
