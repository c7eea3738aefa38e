//! Reloads a program, and finds out what it has made of its files.
//!
//! With `loaded`, only the new revision confirms them. The processes then tell whether the program is stopped, still loading or
//! running twice, and so when a wrong answer is final. Without that key, the [processes](super::handover) decide alone. Where
//! there is neither, the command's success counts.
//!
//! Invariants: a timeout is never a rejection. After each run of the command, it ends within [`LOAD_WAIT`] and one question.

use super::answers::{Answer, Questions};
use super::evidence::{Abstention, Doubt, Evidence};
use super::examination::Examination;
use super::handover::{Handover, Progress};
use super::program::{Presence, Program};
use super::steps::{Event, Step};
use crate::limits::{LOAD_WAIT, LOADED_OVERLAP, LOADED_STREAK, OBSERVE_PAUSE};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::io::processes::{Gap, Observation};

/// Time after which a program that still answers with its old revision has probably rejected the new one.
const LOADED_LINGERING: Duration = Duration::from_secs(5);

/// The wait for a program that has not answered before, if the listener that `loaded` asks may be as new as the file.
const LOADED_NEW_LISTENER: Duration = Duration::from_secs(3);

/// Time after its last answer in which a program whose processes are hidden may still ignore the signal for the next reload.
const LOADED_BUSY: Duration = Duration::from_millis(500);

/// The longest pause between two questions during a wait.
const LOADED_PAUSE_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Confirmation {
    request: Request,
    /// The command may run a second time if the program has missed the first.
    may_repeat: bool,
    stage: Stage,
}

/// What is to be confirmed.
#[derive(Debug)]
pub(super) struct Request {
    /// `None` if something else reloads the program.
    pub(super) command: Option<Text>,
    pub(super) questions: Questions,
    /// Whether the listener that `loaded` asks may be as new as the files.
    pub(super) may_add_listener: bool,
    /// The size of the largest file.
    pub(super) bytes: usize,
}

#[derive(Debug)]
pub(super) struct Conclusion {
    /// Why the command has failed, if it has.
    pub(super) failure: Option<String>,
    pub(super) evidence: Evidence,
    /// Whether the processes have shown a load, whatever `loaded` says.
    pub(super) has_new_workers: bool,
}

#[derive(Debug)]
enum Stage {
    /// A load that began before the write starts workers with the old files, and HAProxy drops a signal meanwhile.
    AwaitingIdle {
        until: Instant,
        pause: Option<Duration>,
    },
    Running(Visibility),
    /// The command has failed, so the only question is whether the program runs.
    Failed(String, Examination),
    Evaluating(Evaluation),
}

/// What the agent sees of the processes during a reload.
#[derive(Debug)]
enum Visibility {
    Watching(Handover),
    Blind,
    /// It should have seen them, but the driver has not answered.
    Missed,
}

#[derive(Debug)]
struct Evaluation {
    visibility: Visibility,
    began: Instant,
    next: Poll,
    tally: Tally,
}

#[derive(Clone, Copy, Debug)]
enum Poll {
    Pause(Duration),
    Observe,
    Ask,
}

/// The answers to `loaded` since the command has ended.
#[derive(Debug, Default)]
struct Tally {
    /// Right answers in a row.
    streak: u32,
    /// Wrong answers that have followed a right one.
    relapses: u32,
    first_right: Option<Instant>,
    /// When it last answered with another revision.
    last_outdated: Option<Instant>,
}

/// What an answer or an observation leads to.
enum Verdict {
    Poll(Poll),
    Repeat(Doubt),
    Final(Evidence),
}

impl Confirmation {
    pub(super) fn new(request: Request, now: Instant) -> Confirmation {
        Confirmation { request, may_repeat: true, stage: Stage::awaiting_idle(now) }
    }

