//! What a reload would do to one generated file: it reads the file and the template, renders, and runs the file's `check`.
//!
//! Invariant: it never writes the file, and never runs its `reload`. Its only write is the draft for `check`, which it removes.

use super::basis::{Basis, Proposal};
use super::file::draft::{Draft, NoDraft};
use super::file::{GeneratedFile, Rendering};
use super::group::{command_result, start_operation};
use super::report::HoldReason;
use super::round::{check_command, preview_path};
use super::verified::{Values, Verified};
use super::{Report, secrets};
use crate::config::entry::file::FileRule;
use crate::cx::Cx;
use crate::cx::child::Command;
use crate::cx::effect::Effect;
use crate::cx::ids::{ChildOwner, FileOwner};
use crate::cx::request::{KvAsk, KvClient};
use crate::io::render::{RenderId, RenderOutput};
use crate::io::{ChildId, ChildStatus, Contents, FileId, FileOp};
use crate::limits::{FILE_COMMAND, PREVIEW_VALUE_ROUNDS, PREVIEW_WAIT};
use crate::model::encryption::EncryptedPrefixes;
use crate::render::given_templates::GivenTemplate;
use crate::render::template::Template;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use villein_core::catalog::List;
use villein_core::member::Member;
use villein_core::store::kv::{Error, Outcome, Scope};
use villein_core::time::Instant;

const OWNER: FileOwner = FileOwner::Reload;

#[derive(Debug)]
pub(crate) struct FilePreview {
    proposed: GeneratedFile,
    /// A copy of the file that runs at this path.
    running: Option<GeneratedFile>,
    /// The results of reads from the store, beginning with the agent's cache.
    values: BTreeMap<Scope, Values>,
    /// Those of the new configuration.
    prefixes: Arc<EncryptedPrefixes>,
    /// The scopes whose values the running file gets.
    readable: Vec<Scope>,
    /// Number of renders that have lacked values.
    incomplete_renders: u32,
    stage: Stage,
    /// When a step that waits for the disk or the store is given up.
    until: Instant,
    effect: FileEffect,
}

#[derive(Debug)]
enum Stage {
    ReadFile(FileId),
    ReadTemplate(FileId),
    /// The proposed file is rendered; or the running one, once there is a draft to compare it with.
    Render {
        id: RenderId,
        repeats: usize,
        new: Option<Draft>,
    },
    /// These scopes have been asked for.
    Values(Vec<Scope>),
    WriteDraft(FileId),
    Check(Command),
    RemoveDraft(FileId),
    Done,
}

/// The result of a preview.
#[derive(Debug, Default)]
pub(crate) struct FileEffect {
    /// Escaped for people.
    pub(crate) path: String,
    /// Whether its entry is new, or its entry or template differs from the running one.
    pub(crate) is_redefined: bool,
    /// Whether the running file cannot be updated already.
    pub(crate) was_failing: bool,
    /// Whether it is held already because of an encrypted value.
    pub(crate) was_unverified: bool,
    /// Whether its old or new contents may have values of the store.
    pub(crate) is_secret: bool,
    /// Whether its old contents may have some from an entry or a template that is no longer known.
    pub(crate) may_hold_values: bool,
    /// Whether it would read a value below an encrypted prefix that it does not get now.
    pub(crate) gains_secret: bool,
    /// The contents on the disk; `None` if there is no file.
    pub(crate) old: Option<Vec<u8>>,
    /// Whether those could be read.
    pub(crate) was_read: bool,
    /// The template that was judged.
    pub(crate) template: Option<Template>,
    /// The services of which it would show a healthy instance, and those of which it does now.
    pub(crate) services: Vec<String>,
    pub(crate) running_services: Vec<String>,
    /// Whether it would list members, and whether it does now.
    pub(crate) has_members: bool,
    pub(crate) has_running_members: bool,
    pub(crate) fate: Fate,
    /// The result of its `check`, if that was run.
    pub(crate) check: Option<Result<(), String>>,
    /// The services that it shows now, and would not show.
    pub(crate) lost_services: Vec<String>,
    /// Whether it lists members now, and would list none.
    pub(crate) loses_all_members: bool,
    pub(crate) warnings: Vec<String>,
}

