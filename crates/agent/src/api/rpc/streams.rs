//! Subscriptions of one connection: event streams, the monitor, and waiting records (rpc.md 5).
//!
//! Invariant: waiting records are bounded in number for each subscription, and in bytes for each connection and for all
//! connections together. Dropped records are counted.

use crate::cx::throttle::Throttle;
use std::collections::VecDeque;
use villein_config::entry::handler::EventFilter;
use villein_core::note::Level;

/// A subscription to events.
#[derive(Debug)]
pub(super) struct Stream {
    pub(super) filter: EventFilter,
    pub(super) backlog: Backlog,
}

impl Stream {
    pub(super) fn new(filter: EventFilter) -> Stream {
        Stream { filter, backlog: Backlog::default() }
    }
}

/// Subscription to the log. It needs no queue of its own, because the log keeps the lines.
#[derive(Debug)]
pub(super) struct Monitor {
    pub(super) seq: u64,
    /// Lowest level of lines to send.
    pub(super) level: Level,
    /// Number of the next line to check.
    pub(super) next: u64,
    pub(super) missed: Throttle,
}

/// Bytes of records that may still be queued.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    /// On this connection.
    pub(super) connection: usize,
    /// On all connections together.
    pub(super) all: usize,
}

impl Room {
    fn take(&mut self, bytes: usize) -> bool {
        let fits = bytes <= self.connection.min(self.all);
        if fits {
            self.connection -= bytes;
            self.all -= bytes;
        }
        fits
    }
}

/// Encoded records that wait until the client has read earlier ones.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    records: VecDeque<Vec<u8>>,
    bytes: usize,
    pub(super) dropped: Throttle,
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Number of waiting records.
    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    /// Bytes of the waiting records.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends a record if fewer than `most` wait and there is room. Returns whether it was appended.
    pub(super) fn push(&mut self, record: Vec<u8>, most: usize, room: &mut Room) -> bool {
        let fits = self.records.len() < most && room.take(record.len());
        if fits {
            self.push_always(record);
        }
        fits
    }

    /// Appends a record that must not be lost. The caller makes sure that there are few of them.
    pub(super) fn push_always(&mut self, mut record: Vec<u8>) {
        // Its length is what counts, and encoding may have allocated twice as much.
        record.shrink_to_fit();
        self.bytes += record.len();
        self.records.push_back(record);
    }

    pub(super) fn pop(&mut self) -> Option<Vec<u8>> {
        let record = self.records.pop_front()?;
        self.bytes -= record.len();
        if self.records.is_empty() {
            self.records.shrink_to_fit();
        }
        Some(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backlog_is_bounded_in_records_and_bytes() {
        let (mut one, mut other) = (Backlog::default(), Backlog::default());
        let mut room = Room { connection: 10, all: 100 };
        assert!(one.push(vec![0; 6], 4, &mut room));
        assert!(!other.push(vec![0; 5], 4, &mut room), "subscriptions of a connection share");
        assert!(other.push(vec![0; 4], 4, &mut room));
        assert!(!one.push(vec![0], 4, &mut Room { connection: 10, all: 0 }), "and so do connections");
        assert_eq!((room.connection, room.all, one.bytes(), other.bytes()), (0, 90, 6, 4));

        let mut room = Room { connection: usize::MAX, all: usize::MAX };
        for _ in 1..4 {
            assert!(one.push(vec![0], 4, &mut room));
        }
        assert!(!one.push(vec![0], 4, &mut room));
        one.push_always(vec![0]);
        assert_eq!(std::iter::from_fn(|| one.pop()).count(), 4 + 1);
        assert_eq!(one.bytes(), 0);
    }
}
