//! The state of a guard: what outlasts a phase, how inputs are routed, and when the next timer is due.
//!
//! Invariant: after [`Input::Time`], no work is active and no address is renewed under a lease that has no time left.

use super::agent_link::{AgentLink, Report};
use super::checks::{CheckKind, Checks};
use super::eligibility::Candidacy;
use super::log::Log;
use super::overlaps::Overlaps;
use super::phase::{Command, NextStep, Phase, Step};
use super::reachability::Reachability;
use super::run::Run;
use super::termination::Deadlines;
use super::{Action, AddressHolder, GuardInput, Input, Job, LOST, NOT_NOW, SECOND};
use villein_config::guard::protocol::{DutySpec, GuardSettings};
use villein_config::guard::{Nanos, Wishes};
use villein_model::floating::KernelRequest;
use villein_rpc::request::Ability;
use villein_rpc::response::{Held, LeaseRecord};

/// Time for which a guard waits for the reason why its lease was not renewed.
const REASON_TIMEOUT: Nanos = SECOND / 5;
/// Time for which a command that waits for its lease also waits for the next agent.
const AGENT_TIMEOUT: Nanos = 60 * SECOND;
/// Time in which the agent confirms a release.
const RELEASE_TIMEOUT: Nanos = 2 * SECOND;

/// Everything that a guard knows.
#[derive(Clone, Debug)]
pub struct GuardState {
    /// The options that cannot change. `settings` has the rest.
    pub(super) wishes: Wishes,
    pub(super) has_command: bool,
    pub(super) has_no_quorum: bool,
    pub(super) settings: GuardSettings,
    /// Only `transitions` changes from one phase or step to another.
    pub(super) phase: Phase,
    /// Whether a process other than `-stop` may exist. Checks set it too, so it belongs to no phase.
    pub(super) is_busy: bool,
    /// Time at which the guard stops waiting for a lease, until the first start.
    pub(super) wait_until: Option<Nanos>,
    pub(super) history: History,
    pub(super) agent: AgentLink,
    pub(super) checks: Checks,
    pub(super) candidacy: Candidacy,
    pub(super) addresses: AddressHolder,
    pub(super) reachability: Reachability,
    pub(super) overlaps: Overlaps,
    pub(super) run: Run,
    /// Requests to the kernel that the last input has caused.
    pub(super) requests: Vec<KernelRequest>,
    pub(super) log: Log,
}

/// What the work leaves behind for later phases.
#[derive(Clone, Debug, Default)]
pub(super) struct History {
    /// Time of the last attempt to start, under this lease or an earlier one; 0 before the first.
    pub(super) last_start: Nanos,
    /// Time for which the lease is kept from `last_start` on. A lost lease or a request to stop cancels it for good.
    pub(super) min_hold: Nanos,
    /// Whether the command has ever been [`Command::Detached`]. Its daemon may still run, so it is not started again.
    pub(super) has_detached: bool,
    /// Exit status of the command of `villein lock`, until the next request.
    pub(super) exit_status: Option<u8>,
    /// Whether the work was stopped because its lease was lost.
    pub(super) is_cut_short: bool,
    /// Why the guard gave up the last lease by its own decision, until the next request.
    pub(super) release_reason: Option<String>,
}

impl GuardState {
    /// A guard that has done nothing yet. It begins with the first input.
    pub fn new(wishes: Wishes) -> GuardState {
        let settings = GuardSettings::of_lock(&wishes, b"");
        GuardState::with_duty(wishes, DutySpec { settings, ..DutySpec::default() })
    }

