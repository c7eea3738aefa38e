//! The snapshot file on the disk: it is opened, locked, appended to and replaced here (agent.md 15, gossip.md 15).
//!
//! Decides which agent may use the file, and what a failure leaves behind; the contents are decided in the core. If the
//! file cannot be opened, the start fails, unless the disk is full or read-only: then the agent starts with what can be
//! read, and is told that nothing can be written. A failed append leaves no partial line, and a failed replacement
//! leaves the old file. The core answers a failure with a later replacement. So of the failures before that replacement
//! only the first is reported, but every failed replacement is.
//!
//! Invariant: as long as a snapshot is open, its file is locked (flock), and no other agent uses it.

use crate::fs::atomic_write::{AtomicWrite, Failure};
use crate::fs::files::{path_error, read_whole};
use crate::fs::path::{Entry, existing};
use crate::inbox::{Arrival, Sender};
use crate::limits;
use crate::os::worker::{Ending, Jobs, Worker, thread_named};
use rustix::fs::OFlags;
use std::ffi::OsString;
use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Instant;
use villein_agent::io::{Input, SyncTarget};
use villein_model::io::StoreOp;

/// What differs between the files that are written like a snapshot.
#[derive(Clone, Copy, Debug)]
struct Kind {
    /// Mode of a new file.
    mode: u32,
    /// Largest size in bytes.
    bound: usize,
    /// The file as messages call it.
    noun: &'static str,
}

/// The snapshot has the mode that Serf's agent gives it.
const SNAPSHOT: Kind = Kind { mode: 0o644, bound: limits::SNAPSHOT, noun: "a snapshot" };

/// Events hold the payloads of others.
const EVENTS: Kind = Kind { mode: 0o600, bound: limits::EVENTS, noun: "an events file" };

const READ_APPEND: OFlags = OFlags::RDWR.union(OFlags::APPEND);

/// Why a write was dropped for which its queue had no room.
pub(crate) const TOO_SLOW: &str = "the disk cannot keep up with writes";

/// Suffix for the new content while it is written; Serf's agent uses the same name.
const COMPACT: &str = ".compact";

/// An open snapshot file that no other agent uses.
#[derive(Debug)]
pub struct Snapshot {
    /// Path as the operator wrote it.
    shown: PathBuf,
    kind: Kind,
    hold: Hold,
}

/// Open snapshot file of an agent.
#[derive(Debug)]
enum Hold {
    /// The file can be appended to.
    Fit(File),
    /// The file must be replaced first, for this reason. If there is a file, it holds the lock.
    Unfit(Option<File>, String),
}

impl Snapshot {
    /// Opens or creates the file and reads all of it. `Err` is for instance `open PATH: permission denied`.
    pub fn open(path: &Path) -> Result<(Snapshot, Vec<u8>), String> {
        Snapshot::open_kind(path, SNAPSHOT)
    }

    /// Opens or creates an events file in the same way. A new one is readable by its owner only.
    pub fn open_events(path: &Path) -> Result<(Snapshot, Vec<u8>), String> {
        Snapshot::open_kind(path, EVENTS)
    }

    fn open_kind(path: &Path, kind: Kind) -> Result<(Snapshot, Vec<u8>), String> {
        Snapshot::open_by(path, kind, |target| target.open_or_create(READ_APPEND, kind.mode))
    }

    /// Reads the same bytes as [`open`](Snapshot::open), or says why it would fail. Nothing is created, changed or
    /// locked. Whether another agent uses the file is not checked, because it may be the agent that is to be restarted.
    pub fn look(path: &Path) -> Result<Vec<u8>, String> {
        let refused = |error: &io::Error| path_error("open", path, error);
        let target = Entry::target(path).map_err(|error| refused(&error))?;
        let opened = match existing(target.open(READ_APPEND)) {
            Ok(None) => target.dir().check_writable().map(|()| None),
            opened => opened,
        };
        let file = match opened {
            Err(error) if is_disk_error(&error) => readable(&target),
            opened => opened,
        };
        file.map_err(|error| refused(&error))?.map_or(Ok(Vec::new()), |file| read_all(&file, path, SNAPSHOT))
    }

