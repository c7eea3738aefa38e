//! How a guard reacts to the agent's lease records, and to losing its agent.

use super::state::{GuardState, NextStep, Phase};
use super::{Action, LOST, NOT_NOW, Nanos, SECOND};
use villein_core::text::Text;
use villein_rpc::request::Ability;
use villein_rpc::response::{Held, LeaseRecord};

impl GuardState {
    /// Keeps the lease of a dead guard until everything that ran under it has ended. Nothing starts under it.
    pub(super) fn on_inherited(&mut self, now: Nanos, held: Held, out: &mut Vec<Action>) {
        if matches!(self.phase, Phase::Clearing(_)) && now < held.until {
            (self.held, self.is_asked) = (Some(held), true);
            if self.alone_since.is_none() {
                out.push(Action::Resume);
            }
        }
    }

    pub(super) fn on_held(&mut self, now: Nanos, held: Held, out: &mut Vec<Action>) {
        let is_other = self.held.as_ref().is_some_and(|known| known.number != held.number);
        if is_other {
            if self.is_held() {
                self.print("The lease was lost, and reacquired with a new fencing token.");
                self.lose(out);
            }
            // It is given back, unused, when what ran under the one before has ended.
            return;
        }
        if self.is_asked {
            self.is_known = true;
            if self.addresses.is_holding() {
                self.addresses.hold(held.until);
            }
            self.held = Some(held);
        }
        if self.phase == Phase::Asking && self.has_time(now) {
            self.phase = Phase::Preparing;
            self.is_prepared = true;
            out.push(Action::Prepare);
        }
    }

    pub(super) fn on_record(&mut self, now: Nanos, record: LeaseRecord, out: &mut Vec<Action>) {
        match record {
            LeaseRecord::Held(_) => {}
            LeaseRecord::Waiting(why) => self.on_waiting(&why),
            LeaseRecord::Taken { waits: true, why } if !self.wishes.is_quiet => self.on_waiting(&why),
            LeaseRecord::Taken { waits: true, .. } => {}
            LeaseRecord::Taken { waits: false, why } => {
                self.on_refused(&why, self.wishes.is_quiet, out);
            }
            LeaseRecord::Refused(why) => self.on_refused(&why, false, out),
            LeaseRecord::End(why) => self.on_end(now, &why, out),
            LeaseRecord::Quit(why) => {
                if self.phase == Phase::Asking {
                    self.print(format!("Cannot acquire the lease: {why}"));
                } else {
                    self.on_end(now, &why, out);
                }
                self.on_stop_requested(now, LOST, out);
            }
            LeaseRecord::Ended => self.on_all_ended(now, out),
        }
    }

    fn on_waiting(&mut self, why: &Text) {
        let why = why.to_string();
        if self.phase == Phase::Asking && self.logged_reason != why {
            self.print(format!("Waiting for the lease: {why}"));
            self.logged_reason = why;
        }
    }

    fn on_refused(&mut self, why: &Text, is_quiet: bool, out: &mut Vec<Action>) {
        (self.is_asked, self.is_known) = (false, false);
        if self.is_held() {
            self.print(format!("Giving up the lease: {why}"));
            self.lose(out);
        } else if self.phase == Phase::Asking {
            if !is_quiet {
                self.print(format!("Cannot acquire the lease: {why}"));
            }
            let then = match (self.wishes.is_duty, self.wishes.waits) {
                (true, _) => NextStep::Again(self.record.fail(why.to_string())),
                (false, true) => NextStep::Exit(LOST),
                (false, false) => NextStep::Exit(NOT_NOW),
            };
            self.end(then, out);
        }
    }

    fn on_end(&mut self, now: Nanos, why: &Text, out: &mut Vec<Action>) {
        if self.unexplained.take().is_some() || self.is_held() {
            self.print(format!("Giving up the lease: {why}"));
        }
        match self.phase {
            _ if self.is_held() => {
                self.release_reason = self.weakness();
                self.lose(out);
            }
            Phase::Keeping(_, then) => self.release(now, then, out),
            Phase::Asking => {
                self.print(format!("The lease ended before anything was started: {why}"));
                let then = self.again_or(SECOND);
                self.end(then, out);
            }
            _ => {}
        }
    }

