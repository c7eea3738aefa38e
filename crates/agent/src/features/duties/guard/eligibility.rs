//! Decides whether this host is eligible for a lease, and with which rank: by its checks, its links, its recent failures and
//! an operator's claim.

use super::checks::{CHECK_PREFIX, CheckFailure, CheckKind};
use super::protocol::GuardOrder;
use super::state::{GuardState, NextStep, Phase};
use super::{Action, Job, Nanos, SECOND};

/// Shortest and longest back-off after a failure. It can be short, because a host that has failed preempts nobody: it only
/// gets a lease that would have no holder.
const PAUSES: [Nanos; 2] = [SECOND, 5 * SECOND];
/// Time for which the work must have run before earlier failures are forgotten.
pub(super) const PROOF: Nanos = 30 * SECOND;
/// Good checks in a row before this host takes the lease back: after a first bad one, and at most. Each time that the
/// check fails while this host has the lease doubles the number.
const GOOD_CHECKS: [u32; 2] = [10, 640];
/// Time for which a claim waits for the leader, beyond what the work may need to stop.
const CLAIM: Nanos = 60 * SECOND;
/// Distance between the bands of priorities that express `may_fail` (`leases.md 6`).
const BAND: i32 = 1 << 29;

const CHECK_FAILED: &str = "its check failed";

/// The recent past of this host.
#[derive(Clone, Debug, Default)]
pub(super) struct Record {
    /// Good checks in a row, and the number that is needed to take the lease back.
    good: u32,
    needed: u32,
    /// Time since which its check passes and its links are up.
    healthy_since: Option<Nanos>,
    /// Whether that has lasted for `take_back_after`.
    is_stable: bool,
    /// Failures of the work in a row, and the last one.
    failures: u32,
    why: String,
}

impl Record {
    pub(super) fn has_failed(&self) -> bool {
        self.failures > 0
    }

    /// Records a failure. Returns the time after which this host tries again.
    pub(super) fn fail(&mut self, why: String) -> Nanos {
        let [first, longest] = PAUSES;
        let pause = (first << self.failures.min(20)).min(longest);
        self.failures = self.failures.saturating_add(1);
        self.why = why;
        pause
    }

    /// Records that the work has run for [`PROOF`].
    pub(super) fn prove(&mut self) {
        self.failures = 0;
        self.why.clear();
    }
}

/// The terms with which this host requests or keeps the lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Bid {
    pub(super) priority: i32,
    /// Whether a holder of lower priority shall give way.
    pub(super) preempts: bool,
    pub(super) ends_in: Nanos,
}

impl GuardState {
    pub(super) fn is_eligible(&self) -> bool {
        self.is_healthy() || self.degraded().is_some() && self.addresses.is_eligible()
    }

    fn is_healthy(&self) -> bool {
        !self.checks.is_pending()
            && self.checks.failure(CheckKind::Host).is_none()
            && self.addresses.is_eligible()
    }

    fn check_failure(&self) -> Option<String> {
        self.checks.failure(CheckKind::Host).map(|failure| format!("{CHECK_PREFIX}{failure}"))
    }

    /// How a check fails that is only a preference.
    pub(super) fn degraded(&self) -> Option<String> {
        self.check_failure().filter(|_| self.settings.may_fail)
    }

    /// Why this host cannot run the work; empty if it can.
    pub(super) fn blocker(&self) -> String {
        let check = || self.check_failure().filter(|_| !self.settings.may_fail);
        self.addresses
            .obstacle()
            .map(ToString::to_string)
            .or_else(check)
            .unwrap_or_else(|| self.record.why.clone())
    }

    pub(super) fn current_bid(&self) -> Bid {
        let (settings, record) = (&self.settings, &self.record);
        let is_stable =
            if settings.take_back_after.is_some() { record.is_stable } else { record.good >= record.needed };
        let (priority, preempts) = match () {
            () if self.degraded().is_some() => (settings.priority.saturating_sub(2 * BAND), false),
            // Only the next claim moves it.
            () if self.claim.is_some() && self.is_held() => (i32::MAX - 1, self.bid.preempts),
            () if self.claim.is_some() => (i32::MAX, true),
            () if self.is_held() => (settings.priority, self.bid.preempts),
            () if settings.take_back && is_stable && !record.has_failed() => (settings.priority, true),
            () if settings.may_fail => (settings.priority.saturating_sub(BAND), !record.has_failed()),
            () => (settings.priority, false),
        };
        Bid { priority, preempts, ends_in: settings.ends_in }
    }