#[derive(Debug)]
pub(crate) enum Fate {
    /// It would have these contents, which may be the present ones.
    Contents(Vec<u8>),
    Held(HoldReason),
    Failed(String),
}

impl Default for Fate {
    fn default() -> Fate {
        Fate::Failed("it was not rendered".to_owned())
    }
}

impl Report<'_> {
    /// The state of the cluster from which previews are made, if this host becomes `own` with this list.
    pub(crate) fn proposal(self, own: Member, list: List, cx: &mut Cx<'_>) -> Arc<Proposal> {
        Arc::new(Proposal::new(own, list, &self.0.basis, cx))
    }

    /// Whether an earlier entry or template may have left values of the store in the file at this path.
    pub(crate) fn may_have_values(self, path: &Path, cx: &Cx<'_>) -> bool {
        self.0.manifest.may_have_values(path, cx)
    }

    /// Begins the preview of an entry of the new configuration.
    pub(crate) fn preview(
        self,
        rule: &FileRule,
        prefixes: &Arc<EncryptedPrefixes>,
        proposal: &Arc<Proposal>,
        cx: &mut Cx<'_>,
    ) -> FilePreview {
        self.preview_from(Basis::Proposed(proposal.clone()), rule, prefixes, cx)
    }

    /// Begins the preview of an entry and a template that a reload has replaced, in the cluster as it is now.
    pub(crate) fn preview_previous(
        self,
        rule: &FileRule,
        template: Option<&Template>,
        cx: &mut Cx<'_>,
    ) -> FilePreview {
        let prefixes = cx.settings.dynamic.encrypted_prefixes.clone();
        let mut preview = self.preview_from(Basis::Present, rule, &prefixes, cx);
        if let Some(template) = template.cloned() {
            preview.proposed.adopt_template(GivenTemplate { template, is_pinned: true });
        }
        preview
    }

    fn preview_from(
        self,
        basis: Basis,
        rule: &FileRule,
        prefixes: &Arc<EncryptedPrefixes>,
        cx: &mut Cx<'_>,
    ) -> FilePreview {
        let running = self.0.groups.files().find(|file| file.rule.plan.path == rule.plan.path);

        // A reload keeps the state of a file whose entry is the same.
        let proposed = match running.filter(|file| file.rule.is_same(rule)) {
            Some(file) => file.scratch_copy(basis),
            None => GeneratedFile::new(rule.clone(), self.0.lost.clone()).scratch_copy(basis),
        };
        let effect = FileEffect {
            path: proposed.shown(),
            was_failing: running.is_some_and(|file| file.report.failure.is_some()),
            was_unverified: running.is_some_and(|file| file.report.is_held_as_unverified()),
            is_secret: running.is_some_and(|file| file.lookups.is_some()),
            ..FileEffect::default()
        };

        // A read with the rule would apply its `mode`. With an owner, it also finds the links that a write would refuse.
        FilePreview {
            stage: Stage::ReadFile(start_operation(
                OWNER,
                rule.plan.path.clone(),
                FileOp::Read,
                Some(rule).filter(|rule| rule.has_owner()),
                cx,
            )),
            proposed,
            running: running.map(|file| file.scratch_copy(Basis::Present)),
            values: self.0.values.cached(prefixes),
            prefixes: prefixes.clone(),
            readable: running.and_then(|file| file.lookups.as_ref()).map_or_default(secrets::readable_scopes),
            incomplete_renders: 0,
            until: cx.clock.now + PREVIEW_WAIT,
            effect,
        }
    }
}

impl FilePreview {
    pub(crate) fn is_done(&self) -> bool {
        matches!(self.stage, Stage::Done)
    }