    pub(super) fn step(&self) -> Step<'_> {
        match &self.stage {
            Stage::AwaitingIdle { pause, .. } => pause.map_or(Step::Observe, Step::Pause),
            Stage::Running(_) => Step::Reload(self.request.command.as_deref().expect("there is a command")),
            Stage::Failed(_, examination) => examination.step(),
            Stage::Evaluating(evaluation) => match evaluation.next {
                Poll::Pause(time) => Step::Pause(time),
                Poll::Observe => Step::Observe,
                Poll::Ask => Step::Ask(self.request.questions.source()),
            },
        }
    }

    pub(super) fn is_watching(&self) -> bool {
        matches!(self.stage, Stage::Running(Visibility::Watching(_)))
    }

    pub(super) fn observe(&mut self, now: Instant, observation: &Observation) {
        if let Stage::Running(Visibility::Watching(handover)) = &mut self.stage {
            handover.observe(now, observation);
        }
    }

    /// Returns the conclusion when it has ended.
    pub(super) fn handle(&mut self, now: Instant, event: Event, program: &mut Program) -> Option<Conclusion> {
        match (&mut self.stage, event) {
            (Stage::AwaitingIdle { pause, .. }, Event::Elapsed) => {
                *pause = None;
                None
            }
            (&mut Stage::AwaitingIdle { until, .. }, Event::Observed(observation)) => {
                self.on_awaited(observation, until, now, program)
            }
            (Stage::Running(visibility), Event::Ran(Ok(()))) => {
                let visibility = std::mem::replace(visibility, Visibility::Blind);
                self.begin_evaluating(visibility, now, program)
            }
            (Stage::Running(_), Event::Ran(Err(why))) => {
                let questions = std::mem::take(&mut self.request.questions);
                self.stage = Stage::Failed(why, Examination::new(questions, false, now));
                None
            }
            (Stage::Failed(why, examination), event) => {
                let evidence = examination.handle(now, event, program)?;
                Some(Conclusion { failure: Some(std::mem::take(why)), evidence, has_new_workers: false })
            }
            (Stage::Evaluating(evaluation), event) => {
                let evidence = match evaluation.handle(now, event, &mut self.request, program) {
                    Verdict::Poll(next) => {
                        evaluation.next = next;
                        return None;
                    }
                    Verdict::Repeat(_) if self.may_repeat && self.request.command.is_some() => {
                        self.may_repeat = false;
                        self.stage = Stage::awaiting_idle(now);
                        return None;
                    }
                    Verdict::Repeat(Doubt::Outdated(_)) => {
                        evaluation.next = Poll::Pause(OBSERVE_PAUSE);
                        return None;
                    }
                    Verdict::Repeat(doubt) => Evidence::Unknown(doubt),
                    Verdict::Final(evidence) => evidence,
                };
                Some(evaluation.conclude(evidence, now, program))
            }
            (stage, event) => unreachable!("{event:?} is no result of {stage:?}"),
        }
    }

    fn on_awaited(
        &mut self,
        observation: Observation,
        until: Instant,
        now: Instant,
        program: &mut Program,
    ) -> Option<Conclusion> {
        let presence = program.presence(&observation);
        if self.request.command.is_none() {
            return self.begin_evaluating(Visibility::Blind, now, program);
        }

        let pause = match presence {
            Presence::Running => {
                observation.readers.iter().any(|reader| reader.is_busy).then_some(OBSERVE_PAUSE)
            }
            Presence::Gone => observation.is_starting.then_some(OBSERVE_PAUSE),
            // Its new workers answer a moment before the master takes signals again.
            Presence::Hidden => program.confirmed_at.take().map(|at| (at + LOADED_BUSY).since(now)),
        };
        if pause.is_some_and(|pause| !pause.is_zero()) {
            self.stage = Stage::AwaitingIdle { until, pause };
            let evidence = Evidence::Unknown(Doubt::Loading);
            return (until <= now).then_some(Conclusion { failure: None, evidence, has_new_workers: false });
        }

        let is_missed = observation.gap == Some(Gap::Unanswered) && program.sighting.is_some();
        self.stage = Stage::Running(match presence {
            Presence::Hidden if is_missed => Visibility::Missed,
            Presence::Hidden => Visibility::Blind,
            Presence::Running | Presence::Gone => {
                Visibility::Watching(Handover::new(observation.readers, self.request.bytes, now))
            }
        });
        None
    }

    fn begin_evaluating(
        &mut self,
        mut visibility: Visibility,
        now: Instant,
        program: &mut Program,
    ) -> Option<Conclusion> {
        program.on_reloaded(&self.request.questions.expected, now);
        let next = match &mut visibility {
            Visibility::Watching(handover) => {
                handover.on_command_ended();
                Poll::Observe
            }
            Visibility::Blind | Visibility::Missed if !self.request.questions.is_empty() => Poll::Ask,
            Visibility::Blind => {
                return Some(Conclusion {
                    failure: None,
                    evidence: Evidence::Loaded,
                    has_new_workers: false,
                });
            }
            Visibility::Missed => {
                let evidence = Evidence::Unknown(Doubt::Unobserved);
                return Some(Conclusion { failure: None, evidence, has_new_workers: false });
            }
        };
        self.stage = Stage::Evaluating(Evaluation { visibility, began: now, next, tally: Tally::default() });
        None
    }
}

