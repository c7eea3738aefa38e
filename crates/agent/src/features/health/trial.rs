//! One run of a check that is not in effect yet, for the preview of a reload. Its result changes nothing.

use super::listeners::Listeners;
use super::probe::Run;
use crate::config::entry::check::{CheckRule, Method};
use crate::cx::Cx;
use crate::cx::child::Command;
use crate::cx::ids::ChildOwner;
use crate::io::{ChildId, ChildStatus, Spawn};
use villein_core::time::Instant;

const OWNER: ChildOwner = ChildOwner::Reload;

#[derive(Debug)]
pub(crate) struct Trial {
    rule: CheckRule,
    run: Run,
}

impl Trial {
    /// A command gets these variables, beside those of the agent.
    pub(crate) fn start(rule: CheckRule, env: Vec<(Vec<u8>, Vec<u8>)>, cx: &mut Cx<'_>) -> Trial {
        debug_assert!(rule.method.runs(), "only a check that runs can be tried");

        // The running checks share a query for their ports, which may lack this one.
        let mut listeners = Listeners::default();
        if let Method::Listens(port) = rule.method {
            listeners.watch(vec![port]);
        }

        let run = if let Method::Command(line) = &rule.method {
            let spawn =
                Spawn { command: line.to_vec(), env, unset: Vec::new(), stdin: [].into(), own_group: true };
            Run::Command(Command::spawn(OWNER, spawn, rule.timeout, cx))
        } else {
            Run::start(OWNER, &rule, &mut listeners, cx)
        };
        Trial { rule, run }
    }

    /// Handles the exit of a child, which may be its run. Returns the result once there is one.
    pub(crate) fn on_child(
        &mut self,
        id: ChildId,
        status: &ChildStatus,
        output: &[u8],
        cx: &mut Cx<'_>,
    ) -> Option<Result<(), String>> {
        if self.run.id() != id {
            return None;
        }
        match self.run.follow_redirect(OWNER, &self.rule, output, cx) {
            Ok(true) => None,
            Ok(false) => Some(self.run.result(&self.rule, status, output, cx.settings.node.addr.ip())),
            Err(why) => Some(Err(why)),
        }
    }

    /// Returns the result of a run that has taken too long.
    pub(crate) fn on_tick(&mut self, cx: &mut Cx<'_>) -> Option<Result<(), String>> {
        self.run.on_tick(cx)
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.run.deadline()
    }
}
