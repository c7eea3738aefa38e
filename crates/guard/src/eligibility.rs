//! Decides whether this host is eligible for a lease, and with which priority: by its checks, its links, its recent failures
//! and an operator's claim.
//!
//! Invariant: a host that is not eligible neither requests the lease nor keeps its work running.

use super::checks::{CheckFailure, CheckKind};
use super::log::duration_text;
use super::phase::{Command, NextStep, Phase};
use super::retry::RetryDelay;
use super::state::GuardState;
use super::{Action, Job, SECOND};
use villein_config::guard::protocol::{GuardOrder, GuardSettings};
use villein_config::guard::{CHECK_PREFIX, Nanos};
use villein_core::backoff::Backoff;
use villein_core::time::Duration;

/// Back-off after a failure. It can be short, because a host that has just failed does not preempt: it only gets a lease
/// that would have no holder.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(5));
/// Time for which the work must have run before earlier failures are forgotten.
pub(super) const PROBATION: Nanos = 30 * SECOND;
/// Time for which a host that waits for the lease again still reports its last failure. Only another attempt could show more.
const FAILURE_REPORTED: Nanos = 30 * SECOND;
/// Consecutive passes of a check that has failed, before this host takes the lease back. The number doubles each time that
/// the check fails while this host has the lease.
const REQUIRED_PASSES_MIN: u32 = 10;
const REQUIRED_PASSES_MAX: u32 = 640;
/// Time for which a claim waits for the leader, beyond what the work may need to stop.
const CLAIM_TIMEOUT: Nanos = 60 * SECOND;
/// Distance between the bands of priorities that express `may_fail` (`leases.md 6`).
const BAND: i32 = 1 << 29;

const CHECK_FAILED: &str = "its check failed";

/// What ranks this host among the candidates for the lease. It outlasts each lease.
#[derive(Clone, Debug)]
pub(super) struct Candidacy {
    /// The terms of the last request to the agent.
    bid: Bid,
    /// Set if an operator moves the duty here, to the time at which this host stops trying.
    claim_until: Option<Nanos>,
    health: Health,
    /// Consecutive passes of the check, and the number that is needed to take the lease back.
    passes: u32,
    required_passes: u32,
    /// Set from a failure of the work until the work has passed its [`PROBATION`].
    failures: Option<Failures>,
    /// Only a duty with `may_fail` has one.
    retry: RetryDelay,
}

impl Candidacy {
    pub(super) fn new(settings: &GuardSettings) -> Candidacy {
        Candidacy {
            bid: Bid { priority: settings.priority, preempts: false, ends_in: settings.ends_in },
            claim_until: None,
            health: Health::Unhealthy,
            passes: 0,
            required_passes: 0,
            failures: None,
            retry: RetryDelay::None,
        }
    }

    pub(super) fn bid(&self) -> Bid {
        self.bid
    }

    pub(super) fn is_claimed(&self) -> bool {
        self.claim_until.is_some()
    }

    pub(super) fn drop_claim(&mut self) {
        self.claim_until = None;
    }

    /// Records that the agent has refused a request. Returns the time after which this host asks again.
    pub(super) fn record_refusal(&mut self, why: String) -> Nanos {
        let failures = self.failures.get_or_insert_default();
        let backoff = BACKOFF.nth(failures.count).as_nanos() as Nanos;
        failures.count = failures.count.saturating_add(1);
        failures.last_reason = Some(why);
        failures.waiting_since = None;
        failures.is_report_due = false;
        backoff
    }

    /// The same for a failure of the work, which also keeps this host from preempting.
    fn record_failure(&mut self, why: String) -> Nanos {
        self.failures.get_or_insert_default().has_work_failed = true;
        self.record_refusal(why)
    }

    fn forget_failures(&mut self) {
        self.failures = None;
        self.retry = RetryDelay::None;
    }

