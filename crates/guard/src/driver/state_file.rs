//! A guard's state on disk, which lets a later guard clean up after it.
//!
//! - The state file, in the run directory, is locked while the guard is alive. It records the current lease and its
//!   deadlines. A guard that finds it unlocked kills the processes that have this lease in their environment, and may keep
//!   the lease until those deadlines.
//! - A duty's mark exists while nothing of the duty runs. It survives a reboot, because what `-stop` undoes may survive one
//!   too, such as a cloud IP address.
//!
//! All of this happens in a thread, because disks can hang. Invariant: a file is locked, or its guard is dead.

use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io::{self, Read, Seek, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crate::Input;
use nix::sys::signal::Signal;
use rustix::fs::{FlockOperation, OFlags, flock};
use villein_config::guard::{file_name, guard_file};
use villein_host::fs::path::{Dir, Entry, remove_file};
use villein_rpc::framing::Limits;
use villein_rpc::response::{Held, LeaseRecord};
use villein_rpc::{Objects, Record};

use super::children;
use super::events::{EventSender, GuardEvent};

/// End of the names of files of guards that belong to no duty. Several may want the same lease.
const OF_LOCK: &str = ".lock";

/// Bytes that are read of a note: more than one with seven voters has.
const NOTE: u64 = 16 << 10;

/// Task for the thread.
#[derive(Debug)]
enum Task {
    /// End what earlier guards have left.
    Clear,
    /// Something is about to run under this lease.
    Prepare(Held),
    /// The lease has new times.
    Extend(Held),
    /// Nothing runs any more.
    Settle,
}

/// What the notes are about.
#[derive(Debug)]
pub(super) struct About {
    pub(super) name: Vec<u8>,
    pub(super) is_duty: bool,
    /// File of the front, which gets the same notes as the one in the run directory.
    pub(super) notes: Option<File>,
    pub(super) mark: Option<PathBuf>,
    /// Beginning of the paths in the run directory, if it is known from the start.
    pub(super) directory: Option<PathBuf>,
}

/// The thread that keeps the notes.
#[derive(Debug)]
pub(super) struct StateFile {
    tasks: Sender<Task>,
    keeper: JoinHandle<()>,
}

impl StateFile {
    pub(super) fn new(about: About, sender: EventSender) -> io::Result<StateFile> {
        let (tasks, next) = channel();
        let keeper = thread::Builder::new().name("traces".to_owned());
        let keeper =
            keeper.spawn(move || StateWriter { about, sender, file: None, is_noted: false }.keep(&next))?;
        Ok(StateFile { tasks, keeper })
    }

    pub(super) fn clear(&self) {
        self.submit(Task::Clear);
    }

    pub(super) fn prepare(&self, held: &Held) {
        self.submit(Task::Prepare(held.clone()));
    }

    pub(super) fn extend(&self, held: &Held) {
        self.submit(Task::Extend(held.clone()));
    }

    pub(super) fn settle(&self) {
        self.submit(Task::Settle);
    }

    fn submit(&self, task: Task) {
        // The thread ends after this part only.
        let _ = self.tasks.send(task);
    }

    /// Waits up to `patience` for pending writes.
    pub(super) fn finish(self, patience: Duration) {
        drop(self.tasks);
        let begin = std::time::Instant::now();
        while !self.keeper.is_finished() && begin.elapsed() < patience {
            thread::park_timeout(children::EXIT_POLL.nth(0));
        }
    }
}

struct StateWriter {
    about: About,
    sender: EventSender,
    /// The own file in the run directory, which is locked.
    file: Option<(PathBuf, File)>,
    /// Whether the notes say that something runs.
    is_noted: bool,
}

impl StateWriter {
    fn keep(mut self, tasks: &Receiver<Task>) {
        for task in tasks {
            match task {
                Task::Clear => {
                    let may_run = self.clear();
                    self.sender.send(GuardEvent::Input(Input::Cleared(may_run)));
                }
                Task::Extend(held) if self.is_noted => self.note(Some(held)),
                Task::Extend(_) => {}
                Task::Prepare(held) => {
                    self.prepare(held);
                    self.sender.send(GuardEvent::Input(Input::Ready));
                }
                Task::Settle => self.settle(),
            }
        }
        // Nobody looks for what a guard has left that ended in order.
        if let Some((path, file)) = self.file
            && file.metadata().is_ok_and(|file| file.len() == 0)
        {
            let _ = remove_file(path);
        }
    }

    /// Waits until no other guard has this duty, and ends what a dead one has left. Returns whether `-stop` must run.
    fn clear(&mut self) -> bool {
        if !self.about.is_duty {
            self.is_noted = self.about.notes.as_ref().is_some_and(|file| self.inherit(file));
            return self.is_noted;
        }
        if let Some(directory) = &self.about.directory {
            let path = guard_file(directory.as_os_str().as_bytes(), &self.about.name);
            // Without a run directory there is nothing to find, and `-stop` does its work.
            if let Ok(file) = lock(&path, true) {
                self.is_noted = self.inherit(&file);
                self.hold(path, file);
            }
        }
        let is_settled = self.about.mark.as_ref().is_some_and(|mark| mark.exists());
        self.is_noted || !is_settled
    }

    /// Takes over the lease in this file of a dead guard, and ends its processes. Returns whether anything may have run.
    fn inherit(&self, file: &File) -> bool {
        if let Some(held) = read(file) {
            let number = held.number;
            // An agent of release 0.2.0 tells no voters, and cannot go on with a lease.
            if !held.voters.is_empty() {
                self.sender.send(GuardEvent::Input(Input::Inherited(held)));
            }
            // The front of `villein lock` has ended them already.
            if self.about.is_duty {
                end_rest(&self.about.name, number);
            }
        }
        file.metadata().is_ok_and(|file| file.len() > 0)
    }

    /// Notes the lease under which something runs, or that nothing does.
    fn note(&mut self, held: Option<Held>) {
        self.is_noted = held.is_some();
        let mut bytes = Vec::new();
        if let Some(held) = held {
            // Other users can read the file, and the packets would give the lease back.
            let boot = villein_host::os::process::boot().unwrap_or_default().into();
            Record::Lease(LeaseRecord::Held(Held { farewell: Vec::new(), boot, ..held })).encode(&mut bytes);
        }
        for file in self.file.iter().map(|(_, file)| file).chain(&self.about.notes) {
            // The guard may be killed at any time, so the old note stays until the new one is there. If the run directory is
            // full, a later guard finds less.
            let _ = file.write_all_at(&bytes, 0).and_then(|()| file.set_len(bytes.len() as u64));
        }
    }

    fn hold(&mut self, path: PathBuf, file: File) {
        self.file = Some((path, file));
        self.sender.send(GuardEvent::Kept);
    }

    fn prepare(&mut self, held: Held) {
        let directory = Path::new(OsStr::from_bytes(&held.folder));
        let name = file_name(&self.about.name);
        if !self.about.is_duty && self.file.is_none() && !directory.as_os_str().is_empty() {
            for path in files(directory, &format!(".{name}."), OF_LOCK) {
                if let Ok(file) = lock(&path, false) {
                    if let Some(left) = read(&file) {
                        end_rest(&self.about.name, left.number);
                    }
                    let _ = remove_file(path);
                }
            }
            let path = joined(directory, &format!(".{name}.{}{OF_LOCK}", std::process::id()));
            if let Ok(file) = lock(&path, false) {
                self.hold(path, file);
            }
        }
        self.note(Some(held));
        if let Some(mark) = &self.about.mark
            && remove_file(mark).is_ok()
        {
            let _ = sync(mark);
        }
    }

    fn settle(&mut self) {
        self.note(None);
        if let Some(mark) = &self.about.mark {
            // Without the mark `-stop` runs once more than it must.
            let _ = write_mark(mark);
        }
    }
}

fn write_mark(path: &Path) -> io::Result<()> {
    if let Some(directory) = path.parent() {
        Dir::create_all(directory, 0o777)?;
    }

    let mark = Entry::named(path)?;
    mark.recreate(0o666)?.write_all(b"Nothing of this duty runs here.\n")?;
    mark.dir().sync()
}

/// Syncs the parent directory, so that a removal is durable.
fn sync(path: &Path) -> io::Result<()> {
    Entry::named(path)?.dir().sync()
}

fn joined(directory: &Path, name: &str) -> PathBuf {
    let mut path = OsString::from(directory);
    path.push(name);
    path.into()
}

/// Files whose paths begin with `directory` and `name`, and end with `end`.
fn files(directory: &Path, name: &str, end: &str) -> Vec<PathBuf> {
    let begin = joined(directory, name);
    let (Some(parent), Some(begin)) = (begin.parent(), begin.file_name()) else { return Vec::new() };
    let found = fs::read_dir(parent).into_iter().flatten().filter_map(Result::ok);
    let is_meant = |found: &fs::DirEntry| {
        let found = found.file_name().into_vec();
        found.starts_with(begin.as_bytes()) && found.ends_with(end.as_bytes())
    };
    found.filter(is_meant).map(|found| found.path()).collect()
}

/// Opens a file and locks it. If another guard has the lock, `waits` says whether to wait for its end.
fn lock(path: &Path, waits: bool) -> io::Result<File> {
    loop {
        let file = Entry::target(path)?.open_or_create(OFlags::RDWR, 0o666)?;
        let how =
            if waits { FlockOperation::LockExclusive } else { FlockOperation::NonBlockingLockExclusive };
        flock(&file, how)?;
        // The one that had the lock may have removed the file.
        if fs::metadata(path).is_ok_and(|found| found.ino() == file.metadata().map_or(0, |own| own.ino())) {
            return Ok(file);
        }
    }
}

/// The lease in this file, if it is one of this boot.
fn read(mut file: &File) -> Option<Held> {
    let (mut bytes, mut objects) = (Vec::new(), Objects::new(Limits::RESPONSE));
    file.rewind().and_then(|()| file.take(NOTE).read_to_end(&mut bytes)).ok()?;
    objects.push(&bytes);
    let Record::Lease(LeaseRecord::Held(held)) = Record::decode(objects.next_object().ok()??).ok()? else {
        return None;
    };
    (villein_host::os::process::boot()?.as_bytes() == held.boot.as_bytes()).then_some(held)
}

/// Kills all processes that run under this lease, and waits until they are gone.
fn end_rest(name: &[u8], number: u64) {
    let mut backoff = children::EXIT_POLL;
    loop {
        let left = children::under_lease(OsStr::from_bytes(name), number);
        if left.is_empty() {
            return;
        }
        children::send_signal(&left, Signal::SIGKILL);
        thread::park_timeout(backoff.next_delay());
    }
}

#[cfg(test)]
mod tests {
    use super::super::events;
    use super::*;

    /// Notes about a duty in this folder, and what they tell.
    fn state_file(directory: &Path) -> (StateFile, events::Inbox) {
        let about = About {
            name: b"a/b".to_vec(),
            is_duty: true,
            notes: None,
            mark: Some(directory.join("duties/mark")),
            directory: Some(directory.join("web1")),
        };
        let (sender, inbox) = events::channels().expect("there are pipes");
        (StateFile::new(about, sender).expect("threads can be started"), inbox)
    }

    /// Waits for the end of the next task. Returns whether something may run.
    fn next(inbox: &mut events::Inbox) -> bool {
        loop {
            match inbox.next() {
                Some(GuardEvent::Input(Input::Cleared(may_run))) => return may_run,
                Some(GuardEvent::Input(_)) => return false,
                _ => thread::yield_now(),
            }
        }
    }

    #[test]
    fn stop_runs_only_if_the_job_may_be_running() {
        let temporary = tempfile::tempdir().expect("the temporary directory can be made");
        let directory = temporary.path();
        // Nobody has said yet that nothing runs, an earlier guard has ended in order, and another one was killed.
        for (may_run, ends) in [(true, true), (false, false), (true, true), (false, true)] {
            let (state_file, mut inbox) = state_file(directory);
            state_file.clear();
            assert_eq!(next(&mut inbox), may_run);
            state_file.prepare(&Held { number: 7, ..Held::default() });
            next(&mut inbox);
            if ends {
                state_file.settle();
            }
            state_file.finish(Duration::from_mins(1));
        }
        assert!(files(&directory.join("web1"), ".", "").is_empty(), "nobody needs the file any more");
    }
}
