//! The phase [`Phase::Stopping`]: decides when addresses are removed, when the phase is over, and what is reported meanwhile.
//!
//! `termination` decides how the processes are stopped. Invariant: if `-stop` does not succeed, the lease is never released.

use super::log::duration_text;
use super::phase::{Phase, Stopping};
use super::state::GuardState;
use super::termination::{Deadlines, StopOutcome};
use super::{Action, Job, SECOND};
use villein_config::guard::Nanos;

impl GuardState {
    pub(super) fn poll_stopping(&mut self, now: Nanos, out: &mut Vec<Action>) {
        let Phase::Stopping(stopping) = &mut self.phase else { return };
        let lease = stopping.lease.as_ref().map(Deadlines::of);
        let has_stopped = stopping.termination.poll(now, self.is_busy, lease, out);

        // A service keeps its addresses while it stops, so that it can close its connections. They must still be gone
        // before the lease expires, because another host may add them then.
        let lease_covers_addresses = lease.is_some_and(|lease| now < lease.kill_time());
        let keeps_addresses = self.has_command && !has_stopped && lease_covers_addresses;
        if !keeps_addresses {
            self.addresses.remove();
            self.addresses.poll(now, &mut self.requests);
        }

        let has_expired = lease.is_some_and(|lease| now >= lease.expiry);
        if has_expired && stopping.warns_of_expiry {
            stopping.warns_of_expiry = false;
            if !has_stopped {
                self.log.print(
                    "The lease has expired, but the job is still running. Another host may have taken over.",
                );
            }
        }

        let is_done = has_stopped && self.addresses.is_removed();
        // The agent may be about to report why the lease ends.
        let awaits_reason = self.log.reason_deadline().is_some() && self.agent.is_connected();
        if !is_done || awaits_reason {
            return;
        }
        if stopping.termination.has_given_up() {
            let name = self.job_name(Job::Stop);
            self.log.print(format!(
                "The {name} command did not succeed. The job may still be running, and the lease will expire."
            ));
            self.abandon_lease(out);
        } else {
            self.finish_stopping(now, out);
        }
    }

    /// Time at which [`poll_stopping`](GuardState::poll_stopping) has something to do.
    pub(super) fn stopping_deadline(&self, stopping: &Stopping) -> Nanos {
        let lease = stopping.lease.as_ref().map(Deadlines::of);
        let mut deadline = stopping.termination.deadline(self.is_busy, lease);
        if let Some(lease) = lease {
            if stopping.warns_of_expiry {
                deadline = deadline.min(lease.expiry);
            }
            if self.addresses.is_holding() {
                deadline = deadline.min(lease.kill_time());
            }
        }
        deadline
    }

    pub(super) fn on_stop_exited(&mut self, now: Nanos, status: u8) {
        // `-stop` may have left processes of its own.
        self.is_busy = true;
        let name = self.job_name(Job::Stop);
        let Phase::Stopping(stopping) = &mut self.phase else { return };
        let how = match stopping.termination.on_stop_exited(now, status) {
            None => return,
            Some(StopOutcome::Succeeded { taken }) => return self.warn_of_slow_stop(taken),
            Some(StopOutcome::Failed { status }) => format!("failed with status {status}"),
            Some(StopOutcome::TimedOut { taken }) => format!("timed out after {}", duration_text(taken)),
        };
        let failures = stopping.termination.failures();
        stopping.stop_failure = match failures {
            1 => format!("its {name} command {how}"),
            _ => format!("its {name} command {how} ({failures} attempts)"),
        };
        // A failure that lasts for days is logged ever more rarely.
        if failures.is_power_of_two() {
            self.log.print(format!("The {name} command {how}. Retrying."));
        }
    }

    /// Suggests a longer lease if `-stop` would not have finished in time on a partitioned host.
    fn warn_of_slow_stop(&mut self, taken: Nanos) {
        let Some(lease) = self.held() else { return };
        let window = Deadlines::of(lease).stop_window();
        // A command that runs in the foreground gets the first half of the window.
        let shares = if self.wishes.serves { 1 } else { 2 };
        let fits = taken * shares <= window;
        if fits || !self.log.record_slow_stop(taken) {
            return;
        }
        let window_with_margin = taken * shares * 5 / 4;
        let seconds = (window_with_margin + self.settings.ends_in).saturating_sub(window).div_ceil(SECOND);
        let remedy = if self.wishes.is_duty {
            format!("\"ends_in\": \"{seconds}s\"")
        } else {
            format!("-ends-in={seconds}s")
        };
        let name = self.job_name(Job::Stop);
        self.log.print(format!(
            "The {name} command took {}, but a partitioned host has only {} before another host takes over. \
             Set {remedy} to allow enough time.",
            duration_text(taken),
            duration_text(window / shares)
        ));
    }

    /// An operator confirms that nothing runs any more, so the guard no longer waits for what it has failed to stop.
    pub(super) fn override_stopping(&mut self, now: Nanos, out: &mut Vec<Action>) {
        let Phase::Stopping(stopping) = &mut self.phase else { return };
        stopping.termination.waive_stop(out);
        let removal_fails = self.addresses.failure(now).is_some() && !self.addresses.is_holding();
        if removal_fails {
            self.addresses.mark_removed();
        }
        if stopping.termination.has_unkillable_process(now) {
            self.is_busy = false;
        }
    }

    /// Why the work cannot be stopped, if that is so.
    pub(super) fn why_stuck(&self, now: Nanos) -> Option<&str> {
        let Phase::Stopping(stopping) = &self.phase else { return None };
        if stopping.termination.failures() > 0 {
            Some(&stopping.stop_failure)
        } else if stopping.termination.has_unkillable_process(now) {
            Some("one of its processes cannot be killed")
        } else {
            self.addresses.failure(now)
        }
    }
}
