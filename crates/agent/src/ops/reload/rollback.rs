//! Switches the generated files back to the whole generation that a failed reload has replaced, and changes nothing else.
//!
//! The previous entries and templates return from memory, and go on following their services. A file that the reload has added
//! becomes what it was. Invariant: if one of the previous templates would now do harm, nothing is taken back.

use super::completion::Completion;
use super::preview::Answer;
use crate::cx::Cx;
use crate::cx::effect::{Effect, Restoration};
use crate::features::files::{Cluster, Evidence, Fate, FileEffect, FileState, HoldReason, Previews};
use crate::view::View;
use std::path::PathBuf;
use villein_config::Dynamic;
use villein_config::entry::file::FileRule;
use villein_config::generation::{Entry, Generation, Withdrawn};
use villein_core::time::Instant;

/// The generation from before a reload.
#[derive(Debug, Default)]
pub(super) struct Previous {
    generation: Generation,
    /// Its entries that the reload changes or removes.
    differing: Vec<Difference>,
}

/// What the file of such an entry showed.
#[derive(Debug)]
struct Difference {
    path: PathBuf,
    services: Vec<String>,
    had_members: bool,
}

#[derive(Debug)]
pub(super) struct Rollback {
    previous: Previous,
    step: Step,
}

#[derive(Debug)]
enum Step {
    Previewing(Box<Previews>),
    Switching(Completion),
}

/// How a rollback has ended.
#[derive(Debug)]
pub(super) enum Outcome {
    /// Nothing was changed, for this reason.
    Refused(String),
    /// The paths of the files, and what has failed in restoring them.
    Restored { paths: Vec<String>, failures: Vec<String> },
}

impl Previous {
    /// `effects` has one element for each entry of the `proposed` settings, which are not in effect yet.
    pub(super) fn new(
        effects: &mut [FileEffect],
        proposed: &Dynamic,
        view: View<'_>,
        cx: &Cx<'_>,
    ) -> Previous {
        let mut generation = Generation { is_rollback: true, ..view.features.files.report().generation(cx) };

        let mut differing = Vec::new();
        for Entry { rule, template } in &mut generation.entries {
            let mut difference =
                Difference { path: rule.plan.path.clone(), services: Vec::new(), had_members: false };
            if let Some(at) = proposed.files.iter().position(|new| new.plan.path == rule.plan.path) {
                let (new, effect) = (&proposed.files[at], &effects[at]);
                // After a start, the agent may have no template yet.
                if template.is_none() && rule.is_same(new) {
                    template.clone_from(&effect.template);
                }
                if rule.is_same(new) && *template == effect.template {
                    continue;
                }
                *rule = rule.with_permissions_of(new);
                difference.services.clone_from(&effect.running_services);
                difference.had_members = effect.has_running_members;
            }
            differing.push(difference);
        }

        // If the preview could not read a new file, its previous bytes are unknown.
        for (effect, rule) in effects.iter_mut().zip(&proposed.files) {
            if effect.was_read && generation.entry(&rule.plan.path).is_none() {
                generation.withdrawn.push(Withdrawn { rule: rule.clone(), contents: effect.old.take() });
            }
        }
        Previous { generation, differing }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.differing.is_empty() && self.generation.withdrawn.is_empty()
    }

    /// Whether it has had this file, or another of the same program.
    pub(super) fn has_program_of(&self, rule: &FileRule) -> bool {
        let mut rules = self.generation.entries.iter().map(|entry| &entry.rule);
        rules.any(|old| old.plan.path == rule.plan.path || old.reload == rule.reload)
    }

    fn differing_entries(&self) -> impl Iterator<Item = &Entry> {
        self.differing.iter().filter_map(|difference| self.generation.entry(&difference.path))
    }

    fn paths(&self) -> Vec<String> {
        let withdrawn = self.generation.withdrawn.iter().map(|file| file.rule.shown_path());
        self.differing_entries().map(|entry| entry.rule.shown_path()).chain(withdrawn).collect()
    }

