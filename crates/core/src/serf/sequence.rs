//! Delivery of events in the order of their Lamport times, across names and nodes.
//!
//! A node that fires an event gives it the time after the last one that it has heard of. So a time without a known
//! event shows that something is still on its way: in another packet, in an answer to a comparison, or on a stream, if
//! it is long. Events after such a gap wait for it. A node that ends leaves them to its next process, which would otherwise
//! take the gap for delivered. The invariant: in a node that stays no event waits longer than [`PATIENCE`], and events wait
//! only behind a gap.

use std::collections::BTreeMap;

use super::Serf;
use crate::cx::Cx;
use crate::limits;
use crate::member::Event;
use crate::time::{Duration, Instant};
use crate::wire::message::{Offer, UserEvent};

/// Longest wait for a gap: as long as two nodes take to find what gossip has lost.
const PATIENCE: Duration = Duration::from_secs(2);

/// Events on their way to the application.
#[derive(Clone, Debug, Default)]
pub(super) struct Sequence {
    /// All events of earlier times were heard, or waited for in vain; 0 before the first event.
    next: u64,
    held: BTreeMap<u64, Vec<Event>>,
    count: usize,
    /// End of the wait for the gap before the held events.
    until: Option<Instant>,
    /// Whether the next process of this node gets the events behind a gap.
    is_handed_over: bool,
}

impl Sequence {
    /// Ends the wait for events before `ltime`.
    pub(super) fn skip_to(&mut self, ltime: u64) {
        self.next = self.next.max(ltime);
    }

    /// Records that an event of this time was heard, even if the application does not get it.
    pub(super) fn pass(&mut self, ltime: u64) {
        if self.next == 0 || self.next == ltime {
            self.next = ltime.saturating_add(1);
        }
    }

    fn hold(&mut self, ltime: u64, event: Event) {
        self.held.entry(ltime).or_default().push(event);
        self.count += 1;
    }

    /// Removes and returns the events of the first time, if they need not wait any longer.
    fn release(&mut self, now: Instant) -> Option<(u64, Vec<Event>)> {
        let Some(first) = self.held.first_entry() else {
            self.until = None;
            return None;
        };
        let ltime = *first.key();
        let has_waited =
            self.count > limits::EVENTS_UNDER_WAY || self.until.is_some_and(|until| until <= now);
        if ltime > self.next && !has_waited {
            if !self.is_handed_over {
                self.until.get_or_insert(now + PATIENCE);
            }
            return None;
        }
        let events = first.remove();
        self.count -= events.len();
        self.skip_to(ltime.saturating_add(1));
        Some((ltime, events))
    }

    /// Whether events wait for an earlier one.
    pub(super) fn has_gap(&self) -> bool {
        !self.held.is_empty()
    }

    /// Latest time at which held events are released.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.until
    }
}

impl Serf {
    /// Delivers an event to the application when it is its turn.
    pub(super) fn deliver_in_turn(&mut self, ltime: u64, event: Event, cx: &mut Cx<'_>) {
        self.sequence.pass(ltime);
        if self.sequence.held.is_empty() && ltime < self.sequence.next {
            // This is nearly always the case.
            return self.deliver_event(ltime, event, cx);
        }
        self.sequence.hold(ltime, event);
        self.deliver_ready(cx);
    }

    /// Delivers the events whose turn it is.
    pub(super) fn deliver_ready(&mut self, cx: &mut Cx<'_>) {
        while let Some((ltime, events)) = self.sequence.release(cx.now) {
            for event in events {
                self.deliver_event(ltime, event, cx);
            }
        }
    }

    /// Stops giving up on gaps, if the snapshot tells the next process where to go on. Others send few events to a node
    /// that leaves, so gaps are usual then.
    pub(super) fn hand_over_events(&mut self) {
        if self.snapshot.keeps_clocks() {
            (self.sequence.is_handed_over, self.sequence.until) = (true, None);
        }
    }

    /// Delivers all events that wait for this process, because no more will come.
    pub(super) fn deliver_all(&mut self, cx: &mut Cx<'_>) {
        if !self.sequence.is_handed_over {
            self.sequence.skip_to(u64::MAX);
        }
        self.deliver_ready(cx);
        self.delivery.flush(&self.members, cx.out);
    }

    fn deliver_event(&mut self, ltime: u64, event: Event, cx: &mut Cx<'_>) {
        if let Event::User { name, payload, coalesce, .. } = &event {
            self.snapshot.on_event(|| {
                Offer::of(&UserEvent { ltime, name, payload: payload.as_deref(), coalesce: *coalesce })
            });
        }
        self.delivery.deliver(event, cx.now, cx.out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(ltime: u64) -> Event {
        Event::User { ltime, name: "x".into(), payload: None, coalesce: false }
    }

    /// Holds events of these times. Returns the times of the events that are released.
    fn released(sequence: &mut Sequence, now: Instant, ltimes: &[u64]) -> Vec<u64> {
        let mut all = Vec::new();
        for ltime in ltimes {
            sequence.pass(*ltime);
            sequence.hold(*ltime, event(*ltime));
            while let Some((ltime, events)) = sequence.release(now) {
                all.extend(events.iter().map(|_| ltime));
            }
        }
        all
    }

    #[test]
    fn stopping_node_never_skips_a_gap() {
        let (mut sequence, now) = (Sequence { is_handed_over: true, ..Sequence::default() }, Instant::ORIGIN);
        assert_eq!(released(&mut sequence, now, &[7, 9]), [7]);
        assert_eq!(sequence.deadline(), None);
        assert_eq!(released(&mut sequence, now + PATIENCE, &[10]), [0; 0]);
        assert_eq!(released(&mut sequence, now + PATIENCE, &[8]), [8, 9, 10]);
    }

    #[test]
    fn events_after_a_gap_wait_for_it() {
        let (mut sequence, now) = (Sequence::default(), Instant::from_nanos(1));
        // Nothing is known of the time before the first event.
        assert_eq!(released(&mut sequence, now, &[7, 8, 8]), [7, 8, 8]);
        assert_eq!(released(&mut sequence, now, &[11, 10, 11]), [0; 0]);
        assert_eq!(sequence.deadline(), Some(now + PATIENCE));
        assert_eq!(released(&mut sequence, now, &[9]), [9, 10, 11, 11]);
        assert_eq!(sequence.deadline(), None);
        // An event that comes late is delivered nevertheless.
        assert_eq!(released(&mut sequence, now, &[5, 12]), [5, 12]);
    }

    #[test]
    fn wait_for_a_gap_is_bounded() {
        let (mut sequence, now) = (Sequence::default(), Instant::from_nanos(1));
        assert_eq!(released(&mut sequence, now, &[1, 5, 3]), [1]);
        assert_eq!(released(&mut sequence, now + PATIENCE, &[9]), [3, 5, 9]);
        assert_eq!(sequence.deadline(), None);
        let many: Vec<u64> = (11..=11 + limits::EVENTS_UNDER_WAY as u64).collect();
        assert_eq!(released(&mut sequence, now, &many), many);
    }
}
