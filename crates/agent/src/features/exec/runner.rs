//! The executing side of `exec`: runs the commands that other agents request, if the allowlist permits them.
//!
//! Every command is logged with its requester. It runs to completion even if the requester disconnects. Invariant: a command
//! that is not allowed, or lacks the required encryption, is never started.

use super::output::Output;
use crate::cx::Cx;
use crate::cx::child::timeout::{Enforced, Limit, failure};
use crate::cx::effect::ReplyTo;
use crate::cx::ids::ChildOwner;
use crate::io::{ChildId, ChildStatus, Printed, Program};
use crate::limits::EXEC_RUNNING;
use crate::model::peer::{PeerMessage, Request};
use crate::text::escape;
use std::net::SocketAddr;
use villein_core::command::Command;
use villein_core::gotext::duration;
use villein_core::io::StreamId;
use villein_core::member::CallNews;
use villein_core::note::Level;
use villein_core::time::Instant;

/// Commands that run here for others, or whose output is not sent yet.
#[derive(Debug, Default)]
pub(crate) struct Runner {
    runs: Vec<Run>,
}

#[derive(Debug)]
struct Run {
    /// `None` when the command has ended.
    child: Option<ChildId>,
    /// The program until it is started, at the end of the input that asked for it. A host that was frozen finds a
    /// request and its stop in one input.
    program: Option<Program>,
    /// Call of the agent that asked; `None` when that is gone.
    call: Option<StreamId>,
    /// The command and who asked for it, for the log.
    shown: String,
    started: Instant,
    limit: Limit,
    output: Option<Output>,
}

impl Runner {
    pub(crate) fn on_call(&mut self, call: StreamId, news: &CallNews, cx: &mut Cx<'_>) {
        let run = self.runs.iter_mut().find(|run| run.call == Some(call));
        match (news, run) {
            (CallNews::Lost(_), Some(run)) => run.call = None,
            (CallNews::Lost(_), None) => {}
            (CallNews::Heard { body, .. }, Some(run)) => match PeerMessage::decode(body) {
                Some(PeerMessage::Stop) if run.program.is_some() => run.withdraw(cx),
                Some(PeerMessage::Stop) => run.limit = Limit::new(Some(cx.clock.now)),
                Some(PeerMessage::Continue) => run.send(cx),
                _ => run.hang_up(cx),
            },
            (CallNews::Heard { from, body, is_sealed }, None) => match PeerMessage::decode(body) {
                Some(PeerMessage::Run(request)) => self.begin(call, *from, &request, *is_sealed, cx),
                _ => cx.hang_up(call),
            },
        }
        self.runs.retain(Run::is_needed);
    }

    fn begin(
        &mut self,
        call: StreamId,
        from: SocketAddr,
        request: &Request<'_>,
        is_sealed: bool,
        cx: &mut Cx<'_>,
    ) {
        let line: Vec<String> = request.command.iter().map(|word| shown(word)).collect();
        let (line, user, node) = (line.join(" "), escape::line(request.user), escape::line(request.from));
        let shown = format!("{line} (requested by {user} on {node}, {})", from.ip());
        if let Err(why) = self.authorize((request, &line), is_sealed, cx) {
            let text = format!("Refused to run {shown}: {why}");
            cx.log_sparingly("refused commands", (Level::Warn, "agent"), &text);
            let body = PeerMessage::Refused(&why).encode();
            return cx.command(ReplyTo::Nobody, Command::Say { call, body });
        }
        let child = cx.ids.new_child(ChildOwner::Exec);
        let program = Program {
            words: request.command.iter().map(|word| word.to_vec()).collect(),
            user: cx.settings.dynamic.exec.user.as_ref().map(|user| user.to_vec()),
            env: vec![(b"SERF_SELF_NAME".to_vec(), cx.node.name().to_vec())],
            prints: false,
            stdin: request.input.into(),
        };
        let (started, limit) = (cx.clock.now, Limit::new(None));
        self.runs.push(Run {
            child: Some(child),
            program: Some(program),
            call: Some(call),
            shown,
            started,
            limit,
            output: None,
        });
    }