impl Stage {
    fn awaiting_idle(now: Instant) -> Stage {
        Stage::AwaitingIdle { until: now + LOAD_WAIT, pause: None }
    }
}

impl Evaluation {
    fn handle(
        &mut self,
        now: Instant,
        event: Event,
        request: &mut Request,
        program: &mut Program,
    ) -> Verdict {
        match (&mut self.visibility, event) {
            (Visibility::Watching(_), Event::Elapsed) => Verdict::Poll(Poll::Observe),
            (_, Event::Elapsed) => Verdict::Poll(Poll::Ask),
            (Visibility::Watching(handover), Event::Observed(observation)) => {
                handover.observe(now, &observation);
                if request.questions.is_empty() {
                    self.by_processes(now, program)
                } else {
                    Verdict::Poll(Poll::Ask)
                }
            }
            (_, Event::Answered(reply)) => match request.questions.on_reply(reply, now, program) {
                None => Verdict::Poll(Poll::Ask),
                Some(Answer::Right) => self.on_right(now),
                // The program was busy with that load, and may have dropped the signal.
                Some(Answer::Late(revision)) if self.handover().is_none() => {
                    Verdict::Repeat(Doubt::Outdated(revision))
                }
                Some(wrong) => self.on_wrong(wrong.doubt().expect("it is not right"), now, request, program),
            },
            (visibility, event) => unreachable!("{event:?} is no result of a step with {visibility:?}"),
        }
    }

    fn handover(&self) -> Option<&Handover> {
        if let Visibility::Watching(handover) = &self.visibility { Some(handover) } else { None }
    }

    fn by_processes(&self, now: Instant, program: &mut Program) -> Verdict {
        let handover = self.handover().expect("it has just observed");
        match handover.settled() {
            Some(Progress::Loaded) => {
                program.abstention = None;
                Verdict::Final(Evidence::Loaded)
            }
            Some(Progress::Untouched) => Verdict::Final(program.without_reaction(handover)),
            // Waiting would not help, so the command counts, as for any program that the agent cannot see.
            Some(Progress::Denied) => {
                program.abstention = Some(Abstention::Gap(Gap::NoPermission));
                Verdict::Final(Evidence::Loaded)
            }
            Some(Progress::Rejected) => Verdict::Final(Evidence::Rejected),
            Some(Progress::Gone) => Verdict::Final(gone(handover.was_running())),
            Some(Progress::Partly) => Verdict::Final(Evidence::Unknown(Doubt::Leftover)),
            Some(Progress::Unclear) => Verdict::Repeat(Doubt::Unclear),
            Some(Progress::Loading | Progress::Unobserved) | None => self.keep_waiting(now, OBSERVE_PAUSE),
        }
    }

    fn on_right(&mut self, now: Instant) -> Verdict {
        self.tally.streak += 1;
        self.tally.first_right.get_or_insert(now);

        // Two processes on one port each give every other answer, so each further attempt must be less likely to pass by chance.
        if self.tally.streak < LOADED_STREAK * (1 + self.tally.relapses) {
            return Verdict::Poll(Poll::Ask);
        }
        match self.handover().map(|handover| (handover.latest(), handover.settled())) {
            Some((_, Some(Progress::Partly))) => Verdict::Final(Evidence::Unknown(Doubt::Leftover)),
            // The program may have loaded the files after the observation that precedes these answers.
            Some((Progress::Loading | Progress::Partly | Progress::Untouched | Progress::Rejected, None)) => {
                self.keep_waiting(now, OBSERVE_PAUSE)
            }
            _ => Verdict::Final(Evidence::Loaded),
        }
    }

