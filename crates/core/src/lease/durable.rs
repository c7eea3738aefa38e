//! A number that must be stored before it counts.
//!
//! Invariant: [`Durable::stored`] is never above what the next run finds on the disk.

use crate::time::{Duration, Instant};

/// Pause after a write that failed. Each request would start another one.
pub(super) const WRITE_RETRY: Duration = Duration::from_secs(1);

/// A number on the disk, and the one that is to replace it.
#[derive(Clone, Debug, Hash)]
pub(super) struct Durable<T> {
    /// What is on the disk, or less.
    stored: T,
    /// What is being written.
    in_flight: Option<T>,
    /// What the driver has yet to be told to write.
    to_write: Option<T>,
    retry_at: Instant,
}

/// Whether a number is on the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Durability {
    Stored,
    /// It is being written.
    Pending,
    /// It could not be written.
    Failed,
}

impl<T: Copy + Ord> Durable<T> {
    pub(super) fn new(stored: T) -> Durable<T> {
        Durable { stored, in_flight: None, to_write: None, retry_at: Instant::ORIGIN }
    }

    pub(super) fn stored(&self) -> T {
        self.stored
    }

    /// The number that the driver is to write now.
    pub(super) fn take(&mut self) -> Option<T> {
        self.to_write.take()
    }

    /// Has a higher number written, unless one is on its way or has just failed.
    pub(super) fn raise(&mut self, now: Instant, to: T) -> Durability {
        if to <= self.stored {
            return Durability::Stored;
        }
        if self.in_flight.is_some() {
            return Durability::Pending;
        }
        if now < self.retry_at {
            return Durability::Failed;
        }
        self.write(to);
        Durability::Pending
    }

    /// Has a lower number written. It counts from now on, because the disk may have it at any time.
    pub(super) fn lower(&mut self, to: T) {
        if to < self.stored && self.in_flight.is_none() {
            self.stored = to;
            self.write(to);
        }
    }

    /// Records what is on the disk after a write, which may have failed.
    pub(super) fn on_saved(&mut self, now: Instant, stored: T) {
        let has_failed = self.in_flight.take().is_some_and(|written| stored < written);
        if has_failed {
            self.retry_at = now + WRITE_RETRY;
        }
        self.stored = self.stored.max(stored);
    }

    fn write(&mut self, value: T) {
        debug_assert!(
            self.in_flight.is_none(),
            "writes do not overlap, so each result belongs to the last one"
        );
        self.in_flight = Some(value);
        self.to_write = Some(value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_counts_only_once_saved() {
        let now = Instant::ORIGIN + WRITE_RETRY;
        let mut kept = Durable::new(5);
        assert_eq!((kept.raise(now, 5), kept.take()), (Durability::Stored, None));
        assert_eq!((kept.raise(now, 9), kept.take(), kept.take()), (Durability::Pending, Some(9), None));
        assert_eq!((kept.raise(now, 12), kept.take(), kept.stored()), (Durability::Pending, None, 5));
        kept.on_saved(now, 9);
        assert_eq!((kept.raise(now, 9), kept.raise(now, 12)), (Durability::Stored, Durability::Pending));
        kept.on_saved(now, 9);
        assert_eq!(
            (kept.raise(now, 12), kept.raise(now + WRITE_RETRY, 12)),
            (Durability::Failed, Durability::Pending)
        );
        kept.on_saved(now, 12);
        kept.take();
        kept.lower(3);
        assert_eq!((kept.stored(), kept.take()), (3, Some(3)));
        kept.on_saved(now, 12);
        assert_eq!(kept.stored(), 12, "the write has failed");
    }
}
