//! The life cycle from start to exit: banner, start join, signals, leave, exit status (agent.md 1, 8.1 and 10).
//!
//! Decides when the agent exits and with which status; the node performs the leave itself. Before that the duties of this
//! host are stopped or left to the next agent ([`shutdown`]), and an agent that will come back announces it.
//! Invariant: after [`Phase::Done`] the agent prints and does nothing more.

use crate::cx::Cx;
use crate::cx::effect::{Effect, JoinPurpose, ReplyTo, Transition};
use crate::cx::ids::ChildOwner;
use crate::cx::request::{RequestId, Response};
use crate::features::cluster::banner;
use villein_config::entry::join;
use villein_core::command::{Command, Outage, Reply};
use villein_core::note::Level;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::io::{ChildId, Kill, Printed, Signal};
use villein_model::shutdown::{self, Departure, Ending};
use villein_model::tags;
use villein_model::text::escape;

/// Time that a leave after a signal may take in the profiles `lan` and `local` (agent.md 7).
const LEAVE_ALLOWANCE: Duration = Duration::from_secs(3);

/// Timeout for systemd to report what it is about to do with the agent. It answers within some milliseconds, but an
/// overloaded host takes seconds to start `systemctl`, and without the answer a restart would move all duties.
const ENDING_QUESTION: Duration = Duration::from_secs(5);

/// Time for which SIGINT or SIGTERM waits for the files of an earlier reload. A hung disk must not prevent a stop.
const RELOAD_BEFORE_STOP: Duration = Duration::from_secs(2);

/// Exit status for a start that would fail again until the settings are corrected: `EX_CONFIG` of `sysexits.h`. The
/// package's systemd unit names it, so that the service is not restarted.
pub const EXIT_MISCONFIGURED: u8 = 78;

/// Status with which an agent asks the binary to execute itself again: `EX_TEMPFAIL` of `sysexits.h`.
pub const EXIT_RESTART: u8 = 75;

/// Error for a client whose restart a shutdown has overtaken.
const NOT_RESTARTED: &str = "the agent is stopping; the change is stored, and takes effect at its next start";

/// What happens before a restart in place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Restart {
    KeepDuties,
    StopDuties,
    /// The duties stop, and the node leaves its cluster.
    Leave,
}

/// Log line for a shutdown that other nodes will take for a failure.
const WITHOUT_LEAVE: &str = "Shutdown without a Leave";

/// Phase of an agent's life.
#[derive(Debug)]
enum Phase {
    /// The start join may be running; log lines are only collected.
    Starting,
    Running,
    /// This signal waits for an earlier reload, which may change whether the agent leaves.
    AwaitingReload {
        signal: Signal,
        until: Instant,
    },
    /// systemd is asked what this signal means.
    AskingSystemd {
        signal: Signal,
        leaves: bool,
        question: ChildId,
        until: Instant,
    },
    /// The duties of this host end. Then the agent announces its `outage`, if there is one.
    StoppingDuties {
        outage: Option<Outage>,
        leaves: bool,
        clients: Vec<RequestId>,
    },
    /// The members are told that this agent comes back. Then it leaves its cluster, if it `leaves`, and ends.
    Announcing {
        leaves: bool,
        clients: Vec<RequestId>,
    },
    /// The node is leaving. All clients that asked for the leave wait for its end.
    Leaving {
        until: Instant,
        clients: Vec<RequestId>,
    },
    Done,
}

/// How far an agent is between its start and its exit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LifecycleState {
    /// The start join is not over.
    Starting,
    Running,
    /// A shutdown has begun, and is in one of its short steps.
    Stopping,
    /// A shutdown waits for the duties of this host.
    StoppingDuties,
    /// The node leaves its cluster, and gives that up at this time.
    Leaving {
        until: Instant,
    },
    /// The process exits with the actions that were already emitted.
    Done,
}

/// The life of one agent.
#[derive(Debug)]
pub(crate) struct Lifecycle {
    phase: Phase,
    /// Reloads whose files have not been read yet.
    pending_reloads: usize,
    /// The client for which this agent restarts in place.
    restart_for: Option<RequestId>,
}

impl Lifecycle {
    pub(crate) fn new() -> Lifecycle {
        Lifecycle { phase: Phase::Starting, pending_reloads: 0, restart_for: None }
    }

    pub(crate) fn state(&self) -> LifecycleState {
        match self.phase {
            Phase::Starting => LifecycleState::Starting,
            Phase::Running => LifecycleState::Running,
            Phase::AwaitingReload { .. } | Phase::AskingSystemd { .. } | Phase::Announcing { .. } => {
                LifecycleState::Stopping
            }
            Phase::StoppingDuties { .. } => LifecycleState::StoppingDuties,
            Phase::Leaving { until, .. } => LifecycleState::Leaving { until },
            Phase::Done => LifecycleState::Done,
        }
    }

