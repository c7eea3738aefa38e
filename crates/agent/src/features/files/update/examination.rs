//! Finds out whether a program runs, and whether it runs its present files, without reloading it.
//!
//! Between reloads the processes show only that a program runs, or that a leftover one still does. Invariant: a doubt ends only
//! with as many right answers as a reload needs, and a single wrong answer begins none about a program that ran.

use super::answers::Questions;
use super::evidence::{Doubt, Evidence};
use super::program::{Presence, Program};
use super::steps::{Event, Step};
use crate::limits::{LOADED_OVERLAP, LOADED_STREAK};
use villein_core::time::Instant;
use villein_model::io::processes::{Gap, Observation};

#[derive(Debug)]
pub(super) struct Examination {
    questions: Questions,
    /// Whether its evidence is reported, so that an answer which would change the last one is asked for again.
    is_thorough: bool,
    began: Instant,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Observing,
    Asking { presence: Presence, right: u32, wrong: u32 },
    Pausing { presence: Presence, wrong: u32 },
}

impl Examination {
    pub(super) fn new(questions: Questions, is_thorough: bool, now: Instant) -> Examination {
        Examination { questions, is_thorough, began: now, stage: Stage::Observing }
    }

    pub(super) fn step(&self) -> Step<'_> {
        match self.stage {
            Stage::Observing => Step::Observe,
            Stage::Asking { .. } => Step::Ask(self.questions.source()),
            Stage::Pausing { .. } => Step::Pause(LOADED_OVERLAP / 4),
        }
    }

    /// Returns the evidence when it has ended.
    pub(super) fn handle(&mut self, now: Instant, event: Event, program: &mut Program) -> Option<Evidence> {
        match (&self.stage, event) {
            (Stage::Observing, Event::Observed(observation)) => self.on_observed(&observation, program),
            (&Stage::Asking { presence, right, wrong }, Event::Answered(reply)) => {
                match self.questions.on_reply(reply, now, program)?.doubt() {
                    None => self.on_right(presence, right + 1, wrong, program),
                    Some(doubt) => self.on_wrong(doubt, (presence, wrong + 1), now, program),
                }
            }
            (&Stage::Pausing { presence, wrong }, Event::Elapsed) => {
                self.stage = Stage::Asking { presence, right: 0, wrong };
                None
            }
            (stage, event) => unreachable!("{event:?} is no result of {stage:?}"),
        }
    }

    fn on_observed(&mut self, observation: &Observation, program: &mut Program) -> Option<Evidence> {
        program.answering.clear();
        let presence = program.presence(observation);
        let mut workers = observation.readers.iter().flat_map(|reader| &reader.workers);
        if workers.any(|worker| worker.accepts && program.leftovers.contains(&worker.id)) {
            return Some(Evidence::Unknown(Doubt::Leftover));
        }

        if !self.questions.is_empty() {
            self.stage = Stage::Asking { presence, right: 0, wrong: 0 };
            return None;
        }

        let is_undecided = observation.gap == Some(Gap::Unanswered)
            || observation.readers.iter().any(|reader| reader.is_busy);
        Some(match program.evidence() {
            Some((_, last)) if is_undecided && last.is_mismatch() => last.clone(),
            _ if presence == Presence::Gone => Evidence::Stopped,
            _ => Evidence::Loaded,
        })
    }

    fn on_right(
        &mut self,
        presence: Presence,
        right: u32,
        wrong: u32,
        program: &Program,
    ) -> Option<Evidence> {
        // Two processes on one port each give every other answer.
        let needed = match program.mismatch() {
            Some(_) if self.is_thorough => 3 * LOADED_STREAK,
            _ if wrong > 0 => LOADED_STREAK,
            _ => 1,
        };
        self.stage = Stage::Asking { presence, right, wrong };
        (right >= needed).then_some(Evidence::Loaded)
    }

    fn on_wrong(
        &mut self,
        doubt: Doubt,
        (presence, wrong): (Presence, u32),
        now: Instant,
        program: &mut Program,
    ) -> Option<Evidence> {
        if matches!(doubt, Doubt::Refused(_)) && program.answering.is_empty() {
            let is_stopped = match presence {
                Presence::Running => false,
                Presence::Gone => true,
                Presence::Hidden => !program.is_serving,
            };
            if is_stopped {
                return Some(Evidence::Stopped);
            }
        }

        // Drains are confirmed for a stopped program, so that must end with the first answer that it has started with another file.
        let was_gone = program.evidence().is_some_and(|(_, evidence)| evidence.is_gone());
        if self.is_thorough && was_gone && matches!(doubt, Doubt::Outdated(_)) {
            program.record(Evidence::Unknown(doubt.clone()), now);
        }

        // Somebody else may be reloading it, and a single timeout may be a pause of the whole host.
        let is_early = wrong < 2 || now.since(self.began) < LOADED_OVERLAP;
        if self.is_thorough && is_early && program.mismatch().is_none() {
            self.stage = Stage::Pausing { presence, wrong };
            return None;
        }

        // The answers of two processes alternate, and the diagnosis must not.
        let is_leftover = program.mismatch() == Some(&Evidence::Unknown(Doubt::Leftover))
            && matches!(doubt, Doubt::Outdated(_))
            && program.leftovers.is_empty()
            && presence == Presence::Hidden;
        Some(Evidence::Unknown(if is_leftover { Doubt::Leftover } else { doubt }))
    }
}
