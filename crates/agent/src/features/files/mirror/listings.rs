//! What mirrored directories and the templates that list them tell each other, across all groups.
//!
//! A template gets the names of the files that are there. A mirror learns which of its files a template may still list.
//! Invariant: a file is freed for removal only after every template of another program has been told of it, and has followed.

use super::{Audience, Mirror};
use crate::cx::Cx;
use crate::features::files::group::Group;
use crate::features::files::groups::Groups;
use crate::features::files::lookups::Lack;
use crate::features::files::schedule::Urgency;
use crate::features::files::values::Cache;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use villein_core::store::kv::Outcome;
use villein_core::time::{Instant, earliest};
use villein_model::render::mirrored::Mirrored;

/// The names in each mirrored directory, or why they are not known.
pub(in crate::features::files) type Directories = BTreeMap<PathBuf, Result<Vec<String>, Lack>>;

/// What a template gets of those.
pub(in crate::features::files) type Names = Result<Mirrored, Lack>;

/// The schedule of that exchange.
#[derive(Debug, Default)]
pub(in crate::features::files) struct Exchange {
    has_mirrors: bool,
    due: Option<Instant>,
}

/// What one template has made of the names.
#[derive(Debug)]
pub(in crate::features::files) struct Listed {
    pub(in crate::features::files) given: Names,
    /// What it was given for its last render, and for the last one that has yielded contents.
    attempted: Option<Names>,
    made: Mirrored,
    /// The files that its own file or the backup may name; `None` until an update has confirmed its contents.
    named: Option<BTreeSet<PathBuf>>,
}

impl Exchange {
    /// The first updates of a generation must not render a template with the directories of the last one.
    pub(in crate::features::files) fn on_switched(
        &mut self,
        groups: &mut Groups,
        values: &Cache,
        cx: &mut Cx<'_>,
    ) {
        let had_mirrors = self.has_mirrors;
        self.has_mirrors = groups.files().any(|file| file.mirror.is_some());
        if had_mirrors || self.has_mirrors {
            self.run(groups, values, cx);
        }
    }

    /// An update has ended, or values have arrived.
    pub(in crate::features::files) fn on_news(&mut self) {
        if self.has_mirrors {
            self.due = Some(Instant::ORIGIN);
        }
    }

    pub(in crate::features::files) fn on_confirmed(
        &mut self,
        directory: &Path,
        outcome: &Outcome,
        groups: &mut Groups,
        now: Instant,
    ) {
        let file = groups.files_mut().find(|file| file.rule.plan.path == directory);
        if let Some(mirror) = file.and_then(|file| file.mirror.as_mut()) {
            mirror.on_confirmed(outcome, now);
            self.on_news();
        }
    }

    pub(in crate::features::files) fn on_tick(
        &mut self,
        groups: &mut Groups,
        values: &Cache,
        cx: &mut Cx<'_>,
    ) {
        if self.due.is_some_and(|due| due <= cx.clock.now) {
            self.run(groups, values, cx);
        }
    }

    pub(in crate::features::files) fn deadline(&self) -> Option<Instant> {
        self.due
    }

    fn run(&mut self, groups: &mut Groups, values: &Cache, cx: &mut Cx<'_>) {
        let now = cx.clock.now;
        self.due = None;
        groups.change(|group| {
            let mut has_news = false;
            for mirror in group.mirrors_mut() {
                has_news |= mirror.follow(values.tree(&mirror.prefix), cx);
                self.due = earliest([self.due, mirror.confirm(cx)]);
            }
            if has_news {
                group.plan_update(Urgency::Usual, now);
            }
        });

        let mirrors = groups.iter().flat_map(Group::mirrors);
        let directories: Directories = mirrors.map(|mirror| mirror.listing(Audience::OtherProgram)).collect();
        groups.change(|group| group.set_directories(&directories, now));

        // Only a template's own update can tell whether it has dropped a file in the same change.
        let mut listed_elsewhere = BTreeSet::new();
        for group in groups.iter() {
            let others = || groups.members().filter(|(other, _)| other.reader() != group.reader());
            let gone = group.mirrors().flat_map(Mirror::gone);
            listed_elsewhere
                .extend(gone.filter(|path| others().any(|(_, file)| file.may_list(path))).cloned());
        }
        groups.change(|group| {
            let mut has_news = false;
            for mirror in group.mirrors_mut() {
                has_news |= mirror.release(|path| listed_elsewhere.contains(path));
            }
            if has_news {
                group.plan_update(Urgency::Usual, now);
            }
        });
    }
}

impl Mirror {
    /// Its element of the [`Directories`].
    pub(in crate::features::files) fn listing(
        &self,
        audience: Audience,
    ) -> (PathBuf, Result<Vec<String>, Lack>) {
        (self.rule.plan.path.clone(), self.names(audience))
    }

    fn gone(&self) -> impl Iterator<Item = &PathBuf> {
        self.files.values().filter(|one| one.key.is_gone()).map(|one| &one.file.rule.plan.path)
    }
}

impl Listed {
    /// Whether the names have changed since the last render.
    pub(in crate::features::files) fn is_outdated(&self) -> bool {
        self.attempted.as_ref() != Some(&self.given)
    }

    /// The names for a render that begins now. From then on, they may reach the disk.
    pub(in crate::features::files) fn begin_render(&mut self) -> Names {
        self.attempted = Some(self.given.clone());
        if let (Some(named), Ok(given)) = (&mut self.named, &self.given) {
            named.extend(given.paths());
        }
        self.given.clone()
    }

    pub(in crate::features::files) fn on_made(&mut self, names: Mirrored) {
        self.made = names;
    }

    /// The file holds what was made last, and has no backup.
    pub(in crate::features::files) fn on_settled(&mut self) {
        self.named = Some(self.made.paths().collect());
    }

    /// Whether the contents that were made last may name this file.
    pub(in crate::features::files) fn has_made(&self, path: &Path) -> bool {
        self.made.contains(path)
    }

    /// Whether the file or its backup may name this one; `None` if that is not known.
    pub(in crate::features::files) fn names(&self, path: &Path) -> Option<bool> {
        Some(self.named.as_ref()?.contains(path))
    }

    pub(in crate::features::files) fn names_any(&self) -> bool {
        self.named.as_ref().is_some_and(|named| !named.is_empty())
    }

    /// The state for another entry with the same path, which finds the same file.
    pub(in crate::features::files) fn for_successor(self) -> Listed {
        Listed { named: self.named, ..Listed::default() }
    }
}

impl Default for Listed {
    fn default() -> Listed {
        Listed { given: Ok(Mirrored::default()), attempted: None, made: Mirrored::default(), named: None }
    }
}

/// A template may compute the directories that it reads, so it waits until all are known.
pub(in crate::features::files) fn names(directories: &Directories) -> Names {
    directories.iter().map(|(path, names)| Ok((path.clone(), names.clone()?))).collect()
}
