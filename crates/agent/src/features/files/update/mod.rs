//! One update of the files that share a `reload`. A program loads all its files together, so they are confirmed as one.
//!
//! ```text
//!  Preparing ──► a preview ends here
//!      │ read, render and check each file; one that fails keeps its contents
//!      ▼
//!  Examining ──► nothing to do: end          ──► it runs another revision: Repairing, end
//!      │ is the program running, and with which file?
//!      ▼
//!   Writing      back up and replace each file, all with one new revision
//!      ▼
//!   Loading ───► loaded or stopped: Cleaning, end
//!      │    └──► still loading, or running twice: end, and the reload stays due
//!      ▼ rejected, or `loaded` has not confirmed it
//!  Restoring     the previous contents, with a revision of their own
//!      ▼
//!  Reverting ──► they are loaded: Cleaning, end
//!      │ the program is stopped, or `reload` fails with them too, so the new files were not the cause
//!      ▼
//! Reinstating ─► Rechecking ──► still stopped: Cleaning, end
//! ```
//!
//! An update performs no I/O. Its driver does the present [`Step`], and returns the [`Event`] with the time. The agent and
//! `villein render` both drive it.
//!
//! Invariant: a file has a [backup](sidecars) from before it is replaced until its program has loaded what the file holds. So
//! however an update is interrupted, the next one knows that a reload is due, and what to restore.

mod answers;
mod batch;
mod confirmation;
mod evidence;
mod examination;
mod handover;
mod preparation;
mod program;
pub mod sidecars;
mod steps;

pub(crate) use self::evidence::{Abstention, Doubt, Evidence, ReloadFault};
pub(crate) use self::program::ProcessView;
pub use self::program::Program;
pub(super) use self::program::Revisions;
pub use self::steps::{
    Change, Event, Existing, FileOutcome, Outcome, Purpose, Rendered, Reply, Step, Target, Task, Trust,
    Wanted,
};

use self::batch::{Batch, Cause, Write, Written};
use self::confirmation::{Conclusion, Confirmation};
use self::examination::Examination;
use self::preparation::{Preparation, Prepared};
use villein_core::time::Instant;
use villein_model::io::processes::Observation;

/// An update that is under way.
#[derive(Debug)]
pub struct Update(Box<State>);

/// What follows from an event.
#[derive(Debug)]
pub enum Decision {
    /// The driver does the update's next step.
    Continue(Update),
    /// The update is over.
    End(Outcome),
}

/// A number is the place of the file that the present step is about.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "an update keeps it in a box")]
enum State {
    Preparing(Preparation),
    Examining(Batch, Examination),
    Repairing(Batch, Confirmation),
    Writing(Batch, usize, Write),
    Loading(Batch, Confirmation),
    Restoring(Batch, Cause, usize),
    Reverting(Batch, Cause, Confirmation),
    Reinstating(Batch, Cause, usize),
    Rechecking(Batch, Cause, Examination),
    Cleaning(Batch, usize),
}

impl Update {
    /// Begins an update.
    ///
    /// # Panics
    ///
    /// If there is no target.
    pub fn new(task: Task, targets: Vec<Target>) -> Update {
        Update(State::Preparing(Preparation::new(task, targets, 0)).into())
    }

