//! Takes a snapshot to another replica, one part at a time, so that neither agent holds more than a part.
//!
//! Invariant: parts with the same term and index are from the same bytes, because one leader has made them from one state.

use crate::state::State;
use crate::wire::{Packet, Part};
use std::collections::BTreeMap;
use villein_core::internal::store::kv::limits;
use villein_core::internal::store::{ReplicaId, encode};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// Bytes of the largest state, with all its bookkeeping.
const LARGEST: usize = 4 * limits::BYTES;

/// Pause before a part is repeated, and the time without progress after which a transfer ends.
const REPEAT: Duration = Duration::from_secs(1);
const STALLED: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct Transfers {
    outgoing: BTreeMap<ReplicaId, Transfer>,
    incoming: Option<Transfer>,
    pub(crate) out: Vec<(ReplicaId, Packet)>,
}

#[derive(Debug)]
struct Transfer {
    /// The part that is due.
    part: Part,
    bytes: Vec<u8>,
    progressed_at: Instant,
    send_at: Instant,
}

impl Transfers {
    pub(crate) fn begin(
        &mut self,
        (from, to, term): (ReplicaId, ReplicaId, u64),
        state: &State,
        now: Instant,
    ) {
        let bytes = encode(state);
        let part = Part { from, to, term, index: state.index, length: bytes.len(), offset: 0 };
        self.outgoing.insert(to, Transfer { part, bytes, progressed_at: now, send_at: now });
    }

    pub(crate) fn is_sending(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// The receiver has all that precedes this part.
    pub(crate) fn on_received(&mut self, part: Part, now: Instant) {
        if let Some(transfer) = self.outgoing.get_mut(&part.to)
            && transfer.part == (Part { offset: transfer.part.offset, ..part })
            && transfer.part.offset < part.offset
        {
            (transfer.part, transfer.progressed_at, transfer.send_at) = (part, now, now);
        }
    }

    /// Returns the state after its last part.
    pub(crate) fn on_part(&mut self, part: Part, bytes: &[u8], now: Instant) -> Option<State> {
        let is_newer = |known: &Transfer| (known.part.term, known.part.index) < (part.term, part.index);
        if part.offset == 0 && part.length <= LARGEST && self.incoming.as_ref().is_none_or(is_newer) {
            self.incoming = Some(Transfer { part, bytes: Vec::new(), progressed_at: now, send_at: now });
        }
        let transfer = self.incoming.as_mut()?;
        if transfer.part == part {
            transfer.bytes.extend_from_slice(bytes);
            (transfer.part.offset, transfer.progressed_at) = (transfer.bytes.len(), now);
        }
        self.out.push((part.from, Packet::Received(transfer.part)));
        let whole = self.incoming.take_if(|transfer| transfer.bytes.len() >= transfer.part.length)?;
        postcard::from_bytes(&whole.bytes).ok().filter(State::is_valid)
    }

    /// Sends the parts that are due, and returns the replicas that it gives up.
    pub(crate) fn advance(
        &mut self,
        part_bytes: usize,
        is_wanted: impl Fn(Part) -> bool,
        now: Instant,
    ) -> Vec<ReplicaId> {
        let has_stalled = |transfer: &mut Transfer| now.since(transfer.progressed_at) >= STALLED;
        self.incoming.take_if(has_stalled);
        self.outgoing.retain(|_, transfer| is_wanted(transfer.part));
        for transfer in self.outgoing.values_mut().filter(|transfer| transfer.send_at <= now) {
            transfer.send_at = now + REPEAT;
            let next =
                transfer.bytes.get(transfer.part.offset..).and_then(|rest| rest.chunks(part_bytes).next());
            self.out
                .extend(next.map(|bytes| (transfer.part.to, Packet::Part(transfer.part, Text::from(bytes)))));
        }
        self.outgoing.extract_if(.., |_, transfer| has_stalled(transfer)).map(|(id, _)| id).collect()
    }
}
