//! Takes a snapshot to another replica, one part at a time, so that neither agent holds more than a part.
//!
//! Invariant: parts with the same term and index are from the same bytes, because one leader has made them from one state.

use crate::state::State;
use crate::wire::{Packet, Part};
use std::collections::BTreeMap;
use villein_core::internal::store::kv::limits;
use villein_core::internal::store::{Position, ReplicaId, encode};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// Bytes of the largest state, with all its bookkeeping.
const LARGEST: usize = 4 * limits::BYTES;

/// Pause before a part is repeated, and the time without progress after which a transfer ends.
const REPEAT: Duration = Duration::from_secs(1);
const STALLED: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct Transfers {
    /// By receiver.
    outgoing: BTreeMap<ReplicaId, Outgoing>,
    incoming: Option<Incoming>,
    /// Packets to send, each with its receiver.
    pub(crate) out: Vec<(ReplicaId, Packet)>,
}

#[derive(Debug)]
struct Outgoing {
    /// The part that the receiver waits for.
    next: Part,
    snapshot: Vec<u8>,
    progressed_at: Instant,
    send_at: Instant,
}

#[derive(Debug)]
struct Incoming {
    /// The part that this replica waits for.
    next: Part,
    received: Vec<u8>,
    progressed_at: Instant,
}

impl Transfers {
    /// Begins to send this state, in place of any that is on its way to the same replica.
    pub(crate) fn begin(&mut self, from: ReplicaId, to: ReplicaId, term: u64, state: &State, now: Instant) {
        let snapshot = encode(state);
        let next = Part { from, to, term, index: state.index, length: snapshot.len(), offset: 0 };
        self.outgoing.insert(to, Outgoing { next, snapshot, progressed_at: now, send_at: now });
    }

    pub(crate) fn is_sending(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// The receiver has all that precedes this part.
    pub(crate) fn on_received(&mut self, part: Part, now: Instant) {
        let Some(transfer) = self.outgoing.get_mut(&part.to) else { return };
        let is_same_snapshot = transfer.next == Part { offset: transfer.next.offset, ..part };
        if is_same_snapshot && transfer.next.offset < part.offset {
            transfer.next = part;
            transfer.progressed_at = now;
            transfer.send_at = now;
        }
    }

    /// Returns the state after its last part.
    pub(crate) fn on_part(&mut self, part: Part, bytes: &[u8], now: Instant) -> Option<State> {
        let is_newer = |known: &Incoming| known.next.position() < part.position();
        if part.offset == 0 && part.length <= LARGEST && self.incoming.as_ref().is_none_or(is_newer) {
            self.incoming = Some(Incoming { next: part, received: Vec::new(), progressed_at: now });
        }
        let transfer = self.incoming.as_mut()?;
        if transfer.next == part {
            assert_eq!(transfer.received.len(), part.offset, "parts are joined without a gap");
            transfer.received.extend_from_slice(bytes);
            transfer.next.offset = transfer.received.len();
            transfer.progressed_at = now;
        }
        // Any other part is answered too, because the last acknowledgement may have been lost.
        self.out.push((part.from, Packet::Received(transfer.next)));
        let whole = self.incoming.take_if(|transfer| transfer.received.len() >= transfer.next.length)?;
        postcard::from_bytes(&whole.received).ok().filter(State::is_valid)
    }

    /// Sends the parts that are due, and returns the replicas that it gives up.
    pub(crate) fn advance(
        &mut self,
        part_bytes: usize,
        is_wanted: impl Fn(Part) -> bool,
        now: Instant,
    ) -> Vec<ReplicaId> {
        let has_stalled = |progressed_at: Instant| now.since(progressed_at) >= STALLED;
        self.incoming.take_if(|transfer| has_stalled(transfer.progressed_at));
        self.outgoing.retain(|_, transfer| is_wanted(transfer.next));
        for transfer in self.outgoing.values_mut().filter(|transfer| transfer.send_at <= now) {
            assert_eq!(transfer.next.length, transfer.snapshot.len(), "all parts describe one snapshot");
            transfer.send_at = now + REPEAT;
            let rest = transfer.snapshot.get(transfer.next.offset..).unwrap_or_default();
            if let Some(bytes) = rest.chunks(part_bytes).next() {
                self.out.push((transfer.next.to, Packet::Part(transfer.next, Text::from(bytes))));
            }
        }
        let stalled = self.outgoing.extract_if(.., |_, transfer| has_stalled(transfer.progressed_at));
        stalled.map(|(id, _)| id).collect()
    }
}

impl Part {
    /// Orders snapshots: by the term of their sender, and then by their index.
    fn position(self) -> Position {
        Position { term: self.term, index: self.index }
    }
}