    /// The restored files that their programs do not run.
    fn failures(&self, view: View<'_>, cx: &Cx<'_>) -> Vec<String> {
        let files = view.features.files.report();
        let mut rules = self.differing_entries().map(|entry| &entry.rule).collect::<Vec<_>>();
        rules.extend(self.generation.withdrawn.iter().map(|file| &file.rule));

        let mut failures = Vec::new();
        for ((path, file), program) in files.files().zip(files.programs(cx)) {
            let is_restored = rules.iter().any(|rule| rule.plan.path == program.rule.plan.path);
            let shares_program =
                rules.iter().any(|rule| rule.reload.is_some() && rule.reload == program.rule.reload);
            failures.extend(match (&file.state, program.evidence) {
                (Some(FileState::Failed { why, .. }), _) if is_restored => Some(format!("{path}: {why}")),
                (Some(FileState::Held(reason)), _) if is_restored => Some(format!("{path}: {reason}")),
                (None, _) if is_restored => Some(format!("{path} has not been written yet")),
                (_, Some((_, evidence)))
                    if (is_restored || shares_program) && *evidence != Evidence::Loaded =>
                {
                    Some(format!("{path}: the program {evidence}"))
                }
                _ => None,
            });
        }
        failures.extend(files.withdrawals().map(|(path, why)| format!("{path}: {why}")));
        failures
    }
}

impl Difference {
    /// Compares the file as it would be now with what it was. The new template alone is no measure, because it may add services.
    /// But instances that are missing with either template have gone for another reason, such as a drain.
    fn harm(&self, effect: &FileEffect) -> Option<String> {
        let path = &effect.path;
        let shows_less =
            !effect.lost_services.is_empty() || effect.has_running_members && !effect.has_members;
        let missing = self.services.iter().find(|service| !effect.services.contains(service));
        match (&effect.fate, &effect.check) {
            (Fate::Held(HoldReason::TooFewMembers { .. }), _) if !shows_less => None,
            (Fate::Held(reason), _) => Some(format!("{path} could not be generated: {reason}")),
            (Fate::Failed(why), _) => Some(format!("{path} could not be generated: {why}")),
            (Fate::Contents(_), Some(Err(why))) => Some(format!("{path} would fail its check: {why}")),
            (Fate::Contents(_), _) if !shows_less => None,
            (Fate::Contents(_), _) => match missing {
                Some(service) => Some(format!("{path} would have no instance of {service} any more")),
                None if self.had_members && !effect.has_members => {
                    Some(format!("{path} would have no members any more"))
                }
                None => None,
            },
        }
    }
}

impl Rollback {
    pub(super) fn new(previous: Previous, cx: &Cx<'_>) -> Rollback {
        let cluster = Cluster { proposal: None, prefixes: cx.settings.dynamic.encrypted_prefixes.clone() };
        let previews = Previews::new(previous.differing_entries().cloned().collect(), cluster, true);
        Rollback { previous, step: Step::Previewing(previews.into()) }
    }

    pub(super) fn on_answer(&mut self, answer: Answer<'_>, cx: &mut Cx<'_>) {
        if let Step::Previewing(previews) = &mut self.step {
            answer.give_to(previews, cx);
        }
    }

    /// `obstacle` says why nothing may be taken back any more.
    pub(super) fn advance(
        &mut self,
        obstacle: Option<&str>,
        view: View<'_>,
        cx: &mut Cx<'_>,
    ) -> Option<Outcome> {
        match &mut self.step {
            Step::Previewing(previews) => {
                if !previews.advance(view.features.files.report(), cx) {
                    return None;
                }
                let effects = previews.take_effects();
                let mut harms =
                    self.previous.differing.iter().zip(&effects).filter_map(|(was, effect)| was.harm(effect));
                if let Some(harm) = harms.next() {
                    return Some(Outcome::Refused(format!("as it was before, {harm}")));
                }
                if let Some(why) = obstacle {
                    return Some(Outcome::Refused(why.to_owned()));
                }

                let (generation, paths) = (self.previous.generation.clone(), self.previous.paths());
                cx.emit(Effect::RestoreFiles(Box::new(Restoration { generation, paths })));
                let mut completion = Completion::new(cx.clock.now);
                completion.on_applied();
                self.step = Step::Switching(completion);
                None
            }
            Step::Switching(completion) => {
                completion.advance(view, cx)?;
                Some(Outcome::Restored {
                    paths: self.previous.paths(),
                    failures: self.previous.failures(view, cx),
                })
            }
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        match &self.step {
            Step::Previewing(previews) => previews.deadline(),
            Step::Switching(completion) => Some(completion.deadline()),
        }
    }
}