    /// What the driver must do now.
    pub fn step(&self) -> Step<'_> {
        match &*self.0 {
            State::Preparing(preparation) => preparation.step(),
            State::Examining(_, examination) | State::Rechecking(_, _, examination) => examination.step(),
            State::Repairing(_, confirmation)
            | State::Loading(_, confirmation)
            | State::Reverting(_, _, confirmation) => confirmation.step(),
            State::Writing(batch, at, write) => batch.files[*at].step(write),
            State::Restoring(batch, _, at) | State::Reinstating(batch, _, at) => {
                batch.files[*at].step(&Write::Replace)
            }
            State::Cleaning(batch, at) => batch.files[*at].step(&Write::RemoveBackup),
        }
    }

    /// Whether it wants [observations](Update::observe) during the present step, because workers change while `reload` runs.
    pub(super) fn is_watching(&self) -> bool {
        match &*self.0 {
            State::Repairing(_, confirmation)
            | State::Loading(_, confirmation)
            | State::Reverting(_, _, confirmation) => confirmation.is_watching(),
            _ => false,
        }
    }

    /// Takes such an observation. It decides nothing until the command has ended.
    pub(super) fn observe(&mut self, now: Instant, observation: &Observation) {
        if let State::Repairing(_, confirmation)
        | State::Loading(_, confirmation)
        | State::Reverting(_, _, confirmation) = &mut *self.0
        {
            confirmation.observe(now, observation);
        }
    }

    /// Takes the result of the present step. `program` is what this and earlier updates have learnt about the program.
    ///
    /// # Panics
    ///
    /// If the event is no result of that step.
    pub fn handle(self, now: Instant, event: Event, program: &mut Program) -> Decision {
        match *self.0 {
            State::Preparing(preparation) => match preparation.handle(event, program) {
                Prepared::Partly(preparation) => go_on(State::Preparing(preparation)),
                Prepared::All(batch) => examine(batch, now),
            },
            State::Examining(batch, mut examination) => match examination.handle(now, event, program) {
                None => go_on(State::Examining(batch, examination)),
                Some(evidence) => on_examined(batch, evidence, now, program),
            },
            State::Repairing(batch, mut confirmation) => match confirmation.handle(now, event, program) {
                None => go_on(State::Repairing(batch, confirmation)),
                Some(conclusion) => {
                    program.record(conclusion.evidence, now);
                    Decision::End(batch.into_outcome())
                }
            },
            State::Writing(mut batch, at, write) => match batch.on_written(at, write, event) {
                Written::Next(write) => go_on(State::Writing(batch, at, write)),
                Written::Done => write_from(batch, at + 1, now),
                // The backups make the update resumable, so the files that were already replaced lose nothing.
                Written::Conflict => go_on(State::Preparing(batch.prepare_again())),
            },
            State::Loading(batch, mut confirmation) => match confirmation.handle(now, event, program) {
                None => go_on(State::Loading(batch, confirmation)),
                Some(conclusion) => on_loaded(batch, conclusion, now, program),
            },
            State::Restoring(mut batch, cause, at) => {
                batch.files[at].on_swapped(event, &cause, "the previous file could not be restored");
                restore_from(batch, cause, at + 1, now)
            }
            State::Reverting(batch, cause, mut confirmation) => {
                match confirmation.handle(now, event, program) {
                    None => go_on(State::Reverting(batch, cause, confirmation)),
                    Some(conclusion) => on_reverted(batch, cause, conclusion, now, program),
                }
            }
            State::Reinstating(mut batch, cause, at) => {
                batch.files[at].on_swapped(event, &cause, "the new file could not be kept");
                reinstate_from(batch, cause, at + 1, now)
            }
            State::Rechecking(batch, cause, mut examination) => {
                match examination.handle(now, event, program) {
                    None => go_on(State::Rechecking(batch, cause, examination)),
                    Some(evidence) => on_rechecked(batch, &cause, evidence, now, program),
                }
            }
            // A backup that stays only causes another reload.
            State::Cleaning(batch, at) => clean_from(batch, at + 1),
        }
    }
}

fn go_on(state: State) -> Decision {
    Decision::Continue(Update(state.into()))
}

fn examine(batch: Batch, now: Instant) -> Decision {
    if batch.task.purpose == Purpose::Preview {
        return Decision::End(batch.into_outcome());
    }
    if !batch.has_program() {
        return write_from(batch, 0, now);
    }

    // A reload follows new contents in any case, so one answer is enough.
    let examination = Examination::new(batch.questions(), !batch.has_new_contents(), now);
    go_on(State::Examining(batch, examination))
}

