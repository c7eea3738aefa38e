//! Decides whether a render may replace its file, given where the state of the other hosts comes from, and stamps it.
//!
//! [`FileStamps`] stores the stamps. Invariant: a render from restored state replaces no existing file that its stamps do not cover.

use super::basis::View;
use super::lookups::Lookups;
use crate::cx::Cx;
use crate::cx::file_stamps::{FileKey, FileStamp, FileStamps};
use crate::render::Form;
use std::path::Path;
use villein_core::member::Status;
use villein_core::wire::native;
use xxhash_rust::xxh64::xxh64;

/// What a render has been made from.
#[derive(Debug)]
pub(super) struct Provenance {
    is_restored: bool,
    /// Whether it lacks a member that the snapshot still has as alive, because a leave is recorded only when it is over.
    is_ahead_of_snapshot: bool,
    /// The leaders on other hosts, encoded; empty if the file shows none.
    leaders: Vec<u8>,
}

impl Provenance {
    pub(super) fn of(view: &View<'_>, form: &Form, cx: &Cx<'_>) -> Provenance {
        let own = &cx.settings.node.name;
        let mut leaving = view.members.iter().filter(|member| member.status == Status::Leaving.name());
        let is_ahead_of_snapshot = leaving.any(|member| cx.node.absence(&member.name).is_none());

        let mut leaders = Vec::new();
        if form.may_read_leaders() {
            view.other_leaders(own).for_each(|leader| native::append(&leader, &mut leaders));
        }
        Provenance { is_restored: view.is_restored, is_ahead_of_snapshot, leaders }
    }

    /// Returns whether `new` may replace the contents that the file has `now`. If so, the stored state gets its stamp.
    pub(super) fn admit(
        self,
        path: &Path,
        lookups: Option<&Lookups>,
        now: Option<&[u8]>,
        new: &[u8],
        cx: &mut Cx<'_>,
    ) -> bool {
        // Without these files, no later agent has stored state either.
        if cx.settings.snapshot_path.is_none() {
            return !self.is_restored || now.is_none();
        }

        let inputs = xxh64(&self.leaders, lookups.map_or(0, Lookups::hash_of_values));
        let (file, stamp) = (FileKey::of(path), FileStamp::new(inputs, now.unwrap_or_default(), new));
        if self.is_restored && now.is_some() && !cx.file_stamps.vouch_for(file, stamp) {
            return false;
        }
        if !self.is_ahead_of_snapshot {
            FileStamps::record(file, stamp, cx);
        }
        true
    }
}