    /// Gives up the lease or the request if this host is no longer eligible, and tells the agent of a new rank.
    pub(super) fn review(&mut self, now: Nanos, out: &mut Vec<Action>) {
        self.record.healthy_since = self.is_healthy().then(|| self.record.healthy_since.unwrap_or(now));
        self.record.is_stable = self.stable_at().is_some_and(|at| now >= at);
        if !self.is_healthy() || self.claim.is_some_and(|until| now >= until) && !self.is_held() {
            self.claim = None;
        }
        let is_involved = self.is_held() || self.phase == Phase::Asking;
        let gives_up = !self.wishes.waits && self.is_checked() && self.check_failure().is_some();
        if is_involved && !self.is_eligible() || gives_up {
            let obstacle = self.addresses.obstacle().map(ToString::to_string);
            if let Some(obstacle) = obstacle.as_ref().filter(|_| self.is_held()) {
                self.print(format!("Giving up the lease: {obstacle}"));
            }
            self.release_reason = self.is_held().then(|| obstacle.unwrap_or(CHECK_FAILED.to_owned()));
            self.end(self.again_or(0), out);
        } else if self.has_new_bid() {
            if self.is_held() {
                self.bid = self.current_bid();
                out.push(Action::Resume);
            } else {
                self.end(NextStep::Again(0), out);
            }
        }
    }

    fn has_new_bid(&self) -> bool {
        (self.is_held() || self.phase == Phase::Asking)
            && self.alone_since.is_none()
            && self.current_bid() != self.bid
    }

    /// Time at which [`review`](GuardState::review) has something to do.
    pub(super) fn review_deadline(&self) -> Nanos {
        let stable = self.stable_at().filter(|_| !self.record.is_stable);
        let all = [stable, self.claim.filter(|_| !self.is_held()), self.has_new_bid().then_some(0)];
        all.into_iter().flatten().min().unwrap_or(Nanos::MAX)
    }

    fn stable_at(&self) -> Option<Nanos> {
        Some(self.record.healthy_since?.saturating_add(self.settings.take_back_after?))
    }

    /// The reason for giving way to another host, if it is this host's own.
    pub(super) fn weakness(&self) -> Option<String> {
        self.degraded().map(|_| CHECK_FAILED.to_owned())
    }

    pub(super) fn on_order(&mut self, now: Nanos, order: GuardOrder, out: &mut Vec<Action>) {
        match order {
            GuardOrder::Configure(settings) if *settings == self.settings => {}
            GuardOrder::Configure(settings) => {
                self.settings = *settings;
                self.checks.enable(
                    CheckKind::Host,
                    self.settings.check.as_ref().map(|_| now),
                    self.is_held(),
                );
                self.checks.restart(out);
                // The edit may be the repair.
                self.record.prove();
                self.record.needed = 0;
            }
            GuardOrder::Claim => {
                self.claim = Some((now + CLAIM + self.settings.ends_in).saturating_add(self.settings.grace));
            }
        }
    }

    pub(super) fn on_checked(&mut self, now: Nanos, result: Result<(), CheckFailure>, out: &mut Vec<Action>) {
        let has_failed = self.checks.failure(CheckKind::Host).is_some();
        let Some(kind) = self.checks.on_result(result, &self.settings) else { return };
        match (kind, self.checks.failure(kind).cloned()) {
            (CheckKind::Host, None) => self.record.good = self.record.good.saturating_add(1),
            (CheckKind::Host, Some(failure)) if !has_failed => self.on_check_failed(&failure),
            (CheckKind::Leader, Some(failure)) if self.is_held() => {
                self.print(format!("Giving up the lease: 'leader_check' {failure}"));
                self.fail_work(now, "its leader check failed".to_owned(), out);
            }
            _ => {}
        }
    }

    fn on_check_failed(&mut self, failure: &CheckFailure) {
        let ([first, most], needed) = (GOOD_CHECKS, self.record.needed);
        self.record.needed = if self.is_held() { (needed * 2).clamp(first, most) } else { needed.max(first) };
        self.record.good = 0;
        let what = match failure {
            CheckFailure::TimedOut => format!("{} command timed out", self.named(Job::Check)),
            CheckFailure::Status(_) => format!("{} command failed", self.named(Job::Check)),
            CheckFailure::Probe(why) => format!("check failed ({why})"),
        };
        let effect = if self.settings.may_fail {
            "hosts that pass it are preferred"
        } else {
            "this host is not eligible for the lease"
        };
        self.print(format!("The {what}: {effect}."));
    }
}