    fn on_wrong(&mut self, doubt: Doubt, now: Instant, request: &Request, program: &Program) -> Verdict {
        let took = now.since(self.began);
        self.tally.relapses += u32::from(std::mem::take(&mut self.tally.streak) > 0);
        let is_refused = matches!(doubt, Doubt::Refused(_));
        let is_outdated = matches!(doubt, Doubt::Outdated(_));
        if is_outdated {
            self.tally.last_outdated = Some(now);
        }

        // A drain waits for the answer, so the delay stays a small part of what the program has needed.
        let pause = (took / 4).clamp(OBSERVE_PAUSE, LOADED_PAUSE_MAX);
        let is_past_overlap = self.tally.first_right.is_some_and(|first| now.since(first) > LOADED_OVERLAP);
        if let Some(handover) = self.handover() {
            match handover.settled() {
                // The workers of a program that is only loading go on answering.
                None if doubt == Doubt::Silent && took >= program.patience() => {
                    return Verdict::Final(Evidence::Unknown(Doubt::Loading));
                }
                None => return self.keep_waiting(now, pause),
                Some(Progress::Rejected) => return Verdict::Final(Evidence::Rejected),
                Some(Progress::Partly) => return Verdict::Final(Evidence::Unknown(Doubt::Leftover)),
                Some(Progress::Gone) if is_refused => return Verdict::Final(gone(handover.was_running())),
                Some(Progress::Loaded) if is_refused && took >= LOADED_NEW_LISTENER => {
                    return Verdict::Final(Evidence::Unknown(doubt));
                }
                Some(_) => {}
            }
        } else if is_refused && let Some(evidence) = self.of_refusal(took, request, program) {
            return Verdict::Final(evidence);
        }

        if is_outdated && is_past_overlap {
            Verdict::Final(Evidence::Unknown(Doubt::Leftover))
        } else if took >= program.patience() {
            Verdict::Final(Evidence::Unknown(doubt))
        } else {
            Verdict::Poll(Poll::Pause(pause))
        }
    }

    /// What a refused `loaded` proves where the processes are hidden.
    fn of_refusal(&self, took: Duration, request: &Request, program: &Program) -> Option<Evidence> {
        // Somebody restarts a program that has kept its old revision, and it cannot start until the new file is gone.
        if self.tally.last_outdated.is_some_and(|at| at.since(self.began) >= LOADED_LINGERING) {
            return Some(Evidence::Died);
        }
        if program.is_serving {
            return None;
        }
        if program.answering.is_empty() {
            let wait = if request.may_add_listener { LOADED_NEW_LISTENER } else { Duration::ZERO };
            return (took >= wait).then_some(Evidence::Stopped);
        }
        // The reload may be a slow restart.
        (took >= program.patience()).then_some(Evidence::Died)
    }

    /// Waits for processes that have not come to rest.
    fn keep_waiting(&self, now: Instant, pause: Duration) -> Verdict {
        if now.since(self.began) < LOAD_WAIT {
            return Verdict::Poll(Poll::Pause(pause));
        }
        let is_unobserved = self.handover().is_some_and(|handover| handover.latest() == Progress::Unobserved);
        Verdict::Final(Evidence::Unknown(if is_unobserved { Doubt::Unobserved } else { Doubt::Loading }))
    }

    fn conclude(&self, evidence: Evidence, now: Instant, program: &mut Program) -> Conclusion {
        if evidence.is_gone() {
            program.answering.clear();
        }
        program.confirmed_at = self.tally.first_right.map(|_| now);
        program.on_handover(self.handover());
        let has_new_workers = self.handover().is_some_and(|handover| handover.latest() == Progress::Loaded);
        Conclusion { failure: None, evidence, has_new_workers }
    }
}

fn gone(was_running: bool) -> Evidence {
    if was_running { Evidence::Died } else { Evidence::Stopped }
}