    /// Whether this host would count as a standby again, were it not for the delay of its next attempt.
    pub(super) fn only_awaits_retry(&self) -> bool {
        self.retry.current().is_some()
            && self.failures.as_ref().is_some_and(|failures| failures.is_report_due)
    }

    /// This host counts as a standby again. It still does not preempt a healthy leader, or a broken command would interrupt the
    /// duty for ever.
    fn end_failure_report(&mut self) {
        if let Some(failures) = &mut self.failures {
            failures.last_reason = None;
        }
    }

    fn review_failure_report(&mut self, now: Nanos, phase: &Phase) {
        let deadline = self.failure_report_deadline(phase.is_requesting());
        let Some(failures) = &mut self.failures else { return };
        // A request that is repeated with new terms is still the same wait.
        if phase.is_active() {
            failures.waiting_since = None;
            failures.is_report_due = false;
        } else if phase.is_requesting() && failures.waiting_since.is_none() {
            failures.waiting_since = Some(now);
        } else if now >= deadline {
            failures.is_report_due = true;
        }

        if failures.is_report_due && self.retry.current().is_none() {
            self.end_failure_report();
        }
    }

    /// Time at which [`review_failure_report`](Candidacy::review_failure_report) has something to do.
    fn failure_report_deadline(&self, is_requesting: bool) -> Nanos {
        match &self.failures {
            Some(Failures { last_reason: Some(_), waiting_since, is_report_due: false, .. })
                if is_requesting =>
            {
                waiting_since.map_or(0, |since| since + FAILURE_REPORTED)
            }
            _ => Nanos::MAX,
        }
    }

    fn has_failed(&self) -> bool {
        self.failures.as_ref().is_some_and(|failures| failures.has_work_failed)
    }

    fn update_health(&mut self, now: Nanos, is_healthy: bool, settings: &GuardSettings) {
        if !is_healthy {
            self.health = Health::Unhealthy;
            return;
        }
        let since = match self.health {
            Health::Unhealthy => now,
            Health::Healthy { since } | Health::Stable { since } => since,
        };
        let is_stable = settings.take_back_after.is_some_and(|delay| now >= since.saturating_add(delay));
        self.health = if is_stable { Health::Stable { since } } else { Health::Healthy { since } };
    }

    /// Whether this host has been healthy for long enough to preempt the holder.
    fn may_take_back(&self, settings: &GuardSettings) -> bool {
        let has_recovered = match settings.take_back_after {
            Some(_) => matches!(self.health, Health::Stable { .. }),
            None => self.passes >= self.required_passes,
        };
        settings.take_back && has_recovered && !self.has_failed()
    }
}

/// The terms with which this host requests or keeps the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Bid {
    pub(super) priority: i32,
    /// Whether a holder of lower priority is preempted.
    pub(super) preempts: bool,
    pub(super) ends_in: Nanos,
}

/// Whether the check passes and the links are up, and since when. `Stable` means for at least `take_back_after`.
#[derive(Clone, Copy, Debug)]
enum Health {
    Unhealthy,
    Healthy { since: Nanos },
    Stable { since: Nanos },
}

/// Consecutive failures of the work, and refusals of the agent.
#[derive(Clone, Debug, Default)]
struct Failures {
    count: u32,
    has_work_failed: bool,
    /// `None` once this host counts as a standby again.
    last_reason: Option<String>,
    /// Time of the first request since the last failure or lease.
    waiting_since: Option<Nanos>,
    /// Whether the guard has waited for [`FAILURE_REPORTED`], so that the report ends with the [`RetryDelay`].
    is_report_due: bool,
}

impl GuardState {
    pub(super) fn is_eligible(&self) -> bool {
        let is_only_degraded = self.degraded().is_some() && self.addresses.is_eligible();
        self.is_healthy() || is_only_degraded
    }

    /// Records a failure of the work. Returns the time after which this host requests the lease again.
    pub(super) fn record_failure(&mut self, now: Nanos, why: String) -> Nanos {
        if self.settings.may_fail {
            self.candidacy.retry.on_failure(now);
        }
        self.candidacy.record_failure(why)
    }

