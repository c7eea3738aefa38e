//! Takes back what a reload has changed about generated files, and nothing else.
//!
//! A changed entry and its template return from memory, and go on following their services. A new entry is suspended, and its
//! file becomes what it was. Invariant: if one of the previous templates would now do harm, nothing is taken back.

use super::completion::Completion;
use super::preview::Answer;
use super::suspension::Suspension;
use crate::config::Dynamic;
use crate::config::entry::file::FileRule;
use crate::cx::Cx;
use crate::cx::effect::{Effect, Restoration};
use crate::features::files::{Fate, FileEffect, FilePreview, FileState, Reply};
use crate::limits::RELOAD_WAIT;
use crate::records::View;
use crate::render::given_templates::GivenTemplates;
use crate::render::template::Template;
use villein_core::time::{Instant, earliest};

/// How the generated files were defined before a reload, as far as it changes them.
#[derive(Debug, Default)]
pub(super) struct Previous {
    changed: Vec<ChangedEntry>,
    added: Suspension,
}

#[derive(Debug)]
struct ChangedEntry {
    /// The previous entry, with the `mode`, `owner` and `group` of the new one.
    rule: FileRule,
    template: Option<Template>,
    /// What the file showed then.
    services: Vec<String>,
    had_members: bool,
}

#[derive(Debug)]
pub(super) struct Rollback {
    previous: Previous,
    step: Step,
    /// Whether the next step can be judged without any further input.
    is_due: bool,
}

#[derive(Debug)]
enum Step {
    /// The changed entry at this place is rendered as it was.
    Previewing(usize, Option<Box<FilePreview>>),
    /// A round that works on a new entry could overwrite its restored file.
    AwaitingRounds {
        until: Instant,
    },
    Restoring(Completion),
    /// The programs of the suspended entries are reloaded last, because their other files may have referred to those.
    Reloading,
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
    pub(super) fn new(effects: &mut [FileEffect], proposed: &Dynamic, view: View<'_>) -> Previous {
        let mut previous = Previous::default();
        for (effect, rule) in effects.iter_mut().zip(&proposed.files).filter(|(one, _)| one.is_redefined) {
            match view.features.files.report().definition(&rule.plan.path) {
                // After a start or a signal, the agent may have no template yet, or may have read the new one during the preview.
                Some((old, template))
                    if old.is_same(rule) && (template.is_none() || template == effect.template.as_ref()) => {}
                Some((old, template)) => previous.changed.push(ChangedEntry {
                    rule: old.with_permissions_of(rule),
                    template: template.cloned(),
                    services: std::mem::take(&mut effect.running_services),
                    had_members: effect.has_running_members,
                }),
                // If the preview could not read the file, its previous bytes are unknown.
                None if effect.was_read => previous.added.add(rule, &effect.path, effect.old.take()),
                None => {}
            }
        }
        previous
    }

    pub(super) fn is_empty(&self) -> bool {
        self.changed.is_empty() && self.added.is_empty()
    }

    /// Puts the entries into effect. The other files keep the templates that they have now.
    fn restore(&mut self, view: View<'_>, cx: &mut Cx<'_>) {
        let mut templates = GivenTemplates::default();
        let mut rules = Vec::new();
        for rule in cx.settings.dynamic.files.iter().filter(|rule| !self.added.has(rule)) {
            let path = &rule.plan.path;
            if let Some(entry) = self.changed.iter().find(|entry| entry.rule.plan.path == *path) {
                templates.pin(path, entry.template.as_ref());
                rules.push(entry.rule.clone());
            } else {
                let running = view.features.files.report().definition(path);
                templates.give(path, running.and_then(|(_, template)| template));
                rules.push(rule.clone());
            }
        }

        // Operations on files are performed in order, so these files are back before the others are checked.
        self.added.begin(cx);
        cx.emit(Effect::RestoreFiles(Box::new(Restoration { rules, templates, paths: self.paths() })));
    }

    fn paths(&self) -> Vec<String> {
        let changed = self.changed.iter().map(|entry| entry.rule.shown_path());
        changed.chain(self.added.paths().map(str::to_owned)).collect()
    }

    /// The restored entries whose programs do not have their files.
    fn failures(&self, view: View<'_>) -> Vec<String> {
        let files = view.features.files.report();
        let mut failures = Vec::new();
        for ((path, file), (_, program)) in files.files().zip(files.programs()) {
            if self.changed.iter().all(|entry| entry.rule.plan.path != program.rule.plan.path) {
                continue;
            }
            failures.extend(match (&file.state, program.reply.map(|(_, reply)| reply)) {
                (Some(FileState::Current { .. }), None | Some(Reply::Current)) => None,
                (Some(FileState::Current { .. }), Some(reply)) => {
                    Some(format!("{path}: the program {reply}"))
                }
                (Some(FileState::Failed { why, .. }), _) => Some(format!("{path}: {why}")),
                (Some(FileState::Held(reason)), _) => Some(format!("{path}: {reason}")),
                (None, _) => Some(format!("{path} has not been written yet")),
            });
        }
        failures.extend(self.added.failures().map(str::to_owned));
        failures
    }
}