    /// Prints the banner and logs warnings about the settings.
    pub(crate) fn start(cx: &mut Cx<'_>) {
        cx.print(&banner::text(cx.settings));
        for (level, text) in &cx.settings.start_lines {
            cx.log(*level, "agent", &escape::line(text.as_bytes()));
        }
        cx.log(Level::Info, "agent", "Serf agent starting");
        if cx.settings.node.keyring.is_none() && join::is_public(cx.settings.advertised().ip()) {
            cx.log(Level::Warn, "memberlist", "Binding to public address without encryption!");
        }
        for name in tags::hidden_tags(&cx.settings.node.tags) {
            let text = format!(
                "tag '{}' is hidden from handlers: another tag maps to the same environment variable",
                escape::line(name)
            );
            cx.log(Level::Warn, "agent", &text);
        }
    }

    /// Begins the start join. Without one, it goes on with what follows.
    pub(crate) fn begin_start_join(&mut self, cx: &mut Cx<'_>) {
        if cx.settings.start_join.is_empty() {
            self.run(cx);
            return;
        }
        let replay = cx.settings.replay_on_join;
        cx.announce(&format!("Joining cluster...(replay: {replay})"));
        let texts = cx.settings.start_join.iter().map(|text| Text::from(text.as_str())).collect();
        cx.emit(Effect::Join { purpose: JoinPurpose::Start, texts, replay });
    }

    /// Handles the outcome of the start join, which no longer matters after a signal.
    pub(crate) fn on_start_join(&mut self, result: Result<usize, String>, cx: &mut Cx<'_>) {
        if !matches!(self.phase, Phase::Starting) {
            return;
        }
        match result {
            Ok(count) => {
                cx.print(&format!("    Join completed. Synced with {count} initial agents\n"));
                self.run(cx);
            }
            Err(why) => {
                cx.log.open_console(cx.out);
                cx.announce(&why);
                self.end(1, cx);
            }
        }
    }

    fn run(&mut self, cx: &mut Cx<'_>) {
        self.phase = Phase::Running;
        cx.print("\n==> Log data will now stream in as it occurs:\n\n");
        cx.log.open_console(cx.out);
        cx.emit(Effect::Transition(Transition::Running));
    }

    /// Acts on a signal (agent.md 10). When the end has begun, SIGHUP is ignored; the others end the process at once.
    pub(crate) fn on_signal(&mut self, signal: Signal, cx: &mut Cx<'_>) {
        if !matches!(self.phase, Phase::Starting | Phase::Running) {
            if signal != Signal::Hangup {
                self.cancel_restart(cx);
                self.shut_down(1, false, cx);
            }
            return;
        }
        match signal {
            Signal::Interrupt | Signal::Terminate if self.pending_reloads > 0 => {
                self.phase = Phase::AwaitingReload { signal, until: cx.clock.now + RELOAD_BEFORE_STOP };
            }
            Signal::Interrupt | Signal::Terminate => self.stop(signal, cx),
            Signal::User1 => {}
            Signal::Hangup => {
                cx.announce("Caught signal: hangup");
                cx.announce("Reloading configuration...");
                cx.emit(Effect::Transition(Transition::Reload));
                self.pending_reloads += 1;
            }
        }
    }

    /// Handles the end of a reload, whether its files were applied or rejected.
    pub(crate) fn on_config_read(&mut self, cx: &mut Cx<'_>) {
        self.pending_reloads = self.pending_reloads.saturating_sub(1);
        if let Phase::AwaitingReload { signal, .. } = self.phase
            && self.pending_reloads == 0
        {
            self.stop(signal, cx);
        }
    }

    /// Begins the shutdown for SIGINT or SIGTERM.
    fn stop(&mut self, signal: Signal, cx: &mut Cx<'_>) {
        let (name, graceful) = if signal == Signal::Interrupt {
            ("interrupt", !cx.settings.dynamic.skip_leave_on_interrupt)
        } else {
            ("terminated", cx.settings.dynamic.leave_on_terminate)
        };
        cx.announce(&format!("Caught signal: {name}"));
        if graceful {
            cx.announce("Gracefully shutting down agent...");
        }
        cx.emit(Effect::Transition(Transition::Signaled));
        let Some(service) = &cx.settings.process_env.service else {
            return self.decide(signal, graceful, "", cx);
        };
        let (question, program) = (cx.ids.new_child(ChildOwner::Lifecycle), shutdown::question(service));
        cx.out.run(question, program);
        let until = cx.clock.now + ENDING_QUESTION;
        self.phase = Phase::AskingSystemd { signal, leaves: graceful, question, until };
    }

