//! What a generation would do to the generated files. Each file gets an [update](super::update) that stops after `check`.
//!
//! A check may need a file that does not exist yet, such as a certificate. So if one fails, the missing files are created, and the
//! check runs again.
//!
//! Invariants: a preview changes no file that exists, and runs no `reload`. It ends only when its commands have ended, and its
//! drafts and the files that it has created are removed, even if it is cancelled. Only a new directory stays, empty.

mod effect;
mod file;
mod mirrors;

pub(crate) use self::effect::{Fate, FileEffect};

use self::file::{FilePreview, Inputs};
use self::mirrors::{Directory, Part};
use super::Report;
use super::basis::{Basis, Proposal};
use super::group::Arrival;
use super::loaded::mentions;
use super::operations::start_operation;
use super::update::Target;
use crate::cx::Cx;
use crate::cx::ids::FileOwner;
use crate::limits::PREVIEW_WAIT;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use villein_config::generation::Entry;
use villein_core::catalog::List;
use villein_core::member::Member;
use villein_core::store::kv::{Outcome, Scope};
use villein_core::time::Instant;
use villein_model::encryption::EncryptedPrefixes;
use villein_model::io::{Contents, FileId, FileOp};
use villein_model::render::mirrored::Mirrored;

/// The previews of some entries, one at a time.
#[derive(Debug)]
pub(crate) struct Previews {
    /// The first `count` are the caller's. The files of their mirrored directories follow.
    entries: Vec<Entry>,
    count: usize,
    /// Both by the places of their entries.
    directories: BTreeMap<usize, Directory>,
    parts: BTreeMap<usize, Part>,
    cluster: Cluster,
    may_create: bool,
    is_cancelled: bool,
    /// By the places of their entries.
    effects: BTreeMap<usize, FileEffect>,
    waiting: VecDeque<usize>,
    /// The missing files that it has tried to create, and those of them that it has to remove.
    tried: BTreeSet<usize>,
    created: Vec<usize>,
    stage: Stage,
}

/// The state from which previews are made.
#[derive(Debug)]
pub(crate) struct Cluster {
    /// `None` for the cluster as it is.
    pub(crate) proposal: Option<Arc<Proposal>>,
    pub(crate) prefixes: Arc<EncryptedPrefixes>,
}

#[derive(Debug)]
enum Stage {
    /// The next step can begin.
    Between,
    Previewing(usize, Box<FilePreview>),
    Creating {
        id: FileId,
        until: Instant,
    },
    /// It removes a file or creates a directory, and goes on whatever the result is.
    Waiting {
        id: FileId,
        until: Instant,
    },
    Done,
}

impl Report<'_> {
    /// The state of the cluster if this host becomes `own` with this list.
    pub(crate) fn proposal(self, own: Member, list: List, cx: &mut Cx<'_>) -> Arc<Proposal> {
        Arc::new(Proposal::new(own, list, &self.0.basis, cx))
    }
}

impl Previews {
    /// Without `may_create`, a check that needs a missing file counts as not run.
    pub(crate) fn new(entries: Vec<Entry>, cluster: Cluster, may_create: bool) -> Previews {
        // Templates may list the files of a mirror.
        let mut waiting: Vec<usize> = (0..entries.len()).collect();
        waiting.sort_by_key(|at| !entries[*at].rule.is_mirror());
        Previews {
            waiting: waiting.into(),
            count: entries.len(),
            directories: BTreeMap::new(),
            parts: BTreeMap::new(),
            entries,
            cluster,
            may_create,
            is_cancelled: false,
            effects: BTreeMap::new(),
            tried: BTreeSet::new(),
            created: Vec::new(),
            stage: Stage::Between,
        }
    }

    /// Takes the result of something that it may have started.
    pub(crate) fn on_arrival(&mut self, arrival: Arrival<'_>, cx: &mut Cx<'_>) {
        match (&mut self.stage, arrival) {
            (Stage::Previewing(_, file), arrival) => file.on_arrival(arrival, cx),
            (Stage::Creating { id: awaited, .. }, Arrival::File(id, result)) if id == *awaited => {
                // Somebody else has created it first, or nobody can.
                if result != Ok(None) {
                    self.created.pop();
                }
                self.stage = Stage::Between;
            }
            (Stage::Waiting { id: awaited, .. }, Arrival::File(id, _)) if id == *awaited => {
                self.stage = Stage::Between;
            }
            _ => {}
        }
    }

    /// Takes the store's answer.
    pub(crate) fn on_value(&mut self, scope: &Scope, outcome: Outcome, cx: &mut Cx<'_>) {
        if let Stage::Previewing(_, file) = &mut self.stage {
            file.on_value(scope, outcome, cx);
        }
    }

    /// Ends its command, and previews nothing further. The effects are incomplete then.
    pub(crate) fn cancel(&mut self, now: Instant) {
        self.waiting.clear();
        self.may_create = false;
        self.is_cancelled = true;
        if let Stage::Previewing(_, file) = &mut self.stage {
            file.cancel(now);
        }
    }

