//! Stops a job: in which order, when with SIGKILL, and how often `-stop` is retried.
//!
//! Releasing the lease is not its concern. Invariants: what still runs shortly before the lease expires gets SIGKILL. It is
//! done only when no process is left and `-stop`, if it is needed, has succeeded, was waived by an operator, or was given up.

use super::{Action, Job, SECOND};
use villein_config::guard::Nanos;
use villein_core::backoff::Backoff;
use villein_core::time::Duration;
use villein_rpc::response::Held;

/// Interval at which SIGKILL is repeated while processes remain.
const KILL_INTERVAL: Nanos = SECOND / 20;
/// Time after which a killed process counts as unkillable, for example because it waits for a broken disk.
const UNKILLABLE_AFTER: Nanos = 10 * SECOND;
/// Interval at which SIGKILL is repeated from then on.
const UNKILLABLE_INTERVAL: Nanos = SECOND;
/// Time after which `-stop` no longer waits for what was killed.
const STOP_DELAY_AFTER_KILL: Nanos = SECOND;
/// Timeout of the first attempt of `-stop`. It grows with each failure, because some commands need longer.
const STOP_TIMEOUT: Backoff = Backoff::new(Duration::from_secs(30), Duration::from_mins(512));
/// Back-off between two attempts of `-stop`. It begins short, because the lease may be ending.
const STOP_BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(30));

/// The progress of stopping the processes of one lease.
#[derive(Clone, Debug)]
pub(super) struct Termination {
    policy: Policy,
    stop: Stop,
    /// The run of `-stop` that has not exited yet. It can outlast [`Stop::Due`].
    attempt: Option<Attempt>,
    failures: u32,
    /// Time before which `-stop` is not retried.
    retry_at: Nanos,
    /// Time at which `-stop` is given up. The first attempt sets it.
    give_up_at: Option<Nanos>,
    signals: Signals,
}

impl Termination {
    /// `needs_stop` says whether something may run that only `-stop` ends.
    pub(super) fn new(policy: Policy, needs_stop: bool) -> Termination {
        Termination {
            policy,
            stop: if needs_stop { Stop::Due } else { Stop::Satisfied },
            attempt: None,
            failures: 0,
            retry_at: 0,
            give_up_at: None,
            signals: Signals::None,
        }
    }

    /// Number of attempts of `-stop` that have failed, unless one has succeeded since.
    pub(super) fn failures(&self) -> u32 {
        match self.stop {
            Stop::Due | Stop::GivenUp => self.failures,
            Stop::Satisfied => 0,
        }
    }

    /// Whether a process was killed long ago, and the job has not stopped since.
    pub(super) fn has_unkillable_process(&self, now: Nanos) -> bool {
        self.killed_at().is_some_and(|killed_at| now >= killed_at + UNKILLABLE_AFTER)
    }

    /// Whether `-stop` has not succeeded, and is not retried any more.
    pub(super) fn has_given_up(&self) -> bool {
        self.stop == Stop::GivenUp
    }

    /// Whether `-stop` does not run, and has succeeded or is not needed.
    pub(super) fn is_stop_satisfied(&self) -> bool {
        self.stop == Stop::Satisfied && self.attempt.is_none()
    }

    /// An operator confirms that nothing runs any more.
    pub(super) fn waive_stop(&mut self, out: &mut Vec<Action>) {
        if self.stop == Stop::Due {
            self.stop = Stop::Satisfied;
        }
        self.kill_stop(out);
    }

    /// Handles the exit of `-stop`. Returns `None` if it was not running.
    pub(super) fn on_stop_exited(&mut self, now: Nanos, status: u8) -> Option<StopOutcome> {
        let attempt = self.attempt.take()?;
        // What `-stop` itself has left running gets its own grace period.
        self.signals = Signals::None;
        let taken = now.saturating_sub(attempt.started_at);
        let was_waived = self.stop == Stop::Satisfied;
        if status == 0 || was_waived {
            self.stop = Stop::Satisfied;
            return Some(StopOutcome::Succeeded { taken });
        }
        let backoff = STOP_BACKOFF.nth(self.failures).as_nanos() as Nanos;
        self.retry_at = now + backoff;
        self.failures += 1;
        Some(if attempt.was_killed {
            StopOutcome::TimedOut { taken }
        } else {
            StopOutcome::Failed { status }
        })
    }

