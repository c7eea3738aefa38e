//! Starts commands and collects their results, until all have ended or the user interrupts it.
//!
//! Invariants: each host that was started gets one result. A command that was stopped at its timeout counts as a failure,
//! whatever its exit status.

use std::collections::BTreeMap;

use super::Pace;
use super::reserve::Reserve;
use super::rollout::Rollout;
use super::targets::{Targets, hosts_of};
use villein_core::time::{Duration, Instant};
use villein_rpc::Text;
use villein_rpc::response::{ExecEnd, Member};

/// Time between two ticks, and the longest age of the member list with `-keep`.
const POLL: Duration = Duration::from_millis(100);
/// Longest age of the member list otherwise. A host that is drained meanwhile is left out.
const MEMBERS_AGE: Duration = Duration::from_secs(1);
/// Time that commands have to exit after an interrupt. They are killed after 5 s.
const INTERRUPT_GRACE: Duration = Duration::from_secs(7);

/// One run of `exec`.
#[derive(Debug)]
pub struct Dispatcher {
    targets: Targets,
    rollout: Rollout,
    reserve: Reserve,
    timeout: Option<Duration>,
    running: BTreeMap<Text, Run>,
    members: MemberList,
    /// The last [`Action::Wait`], while it holds.
    blocker: Option<String>,
    /// Time at which an interrupted run stops waiting.
    give_up_at: Option<Instant>,
    /// Whether the last input has started a host, so that another may follow at once.
    has_started_one: bool,
    now: Instant,
}

#[derive(Debug)]
struct Run {
    began: Instant,
    is_stopped: bool,
    has_timed_out: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MemberList {
    Outdated,
    Requested,
    From(Instant),
}

/// Inputs of a [`Dispatcher`].
#[derive(Debug)]
pub enum Input {
    /// The deadline has come. This is also the first input.
    Tick,
    /// The answer to [`Action::ListMembers`].
    Members(Vec<Member>),
    /// The command has ended on this host.
    Ended(Text, ExecEnd),
    /// Ctrl-C. The second one ends the run at once.
    Interrupt,
    /// No more requests can be signed. No further host starts, and running commands finish.
    SigningFailed,
    /// The connection to the agent has broken.
    Disconnected,
}

/// Actions of a [`Dispatcher`].
#[derive(Debug, PartialEq)]
pub enum Action {
    /// Ask the agent for all members.
    ListMembers,
    /// Start the command on this host.
    Run(Text),
    /// Stop it there.
    Stop(Text),
    /// Tell the user why the next host waits.
    Wait(String),
    /// Show this result.
    Report(HostResult),
}

/// How the command has ended on one host.
#[derive(Debug, PartialEq)]
pub struct HostResult {
    /// The host.
    pub node: Text,
    /// The end.
    pub end: ExecEnd,
    /// The timeout, if the command was stopped because of it.
    pub timed_out: Option<Duration>,
    /// Time from the start to the end.
    pub took: Duration,
}

impl Dispatcher {
    /// Plans a run from the member list that the targets were selected from. `Err` is a message for the user.
    pub fn new(
        targets: Targets,
        pace: &Pace,
        members: &[Member],
        now: Instant,
    ) -> Result<Dispatcher, String> {
        Ok(Dispatcher {
            rollout: Rollout::new(targets.asked.clone(), pace),
            reserve: Reserve::new(pace.keep, &targets, members)?,
            targets,
            timeout: pace.timeout,
            running: BTreeMap::new(),
            members: MemberList::From(now),
            blocker: None,
            give_up_at: None,
            has_started_one: false,
            now,
        })
    }

    /// Handles one input, and appends the actions in order.
    pub fn handle(&mut self, now: Instant, input: Input, out: &mut Vec<Action>) {
        self.now = now;
        match input {
            Input::Tick => {}
            Input::Members(members) => self.on_members(members),
            Input::Ended(node, end) => self.on_ended(node, end, out),
            Input::Interrupt if self.give_up_at.is_some() => self.give_up_at = Some(now),
            Input::Interrupt => {
                self.give_up_at = Some(now + INTERRUPT_GRACE);
                self.rollout.stop("the run was interrupted");
                self.stop_older(Duration::ZERO, false, out);
            }
            Input::SigningFailed => self.rollout.stop("signing failed"),
            Input::Disconnected => {
                self.rollout.stop("lost the connection to the local agent");
                self.give_up("lost the connection to the local agent; the command may still be running", out);
            }
        }
        if self.give_up_at.is_some_and(|at| at <= now) {
            self.give_up("the command was asked to stop, but has not exited yet", out);
        }
        // One host for each input, so that an interrupt or a broken connection stops the rest.
        self.has_started_one = self.start_next(out);
        if let Some(timeout) = self.timeout {
            self.stop_older(timeout, true, out);
        }
    }

