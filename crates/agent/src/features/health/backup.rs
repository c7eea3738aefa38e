//! `SNAPSHOT.drains`: a copy of the drains that an older release may drop when it rewrites the snapshot.
//!
//! The file is [`HEADER`], and a line in the format of [`SavedHealth`]. Invariant: it never overrides a snapshot that this
//! release has written, so a file that is behind cannot bring back a drain that has ended.

use super::drains::Drains;
use super::saved::{Author, SavedHealth};
use crate::cx::Cx;
use crate::cx::state_file::{Outcome, StateFile};
use crate::io::{FileContents, FileId};
use std::collections::BTreeSet;

const HEADER: &str = "villein drains 1\n";

#[derive(Debug, Default)]
pub(super) struct Backup {
    author: Author,
    phase: Phase,
    /// Whether the file lacks a change, so that a rollback would lose it.
    pub(super) is_behind: bool,
}

#[derive(Debug, Default)]
enum Phase {
    #[default]
    Closed,
    /// Requests do not wait for the disk. These are their targets, for which the file is out of date.
    Reading(BTreeSet<String>),
    Open,
}

impl Backup {
    pub(super) fn new(author: Author) -> Backup {
        Backup { author, phase: Phase::Closed, is_behind: false }
    }

    pub(super) fn open(&mut self, cx: &mut Cx<'_>) {
        if StateFile::Drains.open(true, cx) {
            self.phase = Phase::Reading(BTreeSet::new());
        }
    }

    pub(super) fn on_request(&mut self, target: String, cx: &mut Cx<'_>) {
        StateFile::Drains.sync(cx);
        if let Phase::Reading(changed) = &mut self.phase {
            changed.insert(target);
            self.is_behind = true;
        }
    }

    /// Recovers the lost drains when the file has been read. Returns whether they must be stored and published.
    pub(super) fn on_file(
        &mut self,
        id: FileId,
        result: &Result<Option<FileContents>, &str>,
        drains: &mut Drains,
        cx: &mut Cx<'_>,
    ) -> bool {
        let outcome = StateFile::Drains.on_file(id, result, cx);
        self.is_behind = StateFile::Drains.is_behind(cx);
        let Some(Outcome::Read(file)) = outcome else { return false };
        let Phase::Reading(changed) = std::mem::replace(&mut self.phase, Phase::Open) else { return false };
        let Some(text) =
            file.and_then(|file| str::from_utf8(file).ok()?.strip_prefix(HEADER)?.lines().next())
        else {
            return !changed.is_empty();
        };
        let mut backup = Drains::restored(&SavedHealth::parse(text).services);
        for target in &changed {
            backup.end(target);
        }
        drains.recover(backup, self.author, &cx.settings.dynamic.services);
        self.author = Author::Current;
        true
    }

    /// Updates the file, and returns the author that the snapshot must name.
    pub(super) fn store(&mut self, drains: &Drains, cx: &mut Cx<'_>) -> Author {
        if matches!(self.phase, Phase::Open) {
            let saved = SavedHealth { services: drains.backup(), ..SavedHealth::default() };
            if saved.services.is_empty() {
                StateFile::Drains.remove(cx);
            } else {
                StateFile::Drains.write(format!("{HEADER}{saved}\n").into_bytes(), cx);
                self.author = Author::Current;
            }
            self.is_behind = StateFile::Drains.is_behind(cx);
        }
        self.author
    }
}
