//! The reads that go through many keys. They take turns, because the thread that builds their results also sends the heartbeats.
//!
//! Invariant: between two ticks, no result is begun once the budget is spent. A read that waits too long is refused as one too many,
//! before its agent would blame the quorum.

use super::Ticket;
use std::collections::{BTreeSet, VecDeque};
use villein_core::store::kv::Query;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// Weight beyond which a read is large: about 2,000 small keys. The longest single value stays below it, and never waits.
pub(super) const LARGE: usize = 1 << 20;

/// Weight of the results that are built between two ticks, and the least that one counts for.
const BUDGET: usize = 4 << 20;
const CHARGE_MIN: usize = BUDGET / 32;

/// Longest wait. An agent gives up after 6 s, and the first page must still reach it.
const WAIT: Duration = Duration::from_secs(4);

/// Reads that wait. No more can be served within that time, so the agents of further ones ask again.
const QUEUE: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct LargeReads {
    queue: VecDeque<Waiting>,
    tickets: BTreeSet<Ticket>,
    spent: usize,
}

#[derive(Debug)]
pub(super) struct Waiting {
    pub(super) host: Text,
    pub(super) ticket: Ticket,
    pub(super) query: Query,
    pub(super) since: Instant,
}

impl LargeReads {
    /// A repeated question keeps its place.
    pub(super) fn add(&mut self, read: Waiting) {
        if self.queue.len() < QUEUE && self.tickets.insert(read.ticket) {
            self.queue.push_back(read);
        }
    }

    pub(super) fn on_tick(&mut self) {
        self.spent = 0;
    }

    pub(super) fn take_overdue(&mut self, now: Instant) -> Vec<Waiting> {
        let count = self.queue.partition_point(|read| now.since(read.since) >= WAIT);
        (0..count).filter_map(|_| self.pop()).collect()
    }

    /// The next read, if the budget allows one.
    pub(super) fn take_next(&mut self) -> Option<Waiting> {
        if self.spent < BUDGET { self.pop() } else { None }
    }

    /// Counts a result of this weight.
    pub(super) fn charge(&mut self, weight: usize) {
        self.spent += weight.max(CHARGE_MIN);
    }

    fn pop(&mut self) -> Option<Waiting> {
        let read = self.queue.pop_front()?;
        self.tickets.remove(&read.ticket);
        Some(read)
    }
}