    /// Whether `standby` has yet to succeed.
    pub(super) fn awaits_standby(&self) -> bool {
        self.settings.standby.is_some() && !self.checks.has_passed(CheckKind::Standby)
    }

    fn is_healthy(&self) -> bool {
        let passes_check = !self.checks.is_pending() && self.checks.failure(CheckKind::Host).is_none();
        passes_check && self.addresses.is_eligible()
    }

    fn check_failure(&self) -> Option<String> {
        self.checks.failure(CheckKind::Host).map(|failure| format!("{CHECK_PREFIX}{failure}"))
    }

    /// How a check fails that is only a preference.
    pub(super) fn degraded(&self) -> Option<String> {
        if self.settings.may_fail { self.check_failure() } else { None }
    }

    /// Why this host cannot run the work, or has failed to; empty if it can.
    pub(super) fn blocker(&self) -> String {
        if let Some(obstacle) = self.addresses.obstacle() {
            return obstacle.to_string();
        }
        if !self.settings.may_fail
            && let Some(failure) = self.check_failure()
        {
            return failure;
        }
        if let Some(failure) = self.checks.failure(CheckKind::Standby) {
            return format!("its 'standby' command {failure}");
        }
        let Some(reason) =
            self.candidacy.failures.as_ref().and_then(|failures| failures.last_reason.as_ref())
        else {
            return String::new();
        };
        match self.candidacy.retry.current() {
            Some(delay) if !self.phase.is_active() => {
                // Whole seconds are enough, and the text stays the same for the whole delay.
                let delay = duration_text(delay.div_ceil(SECOND) * SECOND);
                format!("{reason}; it waits {delay} before it replaces a leader whose check fails")
            }
            _ => reason.clone(),
        }
    }

    /// The reason for being preempted, if it lies with this host.
    pub(super) fn preemption_reason(&self) -> Option<String> {
        self.degraded().map(|_| CHECK_FAILED.to_owned())
    }

    /// Fixes the terms for a request that is about to be sent, and returns them.
    pub(super) fn renew_bid(&mut self) -> Bid {
        debug_assert!(self.is_eligible(), "only an eligible host requests the lease");
        self.candidacy.bid = self.current_bid();
        self.candidacy.bid
    }

    fn current_bid(&self) -> Bid {
        let settings = &self.settings;
        let candidacy = &self.candidacy;
        let ends_in = settings.ends_in;
        if self.degraded().is_some() {
            Bid { priority: settings.priority.saturating_sub(2 * BAND), preempts: false, ends_in }
        } else if self.phase.is_active() {
            // Only the next claim moves a duty that was claimed.
            let priority = if candidacy.is_claimed() { i32::MAX - 1 } else { settings.priority };
            // Without a quorum there can be another leader to preempt.
            let preempts =
                if self.has_no_quorum { candidacy.may_take_back(settings) } else { candidacy.bid.preempts };
            Bid { priority, preempts, ends_in }
        } else if candidacy.is_claimed() {
            Bid { priority: i32::MAX, preempts: true, ends_in }
        } else if candidacy.may_take_back(settings) {
            Bid { priority: settings.priority, preempts: true, ends_in }
        } else if settings.may_fail {
            // The middle band preempts a degraded holder, but no healthy one.
            let preempts = candidacy.retry.current().is_none();
            Bid { priority: settings.priority.saturating_sub(BAND), preempts, ends_in }
        } else {
            Bid { priority: settings.priority, preempts: false, ends_in }
        }
    }

    /// Whether the guard requests or uses the lease.
    fn is_bidding(&self) -> bool {
        self.phase.is_active() || self.phase.is_requesting()
    }

    fn is_bid_outdated(&self) -> bool {
        self.is_bidding() && self.agent.is_connected() && self.current_bid() != self.candidacy.bid
    }

