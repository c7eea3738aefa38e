//! Reading, writing and retrying the state files beside the snapshot. Their owners only encode and decode the contents.
//!
//! The voter's files and the event queue have stricter rules, and their own code.
//!
//! Invariant: until the exit, each file has at most one operation under way, and only its newest contents wait for the disk.

use super::Cx;
use super::ids::FileOwner;
use crate::io::Tail;
use crate::limits::WRITABLE_RETRY;
use std::collections::BTreeMap;
use std::path::PathBuf;
use villein_config::{HEALTH_EXTENSION, Settings, UNJOINED_EXTENSION};
use villein_core::note::Level;
use villein_core::time::{Duration, Instant};
use villein_model::io::{Contents, FileContents, FileId, FileOp};
use villein_model::text::escape;
use xxhash_rust::xxh64::xxh64;

/// Bytes that may be appended to a small state file before it is compacted. A larger one may double.
const APPENDED_BYTES: usize = 64 << 10;

/// Bytes a second that the files of the history and of departures may each cost the disk: 35 MB a day.
const RECORDS_WRITE_RATE: usize = 400;

/// A file in which the agent stores state for its next run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StateFile {
    Addresses,
    Alerts,
    Catalog,
    Deadlines,
    Drains,
    Departures,
    Files,
    FileServices,
    FileVerdicts,
    /// The drains of an agent without a snapshot.
    Health,
    History,
    Instances,
    KeyAge,
    Leaders,
    Members,
    Mirrors,
    Readers,
    Refused,
    SignedExec,
    Standbys,
    Stream,
    /// Exists until the host has its first peer.
    Unjoined,
    Values,
}

/// Counts the changes of one file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Version(u64);

/// The result of an operation, for the file's owner.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outcome<'a> {
    /// What the previous run has stored; `None` if the file is missing, unreadable, or was copied from another host.
    Read(Option<&'a [u8]>),
    /// The result for this version and all earlier ones. The error is escaped.
    Written(Version, Result<(), String>),
}

/// A file that cannot be written. The texts are escaped.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) path: String,
    pub(crate) why: String,
    pub(crate) since: Instant,
}

/// The state of all files that are in use.
#[derive(Debug, Default)]
pub(crate) struct StateFiles {
    slots: BTreeMap<StateFile, Slot>,
    /// When failed writes are repeated.
    retry_at: Option<Instant>,
}

#[derive(Debug, Default)]
struct Slot {
    /// Version and hash of the newest contents. The hash is `None` while they are unknown.
    version: Version,
    hash: Option<u64>,
    /// The newest change, until the disk has it.
    unsaved: Option<Change>,
    /// The operation under way, with the version that it writes.
    busy: Option<(FileId, Version)>,
    busy_since: Instant,
    /// Whether the owner waits for [`Outcome::Read`].
    is_opening: bool,
    failure: Option<Failure>,
    /// Set while this run has written all of the file. An earlier run, or a failure, may have left a torn end.
    extent: Option<Extent>,
}

/// The bytes of a file's last complete write, and those that were appended since.
#[derive(Clone, Copy, Debug)]
struct Extent {
    written: usize,
    appended: usize,
}

#[derive(Debug)]
enum Change {
    Write(Vec<u8>),
    Append(Tail),
    Remove,
}

impl StateFile {
    /// The files that a clone must not use. It has the generated files too, so their list stays true.
    pub(crate) const PERSONAL: [StateFile; 12] = [
        StateFile::Alerts,
        StateFile::Catalog,
        StateFile::Drains,
        StateFile::Departures,
        StateFile::History,
        StateFile::Instances,
        StateFile::Leaders,
        StateFile::Members,
        StateFile::Readers,
        StateFile::Standbys,
        StateFile::Stream,
        StateFile::Values,
    ];

