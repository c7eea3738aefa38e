//! A configured command that a feature runs with a timeout, such as a check. Unlike a handler it gets no event.

pub(crate) mod guard;
pub(crate) mod output;
pub mod timeout;

use self::output::explained;
use self::timeout::{Enforced, Limit, reason, redacted};
use crate::cx::Cx;
use crate::cx::ids::ChildOwner;
use crate::limits::FILE_COMMAND;
use villein_core::gotext;
use villein_core::note::Level;
use villein_core::time::{Duration, Instant};
use villein_model::io::{ChildId, ChildStatus, Spawn};
use villein_model::text::escape;
use villein_rpc::reload::CALLER_VARIABLE;

/// A running command.
#[derive(Debug)]
pub(crate) struct Command {
    pub(crate) id: ChildId,
    longest: Duration,
    limit: Limit,
}

impl Command {
    /// Starts a command line in a shell.
    pub(crate) fn start(owner: ChildOwner, line: &[u8], longest: Duration, cx: &mut Cx<'_>) -> Command {
        let spawn = Spawn {
            command: line.to_vec(),
            env: Vec::new(),
            unset: Vec::new(),
            stdin: [].into(),
            own_group: true,
        };
        Command::spawn(owner, spawn, longest, cx)
    }

    /// The same for the `check` or `reload` of a generated file. Its environment [identifies it](is_running_file_command).
    pub(crate) fn start_for_file(line: &[u8], cx: &mut Cx<'_>) -> Command {
        let id = cx.ids.new_child(ChildOwner::Files);
        let env = vec![(CALLER_VARIABLE.into(), caller(id, cx).into_bytes())];
        cx.out.spawn(
            id,
            Spawn { command: line.to_vec(), env, unset: Vec::new(), stdin: [].into(), own_group: true },
        );
        Command { id, longest: FILE_COMMAND, limit: Limit::new(Some(cx.clock.now + FILE_COMMAND)) }
    }

    /// The same for a command with an input or an environment.
    pub(crate) fn spawn(owner: ChildOwner, spawn: Spawn, longest: Duration, cx: &mut Cx<'_>) -> Command {
        let id = cx.ids.new_child(owner);
        cx.out.spawn(id, spawn);
        Command { id, longest, limit: Limit::new(Some(cx.clock.now + longest)) }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.limit.deadline()
    }

    /// Has the next tick end it, as if its time were over.
    pub(crate) fn expire(&mut self, now: Instant) {
        self.limit.expire(now);
    }

    /// Ends a command that takes too long. `Some` if it cannot be ended and is given up.
    pub(crate) fn on_tick(&mut self, cx: &mut Cx<'_>) -> Option<Result<(), String>> {
        let is_given_up = self.limit.enforce(self.id, cx) == Enforced::GivenUp;
        is_given_up.then(|| Err(self.late()))
    }

    /// Judges the end of the command: `Err` says why it has failed, in words that every user may read.
    pub(crate) fn ended(&self, status: &ChildStatus, output: &[u8]) -> Result<(), String> {
        if self.limit.is_over() { Err(self.late()) } else { reason(status, &redacted(status, output)) }
    }

    /// Like [`ended`](Command::ended), for callers that pick the reason from the output themselves.
    pub(crate) fn outcome(&self, status: &ChildStatus) -> Result<(), String> {
        if self.limit.is_over() { Err(self.late()) } else { reason(status, &[]) }
    }

    pub(crate) fn has_timed_out(&self) -> bool {
        self.limit.is_over()
    }

    fn late(&self) -> String {
        format!("timed out after {}", gotext::duration(self.longest))
    }
}

/// Whether a client with this value of [`CALLER_VARIABLE`] is part of a command that a generated file waits for. A daemon that an
/// earlier command has started inherits the variable, so having it proves nothing.
pub(crate) fn is_running_file_command(value: &[u8], cx: &Cx<'_>) -> bool {
    cx.ids
        .children
        .iter()
        .any(|(id, owner)| *owner == ChildOwner::Files && caller(*id, cx).as_bytes() == value)
}

/// The name tells this agent from another one that the command may reload.
fn caller(id: ChildId, cx: &Cx<'_>) -> String {
    format!("{}@{}", id.0, escape::line(cx.node.name()))
}

/// Logs the output of a failed command if its public reason is [`redacted`].
pub(crate) fn log_unredacted(subject: &str, status: &ChildStatus, output: &[u8], cx: &mut Cx<'_>) {
    if !output.is_empty() && redacted(status, output) != output {
        cx.log(Level::Warn, "agent", &explained(format!("output of {subject}"), output));
    }
}
