//! One check, of this host or of a service: its runs, and the policy by which its [`Monitor`] schedules and counts them.
//!
//! A check fails after several failures in a row, so that a single slow answer does no harm. It recovers after the
//! configured number of successes in a row. Before its first success one failure is enough: the service has not
//! started yet, and extra runs notice soon when it has. Invariant: one run at a time.

use super::listeners::Listeners;
use super::probe::{Run, is_http_path};
use super::spread::{Contention, Slot};
use crate::cx::Cx;
use crate::cx::child::{Command, log_unredacted};
use crate::cx::ids::ChildOwner;
use crate::limits::CHECK_AWAITED;
use std::sync::Arc;
use villein_config::entry::check::{CheckRule, CheckTarget, Method};
use villein_config::entry::service::ReportedState;
use villein_core::note::Level;
use villein_core::time::{Duration, Instant};
use villein_model::io::tls::Validity;
use villein_model::io::{ChildId, ChildStatus, Clock, http_response};
use villein_model::monitor::{self, Monitor, Policy, Retry, Transition};
use villein_model::mysql;
use villein_model::service::check_state::{CheckState, Schedule, Status};
use villein_model::service::consul_check::Heartbeat;
use villein_model::service::endpoint::Endpoint;
use villein_model::text::escape;

/// Time in which a new container or registration counts as starting while its check fails, and the pause between its
/// runs then. Most servers need a moment to open their port.
const INSTANCE_WARM_UP: Duration = Duration::from_secs(5);
const INSTANCE_WARM_UP_PAUSE: Duration = Duration::from_millis(250);

/// Interval of the checks of containers while Docker is away, and for how long. A check must fall into the moment between
/// the end of one container and the start of another on its port.
const UNVERIFIED_CHECK: (Duration, Duration) = (Duration::from_millis(250), Duration::from_mins(2));

#[derive(Debug)]
pub(super) struct Check {
    pub(super) rule: CheckRule,
    monitor: Monitor,
    /// Set once the host has several checks.
    pub(super) slot: Option<Slot>,
    /// Whether its first run since its creation or a reset has got a time.
    is_placed: bool,
    pub(super) contention: Contention,
    running: Option<Run>,
    /// Whether the host or service stays out of service until the check has passed.
    pub(super) is_pending: bool,
    /// Whether the current run began too early to count for that.
    is_outdated: bool,
    /// Whether its last success is a stored one. The service may have died long ago, so a failure is verified quickly.
    is_inherited: bool,
    /// Whether that success is only the initial status of a registration.
    is_presumed: bool,
    /// Until then, failures before the first success only mean that the instance is starting.
    warm_until: Instant,
    /// Whether it does not run, because Docker or the instance itself has reported its result.
    pub(super) is_held: bool,
    /// Whether its last response said that the server is overloaded.
    is_busy: bool,
    /// Whether the server's last greeting said that it has banned this host. Other hosts still reach it.
    pub(super) is_banned: bool,
    /// Whether its command is no program, and looks like the path of a URL.
    pub(super) is_http_path: bool,
    /// Since when another container may have taken its port unnoticed. One failure is final then, and no success counts.
    unverified_since: Option<Instant>,
    /// Whether its instance has other checks, so that messages must name it.
    pub(super) has_siblings: bool,
    pub(super) last: Option<CheckResult>,
    /// The certificate that it has seen last. It is forgotten when the check fails without seeing one.
    pub(super) certificate: Option<Validity>,
    /// The last result of [`state`](Check::state), until the rule changes.
    last_state: Option<Arc<CheckState>>,
}

/// The result of one run of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CheckResult {
    pub(crate) at: Clock,
    pub(crate) outcome: CheckOutcome,
}

/// What a run means for its check. `why` is the error, or the last line of the output.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CheckOutcome {
    Passing,
    /// The run has failed, but fewer than `limit` runs in a row have.
    Tolerated {
        failures: u32,
        limit: u32,
        why: String,
    },
    Failing {
        since: Instant,
        why: String,
    },
    /// The run has succeeded, but fewer than `limit` runs in a row have.
    Recovering {
        successes: u32,
        limit: u32,
        /// Since when the check counts as failing; `None` if it only has not passed yet.
        since: Option<Instant>,
    },
}

