//! Drives the preview of one file: an update that stops after `check`.
//!
//! Its step of rendering makes the file twice, as proposed and as it runs, from copies that leave the running file alone.

use super::effect::{Fate, FileEffect};
use crate::cx::Cx;
use crate::cx::child::Command;
use crate::cx::effect::Effect;
use crate::cx::ids::{ChildOwner, FileOwner};
use crate::cx::request::{KvAsk, KvClient};
use crate::features::files::basis::Basis;
use crate::features::files::file::draft::{Draft, NoDraft};
use crate::features::files::file::{GeneratedFile, Rendering};
use crate::features::files::group::Arrival;
use crate::features::files::mirror::listings::Names;
use crate::features::files::operations::{command_result, start_operation};
use crate::features::files::report::HoldReason;
use crate::features::files::update::{
    Decision, Event, Program, Purpose, Rendered, Step, Target, Task, Update, Wanted,
};
use crate::features::files::verified::{Values, Verified};
use crate::features::files::{Files, secrets};
use crate::io::render::RenderId;
use crate::limits::{FILE_COMMAND, PREVIEW_WAIT};
use std::collections::BTreeMap;
use std::sync::Arc;
use villein_config::entry::file::Source;
use villein_config::generation::Entry;
use villein_core::store::kv::{Error, Found, Outcome, Scope};
use villein_core::time::Instant;
use villein_model::encryption::EncryptedPrefixes;
use villein_model::io::{FileId, FileOp};
use villein_model::render::external::Addresses;

/// Times that it fetches further keys for one template.
const PREVIEW_VALUE_ROUNDS: u32 = 32;

const OWNER: FileOwner = FileOwner::Reload;

#[derive(Debug)]
pub(super) struct FilePreview {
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
    /// `None` once it has ended.
    update: Option<Update>,
    awaited: Awaited,
    /// When a wait for the disk or the store is given up.
    until: Instant,
    effect: FileEffect,
}

/// What a file is made from, apart from its entry.
pub(super) struct Inputs {
    pub(super) basis: Basis,
    pub(super) names: Names,
    /// Set for a mirrored file: the value of its key.
    pub(super) value: Option<Arc<Found>>,
}

#[derive(Debug)]
enum Awaited {
    /// A step of the update.
    File(FileId),
    Check(Command),
    /// The parts of its step of rendering, in their order.
    Permissions(FileId),
    Template(FileId),
    Values(Vec<Scope>),
    Addresses,
    /// The proposed file is rendered; or the running one, once there is a draft to compare it with.
    Render {
        id: RenderId,
        repeats: usize,
        new: Option<Draft>,
    },
    Nothing,
}

impl FilePreview {
    pub(super) fn begin(
        files: &Files,
        Entry { rule, template }: &Entry,
        Inputs { basis, names, value }: Inputs,
        prefixes: &Arc<EncryptedPrefixes>,
        cx: &mut Cx<'_>,
    ) -> FilePreview {
        let running = files.groups.files().find(|file| file.rule.plan.path == rule.plan.path);

        // A reload keeps the state of a file whose entry is the same.
        let mut proposed = match running.filter(|file| file.rule.is_same(rule)) {
            Some(file) => file.scratch_copy(basis),
            None => GeneratedFile::new(rule.clone(), files.lost.clone()).scratch_copy(basis),
        };
        proposed.set_template(template.clone());
        proposed.listed.given = names;
        let values = match (value, &rule.source) {
            (Some(found), Source::Key(key)) => [(Scope::Key(key.clone()), Ok(found))].into(),
            _ => files.values.cached(prefixes),
        };

        let effect = FileEffect {
            path: proposed.shown(),
            was_failing: running.is_some_and(|file| file.report.failure.is_some()),
            was_unverified: running.is_some_and(GeneratedFile::has_unverified_value),
            has_values: running.is_some_and(|file| file.lookups.is_some()),
            is_declared_public: rule.is_declared_public()
                && running.is_some_and(|file| file.rule.is_declared_public())
                && !files.manifest.verdicts.history(&rule.plan.path).has_secret,
            ..FileEffect::default()
        };
        let task =
            Task { reload: None, purpose: Purpose::Preview, may_repair: false, log: rule.program_log() };
        let mut preview = FilePreview {
            proposed,
            running: running.map(|file| file.scratch_copy(Basis::Present)),
            values,
            prefixes: prefixes.clone(),
            readable: running.and_then(|file| file.lookups.as_ref()).map_or_default(secrets::readable_scopes),
            incomplete_renders: 0,
            update: Some(Update::new(task, vec![Target::of(rule)])),
            awaited: Awaited::Nothing,
            until: cx.clock.now + PREVIEW_WAIT,
            effect,
        };
        preview.awaited = preview.perform_step(cx);
        preview
    }

