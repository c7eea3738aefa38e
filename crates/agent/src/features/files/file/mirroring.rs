//! The state of an entry that mirrors a prefix, and what a template has to do with mirrored directories.
//!
//! Invariant: an entry has one state and at most one failure, however many files its directory has.

use super::GeneratedFile;
use crate::cx::Cx;
use crate::features::files::lookups::{Lack, Lookups};
use crate::features::files::report::{Extent, FileState, HoldReason};
use crate::features::files::update::ReloadFault;
use std::collections::BTreeMap;
use std::path::Path;
use villein_core::note::Level;
use villein_core::time::Instant;
use villein_model::io::Clock;
use villein_model::render::template::Template;
use villein_model::text::escape;

/// All files of a mirrored directory after an update.
#[derive(Debug)]
pub(in crate::features::files) struct MirrorSummary {
    pub(in crate::features::files) files: usize,
    pub(in crate::features::files) written: Option<Clock>,
    /// Why the keys are not known.
    pub(in crate::features::files) lack: Option<Lack>,
    /// Whether they have changed during the update.
    pub(in crate::features::files) has_news: bool,
    pub(in crate::features::files) is_empty: bool,
    pub(in crate::features::files) invalid_keys: BTreeMap<String, String>,
    /// The error of the first file that has failed for another reason than its value, and its fault.
    pub(in crate::features::files) failure: Option<String>,
    pub(in crate::features::files) reload_fault: Option<ReloadFault>,
    pub(in crate::features::files) edited_since: Option<Instant>,
    pub(in crate::features::files) overwritten_at: Option<Instant>,
}

impl GeneratedFile {
    /// Tells what has become of a mirrored directory. `error` says why the directory itself cannot be used.
    pub(in crate::features::files) fn end_mirror(
        &mut self,
        summary: MirrorSummary,
        error: Option<&str>,
        cx: &mut Cx<'_>,
    ) {
        let error = error.map(|why| escape::line(why.as_bytes()).into_owned());
        if let Some(why) = error.as_ref().filter(|_| self.fault != error) {
            cx.log(Level::Warn, "agent", &format!("cannot update directory {}: {why}", self.shown()));
        }
        self.written = summary.written;
        self.disk.edited_since = summary.edited_since;
        self.report.overwritten_at = summary.overwritten_at;
        self.report.invalid_keys = summary.invalid_keys;
        self.report.files_without_keys = summary.is_empty.then_some(summary.files);
        self.report.reload_fault = summary.reload_fault;

        if let Some(why) = error.or(summary.failure) {
            return self.fail(why, cx);
        }
        self.report.failure = None;
        self.fault = None;
        match summary.lack {
            Some(Lack::Lasting(reason)) => self.hold(reason, cx),
            // A reload waits for the first state, which must mean that the files are there.
            Some(Lack::Brief) => self.report.state = None,
            None if summary.has_news && self.report.state.is_none() => {}
            None => {
                self.held_for = None;
                self.right_for = Some(cx.changes());
                let extent = Extent::Files(summary.files);
                self.report.state = Some(FileState::Current { extent, written: self.written });
            }
        }
    }

    /// Whether it is held for a value that cannot be decrypted. A directory goes on with its other keys then.
    pub(in crate::features::files) fn has_unverified_value(&self) -> bool {
        let of_directory = self.lookups.as_ref().filter(|_| self.mirror.is_some()).map(Lookups::only_value);
        self.report.is_held_as_unverified()
            || of_directory == Some(Err(Lack::Lasting(HoldReason::Unverified)))
    }

    pub(in crate::features::files) fn reads_mirrors(&self) -> bool {
        self.template.as_ref().is_some_and(Template::reads_mirrors)
    }

    /// Whether its last render has had other names than it would get now.
    pub(in crate::features::files) fn lags_behind_mirrors(&self) -> bool {
        self.reads_mirrors() && self.listed.is_outdated()
    }

    /// Whether the file on the disk, or its backup, may name this mirrored file.
    pub(in crate::features::files) fn may_list(&self, path: &Path) -> bool {
        self.listed.names(path).unwrap_or_else(|| self.may_list_any())
    }

    /// Whether they, or its next contents, may name any.
    pub(in crate::features::files) fn may_list_any(&self) -> bool {
        self.reads_mirrors() || !self.has_template() || self.listed.names_any()
    }
}
