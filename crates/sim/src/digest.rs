//! One number for everything that leaves the nodes: the time, the node and the bytes, in their order.
//!
//! Bytes for the network and the disk count; notes and events do not, so a type that is renamed changes no digest.
//! Two runs of one seed have the same digest, on every machine and for every build profile. Runs that differ in a
//! single byte have different digests, except with a probability of 2⁻⁶⁴.

use crate::world::{Sight, Watcher, World};
use std::fmt;
use villein_core::io::{Action, StoreOp, StreamOp};

/// Digest of the actions so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digest(u64);

impl Default for Digest {
    fn default() -> Digest {
        Digest(0x9e37_79b9_7f4a_7c15)
    }
}

impl Digest {
    fn word(&mut self, word: u64) {
        // The multiplication carries each bit upwards, and the rotation brings it back down.
        self.0 = (self.0 ^ word).wrapping_mul(0xd6e8_feb8_6659_fd93).rotate_left(29);
        self.0 ^= self.0 >> 32;
    }

    pub(crate) fn bytes(&mut self, bytes: &[u8]) {
        self.word(bytes.len() as u64);
        let (words, rest) = bytes.as_chunks::<8>();
        for word in words {
            self.word(u64::from_le_bytes(*word));
        }
        let mut last = [0; 8];
        last[..rest.len()].copy_from_slice(rest);
        self.word(u64::from_le_bytes(last));
    }

    /// Adds what an action sends or stores, with its kind and its destination. Returns whether anything leaves the node.
    fn action(&mut self, action: &Action<'_>) -> bool {
        let (kind, to, bytes): (u64, _, &[u8]) = match *action {
            Action::Send { to, bytes } => (0, Some(to), bytes),
            Action::Stream { op: StreamOp::Connect { to }, .. } => (1, Some(to), &[]),
            Action::Stream { op: StreamOp::Write(bytes), .. } => (2, None, bytes),
            Action::Stream { op: StreamOp::Close | StreamOp::Abort, .. } => (3, None, &[]),
            Action::Store(StoreOp::Append(bytes)) => (4, None, bytes),
            Action::Store(StoreOp::Replace(bytes)) => (5, None, bytes),
            Action::Store(StoreOp::Sync) => (6, None, &[]),
            Action::Reply { .. } | Action::Event(_) | Action::Note(_) => return false,
        };
        self.word(kind);
        self.bytes(to.map_or_default(|to| to.to_string()).as_bytes());
        self.bytes(bytes);
        true
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl Watcher for Digest {
    fn see(&mut self, world: &World, sight: &Sight<'_>) {
        if let Sight::Action(host, action) = sight
            && self.action(action)
        {
            self.word(world.now().as_nanos());
            self.word(host.index() as u64);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn digest_covers_bytes_and_boundaries() {
        let texts: [&[&[u8]]; 7] = [
            &[b"ab"],
            &[b"a", b"b"],
            &[b"b", b"a"],
            &[b"ab\0"],
            &[b"ab", b""],
            &[b"", b"ab"],
            &[b"12345678", b"9"],
        ];
        let digest = |parts: &&[&[u8]]| {
            let mut digest = Digest::default();
            parts.iter().for_each(|part| digest.bytes(part));
            digest.0
        };
        assert_eq!(texts.iter().map(digest).collect::<BTreeSet<u64>>().len(), texts.len());
    }
}