    /// The file's extension, and who gets the results of its operations.
    fn row(self) -> (&'static str, FileOwner) {
        match self {
            StateFile::Addresses => ("addresses", FileOwner::Files),
            StateFile::Alerts => ("alerts", FileOwner::Alerts),
            StateFile::Catalog => ("catalog", FileOwner::Catalog),
            StateFile::Deadlines => ("deadlines", FileOwner::Instances),
            StateFile::Drains => ("drains", FileOwner::Drains),
            StateFile::Departures => ("departures", FileOwner::Departures),
            StateFile::Files => ("files", FileOwner::Files),
            StateFile::FileServices => ("file-services", FileOwner::Files),
            StateFile::FileVerdicts => ("file-verdicts", FileOwner::Files),
            StateFile::Health => (HEALTH_EXTENSION, FileOwner::Drains),
            StateFile::History => ("history", FileOwner::History),
            StateFile::Instances => ("instances", FileOwner::Instances),
            StateFile::KeyAge => ("key-age", FileOwner::KeyAge),
            StateFile::Leaders => ("leaders", FileOwner::Leaders),
            StateFile::Members => ("members", FileOwner::CatchUp),
            StateFile::Mirrors => ("mirrors", FileOwner::Files),
            StateFile::Readers => ("readers", FileOwner::Readers),
            StateFile::Refused => ("refused", FileOwner::Refused),
            StateFile::SignedExec => ("signed-exec", FileOwner::Exec),
            StateFile::Standbys => ("standbys", FileOwner::Standbys),
            StateFile::Stream => ("stream", FileOwner::Http),
            StateFile::Unjoined => (UNJOINED_EXTENSION, FileOwner::Cluster),
            StateFile::Values => ("values", FileOwner::Files),
        }
    }

    /// `None` if the agent has no place for the file. Then all operations do nothing.
    pub(crate) fn path(self, settings: &Settings) -> Option<PathBuf> {
        let (extension, run_files) = (self.row().0, &settings.process_env.run_files);
        let in_run_dir = || (!run_files.is_empty()).then(|| format!("{run_files}.{extension}").into());
        match self {
            StateFile::Deadlines if settings.snapshot_path.is_some() => in_run_dir(),
            StateFile::Health if settings.snapshot_path.is_none() => in_run_dir(),
            StateFile::Deadlines | StateFile::Health => None,
            StateFile::Addresses | StateFile::Instances => settings.state_file(extension).or_else(in_run_dir),
            _ => settings.state_file(extension),
        }
    }

    /// Begins to read the file if it is wanted, and returns whether an [`Outcome::Read`] follows. Call it before any write.
    ///
    /// The driver may have failed to remove a file that was copied from another host. That is retried even if the file is not
    /// wanted, because a later run would trust it.
    pub(crate) fn open(self, is_wanted: bool, cx: &mut Cx<'_>) -> bool {
        let Some(path) = self.path(cx.settings) else { return false };
        let op = match self {
            _ if cx.settings.is_state_copied && StateFile::PERSONAL.contains(&self) => FileOp::Remove,
            _ if !is_wanted => return false,
            // It is written only at the exit, so after a crash it would lack events.
            StateFile::Stream => FileOp::Take,
            _ => FileOp::Read,
        };
        let (id, slot) = (cx.ids.new_file(self.row().1), cx.state_files.slots.entry(self).or_default());
        if op != FileOp::Read {
            slot.change(Change::Remove);
        }
        (slot.busy, slot.is_opening) = (Some((id, slot.version)), is_wanted);
        slot.busy_since = cx.clock.now;
        cx.out.file(id, path, op);
        is_wanted
    }

    /// Replaces the contents, unless they are the same.
    pub(crate) fn write(self, contents: Vec<u8>, cx: &mut Cx<'_>) {
        self.change(Change::Write(contents), cx);
    }

    /// Whether the next change may be [appended](StateFile::append). If not, the owner writes the file whole, which compacts it.
    pub(crate) fn can_append(self, cx: &Cx<'_>) -> bool {
        let extent = cx.state_files.slots.get(&self).and_then(|slot| slot.extent);
        let has_room = extent.is_some_and(|extent| extent.appended < extent.written.max(APPENDED_BYTES));
        has_room && self.is_at_rest(cx)
    }

    /// Adds bytes to the file. If that fails, it is not repeated, and the owner must write the file whole.
    pub(crate) fn append(self, bytes: Vec<u8>, is_durable: bool, cx: &mut Cx<'_>) {
        debug_assert!(self.can_append(cx), "bytes are appended only to known contents");
        let slot = cx.state_files.slots.entry(self).or_default();
        let extent = slot.extent.as_mut().expect("this run has written the file");

        let offset = (extent.written + extent.appended) as u64;
        extent.appended += bytes.len();
        slot.change(Change::Append(Tail { offset, bytes: FileContents(bytes), is_durable }));
        self.submit(cx);
    }

    /// Whether no operation is under way, or waits for a retry.
    pub(crate) fn is_at_rest(self, cx: &Cx<'_>) -> bool {
        !self.is_busy(cx) && !self.is_behind(cx)
    }

    /// Whether the last write has failed.
    pub(crate) fn has_failed(self, cx: &Cx<'_>) -> bool {
        cx.state_files.slots.get(&self).is_some_and(|slot| slot.failure.is_some())
    }

