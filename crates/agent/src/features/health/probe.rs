//! One run of a health check: a command or a probe, with its timeout.

use super::listeners::Listeners;
use crate::config::entry::check::{CheckRule, Method};
use crate::cx::Cx;
use crate::cx::child::Command;
use crate::cx::ids::ChildOwner;
use crate::io::Probe;
use crate::io::{ChildId, ChildStatus};
use crate::text::escape;
use std::net::{IpAddr, SocketAddr};
use villein_core::gotext;
use villein_core::time::{Duration, Instant};

/// A run in progress.
#[derive(Debug)]
pub(super) enum Run {
    Command(Command),
    Probe { id: ChildId, until: Instant, longest: Duration },
}

impl Run {
    pub(super) fn start(rule: &CheckRule, listeners: &mut Listeners, cx: &mut Cx<'_>) -> Run {
        let (own, longest) = (rule.address.unwrap_or(cx.settings.node.addr.ip()), rule.timeout);
        let until = cx.clock.now + longest;
        let probe = match &rule.method {
            Method::Accepts(port) => {
                let id = cx.ids.new_child(ChildOwner::Health);
                cx.out.probe_accepts(id, SocketAddr::new(own, *port), longest);
                return Run::Probe { id, until, longest };
            }
            Method::Nothing => unreachable!("such a check never starts"),
            Method::Command(line) => {
                return Run::Command(Command::start(ChildOwner::Health, line, longest, cx));
            }
            Method::Tcp(url) => {
                Probe::Connect { host: url.host(own), port: url.port, request: String::new(), longest }
            }
            Method::Http(url, http) => Probe::Connect {
                host: url.host(own),
                port: url.port,
                request: http.request(url, own),
                longest,
            },
            Method::Listens(port) => match listeners.query(cx) {
                Some(id) => return Run::Probe { id, until, longest },
                None => Probe::Listeners { port: *port },
            },
        };
        let id = cx.ids.new_child(ChildOwner::Health);
        cx.out.probe(id, probe);
        Run::Probe { id, until, longest }
    }

    /// The result of a run that has ended, on the host that advertises the address `own`.
    pub(super) fn result(
        &self,
        method: &Method,
        status: &ChildStatus,
        output: &[u8],
        own: IpAddr,
    ) -> Result<(), String> {
        match (self, status) {
            (Run::Command(command), _) => command.ended(status, output),
            (_, ChildStatus::NotStarted(why)) => Err(why.clone()),
            (_, ChildStatus::Exited(0)) => method.judge(output, own),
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
