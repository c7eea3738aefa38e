//! A number of which the disk must have a copy before it counts.

use crate::time::{Duration, Instant};

/// Pause after a write that failed. Each ask would start another one.
pub(super) const PAUSE: Duration = Duration::from_secs(1);

/// A number on the disk, and the one that is to take its place.
#[derive(Clone, Debug, Hash)]
pub(super) struct Durable<T> {
    /// What is on the disk, or less.
    disk: T,
    /// What is being written.
    asked: Option<T>,
    /// What the driver has yet to be told to write.
    to_write: Option<T>,
    retry_at: Instant,
}

/// Whether a number is on the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reach {
    Covered,
    /// It is being written.
    Soon,
    /// It could not be written.
    Never,
}

impl<T: Copy + Ord> Durable<T> {
    pub(super) fn new(disk: T) -> Durable<T> {
        Durable { disk, asked: None, to_write: None, retry_at: Instant::ORIGIN }
    }

    pub(super) fn disk(&self) -> T {
        self.disk
    }

    /// The number that the driver is to write now.
    pub(super) fn take(&mut self) -> Option<T> {
        self.to_write.take()
    }

    /// Has a higher number written, unless one is on its way or has just failed.
    pub(super) fn raise(&mut self, now: Instant, to: T) -> Reach {
        match () {
            () if to <= self.disk => Reach::Covered,
            () if self.asked.is_some() => Reach::Soon,
            () if now < self.retry_at => Reach::Never,
            () => {
                (self.asked, self.to_write) = (Some(to), Some(to));
                Reach::Soon
            }
        }
    }

    /// Has a lower number written. It counts from now on, because the disk may have it at any time.
    pub(super) fn lower(&mut self, to: T) {
        if to < self.disk && self.asked.is_none() {
            (self.disk, self.asked, self.to_write) = (to, Some(to), Some(to));
        }
    }

    /// Takes note of what is on the disk after a write, which may have failed.
    pub(super) fn on_saved(&mut self, now: Instant, disk: T) {
        if self.asked.take().is_some_and(|asked| disk < asked) {
            self.retry_at = now + PAUSE;
        }
        self.disk = self.disk.max(disk);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_counts_only_once_saved() {
        let now = Instant::ORIGIN + PAUSE;
        let mut kept = Durable::new(5);
        assert_eq!((kept.raise(now, 5), kept.take()), (Reach::Covered, None));
        assert_eq!((kept.raise(now, 9), kept.take(), kept.take()), (Reach::Soon, Some(9), None));
        assert_eq!((kept.raise(now, 12), kept.take(), kept.disk()), (Reach::Soon, None, 5));
        kept.on_saved(now, 9);
        assert_eq!((kept.raise(now, 9), kept.raise(now, 12)), (Reach::Covered, Reach::Soon));
        kept.on_saved(now, 9);
        assert_eq!((kept.raise(now, 12), kept.raise(now + PAUSE, 12)), (Reach::Never, Reach::Soon));
        kept.on_saved(now, 12);
        kept.take();
        kept.lower(3);
        assert_eq!((kept.disk(), kept.take()), (3, Some(3)));
        kept.on_saved(now, 12);
        assert_eq!(kept.disk(), 12, "the write has failed");
    }
}
