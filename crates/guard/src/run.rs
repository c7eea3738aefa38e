//! What the guard of a scheduled job does beyond that of `villein lock`: it has its run claimed, limits its time, and reports
//! its outcome. The agent does all that concerns the store.
//!
//! Invariant: the command starts only after the agent has confirmed the claim.

use super::log::duration_text;
use super::phase::{Command, NextStep, Phase, Step};
use super::state::GuardState;
use super::{Action, NOT_NOW, SECOND};
use villein_config::guard::Nanos;
use villein_config::guard::protocol::{RunOrder, RunReport, RunStage};
use villein_model::jobs::Outcome;

/// Time in which the agent must answer a claim. If it cannot use the store, the lease must go to a host that can.
const CLAIM_TIMEOUT: Nanos = 30 * SECOND;

/// Time for which the lease is kept until the outcome is stored. The next holder would otherwise take the run for lost.
const REPORT_TIMEOUT: Nanos = 30 * SECOND;

/// Exit status after the time limit, as of timeout(1).
const TIMED_OUT: u8 = 124;

/// The one run of a guard.
#[derive(Clone, Debug, Default)]
pub(super) struct Run {
    /// What each agent is told; `None` until the guard has its lease.
    pub(super) report: Option<RunReport>,
    /// Set if the command has exited by itself, or has reached its time limit.
    outcome: Option<Outcome>,
}

impl GuardState {
    pub(super) fn claim_run(&mut self, now: Nanos) {
        let lease = self.held().expect("a run is claimed under a lease").number;
        self.set_step(Step::Claiming { since: now });
        self.run.report = Some(RunReport { lease, stage: RunStage::Claiming });
    }

    pub(super) fn on_run_order(&mut self, now: Nanos, order: RunOrder, out: &mut Vec<Action>) {
        let is_claiming = matches!(self.phase.step(), Some(Step::Claiming { .. }));
        match (order, &self.phase) {
            (RunOrder::Start, _) if is_claiming => {
                self.run.report.as_mut().expect("a claim is reported").stage = RunStage::Running;
                self.complete_step(now, Step::Claimed, out);
            }
            (RunOrder::Skip, _) if is_claiming => {
                self.run.report = None;
                self.shut_down(now, NOT_NOW, out);
            }
            (RunOrder::Stored, &Phase::Lingering { next, .. }) => self.release(now, next, out),
            // The guard has moved on since its report.
            _ => {}
        }
    }

    /// The end of the wait for the claim, or of the command's time.
    pub(super) fn run_deadline(&self) -> Nanos {
        match (self.phase.step(), self.wishes.timeout) {
            (Some(Step::Claiming { since }), _) => since + CLAIM_TIMEOUT,
            (Some(Step::Started(work)), Some(timeout)) if work.command == Command::Running => {
                work.since.saturating_add(timeout)
            }
            _ => Nanos::MAX,
        }
    }

    pub(super) fn poll_run_deadline(&mut self, now: Nanos, out: &mut Vec<Action>) {
        if now < self.run_deadline() {
            return;
        }
        if let Some(work) = self.phase.work() {
            self.log.print(format!(
                "The job has reached its timeout. Stopping it after {}.",
                duration_text(now - work.since)
            ));
            self.run.outcome = Some(Outcome::TimedOut);
            self.begin_stopping(NextStep::Exit(TIMED_OUT), out);
        } else {
            self.log.print("The store has not confirmed the claim. The job was not started.");
            self.begin_stopping(NextStep::Exit(NOT_NOW), out);
        }
    }

    /// The command has exited by itself.
    pub(super) fn on_job_exited(&mut self, status: u8) {
        self.run.outcome = Some(if status == 0 { Outcome::Succeeded } else { Outcome::Failed(status) });
    }

    /// Reports the outcome, now that nothing runs any more. Returns until when the lease is kept for that, if there was a claim.
    pub(super) fn end_run(&mut self, now: Nanos) -> Option<Nanos> {
        let stage = &mut self.run.report.as_mut()?.stage;
        let has_started = self.history.last_start > 0;
        let outcome = match self.run.outcome {
            // The processes that the command left were still at work.
            Some(Outcome::Succeeded) if self.history.is_cut_short => Outcome::Stopped,
            Some(outcome) => outcome,
            None if has_started => Outcome::Stopped,
            None => Outcome::Lost,
        };
        *stage = RunStage::Ended(outcome);
        Some(now + REPORT_TIMEOUT)
    }
}
