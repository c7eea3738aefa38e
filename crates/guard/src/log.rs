//! The messages of a guard for its user, and what it remembers in order to log each one once.
//!
//! Invariant: the messages of an input follow all its other actions, so a blocked terminal cannot delay a signal.

use super::{Action, SECOND};
use villein_config::guard::Nanos;
use villein_core::gotext::duration;
use villein_core::time::Duration;

#[derive(Clone, Debug, Default)]
pub(super) struct Log {
    pending: Vec<String>,
    /// Set while the guard waits for the agent's reason why the lease was not renewed, to the end of that wait.
    reason_deadline: Option<Nanos>,
    /// The longest run of `-stop` that the user was warned of.
    slowest_stop: Nanos,
}

impl Log {
    pub(super) fn print(&mut self, text: impl Into<String>) {
        self.pending.push(text.into());
    }

    pub(super) fn flush(&mut self, out: &mut Vec<Action>) {
        out.extend(self.pending.drain(..).map(Action::Say));
    }

    /// Delays the message about a lease that was not renewed, because the agent may still send the reason.
    pub(super) fn await_reason(&mut self, deadline: Nanos) {
        self.reason_deadline = Some(deadline);
    }

    pub(super) fn reason_deadline(&self) -> Option<Nanos> {
        self.reason_deadline
    }

    /// Ends the wait for a reason. Returns whether there was one.
    pub(super) fn end_wait_for_reason(&mut self) -> bool {
        self.reason_deadline.take().is_some()
    }

    /// Prints the delayed message, if there is one, without the agent's reason.
    pub(super) fn print_missed_renewal(&mut self, has_agent: bool) {
        if !self.end_wait_for_reason() {
            return;
        }
        if has_agent {
            self.print("The lease was not renewed in time.");
        } else {
            self.print("The local agent exited, and no new agent renewed the lease in time.");
        }
    }

    /// Records a run of `-stop` that was too slow. Returns whether it is the slowest so far, and so worth a warning.
    pub(super) fn record_slow_stop(&mut self, taken: Nanos) -> bool {
        let is_slowest = taken > self.slowest_stop;
        self.slowest_stop = self.slowest_stop.max(taken);
        is_slowest
    }
}

/// Formats a duration for people.
pub(super) fn duration_text(time: Nanos) -> String {
    let unit = if time < SECOND { 1_000_000 } else { SECOND / 10 };
    duration(Duration::from_nanos(time / unit * unit))
}
