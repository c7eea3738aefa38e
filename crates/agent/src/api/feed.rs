//! User events on their way to the streams of RPC and HTTP clients.
//!
//! The node releases many events within one input when a gap closes, and no client can read between them. So streams get
//! them in steps: once a reader is a step behind, further events wait here until it has caught up. Handlers never wait.
//!
//! The invariant: a reader that does not catch up in time is not waited for again until it has. So a stalled reader delays
//! the others once, by at most [`PATIENCE`], and then overflows only its own backlog.

use std::collections::VecDeque;
use villein_core::limits::{EVENTS_UNDER_WAY, LONG_EVENT};
use villein_core::member::Event;
use villein_core::time::{Duration, Instant};

/// Unread bytes that make a step. With the longest event on top, even as JSON, they are far below a stream's bound.
pub(super) const STEP_BYTES: usize = 1 << 20;

/// Time for a reader to catch up on one step. It is halved for each second that the next event has waited, so that a slow
/// reader, or a series of stalled ones, cannot keep the others ever further behind.
const PATIENCE: Duration = Duration::from_secs(1);

/// Bytes of events beyond which none waits for a reader: twice the longest events that a closing gap can release.
const WAITING_BYTES: usize = 2 * EVENTS_UNDER_WAY * LONG_EVENT;

/// The events that no stream has got yet.
#[derive(Debug, Default)]
pub(crate) struct Feed {
    waiting: VecDeque<Waiting>,
    bytes: usize,
    /// End of the present wait for a reader.
    deadline: Option<Instant>,
}

#[derive(Debug)]
struct Waiting {
    event: Event,
    since: Instant,
}

impl Feed {
    pub(crate) fn push(&mut self, event: Event, now: Instant) {
        self.bytes += size(&event);
        self.waiting.push_back(Waiting { event, since: now });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// The next event, unless it waits for a reader. `behind_since` is the latest result of all readers' [`Lag::observe`].
    pub(crate) fn pop(&mut self, behind_since: Option<Instant>, now: Instant) -> Option<Event> {
        let waited = now.since(self.waiting.front()?.since);
        let patience = PATIENCE / 2_u32.pow(waited.as_secs().min(30) as u32);
        if let Some(since) = behind_since
            && now < since + patience
            && self.bytes <= WAITING_BYTES
        {
            self.deadline = Some(since + patience);
            return None;
        }

        self.deadline = None;
        let Waiting { event, .. } = self.waiting.pop_front()?;
        self.bytes -= size(&event);
        if self.waiting.is_empty() {
            // The memory of a burst is freed, and that for single events is kept.
            self.waiting.shrink_to(1);
        }
        Some(event)
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }
}

/// Whether one connection has a step to catch up on.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Lag {
    since: Option<Instant>,
}

/// How much a connection has yet to read.
#[derive(Clone, Copy, Debug)]
pub(super) enum Unread {
    /// So little that further records are written at once.
    Little,
    PartOfStep,
    Step,
}

impl Lag {
    /// The time at which the reader fell a step behind, if it has not caught up since.
    pub(super) fn observe(&mut self, unread: Unread, now: Instant) -> Option<Instant> {
        match unread {
            Unread::Little => self.since = None,
            Unread::PartOfStep => {}
            Unread::Step => self.since = self.since.or(Some(now)),
        }
        self.since
    }
}

fn size(event: &Event) -> usize {
    let Event::User { name, payload, .. } = event else { unreachable!("only user events wait for readers") };
    size_of::<Waiting>() + name.len() + payload.as_deref().map_or(0, <[u8]>::len)
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Instant = Instant::ORIGIN;

    fn feed(events: usize, length: usize) -> Feed {
        let mut feed = Feed::default();
        for _ in 0..events {
            let payload = Some(vec![0_u8; length].into());
            feed.push(Event::User { ltime: 1, name: "e".into(), payload, coalesce: false }, START);
        }
        feed
    }

    #[test]
    fn patience_shrinks_while_events_wait() {
        let mut feed = feed(1, 0);
        for (seconds, millis) in [(0, 1000), (1, 500), (3, 125)] {
            let now = START + Duration::from_secs(seconds);
            assert_eq!(feed.pop(Some(now), now), None);
            assert_eq!(feed.deadline(), Some(now + Duration::from_millis(millis)));
        }
    }

    #[test]
    fn overfull_feed_waits_for_no_reader() {
        let mut feed = feed(2, WAITING_BYTES / 2);
        assert!(feed.pop(Some(START), START).is_some());
        assert!(feed.pop(Some(START), START).is_none());
    }

    #[test]
    fn reader_gets_new_patience_only_by_catching_up() {
        let (mut lag, later) = (Lag::default(), START + PATIENCE);
        assert_eq!(lag.observe(Unread::PartOfStep, START), None);
        assert_eq!(lag.observe(Unread::Step, START), Some(START));
        assert_eq!(lag.observe(Unread::PartOfStep, later), Some(START));
        assert_eq!(lag.observe(Unread::Step, later), Some(START));
        assert_eq!(lag.observe(Unread::Little, later), None);
        assert_eq!(lag.observe(Unread::Step, later), Some(later));
    }
}