    pub(super) fn is_done(&self) -> bool {
        self.update.is_none()
    }

    pub(super) fn into_effect(self) -> FileEffect {
        debug_assert!(self.is_done(), "a draft may still exist");
        self.effect
    }

    pub(super) fn on_arrival(&mut self, arrival: Arrival<'_>, cx: &mut Cx<'_>) {
        let next = match (&mut self.awaited, arrival) {
            (Awaited::File(awaited), Arrival::File(id, result)) if *awaited == id => {
                self.feed(Event::File(result), cx)
            }
            (Awaited::Permissions(awaited), Arrival::File(id, found)) if *awaited == id => {
                self.effect.is_public = found != Ok(None) && !self.proposed.rule.is_declared_private();
                self.read_template(cx)
            }
            (Awaited::Template(awaited), Arrival::File(id, read)) if *awaited == id => {
                match self.proposed.take_template(read) {
                    Ok(()) => self.render(cx),
                    Err(why) => {
                        // A template that is gone or empty has changed, although there is nothing to compare.
                        self.effect.is_redefined = true;
                        self.conclude(Fate::Failed(why), cx)
                    }
                }
            }
            (Awaited::Render { id: awaited, repeats, new }, Arrival::Rendered(id, output))
                if *awaited == id =>
            {
                let (repeats, new) = (*repeats, new.take());
                let file = self.running.as_mut().filter(|_| new.is_some()).unwrap_or(&mut self.proposed);
                let result = file.on_drafted(output, self.effect.old.as_deref(), cx);
                self.on_drafted(result, repeats, new, cx)
            }
            (Awaited::Check(command), Arrival::Child(id, status, output)) if command.id == id => {
                let is_hidden = self.effect.has_values && !self.effect.may_be_shown();
                let result = command_result(command, status, output, is_hidden);
                self.on_checked(result, cx)
            }
            (Awaited::Check(command), Arrival::Tick) => {
                let Some(result) = command.on_tick(cx) else { return };
                self.on_checked(result, cx)
            }
            (Awaited::Render { .. } | Awaited::Nothing, _) => return,
            (_, Arrival::Tick) if self.until <= cx.clock.now => self.give_up(cx),
            _ => return,
        };
        self.wait_for(next, cx);
    }

    /// Takes the store's answer.
    pub(super) fn on_value(&mut self, scope: &Scope, outcome: Outcome, cx: &mut Cx<'_>) {
        let Awaited::Values(asked) = &mut self.awaited else { return };
        asked.retain(|other| other != scope);
        let verify = |found| Verified::new(scope, &found, None, &self.prefixes).values;
        self.values.insert(scope.clone(), outcome.map_err(HoldReason::NoValues).and_then(verify));
        if asked.is_empty() {
            let next = self.render(cx);
            self.wait_for(next, cx);
        }
    }

    /// Goes on if it waits for addresses, and the agent has them all.
    pub(super) fn on_addresses(&mut self, table: &Arc<Addresses>, cx: &mut Cx<'_>) {
        let names = &self.proposed.addresses.names;
        if matches!(self.awaited, Awaited::Addresses) && names.iter().all(|name| table.contains_key(name)) {
            self.proposed.addresses.table = table.clone();
            let next = self.render(cx);
            self.wait_for(next, cx);
        }
    }

    /// Has the next tick end its `check`.
    pub(super) fn cancel(&mut self, now: Instant) {
        if let Awaited::Check(command) = &mut self.awaited {
            command.expire(now);
        }
    }

    /// What it waits for, as a phrase for people.
    pub(super) fn awaits(&self) -> String {
        let what = match self.awaited {
            Awaited::Check(_) => "the check command of",
            Awaited::Values(_) => "the keys of",
            Awaited::Addresses => "the DNS names of",
            Awaited::Render { .. } => "the render of",
            _ => "the disk with",
        };
        format!("{what} {}", self.effect.path)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        match &self.awaited {
            Awaited::Check(command) => command.deadline(),
            Awaited::Render { .. } => None,
            Awaited::Nothing => Some(Instant::ORIGIN),
            _ => Some(self.until),
        }
    }

