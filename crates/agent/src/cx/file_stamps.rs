//! Proof that the stored state is as new and as complete as a generated file.
//!
//! A host that boots alone renders its files from the snapshot and `SNAPSHOT.catalog`. Either may be older than a file, after
//! a full disk, a power loss or a restore, or it may be lost. So each render adds a *stamp* to both, behind the changes that it
//! has seen. Whatever drops one of those changes drops the stamp too, and no write has to wait for another.
//!
//! Invariant: a stamp enters a state file only together with, or after, the state from which its file was rendered.

use super::Cx;
use super::effect::Effect;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use villein_core::snapshot::Snapshot;
use villein_core::text::Text;
use xxhash_rust::xxh64::xxh64;

/// Identifies a generated file by a hash of its path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FileKey(pub(crate) u64);

/// Hashes that describe one render.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileStamp {
    /// What it has read from other state files: values of the store, and leaders on other hosts.
    inputs: u64,
    /// The file's contents before it, which stay if the new ones are refused or the agent ends first.
    before: u64,
    after: u64,
}

/// The stamps in both state files.
#[derive(Debug, Default)]
pub(crate) struct FileStamps {
    in_snapshot: BTreeMap<FileKey, FileStamp>,
    in_catalog: BTreeMap<FileKey, FileStamp>,
    /// What `SNAPSHOT.catalog` gets with its next write. `None` removes a stamp.
    for_catalog: BTreeMap<FileKey, Option<FileStamp>>,
}

impl FileKey {
    pub(crate) fn of(path: &Path) -> FileKey {
        FileKey(xxh64(path.as_os_str().as_encoded_bytes(), 0))
    }
}

impl FileStamp {
    pub(crate) fn new(inputs: u64, before: &[u8], after: &[u8]) -> FileStamp {
        FileStamp { inputs, before: xxh64(before, 0), after: xxh64(after, 0) }
    }

    /// `None` for a text that this release does not know, which proves nothing.
    pub(crate) fn parse(text: &[u8]) -> Option<FileStamp> {
        let hashes = str::from_utf8(text).ok()?.split(' ').map(|hash| u64::from_str_radix(hash, 16).ok());
        let [inputs, before, after] = hashes.collect::<Option<Vec<u64>>>()?.try_into().ok()?;
        Some(FileStamp { inputs, before, after })
    }

    fn covers(self, inputs: u64, contents: u64) -> bool {
        self.inputs == inputs && (self.before == contents || self.after == contents)
    }
}

impl fmt::Display for FileStamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x} {:x} {:x}", self.inputs, self.before, self.after)
    }
}

impl FileStamps {
    pub(crate) fn new(snapshot: &Snapshot) -> FileStamps {
        let stamps = snapshot.file_stamps.iter();
        let in_snapshot =
            stamps.filter_map(|(file, text)| Some((FileKey(*file), FileStamp::parse(text)?))).collect();
        FileStamps { in_snapshot, ..FileStamps::default() }
    }

    /// Whether both state files are at least as new as a file that has the contents from before this render.
    pub(crate) fn vouch_for(&self, file: FileKey, render: FileStamp) -> bool {
        self.cover(file, render.inputs, render.before)
    }

    fn cover(&self, file: FileKey, inputs: u64, contents: u64) -> bool {
        let in_catalog =
            self.for_catalog.get(&file).copied().unwrap_or_else(|| self.in_catalog.get(&file).copied());
        let both = [self.in_snapshot.get(&file).copied(), in_catalog];
        both.iter().all(|stamp| stamp.is_some_and(|stamp| stamp.covers(inputs, contents)))
    }

    /// Stores the stamp of a render, and has both files synced. A render that changes nothing usually needs no write.
    pub(crate) fn record(file: FileKey, render: FileStamp, cx: &mut Cx<'_>) {
        let is_known =
            render.before == render.after && cx.file_stamps.cover(file, render.inputs, render.after);
        if is_known
            || cx.file_stamps.in_snapshot.get(&file) == Some(&render)
                && cx.file_stamps.vouch_for(file, render)
        {
            return;
        }

        cx.file_stamps.in_snapshot.insert(file, render);
        cx.file_stamps.for_catalog.insert(file, Some(render));
        cx.emit(Effect::RecordFileStamp(file, render.to_string().into()));
        cx.emit(Effect::HurrySnapshot);
        cx.emit(Effect::HurryCatalog);
    }

    /// Drops the stamps of all files but these.
    pub(crate) fn retain(files: &BTreeSet<FileKey>, cx: &mut Cx<'_>) {
        for (file, _) in
            cx.file_stamps.in_snapshot.extract_if(.., |file, _| !files.contains(file)).collect::<Vec<_>>()
        {
            cx.file_stamps.for_catalog.insert(file, None);
            cx.emit(Effect::RecordFileStamp(file, Text::default()));
        }
    }

    pub(crate) fn on_read_from_catalog(&mut self, file: FileKey, stamp: FileStamp) {
        self.in_catalog.insert(file, stamp);
    }

    pub(crate) fn has_news_for_catalog(&self) -> bool {
        !self.for_catalog.is_empty()
    }

    /// Returns the files whose stamps change in `SNAPSHOT.catalog`. Its next write must have all changes of instances so far.
    pub(crate) fn commit_to_catalog(&mut self) -> Vec<FileKey> {
        let changes = std::mem::take(&mut self.for_catalog);
        for (file, stamp) in &changes {
            match stamp {
                Some(stamp) => self.in_catalog.insert(*file, *stamp),
                None => self.in_catalog.remove(file),
            };
        }
        changes.into_keys().collect()
    }

    pub(crate) fn in_catalog(&self) -> &BTreeMap<FileKey, FileStamp> {
        &self.in_catalog
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cx::testing::TestCx;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use villein_config::testing::config;

    const FILE: FileKey = FileKey(1);

    #[test]
    fn stamp_vouches_only_from_both_files_for_its_contents_and_inputs() {
        let stamp = FileStamp::new(7, b"blue", b"green");
        let mut snapshot = Snapshot::default();
        snapshot.file_stamps.insert(FILE.0, stamp.to_string().into());
        let mut stamps = FileStamps::new(&snapshot);
        assert!(!stamps.vouch_for(FILE, stamp), "the catalog is lost");

        stamps.on_read_from_catalog(FILE, stamp);
        let vouches = |inputs, contents: &[u8]| stamps.vouch_for(FILE, FileStamp::new(inputs, contents, b""));
        assert!(vouches(7, b"blue") && vouches(7, b"green"));
        assert!(!vouches(7, b"red"), "the file is newer");
        assert!(!vouches(8, b"green"), "a value is older");
        assert!(!stamps.vouch_for(FileKey(2), stamp));
    }

    #[test]
    fn render_without_a_change_writes_nothing() {
        let mut test = TestCx::new(config());
        FileStamps::record(FILE, FileStamp::new(7, b"blue", b"green"), &mut test.cx());
        assert_eq!(std::mem::take(&mut test.effects).len(), 3);

        FileStamps::record(FILE, FileStamp::new(7, b"blue", b"green"), &mut test.cx());
        FileStamps::record(FILE, FileStamp::new(7, b"green", b"green"), &mut test.cx());
        assert_eq!(test.effects.len(), 0);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn stamp_round_trips_and_a_longer_one_is_unknown(inputs: u64, before: u64, after: u64) {
            let stamp = FileStamp { inputs, before, after };
            prop_assert_eq!(FileStamp::parse(stamp.to_string().as_bytes()), Some(stamp));
            prop_assert_eq!(FileStamp::parse(format!("{stamp} 0").as_bytes()), None);
        }
    }
}
