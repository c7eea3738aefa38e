//! Schedules the rounds in which the collector of `status` asks all hosts.

use crate::cx::Cx;
use crate::ops::status::StatusCollector;
use crate::view::View;
use villein_core::time::{Instant, earliest};

#[derive(Debug, Default)]
pub(super) struct Survey {
    due: Option<Instant>,
    is_running: bool,
    /// When the last round began.
    pub(super) began: Instant,
}

impl Survey {
    /// Asks for a round that begins at this time at the latest.
    pub(super) fn request(&mut self, at: Instant) {
        self.due = earliest([self.due, Some(at)]);
    }

    /// Begins a round if one is due. Returns whether one has just ended, so that the collector has a fresh assessment.
    pub(super) fn poll(&mut self, status: &mut StatusCollector, view: View<'_>, cx: &mut Cx<'_>) -> bool {
        if !self.is_running {
            // The answers of an earlier round could not show that a change has lasted.
            self.due = self.due.map(|due| due.max(status.next_round()));
            if self.due.take_if(|due| *due <= cx.clock.now).is_none() {
                return false;
            }
            self.began = cx.clock.now;
            status.survey(view, cx);
        }

        self.is_running = status.is_collecting();
        !self.is_running
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        if self.is_running { None } else { self.due }
    }
}
