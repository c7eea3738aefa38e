//! The digest of an agent's actions: the CRC-32 of all of them so far, in postcard.
//!
//! Invariant: once the actions of two agents differ, all their later digests differ too.

use super::{Format, format_1};
use crate::io::Outbox;
use crc32fast::Hasher;
use villein_core::wire::native::append;

#[derive(Debug, Default)]
pub(super) struct Digest {
    format: Format,
    value: u32,
    /// The bytes of one action. The buffer is reused.
    action: Vec<u8>,
}

impl Digest {
    pub(super) fn new(format: Format) -> Digest {
        Digest { format, ..Digest::default() }
    }

    pub(super) fn add(&mut self, outbox: &Outbox) {
        if outbox.is_empty() {
            return;
        }

        let mut hasher = Hasher::new_with_initial(self.value);
        for action in outbox.actions() {
            self.action.clear();
            append(&action, &mut self.action);
            if self.format == Format::One {
                format_1::renumber_action(&mut self.action);
            }
            hasher.update(&self.action);
        }
        self.value = hasher.finalize();
    }

    pub(super) fn value(&self) -> u32 {
        self.value
    }
}
