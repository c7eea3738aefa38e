//! One update of the files that share a `reload`. A program loads all its files together, so they are confirmed as one.
//!
//! ```text
//!  Preparing ──► a preview ends here
//!      │ read, render and check each file; one that fails keeps its contents
//!      │ ◄──► Installing: a new file of a mirrored directory, which the checks of later files may need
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
pub(crate) use self::steps::{Part, Standing};

use self::batch::{Batch, Cause, Write, Written};
use self::confirmation::{Conclusion, Confirmation};
use self::examination::Examination;
use self::preparation::{Preparation, Prepared};
use std::collections::VecDeque;
use std::path::Path;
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
enum State {
    Preparing(Preparation),
    /// It writes the last file of the batch. The targets are those that are not prepared yet.
    Installing(Batch, VecDeque<Target>, Write),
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
            State::Installing(batch, _, write) => batch.files[batch.files.len() - 1].step(write),
            State::Writing(batch, at, write) => batch.files[*at].step(write),
            State::Restoring(batch, _, at) | State::Reinstating(batch, _, at) => {
                batch.files[*at].step(&Write::Replace)
            }
            State::Cleaning(batch, at) => batch.files[*at].step(&Write::RemoveBackup),
        }
    }

    /// While it waits for contents: the files before that one, each with what it holds.
    pub(super) fn prepared(&self) -> impl Iterator<Item = (&Path, Standing, Option<&[u8]>)> {
        let State::Preparing(preparation) = &*self.0 else { unreachable!("the update waits for contents") };
        preparation.prepared()
    }

    /// While it runs `reload`: the files that it has given their contents, each with those.
    pub(super) fn written(&self) -> impl Iterator<Item = (&Path, &[u8])> {
        let (State::Repairing(batch, _) | State::Loading(batch, _) | State::Reverting(batch, ..)) = &*self.0
        else {
            unreachable!("the update runs its command")
        };
        batch.written()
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
            State::Preparing(preparation) => on_prepared(preparation.handle(event, program), now),
            State::Installing(mut batch, waiting, write) => {
                match batch.on_written(batch.files.len() - 1, write, event) {
                    Written::Next(write) => go_on(State::Installing(batch, waiting, write)),
                    Written::Done => on_prepared(Preparation::resume(batch, waiting), now),
                    Written::Conflict => go_on(State::Preparing(batch.prepare_again(waiting))),
                }
            }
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
                Written::Done => write_next(batch, now),
                // The backups make the update resumable, so the files that were already replaced lose nothing.
                Written::Conflict => go_on(State::Preparing(batch.prepare_again(VecDeque::new()))),
            },
            State::Loading(batch, mut confirmation) => match confirmation.handle(now, event, program) {
                None => go_on(State::Loading(batch, confirmation)),
                Some(conclusion) => on_loaded(batch, conclusion, now, program),
            },
            State::Restoring(mut batch, cause, at) => {
                batch.files[at].on_swapped(event, &cause, "the previous file could not be restored");
                restore_next(batch, cause, now)
            }
            State::Reverting(batch, cause, mut confirmation) => {
                match confirmation.handle(now, event, program) {
                    None => go_on(State::Reverting(batch, cause, confirmation)),
                    Some(conclusion) => on_reverted(batch, cause, conclusion, now, program),
                }
            }
            State::Reinstating(mut batch, cause, at) => {
                batch.files[at].on_swapped(event, &cause, "the new file could not be kept");
                reinstate_next(batch, cause, now)
            }
            State::Rechecking(batch, cause, mut examination) => {
                match examination.handle(now, event, program) {
                    None => go_on(State::Rechecking(batch, cause, examination)),
                    Some(evidence) => on_rechecked(batch, &cause, evidence, now, program),
                }
            }
            State::Cleaning(mut batch, at) => {
                batch.files[at].on_cleaned(&event);
                clean_next(batch)
            }
        }
    }
}

fn go_on(state: State) -> Decision {
    Decision::Continue(Update(state.into()))
}

fn on_prepared(prepared: Prepared, now: Instant) -> Decision {
    match prepared {
        Prepared::Partly(preparation) => go_on(State::Preparing(preparation)),
        Prepared::Interrupted(batch, waiting) => {
            let write = batch.first_write(batch.files.len() - 1);
            go_on(State::Installing(batch, waiting, write))
        }
        Prepared::All(batch) => examine(batch, now),
    }
}

fn examine(mut batch: Batch, now: Instant) -> Decision {
    batch.keep_listed();
    if batch.task.purpose == Purpose::Preview {
        return Decision::End(batch.into_outcome());
    }
    if !batch.has_program() {
        return write_next(batch, now);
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
        Evidence::Unknown(Doubt::Leftover) => false,
        Evidence::Unknown(_) => may_repair || batch.task.purpose != Purpose::Look,
        _ => true,
    };

    if batch.has_new_contents() || batch.has_backups() && is_reload_useful {
        program.is_repaired |= may_repair;
        batch.stamp(program);
        return write_next(batch, now);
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

fn write_next(mut batch: Batch, now: Instant) -> Decision {
    batch.keep_listed();
    if let Some(at) = batch.next_to_write() {
        let write = batch.first_write(at);
        return go_on(State::Writing(batch, at, write));
    }
    if !batch.has_program() || !batch.has_unloaded() {
        return clean_next(batch);
    }
    let confirmation = batch.confirmation(now);
    go_on(State::Loading(batch, confirmation))
}

fn on_loaded(mut batch: Batch, conclusion: Conclusion, now: Instant, program: &mut Program) -> Decision {
    if let Some(cause) = batch.cause_of(&conclusion) {
        batch.plan_restoration(program);
        return restore_next(batch, cause, now);
    }

    batch.succeed();
    let is_known = !matches!(conclusion.evidence, Evidence::Unknown(_));
    program.record(conclusion.evidence, now);
    if is_known { clean_next(batch) } else { Decision::End(batch.into_outcome()) }
}

fn restore_next(mut batch: Batch, cause: Cause, now: Instant) -> Decision {
    if let Some(at) = batch.next_to_swap(&cause) {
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
        return reinstate_next(batch, cause, now);
    }

    batch.fail_as_restored(&cause, conclusion.failure.is_some());
    let is_known = match conclusion.evidence {
        Evidence::Loaded => conclusion.failure.is_none(),
        Evidence::Stopped => true,
        Evidence::Rejected | Evidence::Died | Evidence::Unknown(_) => false,
    };
    program.record(conclusion.evidence, now);
    if is_known { clean_next(batch) } else { Decision::End(batch.into_outcome()) }
}

fn reinstate_next(mut batch: Batch, cause: Cause, now: Instant) -> Decision {
    if let Some(at) = batch.next_to_swap(&cause) {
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
        return clean_next(batch);
    }
    batch.fail_as_kept(cause);
    Decision::End(batch.into_outcome())
}

fn clean_next(batch: Batch) -> Decision {
    match batch.next_to_clean() {
        Some(at) => go_on(State::Cleaning(batch, at)),
        None => Decision::End(batch.into_outcome()),
    }
}

#[cfg(test)]
mod tests;
