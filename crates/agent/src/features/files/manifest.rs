//! The list of files that this agent has written. It is stored beside the snapshot, because a file that is not in it may
//! belong to somebody else, and because whoever uninstalls the agent wants to know.
//!
//! Invariant: no file is written before the list has been read.

use super::file::GeneratedFile;
use super::mirror::record::Records;
use super::verdicts::Verdicts;
use crate::cx::Cx;
use crate::cx::state_file::{Outcome, StateFile};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use villein_model::io::{FileContents, FileId};

/// Head of the list.
const HEAD: &[u8] = b"# Files that villein has written\n";

/// Files of this agent.
#[derive(Debug, Default)]
pub(super) struct Manifest {
    is_read: bool,
    /// Whether files were added since the list was last handed to the disk.
    is_behind: bool,
    generated: BTreeSet<PathBuf>,
    /// Those that have been rendered without values of the store, and not with any since. It is not stored.
    without_values: BTreeSet<PathBuf>,
    /// Rounds need these too before they begin.
    pub(super) verdicts: Verdicts,
    pub(super) mirrors: Records,
    /// The number of files that updates of this run have created.
    pub(super) created: u64,
}

impl Manifest {
    /// Begins to read the list, once.
    pub(super) fn begin(&mut self, cx: &mut Cx<'_>) {
        if !self.is_read && !StateFile::Files.is_busy(cx) {
            self.is_read = !StateFile::Files.open(true, cx);
        }
        self.mirrors.begin(cx);
        self.verdicts.begin(&self.mirrors, cx);
    }

    /// Whether files may be written.
    pub(super) fn is_read(&self) -> bool {
        self.is_read && self.verdicts.is_read() && !self.mirrors.is_loading()
    }

    /// Handles the end of an operation, if it is one of this part.
    pub(super) fn on_file(
        &mut self,
        id: FileId,
        result: &Result<Option<FileContents>, &str>,
        cx: &mut Cx<'_>,
    ) {
        self.mirrors.on_file(id, result, cx);
        self.verdicts.on_file(id, result, &self.mirrors, cx);
        if let Some(Outcome::Read(list)) = StateFile::Files.on_file(id, result, cx) {
            let list = list.unwrap_or_default();
            let paths = list.strip_prefix(HEAD).unwrap_or(list);
            let lines = paths.split(|&byte| byte == b'\n').filter(|line| !line.is_empty());
            self.generated.extend(lines.map(|line| PathBuf::from(OsString::from_vec(line.to_vec()))));
            self.is_read = true;
        }
        self.write(cx);
    }

    pub(super) fn has(&self, path: &Path) -> bool {
        self.generated.contains(path)
    }

    /// Takes the state of a file at the end of a round.
    pub(super) fn on_round_ended(&mut self, file: &GeneratedFile) {
        let path = &file.rule.plan.path;
        if file.lookups.is_some() {
            self.without_values.remove(path);
        } else if file.is_current() {
            self.without_values.insert(path.clone());
        }
    }

    /// Whether an earlier entry or template may have left values of the store in a file.
    pub(super) fn may_have_values(&self, path: &Path, cx: &Cx<'_>) -> bool {
        let knows_earlier_runs = self.is_read && cx.settings.snapshot_path.is_some();
        (self.has(path) || !knows_earlier_runs) && !self.without_values.contains(path)
    }

    /// Puts a file on the list. A list that cannot be written costs a needless copy later.
    pub(super) fn add(&mut self, path: &Path, cx: &mut Cx<'_>) {
        self.is_behind |= self.generated.insert(path.to_owned());
        self.write(cx);
    }

    /// Takes a file off the list that the agent has removed.
    pub(super) fn remove(&mut self, path: &Path, cx: &mut Cx<'_>) {
        self.is_behind |= self.generated.remove(path);
        self.verdicts.forget(path);
        self.write(cx);
    }

    /// Writes the list, one version at a time: many new files share a few writes.
    fn write(&mut self, cx: &mut Cx<'_>) {
        if !self.is_behind || StateFile::Files.is_busy(cx) {
            return;
        }
        self.is_behind = false;
        let mut bytes = HEAD.to_vec();
        for path in &self.generated {
            bytes.extend_from_slice(path.as_os_str().as_bytes());
            bytes.push(b'\n');
        }
        StateFile::Files.write(bytes, cx);
    }
}