    /// Time of the next [`Input::Tick`]; `None` when the run is over.
    pub fn deadline(&self) -> Option<Instant> {
        (!self.running.is_empty() || !self.rollout.is_over())
            .then(|| if self.has_started_one { self.now } else { self.now + POLL })
    }

    /// The hosts on which the command runs.
    pub fn running(&self) -> impl ExactSizeIterator<Item = &Text> {
        self.running.keys()
    }

    /// Whether the user has interrupted the run.
    pub fn is_interrupted(&self) -> bool {
        self.give_up_at.is_some()
    }

    /// The selected members, with those that were left out meanwhile.
    pub fn targets(&self) -> &Targets {
        &self.targets
    }

    /// Hosts whose turn has not come, with the reason.
    pub fn not_started(&self) -> Vec<(Text, String)> {
        self.rollout.left()
    }

    fn on_members(&mut self, members: Vec<Member>) {
        let members = hosts_of(members, &self.targets.services);
        self.members = MemberList::From(self.now);
        self.reserve.look(&members);
        self.targets.refresh(members, &mut self.rollout);
    }

    fn on_ended(&mut self, node: Text, end: ExecEnd, out: &mut Vec<Action>) {
        let Some(run) = self.running.remove(&node) else { return };
        // The command may have taken its host out of service. A list that is under way comes after this record.
        if self.members != MemberList::Requested {
            self.members = MemberList::Outdated;
        }
        if matches!(end, ExecEnd::Lost(_)) {
            self.reserve.on_lost(&node);
        }
        let timed_out = self.timeout.filter(|_| run.has_timed_out);
        self.rollout.ended(timed_out.is_some() || end != ExecEnd::Exited(0), self.now);
        out.push(Action::Report(HostResult { node, end, timed_out, took: self.now.since(run.began) }));
    }

    /// Starts the command on the next host, and returns whether that was possible.
    fn start_next(&mut self, out: &mut Vec<Action>) -> bool {
        if !self.rollout.may_begin(self.now) || !self.has_current_members(out) {
            return false;
        }
        let Some(next) = self.rollout.peek() else { return false };
        if let Some(why) = self.reserve.deadlock(next) {
            self.rollout.stop(&why);
            return false;
        }
        let blocker = self.reserve.blocker(next, &self.running.keys().collect());
        if blocker != self.blocker {
            out.extend(blocker.clone().map(Action::Wait));
            self.blocker = blocker;
        }
        if self.blocker.is_some() {
            return false;
        }
        let Some(node) = self.rollout.next(self.now) else { return false };
        self.running.insert(node.clone(), Run { began: self.now, is_stopped: false, has_timed_out: false });
        out.push(Action::Run(node));
        true
    }

    /// Requests the member list unless it is recent enough.
    fn has_current_members(&mut self, out: &mut Vec<Action>) -> bool {
        let longest = if self.reserve.is_on() { POLL } else { MEMBERS_AGE };
        match self.members {
            MemberList::From(time) if self.now.since(time) <= longest => return true,
            MemberList::Requested => {}
            MemberList::From(_) | MemberList::Outdated => {
                self.members = MemberList::Requested;
                out.push(Action::ListMembers);
            }
        }
        false
    }

    fn stop_older(&mut self, age: Duration, is_timeout: bool, out: &mut Vec<Action>) {
        for (node, run) in &mut self.running {
            if !run.is_stopped && self.now.since(run.began) >= age {
                (run.is_stopped, run.has_timed_out) = (true, is_timeout);
                out.push(Action::Stop(node.clone()));
            }
        }
    }

    fn give_up(&mut self, why: &str, out: &mut Vec<Action>) {
        for (node, run) in std::mem::take(&mut self.running) {
            let (end, took) = (ExecEnd::Lost(why.into()), self.now.since(run.began));
            out.push(Action::Report(HostResult { node, end, timed_out: None, took }));
        }
    }
}
