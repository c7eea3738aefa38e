//! What must hold in every schedule, given the replies to commands, the disk, and what the program runs.
//!
//! The agent cannot know of a fault that begins after its last look at the program. So a reply is right if it is true either
//! now or at that look, provided that no generated file was written since.

use super::contents::{Contents, Disk, Effect, File};
use super::schedules::Fault;
use super::setups::{EDITED, Generation, HANDWRITTEN, Operation, SERVICES, Setup};
use std::collections::BTreeSet;
use villein_core::time::Duration;

/// Time after the last fault in which the files follow the services again, and a drain is confirmed.
const RECOVERY: Duration = Duration::from_mins(5);

/// Time for which the agent may withhold a template that the program has rejected or died of, and has never loaded.
const RETRY_OF_REJECTED: Duration = Duration::from_mins(15);

/// Time within which a reload ends if neither the program nor the agent has a fault.
const UNDISTURBED_RELOAD: Duration = Duration::from_mins(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rule {
    /// A confirmed drain is in what the program runs.
    DrainIsTrue,
    /// Exit status 0 means that the change is in effect, and has not harmed a checked site. A reported recovery is true too.
    ReloadIsTrue,
    /// The running generation is one that the operator wrote, and the one that the command has reported.
    GenerationIsWhole,
    /// A good template is never condemned.
    GoodTemplateRuns,
    /// What an agent has written is never taken for an operator's edit.
    OwnFileIsNoEdit,
    /// Every command ends.
    CommandEnds,
    /// No assertion of the agent fails.
    AssertionsHold,
}

/// A rule, and the way in which it was broken.
pub(super) type Violation = (Rule, &'static str);

/// The program at one moment.
#[derive(Clone, Debug)]
pub(super) enum State {
    /// It serves no client, or gives every sign of that to the agent.
    Stopped,
    /// The files of each worker that takes new connections, or that the agent can see starting.
    Running(Vec<Contents>),
}

/// What the operator knows of the generations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    NotProposed,
    /// The command runs, or its agent was killed.
    Unknown,
    /// Exit status 0, while the program ran the change.
    Loaded,
    /// Exit status 0, while the program was stopped.
    Written,
    Failed,
}

pub(super) struct Rules {
    setup: &'static Setup,
    operation: Operation,
    pub(super) previous: Generation,
    pub(super) next: Generation,
    outcome: Outcome,
    /// Whether a failed reload has reported that the program runs the previous generation again.
    has_recovered: bool,
    pub(super) faults: Vec<Fault>,
    pub(super) last_look: Option<State>,
    /// The services that the operator has drained, and those whose drain was confirmed.
    drained: BTreeSet<&'static str>,
    confirmed: BTreeSet<&'static str>,
    pub(super) violations: BTreeSet<Violation>,
}

impl Rules {
    pub(super) fn new(setup: &'static Setup, operation: Operation) -> Rules {
        Rules {
            setup,
            operation,
            previous: setup.previous(),
            next: setup.next(operation),
            outcome: Outcome::NotProposed,
            has_recovered: false,
            faults: Vec::new(),
            last_look: None,
            drained: BTreeSet::new(),
            confirmed: BTreeSet::new(),
            violations: BTreeSet::new(),
        }
    }

    pub(super) fn fail(&mut self, rule: Rule, how: &'static str) {
        self.violations.insert((rule, how));
    }

    pub(super) fn on_drain_ordered(&mut self, service: &'static str, is_off: bool) {
        if is_off {
            self.drained.remove(service);
            self.confirmed.remove(service);
        } else {
            self.drained.insert(service);
        }
    }

    pub(super) fn is_drained(&self, service: &str) -> bool {
        self.drained.contains(service)
    }

    pub(super) fn is_confirmed(&self, service: &str) -> bool {
        self.confirmed.contains(service)
    }

    pub(super) fn on_drain_confirmed(&mut self, service: &'static str, state: &State, disk: &Disk) {
        let is_true = |state: &State| match state {
            State::Stopped => self.is_drained_on_disk(service, disk),
            State::Running(workers) => !workers.iter().any(|contents| contents.lists(service)),
        };
        let is_right = is_true(state) || self.last_look.as_ref().is_some_and(is_true);
        self.confirmed.insert(service);
        if is_right {
            return;
        }

        let how = match state {
            State::Stopped => "a drain was confirmed that the stopped program's files lack",
            State::Running(workers) if workers.iter().all(|contents| contents.lists(service)) => {
                "a drain was confirmed that the program has not loaded"
            }
            State::Running(_) if self.faults.contains(&Fault::Twice) => {
                "a drain was confirmed that a second instance lacks"
            }
            State::Running(_) => "a drain was confirmed while the previous worker still accepted",
        };
        self.fail(Rule::DrainIsTrue, how);
    }

    fn is_drained_on_disk(&self, service: &str, disk: &Disk) -> bool {
        let moved = disk.get(&self.next.entries[0].path).filter(|_| self.may_have_moved());
        !Contents::read(disk).lists(service)
            || moved.is_some_and(|text| !File::parse(text).services.contains(service))
    }

    /// The program begins to load these files.
    pub(super) fn on_load(&mut self, contents: &Contents) {
        let undoes_drain = self.confirmed.iter().any(|service| contents.lists(service));
        if undoes_drain && !contents.has(Effect::Rejected) && !self.may_have_moved() {
            self.fail(Rule::DrainIsTrue, "the program was given a file that undoes a confirmed drain");
        }
        if self.outcome == Outcome::Failed && contents.has_edition(EDITED) {
            self.fail(
                Rule::GenerationIsWhole,
                "the program was given the change after its reload had failed",
            );
        }
    }

    /// The program's newest worker has these files.
    pub(super) fn on_running(&mut self, contents: &Contents) {
        if self.has_recovered && contents.has_edition(EDITED) {
            self.fail(
                Rule::ReloadIsTrue,
                "the program runs the change after a rollback that was reported as loaded",
            );
        }
    }

    pub(super) fn on_reload_ended(&mut self, took: Duration) {
        if took > UNDISTURBED_RELOAD && self.has_only(&[Fault::Change]) {
            self.fail(
                Rule::CommandEnds,
                "a reload has taken minutes, although the program has answered at once",
            );
        }
    }

    pub(super) fn on_reload_requested(&mut self) {
        self.outcome = Outcome::Unknown;
    }

    pub(super) fn on_reload_succeeded(&mut self, state: &State, disk: &Disk) {
        let entries = &self.next.entries;
        let is_true = |state: &&State| match state {
            State::Stopped => entries.iter().all(|entry| {
                disk.get(&entry.path).is_some_and(|text| File::parse(text).edition == entry.edition)
            }),
            State::Running(workers) => workers.iter().all(|contents| has_all(contents, &self.next)),
        };
        let witness = [state].into_iter().chain(&self.last_look).find(is_true);
        let (is_in_effect, is_loaded) = (witness.is_some(), matches!(witness, Some(State::Running(_))));
        self.outcome = if is_loaded { Outcome::Loaded } else { Outcome::Written };
        if !is_in_effect {
            self.fail(Rule::ReloadIsTrue, "exit status 0, but the change is not in effect");
        }

        // A check that fails for another reason says nothing about the change.
        let is_site_comparable =
            self.setup.has_site_check && !self.has_any(&[Fault::Stop, Fault::Restart, Fault::Freeze]);
        let harms_site = matches!(self.operation.effect(), Effect::BreaksSite | Effect::DegradesSite);
        if is_loaded && harms_site && is_site_comparable {
            self.fail(Rule::ReloadIsTrue, "exit status 0, but the change makes the site check fail");
        }
    }

    pub(super) fn on_reload_failed(&mut self, has_recovered: bool) {
        self.outcome = Outcome::Failed;
        self.has_recovered = has_recovered;
        if matches!(self.operation, Operation::Good | Operation::Add) && self.is_only_delayed() {
            self.fail(
                Rule::GoodTemplateRuns,
                "a good change has failed, although the program was at most slow",
            );
        }
    }

    /// The drain that is the operation has reached its timeout.
    pub(super) fn on_operation_unconfirmed(&mut self) {
        if self.is_only_delayed() || self.has_only(&[Fault::Stop, Fault::Change, Fault::Kill]) {
            self.fail(Rule::GoodTemplateRuns, "a drain was not confirmed, although nothing prevented it");
        }
    }

    /// Whether the agent has had the means to wait for every fault so far.
    fn is_only_delayed(&self) -> bool {
        self.has_only(&[Fault::Slow, Fault::Change])
            || self.setup.is_visible && self.has_only(&[Fault::Slower, Fault::Change])
    }

    /// Whether the agent knows that the program has loaded the templates that run.
    pub(super) fn is_proven(&self) -> bool {
        match self.outcome {
            Outcome::NotProposed | Outcome::Failed => true,
            Outcome::Loaded => self.operation.is_viable(),
            Outcome::Unknown | Outcome::Written => false,
        }
    }

    /// The time in which the host must recover once the faults have ended; `None` if it may run a generation that needs an
    /// operator.
    pub(super) fn recovery_time(&self) -> Option<Duration> {
        if self.is_proven() {
            Some(RECOVERY)
        } else if !self.operation.is_viable() {
            None
        } else if self.has_any(&[Fault::Reject, Fault::Stop, Fault::Restart]) {
            Some(RETRY_OF_REJECTED + RECOVERY)
        } else {
            Some(RECOVERY)
        }
    }

    /// What keeps the host from having recovered, if anything does.
    pub(super) fn unrecovered(&self, running: Option<&Contents>, disk: &Disk) -> Option<Violation> {
        let on_disk = Contents::read(disk);
        let is_previous = self.may_run_previous() && self.is_exactly(&on_disk, &self.previous);
        let is_next = self.may_run_next() && self.is_exactly(&on_disk, &self.next);
        if !is_previous && !is_next {
            let how = match self.outcome {
                Outcome::Failed => "the files are not the previous generation after a failed reload",
                Outcome::Loaded | Outcome::Written => {
                    "the files are not the new generation after exit status 0"
                }
                Outcome::NotProposed | Outcome::Unknown => "the files are no generation that was written",
            };
            return Some((Rule::GenerationIsWhole, how));
        }

        let mut generated = on_disk.files().values().filter(|file| file.edition != HANDWRITTEN);
        if !generated.all(|file| self.follows_services(file)) {
            Some((Rule::GoodTemplateRuns, "a file does not follow the services after the faults"))
        } else if running != Some(&on_disk) {
            Some((Rule::GoodTemplateRuns, "the program does not run its files after the faults"))
        } else {
            None
        }
    }

    fn follows_services(&self, file: &File) -> bool {
        SERVICES.iter().all(|service| file.services.contains(*service) != self.drained.contains(service))
    }

    /// Whether these are the files of a generation, and no further one is left over.
    fn is_exactly(&self, contents: &Contents, generation: &Generation) -> bool {
        let has_entry = |path: &String| generation.entries.iter().any(|entry| entry.path == *path);
        let others: Vec<u8> = contents
            .files()
            .iter()
            .filter(|(path, _)| !has_entry(path))
            .map(|(_, file)| file.edition)
            .collect();
        let keeps_handwritten =
            self.operation == Operation::AddRejected && generation.entries.len() < self.next.entries.len();
        has_all(contents, generation)
            && if keeps_handwritten { others == [HANDWRITTEN] } else { others.is_empty() }
    }

    fn may_run_previous(&self) -> bool {
        !matches!(self.outcome, Outcome::Loaded | Outcome::Written)
    }

    fn may_run_next(&self) -> bool {
        !matches!(self.outcome, Outcome::NotProposed | Outcome::Failed)
    }

    /// Whether the program's file may have no entry, because the operator has asked for that.
    fn may_have_moved(&self) -> bool {
        self.operation == Operation::Move && self.may_run_next()
    }

    fn has_any(&self, faults: &[Fault]) -> bool {
        self.faults.iter().any(|fault| faults.contains(fault))
    }

    fn has_only(&self, faults: &[Fault]) -> bool {
        self.faults.iter().all(|fault| faults.contains(fault))
    }
}

/// Whether each entry of a generation has its edition among these files.
fn has_all(contents: &Contents, generation: &Generation) -> bool {
    let edition_at = |path: &String| contents.files().get(path).map(|file| file.edition);
    generation.entries.iter().all(|entry| edition_at(&entry.path) == Some(entry.edition))
}