    /// Gives up the lease or the request if this host is no longer eligible, and sends the agent new terms.
    pub(super) fn review_eligibility(&mut self, now: Nanos, out: &mut Vec<Action>) {
        if now >= self.probation_deadline() {
            self.candidacy.forget_failures();
        }
        self.candidacy.retry.poll(now, self.phase.is_active());
        self.candidacy.review_failure_report(now, &self.phase);

        let is_healthy = self.is_healthy();
        self.candidacy.update_health(now, is_healthy, &self.settings);
        if !is_healthy || now >= self.claim_deadline() {
            self.candidacy.drop_claim();
        }
        let is_disqualified = self.is_bidding() && !self.is_eligible();
        // A user who does not wait for the lease does not wait for the check to pass either.
        let fails_fast = !self.wishes.waits && self.runs_checks() && self.check_failure().is_some();
        if is_disqualified || fails_fast {
            self.stop_as_ineligible(out);
        } else if self.phase.is_requesting() && self.awaits_standby() {
            // A reload has brought the command.
            self.begin_stopping(NextStep::Retry(0), out);
        } else if self.is_bid_outdated() {
            if self.phase.is_active() {
                self.renew_bid();
                out.push(Action::Resume);
            } else {
                // The request is withdrawn, and repeated with the new terms.
                self.begin_stopping(NextStep::Retry(0), out);
            }
        }
    }

    fn stop_as_ineligible(&mut self, out: &mut Vec<Action>) {
        self.history.release_reason = if !self.phase.is_active() {
            None
        } else if let Some(obstacle) = self.addresses.obstacle() {
            self.log.print(format!("Giving up the lease: {obstacle}"));
            Some(obstacle.to_string())
        } else {
            Some(CHECK_FAILED.to_owned())
        };
        self.begin_stopping(self.retry_or_exit(0), out);
    }

    /// Time at which [`review_eligibility`](GuardState::review_eligibility) has something to do.
    pub(super) fn eligibility_deadline(&self) -> Nanos {
        if self.is_bid_outdated() {
            return 0;
        }
        let stable_at = match (self.candidacy.health, self.settings.take_back_after) {
            (Health::Healthy { since }, Some(delay)) => since.saturating_add(delay),
            _ => Nanos::MAX,
        };
        let report_ends = self.candidacy.failure_report_deadline(self.phase.is_requesting());
        let retry_at = self.candidacy.retry.deadline(self.phase.is_active());
        stable_at.min(report_ends).min(retry_at).min(self.claim_deadline()).min(self.probation_deadline())
    }

    /// Time at which a claim expires. One that has won lasts as long as its lease.
    fn claim_deadline(&self) -> Nanos {
        match self.candidacy.claim_until {
            Some(until) if !self.phase.is_active() => until,
            _ => Nanos::MAX,
        }
    }

    /// Time at which earlier failures are forgotten, if the work runs on.
    fn probation_deadline(&self) -> Nanos {
        match self.phase.work() {
            Some(work) if self.candidacy.failures.is_some() && work.command != Command::Detached => {
                work.since + PROBATION
            }
            _ => Nanos::MAX,
        }
    }

