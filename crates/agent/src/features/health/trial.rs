//! One run of a check whose result takes nothing out of service: for the preview of a reload, or for a site check.

use super::listeners::Listeners;
use super::probe::Run;
use crate::cx::Cx;
use crate::cx::child::Command;
use crate::cx::ids::ChildOwner;
use villein_config::entry::check::{CheckRule, Method};
use villein_core::time::Instant;
use villein_model::io::tls::Validity;
use villein_model::io::{ChildId, ChildStatus, ProbeError, Spawn};

#[derive(Debug)]
pub(crate) struct Trial {
    owner: ChildOwner,
    rule: CheckRule,
    run: Run,
}

impl Trial {
    /// A command gets these variables, beside those of the agent.
    pub(crate) fn start(
        owner: ChildOwner,
        rule: CheckRule,
        env: Vec<(Vec<u8>, Vec<u8>)>,
        cx: &mut Cx<'_>,
    ) -> Trial {
        debug_assert!(rule.method.runs(), "only a check that runs can be tried");

        // The running checks share a query for their ports, which may lack this one.
        let mut listeners = Listeners::default();
        if let Method::Listens(port) = rule.method {
            listeners.watch(vec![port]);
        }

        let run = if let Method::Command(line) = &rule.method {
            let spawn =
                Spawn { command: line.to_vec(), env, unset: Vec::new(), stdin: [].into(), own_group: true };
            Run::Command(Command::spawn(owner, spawn, rule.timeout, cx))
        } else {
            Run::start(owner, &rule, &mut listeners, cx)
        };
        Trial { owner, rule, run }
    }

    /// Handles the exit of a child, which may be its run. Returns the result once there is one.
    pub(crate) fn on_child(
        &mut self,
        id: ChildId,
        status: &ChildStatus,
        output: &[u8],
        cx: &mut Cx<'_>,
    ) -> Option<Result<(), ProbeError>> {
        if self.run.id() != id {
            return None;
        }
        match self.run.follow_redirect(self.owner, &self.rule, output, cx) {
            Ok(true) => None,
            Ok(false) => Some(self.run.result(&self.rule, status, output, cx.settings.node.addr.ip())),
            Err(why) => Some(Err(why)),
        }
    }

    pub(crate) fn on_certificate(&mut self, probe: ChildId, validity: Validity) {
        self.run.on_certificate(probe, validity);
    }

    /// The certificate that it has seen.
    pub(crate) fn certificate(&self) -> Option<Validity> {
        self.run.certificate()
    }

    /// Has the next tick end it.
    pub(crate) fn cancel(&mut self, now: Instant) {
        match &mut self.run {
            Run::Command(command) => command.expire(now),
            Run::Probe { until, .. } => *until = now,
        }
    }

    /// Returns the result of a run that has taken too long.
    pub(crate) fn on_tick(&mut self, cx: &mut Cx<'_>) -> Option<Result<(), ProbeError>> {
        self.run.on_tick(cx)
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.run.deadline()
    }
}
