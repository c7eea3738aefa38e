//! The state of a guard, and its phases from one lease to the next.

use super::checks::{CheckKind, Checks};
use super::eligibility::{Bid, PROOF, Record};
use super::jobs::{NO_AGENT, PATIENCE, PLACING};
use super::protocol::{DutySpec, GuardSettings};
use super::termination::{Span, Termination, last_moment};
use super::{Action, AddressHolder, GuardInput, Input, Job, Nanos, Wishes};
use crate::model::floating::KernelRequest;
use villein_rpc::request::Ability;
use villein_rpc::response::{Held, LeaseRecord};

/// Next step when everything has ended and the lease is given back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NextStep {
    /// The guard ends, with the status of the command if it has one, and otherwise with this one.
    Exit(u8),
    /// The lease is asked for again after this pause.
    Again(Nanos),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    New,
    /// Processes that earlier guards have left are being ended.
    Clearing(NextStep),
    /// The lease is asked for at this time, if this host can do the work.
    Resting(Nanos),
    Asking,
    /// The lease is there, and the start is being noted.
    Preparing,
    Fencing,
    /// Addresses and routes are being added.
    Placing,
    /// The command runs.
    Working,
    /// The command of `-start` has succeeded, or there is no command.
    Serving,
    /// The command of a duty has ended at once. It probably runs on elsewhere.
    Idle,
    /// All that runs is being ended.
    Ending(NextStep),
    /// Nothing runs any more, but the lease is kept until this time.
    Keeping(Nanos, NextStep),
    /// The agent was told at this time that nothing runs any more.
    Returning(Nanos, NextStep),
    Over,
}

/// Everything that a guard knows.
#[derive(Debug)]
pub struct GuardState {
    /// What cannot change. `settings` has the rest.
    pub(super) wishes: Wishes,
    pub(super) settings: GuardSettings,
    pub(super) has_command: bool,
    pub(super) phase: Phase,
    /// The lease, with the last times that were told.
    pub(super) held: Option<Held>,
    /// Time at which the agent has gone, if there is none.
    pub(super) alone_since: Option<Nanos>,
    /// Whether the lease is wanted, as far as this agent or the voters know.
    pub(super) is_asked: bool,
    /// Whether this agent has told of the lease, and so can give it back.
    pub(super) is_known: bool,
    /// Whether a process may be left of what was run, beside `-stop`.
    pub(super) is_busy: bool,
    /// Whether `-stop` must run before nothing is left of this lease.
    pub(super) has_run: bool,
    /// Whether the command of a duty has started something and ended. It does not run again.
    pub(super) is_idle: bool,
    /// Whether it is noted that something runs.
    pub(super) is_prepared: bool,
    /// Time at which the command began.
    pub(super) began: Nanos,
    pub(super) ending: Termination,
    pub(super) checks: Checks,
    pub(super) record: Record,
    /// The terms of the last request to the agent.
    pub(super) bid: Bid,
    /// Set if an operator moves the duty here, to the time at which this host stops trying.
    pub(super) claim: Option<Nanos>,
    pub(super) addresses: AddressHolder,
    /// Requests to the kernel that the last input has caused.
    pub(super) requests: Vec<KernelRequest>,
    /// Why the guard has given up the last lease, unless it was told to.
    pub(super) release_reason: Option<String>,
    /// Exit status of the command.
    pub(super) status: Option<u8>,
    /// Time at which the guard gives up, until the command has started once.
    pub(super) wait_until: Option<Nanos>,
    /// Last reason for waiting.
    pub(super) logged_reason: String,
    /// Time at which the user is told that the lease was not extended, if the agent has not said why.
    pub(super) unexplained: Option<Nanos>,
    /// Whether the user knows that something may run after the end of the lease.
    pub(super) is_late: bool,
    /// What was last told of `-stop`: why it fails, and the longest time that it took.
    pub(super) stop_fails: String,
    pub(super) longest: Nanos,
    /// What the agent was told last.
    pub(super) state: (Ability, String),
    pub(super) messages: Vec<String>,
}

impl GuardState {
    /// A guard that has done nothing yet. It begins with the first input.
    pub fn new(wishes: Wishes) -> GuardState {
        let settings = GuardSettings::of_lock(&wishes, b"");
        GuardState::with_duty(wishes, DutySpec { settings, ..DutySpec::default() })
    }