    /// Does what is due. `is_busy` says whether anything other than `-stop` may run, and `lease` may have expired. Returns
    /// whether nothing is left to do.
    pub(super) fn poll(
        &mut self,
        now: Nanos,
        is_busy: bool,
        lease: Option<Deadlines>,
        out: &mut Vec<Action>,
    ) -> bool {
        if self.attempt.is_some_and(|attempt| now >= attempt.timeout_at) {
            self.kill_stop(out);
        }
        if self.awaits_attempt() && self.give_up_at.is_some_and(|time| now >= time) {
            self.stop = Stop::GivenUp;
        }
        if self.next_attempt_at(is_busy).is_some_and(|time| now >= time) {
            self.run_stop(now, out);
        }
        if is_busy && now >= self.signals_begin_at(lease) {
            self.signal(now, lease, out);
        }
        let is_out_of_time = lease.is_some_and(|lease| lease.is_ordered() && now >= lease.kill_time());
        if is_busy && is_out_of_time {
            debug_assert!(self.killed_at().is_some(), "what runs at the end of the lease has got SIGKILL");
        }
        !is_busy && self.attempt.is_none() && self.stop != Stop::Due
    }

    /// Time at which [`poll`](Termination::poll) has something to do, if nothing happens before.
    pub(super) fn deadline(&self, is_busy: bool, lease: Option<Deadlines>) -> Nanos {
        let mut deadline = self.next_attempt_at(is_busy).unwrap_or(Nanos::MAX);
        if let Some(attempt) = self.attempt
            && !attempt.was_killed
        {
            deadline = deadline.min(attempt.timeout_at);
        }
        if self.awaits_attempt() {
            deadline = deadline.min(self.give_up_at.unwrap_or(Nanos::MAX));
        }
        if is_busy {
            let next_signal_at = match self.signals {
                Signals::None => 0,
                Signals::Terminated { signalled_at } => self.grace_ends_at(signalled_at, lease),
                Signals::Killed { repeat_at, .. } => repeat_at,
            };
            deadline = deadline.min(next_signal_at.max(self.signals_begin_at(lease)));
        }
        deadline
    }

    /// Whether `-stop` must still succeed, and does not run now.
    fn awaits_attempt(&self) -> bool {
        self.stop == Stop::Due && self.attempt.is_none()
    }

    /// Time at which `-stop` runs next; `None` if something else must happen first.
    fn next_attempt_at(&self, is_busy: bool) -> Option<Nanos> {
        if !self.awaits_attempt() {
            return None;
        }
        let waits_for_processes = is_busy && !self.policy.stop_first;
        if waits_for_processes {
            // A process that cannot be killed must not keep `-stop` from stopping the rest.
            Some(self.retry_at.max(self.killed_at()? + STOP_DELAY_AFTER_KILL))
        } else {
            Some(self.retry_at)
        }
    }

    fn run_stop(&mut self, now: Nanos, out: &mut Vec<Action>) {
        debug_assert!(self.attempt.is_none(), "`-stop` never runs twice at once");
        let retry_time = self.policy.retry_time.unwrap_or(Nanos::MAX);
        let give_up_at = *self.give_up_at.get_or_insert(now.saturating_add(retry_time));
        let timeout = STOP_TIMEOUT.nth(self.failures).as_nanos() as Nanos;
        let timeout_at = (now + timeout).min(give_up_at);
        self.attempt = Some(Attempt { started_at: now, timeout_at, was_killed: false });
        out.push(Action::Run(Job::Stop));
    }

    fn kill_stop(&mut self, out: &mut Vec<Action>) {
        if let Some(attempt) = &mut self.attempt
            && !attempt.was_killed
        {
            attempt.was_killed = true;
            out.push(Action::KillStop);
        }
    }

    /// Time from which processes get signals. If `-stop` comes first, they wait for it as long as the lease allows.
    fn signals_begin_at(&self, lease: Option<Deadlines>) -> Nanos {
        let waits_for_stop = self.policy.stop_first && self.stop == Stop::Due;
        if waits_for_stop { lease.map_or(Nanos::MAX, Deadlines::kill_time) } else { 0 }
    }

    /// Time at which SIGKILL follows SIGTERM. The lease cuts the grace period short, because nothing may outlast it.
    fn grace_ends_at(&self, signalled_at: Nanos, lease: Option<Deadlines>) -> Nanos {
        let stop_follows = self.stop == Stop::Due && !self.policy.stop_first;
        let latest = match lease {
            // The second half of the window is for `-stop`.
            Some(lease) if stop_follows => lease.stop + lease.stop_window() / 2,
            Some(lease) => lease.kill_time(),
            None => Nanos::MAX,
        };
        signalled_at.saturating_add(self.policy.grace).min(latest)
    }