impl ChangedEntry {
    /// Compares the file as it would be now with what it was. The new template is no measure, because it may add services.
    fn harm(&self, effect: &FileEffect) -> Option<String> {
        let path = &effect.path;
        if let Some(service) = self.services.iter().find(|service| !effect.services.contains(service))
            && matches!(effect.fate, Fate::Contents(_))
        {
            return Some(format!("{path} would have no instance of {service} any more"));
        }
        match (&effect.fate, &effect.check) {
            (Fate::Failed(why), _) => Some(format!("{path} could not be generated: {why}")),
            (Fate::Held(reason), _) => Some(format!("{path} could not be generated: {reason}")),
            (Fate::Contents(_), Some(Err(why))) => Some(format!("{path} would fail its check: {why}")),
            (Fate::Contents(_), _) if self.had_members && !effect.has_members => {
                Some(format!("{path} would have no members any more"))
            }
            (Fate::Contents(_), _) => None,
        }
    }
}

impl Rollback {
    pub(super) fn new(previous: Previous) -> Rollback {
        Rollback { previous, step: Step::Previewing(0, None), is_due: true }
    }

    pub(super) fn on_answer(&mut self, answer: Answer<'_>, cx: &mut Cx<'_>) {
        self.is_due = true;
        match (&mut self.step, answer) {
            (Step::Previewing(_, Some(file)), Answer::Child(id, status, output)) => {
                file.on_child(id, status, output, cx);
            }
            (Step::Previewing(_, Some(file)), Answer::File(id, result)) => file.on_file(id, result, cx),
            (Step::Previewing(_, Some(file)), Answer::Value(scope, outcome)) => {
                file.on_value(scope, outcome, cx);
            }
            (Step::Previewing(_, Some(file)), Answer::Rendered(id, output)) => {
                file.on_rendered(id, output, cx)
            }
            (_, Answer::Child(id, status, _)) => self.previous.added.on_child(id, status),
            (_, Answer::File(id, result)) => self.previous.added.on_file(id, result, cx),
            (_, Answer::Rendered(..) | Answer::Value(..) | Answer::Voters(..) | Answer::Public(_)) => {}
        }
    }

    /// `obstacle` says why nothing may be taken back any more.
    pub(super) fn advance(
        &mut self,
        obstacle: Option<&str>,
        view: View<'_>,
        cx: &mut Cx<'_>,
    ) -> Option<Outcome> {
        self.is_due = false;
        let files = view.features.files.report();
        match &mut self.step {
            Step::Previewing(at, Some(file)) => {
                file.on_tick(cx);
                if file.is_done() {
                    if let Some(harm) = self.previous.changed[*at].harm(file.effect()) {
                        return Some(Outcome::Refused(format!("as it was before, {harm}")));
                    }
                    let next = Step::Previewing(*at + 1, None);
                    self.enter(next);
                }
            }
            Step::Previewing(at, file @ None) => match self.previous.changed.get(*at) {
                Some(entry) => {
                    *file = Some(Box::new(files.preview_previous(&entry.rule, entry.template.as_ref(), cx)));
                }
                None => self.enter(Step::AwaitingRounds { until: cx.clock.now + RELOAD_WAIT }),
            },
            Step::AwaitingRounds { until } => {
                if let Some(why) = obstacle {
                    return Some(Outcome::Refused(why.to_owned()));
                }
                let is_busy =
                    files.waits().any(|(path, _)| self.previous.added.paths().any(|own| own == path));
                if !is_busy {
                    self.previous.restore(view, cx);
                    let mut completion = Completion::new(cx.clock.now);
                    completion.on_applied();
                    self.enter(Step::Restoring(completion));
                } else if *until <= cx.clock.now {
                    return Some(Outcome::Refused("the update of a new file does not end".to_owned()));
                }
            }
            Step::Restoring(completion) => {
                if completion.advance(view, cx).is_some() {
                    self.enter(Step::Reloading);
                }
            }
            Step::Reloading => {
                if self.previous.added.advance(cx) {
                    let failures = self.previous.failures(view);
                    return Some(Outcome::Restored { paths: self.previous.paths(), failures });
                }
            }
        }
        None
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let of_step = match &self.step {
            Step::Previewing(_, file) => file.as_ref().and_then(|file| file.deadline()),
            Step::AwaitingRounds { until } => Some(*until),
            Step::Restoring(completion) => Some(completion.deadline()),
            Step::Reloading => self.previous.added.deadline(),
        };
        earliest([self.is_due.then_some(Instant::ORIGIN), of_step])
    }

    fn enter(&mut self, step: Step) {
        self.step = step;
        self.is_due = true;
    }
}