    pub(crate) fn remove(self, cx: &mut Cx<'_>) {
        self.change(Change::Remove, cx);
    }

    /// The version whose [`Outcome::Written`] confirms all changes so far; `None` if there is nothing to wait for. A failed
    /// write is repeated at once, because a client waits.
    pub(crate) fn sync(self, cx: &mut Cx<'_>) -> Option<Version> {
        self.submit(cx);
        cx.state_files.slots.get(&self).filter(|slot| slot.unsaved.is_some()).map(|slot| slot.version)
    }

    /// Whether the disk lacks a change.
    pub(crate) fn is_behind(self, cx: &Cx<'_>) -> bool {
        cx.state_files.slots.get(&self).is_some_and(|slot| slot.unsaved.is_some())
    }

    /// Whether a write would have to wait. An owner whose encoding is expensive can put it off until then.
    pub(crate) fn is_busy(self, cx: &Cx<'_>) -> bool {
        cx.state_files.slots.get(&self).is_some_and(|slot| slot.busy.is_some())
    }

    /// Whether the file is known to exist once all changes are written.
    pub(crate) fn exists(self, cx: &Cx<'_>) -> bool {
        cx.state_files.slots.get(&self).and_then(|slot| slot.hash).is_some_and(|known| known != hash(None))
    }

    /// Handles the end of an operation; `None` if it was for another file. The owner must pass on every result.
    pub(crate) fn on_file<'a>(
        self,
        id: FileId,
        result: &'a Result<Option<FileContents>, &str>,
        cx: &mut Cx<'_>,
    ) -> Option<Outcome<'a>> {
        let slot = cx.state_files.slots.get_mut(&self)?;
        let (_, version) = slot.busy.take_if(|(awaited, _)| *awaited == id)?;
        let contents = result.as_ref().ok().and_then(Option::as_ref).map(|file| &file.0[..]);
        let result = result.as_ref().map(drop).map_err(|why| escape::line(why.as_bytes()).into_owned());
        let (was_opening, is_newest) = (std::mem::take(&mut slot.is_opening), version == slot.version);
        slot.hash.get_or_insert_with(|| hash(contents));
        slot.unsaved.take_if(|_| is_newest && result.is_ok());
        // The complete write that follows may well succeed, as after the file was deleted. So nothing is logged yet.
        if slot.unsaved.take_if(|change| matches!(change, Change::Append(_))).is_some() {
            slot.extent = None;
            return Some(Outcome::Written(version, result));
        }

        // Only a plain read precedes the first change.
        if version != Version::default() {
            self.record(&result, cx);
        } else if let Err(why) = &result {
            let text =
                format!("cannot read state file {}, starting without it: {why}", self.shown(cx.settings));
            cx.log(Level::Warn, "agent", &text);
        }
        if !is_newest {
            self.submit(cx);
        }
        Some(if was_opening { Outcome::Read(contents) } else { Outcome::Written(version, result) })
    }

    fn change(self, change: Change, cx: &mut Cx<'_>) {
        if self.path(cx.settings).is_some() && cx.state_files.slots.entry(self).or_default().change(change) {
            self.submit(cx);
        }
    }

    /// Hands the unsaved change to the disk, unless an operation is under way.
    fn submit(self, cx: &mut Cx<'_>) {
        if let Some(Slot { unsaved: Some(change), busy: busy @ None, busy_since, version, .. }) =
            cx.state_files.slots.get_mut(&self)
            && let Some(path) = self.path(cx.settings)
        {
            let id = cx.ids.new_file(self.row().1);
            match change {
                Change::Write(bytes) => cx.out.file(id, path, FileOp::Keep(Contents(bytes))),
                Change::Append(tail) => cx.out.append_file(id, path, tail.clone()),
                Change::Remove => cx.out.file(id, path, FileOp::Remove),
            }
            *busy = Some((id, *version));
            *busy_since = cx.clock.now;
        }
    }

    /// Records the result of a write. Only the first failure and the recovery are logged.
    fn record(self, result: &Result<(), String>, cx: &mut Cx<'_>) {
        if result.is_err() {
            cx.state_files.retry_at.get_or_insert(cx.clock.now + WRITABLE_RETRY);
        }
        let slot = cx.state_files.slots.entry(self).or_default();
        match (result, slot.failure.take()) {
            (Ok(()), None) => {}
            (Ok(()), Some(Failure { path, .. })) => {
                cx.log(Level::Info, "agent", &format!("state file {path} is writable again"));
            }
            (Err(why), Some(failure)) => slot.failure = Some(Failure { why: why.clone(), ..failure }),
            (Err(why), None) => {
                let path = self.shown(cx.settings);
                let text = format!("cannot write state file {path}, will retry: {why}");
                slot.failure = Some(Failure { path, why: why.clone(), since: cx.clock.now });
                cx.log(Level::Warn, "agent", &text);
            }
        }
    }

    fn shown(self, settings: &Settings) -> String {
        escape::line(self.path(settings).unwrap_or_default().as_os_str().as_encoded_bytes()).into_owned()
    }
}