    pub(super) fn with_duty(wishes: Wishes, duty: DutySpec) -> GuardState {
        let DutySpec { has_no_command, has_no_quorum, group, settings, .. } = duty;
        let mut checks = Checks::default();
        if settings.check.is_some() {
            checks.enable(CheckKind::Host, 0, false);
        }
        let min_hold = if wishes.only_clears { 0 } else { wishes.at_least };
        GuardState {
            has_command: !has_no_command,
            has_no_quorum,
            phase: Phase::New,
            is_busy: false,
            wait_until: None,
            history: History { min_hold, ..History::default() },
            agent: AgentLink::default(),
            checks,
            candidacy: Candidacy::new(&settings),
            addresses: AddressHolder::new(group),
            reachability: Reachability::default(),
            overlaps: Overlaps::default(),
            run: Run::default(),
            requests: Vec::new(),
            log: Log::default(),
            settings,
            wishes,
        }
    }

    /// The last lease, until it is released.
    pub fn held(&self) -> Option<&Held> {
        self.phase.lease()
    }

    /// Whether [`Input::Alone`] is awaited.
    pub fn is_busy(&self) -> bool {
        self.is_busy
    }

    /// Whether there is no agent, and one would be of use.
    pub fn wants_agent(&self) -> bool {
        !self.agent.is_connected() && !self.phase.has_exited()
    }

    /// Handles an input. Only [`Input::Time`] shows that a lease was not renewed: a guard that was frozen must first read
    /// what the agent has sent meanwhile.
    pub fn handle(&mut self, now: Nanos, input: Input, out: &mut Vec<Action>) {
        self.step(now, input.into(), out);
    }

    pub(super) fn step(&mut self, now: Nanos, input: GuardInput, out: &mut Vec<Action>) {
        if matches!(self.phase, Phase::New) {
            self.begin_clearing(out);
        }
        let is_tick = matches!(input, GuardInput::Basic(Input::Time));
        let is_grant = matches!(input, GuardInput::Basic(Input::Lease(LeaseRecord::Held(_))));
        let was_active = self.phase.is_active();
        match input {
            GuardInput::Basic(input) => self.on_input(now, input, out),
            GuardInput::Kernel(event) => {
                self.reachability.on_event(&event);
                self.addresses.on_event(now, event);
            }
            GuardInput::Probed(result, certificate) => {
                self.checks.on_certificate(certificate);
                self.on_probed(now, result, out);
            }
            GuardInput::Order(order) => self.on_order(now, order, out),
        }
        // The deadlines of a grant may be outdated, because further extensions can be queued behind it. So a grant fires
        // no timers, unless it has ended the work.
        let has_begun_stopping = was_active && !self.phase.is_active();
        if !is_grant || has_begun_stopping {
            self.poll(now, out);
        }
        if !self.phase.has_exited() {
            let report = self.report(now);
            self.agent.report(report, out);
        }
        self.log.flush(out);

        self.assert_consistent();
        if is_tick {
            self.assert_within_lease(now);
        }
    }

    fn on_input(&mut self, now: Nanos, input: Input, out: &mut Vec<Action>) {
        match input {
            Input::Time => self.on_time(now, out),
            Input::Inherited(held) => self.on_inherited(now, held, out),
            Input::Cleared(may_run) => self.finish_clearing(may_run, out),
            Input::Ready => self.on_ready(now, out),
            Input::Lease(record) => self.on_record(now, record, out),
            Input::Returned => self.on_released(now, out),
            Input::Gone(why, may_outlive) => self.on_agent_lost(now, why, may_outlive, out),
            Input::Connected => self.on_connected(now, out),
            Input::Ended(job, status) => self.on_exited(now, job, status, out),
            Input::Alone => self.on_alone(out),
            // The command has got the same Ctrl-C, and decides itself whether to exit.
            Input::Typed(_) if self.runs_in_foreground() => {}
            Input::Told(status) | Input::Typed(status) => self.shut_down(now, status, out),
        }
    }

    fn on_alone(&mut self, out: &mut Vec<Action>) {
        self.is_busy = false;
        if let Some(Command::Exited { status, .. }) = self.phase.command() {
            self.begin_stopping(NextStep::Exit(status), out);
        }
    }