    /// Handles the end of a program, which may be the question to systemd.
    pub(crate) fn on_program(&mut self, id: ChildId, output: &Printed<'_>, cx: &mut Cx<'_>) {
        if let Phase::AskingSystemd { signal, leaves, question, .. } = self.phase
            && question == id
        {
            let answer = [output.first, output.last].concat();
            self.decide(signal, leaves, &String::from_utf8_lossy(&answer), cx);
        }
    }

    fn decide(&mut self, signal: Signal, leaves: bool, answer: &str, cx: &mut Cx<'_>) {
        if cx.settings.process_env.service.is_some() && answer.is_empty() {
            cx.log(
                Level::Warn,
                "agent",
                "systemd has not said why the agent stops, so it assumes a shutdown",
            );
        }
        let departure = shutdown::decide(signal, leaves, &cx.settings.process_env, answer);
        self.depart(departure, leaves, None, cx);
    }

    /// Ends this agent so that the next one runs in the same process.
    pub(super) fn restart(&mut self, client: RequestId, restart: Restart, cx: &mut Cx<'_>) {
        self.restart_for = Some(client);
        if !matches!(self.phase, Phase::Running) {
            return self.cancel_restart(cx);
        }
        let leaves = restart == Restart::Leave;
        let (ending, text) = if leaves {
            (Ending::Stop, "leaving the cluster, and restarting without its state")
        } else {
            (Ending::Restart, "restarting to use the cluster's encryption key")
        };
        cx.log(Level::Info, "agent", text);
        cx.emit(Effect::Transition(Transition::Signaled));
        self.depart(Departure { ending, spares_others: restart == Restart::KeepDuties }, leaves, None, cx);
    }

    pub(super) fn restarts_in_place(&self) -> bool {
        self.restart_for.is_some()
    }

    fn cancel_restart(&mut self, cx: &mut Cx<'_>) {
        if let Some(client) = self.restart_for.take() {
            cx.respond(client, Response::Done(Err(NOT_RESTARTED.to_owned())));
        }
    }

    /// Begins the end.
    fn depart(&mut self, departure: Departure, leaves: bool, client: Option<RequestId>, cx: &mut Cx<'_>) {
        let outage = match departure.ending {
            Ending::Restart => Some(Outage::Restart),
            Ending::Shutdown if !cx.settings.dynamic.away_time.is_zero() => {
                Some(Outage::Shutdown(cx.settings.dynamic.away_time))
            }
            Ending::Shutdown | Ending::Stop => None,
        };
        self.phase = Phase::StoppingDuties { outage, leaves, clients: client.into_iter().collect() };
        cx.emit(Effect::Transition(Transition::Depart(departure)));
    }

    /// Goes on when the duties of this host have ended, or are left to the next agent.
    pub(crate) fn on_duties_stopped(&mut self, cx: &mut Cx<'_>) {
        let Phase::StoppingDuties { outage, leaves, clients } = &mut self.phase else { return };
        let outage = *outage;
        self.phase = Phase::Announcing { leaves: *leaves, clients: std::mem::take(clients) };
        cx.emit(Effect::Transition(Transition::Stop));
        match outage {
            Some(outage) => cx.command(ReplyTo::Absence, Command::AnnounceAbsence(outage)),
            None => self.on_announced(cx),
        }
    }

    /// Goes on when the members know that this agent comes back.
    pub(crate) fn on_announced(&mut self, cx: &mut Cx<'_>) {
        match &mut self.phase {
            Phase::Announcing { leaves: true, clients } => {
                let clients = std::mem::take(clients);
                self.leave(clients, cx);
            }
            Phase::Announcing { .. } => self.shut_down(1, false, cx),
            _ => {}
        }
    }

    /// Begins to end the agent for a client, or adds the client to those that wait for its end.
    pub(crate) fn on_leave_wanted(&mut self, client: RequestId, cx: &mut Cx<'_>) {
        self.cancel_restart(cx);
        match &mut self.phase {
            Phase::Leaving { clients, .. } => clients.push(client),
            Phase::StoppingDuties { outage, leaves, clients } => {
                (*outage, *leaves) = (None, true);
                clients.push(client);
            }
            Phase::Announcing { leaves, clients } => {
                *leaves = true;
                clients.push(client);
            }
            Phase::Done => {}
            Phase::Starting | Phase::Running | Phase::AwaitingReload { .. } | Phase::AskingSystemd { .. } => {
                let stop = Departure { ending: Ending::Stop, spares_others: true };
                self.depart(stop, true, Some(client), cx);
            }
        }
    }