    pub(crate) fn effect(&self) -> &FileEffect {
        &self.effect
    }

    pub(crate) fn into_effect(self) -> FileEffect {
        debug_assert!(self.is_done(), "a draft may still exist");
        self.effect
    }

    /// Handles the end of an operation on a file, if this preview waits for it.
    pub(crate) fn on_file(&mut self, id: FileId, result: Result<Option<Vec<u8>>, String>, cx: &mut Cx<'_>) {
        let next = match (&self.stage, result) {
            (Stage::ReadFile(awaited), Ok(now)) if *awaited == id => {
                self.effect.old = now;
                self.effect.was_read = true;
                self.read_template(cx)
            }
            (Stage::ReadTemplate(awaited), read) if *awaited == id => match self.proposed.take_template(read)
            {
                Ok(()) => self.render(cx),
                Err(why) => {
                    // A template that is gone or empty has changed, although there is nothing to compare.
                    self.effect.is_redefined = true;
                    self.fail(why)
                }
            },
            (Stage::WriteDraft(awaited), Ok(_)) if *awaited == id => self.run_check(cx),
            (Stage::ReadFile(awaited) | Stage::WriteDraft(awaited), Err(why)) if *awaited == id => {
                self.effect.is_redefined |= self.differs_from_running();
                self.fail(why)
            }
            (Stage::RemoveDraft(awaited), _) if *awaited == id => Stage::Done,
            _ => return,
        };
        self.enter(next, cx);
    }

    /// Takes the store's answer.
    pub(crate) fn on_value(&mut self, scope: &Scope, outcome: Outcome, cx: &mut Cx<'_>) {
        let Stage::Values(asked) = &mut self.stage else { return };
        asked.retain(|other| other != scope);
        let verify = |found| Verified::new(scope, &found, None, &self.prefixes).values;
        self.values.insert(scope.clone(), outcome.map_err(HoldReason::NoValues).and_then(verify));
        if asked.is_empty() {
            let next = self.render(cx);
            self.enter(next, cx);
        }
    }

    /// Handles the exit of a child, which may be the file's `check`.
    pub(crate) fn on_child(&mut self, id: ChildId, status: &ChildStatus, output: &[u8], cx: &mut Cx<'_>) {
        if let Stage::Check(command) = &self.stage
            && command.id == id
        {
            // The advice for a running file does not help here, because `doctor` knows nothing of this draft.
            let result = if self.effect.is_secret {
                command
                    .outcome(status)
                    .map_err(|ending| format!("{ending}; its output is hidden, because it may quote a value"))
            } else {
                command_result(command, status, output, false)
            };
            self.effect.check = Some(result);
            let next = self.remove_draft(cx);
            self.enter(next, cx);
        }
    }

    /// Has the next tick end its `check`.
    pub(crate) fn cancel(&mut self, now: Instant) {
        if let Stage::Check(command) = &mut self.stage {
            command.expire(now);
        }
    }

    /// What it waits for, as a phrase for people.
    pub(crate) fn awaits(&self) -> String {
        let what = match self.stage {
            Stage::Check(_) => "the check command of",
            Stage::Values(_) => "the keys of",
            Stage::Render { .. } => "the render of",
            _ => "the disk with",
        };
        format!("{what} {}", self.effect.path)
    }

