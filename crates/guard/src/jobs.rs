//! Decides what follows each step of the work under a lease: the driver's preparation, the exit of a command, and the
//! kernel's answer about addresses.
//!
//! How the work is stopped is not its concern. Invariant: a step that fails ends the lease, so that another host can try.

use super::checks::CheckFailure;
use super::eligibility::PROBATION;
use super::log::duration_text;
use super::phase::{Command, NextStep, Step, Work};
use super::state::GuardState;
use super::{Action, Job, NOT_NOW, SECOND};
use villein_config::guard::Nanos;

/// Time in which the lease must become long enough for addresses. Voters grant `ends_in` only once they have stored it.
const PLACING_TIMEOUT: Nanos = 10 * SECOND;
/// A `run` command that succeeds in less time has probably started a daemon.
const DETACH_TIME: Nanos = SECOND;

impl GuardState {
    /// The driver has recorded the lease.
    pub(super) fn on_ready(&mut self, now: Nanos, out: &mut Vec<Action>) {
        if self.phase.step() == Some(Step::Preparing) {
            self.complete_step(now, Step::Prepared, out);
        }
    }

    pub(super) fn on_exited(&mut self, now: Nanos, job: Job, status: u8, out: &mut Vec<Action>) {
        // `villein lock` passes on the status of its command, even if the guard has stopped that.
        let passes_status_on = !self.wishes.serves && !self.wishes.is_duty;
        if job == Job::Main && passes_status_on {
            self.history.exit_status = Some(status);
        }
        match (job, self.phase.step()) {
            (Job::Check, _) if status == 0 => self.on_checked(now, Ok(()), out),
            (Job::Check, _) => self.on_checked(now, Err(CheckFailure::Status(status)), out),
            (Job::Stop, _) => self.on_stop_exited(now, status),
            (Job::Fence, Some(Step::Fencing)) if status == 0 => self.complete_step(now, Step::Fenced, out),
            (Job::Main, Some(Step::Started(work))) if work.command == Command::Running => {
                self.on_command_exited(now, work, status, out);
            }
            (_, Some(Step::Fencing | Step::Started(Work { command: Command::Running, .. }))) => {
                self.on_start_failed(now, job, status, out);
            }
            // The guard has stopped the command itself.
            _ => {}
        }
    }

    fn on_command_exited(&mut self, now: Nanos, work: Work, status: u8, out: &mut Vec<Action>) {
        if self.wishes.serves && status == 0 {
            self.outlast_command(work, Command::Serving);
        } else if self.wishes.serves {
            self.on_start_failed(now, Job::Main, status, out);
        } else if self.wishes.is_duty {
            self.on_run_exited(now, work, status, out);
        } else {
            self.on_job_exited(status);
            // A shell does not wait for `>(gzip >backup.gz)`, so a signal now would truncate the job's output.
            self.checks.cancel(out);
            self.outlast_command(
                work,
                Command::Exited { status, until: now.saturating_add(self.settings.grace) },
            );
        }
    }

    /// Stops what a command has left running, once that has had its time.
    pub(super) fn poll_finish_deadline(&mut self, now: Nanos, out: &mut Vec<Action>) {
        if let Some(Command::Exited { status, until }) = self.phase.command()
            && now >= until
        {
            self.begin_stopping(NextStep::Exit(status), out);
        }
    }

    /// Warns that the job may be incomplete. Its exit status does not show that, so even `-quiet` prints this.
    pub(super) fn warn_of_leftovers(&mut self) {
        self.log.print(format!(
            "Stopping processes that the command left running, so its output may be incomplete. \
             They get the grace period (now {}), unless a signal arrives or the lease is lost; make the command wait for them.",
            duration_text(self.settings.grace)
        ));
    }

    /// `-fence` or `-start` has failed.
    fn on_start_failed(&mut self, now: Nanos, job: Job, status: u8, out: &mut Vec<Action>) {
        let name = self.job_name(job);
        self.log.print(format!("The {name} command failed with status {status}."));
        let why = format!("its {name} command failed with status {status}");
        let backoff = self.record_failure(now, why.clone());
        self.history.release_reason = Some(why);
        let next = if job == Job::Main { NextStep::Retry(backoff) } else { self.retry_or_exit(backoff) };
        self.begin_stopping(next, out);
    }

    /// The `run` command of a duty has exited. The duty fails over, unless the command has probably started a daemon: that
    /// would then run on two hosts.
    fn on_run_exited(&mut self, now: Nanos, work: Work, status: u8, out: &mut Vec<Action>) {
        let run_time = now.saturating_sub(work.since);
        let has_detached = status == 0 && run_time < DETACH_TIME;
        if has_detached {
            self.history.has_detached = true;
            self.outlast_command(work, Command::Detached);
            self.log.print(
                "The 'run' command exited immediately with status 0. If it starts a daemon, use 'start' and 'stop'. \
                 This host keeps the lease, and runs the command again at the next reload.",
            );
            return;
        }
        let backoff = self.fail_work(now, format!("its command exited with status {status}"), out);
        self.log.print(format!(
            "The command exited with status {status} after {}. Requesting the lease again in {}.",
            duration_text(run_time),
            duration_text(backoff)
        ));
    }

    /// Gives up the lease because the work has failed. Returns the back-off, which grows only if it fails soon after its start.
    pub(super) fn fail_work(&mut self, now: Nanos, why: String, out: &mut Vec<Action>) -> Nanos {
        let has_passed_probation = now >= self.history.last_start + PROBATION;
        let backoff = if has_passed_probation { SECOND } else { self.record_failure(now, why.clone()) };
        self.history.release_reason = Some(why);
        self.begin_stopping(NextStep::Retry(backoff), out);
        backoff
    }

    /// The lease is requested again after this delay, unless the user does not want to wait.
    pub(super) fn retry_or_exit(&self, delay: Nanos) -> NextStep {
        if self.wishes.waits { NextStep::Retry(delay) } else { NextStep::Exit(NOT_NOW) }
    }

    /// Maintains the addresses and routes, starts the command once they are there, and gives up if they cannot be added.
    pub(super) fn poll_addresses(&mut self, now: Nanos, out: &mut Vec<Action>) {
        self.addresses.poll(now, &mut self.requests);
        if let Some(warning) = self.addresses.take_warning() {
            self.log.print(warning);
        }
        let is_placing = matches!(self.phase.step(), Some(Step::Placing { .. }));
        if is_placing && self.addresses.is_complete() {
            self.start_work(now, out);
        }
        if !self.phase.is_active() {
            return;
        }
        let why = match self.addresses.failure(now) {
            Some(failure) => failure.to_owned(),
            None if now >= self.placing_deadline() => {
                "its lease is too short for addresses; set lease_time to at least 3s".to_owned()
            }
            None => return,
        };
        self.log.print(format!("Giving up the lease: {why}"));
        self.fail_work(now, why, out);
    }

    /// Time at which the guard stops waiting for its addresses.
    pub(super) fn placing_deadline(&self) -> Nanos {
        match self.phase.step() {
            Some(Step::Placing { since }) => since + PLACING_TIMEOUT,
            _ => Nanos::MAX,
        }
    }
}