    /// Has the node leave, and these clients wait for that.
    fn leave(&mut self, clients: Vec<RequestId>, cx: &mut Cx<'_>) {
        cx.log.open_console(cx.out);
        if !clients.is_empty() {
            cx.log(Level::Info, "agent.ipc", "Graceful leave triggered");
        }
        cx.log(Level::Info, "agent", "requesting graceful leave from Serf");
        let until = cx.clock.now + allowance(!clients.is_empty() || self.restarts_in_place(), cx);
        self.phase = Phase::Leaving { until, clients };
        cx.command(ReplyTo::Leave, Command::Leave);
    }

    /// Handles the node's reply to the leave.
    pub(crate) fn on_left(&mut self, reply: &Reply, cx: &mut Cx<'_>) {
        let result = match reply {
            Reply::Failed(why) => Err(why.to_string()),
            _ => Ok(()),
        };
        self.end_leave(result, cx);
    }

    /// Gives up a step of the shutdown that takes too long.
    pub(crate) fn on_tick(&mut self, cx: &mut Cx<'_>) {
        if let Phase::AwaitingReload { signal, until } = self.phase
            && until <= cx.clock.now
        {
            self.stop(signal, cx);
        }
        if let Phase::AskingSystemd { signal, leaves, question, until } = self.phase
            && until <= cx.clock.now
        {
            cx.out.kill(question, Kill::AtOnce);
            self.decide(signal, leaves, "", cx);
        }
        if let Phase::Leaving { until, clients } = &mut self.phase
            && *until <= cx.clock.now
        {
            let why = "timeout while waiting for graceful leave";
            for client in clients.drain(..) {
                cx.respond(client, Response::Done(Err(why.to_owned())));
            }
            self.shut_down(1, false, cx);
        }
    }

    /// Time at which the current step of the shutdown is given up.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        match self.phase {
            Phase::AwaitingReload { until, .. }
            | Phase::AskingSystemd { until, .. }
            | Phase::Leaving { until, .. } => Some(until),
            _ => None,
        }
    }

    /// Ends the agent without a leave, because another node has the same name and won the cluster's vote.
    pub(crate) fn on_name_lost(&mut self, matching: usize, responses: usize, cx: &mut Cx<'_>) {
        cx.log.open_console(cx.out);
        cx.log(Level::Warn, "serf", WITHOUT_LEAVE);
        cx.log(Level::Warn, "agent", "Serf shutdown detected, quitting");
        let name = escape::line(&cx.settings.node.name);
        cx.announce(&format!(
            "Error: another node has the name '{name}', and {matching} of {responses} members voted for this one. \
             Names must be unique: give this one another name (-node, or node_name in the configuration) and start it \
             again."
        ));
        self.shut_down(EXIT_MISCONFIGURED, true, cx);
    }

    /// Ends the process without a leave, as a failure.
    pub(crate) fn fail(&mut self, cx: &mut Cx<'_>) {
        self.shut_down(1, false, cx);
    }

    fn end_leave(&mut self, result: Result<(), String>, cx: &mut Cx<'_>) {
        let Phase::Leaving { clients, .. } = &mut self.phase else { return };
        let from_signal = clients.is_empty();
        for client in clients.drain(..) {
            cx.respond(client, Response::Done(result.clone()));
        }
        match result {
            Ok(()) => self.shut_down(0, true, cx),
            Err(why) => {
                if from_signal {
                    cx.announce(&format!("Error: {why}"));
                }
                self.shut_down(1, false, cx);
            }
        }
    }

    fn shut_down(&mut self, status: u8, left: bool, cx: &mut Cx<'_>) {
        if let Some(client) = self.restart_for.take() {
            // The driver closes the listeners before it sends this, so the client's next connection reaches the next agent.
            cx.respond(client, Response::Done(Ok(())));
            return self.end(EXIT_RESTART, cx);
        }
        cx.log.open_console(cx.out);
        cx.log(Level::Info, "agent", "requesting serf shutdown");
        if !left {
            cx.log(Level::Warn, "serf", WITHOUT_LEAVE);
        }
        cx.log(Level::Info, "agent", "shutdown complete");
        self.end(status, cx);
    }

    /// Ends the process, after the node has written its last records to the snapshot.
    fn end(&mut self, status: u8, cx: &mut Cx<'_>) {
        self.phase = Phase::Done;
        cx.emit(Effect::Transition(Transition::Close(status)));
    }
}

/// Time that a leave may take. After a signal it is as long as init systems expect, except where gossip is so slow that
/// a normal leave needs longer (agent.md 20.4). For a client it is as long as the node can need.
fn allowance(for_client: bool, cx: &Cx<'_>) -> Duration {
    let node = &cx.settings.node;
    let needed = node.broadcast_timeout * 2 + node.leave_propagate_delay + Duration::from_secs(1);
    let slow = cx.settings.profile_name == "wan";
    if for_client || slow { needed.max(LEAVE_ALLOWANCE) } else { LEAVE_ALLOWANCE }
}
