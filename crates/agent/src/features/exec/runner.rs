//! The executing side of `exec`: runs the commands that other agents request, if the allowlist permits them.
//!
//! Every command is logged with its requester. It runs to completion even if the requester disconnects. Invariants: a command
//! that [`authorize`] has not admitted is never started; a nonce is valid for one answer, in the call that it was issued in.

use super::admission::{Evidence, Refusal, UNKNOWN_HISTORY, authorize, command_line, requires_signature};
use super::key_history::KeyHistory;
use super::output::Output;
use crate::client::exec::{Nonce, hash};
use crate::cx::Cx;
use crate::cx::child::timeout::{Enforced, Limit, failure};
use crate::cx::effect::ReplyTo;
use crate::cx::ids::ChildOwner;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use villein_core::command::Command;
use villein_core::gotext::duration;
use villein_core::io::StreamId;
use villein_core::member::CallNews;
use villein_core::note::Level;
use villein_core::rng::Rng;
use villein_core::time::{Duration, Instant};
use villein_model::io::{ChildId, ChildStatus, FileContents, FileId, Printed, Program};
use villein_model::peer::{PeerMessage, Request, trailer};
use villein_model::text::escape;

/// Commands of other hosts that run here at once: more than people start on one host at a time. Each may print 2 MiB
/// that are kept.
const EXEC_RUNNING: usize = 16;

/// Time in which the signature for a nonce must arrive. A host in between can delay a signed command by this much. It
/// exceeds the silence that ends a call, so a slow network ends no request that would run unsigned.
pub(super) const EXEC_NONCE_LIFETIME: Duration = Duration::from_secs(30);

/// Time for which a request waits for the state file that says whether it must be signed. A slower disk is hung.
pub(super) const EXEC_HISTORY_WAIT: Duration = Duration::from_secs(10);

/// Bytes of a requester's user and node name in the log. The requester chooses both, and must not push the signer off the line.
const EXEC_LOGGED_NAME: usize = 256;

const UNSIGNED: &str = "this host runs only signed requests: use 'villein exec -signing-key=PATH'";
const EXPIRED: &str = "the signature did not arrive in time: run the command again";
const CANCELLED: &str = "it was cancelled before it started";

/// Commands that run here for others, or whose output is not sent yet.
#[derive(Debug)]
pub(crate) struct Runner {
    runs: Vec<Run>,
    /// Requests that wait for their signature. The node's limit on calls bounds them.
    challenges: BTreeMap<StreamId, Challenge>,
    nonces: Rng,
    history: KeyHistory,
    /// Requests that wait until the history is read. The same limit bounds them.
    deferred: BTreeMap<StreamId, Deferred>,
}

#[derive(Debug)]
struct Deferred {
    request: Received,
    expires: Instant,
}

#[derive(Debug)]
struct Challenge {
    request: Received,
    nonce: Nonce,
    expires: Instant,
}

/// A request as it has arrived.
#[derive(Debug)]
struct Received {
    call: StreamId,
    from: SocketAddr,
    /// A [`PeerMessage::Run`].
    body: Box<[u8]>,
    is_encrypted: bool,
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
    /// Who has asked and signed. The log has it before the command, because long lines are truncated.
    requester: String,
    command: String,
    started: Instant,
    limit: Limit,
    output: Option<Output>,
}

impl Runner {
    pub(super) fn new(seed: [u8; 32]) -> Runner {
        Runner {
            runs: Vec::new(),
            challenges: BTreeMap::new(),
            nonces: Rng::new(seed),
            history: KeyHistory::NoKeys,
            deferred: BTreeMap::new(),
        }
    }

    pub(super) fn on_process_started(&mut self, cx: &mut Cx<'_>) {
        self.history = KeyHistory::Unread;
        self.history.on_settings(cx);
    }

    pub(super) fn on_reload(&mut self, cx: &mut Cx<'_>) {
        self.history.on_settings(cx);
        self.resume_deferred(cx);
    }

    pub(super) fn on_file(
        &mut self,
        id: FileId,
        result: &Result<Option<FileContents>, &str>,
        cx: &mut Cx<'_>,
    ) {
        self.history.on_file(id, result, cx);
        self.resume_deferred(cx);
    }

