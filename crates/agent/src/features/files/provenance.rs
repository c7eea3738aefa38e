//! Decides whether a render may replace its file, given where the state of the other hosts comes from, and stamps it.
//!
//! [`FileStamps`] stores the stamps. Invariant: a render from restored state replaces no existing file that its stamps do not cover.

use super::basis::View;
use super::lookups::Lookups;
use crate::cx::Cx;
use crate::cx::file_stamps::{FileKey, FileStamp, FileStamps};
use std::path::Path;
use villein_core::member::Status;
use villein_core::text::Text;
use villein_core::wire::native;
use villein_model::host::Host;
use villein_model::render::Form;
use villein_model::render::revision::without_revisions;
use xxhash_rust::xxh64::xxh64;

/// What a render has been made from.
#[derive(Clone, Debug)]
pub(super) struct Provenance {
    is_restored: bool,
    /// The members that were leaving.
    leaving: Vec<Text>,
    /// The hash of its values of the store.
    pub(super) values: u64,
    /// The leaders on other hosts, encoded; empty if the file shows none.
    leaders: Vec<u8>,
}

impl Provenance {
    pub(super) fn of(view: &View, form: &Form, lookups: Option<&Lookups>, own: &Host) -> Provenance {
        let leaving = view.members.iter().filter(|member| member.status == Status::Leaving.name());
        let leaving = leaving.map(|member| member.name.clone()).collect();
        let values = lookups.map_or(0, Lookups::hash_of_values);

        let mut leaders = Vec::new();
        if form.may_read_leaders() {
            view.other_leaders(&own.member.name).for_each(|leader| native::append(&leader, &mut leaders));
        }
        Provenance { is_restored: view.is_restored, leaving, values, leaders }
    }

    /// Returns whether `new` may replace the contents that the file has `now`. If so, the stored state gets its stamp.
    pub(super) fn admit(&self, path: &Path, now: Option<&[u8]>, new: &[u8], cx: &mut Cx<'_>) -> bool {
        // Without these files, no later agent has stored state either.
        if cx.settings.snapshot_path.is_none() {
            return !self.is_restored || now.is_none();
        }

        let inputs = xxh64(&self.leaders, self.values);
        let (file, present) = (FileKey::of(path), now.unwrap_or_default());

        // A file gets a new revision whenever another file of its program changes. The stamps of release 0.9 include it.
        let stamp = FileStamp::new(inputs, &without_revisions(present), &without_revisions(new));
        let is_covered = || {
            cx.file_stamps.vouch_for(file, stamp)
                || cx.file_stamps.vouch_for(file, FileStamp::new(inputs, present, &[]))
        };
        if self.is_restored && now.is_some() && !is_covered() {
            return false;
        }

        // A leave is recorded only when it is over, so the snapshot may still have as alive a member that the render lacks.
        let is_ahead_of_snapshot = self.leaving.iter().any(|name| cx.node.absence(name).is_none());
        if !is_ahead_of_snapshot {
            FileStamps::record(file, stamp, cx);
        }
        true
    }
}
