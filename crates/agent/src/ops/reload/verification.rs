//! Applies a previewed change, judges it by its result, and has a bad one taken back.
//!
//! Invariants: a change is taken back only if a program has not loaded its file, or a check that has passed just before keeps failing.
//! A forced change is never taken back. Once the change is applied, all this goes on without a client.

use super::completion::{self, Completion};
use super::findings::Findings;
use super::preview::Answer;
use super::probes::Probes;
use super::progress;
use super::rollback::{Outcome, Previous, Rollback};
use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::features::files::{Fate, FileEffect, FileState, ReloadFault};
use crate::view::View;
use villein_config::Dynamic;
use villein_config::generation::{Entry, Generation};
use villein_core::note::Level;
use villein_core::time::Instant;
use villein_model::io::preflight::Preflight;
use villein_model::text::escape;

const NOTHING_CHECKED: &str = "nothing was checked after the change, because this host has no unchanged site check or duty check \
                               that passed before it. With a site check, a change that breaks the site is taken back";

/// A change that is about to be applied.
#[derive(Debug)]
pub(super) struct Change {
    preflight: Preflight,
    generation: Generation,
    verification: Verification,
}

/// A change that is applied.
#[derive(Debug)]
pub(super) struct Verification {
    /// `None` if no generated file changes.
    probes: Option<Probes>,
    previous: Previous,
    /// Whether a file changes that a program is reloaded for.
    affects_program: bool,
    /// The files that could not be updated before the change either.
    already_failing: Vec<String>,
    is_forced: bool,
    /// The reloads of the agent, of which the first is this one.
    reloads: u32,
    step: Step,
}

#[derive(Debug)]
enum Step {
    Completing(Completion),
    Checking,
    TakingBack(Box<Rollback>),
    CheckingAgain,
}

impl Change {
    /// `effects` has one element for each entry of the `proposed` settings.
    pub(super) fn new(
        preflight: Preflight,
        (proposed, effects): (&Dynamic, &mut [FileEffect]),
        is_forced: bool,
        view: View<'_>,
        cx: &Cx<'_>,
    ) -> Change {
        let mut generation = Generation::default();
        let (mut changes_file, mut affects_program) = (false, false);
        for (effect, rule) in effects.iter().zip(&proposed.files) {
            generation.entries.push(Entry { rule: rule.clone(), template: effect.template.clone() });

            // A file that is held now may be written by the time that the new checks have their results.
            let is_changed = match &effect.fate {
                Fate::Contents(new) => effect.old.as_ref() != Some(new),
                Fate::Held(_) | Fate::Failed(_) => effect.is_redefined,
            };
            changes_file |= is_changed;
            affects_program |= is_changed && rule.has_program();
        }

        let previous = Previous::new(effects, proposed, view, cx);
        let verification = Verification {
            probes: changes_file.then(|| Probes::before(proposed, view, cx)),
            already_failing: effects
                .iter()
                .filter(|effect| effect.was_failing)
                .map(|effect| effect.path.clone())
                .chain(unloaded_files(&previous, view, cx))
                .collect(),
            previous,
            affects_program,
            is_forced,
            reloads: 0,
            step: Step::Completing(Completion::new(cx.clock.now)),
        };
        Change { preflight, generation, verification }
    }

    /// Runs the checks before the change. Returns whether they have ended.
    pub(super) fn advance(&mut self, is_cancelled: bool, cx: &mut Cx<'_>) -> bool {
        let Some(probes) = &mut self.verification.probes else { return true };
        if is_cancelled {
            probes.cancel(cx.clock.now);
        }
        probes.advance(cx)
    }

    pub(super) fn on_answer(&mut self, answer: Answer<'_>, cx: &mut Cx<'_>) {
        self.verification.on_answer(answer, cx);
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.verification.probes.as_ref().map_or(Some(Instant::ORIGIN), Probes::deadline)
    }

    pub(super) fn apply(self, cx: &mut Cx<'_>) -> Verification {
        cx.emit(Effect::ApplyConfig(Box::new(self.preflight), self.generation));
        Verification { step: Step::Completing(Completion::new(cx.clock.now)), ..self.verification }
    }
}

impl Verification {
    /// The new settings and tags are in effect.
    pub(super) fn on_applied(&mut self) {
        if let Step::Completing(completion) = &mut self.step {
            completion.on_applied();
        }
    }

    pub(super) fn on_reload(&mut self) {
        self.reloads += 1;
    }

    pub(super) fn on_answer(&mut self, answer: Answer<'_>, cx: &mut Cx<'_>) {
        match (&mut self.step, &mut self.probes, answer) {
            (Step::TakingBack(rollback), _, answer) => rollback.on_answer(answer, cx),
            (_, Some(probes), Answer::Child(id, status, output)) => probes.on_child(id, status, output, cx),
            _ => {}
        }
    }