    fn resume_deferred(&mut self, cx: &mut Cx<'_>) {
        for deferred in std::mem::take(&mut self.deferred).into_values() {
            self.consider(deferred.request, None, cx);
        }
    }

    pub(crate) fn on_call(&mut self, call: StreamId, news: &CallNews, cx: &mut Cx<'_>) {
        if let Some(challenge) = self.challenges.remove(&call) {
            return self.on_answer(challenge, news, cx);
        }
        if let Some(Deferred { request, .. }) = self.deferred.remove(&call) {
            return match news {
                CallNews::Heard { .. } => request.refuse(CANCELLED, cx),
                CallNews::Lost(_) => request.log_refusal("the requester disconnected", cx),
            };
        }
        let run = self.runs.iter_mut().find(|run| run.call == Some(call));
        match (news, run) {
            (CallNews::Lost(_), Some(run)) => run.call = None,
            (CallNews::Lost(_), None) => {}
            (CallNews::Heard { from, body, is_sealed }, run) => match (PeerMessage::decode(body), run) {
                (Some(PeerMessage::Stop), Some(run)) if run.program.is_some() => run.withdraw(cx),
                (Some(PeerMessage::Stop), Some(run)) => run.limit = Limit::new(Some(cx.clock.now)),
                (Some(PeerMessage::Continue), Some(run)) => run.send(cx),
                (Some(PeerMessage::Run(_)), None) => {
                    let request =
                        Received { call, from: *from, body: body.clone(), is_encrypted: *is_sealed };
                    self.history.on_request(cx);
                    self.consider(request, None, cx);
                }
                (message, run) => {
                    if let Some(PeerMessage::Proof(_)) = message {
                        let text = format!("Refused a signature from {}: it is late or replayed", from.ip());
                        log_refusal(&text, cx);
                    }
                    if let Some(run) = run {
                        run.call = None;
                    }
                    cx.hang_up(call);
                }
            },
        }
        self.runs.retain(Run::is_needed);
    }

    /// Handles whatever follows a challenge. The nonce is spent in every case.
    fn on_answer(&mut self, challenge: Challenge, news: &CallNews, cx: &mut Cx<'_>) {
        let Challenge { mut request, nonce, expires } = challenge;
        let CallNews::Heard { body, is_sealed, .. } = news else {
            return request.log_refusal("the requester disconnected without signing", cx);
        };
        request.is_encrypted &= is_sealed;
        match PeerMessage::decode(body) {
            // A host that was frozen gets this input before its tick.
            Some(PeerMessage::Proof(_)) if cx.clock.now >= expires => request.refuse(EXPIRED, cx),
            Some(PeerMessage::Proof(proof)) => self.consider(request, Some((&nonce, proof)), cx),
            Some(PeerMessage::Stop) => request.refuse(CANCELLED, cx),
            _ => request.refuse(UNSIGNED, cx),
        }
    }

    pub(super) fn admits_unsigned(&self, cx: &Cx<'_>) -> bool {
        matches!(
            requires_signature(&cx.settings.dynamic.exec, self.history),
            Ok(false) | Err(Refusal::Undecided)
        )
    }

    /// Starts a request, refuses it, or asks for its signature.
    fn consider(&mut self, received: Received, proof: Option<(&Nonce, &[u8])>, cx: &mut Cx<'_>) {
        let request = received.request();
        match authorize(&request, Evidence { is_encrypted: received.is_encrypted, proof }, self.history, cx) {
            Ok(_) if self.runs.len() >= EXEC_RUNNING => {
                received.refuse("too many commands are already running on this host", cx);
            }
            Ok(signer) => {
                let signed = signer.map(|signer| format!(", signed with {}", signer.shown));
                self.begin(received.call, &request, received.requester(&signed.unwrap_or_default()), cx);
            }
            Err(Refusal::Unsigned) if trailer::can_sign(&received.body) => {
                let (nonce, expires) = (self.new_nonce(cx), cx.clock.now + EXEC_NONCE_LIFETIME);
                cx.send(received.call, &PeerMessage::Challenge(nonce));
                self.challenges.insert(received.call, Challenge { request: received, nonce, expires });
            }
            Err(Refusal::Unsigned) => received.refuse(UNSIGNED, cx),
            Err(Refusal::Undecided) => {
                let expires = cx.clock.now + EXEC_HISTORY_WAIT;
                self.deferred.insert(received.call, Deferred { request: received, expires });
            }
            Err(Refusal::Final(why)) => received.refuse(&why, cx),
        }
    }