impl StateFiles {
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.retry_at
    }

    /// The files whose last write has failed.
    pub(crate) fn failures(&self) -> impl Iterator<Item = &Failure> {
        self.slots.values().filter_map(|slot| slot.failure.as_ref())
    }

    /// The path of the file whose operation has been under way for the longest time, and since when.
    pub(crate) fn oldest_operation(&self, settings: &Settings) -> Option<(String, Instant)> {
        let busy = self.slots.iter().filter(|(_, slot)| slot.busy.is_some());
        busy.min_by_key(|(_, slot)| slot.busy_since)
            .map(|(file, slot)| (file.shown(settings), slot.busy_since))
    }

    /// Repeats the failed writes when that is due.
    #[inline]
    pub(crate) fn on_tick(cx: &mut Cx<'_>) {
        if cx.state_files.retry_at.take_if(|at| *at <= cx.clock.now).is_some() {
            StateFiles::submit_all(cx);
        }
    }

    /// Hands over all that still waits. No result arrives any more, but the driver finishes the operations in order.
    pub(crate) fn on_exit(cx: &mut Cx<'_>) {
        for slot in cx.state_files.slots.values_mut() {
            slot.busy.take_if(|(_, version)| *version != slot.version);
        }
        StateFiles::submit_all(cx);
    }

    fn submit_all(cx: &mut Cx<'_>) {
        for file in cx.state_files.slots.keys().copied().collect::<Vec<_>>() {
            file.submit(cx);
        }
    }
}

impl Slot {
    /// Returns whether the contents differ from the newest ones.
    fn change(&mut self, change: Change) -> bool {
        let hash = match &change {
            Change::Write(bytes) => {
                self.extent = Some(Extent { written: bytes.len(), appended: 0 });
                hash(Some(bytes))
            }
            Change::Append(tail) => xxh64(&tail.bytes.0, self.hash.unwrap_or_default()),
            Change::Remove => {
                self.extent = None;
                hash(None)
            }
        };

        let differs = self.hash.replace(hash) != Some(hash);
        if differs {
            self.version.0 += 1;
            self.unsaved = Some(change);
        }
        differs
    }
}

/// The pause after a write of a file that only has records for people. A large one is written less often.
pub(crate) fn pause_after(contents: &[u8], shortest: Duration) -> Duration {
    Duration::from_secs((contents.len() / RECORDS_WRITE_RATE) as u64).max(shortest)
}