    /// Sends the signal that is due, if one is.
    fn signal(&mut self, now: Nanos, lease: Option<Deadlines>, out: &mut Vec<Action>) {
        match self.signals {
            Signals::None if now < self.grace_ends_at(now, lease) => {
                self.signals = Signals::Terminated { signalled_at: now };
                out.push(Action::Terminate);
            }
            Signals::Terminated { signalled_at } if now < self.grace_ends_at(signalled_at, lease) => {}
            // An extension of the lease gives no new grace period to what was killed.
            Signals::Killed { repeat_at, .. } if now < repeat_at => {}
            _ => {
                let interval =
                    if self.has_unkillable_process(now) { UNKILLABLE_INTERVAL } else { KILL_INTERVAL };
                let killed_at = self.killed_at().unwrap_or(now);
                self.signals = Signals::Killed { killed_at, repeat_at: now + interval };
                out.push(Action::Kill);
            }
        }
    }

    /// Time of the first SIGKILL.
    fn killed_at(&self) -> Option<Nanos> {
        match self.signals {
            Signals::Killed { killed_at, .. } => Some(killed_at),
            Signals::None | Signals::Terminated { .. } => None,
        }
    }
}

/// How a job is stopped.
#[derive(Clone, Copy, Debug)]
pub(super) struct Policy {
    /// Whether `-stop` comes before any signal, because the command that started the service has exited.
    pub(super) stop_first: bool,
    /// Time between SIGTERM and SIGKILL.
    pub(super) grace: Nanos,
    /// Time after which `-stop` is not retried any more.
    pub(super) retry_time: Option<Nanos>,
}

/// The two deadlines of a lease.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deadlines {
    /// Time at which the work begins to stop, unless the lease is extended.
    pub(super) stop: Nanos,
    /// Time from which another host may hold the lease.
    pub(super) expiry: Nanos,
}

impl Deadlines {
    pub(super) fn of(lease: &Held) -> Deadlines {
        Deadlines { stop: lease.stop, expiry: lease.until }
    }

    /// Whether stopping begins no later than the expiry. The deadlines come from the agent, so this is not assumed.
    pub(super) fn is_ordered(self) -> bool {
        self.stop <= self.expiry
    }

    /// The time that the work has for stopping.
    pub(super) fn stop_window(self) -> Nanos {
        self.expiry.saturating_sub(self.stop)
    }

    /// Time at which what still runs is killed: a little before the expiry, because processes do not vanish at once.
    pub(super) fn kill_time(self) -> Nanos {
        let margin = (self.stop_window() / 4).min(SECOND);
        self.expiry - margin
    }
}

/// The outcome of one attempt of `-stop`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StopOutcome {
    Succeeded { taken: Nanos },
    Failed { status: u8 },
    TimedOut { taken: Nanos },
}

/// Whether `-stop` must still succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    Due,
    /// It has succeeded, is not needed, or was waived by an operator.
    Satisfied,
    /// It has failed for [`Policy::retry_time`], so the job may still run.
    GivenUp,
}

/// A run of `-stop`.
#[derive(Clone, Copy, Debug)]
struct Attempt {
    started_at: Nanos,
    timeout_at: Nanos,
    was_killed: bool,
}

/// The signals that the processes other than `-stop` have got. The grace period begins at `signalled_at`.
#[derive(Clone, Copy, Debug)]
enum Signals {
    None,
    Terminated { signalled_at: Nanos },
    Killed { killed_at: Nanos, repeat_at: Nanos },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kill_is_repeated_after_the_lease_is_extended() {
        let policy = Policy { stop_first: false, grace: 60 * SECOND, retry_time: None };
        let (mut termination, mut out) = (Termination::new(policy, false), Vec::new());
        let ending = Deadlines { stop: 0, expiry: 4 * SECOND };
        termination.poll(0, true, Some(ending), &mut out);
        termination.poll(ending.kill_time(), true, Some(ending), &mut out);

        let extended = Some(Deadlines { stop: 20 * SECOND, expiry: 24 * SECOND });
        let due = termination.deadline(true, extended);
        termination.poll(due, true, extended, &mut out);
        assert_eq!(out, [Action::Terminate, Action::Kill, Action::Kill]);
        assert!(termination.deadline(true, extended) > due);
    }
}