    /// Gives up a step that takes too long.
    pub(crate) fn on_tick(&mut self, cx: &mut Cx<'_>) {
        let next = match &mut self.stage {
            Stage::Check(command) => {
                let Some(result) = command.on_tick(cx) else { return };
                self.effect.check = Some(result);
                self.remove_draft(cx)
            }
            Stage::Render { .. } => return,
            _ if cx.clock.now < self.until => return,
            Stage::Values(asked) => {
                for scope in std::mem::take(asked) {
                    cx.emit(Effect::AskStore(KvClient::Preview(scope.clone()), None));
                    self.values.insert(scope, Err(HoldReason::NoValues(Error::Unreachable)));
                }
                self.render(cx)
            }
            Stage::Done | Stage::RemoveDraft(_) => Stage::Done,
            Stage::WriteDraft(_) | Stage::ReadFile(_) | Stage::ReadTemplate(_) => {
                // Operations on files are performed in order, so a draft that is written late is still removed.
                if matches!(self.stage, Stage::WriteDraft(_)) {
                    self.remove_draft(cx);
                }
                self.effect.is_redefined |= self.differs_from_running();
                self.fail("its disk does not answer".to_owned())
            }
        };
        self.enter(next, cx);
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        match &self.stage {
            Stage::Check(command) => command.deadline(),
            Stage::Render { .. } | Stage::Done => None,
            _ => Some(self.until),
        }
    }

    fn enter(&mut self, stage: Stage, cx: &Cx<'_>) {
        self.stage = stage;
        self.until = cx.clock.now + PREVIEW_WAIT;
    }

    fn differs_from_running(&self) -> bool {
        self.running.as_ref().is_none_or(|running| !running.is_defined_as(&self.proposed))
    }

    fn fail(&mut self, why: String) -> Stage {
        self.effect.fate = Fate::Failed(why);
        Stage::Done
    }

    fn hold(&mut self, reason: HoldReason) -> Stage {
        self.effect.fate = Fate::Held(reason);
        Stage::Done
    }

    fn read_template(&mut self, cx: &mut Cx<'_>) -> Stage {
        let Some(template) = self.proposed.unread_template() else { return self.render(cx) };
        let id = cx.ids.new_file(OWNER);
        cx.out.file(id, template.to_owned(), FileOp::ReadTemplate { target: &self.proposed.rule.plan.path });
        Stage::ReadTemplate(id)
    }

    fn render(&mut self, cx: &mut Cx<'_>) -> Stage {
        self.effect.is_redefined = self.differs_from_running();
        self.effect.is_secret |= self.proposed.lookups.is_some();
        self.effect.template = self.proposed.template().cloned();
        self.draft(0, None, cx)
    }

    /// Renders the proposed file; or the running one, to compare it with `new`.
    fn draft(&mut self, repeats: usize, new: Option<Draft>, cx: &mut Cx<'_>) -> Stage {
        let file = self.running.as_mut().filter(|_| new.is_some()).unwrap_or(&mut self.proposed);
        if let Some(lookups) = &mut file.lookups {
            lookups.update(|scope| self.values.get(scope).cloned());
        }
        match file.draft(self.effect.old.as_deref(), cx) {
            Rendering::Done(result) => self.on_drafted(result, repeats, new, cx),
            Rendering::Pending(id) => Stage::Render { id, repeats, new },
        }
    }

    /// Takes the output of a render, if this preview waits for it.
    pub(crate) fn on_rendered(&mut self, render: RenderId, output: RenderOutput, cx: &mut Cx<'_>) {
        let Stage::Render { id, repeats, new } = &mut self.stage else { return };
        if *id == render {
            let (repeats, new) = (*repeats, new.take());
            let file = self.running.as_mut().filter(|_| new.is_some()).unwrap_or(&mut self.proposed);
            let result = file.on_drafted(output, self.effect.old.as_deref(), cx);
            let next = self.on_drafted(result, repeats, new, cx);
            self.enter(next, cx);
        }
    }