impl Check {
    /// A check that counts from its first result on.
    pub(super) fn new(rule: CheckRule, now: Instant) -> Check {
        Check {
            rule,
            monitor: Monitor::new(monitor::Status::Unknown, now),
            slot: None,
            is_placed: false,
            contention: Contention::default(),
            running: None,
            is_pending: false,
            is_outdated: false,
            is_inherited: false,
            is_presumed: false,
            warm_until: Instant::ORIGIN,
            is_held: false,
            is_busy: false,
            is_banned: false,
            is_http_path: false,
            unverified_since: None,
            has_siblings: false,
            last: None,
            certificate: None,
            last_state: None,
        }
    }

    /// A check of an agent that starts. `was_failing` is the stored result, if that still holds.
    pub(super) fn restored(rule: CheckRule, was_failing: Option<bool>, now: Instant) -> Check {
        let is_presumed = was_failing.is_none() && rule.passes_initially;
        let was_failing = if rule.method.runs() {
            was_failing.or(rule.passes_initially.then_some(false))
        } else {
            Some(false)
        };
        let status = match was_failing {
            None => monitor::Status::Unknown,
            Some(false) => monitor::Status::Passing,
            Some(true) => monitor::Status::Failing,
        };
        let warm_until = if rule.warms_up { now + INSTANCE_WARM_UP } else { Instant::ORIGIN };
        Check {
            monitor: Monitor::new(status, now),
            is_pending: status == monitor::Status::Unknown,
            is_inherited: status == monitor::Status::Passing,
            is_presumed,
            warm_until,
            ..Check::new(rule, now)
        }
    }

    /// A check that fails until it has passed.
    pub(super) fn failing(rule: CheckRule, now: Instant) -> Check {
        Check { monitor: Monitor::new(monitor::Status::Failing, now), ..Check::new(rule, now) }
    }

    /// Begins anew, for an instance of which nothing is known.
    pub(super) fn restart(&mut self, abandoned: &mut Vec<Command>, now: Instant) {
        self.abandon(abandoned);
        *self = Check { has_siblings: self.has_siblings, ..Check::restored(self.rule.clone(), None, now) };
    }

    /// Lets its last heartbeat, or what Docker says of its `container`, override its runs.
    pub(super) fn follow_reports(
        &mut self,
        container: Option<&ReportedState>,
        abandoned: &mut Vec<Command>,
        cx: &mut Cx<'_>,
    ) {
        match (&self.rule.method, container) {
            (Method::Reported(Some(Heartbeat::Critical(why))), _)
            | (_, Some(ReportedState::Unhealthy(why))) => {
                self.hold(Some(why.clone()), abandoned, cx);
            }
            (Method::Reported(None), _) | (_, Some(ReportedState::Starting)) => {
                self.hold(None, abandoned, cx);
            }
            _ if self.is_held => self.restart(abandoned, cx.clock.now),
            _ => {}
        }
    }

    pub(super) fn set_unverified(&mut self, is_unverified: bool, now: Instant) {
        if is_unverified != self.unverified_since.is_some() {
            self.unverified_since = is_unverified.then_some(now);
            self.monitor.run_at(now);
            self.contention.end_delay();
        }
    }

    pub(super) fn is_failing(&self) -> bool {
        self.monitor.is_failing()
    }

    pub(super) fn status(&self) -> Status {
        match self.rule.method {
            _ if self.is_failing() || self.is_pending => Status::Critical,
            Method::Reported(Some(Heartbeat::Warning)) => Status::Warning,
            _ if self.is_busy => Status::Warning,
            _ => Status::Passing,
        }
    }

    /// Its state for the Consul API; `None` if it only stands for the absence of a check. An unchanged state is the same
    /// allocation as before, so its readers need not compare it.
    pub(super) fn state(&mut self, instance: Option<&Endpoint>) -> Option<Arc<CheckState>> {
        let kind = match self.rule.method {
            Method::Nothing if !self.is_held => return None,
            Method::Nothing => "docker",
            Method::Reported(_) => "ttl",
            Method::Command(_) => "script",
            Method::Http(..) => "http",
            Method::Grpc(_) => "grpc",
            Method::Tcp(_) | Method::Listens(_) | Method::Accepts(_) => "tcp",
        };
        let status = self.status();
        let output = match self.last.as_ref().map(|last| &last.outcome) {
            Some(CheckOutcome::Failing { why, .. }) => why,
            _ if status == Status::Critical => CheckState::PENDING,
            _ if self.is_busy => "429 Too Many Requests",
            _ => "",
        };
        if let Some(last) = &self.last_state
            && (last.kind, last.status, &*last.output) == (kind, status, output)
        {
            return Some(last.clone());
        }

        let (service, instance) = instance.map_or_default(|one| (one.service.name.clone(), one.id.clone()));
        let identity = self.rule.identity.clone();
        let schedule = self
            .rule
            .method
            .runs()
            .then_some(Schedule { every: self.rule.every, timeout: self.rule.timeout });
        let state =
            CheckState { service, instance, identity, kind, schedule, status, output: output.to_owned() };
        Some(self.last_state.insert(Arc::new(state)).clone())
    }