    /// Fires the timers that are valid only when all records of the agent have been read.
    fn on_time(&mut self, now: Nanos, out: &mut Vec<Action>) {
        if self.phase.is_active() && !self.has_time_left(now) {
            // The agent sends its reason at the lease's `stop`. Work that stops at once has run beyond that.
            let wait = if self.stops_at_once() { 0 } else { REASON_TIMEOUT };
            self.log.await_reason(now + wait);
            self.history.release_reason = Some("its lease was not renewed in time".to_owned());
            self.lose_lease(out);
        }
        // The driver reports that no process is left before it reports the time, so a finished job gets no warning.
        self.poll_finish_deadline(now, out);
        self.poll_run_deadline(now, out);
        if self.log.reason_deadline().is_some_and(|deadline| now >= deadline) {
            self.log.print_missed_renewal(self.agent.is_connected());
        }
        if now >= self.wait_deadline() {
            if !self.wishes.is_quiet {
                self.log.print("Timed out waiting for the lease. The command was not run.");
            }
            self.shut_down(now, NOT_NOW, out);
        }
    }

    /// Does what is due by the clock, or has become possible.
    fn poll(&mut self, now: Nanos, out: &mut Vec<Action>) {
        self.review_eligibility(now, out);
        self.poll_addresses(now, out);
        self.poll_reachability(now);
        match self.phase {
            Phase::Standby { .. } if now >= self.agent_deadline() => {
                self.log.print("The agent did not come back.");
                self.begin_stopping(NextStep::Exit(LOST), out);
                self.poll_stopping(now, out);
            }
            Phase::Standby { until } if now >= until && self.may_request() => self.request_lease(out),
            Phase::Active { step: Step::Started(work), .. } => self.repeat_start(now, work, out),
            Phase::Stopping(_) => self.poll_stopping(now, out),
            Phase::Lingering { ref lease, until, next } if now >= until.min(lease.until) => {
                self.release(now, next, out);
            }
            Phase::Releasing { since, next, .. } if now >= since + RELEASE_TIMEOUT => {
                self.finish_release(now, next, out);
            }
            _ => {}
        }
        self.poll_checks(now, out);
    }

    /// Time at which the guard must be called with [`Input::Time`], if nothing happens before.
    pub fn deadline(&self) -> Option<Nanos> {
        let earliest = self
            .phase_deadline()
            .min(self.check_deadline())
            .min(self.log.reason_deadline().unwrap_or(Nanos::MAX))
            .min(self.wait_deadline())
            .min(self.run_deadline())
            .min(self.eligibility_deadline())
            .min(self.reachability_deadline())
            .min(self.addresses.deadline());
        if earliest == Nanos::MAX { None } else { Some(earliest) }
    }

    fn phase_deadline(&self) -> Nanos {
        match &self.phase {
            Phase::New => 0,
            Phase::Standby { until } if self.may_request() => *until,
            Phase::Standby { .. } => self.agent_deadline(),
            Phase::Active { lease, .. } => {
                let finish_deadline = self.phase.finish_deadline().unwrap_or(Nanos::MAX);
                self.stop_time(lease).min(self.placing_deadline()).min(finish_deadline)
            }
            Phase::Stopping(stopping) => self.stopping_deadline(stopping),
            Phase::Lingering { lease, until, .. } => lease.until.min(*until),
            Phase::Releasing { since, .. } => since + RELEASE_TIMEOUT,
            Phase::Clearing { .. } | Phase::Requesting { .. } | Phase::Exited { .. } => Nanos::MAX,
        }
    }

    /// The end of the wait for a lease. It does not apply while the guard is active or is stopping anyway.
    fn wait_deadline(&self) -> Nanos {
        match self.wait_until {
            Some(until) if self.phase.is_waiting() => until,
            _ => Nanos::MAX,
        }
    }