    /// Returns whether it has ended.
    pub(crate) fn advance(&mut self, files: Report<'_>, cx: &mut Cx<'_>) -> bool {
        if let Stage::Previewing(_, file) = &mut self.stage {
            file.on_addresses(files.0.addresses.table(), cx);
            file.on_arrival(Arrival::Tick, cx);
        }

        self.stage = match std::mem::replace(&mut self.stage, Stage::Between) {
            Stage::Previewing(at, file) if file.is_done() => {
                self.on_previewed(at, file.into_effect(), files, cx)
            }
            // Operations on files are performed in order, so a file that is created late is still removed.
            Stage::Creating { until, .. } | Stage::Waiting { until, .. } if until <= cx.clock.now => {
                self.next_stage(files, cx)
            }
            Stage::Between => self.next_stage(files, cx),
            stage => stage,
        };
        matches!(self.stage, Stage::Done)
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        match &self.stage {
            Stage::Between => Some(Instant::ORIGIN),
            Stage::Previewing(_, file) => file.deadline(),
            Stage::Creating { until, .. } | Stage::Waiting { until, .. } => Some(*until),
            Stage::Done => None,
        }
    }

    /// What it waits for, as a phrase for people.
    pub(crate) fn awaits(&self) -> String {
        match &self.stage {
            Stage::Previewing(_, file) => file.awaits(),
            _ => "the disk with the generated files".to_owned(),
        }
    }

    /// One for each entry, in their order, unless it was cancelled.
    pub(crate) fn take_effects(&mut self) -> Vec<FileEffect> {
        std::mem::take(&mut self.effects).into_values().collect()
    }

    fn on_previewed(&mut self, at: usize, effect: FileEffect, files: Report<'_>, cx: &mut Cx<'_>) -> Stage {
        let is_mirror = self.entries[at].rule.is_mirror() && !self.is_cancelled;
        let creates_directory = is_mirror && self.may_create && effect.creates().is_some();
        if is_mirror {
            self.expand(at, &effect, effect.old.is_some() || creates_directory, files.0);
            self.tried.insert(at);
        }
        self.on_part_previewed(at, &effect);
        self.effects.insert(at, effect);

        if !creates_directory {
            return self.next_stage(files, cx);
        }
        let (path, op) = (self.entries[at].rule.plan.path.clone(), FileOp::Directory { creates: true });
        Stage::Waiting {
            id: start_operation(FileOwner::Reload, path, op, None, cx),
            until: cx.clock.now + PREVIEW_WAIT,
        }
    }

    fn next_stage(&mut self, files: Report<'_>, cx: &mut Cx<'_>) -> Stage {
        let until = cx.clock.now + PREVIEW_WAIT;
        if self.may_create
            && self.effects.len() == self.entries.len()
            && self.effects.range(..self.count).any(|(_, effect)| effect.fails_check())
            && let Some(id) = self.create_next(cx)
        {
            let failed = self.effects.range(..self.count).filter(|(_, effect)| effect.fails_check());
            self.waiting = failed.map(|(at, _)| *at).collect();
            return Stage::Creating { id, until };
        }

        if let Some(at) = self.waiting.pop_front() {
            let basis = self.cluster.proposal.clone().map_or(Basis::Present, Basis::Proposed);
            let value = self.parts.get(&at).map(|part| part.value.clone());
            let names = if value.is_some() { Ok(Mirrored::default()) } else { self.names(files.0) };
            let inputs = Inputs { basis, names, value };
            let file = FilePreview::begin(files.0, &self.entries[at], inputs, &self.cluster.prefixes, cx);
            return Stage::Previewing(at, file.into());
        }
        if let Some(at) = self.created.pop() {
            let path = self.entries[at].rule.plan.path.clone();
            return Stage::Waiting {
                id: start_operation(FileOwner::Reload, path, FileOp::Remove, None, cx),
                until,
            };
        }

        if !self.may_create {
            self.excuse_checks();
        }
        self.fold_parts();
        Stage::Done
    }

    /// Creates a missing file that has passed its own check.
    fn create_next(&mut self, cx: &mut Cx<'_>) -> Option<FileId> {
        let mut untried = self.effects.iter().filter(|(at, _)| !self.tried.contains(at));
        let (at, effect, contents) =
            untried.find_map(|(at, effect)| Some((*at, effect, effect.creates()?)))?;
        self.tried.insert(at);
        self.created.push(at);

        let rule = &self.entries[at].rule;
        let op = FileOp::Replace { old: None, new: Contents(contents), mode: effect.mode };
        Some(start_operation(FileOwner::Reload, rule.plan.path.clone(), op, Some(&Target::of(rule)), cx))
    }

    /// A dry run cannot tell whether a check fails for want of a missing file. It assumes so if the contents or the command name
    /// that file or its directory. The reload itself runs the check.
    fn excuse_checks(&mut self) {
        let missing = self.effects.iter().filter(|(_, effect)| effect.creates().is_some());
        let missing: Vec<_> = missing.map(|(at, _)| &self.entries[*at].rule).collect();

        for (at, effect) in self.effects.range_mut(..self.count).filter(|(_, effect)| effect.fails_check()) {
            let Fate::Contents(contents) = &effect.fate else { continue };
            let check = self.entries[*at].rule.plan.check.as_deref().unwrap_or_default();
            let needed = missing.iter().find(|rule| {
                let path = &rule.plan.path;
                let directory = path.parent().filter(|directory| directory.parent().is_some());
                let names = [path.file_name(), directory.map(std::path::Path::as_os_str)];
                let mut names = names.into_iter().flatten().map(std::ffi::OsStr::as_encoded_bytes);
                names.any(|name| mentions(contents, name) || mentions(check, name))
            });

            if let Some(needed) = needed.map(|rule| rule.shown_path()) {
                effect.check = None;
                effect
                    .warnings
                    .push(format!("its check could not be run, because {needed} does not exist yet"));
            }
        }
    }
}