    /// Follows its instance to another label, with its results.
    pub(super) fn rename(&mut self, label: String) {
        self.rule.name = label;
        self.last_state = None;
    }

    /// Begins a reason in a message about its instance.
    pub(super) fn prefix(&self) -> String {
        if self.has_siblings { format!("{}: ", self.rule.identity.caption()) } else { String::new() }
    }

    /// Stops running until the next [`restart`](Check::restart). It fails for this reason, or has no result.
    fn hold(&mut self, failure: Option<String>, abandoned: &mut Vec<Command>, cx: &mut Cx<'_>) {
        self.abandon(abandoned);
        let was_failing = self.is_failing();
        self.monitor.set_status(if failure.is_some() {
            monitor::Status::Failing
        } else {
            monitor::Status::Unknown
        });
        (self.is_held, self.is_pending) = (true, failure.is_none());
        let result = failure.map(Err);
        if let Some(result) = result.as_ref().filter(|_| !was_failing) {
            self.log(result, cx);
        }
        self.last =
            result.map(|result| CheckResult { at: cx.clock, outcome: self.outcome(result, cx.clock.now) });
    }

    /// Whether it occupies one of the places for the checks of discovered instances.
    pub(super) fn is_rationed(&self) -> bool {
        self.rule.warms_up && self.running.is_some()
    }

    fn may_start(&self) -> bool {
        !self.is_held && !self.awaits_docker() && self.rule.method.runs()
    }

    /// The check of a listening port only asks the kernel, and all such checks share one query.
    pub(super) fn may_load_a_server(&self) -> bool {
        self.may_start() && !matches!(self.rule.method, Method::Listens(_))
    }

    pub(super) fn needs_place(&self) -> bool {
        !self.is_placed && self.may_load_a_server()
    }

    /// Has its first run begin no earlier than this.
    pub(super) fn place(&mut self, first_run: Instant) {
        self.is_placed = true;
        self.monitor.postpone(first_run);
    }

    /// Whether it is new or has changed, and has not ended a run since.
    pub(super) fn awaits_first_result(&self) -> bool {
        self.may_start() && !self.rule.warms_up && self.monitor.history().is_empty()
    }

    fn awaits_docker(&self) -> bool {
        self.unverified_since.is_some() && (self.is_failing() || self.is_pending)
    }

    /// Applies the rule of a reloaded configuration. If it differs, the present state holds until its first result.
    pub(super) fn reload(&mut self, rule: CheckRule, abandoned: &mut Vec<Command>, now: Instant) {
        if self.rule != rule {
            self.abandon(abandoned);
            self.rule = rule;
            self.last_state = None;
            self.is_banned = false;
            self.certificate = None;
            self.forget_runs(now);
            if !self.rule.method.runs() {
                self.restart(abandoned, now);
            }
        }
    }

    /// Stops waiting for the current run. A command is handed over, because somebody must enforce its timeout.
    pub(super) fn abandon(&mut self, abandoned: &mut Vec<Command>) {
        self.is_outdated = false;
        self.monitor.cancel();
        if let Some(Run::Command(command)) = self.running.take() {
            abandoned.push(command);
        }
    }

    /// Discards earlier results, and waits for a success.
    pub(super) fn reset(&mut self, now: Instant) {
        self.forget_runs(now);
        self.is_pending = self.rule.method.runs() || self.is_held && self.is_pending;
        self.is_outdated = self.running.is_some();
    }

    fn forget_runs(&mut self, now: Instant) {
        self.monitor.reset(now);
        self.is_placed = false;
        self.contention = Contention::default();
    }

    /// Whether the check often begins to fail, even if it never fails long enough to count as failing.
    pub(super) fn is_flapping(&self) -> bool {
        self.monitor.history().is_flapping()
    }

