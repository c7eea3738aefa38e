//! Takes a snapshot to another replica, one part at a time, so that neither agent holds more than a part.
//!
//! The size of the parts and the patience for each follow the time that the last one took, so a copy ends at any bandwidth.
//!
//! Invariant: parts with the same term and index are from the same bytes, because one leader has made them from one state.

use std::collections::BTreeMap;

use crate::state::State;
use crate::wire::{Packet, Part};
use villein_core::backoff::Backoff;
use villein_core::store::kv::limits;
use villein_core::store::{Position, ReplicaId};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// Bytes of the largest state, with all its bookkeeping.
const LARGEST: usize = 4 * limits::BYTES;

/// Bytes of the first part. They double while a part takes less than [`QUICK`], and shrink when one is not acknowledged.
const PART_MIN: usize = 2 << 10;
const QUICK: Duration = Duration::from_secs(1);

/// Shortest pause before a part is repeated, and shortest time without progress after which its sender gives up.
const REPEAT: Duration = Duration::from_secs(1);
const STALLED: Duration = Duration::from_secs(10);

/// Time for which a receiver keeps an unfinished snapshot. A sender that begins the same one again continues it.
const KEPT: Duration = Duration::from_mins(1);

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
    part_bytes: usize,
    /// The last acknowledgement, or the beginning; and the time before it, which that part has taken.
    progressed_at: Instant,
    part_time: Duration,
    /// How often the next part has been sent, and when it is sent again.
    sends: u32,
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
        let snapshot = state.encode();
        let next = Part { from, to, term, index: state.index, length: snapshot.len(), offset: 0 };
        let transfer = Outgoing {
            next,
            snapshot,
            part_bytes: PART_MIN,
            progressed_at: now,
            part_time: Duration::ZERO,
            sends: 0,
            send_at: now,
        };
        self.outgoing.insert(to, transfer);
    }

    pub(crate) fn is_sending(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// The receivers that have acknowledged a part, each with the time of the last one.
    pub(crate) fn progress(&self) -> impl Iterator<Item = (ReplicaId, Instant)> {
        let begun = self.outgoing.iter().filter(|(_, transfer)| transfer.next.offset > 0);
        begun.map(|(id, transfer)| (*id, transfer.progressed_at))
    }

    /// The receiver has all that precedes this part.
    pub(crate) fn on_received(&mut self, part: Part, now: Instant) {
        let Some(transfer) = self.outgoing.get_mut(&part.to) else { return };
        let is_same_snapshot = transfer.next == Part { offset: transfer.next.offset, ..part };
        if is_same_snapshot && transfer.next.offset < part.offset {
            transfer.next = part;
            transfer.part_time = now.since(transfer.progressed_at);
            if transfer.part_time < QUICK {
                transfer.part_bytes = transfer.part_bytes.saturating_mul(2);
            }
            transfer.progressed_at = now;
            transfer.sends = 0;
            transfer.send_at = now;
        }
    }

    /// Returns the state after its last part.
    pub(crate) fn on_part(&mut self, part: Part, bytes: &[u8], now: Instant) -> Option<State> {
        let is_newer = |known: &Incoming| known.next.position() < part.position();
        if part.offset == 0 && part.length <= LARGEST && self.incoming.as_ref().is_none_or(is_newer) {
            self.incoming = Some(Incoming { next: part, received: Vec::new(), progressed_at: now });
        }
        let Some(transfer) = &mut self.incoming else {
            // This replica has finished that snapshot, or has forgotten its beginning. Either way, further parts are of no use.
            self.out.push((part.from, Packet::Received(Part { offset: part.length, ..part })));
            return None;
        };
        if transfer.next == part {
            assert_eq!(transfer.received.len(), part.offset, "parts are joined without a gap");
            transfer.received.extend_from_slice(bytes);
            transfer.next.offset = transfer.received.len();
            transfer.progressed_at = now;
        }
        // Any other part is answered too, because the last acknowledgement may have been lost.
        self.out.push((part.from, Packet::Received(transfer.next)));
        let whole = self.incoming.take_if(|transfer| transfer.received.len() >= transfer.next.length)?;
        State::decode(&whole.received)
    }

    /// Sends the parts that are due, and returns the replicas that it gives up.
    pub(crate) fn advance(
        &mut self,
        part_bytes_max: usize,
        is_wanted: impl Fn(Part) -> bool,
        now: Instant,
    ) -> Vec<ReplicaId> {
        self.incoming.take_if(|transfer| now.since(transfer.progressed_at) >= KEPT);
        self.outgoing.retain(|_, transfer| is_wanted(transfer.next));
        for (to, transfer) in self.outgoing.iter_mut().filter(|(_, transfer)| transfer.send_at <= now) {
            self.out.extend(transfer.send(part_bytes_max, now).map(|packet| (*to, packet)));
        }
        let stalled =
            self.outgoing.extract_if(.., |_, transfer| transfer.has_stalled(now)).collect::<Vec<_>>();
        stalled.into_iter().map(|(id, _)| id).collect()
    }
}