    fn on_drafted(
        &mut self,
        mut result: Result<Draft, NoDraft>,
        repeats: usize,
        new: Option<Draft>,
        cx: &mut Cx<'_>,
    ) -> Stage {
        // Each render that goes round again has asked for a scope that no earlier one has.
        let file = self.running.as_ref().filter(|_| new.is_some()).unwrap_or(&self.proposed);
        if matches!(result, Err(NoDraft::NeedsValues)) && unknown_scopes(file, &self.values).is_empty() {
            if repeats < self.values.len() {
                return self.draft(repeats + 1, new, cx);
            }
            result = Err(NoDraft::Failed("it reads other keys in each render".to_owned()));
        }
        if let Some(new) = new {
            return self.evaluate(new, result.ok(), cx);
        }

        let gains_secret = |lookups| secrets::gains_secret(lookups, &self.readable, &self.prefixes);
        self.effect.gains_secret = self.proposed.lookups.as_ref().is_some_and(gains_secret);

        match result {
            Ok(draft) if self.running.is_some() => self.draft(0, Some(draft), cx),
            Ok(draft) => self.evaluate(draft, None, cx),
            Err(NoDraft::NeedsValues) => self.ask_for_values(cx),
            Err(NoDraft::Held(reason)) => self.hold(reason),
            Err(NoDraft::Failed(why)) => self.fail(why),
        }
    }

    fn ask_for_values(&mut self, cx: &mut Cx<'_>) -> Stage {
        // Each value may name the next key.
        self.incomplete_renders += 1;
        if self.incomplete_renders > PREVIEW_VALUE_ROUNDS {
            return self
                .fail(format!("its keys depend on each other more than {PREVIEW_VALUE_ROUNDS} times"));
        }

        let asked = unknown_scopes(&self.proposed, &self.values);
        for scope in &asked {
            let ask = KvAsk::of_files(scope.clone(), None);
            cx.emit(Effect::AskStore(KvClient::Preview(scope.clone()), Some(ask)));
        }
        Stage::Values(asked)
    }

    /// Compares the draft with what the running file shows, and has it checked if the agent would write it.
    fn evaluate(&mut self, new: Draft, old: Option<Draft>, cx: &mut Cx<'_>) -> Stage {
        // The render has shown that the template works, but the agent does not know the cluster that it would list.
        if let Some(reason) = cx.stale_services() {
            return self.hold(HoldReason::Stale(reason));
        }

        let now = self.effect.old.as_deref();
        (self.effect.services, self.effect.has_members) = new.shown();
        if let Some(old) = old {
            (self.effect.running_services, self.effect.has_running_members) = old.shown();
            let lost = old.services.into_iter().filter(|service| !new.services.contains(service));
            self.effect.lost_services = lost.map(|service| service.0).collect();
            self.effect.loses_all_members = self.proposed.rule.choice.service().is_none()
                && old.members > Some(0)
                && new.members == Some(0);
        }
        self.effect.warnings = new.warnings;

        let rule = &self.proposed.rule;
        if let Some(members) = new.members.filter(|members| *members < rule.at_least) {
            return self.hold(HoldReason::TooFewMembers { members, at_least: rule.at_least });
        }

        // A changed check may refuse the present contents, and would then stop the next update.
        let needs_check = rule.plan.check.is_some() && (self.effect.is_redefined || now != Some(&new.bytes));
        let stage = if needs_check {
            let write = FileOp::Keep(Contents(&new.bytes));
            Stage::WriteDraft(start_operation(OWNER, preview_path(&rule.plan.path), write, Some(rule), cx))
        } else {
            Stage::Done
        };
        self.effect.fate = Fate::Contents(new.bytes);
        stage
    }

    fn run_check(&self, cx: &mut Cx<'_>) -> Stage {
        let plan = &self.proposed.rule.plan;
        let line = check_command(plan.check.as_deref().unwrap_or_default(), &preview_path(&plan.path));
        Stage::Check(Command::start(ChildOwner::Reload, &line, FILE_COMMAND, cx))
    }

    fn remove_draft(&self, cx: &mut Cx<'_>) -> Stage {
        let path = preview_path(&self.proposed.rule.plan.path);
        Stage::RemoveDraft(start_operation(OWNER, path, FileOp::Remove, None, cx))
    }
}

fn unknown_scopes(file: &GeneratedFile, values: &BTreeMap<Scope, Values>) -> Vec<Scope> {
    let scopes = file.lookups.iter().flat_map(|lookups| lookups.scopes.keys());
    scopes.filter(|scope| !values.contains_key(*scope)).cloned().collect()
}
