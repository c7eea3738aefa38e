//! A message as it waits for gossip: encoded once, in every form in which it may be sent.

use crate::limits;
use crate::wire::message::{Message, Offer, SerfMessage};
use crate::wire::{native, serf};
use std::ops::Range;
use xxhash_rust::xxh64::xxh64;

/// A message in both dialects, in one piece of memory.
#[derive(Clone, Debug, Default)]
pub(crate) struct Encoded {
    pub(super) bytes: Vec<u8>,
    /// Place of the native form. The form of Serf stands before it, and the mention of a large event behind it.
    pub(super) native: Range<usize>,
    /// Fingerprint of the native form.
    pub(super) fingerprint: u64,
}

impl Encoded {
    /// Replaces the message.
    pub(crate) fn set(&mut self, message: &Message<'_>) {
        self.bytes.clear();
        serf::encode(message, &mut self.bytes);
        let start = self.bytes.len();
        native::encode(message, &mut self.bytes);
        self.native = start..self.bytes.len();
        self.fingerprint = xxh64(&self.bytes[start..], 0);
        if let Message::Serf(SerfMessage::UserEvent(event)) = message
            && self.native.len() >= limits::MENTIONED
        {
            native::encode(&Message::Serf(SerfMessage::Mention(Offer::of(event))), &mut self.bytes);
        }
    }

    /// Length of the longer form in bytes: nearly always that of Serf's dialect.
    pub(crate) fn len(&self) -> usize {
        self.native.start.max(self.native.len())
    }
}