impl Outgoing {
    /// The next part, unless the receiver has them all.
    fn send(&mut self, part_bytes_max: usize, now: Instant) -> Option<Packet> {
        assert_eq!(self.next.length, self.snapshot.len(), "all parts describe one snapshot");
        // The first copy may only be slow, so a repetition adds little to the queue before it.
        if self.sends > 0 {
            self.part_bytes /= 4;
        }
        self.part_bytes = self.part_bytes.max(PART_MIN).min(part_bytes_max);
        let pause = REPEAT.max(self.part_time * 3);
        self.send_at = now + Backoff::new(pause, pause * 4).nth(self.sends);
        self.sends += 1;
        let bytes = self.snapshot.get(self.next.offset..)?.chunks(self.part_bytes).next()?;
        Some(Packet::Part(self.next, Text::from(bytes)))
    }

    fn has_stalled(&self, now: Instant) -> bool {
        // After the last part only the engine's acknowledgement is missing, and nothing repeats that.
        let patience =
            if self.next.offset >= self.next.length { REPEAT } else { STALLED.max(self.part_time * 4) };
        now.since(self.progressed_at) >= patience
    }
}

impl Part {
    /// Orders snapshots: by the term of their sender, and then by their index.
    fn position(self) -> Position {
        Position { term: self.term, index: self.index }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::list;

    /// Copies a snapshot in small parts, and returns how long the sender goes on. `loses` gets each
    /// acknowledgement's number, and may reset the receiver.
    fn delay(mut loses: impl FnMut(usize, &mut Transfers) -> bool) -> Duration {
        let (mut sender, mut receiver, mut now) =
            (Transfers::default(), Transfers::default(), Instant::ORIGIN);
        let state = State::first(list(), None);
        sender.begin(1, 2, 1, &state, now);
        let (part_bytes, mut number) = (state.encode().len().div_ceil(3), 0);
        while sender.advance(part_bytes, |_| true, now).is_empty() {
            for (_, packet) in std::mem::take(&mut sender.out) {
                let Packet::Part(part, bytes) = packet else { panic!("a sender sends only parts") };
                receiver.on_part(part, &bytes, now);
            }
            for (_, packet) in std::mem::take(&mut receiver.out) {
                let Packet::Received(part) = packet else { panic!("a receiver only acknowledges") };
                number += 1;
                if !loses(number, &mut receiver) {
                    sender.on_received(part, now);
                }
            }
            now = now + Duration::from_millis(10);
        }
        now.since(Instant::ORIGIN)
    }

    #[test]
    fn sender_returns_to_the_engine_soon_whatever_is_lost_at_the_end() {
        let last_acknowledgement = delay(|number, _| number == 3);
        let receiver_restarts = delay(|number, receiver| {
            receiver.incoming.take_if(|_| number == 1);
            false
        });
        for time in [delay(|_, _| false), last_acknowledgement, receiver_restarts] {
            assert!(time < REPEAT * 3, "{time:?}");
        }
    }
}