    /// Returns whether the reload has ended.
    pub(super) fn advance(&mut self, findings: &mut Findings, view: View<'_>, cx: &mut Cx<'_>) -> bool {
        if let Some(probes) = &mut self.probes {
            probes.forget_retired(view);
        }

        let obstacle = self.obstacle(view);
        let next = match &mut self.step {
            Step::Completing(completion) => {
                let Some(ending) = completion.advance(view, cx) else { return false };
                completion::report(ending, findings, view, cx);
                let unloaded = unloaded_files(&self.previous, view, cx);
                let is_unloaded = unloaded.iter().any(|path| !self.already_failing.contains(path));
                if is_unloaded && !self.is_forced {
                    self.take_back(cx)
                } else {
                    self.watch(Step::Checking, cx)
                }
            }
            Step::Checking | Step::CheckingAgain
                if self.probes.as_mut().is_some_and(|probes| !probes.advance(cx)) =>
            {
                return false;
            }
            Step::Checking => self.on_checked(findings, cx),
            Step::TakingBack(rollback) => {
                let Some(outcome) = rollback.advance(obstacle, view, cx) else { return false };
                self.on_taken_back(outcome, findings, cx)
            }
            Step::CheckingAgain => {
                let failed: Vec<_> = self.probes.iter().flat_map(Probes::failed).collect();
                findings.report.has_recovered = failed.is_empty();
                for (name, why) in failed {
                    fail(format!("{name} fails with the restored files too: {why}"), findings, cx);
                }
                None
            }
        };

        let Some(next) = next else { return true };
        self.step = next;
        false
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        match &self.step {
            Step::Completing(completion) => Some(completion.deadline()),
            Step::Checking | Step::CheckingAgain => {
                self.probes.as_ref().map_or(Some(Instant::ORIGIN), Probes::deadline)
            }
            Step::TakingBack(rollback) => rollback.deadline(),
        }
    }

    /// What it waits for, as a phrase for people.
    pub(super) fn awaits(&self, view: View<'_>) -> String {
        match &self.step {
            Step::Completing(_) => progress::of_applying(view),
            Step::Checking => "the checks after the change".to_owned(),
            Step::TakingBack(_) => "the rollback of the change, which has failed".to_owned(),
            Step::CheckingAgain => "the checks after the rollback".to_owned(),
        }
    }

    /// Why nothing may be taken back any more.
    fn obstacle(&self, view: View<'_>) -> Option<&'static str> {
        if self.reloads > 1 {
            Some("a signal has reloaded the agent meanwhile")
        } else {
            (!view.features.files.report().is_running()).then_some("the agent is stopping")
        }
    }

    fn watch(&mut self, step: Step, cx: &Cx<'_>) -> Option<Step> {
        self.probes.as_mut()?.watch(cx.clock.now);
        Some(step)
    }

    fn take_back(&mut self, cx: &Cx<'_>) -> Option<Step> {
        let previous = std::mem::take(&mut self.previous);
        (!previous.is_empty()).then(|| Step::TakingBack(Box::new(Rollback::new(previous, cx))))
    }

    fn on_checked(&mut self, findings: &mut Findings, cx: &mut Cx<'_>) -> Option<Step> {
        let probes = self.probes.as_ref()?;
        for (name, why) in probes.skipped() {
            findings.warn(format!("{name} was skipped: {why}"));
        }
        let failed: Vec<String> = probes
            .failed()
            .map(|(name, why)| format!("{name} passed before the change, and now fails: {why}"))
            .collect();

        if failed.is_empty() {
            findings.report.verified = probes.passed().map(Into::into).collect();
            if findings.report.verified.is_empty() && self.affects_program {
                findings.warn(NOTHING_CHECKED.to_owned());
            }
            return None;
        }
        if self.is_forced {
            for text in failed {
                findings.warn(text);
            }
            return None;
        }

        for text in failed {
            fail(text, findings, cx);
        }
        if self.previous.is_empty() {
            let text = "nothing was taken back, because the generated files had these entries and templates before this command";
            fail(text.to_owned(), findings, cx);
        }
        self.take_back(cx)
    }

    fn on_taken_back(&mut self, outcome: Outcome, findings: &mut Findings, cx: &mut Cx<'_>) -> Option<Step> {
        let (paths, failures) = match outcome {
            Outcome::Refused(why) => {
                fail(format!("nothing was taken back: {why}"), findings, cx);
                return None;
            }
            Outcome::Restored { paths, failures } => (paths, failures),
        };

        let text = format!("the reload has failed, so its change of {} was taken back", paths.join(", "));
        cx.log(Level::Warn, "agent", &text);
        findings.report.restored = paths.into_iter().map(Into::into).collect();

        findings.report.has_recovered = failures.is_empty();
        for failure in failures {
            fail(format!("after the rollback: {failure}"), findings, cx);
        }
        if findings.report.has_recovered { self.watch(Step::CheckingAgain, cx) } else { None }
    }
}

/// The client may have gone, so the log has it too.
fn fail(text: String, findings: &mut Findings, cx: &mut Cx<'_>) {
    cx.log(Level::Warn, "agent", &format!("reload: {}", escape::line(&findings.redacted(&text))));
    findings.fail(text);
}

/// The files whose reload has failed, or whose program may run something else.
fn unloaded_files(previous: &Previous, view: View<'_>, cx: &Cx<'_>) -> Vec<String> {
    let files = view.features.files.report();
    let unloaded = files.files().zip(files.programs(cx)).filter(|((_, file), program)| {
        match (&file.state, file.reload_fault) {
            // A new program may need its first file in order to start.
            (Some(FileState::Failed { .. }), Some(ReloadFault::FailsEitherWay)) => {
                previous.has_program_of(program.rule)
            }
            (Some(FileState::Failed { .. }), Some(_)) => true,
            _ => program.evidence.is_some_and(|(_, evidence)| evidence.is_mismatch()),
        }
    });
    unloaded.map(|((path, _), _)| path).collect()
}
