//! Decides how a guard reacts to the agent's lease records, and to losing its agent.
//!
//! Invariant: a lease is extended only by a record with the same fencing token.

use super::phase::{Command, NextStep, Phase};
use super::state::GuardState;
use super::{Action, LOST, NOT_NOW, SECOND};
use villein_config::guard::Nanos;
use villein_core::text::Text;
use villein_rpc::request::Ability;
use villein_rpc::response::{Held, LeaseRecord};

impl GuardState {
    /// Keeps the lease of a dead guard until everything that ran under it has stopped. Nothing starts under it.
    pub(super) fn on_inherited(&mut self, now: Nanos, held: Held, out: &mut Vec<Action>) {
        let is_clearing = matches!(self.phase, Phase::Clearing { .. });
        if !is_clearing || now >= held.until {
            return;
        }
        self.phase.set_lease(held);
        self.agent.open_request();
        if self.agent.is_connected() {
            out.push(Action::Resume);
        }
    }

    pub(super) fn on_record(&mut self, now: Nanos, record: LeaseRecord, out: &mut Vec<Action>) {
        match record {
            LeaseRecord::Held(held) => self.on_granted(now, held, out),
            LeaseRecord::Waiting(why) => self.on_waiting(&why),
            LeaseRecord::Taken { waits: true, .. } if self.wishes.is_quiet => {}
            LeaseRecord::Taken { waits: true, why } => self.on_waiting(&why),
            LeaseRecord::Taken { waits: false, why } => self.on_refused(&why, self.wishes.is_quiet, out),
            LeaseRecord::Refused(why) => self.on_refused(&why, false, out),
            LeaseRecord::End(why) => self.on_revoked(now, &why, out),
            LeaseRecord::Quit(why) => {
                if self.phase.is_requesting() {
                    self.log.print(format!("Cannot acquire the lease: {why}"));
                } else {
                    self.on_revoked(now, &why, out);
                }
                self.shut_down(now, LOST, out);
            }
            LeaseRecord::Ended => self.on_operator_override(now, out),
        }
    }

    /// The lease was granted or extended.
    fn on_granted(&mut self, now: Nanos, held: Held, out: &mut Vec<Action>) {
        let has_new_token = self.held().is_some_and(|lease| lease.number != held.number);
        if has_new_token {
            // Another host may have held the lease in between, so the new one does not cover the old work. It is released
            // unused when that has stopped.
            if self.phase.is_active() {
                self.log.print("The lease was lost, and reacquired with a new fencing token.");
                self.lose_lease(out);
            }
            return;
        }
        if self.agent.has_open_request() {
            self.agent.on_granted();
            if self.addresses.is_holding() {
                self.addresses.hold(held.until);
            }
            self.phase.set_lease(held);
            self.take_next_step(now, out);
        }
        if let Phase::Requesting { lease: Some(lease), .. } = &self.phase
            && self.has_time_left(now)
        {
            self.activate(lease.clone(), out);
        }
    }

    fn on_waiting(&mut self, why: &Text) {
        let Phase::Requesting { logged_reason, .. } = &mut self.phase else { return };
        let why = why.to_string();
        if *logged_reason != why {
            self.log.print(format!("Waiting for the lease: {why}"));
            *logged_reason = why;
        }
    }

    fn on_refused(&mut self, why: &Text, is_quiet: bool, out: &mut Vec<Action>) {
        self.agent.forget_request();
        if self.phase.is_active() {
            self.log.print(format!("Giving up the lease: {why}"));
            self.lose_lease(out);
        } else if self.phase.is_requesting() {
            if !is_quiet {
                self.log.print(format!("Cannot acquire the lease: {why}"));
            }
            let next = if self.wishes.is_duty {
                NextStep::Retry(self.candidacy.record_refusal(why.to_string()))
            } else if self.wishes.waits {
                NextStep::Exit(LOST)
            } else {
                NextStep::Exit(NOT_NOW)
            };
            self.begin_stopping(next, out);
        }
    }

    /// The agent demands that the work stops and the lease is released.
    fn on_revoked(&mut self, now: Nanos, why: &Text, out: &mut Vec<Action>) {
        let awaited_reason = self.log.end_wait_for_reason();
        if awaited_reason || self.phase.is_active() {
            self.log.print(format!("Giving up the lease: {why}"));
        }
        match self.phase {
            Phase::Active { .. } => {
                self.history.release_reason = self.preemption_reason();
                self.lose_lease(out);
            }
            Phase::Lingering { next, .. } => self.release(now, next, out),
            Phase::Requesting { .. } => {
                self.log.print(format!("The lease ended before anything was started: {why}"));
                self.begin_stopping(self.retry_or_exit(SECOND), out);
            }
            _ => {}
        }
    }

    /// An operator confirms that nothing runs any more.
    fn on_operator_override(&mut self, now: Nanos, out: &mut Vec<Action>) {
        match self.phase.work() {
            Some(work) if work.command == Command::Detached => {
                self.waive_stop(work);
                self.begin_stopping(NextStep::Retry(SECOND), out);
            }
            // The guard has not reported this work as stuck, so the operator cannot have meant it.
            Some(_) => {}
            None => self.override_stopping(now, out),
        }
    }

    /// The agent confirms the release.
    pub(super) fn on_released(&mut self, now: Nanos, out: &mut Vec<Action>) {
        let Phase::Releasing { next, .. } = self.phase else { return };
        self.agent.withdraw_request();
        self.finish_release(now, next, out);
    }

    /// `may_outlive` says whether the work may continue without an agent. The next one is then asked to extend the lease.
    pub(super) fn on_agent_lost(
        &mut self,
        now: Nanos,
        why: String,
        may_outlive: bool,
        out: &mut Vec<Action>,
    ) {
        self.agent.on_lost(now);
        match self.phase {
            Phase::New | Phase::Clearing { .. } | Phase::Stopping(_) | Phase::Exited { .. } => {}
            Phase::Active { .. } | Phase::Lingering { .. } if may_outlive => {}
            Phase::Active { .. } => {
                self.log.print(why);
                self.shut_down(now, LOST, out);
            }
            // A release would cut `-at-least` short.
            Phase::Lingering { .. } => self.abandon_lease(out),
            Phase::Releasing { next, .. } => self.finish_release(now, next, out),
            Phase::Standby { .. } | Phase::Requesting { .. } => {
                if self.wishes.is_duty {
                    // The next agent starts its own guard.
                    self.shut_down(now, LOST, out);
                } else if self.wishes.waits {
                    self.log.print(format!("{why} Waiting for the agent to come back."));
                    self.wait_for_agent(now, out);
                } else {
                    self.log.print(why);
                    self.shut_down(now, LOST, out);
                }
            }
        }
    }

    pub(super) fn on_connected(&mut self, now: Nanos, out: &mut Vec<Action>) {
        // An expired lease cannot be resumed, because another host may have held it since.
        let has_valid_lease = self.held().is_some_and(|lease| now < lease.until);
        let resumes = self.agent.has_open_request() && has_valid_lease;
        self.agent.on_connected(resumes);
        if resumes {
            out.push(Action::Resume);
        }
        // The new agent learns of a duty's guard from its first report.
        if self.wishes.is_duty {
            out.push(Action::State(Ability::Able, String::new()));
        }
    }
}