/// Stands in for contents that are on the disk, because a copy of the catalog would take megabytes.
fn hash(contents: Option<&[u8]>) -> u64 {
    contents.map_or(0, |bytes| xxh64(bytes, 0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cx::testing::TestCx;
    use crate::io::Action;
    use villein_config::testing::config;

    const FILE: StateFile = StateFile::Members;
    const OK: &Result<Option<FileContents>, &str> = &Ok(None);
    const FULL: &Result<Option<FileContents>, &str> = &Err("disk full");

    fn with_snapshot() -> TestCx {
        let mut test = TestCx::new(config());
        test.settings.snapshot_path = Some("snapshot".into());
        test
    }

    /// All operations so far. A write is shown as its contents.
    fn operations(test: &TestCx) -> Vec<String> {
        let shown = |action| match action {
            Action::File { op: FileOp::Keep(contents), .. } => {
                Some(String::from_utf8_lossy(contents.0).into_owned())
            }
            Action::File { op, .. } => Some(format!("{op:?}")),
            Action::AppendFile { tail, .. } => Some(format!("at {}", tail.offset)),
            _ => None,
        };
        test.out.actions().filter_map(shown).collect()
    }

    fn finish<'a>(result: &'a Result<Option<FileContents>, &str>, test: &mut TestCx) -> Outcome<'a> {
        let id = FILE.row().1.id(operations(test).len() as u64 - 1);
        FILE.on_file(id, result, &mut test.cx()).expect("the operation is under way")
    }

    fn await_retry(test: &mut TestCx) {
        test.advance(WRITABLE_RETRY);
        assert_eq!(test.state_files.deadline(), Some(test.clock.now));
        StateFiles::on_tick(&mut test.cx());
    }

    #[test]
    fn writes_during_a_write_are_merged_and_confirmed_together() {
        let mut test = with_snapshot();
        let [first, second, third] = ["a", "b", "c"].map(|contents| {
            FILE.write(contents.into(), &mut test.cx());
            FILE.sync(&mut test.cx()).expect("it is not written yet")
        });
        assert!(first < second && second < third);
        assert_eq!(finish(OK, &mut test), Outcome::Written(first, Ok(())));
        assert_eq!(finish(OK, &mut test), Outcome::Written(third, Ok(())));
        assert_eq!(FILE.sync(&mut test.cx()), None);
        assert_eq!(operations(&test), ["a", "c"]);
    }

    #[test]
    fn appending_needs_a_complete_write_at_first_after_a_failure_and_after_growth() {
        let mut test = with_snapshot();
        for (bytes, result) in [(1, FULL), (APPENDED_BYTES, OK)] {
            assert!(!FILE.can_append(&test.cx()));
            FILE.write("ab".into(), &mut test.cx());
            assert!(!FILE.can_append(&test.cx()));
            finish(OK, &mut test);
            FILE.append("c".into(), false, &mut test.cx());
            finish(OK, &mut test);
            FILE.append(vec![0; bytes], false, &mut test.cx());
            finish(result, &mut test);
        }
        assert!(!FILE.can_append(&test.cx()));
        assert_eq!(operations(&test), ["ab", "at 2", "at 3", "ab", "at 2", "at 3"]);
    }

    #[test]
    fn write_of_the_stored_contents_is_skipped() {
        let mut test = with_snapshot();
        assert!(FILE.open(true, &mut test.cx()));
        assert_eq!(finish(&Ok(Some(FileContents("a".into()))), &mut test), Outcome::Read(Some(b"a")));
        FILE.write("a".into(), &mut test.cx());
        assert_eq!(operations(&test), ["Read"]);
    }

    #[test]
    fn empty_file_differs_from_a_missing_one() {
        let mut test = with_snapshot();
        FILE.open(true, &mut test.cx());
        finish(OK, &mut test);
        assert!(!FILE.exists(&test.cx()));
        FILE.write(Vec::new(), &mut test.cx());
        assert!(FILE.exists(&test.cx()));
    }

    #[test]
    fn failed_write_is_logged_once_and_retried_until_it_succeeds() {
        let mut test = with_snapshot();
        FILE.write("a".into(), &mut test.cx());
        for attempts in 1..4 {
            finish(FULL, &mut test);
            FILE.write("a".into(), &mut test.cx());
            assert_eq!(operations(&test).len(), attempts);
            await_retry(&mut test);
            assert_eq!(test.state_files.failures().count(), 1);
        }
        finish(OK, &mut test);
        assert_eq!((test.state_files.failures().count(), test.state_files.deadline()), (0, None));
        assert_eq!(test.printed().matches("cannot write state file snapshot.members").count(), 1);
    }

    #[test]
    fn unreadable_file_is_logged_and_counts_as_missing() {
        let mut test = with_snapshot();
        FILE.open(true, &mut test.cx());
        assert_eq!(finish(&Err("permission denied"), &mut test), Outcome::Read(None));
        assert!(test.printed().contains("cannot read state file snapshot.members"));
    }

    #[test]
    fn copied_file_is_removed_even_if_unwanted_or_after_a_failure() {
        for is_wanted in [false, true] {
            let mut test = with_snapshot();
            test.settings.is_state_copied = true;
            assert_eq!(FILE.open(is_wanted, &mut test.cx()), is_wanted);
            assert_eq!(finish(FULL, &mut test) == Outcome::Read(None), is_wanted);
            await_retry(&mut test);
            assert_eq!(operations(&test), ["Remove", "Remove"]);
        }
    }

    #[test]
    fn exit_during_a_write_submits_only_newer_contents() {
        for writes in [&["a"][..], &["a", "b"]] {
            let mut test = with_snapshot();
            for &contents in writes {
                FILE.write(contents.into(), &mut test.cx());
            }
            StateFiles::on_exit(&mut test.cx());
            assert_eq!(operations(&test), writes);
        }
    }

    #[test]
    fn agent_without_a_snapshot_has_nothing_to_wait_for() {
        let mut test = TestCx::new(config());
        assert!(!FILE.open(true, &mut test.cx()));
        FILE.write("a".into(), &mut test.cx());
        assert_eq!((FILE.sync(&mut test.cx()), operations(&test).len()), (None, 0));
    }
}