    /// The end of the wait for a new agent.
    fn agent_deadline(&self) -> Nanos {
        self.agent.lost_at().map_or(Nanos::MAX, |lost_at| lost_at + AGENT_TIMEOUT)
    }

    fn may_request(&self) -> bool {
        self.agent.is_connected() && self.is_eligible() && !self.awaits_standby()
    }

    /// Whether work may start or continue: it could still be stopped before the lease expires.
    pub(super) fn has_time_left(&self, now: Nanos) -> bool {
        self.held().is_some_and(|lease| Deadlines::of(lease).is_ordered() && now < self.stop_time(lease))
    }

    /// Time at which the work begins to stop, unless the lease is extended.
    fn stop_time(&self, lease: &Held) -> Nanos {
        if self.stops_at_once() { Deadlines::of(lease).kill_time() } else { lease.stop }
    }

    /// Whether the work is only addresses and routes, which need no time to stop.
    pub(super) fn stops_at_once(&self) -> bool {
        !self.has_command && !self.wishes.has_stop
    }

    /// Whether a command runs that is the work itself, and not a `-start`.
    pub(super) fn runs_in_foreground(&self) -> bool {
        self.phase.command() == Some(Command::Running) && !self.wishes.serves
    }

    /// Whether the addresses are there, and `start` has succeeded or `run` runs.
    pub(super) fn is_work_up(&self) -> bool {
        self.phase.command() == Some(Command::Serving) || self.runs_in_foreground()
    }

    /// What this host can do, and why not.
    fn report(&self, now: Nanos) -> Report {
        if let Some(reason) = self.why_stuck(now) {
            return Report { ability: Ability::Stuck, reason: reason.to_owned() };
        }
        if self.phase.command() == Some(Command::Detached) {
            let reason = "its command exited immediately; if it starts a daemon, use 'start' and 'stop'";
            return Report { ability: Ability::Idle, reason: reason.to_owned() };
        }
        let reason = self.blocker();
        let ability = if reason.is_empty() { Ability::Able } else { Ability::Unable };
        Report { ability, reason }
    }

    /// Name of a command for people: the flag of `villein lock`, or the key of a duty.
    pub(super) fn job_name(&self, job: Job) -> &'static str {
        match job {
            Job::Check if self.wishes.is_duty => "'check'",
            Job::Check => "-check",
            Job::Fence if self.wishes.is_duty => "'fence'",
            Job::Fence => "-fence",
            Job::Stop if self.wishes.is_duty => "'stop'",
            Job::Stop => "-stop",
            Job::Main if self.wishes.serves => "'start'",
            Job::Main => "'run'",
        }
    }

    /// Asserts how the phase relates to the parts that outlast it.
    fn assert_consistent(&self) {
        let may_have_addresses = match self.phase {
            Phase::Active { step, .. } => matches!(step, Step::Placing { .. } | Step::Started(_)),
            Phase::Clearing { .. } | Phase::Stopping(_) => true,
            _ => false,
        };
        debug_assert!(
            may_have_addresses || self.addresses.is_removed(),
            "addresses and routes exist only from the end of fencing until the work has stopped"
        );
        if let Some(expiry) = self.addresses.lease_expiry() {
            debug_assert_eq!(
                Some(expiry),
                self.held().map(|lease| lease.until),
                "addresses are renewed only under the current lease"
            );
        }
        if matches!(self.phase, Phase::Standby { .. }) {
            debug_assert!(!self.agent.has_open_request(), "a guard on standby has no open request");
        }
    }

    /// Asserts that a tick has ended whatever the lease no longer covers.
    fn assert_within_lease(&self, now: Nanos) {
        debug_assert!(
            !self.phase.is_active() || self.has_time_left(now),
            "work stays active only while the lease has time left"
        );
        debug_assert!(
            self.addresses.lease_expiry().is_none_or(|expiry| now < expiry),
            "the removal of addresses and routes begins before the lease expires"
        );
    }
}
