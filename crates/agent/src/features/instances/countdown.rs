//! A time limit of a registration, as an uptime of the host.
//!
//! Invariant: a grace is never added to the stored limit, so several restarts give no more of it than one.

use crate::limits::TTL_TICK;
use villein_core::time::Duration;

/// Time that a stall adds beyond its measured length, because it may have begun right after the previous tick.
const TTL_STALL_GRACE: Duration = TTL_TICK;

#[derive(Clone, Copy, Debug)]
pub(super) struct Countdown {
    /// The limit without any grace.
    pub(super) due: Duration,
    /// When it takes effect.
    pub(super) end: Duration,
    length: Duration,
    /// Whether `due` has been handed to the disk.
    is_written: bool,
}

impl Countdown {
    pub(super) fn new(length: Duration, uptime: Duration) -> Countdown {
        let due = uptime.saturating_add(length);
        Countdown { due, end: due, length, is_written: false }
    }

    /// Continues that of the previous agent.
    pub(super) fn restore(&mut self, due: Option<Duration>, grace: Duration) {
        self.due = due.map_or(self.due, |due| due.min(self.due));
        self.end = self.due.saturating_add(grace);
        self.is_written = false;
    }

    /// Cuts the grace to what a renewal would give, now that renewals are accepted again.
    pub(super) fn resume(&mut self, uptime: Duration) {
        self.end = self.end.min(uptime.saturating_add(self.length));
    }

    /// Gives back the time in which the agent could not read a renewal.
    pub(super) fn on_stall(&mut self, stall: Duration) {
        self.due = self.due.saturating_add(stall);
        self.end = self.end.saturating_add(stall).max(self.due.saturating_add(TTL_STALL_GRACE));
        self.is_written = false;
    }

    /// The limit without any grace, if it is new or has moved since the last call.
    pub(super) fn take_unwritten(&mut self) -> Option<Duration> {
        let was_written = std::mem::replace(&mut self.is_written, true);
        (!was_written).then_some(self.due)
    }
}