    /// Starts a run that is due, or gives up one that takes too long. Returns whether the state has changed. While a client
    /// waits for it, a check that has not passed runs more often.
    pub(super) fn on_tick(
        &mut self,
        may_run: bool,
        is_awaited: bool,
        listeners: &mut Listeners,
        cx: &mut Cx<'_>,
    ) -> bool {
        let was_running = self.running.is_some();
        let timeout = self.running.as_mut().and_then(|running| running.on_tick(cx));
        let has_changed = timeout.is_some_and(|result| self.end(result.map_err(|error| error.message), cx));
        // A first run keeps its place among the others.
        let has_run = !self.monitor.history().is_empty();
        if is_awaited && has_run && self.running.is_none() && (self.is_pending || self.is_failing()) {
            self.monitor.run_by(cx.clock.now + CHECK_AWAITED);
        }
        if may_run && self.may_start() && !was_running && self.next_run() <= cx.clock.now {
            self.start(listeners, cx);
        }
        has_changed
    }

    fn next_run(&self) -> Instant {
        self.contention.delay(self.monitor.due())
    }

    /// Whether a run is waiting for a server.
    pub(super) fn loads_a_server(&self) -> bool {
        self.running.is_some() && self.may_load_a_server()
    }

    fn start(&mut self, listeners: &mut Listeners, cx: &mut Cx<'_>) {
        let now = cx.clock.now;
        self.monitor.on_start(now, self.interval(now));
        self.contention.on_start(now);
        self.running = Some(Run::start(ChildOwner::Health, &self.rule, listeners, cx));
    }

    fn interval(&self, now: Instant) -> Duration {
        let (pause, time) = UNVERIFIED_CHECK;
        let is_watchful = self.unverified_since.is_some_and(|since| now.since(since) < time);
        if is_watchful { pause } else { self.rule.every }
    }

    pub(super) fn deadline(&self, may_run: bool) -> Option<Instant> {
        let next = (may_run && self.may_start()).then(|| self.next_run());
        self.running.as_ref().map_or(next, Run::deadline)
    }

    pub(super) fn on_certificate(&mut self, probe: ChildId, validity: Validity) {
        if let Some(running) = &mut self.running {
            running.on_certificate(probe, validity);
        }
    }

    /// Handles the exit of a child, which may be its run. Returns whether the state has changed.
    pub(super) fn on_child(
        &mut self,
        id: ChildId,
        status: &ChildStatus,
        output: &[u8],
        cx: &mut Cx<'_>,
    ) -> bool {
        let Some(running) = self.running.as_mut().filter(|running| running.id() == id) else { return false };
        let result = match running.follow_redirect(ChildOwner::Health, &self.rule, output, cx) {
            Ok(true) => return false,
            Ok(false) => running.result(&self.rule, status, output, cx.settings.node.addr.ip()),
            Err(why) => Err(why),
        };
        let (was_failing, was_busy) = (self.is_failing(), self.is_busy);
        self.is_busy = self.rule.options.warns_when_busy && http_response::status(output) == Some(429);
        self.is_banned = matches!(self.rule.method, Method::Tcp(_)) && mysql::is_ban(output);
        self.is_http_path = is_http_path(&self.rule, status);
        let has_changed = self.end(result.map_err(|error| error.message), cx) || self.is_busy != was_busy;
        if self.is_failing() && !was_failing {
            let subject = format!("{} {}", self.rule.target.word(), self.rule.name);
            log_unredacted(&escape::line(subject.as_bytes()), status, output, cx);
        }
        has_changed
    }