    fn open_by(
        path: &Path,
        kind: Kind,
        open: impl Fn(&Entry) -> io::Result<File>,
    ) -> Result<(Snapshot, Vec<u8>), String> {
        let refused = |error: &io::Error| path_error("open", path, error);
        let target = Entry::target(path).map_err(|error| refused(&error))?;
        for _ in 0..limits::SNAPSHOT_ATTEMPTS {
            let (file, unfit) = match open(&target) {
                Ok(file) => (Some(file), None),
                Err(error) if is_disk_error(&error) => {
                    (readable(&target).map_err(|error| refused(&error))?, Some(refused(&error)))
                }
                Err(error) => return Err(refused(&error)),
            };
            let mut bytes = Vec::new();
            if let Some(file) = &file {
                lock(file, path, kind)?;
                if !is_at(file, path) {
                    // Another agent replaced the file before it was locked here.
                    continue;
                }
                bytes = read_all(file, path, kind)?;
            }
            let hold = match (file, unfit) {
                (Some(file), None) => Hold::Fit(file),
                (file, unfit) => Hold::Unfit(file, unfit.unwrap_or_default()),
            };
            let snapshot = Snapshot { shown: path.to_owned(), kind, hold };
            // A crash may have left this file; usually there is none.
            let _ = target.sibling("", COMPACT).remove();
            return Ok((snapshot, bytes));
        }
        Err(format!("open {}: another process keeps replacing the file", path.display()))
    }

    /// The path as the operator wrote it.
    pub(crate) fn path(&self) -> &Path {
        &self.shown
    }

    /// Why the file cannot be written now, if it cannot.
    pub(crate) fn write_error(&self) -> Option<&str> {
        match &self.hold {
            Hold::Fit(_) => None,
            Hold::Unfit(_, why) => Some(why),
        }
    }

    /// Appends these bytes, or nothing if that fails.
    pub(crate) fn append(&mut self, lines: &[u8]) -> Result<(), String> {
        self.append_by(|mut file| file.write_all(lines))
    }

    /// Whether the file, as it was opened, ends within a line.
    fn ends_within_line(&self) -> bool {
        let Hold::Fit(file) = &self.hold else { return false };
        let (end, mut last) = (file.metadata().ok().and_then(|metadata| metadata.len().checked_sub(1)), [0]);
        end.is_some_and(|end| {
            std::os::unix::fs::FileExt::read_exact_at(file, &mut last, end).is_ok() && last != *b"\n"
        })
    }

    /// Appends the bytes that `write` writes, or nothing if it fails.
    fn append_by(&mut self, write: impl FnOnce(&File) -> io::Result<()>) -> Result<(), String> {
        let file = match &self.hold {
            Hold::Fit(file) => file,
            Hold::Unfit(_, why) => return Err(why.clone()),
        };
        let failed = |error: &io::Error| path_error("write", &self.shown, error);
        let before = file.metadata().map_err(|error| failed(&error))?.len();
        if !is_at(file, &self.shown) {
            return Err(format!("write {}: the file has been moved or removed", self.shown.display()));
        }
        let Err(error) = write(file) else { return Ok(()) };
        let why = failed(&error);
        if file.set_len(before).is_err() {
            // The file may now end with a partial line, which would spoil the next one.
            self.mark_unwritable(why.clone());
        }
        Err(why)
    }

    /// Replaces the whole content with a few bytes, which a crash may lose.
    pub(crate) fn restart(&mut self, bytes: &[u8]) -> Result<(), String> {
        let mut kept = 0;
        if let Hold::Fit(file) = &self.hold {
            // An empty file gives its page back, so each event would cost the disk a new one.
            let mut beginning = vec![0; bytes.len()];
            if std::os::unix::fs::FileExt::read_exact_at(file, &mut beginning, 0).is_ok()
                && beginning == bytes
            {
                kept = bytes.len();
            }
            file.set_len(kept as u64).map_err(|error| path_error("write", &self.shown, &error))?;
        }
        self.append(&bytes[kept..])
    }

    /// Lets the next agent use the file, even while a child that is just being started has a copy of the descriptor.
    pub(crate) fn unlock(&self) {
        if let Hold::Fit(file) | Hold::Unfit(Some(file), _) = &self.hold {
            // Without locks there is none to give back.
            let _ = file.unlock();
        }
    }