    fn wait_for(&mut self, awaited: Awaited, cx: &Cx<'_>) {
        self.awaited = awaited;
        self.until = cx.clock.now + PREVIEW_WAIT;
    }

    fn give_up(&mut self, cx: &mut Cx<'_>) -> Awaited {
        let why = "its disk does not answer".to_owned();
        match std::mem::replace(&mut self.awaited, Awaited::Nothing) {
            Awaited::Values(asked) => {
                for scope in asked {
                    cx.emit(Effect::AskStore(KvClient::Preview(scope.clone()), None));
                    self.values.insert(scope, Err(HoldReason::NoValues(Error::Unreachable)));
                }
                self.render(cx)
            }
            Awaited::File(_) => self.feed(Event::File(Err(why)), cx),
            _ => self.conclude(Fate::Failed(why), cx),
        }
    }

    fn perform_step(&mut self, cx: &mut Cx<'_>) -> Awaited {
        match self.update.as_ref().expect("it has not ended").step() {
            Step::File { path, op, like } => Awaited::File(start_operation(OWNER, path, op, like, cx)),
            Step::Check(line) => Awaited::Check(Command::start(ChildOwner::Reload, &line, FILE_COMMAND, cx)),
            Step::Render { path, present, .. } => {
                self.effect.old = present.map(<[u8]>::to_vec);
                // A rollback leaves a directory as it is.
                self.effect.was_read = !self.proposed.rule.is_mirror();
                Awaited::Permissions(start_operation(OWNER, path.to_owned(), FileOp::TestPublic, None, cx))
            }
            step => unreachable!("a preview ends before {step:?}"),
        }
    }

    /// Gives the update the result of its step, and performs the next one.
    fn feed(&mut self, event: Event, cx: &mut Cx<'_>) -> Awaited {
        let update = self.update.take().expect("it has not ended");
        match update.handle(cx.clock.now, event, &mut Program::default()) {
            Decision::Continue(update) => {
                self.update = Some(update);
                self.perform_step(cx)
            }
            Decision::End(outcome) => {
                let change = outcome.files.into_iter().next().expect("there is one file").change;
                // A failed check is reported beside the contents that it has refused.
                if let (Err(why), None) = (change, &self.effect.check) {
                    self.effect.fate = Fate::Failed(why);
                }
                self.effect.is_redefined |= self.differs_from_running();
                Awaited::Nothing
            }
        }
    }

    fn on_checked(&mut self, result: Result<(), String>, cx: &mut Cx<'_>) -> Awaited {
        self.effect.check = Some(result.clone());
        self.feed(Event::Ran(result), cx)
    }

    /// Ends the step of rendering.
    fn conclude(&mut self, fate: Fate, cx: &mut Cx<'_>) -> Awaited {
        // A changed check may refuse the present contents, and would then stop the next update.
        let wanted = match &fate {
            _ if self.proposed.rule.is_mirror() => Wanted::Present,
            Fate::Contents(new) if self.effect.old.as_ref() == Some(new) && !self.effect.is_redefined => {
                Wanted::Present
            }
            Fate::Contents(new) => Wanted::Contents(new.clone()),
            Fate::Held(_) | Fate::Failed(_) => Wanted::Present,
        };
        self.effect.fate = fate;
        self.effect.mode = self.proposed.mode_if_new();
        self.feed(Event::Rendered(Rendered::new(Ok(wanted), self.effect.mode)), cx)
    }

    fn differs_from_running(&self) -> bool {
        self.running.as_ref().is_none_or(|running| !running.is_defined_as(&self.proposed))
    }

    fn read_template(&mut self, cx: &mut Cx<'_>) -> Awaited {
        let Some(template) = self.proposed.unread_template() else { return self.render(cx) };
        let id = cx.ids.new_file(OWNER);
        cx.out.file(id, template.to_owned(), FileOp::ReadTemplate { target: &self.proposed.rule.plan.path });
        Awaited::Template(id)
    }

    fn render(&mut self, cx: &mut Cx<'_>) -> Awaited {
        self.effect.is_redefined = self.differs_from_running();
        if let Some(prefix) = self.proposed.rule.prefix() {
            return self.find_keys(&Scope::Tree(prefix.clone()), cx);
        }
        self.effect.has_values |= self.proposed.lookups.is_some();
        self.effect.template = self.proposed.template().cloned();
        self.draft(0, None, cx)
    }