    /// Takes the result of a run. Returns whether the state has changed.
    fn end(&mut self, result: Result<(), String>, cx: &mut Cx<'_>) -> bool {
        let seen = self.running.take().and_then(|run| run.certificate());
        if seen.is_some() || self.is_failing() || result.is_ok() {
            self.certificate = seen;
        }

        let now = cx.clock.now;
        if std::mem::take(&mut self.is_outdated) || self.awaits_docker() {
            self.discard_run(now);
            return false;
        }
        if result.is_err() && self.is_pending && now < self.warm_until {
            self.monitor.clear_history();
            self.discard_run(now + INSTANCE_WARM_UP_PAUSE);
            return false;
        }

        let is_contended = result.is_err() && self.contention.explains_timeout(self.rule.timeout, now);
        let slot = self.slot.filter(|_| is_contended);
        // After a port may have changed hands, no failure is tolerated.
        let is_first = self.monitor.history().is_empty() && self.unverified_since.is_none();
        if is_first && slot.is_some_and(|slot| self.contention.repeat_once(slot, self.rule.every)) {
            // The run is due again, but waits for the time that `repeat_once` has chosen.
            self.discard_run(now);
            return false;
        }

        let was_pending = self.is_pending;
        let transition = self.monitor.on_result(now, result.is_ok(), &self.policy(now));
        if result.is_err() || self.monitor.status() == monitor::Status::Passing {
            self.is_pending = false;
        }
        self.reschedule(result.is_ok(), now);
        if let Some(slot) = slot.filter(|_| self.is_failing()) {
            self.contention.back_off(slot, self.rule.every, now);
            self.monitor.run_by(slot.next(self.rule.every, now));
        }
        if transition != Transition::None {
            self.log(&result, cx);
        }
        // A stored failure has no reason yet.
        let is_explained = self.is_failing() && self.last.is_none();
        self.last = Some(CheckResult { at: cx.clock, outcome: self.outcome(result, cx.clock.now) });
        is_explained || transition != Transition::None || self.is_pending != was_pending
    }

    /// Ends a run whose result does not count, and has it repeated at this time.
    fn discard_run(&mut self, again_at: Instant) {
        self.monitor.cancel();
        self.monitor.run_at(again_at);
    }

    /// The thresholds and the intervals that apply to its next result.
    fn policy(&self, now: Instant) -> Policy {
        // Failures are tolerated only after a success, and only while the port cannot have changed hands.
        let is_trusted = self.monitor.status() == monitor::Status::Passing && self.unverified_since.is_none();
        let is_out_of_service = self.is_failing() || self.is_pending;
        Policy {
            interval: self.interval(now),
            failures: if is_trusted { self.rule.failures } else { 1 },
            successes: if is_out_of_service { self.rule.successes } else { 1 },
            retry: Retry::ExtraAtStartup { limit: self.rule.every },
        }
    }

    /// Adapts the schedule to a result that has been counted.
    fn reschedule(&mut self, has_passed: bool, now: Instant) {
        if has_passed {
            if let Some(slot) = self.slot.filter(|_| !self.is_failing() && !self.is_pending) {
                self.monitor.run_by(slot.next(self.interval(now), now));
            }
        } else {
            // An initial status is no success that needs verifying.
            self.is_inherited &= !self.is_presumed;
        }

        self.is_inherited &= !has_passed && !self.is_failing();
        if self.is_inherited {
            self.monitor.run_by(now + CHECK_AWAITED);
        }
    }

    /// What the latest result means, after it has been counted.
    fn outcome(&self, result: Result<(), String>, now: Instant) -> CheckOutcome {
        let since = match self.last.as_ref().map(|last| &last.outcome) {
            Some(
                CheckOutcome::Failing { since, .. } | CheckOutcome::Recovering { since: Some(since), .. },
            ) => *since,
            _ => now,
        };
        match result {
            Ok(()) if self.is_failing() || self.is_pending => CheckOutcome::Recovering {
                successes: self.monitor.history().successes(),
                limit: self.rule.successes,
                since: self.is_failing().then_some(since),
            },
            Ok(()) => CheckOutcome::Passing,
            Err(why) if self.is_failing() => CheckOutcome::Failing { since, why },
            Err(why) => CheckOutcome::Tolerated {
                failures: self.monitor.history().failures(),
                limit: self.rule.failures,
                why,
            },
        }
    }

    fn log(&self, result: &Result<(), String>, cx: &mut Cx<'_>) {
        let (kind, who) =
            (self.rule.target.word(), if self.rule.target == CheckTarget::Host { "this host" } else { "it" });
        let name = escape::line(self.rule.name.as_bytes());
        let (level, text) = match result {
            Err(why) => (
                Level::Warn,
                format!("{kind} '{name}' is failing, so {who} is out of service: {}{why}", self.prefix()),
            ),
            Ok(()) if self.has_siblings => {
                (Level::Info, format!("{} of {kind} '{name}' is passing again", self.rule.identity.caption()))
            }
            Ok(()) => (Level::Info, format!("{kind} '{name}' is passing again")),
        };
        cx.log(level, "agent", &text);
    }
}
