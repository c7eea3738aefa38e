//! One run of a health check: a command or a probe, with its timeout.

use crate::config::entry::check::CheckKind;
use crate::cx::Cx;
use crate::cx::child::Command;
use crate::cx::ids::ChildOwner;
use crate::io::Probe;
use crate::io::{ChildId, ChildStatus};
use crate::text::escape;
use std::net::IpAddr;
use villein_core::gotext;
use villein_core::time::{Duration, Instant};

/// A run in progress.
#[derive(Debug)]
pub(super) enum Run {
    Command(Command),
    Probe { id: ChildId, until: Instant, longest: Duration },
}

impl Run {
    pub(super) fn start(kind: &CheckKind, longest: Duration, cx: &mut Cx<'_>) -> Run {
        let probe = match kind.clone() {
            CheckKind::Command(line) => {
                return Run::Command(Command::start(ChildOwner::Health, &line, longest, cx));
            }
            CheckKind::Connect { host, port, request } => Probe::Connect { host, port, request, longest },
            CheckKind::Listens(port) => Probe::Listeners { port },
        };
        let id = cx.ids.new_child(ChildOwner::Health);
        cx.out.probe(id, probe);
        Run::Probe { id, until: cx.clock.now + longest, longest }
    }

    /// The result of a run that has ended, on the host that advertises the address `own`.
    pub(super) fn result(
        &self,
        kind: &CheckKind,
        status: &ChildStatus,
        output: &[u8],
        own: IpAddr,
    ) -> Result<(), String> {
        match (self, status) {
            (Run::Command(command), _) => command.ended(status, output),
            (_, ChildStatus::NotStarted(why)) => Err(why.clone()),
            (_, ChildStatus::Exited(0)) => kind.judge_finding(output, own),
            _ => Err(escape::line(output).into_owned()),
        }
    }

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