    /// Takes the place of the render for a mirror. Its lines will be the names of its files, which are no secret.
    fn find_keys(&mut self, scope: &Scope, cx: &mut Cx<'_>) -> Awaited {
        self.effect.has_values = false;
        match self.values.get(scope).cloned() {
            None => self.ask_for_values(cx),
            Some(Err(reason)) => self.conclude(Fate::Held(reason), cx),
            Some(Ok(found)) => {
                self.effect.keys = Some(found);
                self.conclude(Fate::Contents(Vec::new()), cx)
            }
        }
    }

    /// Renders the proposed file; or the running one, to compare it with `new`.
    fn draft(&mut self, repeats: usize, new: Option<Draft>, cx: &mut Cx<'_>) -> Awaited {
        let file = self.running.as_mut().filter(|_| new.is_some()).unwrap_or(&mut self.proposed);
        if let Some(lookups) = &mut file.lookups {
            lookups.update(|scope| self.values.get(scope).cloned());
        }
        match file.draft(self.effect.old.as_deref(), cx) {
            Rendering::Done(result) => self.on_drafted(result, repeats, new, cx),
            Rendering::Pending(id) => Awaited::Render { id, repeats, new },
        }
    }

    fn on_drafted(
        &mut self,
        mut result: Result<Draft, NoDraft>,
        repeats: usize,
        new: Option<Draft>,
        cx: &mut Cx<'_>,
    ) -> Awaited {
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
        self.effect.is_declared_public &= !self
            .proposed
            .lookups
            .as_ref()
            .is_some_and(|lookups| secrets::has_secret(lookups, &self.prefixes));
        match result {
            Ok(draft) if self.running.is_some() => self.draft(0, Some(draft), cx),
            Ok(draft) => self.evaluate(draft, None, cx),
            Err(NoDraft::NeedsValues) => self.ask_for_values(cx),
            Err(NoDraft::NeedsAddresses) => {
                cx.emit(Effect::ResolveForPreview(self.proposed.addresses.names.clone()));
                Awaited::Addresses
            }
            Err(NoDraft::Held(reason)) => self.conclude(Fate::Held(reason), cx),
            Err(NoDraft::Failed(why)) => self.conclude(Fate::Failed(why), cx),
        }
    }

    fn ask_for_values(&mut self, cx: &mut Cx<'_>) -> Awaited {
        // Each value may name the next key.
        self.incomplete_renders += 1;
        if self.incomplete_renders > PREVIEW_VALUE_ROUNDS {
            let why = format!("its keys depend on each other more than {PREVIEW_VALUE_ROUNDS} times");
            return self.conclude(Fate::Failed(why), cx);
        }

        let asked = unknown_scopes(&self.proposed, &self.values);
        for scope in &asked {
            let ask = KvAsk::of_files(scope.clone(), None);
            cx.emit(Effect::AskStore(KvClient::Preview(scope.clone()), Some(ask)));
        }
        Awaited::Values(asked)
    }

    /// Compares the draft with what the running file shows.
    fn evaluate(&mut self, new: Draft, old: Option<Draft>, cx: &mut Cx<'_>) -> Awaited {
        // The render has shown that the template works, but the agent does not know the cluster that it would list.
        if let Some(reason) = cx.stale_services() {
            return self.conclude(Fate::Held(HoldReason::Stale(reason)), cx);
        }

        let (effect, rule) = (&mut self.effect, &self.proposed.rule);
        (effect.services, effect.has_members) = new.shown();
        if let Some(old) = old {
            (effect.running_services, effect.has_running_members) = old.shown();
            let lost = old.services.into_iter().filter(|service| !new.services.contains(service));
            effect.lost_services = lost.map(|service| service.0).collect();
            effect.loses_all_members =
                rule.choice.service().is_none() && old.members > Some(0) && new.members == Some(0);
        }
        effect.warnings = new.warnings;

        let fate = match new.members.filter(|members| *members < rule.at_least) {
            Some(members) => Fate::Held(HoldReason::TooFewMembers { members, at_least: rule.at_least }),
            None => Fate::Contents(new.bytes),
        };
        self.conclude(fate, cx)
    }
}

fn unknown_scopes(file: &GeneratedFile, values: &BTreeMap<Scope, Values>) -> Vec<Scope> {
    let scopes = file.lookups.iter().flat_map(|lookups| lookups.scopes.keys());
    scopes.filter(|scope| !values.contains_key(*scope)).cloned().collect()
}
