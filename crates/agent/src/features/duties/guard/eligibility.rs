//! Decides whether this host is eligible for a lease: `-check`, backoff after failures, and when it may preempt a healthy
//! holder.

use super::{Action, Job, Nanos, SECOND};
use std::fmt;

/// Shortest and longest pause after a failure. Each one is twice as long as the one before.
const PAUSES: [Nanos; 2] = [SECOND, 30 * SECOND];
/// Time for which the command must have run before earlier failures are forgotten.
pub(super) const PROOF: Nanos = 30 * SECOND;
/// Good checks in a row before this host takes the lease back: after a first bad one, and at most. Each time that the
/// check fails while this host has the lease doubles the number.
const GOOD_CHECKS: [u32; 2] = [10, 640];

/// What a check has found out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Checked {
    Good,
    /// The check fails for the first time since it was good.
    Bad,
    StillBad,
}

/// All that speaks for and against this host.
#[derive(Clone, Debug, Default)]
pub(super) struct Eligibility {
    takes_back: bool,
    /// Time between two checks, and the longest time for one; `None` if there is no check.
    interval: Option<Nanos>,
    /// Time at which the check runs next.
    due: Nanos,
    /// Time at which the one that runs began.
    began: Option<Nanos>,
    was_killed: bool,
    /// Why the last check was bad; empty if it was good. `None` before the first one.
    check: Option<Result<(), CheckFailure>>,
    /// Good checks in a row, and the number that is needed to take the lease back.
    good: u32,
    needed: u32,
    /// Failures in a row, and the last one.
    failures: u32,
    why: String,
}

impl Eligibility {
    pub(super) fn new(takes_back: bool, interval: Option<Nanos>) -> Eligibility {
        Eligibility { takes_back, interval, ..Eligibility::default() }
    }

    /// Whether this host may ask for the lease.
    pub(super) fn is_eligible(&self) -> bool {
        self.interval.is_none() || self.check == Some(Ok(()))
    }

    /// Whether a holder of lower priority shall give way to this host.
    pub(super) fn takes_back(&self) -> bool {
        self.takes_back && self.failures == 0 && self.good >= self.needed
    }

    /// Why this host cannot run the command; empty if it can.
    pub(super) fn blocker(&self) -> String {
        self.check_failure().map_or_else(|| self.why.clone(), |failure| failure.to_string())
    }

    /// How the last check has failed.
    pub(super) fn check_failure(&self) -> Option<CheckFailure> {
        self.check?.err()
    }

    pub(super) fn has_failed(&self) -> bool {
        self.failures > 0
    }

    /// Takes note of a failure. Returns the time after which this host tries again.
    pub(super) fn fail(&mut self, why: String) -> Nanos {
        let [first, longest] = PAUSES;
        let pause = (first << self.failures.min(20)).min(longest);
        self.failures += 1;
        self.why = why;
        pause
    }

    /// Takes note that the command has run for [`PROOF`].
    pub(super) fn prove(&mut self) {
        self.failures = 0;
        self.why.clear();
    }

    /// Runs the check when it is due, and kills one that takes too long. Returns whether it has begun to run.
    pub(super) fn pass(&mut self, now: Nanos, out: &mut Vec<Action>) -> bool {
        match (self.interval, self.began) {
            (Some(_), None) if now >= self.due => {
                self.began = Some(now);
                out.push(Action::Run(Job::Check));
                return true;
            }
            (Some(limit), Some(began)) if now >= began + limit => self.call_off(out),
            _ => {}
        }
        false
    }

    /// Kills the check that runs.
    pub(super) fn call_off(&mut self, out: &mut Vec<Action>) {
        if self.began.is_some() && !self.was_killed {
            self.was_killed = true;
            out.push(Action::KillCheck);
        }
    }

    /// Takes note of the end of a check. `None` if it was called off for another reason than its time.
    pub(super) fn on_checked(&mut self, now: Nanos, status: u8, has_lease: bool) -> Option<Checked> {
        let (limit, began) = (self.interval?, self.began.take()?);
        let was_killed = std::mem::take(&mut self.was_killed);
        self.due = (began + limit).max(now);
        if was_killed && now < began + limit {
            return None;
        }
        if status == 0 && !was_killed {
            self.good = self.good.saturating_add(1);
            self.check = Some(Ok(()));
            return Some(Checked::Good);
        }
        let [first, most] = GOOD_CHECKS;
        self.needed = if has_lease { (self.needed * 2).clamp(first, most) } else { self.needed.max(first) };
        self.good = 0;
        let failure = if was_killed { CheckFailure::TimedOut } else { CheckFailure::Status(status) };
        let before = self.check.replace(Err(failure));
        Some(if before.is_none_or(|result| result.is_ok()) { Checked::Bad } else { Checked::StillBad })
    }

    /// Time at which [`pass`](Eligibility::pass) has something to do.
    pub(super) fn deadline(&self) -> Nanos {
        match (self.interval, self.began) {
            (Some(_), None) => self.due,
            (Some(limit), Some(began)) if !self.was_killed => began + limit,
            _ => Nanos::MAX,
        }
    }
}

/// How a check has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum CheckFailure {
    TimedOut,
    Status(u8),
}

/// The request `lock-state` has no field for the cause, and guards outlive an upgrade of their agent. So this beginning of
/// the reason is part of the protocol.
const CHECK_PREFIX: &str = "its check ";

impl fmt::Display for CheckFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CheckFailure::TimedOut => write!(f, "{CHECK_PREFIX}timed out"),
            CheckFailure::Status(status) => write!(f, "{CHECK_PREFIX}fails with status {status}"),
        }
    }
}

/// Whether the reason that a guard has sent is a [`CheckFailure`].
pub(crate) fn is_check_failure(reason: &[u8]) -> bool {
    reason.starts_with(CHECK_PREFIX.as_bytes())
}