    /// Replaces the whole content with these lines.
    pub(crate) fn replace(&mut self, lines: &[u8]) -> Result<(), String> {
        let renamed = self.renamed(lines);
        self.take_over(renamed, lines)
    }

    fn take_over(&mut self, renamed: Result<File, Failure>, lines: &[u8]) -> Result<(), String> {
        match (renamed, &self.hold) {
            (Ok(file), _) => {
                self.hold = Hold::Fit(file);
                Ok(())
            }
            // The directory accepts no new file, or the file is a mount of its own. Without overwriting it would grow
            // without end.
            (Err(failure), Hold::Fit(file)) if failure.is_unreplaceable() && is_at(file, &self.shown) => {
                let result = overwrite(file, lines).map_err(|error| path_error("write", &self.shown, &error));
                if let Err(why) = &result {
                    self.mark_unwritable(why.clone());
                }
                result
            }
            (Err(failure), _) => Err(failure.message(&compact(&self.shown))),
        }
    }

    /// Writes a new file beside the old one, and renames it to the old name.
    fn renamed(&self, lines: &[u8]) -> Result<File, Failure> {
        // The path is resolved again, because its directory may have been restored or mounted since the start.
        let target = Entry::target(&self.shown).map_err(Failure::of("open"))?;
        let mut draft = AtomicWrite::create(target.sibling("", COMPACT), self.kind.mode)?;
        if let Ok(old) = target.open(OFlags::RDONLY) {
            draft.copy_metadata(&old)?;
        }
        draft.fill(lines)?;
        // The file is locked before other agents can see it. This can fail only on a file system without locks, where
        // the old file was not locked either.
        let _ = draft.file().try_lock();
        draft.put(&target)
    }

    pub(crate) fn sync(&self) -> Result<(), String> {
        match &self.hold {
            Hold::Fit(file) => file.sync_data().map_err(|error| path_error("sync", &self.shown, &error)),
            Hold::Unfit(_, why) => Err(why.clone()),
        }
    }

    fn mark_unwritable(&mut self, why: String) {
        self.hold = match std::mem::replace(&mut self.hold, Hold::Unfit(None, String::new())) {
            Hold::Fit(file) => Hold::Unfit(Some(file), why),
            Hold::Unfit(file, _) => Hold::Unfit(file, why),
        };
    }
}

/// Whether the error is about the state of the disk, which may improve, and not about the operator's settings.
fn is_disk_error(error: &io::Error) -> bool {
    use io::ErrorKind::{QuotaExceeded, ReadOnlyFilesystem, StorageFull};
    matches!(error.kind(), ReadOnlyFilesystem | StorageFull | QuotaExceeded)
}

fn read_all(file: &File, path: &Path, kind: Kind) -> Result<Vec<u8>, String> {
    read_whole(file, path, kind.bound)
        .map_err(|why| format!("{why} (move the file away to start without it)"))
}

fn readable(target: &Entry) -> io::Result<Option<File>> {
    existing(target.open(OFlags::RDONLY))
}

fn lock(file: &File, path: &Path, kind: Kind) -> Result<(), String> {
    // An agent that was killed while it started a script leaves the lock to that child, until it runs its own program.
    let give_up = Instant::now() + limits::LOCK_PATIENCE;
    while matches!(file.try_lock(), Err(TryLockError::WouldBlock)) && Instant::now() < give_up {
        thread::sleep(limits::LOCK_POLL);
    }
    match file.try_lock() {
        Err(TryLockError::WouldBlock) => {
            let (path, noun) = (path.display(), kind.noun);
            Err(format!("open {path}: another agent is using this file (each agent needs {noun} of its own)"))
        }
        // Some network file systems have no locks. Serf's agent works there, so this one must work too.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(()),
    }
}

/// Whether `target` is still the path of `file`.
fn is_at(file: &File, target: &Path) -> bool {
    let (Ok(ours), Ok(there)) = (file.metadata(), fs::metadata(target)) else { return false };
    (ours.dev(), ours.ino()) == (there.dev(), there.ino())
}

/// Path of the draft, for messages.
fn compact(path: &Path) -> PathBuf {
    let mut name = OsString::from(path);
    name.push(COMPACT);
    name.into()
}

