//! Delays the last step of a restart while the voter writes its bound.
//!
//! The state that a voter hands over counts only beside the bound that it names. After an exit in the middle of that write, the next
//! agent would abstain for a whole lease. Invariant: the delay is at most [`BOUND_WAIT`], whatever the disk does.

use super::Agent;
use crate::features::cluster;
use crate::io::Outbox;
use villein_core::command::Reply;
use villein_core::time::{Duration, Instant};

/// Time for a sync on a busy disk. It is well within the time that a leave may take.
const BOUND_WAIT: Duration = Duration::from_millis(500);

/// A reply of the node after which the agent may exit.
#[derive(Debug)]
pub(super) enum LastStep {
    AbsenceAnnounced,
    Left(Reply),
}

impl Agent {
    pub(super) fn take_last_step(&mut self, step: LastStep, out: &mut Outbox) {
        self.last_step = Some((step, self.clock.now + BOUND_WAIT));
        self.poll_last_step(out);
    }

    pub(super) fn poll_last_step(&mut self, out: &mut Outbox) {
        let Some(due) = self.last_step_deadline() else { return };
        if self.is_restarting && self.clock.now < due && self.features.duties.report().is_saving_bound() {
            return;
        }
        match self.last_step.take() {
            Some((LastStep::AbsenceAnnounced, _)) => self.send(cluster::Input::AbsenceAnnounced, out),
            Some((LastStep::Left(reply), _)) => self.send(cluster::Input::LeaveReply(&reply), out),
            None => {}
        }
    }

    pub(super) fn last_step_deadline(&self) -> Option<Instant> {
        self.last_step.as_ref().map(|(_, due)| *due)
    }
}
