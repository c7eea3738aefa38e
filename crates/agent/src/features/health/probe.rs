//! One run of a health check: a command or a probe, with its timeout.

use crate::cx::Cx;
use crate::cx::child::Command;
use crate::io::ChildId;
use villein_core::gotext;
use villein_core::time::{Duration, Instant};

/// A test that is under way.
#[derive(Debug)]
pub(crate) enum Run {
    Command(Command),
    Probe { id: ChildId, until: Instant, longest: Duration },
}

impl Run {
    pub(super) fn id(&self) -> ChildId {
        match self {
            Run::Command(Command { id, .. }) | Run::Probe { id, .. } => *id,
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        match self {
            Run::Command(command) => command.deadline(),
            Run::Probe { until, .. } => Some(*until),
        }
    }

    /// `Some` if the run takes too long and is given up. The driver cannot end the look-up of a name.
    pub(super) fn on_tick(&mut self, cx: &mut Cx<'_>) -> Option<Result<(), String>> {
        match self {
            Run::Command(command) => command.on_tick(cx),
            Run::Probe { until, longest, .. } => (*until <= cx.clock.now)
                .then(|| Err(format!("timed out after {}", gotext::duration(*longest)))),
        }
    }
}