    pub(super) fn with_duty(
        wishes: Wishes,
        DutySpec { has_no_command, group, settings, .. }: DutySpec,
    ) -> GuardState {
        let mut checks = Checks::default();
        checks.enable(CheckKind::Host, settings.check.as_ref().map(|_| 0), false);
        GuardState {
            has_command: !has_no_command,
            phase: Phase::New,
            held: None,
            alone_since: None,
            is_asked: false,
            is_known: false,
            is_busy: false,
            has_run: false,
            is_idle: false,
            is_prepared: false,
            began: 0,
            ending: Termination::default(),
            checks,
            record: Record::default(),
            bid: Bid { priority: settings.priority, preempts: false, ends_in: settings.ends_in },
            claim: None,
            addresses: AddressHolder::new(group),
            requests: Vec::new(),
            release_reason: None,
            status: None,
            wait_until: None,
            logged_reason: String::new(),
            unexplained: None,
            is_late: false,
            stop_fails: String::new(),
            longest: 0,
            state: (Ability::Able, String::new()),
            messages: Vec::new(),
            settings,
            wishes,
        }
    }

    /// The last lease, until it is given back.
    pub fn held(&self) -> Option<&Held> {
        self.held.as_ref()
    }

    /// Whether [`Input::Alone`] is awaited.
    pub fn is_busy(&self) -> bool {
        self.is_busy
    }

    /// Whether there is no agent, and one would be of use.
    pub fn wants_agent(&self) -> bool {
        self.alone_since.is_some() && self.phase != Phase::Over
    }

    /// Takes in what has happened. Only [`Input::Time`] tells that a lease was not extended: a guard that stood still must
    /// first hear what the agent has said meanwhile.
    pub fn handle(&mut self, now: Nanos, input: Input, out: &mut Vec<Action>) {
        self.step(now, input.into(), out);
    }

    pub(super) fn step(&mut self, now: Nanos, input: GuardInput, out: &mut Vec<Action>) {
        if self.phase == Phase::New {
            self.clear(out);
        }
        // More records may have come meanwhile, which extend the lease further.
        let is_whole = !matches!(input, GuardInput::Basic(Input::Lease(LeaseRecord::Held(_))));
        let was_held = self.is_held();
        match input {
            GuardInput::Basic(input) => self.on_input(now, input, out),
            GuardInput::Kernel(event) => self.addresses.on_event(now, event),
            GuardInput::Probed(result) => self.on_probed(now, result, out),
            GuardInput::Order(order) => self.on_order(now, order, out),
        }
        if is_whole || was_held && !self.is_held() {
            self.pass_time(now, out);
        }
        self.report_state(now, out);
        // Whatever has to end was told so by now.
        out.extend(self.messages.drain(..).map(Action::Say));
    }

    fn on_input(&mut self, now: Nanos, input: Input, out: &mut Vec<Action>) {
        match input {
            Input::Time => self.on_time(now, out),
            Input::Inherited(held) => self.on_inherited(now, held, out),
            Input::Cleared(may_run) => self.on_cleared(may_run, out),
            Input::Ready if self.phase == Phase::Preparing => self.begin(now, out),
            Input::Ready => {}
            Input::Lease(LeaseRecord::Held(held)) => self.on_held(now, held, out),
            Input::Lease(record) => self.on_record(now, record, out),
            Input::Returned => {
                if let Phase::Returning(_, then) = self.phase {
                    self.is_asked = false;
                    self.finish(now, then, out);
                }
            }
            Input::Gone(why, outlives) => self.on_gone(now, why, outlives, out),
            Input::Connected => self.on_connected(now, out),
            Input::Ended(job, status) => self.on_ended(now, job, status, out),
            Input::Alone => self.is_busy = false,
            Input::Typed(_) if self.phase == Phase::Working && !self.wishes.serves => {}
            Input::Told(status) | Input::Typed(status) => self.on_stop_requested(now, status, out),
        }
    }