fn overwrite(mut file: &File, lines: &[u8]) -> io::Result<()> {
    file.set_len(0)?;
    file.write_all(lines)?;
    file.sync_all()
}

/// Thread that writes a snapshot.
#[derive(Debug)]
pub(crate) struct Writer {
    worker: Worker<Job>,
    /// Whether a lack of room has been reported. It is reported only once until there is room again.
    crowded: bool,
}

#[derive(Debug)]
enum Job {
    Append(Vec<u8>),
    Replace(Vec<u8>),
    Sync,
    /// Sync, and tell the agent when that has ended.
    Confirm,
}

impl Writer {
    /// Starts the thread. Failures are put into `inbox`.
    pub(crate) fn start(snapshot: Snapshot, inbox: Sender) -> io::Result<Writer> {
        let worker = Worker::start(thread_named("snapshot"), limits::STORE_JOBS, move |jobs| {
            write_all(snapshot, &jobs, &inbox);
        })?;
        Ok(Writer { worker, crowded: false })
    }

    /// Queues a change of the file. If there is no room, the failure to report is returned.
    pub(crate) fn store(&mut self, op: StoreOp<'_>) -> Option<Arrival> {
        let job = match op {
            StoreOp::Append(lines) => Job::Append(lines.to_vec()),
            StoreOp::Replace(lines) => Job::Replace(lines.to_vec()),
            StoreOp::Sync => Job::Sync,
        };
        let refused = self.worker.submit(job).err();
        let was_crowded = std::mem::replace(&mut self.crowded, refused.is_some());
        match refused {
            None => None,
            Some(Job::Append(_) | Job::Sync) if was_crowded => None,
            Some(_) => Some(Arrival::StoreFailed(TOO_SLOW.to_owned())),
        }
    }

    /// Queues a sync whose end is reported. Returns whether there was room.
    pub(crate) fn confirm(&mut self) -> bool {
        self.worker.submit(Job::Confirm).is_ok()
    }

    /// Closes the writer. Everything queued is still written.
    pub(crate) fn close(self) -> Ending {
        self.worker.close()
    }
}

