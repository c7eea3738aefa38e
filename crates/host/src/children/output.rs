//! Bounded capture of a child's output: its first and last bytes.

use std::collections::VecDeque;
use std::io::{self, Read};

/// First and last bytes of an output, and the number of all.
#[derive(Clone, Debug, Default)]
pub(crate) struct BoundedOutput {
    /// Bytes that are kept of the beginning and of the end.
    limits: (usize, usize),
    /// Output from the beginning, without the bytes in `last`.
    first: Vec<u8>,
    last: VecDeque<u8>,
    total: u64,
}

impl BoundedOutput {
    pub(crate) fn new(first: usize, last: usize) -> BoundedOutput {
        BoundedOutput { limits: (first, last), ..BoundedOutput::default() }
    }

    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.total += bytes.len() as u64;
        self.last.extend(bytes);
        let excess = self.last.drain(..self.last.len().saturating_sub(self.limits.1));
        let room = self.limits.0 - self.first.len();
        self.first.extend(excess.take(room));
    }

    /// The first bytes, the last ones, and the number of all.
    pub(crate) fn into_parts(self) -> (Vec<u8>, Vec<u8>, u64) {
        (self.first, self.last.into(), self.total)
    }
}

/// Gives `take` the output that is there, or waits for some. Returns whether more may follow.
pub(crate) fn read(pipe: &mut impl Read, take: impl FnOnce(&[u8])) -> bool {
    let mut chunk = [0; 8 << 10];
    match pipe.read(&mut chunk) {
        Ok(length) => {
            take(&chunk[..length]);
            length > 0
        }
        Err(error) => error.kind() == io::ErrorKind::Interrupted,
    }
}