    /// Time at which the guard must be called with [`Input::Time`], if nothing happens before.
    pub fn deadline(&self) -> Option<Nanos> {
        let own = match self.phase {
            Phase::New => 0,
            Phase::Resting(until) if self.may_ask() => until,
            Phase::Resting(_) => self.alone_since.map_or(Nanos::MAX, |since| since + NO_AGENT),
            Phase::Placing => self.stop_at().min(self.began + PLACING),
            Phase::Preparing | Phase::Fencing | Phase::Working | Phase::Serving | Phase::Idle => {
                let proof = if self.is_proving() { self.began + PROOF } else { Nanos::MAX };
                self.stop_at().min(proof)
            }
            Phase::Ending(_) => {
                let late = self.span().filter(|_| !self.is_late).map_or(Nanos::MAX, |(_, until)| until);
                let removal =
                    self.span().filter(|_| self.addresses.is_holding()).map_or(Nanos::MAX, last_moment);
                self.ending.deadline(self.is_busy, self.span()).min(late).min(removal)
            }
            Phase::Keeping(until, _) => until.min(self.held.as_ref().map_or(0, |held| held.until)),
            Phase::Returning(since, _) => since + PATIENCE,
            Phase::Clearing(_) | Phase::Asking | Phase::Over => Nanos::MAX,
        };
        let check = if self.is_checked() { self.checks.deadline() } else { Nanos::MAX };
        let reason = self.unexplained.unwrap_or(Nanos::MAX);
        let wait = self.wait_deadline().unwrap_or(Nanos::MAX);
        [own, check, reason, wait, self.review_deadline(), self.addresses.deadline()]
            .into_iter()
            .min()
            .filter(|at| *at < Nanos::MAX)
    }

    /// The limit of the wait, unless the lease is held or the guard is exiting anyway.
    pub(super) fn wait_deadline(&self) -> Option<Nanos> {
        self.wait_until.filter(|_| matches!(self.phase, Phase::Resting(_) | Phase::Asking))
    }

    /// Whether something runs, or may begin to, under the lease.
    pub(super) fn is_held(&self) -> bool {
        use Phase::{Fencing, Idle, Placing, Preparing, Serving, Working};
        matches!(self.phase, Preparing | Fencing | Placing | Working | Serving | Idle)
    }

    /// Whether earlier failures are forgotten if the command runs on.
    pub(super) fn is_proving(&self) -> bool {
        matches!(self.phase, Phase::Working | Phase::Serving) && self.record.has_failed()
    }

    /// Whether `-check` runs now and then.
    pub(super) fn is_checked(&self) -> bool {
        self.is_held() || matches!(self.phase, Phase::Resting(_) | Phase::Asking)
    }

    pub(super) fn may_ask(&self) -> bool {
        self.alone_since.is_none() && self.is_eligible()
    }

    fn report_state(&mut self, now: Nanos, out: &mut Vec<Action>) {
        let state = self.state(now);
        if self.phase != Phase::Over && state != self.state {
            self.state = state.clone();
            out.push(Action::State(state.0, state.1));
        }
    }

    pub(super) fn has_time(&self, now: Nanos) -> bool {
        self.held.as_ref().is_some_and(|held| now < self.stop_at() && held.stop <= held.until)
    }

    /// Whether the work is only addresses and routes, which need no time to stop.
    pub(super) fn stops_at_once(&self) -> bool {
        !self.has_command && !self.wishes.has_stop
    }

    /// Time at which the work begins to stop, unless the lease is extended.
    fn stop_at(&self) -> Nanos {
        self.span().map_or(0, |span| if self.stops_at_once() { last_moment(span) } else { span.0 })
    }

    pub(super) fn span(&self) -> Option<Span> {
        self.held.as_ref().map(|held| (held.stop, held.until))
    }

    pub(super) fn print(&mut self, text: impl Into<String>) {
        self.messages.push(text.into());
    }

    /// Name of a command for people: the flag of `villein lock`, or the key of a duty.
    pub(super) fn named(&self, job: Job) -> &'static str {
        match (job, self.wishes.is_duty, self.wishes.serves) {
            (Job::Check, false, _) => "-check",
            (Job::Check, true, _) => "'check'",
            (Job::Fence, false, _) => "-fence",
            (Job::Fence, true, _) => "'fence'",
            (Job::Stop, false, _) => "-stop",
            (Job::Stop, true, _) => "'stop'",
            (Job::Main, _, true) => "'start'",
            (Job::Main, _, false) => "'run'",
        }
    }
}