fn write_all(mut snapshot: Snapshot, jobs: &Jobs<Job>, inbox: &Sender) {
    let report = |why: String| {
        // This fails only when the driver is gone. Everything queued is still written.
        let _ = inbox.put_blocking(Arrival::StoreFailed(why));
    };
    let (mut reported, mut is_cut) = (false, snapshot.ends_within_line());
    if let Hold::Unfit(_, why) = &snapshot.hold {
        reported = true;
        report(why.clone());
    }
    while let Some(job) = jobs.next() {
        let is_awaited = matches!(job, Job::Confirm);
        let (result, is_whole) = match job {
            // The core replaces such a file first, but that may have failed.
            Job::Append(lines) if is_cut && !lines.starts_with(b"\n") => {
                (Err(format!("write {}: its last line is incomplete", snapshot.shown.display())), false)
            }
            Job::Append(lines) => (snapshot.append(&lines).inspect(|()| is_cut = false), false),
            Job::Replace(lines) => (snapshot.replace(&lines).inspect(|()| is_cut = false), true),
            Job::Sync | Job::Confirm => (snapshot.sync(), false),
        };
        let failed = result.is_err();
        if let Err(why) = result
            && (is_whole || !reported)
        {
            report(why);
        }
        reported = failed || (reported && !is_whole);
        if is_awaited {
            let _ = inbox.queue_blocking(Input::Synced(SyncTarget::Snapshot));
        }
    }
    // Everything is written, so the next agent may use the file, even while the disk still works.
    snapshot.unlock();
    // An error can no longer be reported to anyone.
    let _ = snapshot.sync();
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::files::tests::{TempDir, mode};
    use crate::inbox::{Inbox, inbox};
    use crate::os::alone::alone;
    use std::os::unix::fs::symlink;
    use std::time::Duration;

    /// Opens a snapshot. It may have to wait, because children of other tests hold the lock from their fork until they
    /// run their own program.
    fn open(path: &Path) -> (Snapshot, Vec<u8>) {
        let give_up = Instant::now() + Duration::from_mins(1);
        loop {
            match Snapshot::open(path) {
                Err(why) if why.contains("another agent") && Instant::now() < give_up => thread::yield_now(),
                opened => return opened.expect("nobody else has it"),
            }
        }
    }

    fn read(path: &Path) -> String {
        fs::read_to_string(path).expect("it is text")
    }

    /// Opens a snapshot that can be read but not written, as on a full disk.
    fn without_room(path: &Path) -> Snapshot {
        let file = File::open(path).expect("it is there");
        Snapshot { shown: path.to_owned(), kind: SNAPSHOT, hold: Hold::Fit(file) }
    }

    /// Returns the arrivals that the writer causes while it does all of these operations.
    fn written(snapshot: Snapshot, ops: &[StoreOp<'_>]) -> Vec<Arrival> {
        let (sender, mut inbox) = inbox();
        let mut writer = Writer::start(snapshot, sender).expect("a thread");
        for op in ops {
            assert_eq!(writer.store(*op), None);
        }
        writer.close().wait(Instant::now() + Duration::from_mins(1));
        arrivals(&mut inbox)
    }

    fn arrivals(inbox: &mut Inbox) -> Vec<Arrival> {
        std::iter::from_fn(|| inbox.take()).collect()
    }

    #[test]
    fn truncated_line_is_not_continued() {
        let dir = TempDir::new();
        let path = dir.at("snapshot");
        fs::write(&path, "alive: a 10.0.0.1:79").expect("the directory can be written");
        let (snapshot, _) = Snapshot::open(&path).expect("it can be opened");
        let appends = [&b"alive: b 10.0.0.2:7946\n"[..], b"\nleave\n", b"clock: 2\n"].map(StoreOp::Append);
        assert!(matches!(&written(snapshot, &appends)[..], [Arrival::StoreFailed(_)]));
        assert_eq!(
            fs::read_to_string(&path).expect("it is there"),
            "alive: a 10.0.0.1:79\nleave\nclock: 2\n"
        );
    }

    #[test]
    fn stored_lines_keep_their_order() {
        let dir = TempDir::new();
        let path = dir.at("s");
        let (snapshot, bytes) = open(&path);
        assert_eq!(bytes, b"");
        let ops = [
            StoreOp::Append(b"a\n"),
            StoreOp::Replace(b"b\n"),
            StoreOp::Append(b"c\n"),
            StoreOp::Sync,
            StoreOp::Append(b"d\n"),
        ];
        assert_eq!(written(snapshot, &ops), []);
        assert_eq!(read(&path), "b\nc\nd\n");
        let (snapshot, bytes) = open(&path);
        assert_eq!(bytes, b"b\nc\nd\n");
        assert_eq!(written(snapshot, &[StoreOp::Append(b"e\n")]), []);
        assert_eq!((read(&path), dir.names()), ("b\nc\nd\ne\n".to_owned(), vec!["s".to_owned()]));
    }

    #[test]
    fn inspection_neither_writes_nor_locks() {
        let dir = TempDir::new();
        fs::create_dir(dir.at("d")).expect("a directory can be made");
        let path = dir.with("s", "alive: a 10.0.0.1:7946\n");
        let (_open, bytes) = Snapshot::open(&path).expect("it can be opened");
        assert_eq!(Snapshot::look(&path), Ok(bytes));
        assert_eq!(Snapshot::look(&dir.at("new")), Ok(Vec::new()));
        for (name, why) in [("none/s", "no such file or directory"), ("d", "is a directory")] {
            let path = dir.at(name);
            let expected = format!("open {}: {why}", path.display());
            assert_eq!(Snapshot::look(&path), Err(expected.clone()));
            assert_eq!(Snapshot::open(&path).map(|(_, bytes)| bytes), Err(expected));
        }
        assert_eq!(dir.names(), ["d", "s"]);
    }

    #[test]
    fn lock_survives_replacement() {
        let dir = TempDir::new();
        let path = dir.at("s");
        let refusal = format!("open {}: another agent is using this file", path.display());
        let (mut snapshot, _) = open(&path);
        for _ in 0..2 {
            let why = Snapshot::open(&path).expect_err("it is locked");
            assert!(why.starts_with(&refusal), "{why}");
            snapshot.replace(b"a\n").expect("there is room");
        }
        drop(snapshot);
        assert_eq!(open(&path).1, b"a\n");
    }

    #[test]
    fn file_replaced_before_lock_is_reopened() {
        let dir = TempDir::new();
        let path = dir.with("s", "old\n");
        let replaced = std::cell::Cell::new(false);
        let (snapshot, bytes) = Snapshot::open_by(&path, SNAPSHOT, |target| {
            let file = target.open(READ_APPEND)?;
            if !replaced.replace(true) {
                fs::rename(dir.with("new", "new\n"), &path)?;
            }
            Ok(file)
        })
        .expect("nobody has it");
        assert_eq!(bytes, b"new\n");
        assert!(matches!(&snapshot.hold, Hold::Fit(file) if is_at(file, &path)));
    }

    #[test]
    fn replacement_keeps_mode_and_links() {
        use std::os::unix::fs::PermissionsExt;
        let dir = TempDir::new();
        let (real, link) = (dir.at("real"), dir.at("link"));
        symlink("real", &link).expect("a link can be made");
        let (mut snapshot, _) = open(&link);
        let umask = 0o644 & !mode(&real);
        assert_eq!(mode(&real) | umask, SNAPSHOT.mode);
        fs::set_permissions(&real, fs::Permissions::from_mode(0o640)).expect("it is ours");
        // A crash in the middle of a replacement leaves such a file.
        dir.with("real.compact", "half of a l");
        snapshot.replace(b"a\n").expect("there is room");
        assert_eq!((read(&real), mode(&real), link.is_symlink()), ("a\n".to_owned(), 0o640, true));
        drop(snapshot);
        dir.with("real.compact", "half of a l");
        open(&link);
        assert_eq!(dir.names(), ["link", "real"]);
    }

    #[test]
    fn open_failure_aborts_start() {
        let dir = TempDir::new();
        for (name, why) in [("nodir/s", "no such file or directory"), ("", "is a directory")] {
            let path = dir.at(name);
            let error = Snapshot::open(&path).expect_err("it cannot be opened");
            assert_eq!(error, format!("open {}: {why}", path.display()));
        }
        let why = Snapshot::open(Path::new("/dev/null")).expect_err("it is no file");
        assert_eq!(why, "open /dev/null: not a regular file");
        let path = dir.at("huge");
        File::create(&path)
            .and_then(|file| file.set_len(limits::SNAPSHOT as u64 + 1))
            .expect("a file of holes");
        let why = Snapshot::open(&path).expect_err("it is too large");
        assert!(why.contains("huge: larger than 104857600 bytes (move the file away"), "{why}");
    }

    #[test]
    fn unwritable_disk_is_reported_and_retried() {
        alone(|| {
            let dir = TempDir::new();
            let path = dir.with("s", "a\n");
            for errno in [30, 28] {
                let refused = |_: &Entry| Err(io::Error::from_raw_os_error(errno));
                let (snapshot, bytes) = Snapshot::open_by(&path, SNAPSHOT, refused).expect("it can be read");
                assert_eq!(bytes, b"a\n");
                assert!(Snapshot::open(&path).is_err(), "it is locked all the same");
                let why = error_text(&path, errno);
                assert_eq!(
                    written(snapshot, &[StoreOp::Append(b"x\n"), StoreOp::Sync]),
                    [Arrival::StoreFailed(why)]
                );
                let absent = dir.at("absent");
                let (snapshot, bytes) =
                    Snapshot::open_by(&absent, SNAPSHOT, refused).expect("there is nothing to read");
                assert_eq!(bytes, b"");
                let why = error_text(&absent, errno);
                let ops = [StoreOp::Append(b"x\n"), StoreOp::Replace(b"b\n"), StoreOp::Append(b"c\n")];
                assert_eq!(written(snapshot, &ops), [Arrival::StoreFailed(why)]);
                assert_eq!(read(&absent), "b\nc\n", "the disk can be written again");
                fs::remove_file(&absent).expect("it is there");
            }
            let denied = Snapshot::open_by(&path, SNAPSHOT, |_| Err(io::ErrorKind::PermissionDenied.into()));
            assert_eq!(
                denied.expect_err("the operator's fault"),
                format!("open {}: permission denied", path.display())
            );
        });
    }

    fn error_text(path: &Path, errno: i32) -> String {
        path_error("open", path, &io::Error::from_raw_os_error(errno))
    }

    #[test]
    fn repeated_failures_report_first_and_replacements() {
        let dir = TempDir::new();
        let path = dir.with("s", "a\n");
        let failed = Arrival::StoreFailed(format!("write {}: bad file descriptor", path.display()));
        let lost = [StoreOp::Append(b"b\n"), StoreOp::Append(b"c\n"), StoreOp::Sync];
        assert_eq!(written(without_room(&path), &lost), [failed]);
        assert_eq!(read(&path), "a\n");
        fs::create_dir_all(dir.at("s.compact/x")).expect("it is in the way");
        let in_the_way = || Arrival::StoreFailed(format!("open {}.compact: file exists", path.display()));
        let ops = [StoreOp::Replace(b"b\n"), StoreOp::Append(b"c\n"), StoreOp::Replace(b"d\n")];
        assert_eq!(written(open(&path).0, &ops), [in_the_way(), in_the_way()]);
        assert_eq!(read(&path), "a\nc\n");
    }

    #[test]
    fn missing_file_is_reported_and_recreated() {
        let dir = TempDir::new();
        let (path, aside) = (dir.at("s"), dir.at("aside"));
        for is_moved in [false, true] {
            let (snapshot, _) = open(&path);
            fs::rename(&path, &aside).expect("it is there");
            if !is_moved {
                fs::remove_file(&aside).expect("it is there");
            }
            let why = format!("write {}: the file has been moved or removed", path.display());
            let ops = [StoreOp::Append(b"a\n"), StoreOp::Replace(b"b\n"), StoreOp::Append(b"c\n")];
            assert_eq!(written(snapshot, &ops), [Arrival::StoreFailed(why)]);
            assert_eq!(read(&path), "b\nc\n");
        }
        assert_eq!(read(&aside), "b\nc\n", "whoever moved it has it as it was");
    }

    #[test]
    fn append_is_atomic() {
        let dir = TempDir::new();
        let path = dir.at("s");
        let (mut snapshot, _) = open(&path);
        snapshot.append(b"a\n").expect("there is room");
        let half = snapshot.append_by(|mut file| {
            file.write_all(b"alive: hal")?;
            Err(io::Error::from_raw_os_error(28))
        });
        assert_eq!(half, Err(format!("write {}: no space left on device", path.display())));
        snapshot.append(b"b\n").expect("there is room");
        assert_eq!(read(&path), "a\nb\n");
    }

    #[test]
    fn full_queue_reports_first_and_replacements() {
        let (sender, _inbox) = inbox();
        let (go, wait) = std::sync::mpsc::channel::<()>();
        let worker = Worker::start(thread_named("test"), 1, move |jobs| {
            wait.recv().expect("it is told");
            drop(jobs);
        });
        drop(sender);
        let mut writer = Writer { worker: worker.expect("a thread"), crowded: false };
        let reported: Vec<bool> = [
            StoreOp::Append(b"a\n"),
            StoreOp::Append(b"b\n"),
            StoreOp::Append(b"c\n"),
            StoreOp::Sync,
            StoreOp::Replace(b"d\n"),
        ]
        .map(|op| writer.store(op).is_some())
        .into();
        assert_eq!(reported, [false, true, false, false, true]);
        go.send(()).expect("it waits");
    }

    #[test]
    fn read_only_directory_falls_back_to_overwrite() {
        let dir = TempDir::new();
        let path = dir.with("s", "a longer text\n");
        let (mut snapshot, _) = open(&path);
        let failure = |errno| Err(Failure::of("open")(io::Error::from_raw_os_error(errno)));
        let full = format!("open {}.compact: no space left on device", path.display());
        assert_eq!(snapshot.take_over(failure(28), b"b\n"), Err(full));
        assert_eq!(read(&path), "a longer text\n");
        assert_eq!(snapshot.take_over(failure(13), b"b\n"), Ok(()));
        snapshot.append(b"c\n").expect("there is room");
        assert_eq!(read(&path), "b\nc\n");
    }
}