    /// Decides whether a command may run. `Err` tells the other side why not.
    fn authorize(
        &self,
        (request, line): (&Request<'_>, &str),
        is_sealed: bool,
        cx: &Cx<'_>,
    ) -> Result<(), String> {
        let allowed = &cx.settings.dynamic.exec;
        let own = cx.node.name();
        let refused = if !allowed.is_on() {
            "remote execution is disabled on this host: to enable it, configure \"exec\": {\"allow\": [...]}"
        } else if !(is_sealed || allowed.plain) {
            "the request was not encrypted: enable gossip encryption, or set \"plain\": true in \"exec\""
        } else if request.node != own {
            return Err(format!("this address now belongs to {}", escape::line(own)));
        } else if !allowed.allows(&request.command) {
            return Err(format!("this host's \"exec\" allowlist does not permit {line}"));
        } else if self.runs.len() >= EXEC_RUNNING {
            "too many commands are already running on this host"
        } else {
            return Ok(());
        };
        Err(refused.to_owned())
    }

    pub(crate) fn on_ended(
        &mut self,
        (id, status): (ChildId, ChildStatus),
        output: &Printed<'_>,
        errors: &Printed<'_>,
        cx: &mut Cx<'_>,
    ) {
        if let Some(run) = self.runs.iter_mut().find(|run| run.child == Some(id)) {
            run.end(status, output, errors, cx);
        }
        self.runs.retain(Run::is_needed);
    }

    /// Starts new commands, and ends those that somebody has stopped.
    pub(crate) fn on_tick(&mut self, cx: &mut Cx<'_>) {
        for run in &mut self.runs {
            if let Some((child, program)) = run.child.zip(run.program.take()) {
                cx.log(Level::Info, "agent", &format!("Running {}", run.shown));
                cx.out.run(child, program);
            }
            if let Some(child) = run.child
                && run.limit.enforce(child, cx) == Enforced::GivenUp
            {
                let status = ChildStatus::NotStarted("it did not exit, even after SIGKILL".to_owned());
                run.end(status, &Printed::default(), &Printed::default(), cx);
            }
        }
        self.runs.retain(Run::is_needed);
    }

    pub(super) fn len(&self) -> usize {
        self.runs.len()
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.runs.iter().filter(|run| run.child.is_some()).filter_map(|run| run.limit.deadline()).min()
    }
}

impl Run {
    fn is_needed(&self) -> bool {
        self.child.is_some() || (self.call.is_some() && self.output.is_some())
    }

    fn withdraw(&mut self, cx: &mut Cx<'_>) {
        self.program = None;
        let status = ChildStatus::NotStarted("it was cancelled before it started".to_owned());
        self.end(status, &Printed::default(), &Printed::default(), cx);
    }

    fn end(&mut self, status: ChildStatus, output: &Printed<'_>, errors: &Printed<'_>, cx: &mut Cx<'_>) {
        let how = failure(&status).unwrap_or_else(|| "success".to_owned());
        let took = duration(cx.clock.now.since(self.started));
        cx.log(Level::Info, "agent", &format!("Finished after {took} with {how}: {}", self.shown));
        self.child = None;
        self.output = Some(Output::new(status, output, errors));
        self.send(cx);
    }

    /// Sends the next part of the output.
    fn send(&mut self, cx: &mut Cx<'_>) {
        if let (Some(call), Some(output)) = (self.call, &mut self.output) {
            let (body, is_last) = output.next();
            cx.command(ReplyTo::Nobody, Command::Say { call, body });
            if is_last {
                // The other side hangs up when it has everything.
                self.output = None;
            }
        }
    }

    fn hang_up(&mut self, cx: &mut Cx<'_>) {
        if let Some(call) = self.call.take() {
            cx.hang_up(call);
        }
    }
}

/// A word as one would type it for a shell.
fn shown(word: &[u8]) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_./=:,+@%".contains(byte);
    let text = escape::line(word);
    if !word.is_empty() && word.iter().all(is_plain) { text.into_owned() } else { format!("'{text}'") }
}