    /// It depends on the clocks too, because a virtual machine that is restored with its memory repeats its random numbers.
    fn new_nonce(&mut self, cx: &Cx<'_>) -> Nonce {
        let (now, date) = (cx.clock.now.as_nanos().to_be_bytes(), cx.clock.unix_seconds.to_be_bytes());
        let digest = hash(&[&self.nonces.seed()[..], &now, &date].concat());
        *digest.first_chunk().expect("a hash is longer than a nonce")
    }

    fn begin(&mut self, call: StreamId, request: &Request<'_>, requester: String, cx: &mut Cx<'_>) {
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
            requester,
            command: command_line(request),
            started,
            limit,
            output: None,
        });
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

    /// Starts new commands, ends those that were stopped, and expires nonces.
    pub(crate) fn on_tick(&mut self, cx: &mut Cx<'_>) {
        let now = cx.clock.now;
        for (_, challenge) in self.challenges.extract_if(.., |_, challenge| challenge.expires <= now) {
            challenge.request.refuse(EXPIRED, cx);
        }
        for (_, deferred) in self.deferred.extract_if(.., |_, deferred| deferred.expires <= now) {
            deferred.request.refuse(UNKNOWN_HISTORY, cx);
        }
        for run in &mut self.runs {
            if let Some((child, program)) = run.child.zip(run.program.take()) {
                cx.log(Level::Info, "agent", &format!("Running for {}: {}", run.requester, run.command));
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
        let limits =
            self.runs.iter().filter(|run| run.child.is_some()).filter_map(|run| run.limit.deadline());
        let deferred = self.deferred.values().map(|deferred| deferred.expires);
        limits.chain(deferred).chain(self.challenges.values().map(|challenge| challenge.expires)).min()
    }
}

impl Received {
    fn request(&self) -> Request<'_> {
        let Some(PeerMessage::Run(request)) = PeerMessage::decode(&self.body) else {
            unreachable!("only a request is stored")
        };
        request
    }

    /// The requester, for the log.
    fn requester(&self, signed: &str) -> String {
        let request = self.request();
        let short = |name: &[u8]| escape::line(&name[..name.len().min(EXEC_LOGGED_NAME)]).into_owned();
        format!("{} on {} ({}{signed})", short(request.user), short(request.from), self.from.ip())
    }

    fn refuse(&self, why: &str, cx: &mut Cx<'_>) {
        self.log_refusal(why, cx);
        cx.send(self.call, &PeerMessage::Refused(why));
    }

    fn log_refusal(&self, why: &str, cx: &mut Cx<'_>) {
        let command = command_line(&self.request());
        log_refusal(&format!("Refused to run for {}: {why}; command: {command}", self.requester("")), cx);
    }
}

impl Run {
    fn is_needed(&self) -> bool {
        self.child.is_some() || (self.call.is_some() && self.output.is_some())
    }

    fn withdraw(&mut self, cx: &mut Cx<'_>) {
        self.program = None;
        let status = ChildStatus::NotStarted(CANCELLED.to_owned());
        self.end(status, &Printed::default(), &Printed::default(), cx);
    }

    fn end(&mut self, status: ChildStatus, output: &Printed<'_>, errors: &Printed<'_>, cx: &mut Cx<'_>) {
        let how = failure(&status).unwrap_or_else(|| "success".to_owned());
        let took = duration(cx.clock.now.since(self.started));
        let text = format!("Finished for {} after {took} with {how}: {}", self.requester, self.command);
        cx.log(Level::Info, "agent", &text);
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
}

fn log_refusal(text: &str, cx: &mut Cx<'_>) {
    cx.log_sparingly("refused commands", (Level::Warn, "agent"), text);
}
