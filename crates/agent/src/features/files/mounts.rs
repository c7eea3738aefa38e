//! Watches for containers that have a generated file as a mount of its own, and so keep its old contents when it is replaced.
//!
//! Invariant: a copy is checked only while no round works on its file, because `reload` may restart the container.

use std::collections::BTreeMap;

use super::file::GeneratedFile;
use super::groups::Groups;
use crate::cx::Cx;
use villein_core::note::Level;
use villein_core::time::{Duration, Instant};
use villein_model::io::mounts::{FoundMounts, MountGap, MountedCopy};
use villein_model::text::escape;

/// Least time between two searches for mounted files: after a change, while a copy is outdated, and otherwise.
const MOUNTS_PAUSE: Duration = Duration::from_millis(100);
const MOUNTS_OUTDATED: Duration = Duration::from_secs(2);
const MOUNTS_INTERVAL: Duration = Duration::from_secs(40);

/// Time for which drains wait for such a search. It takes milliseconds.
const MOUNTS_ANSWER: Duration = Duration::from_secs(5);

/// Identifies the contents of a file by the time at which this agent has written them.
type Version = Option<Instant>;

#[derive(Debug, Default)]
pub(super) struct Mounts {
    /// The last findings, by the bytes of each path.
    checked: BTreeMap<Vec<u8>, Finding>,
    search: Option<Search>,
    /// When the last search has ended, and when the next one is due.
    ended_at: Instant,
    due: Option<Instant>,
    pub(super) gap: Option<MountGap>,
}

#[derive(Debug)]
struct Finding {
    version: Version,
    copies: Vec<MountedCopy>,
}

#[derive(Debug)]
struct Search {
    versions: BTreeMap<Vec<u8>, Version>,
    /// Until then drains wait for it; `None` afterwards.
    awaited_until: Option<Instant>,
}

fn key(file: &GeneratedFile) -> &[u8] {
    file.rule.plan.path.as_os_str().as_encoded_bytes()
}

fn version(file: &GeneratedFile) -> Version {
    file.written.map(|clock| clock.now)
}

impl Mounts {
    pub(super) fn copies(&self, file: &GeneratedFile) -> &[MountedCopy] {
        self.checked.get(key(file)).map_or(&[], |finding| &finding.copies)
    }

    /// Whether a search is still to show whether containers have the present contents of this file.
    pub(super) fn awaits(&self, file: &GeneratedFile) -> bool {
        let is_under_way =
            self.search.as_ref().map_or(self.due.is_some(), |search| search.awaited_until.is_some());
        is_under_way && !self.is_checked(file)
    }

    fn is_checked(&self, file: &GeneratedFile) -> bool {
        self.checked.get(key(file)).is_some_and(|finding| finding.version == version(file))
    }

    /// Plans a search if a round has changed this file. Rounds also recur without changes, so no other timer is needed.
    pub(super) fn on_round_ended(&mut self, file: &GeneratedFile, cx: &Cx<'_>) {
        // A container that mounts a directory sees all changes in it.
        if file.mirror.is_some() {
            return;
        }
        if !self.is_checked(file) || self.ended_at + MOUNTS_INTERVAL <= cx.clock.now {
            self.plan(self.ended_at + MOUNTS_PAUSE);
        }
    }

    fn plan(&mut self, at: Instant) {
        self.due = Some(self.due.map_or(at, |due| due.min(at)));
    }

    pub(super) fn on_tick(&mut self, groups: &Groups, cx: &mut Cx<'_>) {
        let now = cx.clock.now;
        if let Some(search) = &mut self.search {
            // A file system that hangs in some container must not hold up every drain.
            search.awaited_until.take_if(|until| *until <= now);
        } else if self.due.take_if(|due| *due <= now).is_some() {
            let versions: BTreeMap<_, _> = groups
                .idle_files()
                .filter(|file| file.mirror.is_none())
                .map(|file| (key(file).to_vec(), version(file)))
                .collect();
            cx.out.find_mounts(versions.keys().cloned().collect());
            self.search = Some(Search { versions, awaited_until: Some(now + MOUNTS_ANSWER) });
        }
    }

    pub(super) fn on_found(&mut self, found: FoundMounts, groups: &Groups, cx: &mut Cx<'_>) {
        let Some(Search { versions, .. }) = self.search.take() else { return };
        self.gap = found.gap;
        self.ended_at = cx.clock.now;
        let mut copies: BTreeMap<Vec<u8>, Vec<MountedCopy>> = BTreeMap::new();
        for copy in found.copies {
            copies.entry(copy.path.clone()).or_default().push(copy);
        }

        // The end of a round that has begun meanwhile plans another search.
        for file in groups.idle_files().filter(|file| versions.get(key(file)) == Some(&version(file))) {
            let copies = copies.remove(key(file)).unwrap_or_default();
            self.log_outdated(file, &copies, cx);
            self.checked.insert(key(file).to_vec(), Finding { version: version(file), copies });
        }

        if groups.files().any(|file| self.copies(file).iter().any(MountedCopy::is_outdated)) {
            self.plan(cx.clock.now + MOUNTS_OUTDATED);
        }
    }

    fn log_outdated(&self, file: &GeneratedFile, copies: &[MountedCopy], cx: &mut Cx<'_>) {
        for copy in copies.iter().filter(|copy| copy.is_outdated() && !self.copies(file).contains(copy)) {
            let holder = escape::line(copy.holder.as_bytes());
            cx.log(
                Level::Warn,
                "agent",
                &format!("file {} is outdated in {holder}, which mounts it singly", file.shown()),
            );
        }
    }

    /// Forgets the files that are no longer configured.
    pub(super) fn on_reload(&mut self, groups: &Groups) {
        let mut before = std::mem::take(&mut self.checked);
        self.checked =
            groups.files().filter_map(|file| Some((key(file).to_vec(), before.remove(key(file))?))).collect();
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.search.as_ref().map_or(self.due, |search| search.awaited_until)
    }
}