    pub(super) fn on_order(&mut self, now: Nanos, order: GuardOrder, out: &mut Vec<Action>) {
        match order {
            GuardOrder::Configure(settings) if *settings == self.settings => {}
            GuardOrder::Configure(settings) => {
                if settings.standby != self.settings.standby {
                    self.checks.disable(CheckKind::Standby);
                }
                self.settings = *settings;
                if self.settings.check.is_some() {
                    self.checks.enable(CheckKind::Host, now, self.phase.is_active());
                } else {
                    self.checks.disable(CheckKind::Host);
                }
                self.checks.restart(out);
                // The new settings may have fixed the cause of earlier failures.
                self.candidacy.forget_failures();
                self.candidacy.required_passes = 0;
            }
            GuardOrder::Probe(is_on) => self.addresses.probe(is_on && self.phase.is_requesting()),
            GuardOrder::Run(order) => self.on_run_order(now, order, out),
            GuardOrder::Announce => self.addresses.announce_again(),
            GuardOrder::Observe(has_leader) => self.reachability.restart(has_leader),
            GuardOrder::Ended(terms) => self.overlaps.record(terms),
            GuardOrder::Reloaded => {
                self.candidacy.end_failure_report();
                self.candidacy.retry = RetryDelay::None;
            }
            GuardOrder::Ping => {}
            GuardOrder::Yield => {
                if self.phase.is_active() {
                    self.lose_lease(out);
                }
                self.addresses.remove();
            }
            GuardOrder::Claim => {
                let until = (now + CLAIM_TIMEOUT + self.settings.ends_in).saturating_add(self.settings.grace);
                self.candidacy.claim_until = Some(until);
            }
        }
    }

    /// Whether checks run in this phase. In the others they would delay the release, which waits for every process.
    fn runs_checks(&self) -> bool {
        // After the command's exit, a check would pass for one of its processes.
        let has_work = self.phase.is_active() && self.phase.finish_deadline().is_none();
        has_work || self.phase.is_waiting()
    }

    /// Starts or kills a check, if that is due.
    pub(super) fn poll_checks(&mut self, now: Nanos, out: &mut Vec<Action>) {
        if self.is_work_up() && self.settings.leader_check.is_some() {
            self.checks.enable(CheckKind::Leader, now + self.settings.every, true);
        } else {
            self.checks.disable(CheckKind::Leader);
        }
        if self.settings.standby.is_some() && self.is_eligible() && !self.phase.is_active() {
            self.checks.enable(CheckKind::Standby, now, false);
        } else {
            self.checks.disable(CheckKind::Standby);
        }
        if self.runs_checks() {
            let has_started = self.checks.poll(now, &self.settings, out);
            self.is_busy |= has_started;
        }
    }

    /// Time at which [`poll_checks`](GuardState::poll_checks) has something to do.
    pub(super) fn check_deadline(&self) -> Nanos {
        if self.runs_checks() { self.checks.deadline() } else { Nanos::MAX }
    }

    pub(super) fn on_checked(&mut self, now: Nanos, result: Result<(), CheckFailure>, out: &mut Vec<Action>) {
        let was_failing = self.checks.failure(CheckKind::Host).is_some();
        let Some(kind) = self.checks.on_result(result, &self.settings) else { return };
        match (kind, self.checks.failure(kind).cloned()) {
            (CheckKind::Host, None) => self.candidacy.passes = self.candidacy.passes.saturating_add(1),
            (CheckKind::Host, Some(failure)) if !was_failing => self.on_check_failed(&failure),
            (CheckKind::Leader, Some(failure)) if self.phase.is_active() => {
                self.log.print(format!("Giving up the lease: 'leader_check' {failure}"));
                self.fail_work(now, "its leader check failed".to_owned(), out);
            }
            _ => {}
        }
    }

    fn on_check_failed(&mut self, failure: &CheckFailure) {
        let required = self.candidacy.required_passes;
        self.candidacy.required_passes = if self.phase.is_active() {
            (required * 2).clamp(REQUIRED_PASSES_MIN, REQUIRED_PASSES_MAX)
        } else {
            required.max(REQUIRED_PASSES_MIN)
        };
        self.candidacy.passes = 0;
        let what = match failure {
            CheckFailure::TimedOut => format!("{} command timed out", self.job_name(Job::Check)),
            CheckFailure::Status(_) | CheckFailure::MissingPath => {
                format!("{} command failed", self.job_name(Job::Check))
            }
            CheckFailure::Probe(why) => format!("check failed ({why})"),
        };
        let effect = if self.settings.may_fail {
            "hosts that pass it are preferred"
        } else {
            "this host is not eligible for the lease"
        };
        self.log.print(format!("The {what}: {effect}."));
    }
}