fn on_examined(mut batch: Batch, evidence: Evidence, now: Instant, program: &mut Program) -> Decision {
    if evidence == Evidence::Stopped && batch.task.purpose != Purpose::Request {
        batch.withhold_suspects();
    }

    let runs_other_file = matches!(evidence, Evidence::Unknown(Doubt::Outdated(_) | Doubt::Unexpected(_)));
    let may_repair = runs_other_file && batch.may_repair() && !program.is_repaired;
    let is_reload_useful = match &evidence {
        Evidence::Unknown(Doubt::Twice) => false,
        Evidence::Unknown(_) => may_repair || batch.task.purpose != Purpose::Look,
        _ => true,
    };

    if batch.has_new_contents() || batch.has_backups() && is_reload_useful {
        program.is_repaired |= may_repair;
        batch.stamp(program);
        return write_from(batch, 0, now);
    }
    if may_repair {
        program.is_repaired = true;
        batch.is_repair = true;
        let confirmation = batch.confirmation(now);
        return go_on(State::Repairing(batch, confirmation));
    }
    program.record(evidence, now);
    Decision::End(batch.into_outcome())
}

fn write_from(batch: Batch, from: usize, now: Instant) -> Decision {
    if let Some(at) = batch.next_to_write(from) {
        let write = batch.first_write(at);
        return go_on(State::Writing(batch, at, write));
    }
    if !batch.has_program() || !batch.has_unloaded() {
        return clean_from(batch, 0);
    }
    let confirmation = batch.confirmation(now);
    go_on(State::Loading(batch, confirmation))
}

fn on_loaded(mut batch: Batch, conclusion: Conclusion, now: Instant, program: &mut Program) -> Decision {
    if let Some(cause) = batch.cause_of(&conclusion) {
        batch.plan_restoration(program);
        return restore_from(batch, cause, 0, now);
    }

    batch.succeed();
    let is_known = !matches!(conclusion.evidence, Evidence::Unknown(_));
    program.record(conclusion.evidence, now);
    if is_known { clean_from(batch, 0) } else { Decision::End(batch.into_outcome()) }
}

fn restore_from(batch: Batch, cause: Cause, from: usize, now: Instant) -> Decision {
    if let Some(at) = batch.next_to_write(from) {
        return go_on(State::Restoring(batch, cause, at));
    }
    let confirmation = batch.confirmation(now);
    go_on(State::Reverting(batch, cause, confirmation))
}

fn on_reverted(
    mut batch: Batch,
    mut cause: Cause,
    conclusion: Conclusion,
    now: Instant,
    program: &mut Program,
) -> Decision {
    if cause.fault == ReloadFault::Command && conclusion.failure.is_some() {
        cause.fault = ReloadFault::FailsEitherWay;
    }
    if batch.may_reinstate(cause.fault, &conclusion.evidence) {
        batch.plan_reinstatement();
        return reinstate_from(batch, cause, 0, now);
    }

    batch.fail_as_restored(&cause, conclusion.failure.is_some());
    let is_known = match conclusion.evidence {
        Evidence::Loaded => conclusion.failure.is_none(),
        Evidence::Stopped => true,
        Evidence::Rejected | Evidence::Died | Evidence::Unknown(_) => false,
    };
    program.record(conclusion.evidence, now);
    if is_known { clean_from(batch, 0) } else { Decision::End(batch.into_outcome()) }
}

fn reinstate_from(batch: Batch, cause: Cause, from: usize, now: Instant) -> Decision {
    if let Some(at) = batch.next_to_write(from) {
        return go_on(State::Reinstating(batch, cause, at));
    }

    // The program may have started with the previous files in the meantime.
    let examination = Examination::new(batch.questions(), false, now);
    go_on(State::Rechecking(batch, cause, examination))
}

fn on_rechecked(
    mut batch: Batch,
    cause: &Cause,
    evidence: Evidence,
    now: Instant,
    program: &mut Program,
) -> Decision {
    let is_stopped = evidence == Evidence::Stopped;
    program.record(evidence, now);
    if is_stopped {
        batch.succeed();
        return clean_from(batch, 0);
    }
    batch.fail_as_kept(cause);
    Decision::End(batch.into_outcome())
}

fn clean_from(batch: Batch, from: usize) -> Decision {
    match batch.next_to_clean(from) {
        Some(at) => go_on(State::Cleaning(batch, at)),
        None => Decision::End(batch.into_outcome()),
    }
}

#[cfg(test)]
mod tests;
