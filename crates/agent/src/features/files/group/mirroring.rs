//! The mirrored directories of a group: their files join its updates, and its templates get their names.
//!
//! Invariant: an update prepares new and changed mirrored files before the templates, and those to be removed after them.

use super::Group;
use super::driver::Record;
use crate::cx::Cx;
use crate::features::files::file::GeneratedFile;
use crate::features::files::manifest::Manifest;
use crate::features::files::mirror::listings::{self, Directories};
use crate::features::files::mirror::{Audience, Mirror, Order};
use crate::features::files::schedule::Urgency;
use crate::features::files::update::{Change, FileOutcome, Purpose, Target, Update};
use std::path::Path;
use villein_core::time::{Duration, Instant};

impl Group {
    pub(in crate::features::files) fn mirrors(&self) -> impl Iterator<Item = &Mirror> {
        self.files.iter().filter_map(|file| file.mirror.as_deref())
    }

    pub(in crate::features::files) fn mirrors_mut(&mut self) -> impl Iterator<Item = &mut Mirror> {
        self.files.iter_mut().filter_map(|file| file.mirror.as_deref_mut())
    }

    /// Takes the names in all mirrored directories, as the files of other programs may list them.
    pub(in crate::features::files) fn set_directories(&mut self, all: &Directories, now: Instant) {
        let mut foreign = all.clone();
        foreign.retain(|path, _| !self.paths.contains(path));
        let was_waiting = self.foreign_directories.values().any(Result::is_err);
        let has_changed = self.foreign_directories != foreign;
        self.foreign_directories = foreign;
        self.give_names();

        // A rollback changes the group's own names too, and must not cut the pause after its failure short.
        if self.files.iter().any(GeneratedFile::lags_behind_mirrors) {
            if has_changed {
                self.plan_update(if was_waiting { Urgency::Unblocked } else { Urgency::Usual }, now);
            } else if self.schedule.due().is_none() && !self.is_busy() {
                self.plan_update(Urgency::Usual, now);
            }
        }
    }

    /// The targets of its mirrors: those that precede the group's other files, and those that follow them.
    pub(super) fn plan_mirrors(
        &mut self,
        purpose: Purpose,
        manifest: &Manifest,
        cx: &mut Cx<'_>,
    ) -> (Vec<Target>, Vec<Target>) {
        // A file may fail its check because somebody has deleted one that it lists.
        let has_failed = self.files.iter().any(|file| file.may_list_any() && file.report.failure.is_some());
        let reads_all = has_failed && purpose != Purpose::Look;

        let (mut first, mut last) = (Vec::new(), Vec::new());
        for file in &mut self.files {
            let Some(mirror) = &mut file.mirror else { continue };
            let (changed, removed) = mirror.plan(purpose, reads_all, &manifest.mirrors, cx);
            first.push(Target::of(&file.rule));
            first.extend(changed);
            last.extend(removed);
        }
        (first, last)
    }

    /// Gives the templates the names of the files that the running update has put into the group's own directories.
    pub(super) fn follow_prepared(&mut self, update: &Update) {
        if self.mirrors().next().is_none() {
            return;
        }
        for mirror in self.mirrors_mut() {
            for (path, standing, contents) in update.prepared() {
                mirror.on_prepared(path, standing, contents);
            }
            mirror.on_all_read();
        }
        self.give_names();
    }

    /// What the update does with a mirrored file; `None` for any other file.
    pub(super) fn order_of(
        &mut self,
        path: &Path,
        exists: bool,
        record: &Record,
        cx: &mut Cx<'_>,
    ) -> Option<Order> {
        // The update itself keeps the file if such a render does not reach the disk.
        let drops_it = |file: &GeneratedFile| {
            let own = &file.rule.plan.path;
            record.origins.contains_key(own) && !record.spared.contains(own) && !file.listed.has_made(path)
        };
        let is_listed = self.files.iter().any(|file| file.may_list(path) && !drops_it(file));
        let mirror = self.mirrors_mut().find(|mirror| mirror.has(path))?;
        Some(mirror.order(path, exists, is_listed, cx))
    }

    pub(super) fn is_mirrored(&self, path: &Path) -> bool {
        self.mirrors().any(|mirror| mirror.has(path))
    }

    pub(super) fn end_mirrored(
        &mut self,
        end: FileOutcome,
        pause: Duration,
        record: &Record,
        manifest: &mut Manifest,
        cx: &mut Cx<'_>,
    ) {
        if end.change == Ok(Change::Written) && end.contents.is_none() {
            manifest.remove(&end.path, cx);
        }
        let was_made = record.origins.contains_key(&end.path) && !record.spared.contains(&end.path);
        let mirror =
            self.mirrors_mut().find(|mirror| mirror.has(&end.path)).expect("the caller has found it");
        if mirror.on_ended(&end, was_made, cx) {
            self.end_file(end, pause, record, manifest, cx);
        }
    }

    /// Ends the entries whose directories have had these outcomes, after all their files.
    pub(super) fn end_mirrors(
        &mut self,
        ends: &[FileOutcome],
        record: &Record,
        manifest: &mut Manifest,
        cx: &mut Cx<'_>,
    ) {
        for file in &mut self.files {
            let end = ends.iter().find(|end| end.path == file.rule.plan.path);
            let (Some(mirror), Some(end)) = (&mut file.mirror, end) else { continue };
            if !record.is_superseded {
                mirror.on_all_read();
            }
            mirror.finish(&mut manifest.mirrors, cx);

            let summary = mirror.summary();
            file.end_mirror(summary, end.change.as_ref().err().map(String::as_str), cx);
        }
    }

    fn give_names(&mut self) {
        if !self.files.iter().any(GeneratedFile::is_from_template) {
            return;
        }
        let mut directories = self.foreign_directories.clone();
        directories.extend(self.mirrors().map(|mirror| mirror.listing(Audience::SameProgram)));
        let names = listings::names(&directories);

        for file in self.files.iter_mut().filter(|file| file.is_from_template()) {
            file.listed.given.clone_from(&names);
            if file.lags_behind_mirrors() {
                file.outdate();
            }
        }
    }
}