    /// An operator says that nothing runs any more.
    fn on_all_ended(&mut self, now: Nanos, out: &mut Vec<Action>) {
        self.has_run = false;
        match self.phase {
            Phase::Idle => self.end(NextStep::Again(SECOND), out),
            Phase::Ending(_) => {
                self.ending.forgive(out);
                if self.addresses.failure(now).is_some() && !self.addresses.is_holding() {
                    self.addresses.mark_removed();
                }
                // What cannot be killed stays, but nobody waits for it.
                self.is_busy &= !self.ending.is_stuck(now);
            }
            _ => {}
        }
    }

    /// `outlives` says whether the work may go on without an agent. Then the next one is asked to extend the lease.
    pub(super) fn on_gone(&mut self, now: Nanos, why: String, outlives: bool, out: &mut Vec<Action>) {
        self.alone_since = Some(now);
        match self.phase {
            Phase::Over | Phase::Clearing(_) | Phase::Ending(_) => {}
            Phase::Returning(_, then) => self.finish(now, then, out),
            // The lease runs out, which is what the user wants.
            Phase::Keeping(..) if !outlives => self.exit(LOST, out),
            Phase::Keeping(..) => {}
            _ if self.is_held() && outlives => {}
            // The next agent starts a guard of its own.
            _ if self.wishes.is_duty && !self.is_held() => self.on_stop_requested(now, LOST, out),
            _ if self.is_held() || !self.wishes.waits => {
                self.print(why);
                self.on_stop_requested(now, LOST, out);
            }
            _ => {
                self.print(format!("{why} Waiting for the agent to come back."));
                self.is_asked = false;
                self.phase = Phase::Resting(now);
            }
        }
    }

    pub(super) fn on_connected(&mut self, now: Nanos, out: &mut Vec<Action>) {
        self.alone_since = None;
        self.is_known = false;
        if self.is_asked && self.held.as_ref().is_some_and(|held| now < held.until) {
            out.push(Action::Resume);
        } else {
            self.is_asked = false;
        }
        // The new agent knows nothing of this guard.
        self.state = (Ability::Able, String::new());
        if self.wishes.is_duty {
            out.push(Action::State(Ability::Able, String::new()));
        }
    }

    /// Gives the lease back, under which nothing runs any more.
    pub(super) fn release(&mut self, now: Nanos, then: NextStep, out: &mut Vec<Action>) {
        if self.is_asked && self.alone_since.is_none() {
            self.phase = Phase::Returning(now, then);
            out.push(Action::GiveBack);
        } else {
            self.finish(now, then, out);
        }
    }

    /// Ends the story of a lease. If no agent has told the voters that it is free, the guard does.
    pub(super) fn finish(&mut self, now: Nanos, then: NextStep, out: &mut Vec<Action>) {
        if let Some(held) = self.held.take()
            && (self.is_asked || !self.is_known)
            && now < held.until
        {
            out.push(Action::Farewell(held.farewell));
        }
        self.is_asked = false;
        match then {
            NextStep::Again(_) if self.wishes.is_duty && self.alone_since.is_some() => self.exit(LOST, out),
            NextStep::Again(pause) => self.phase = Phase::Resting(now + pause),
            NextStep::Exit(status) => self.exit(self.status.unwrap_or(status), out),
        }
    }

    pub(super) fn exit(&mut self, status: u8, out: &mut Vec<Action>) {
        if self.unexplained.is_some() {
            self.explain();
        }
        self.phase = Phase::Over;
        out.push(Action::Exit(status));
    }

    /// Says that a lease was not extended, because nobody has said why.
    pub(super) fn explain(&mut self) {
        self.unexplained = None;
        self.print(match self.alone_since {
            Some(_) => "The local agent exited, and no new agent renewed the lease in time.",
            None => "The lease was not renewed in time.",
        });
    }
}
