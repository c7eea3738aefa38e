//! The events file: events that are queued for handlers, persisted for the next run of the agent.
//!
//! The agent decides what is written. A thread writes it in order, and a script starts only when its own record and all
//! earlier ones are in the file. The script's thread records its process and its exit immediately, because the agent
//! may be killed at any time. A write failure truncates the file, because a stale one would make the next run repeat
//! events.
//!
//! Invariant: after a write failure or the agent's shutdown, nothing is written until the file is replaced.

use crate::children::shell::Trace;
use crate::fs::path::{self, remove_file};
use crate::fs::snapshot::Snapshot;
use crate::inbox::{Arrival, Sender};
use crate::limits;
use crate::os::process;
use crate::os::worker::{Ending, Jobs, Worker, thread_named};
use nix::unistd::Pid;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender as Go, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{io, thread};
use villein_agent::features::handlers::events_file;
use villein_agent::io::{Input, SyncTarget};
use villein_model::io::{ChildId, KeepOp, Process};

/// An open events file with its content.
#[derive(Debug)]
pub struct Known {
    pub(crate) file: Snapshot,
    pub(crate) content: Vec<u8>,
    /// Traces of children that an earlier agent has started.
    traces: Vec<PathBuf>,
}

impl Known {
    /// Opens or creates the events file. `Err` is for instance `open PATH: permission denied`.
    pub fn open(path: &Path) -> Result<Known, String> {
        let (file, mut content) = Snapshot::open_events(path)?;
        let mut traces = Vec::new();
        for (id, process) in events_file::children(&content) {
            let trace = process.as_ref().map_or_else(|| trace(path, &content, id), path_of);
            let record = match (proof(&trace), process) {
                (Some(true), _) => events_file::about_child(&content, id, None),
                // The agent was killed before it wrote down which process it is. Nobody can find it now.
                (Some(false), None) => events_file::about_child(&content, id, Some(Process::default())),
                _ => continue,
            };
            traces.push(trace);
            content.extend(record);
        }
        Ok(Known { file, content, traces })
    }
}

/// Path of the trace of a child, if the events file at `path` has this beginning.
fn trace(path: &Path, beginning: &[u8], id: ChildId) -> PathBuf {
    let mut name = path.to_owned().into_os_string();
    name.push(".");
    name.push(events_file::name_of_child(beginning, id));
    name.into()
}

fn path_of(process: &Process) -> PathBuf {
    OsStr::from_bytes(&process.trace).into()
}

/// Whether the child with this trace proves that it came to its end. `None` if there is no trace.
fn proof(trace: &Path) -> Option<bool> {
    Some(path::Entry::named(trace).ok()?.metadata().ok()??.len() > 0)
}

/// Removes the trace of a process that has ended, and says what it proved.
pub(crate) fn take_proof(process: &Process) -> Option<bool> {
    let trace = path_of(process);
    let proof = proof(&trace)?;
    // What cannot be removed now is in nobody's way: no other child has this path.
    let _ = remove_file(trace);
    Some(proof)
}

/// The file, and what children have to say in it.
#[derive(Debug)]
struct Store {
    file: Snapshot,
    /// Traces that count until the file is replaced.
    traces: Vec<PathBuf>,
    /// First bytes of the file, which its records refer to.
    beginning: Vec<u8>,
    /// The last record of each child that was started, for a file that is written anew, and whether it has ended.
    children: BTreeMap<ChildId, (Vec<u8>, bool)>,
    /// Whether nothing may be written.
    is_closed: bool,
    /// Why the file could not be written, until that is reported to the agent.
    failure: Option<String>,
}

impl Store {
    fn append(&mut self, records: &[u8]) {
        if !self.is_closed
            && let Err(why) = self.file.append(records)
        {
            self.give_up(why);
        }
    }

    fn sync(&mut self) {
        if !self.is_closed
            && let Err(why) = self.file.sync()
        {
            self.give_up(why);
        }
    }

    /// Adds the process of a child, or its end.
    fn record_process(&mut self, id: ChildId, process: Option<Process>) {
        let has_ended = process.is_none();
        let record = events_file::about_child(&self.beginning, id, process);
        self.append(&record);
        self.children.insert(id, (record, has_ended));
    }

    fn replace(&mut self, records: &[u8]) {
        self.beginning = records[..records.len().min(events_file::HEADER)].to_vec();
        let replaced = if records.len() == self.beginning.len() {
            // Nothing waits and nothing runs, so a crash can lose nothing.
            self.children.clear();
            self.file.restart(records)
        } else {
            // A child may have ended since the agent wrote that it runs.
            let children = self.children.values().flat_map(|(record, _)| record);
            let all: Vec<u8> = records.iter().chain(children).copied().collect();
            self.children.retain(|_, (_, has_ended)| !*has_ended);
            self.file.replace(&all)
        };
        self.is_closed = false;
        if let Err(why) = replaced {
            self.give_up(why);
        }
        for trace in self.traces.drain(..) {
            let _ = remove_file(trace);
        }
    }

    fn give_up(&mut self, why: String) {
        self.is_closed = true;
        self.failure = Some(why);
        // On a disk that takes nothing at all, the next agent cannot use the file either.
        let _ = self.file.restart(b"");
    }
}

/// Store that the driver's thread never locks.
type Shared = Arc<Mutex<Store>>;

fn lock(store: &Shared) -> MutexGuard<'_, Store> {
    store.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Debug)]
enum Job {
    /// Append records, and then let a child start.
    Append(Vec<u8>, Option<Go<()>>),
    Replace(Vec<u8>),
    /// Sync, and tell the agent when that has ended.
    Sync,
}

/// Writer of an events file.
#[derive(Debug)]
pub(crate) struct Events {
    path: PathBuf,
    worker: Worker<Job>,
    store: Shared,
    /// Each child whose process is not in the file yet holds a clone of the first, and each that runs one of the second.
    children: (Arc<()>, Arc<()>),
    /// Whether the file has missed something, and must be left empty.
    is_spoilt: Arc<AtomicBool>,
}

impl Events {
    /// Starts the thread. Failures are put into `inbox`.
    pub(crate) fn start(known: Known, inbox: Sender) -> io::Result<Events> {
        let Known { file, traces, .. } = known;
        let (path, beginning, children) = (file.path().to_owned(), Vec::new(), BTreeMap::new());
        let store =
            Arc::new(Mutex::new(Store { file, traces, beginning, children, is_closed: true, failure: None }));
        let (shared, is_spoilt) = (store.clone(), Arc::<AtomicBool>::default());
        let spoilt = is_spoilt.clone();
        let worker = Worker::start(thread_named("events"), limits::STORE_JOBS, move |jobs| {
            write_all(&shared, &jobs, &spoilt, &inbox);
        })?;
        Ok(Events { path, worker, store, children: (Arc::default(), Arc::default()), is_spoilt })
    }

    /// Queues a change of the file. For a child that starts then, its [`Entry`] is returned. `Err` if there is no room.
    pub(crate) fn keep(&self, op: &KeepOp<'_>) -> Result<Option<(ChildId, Entry)>, ()> {
        let submit = |job| self.worker.submit(job).map_err(drop);
        match op {
            KeepOp::Append(records) => submit(Job::Append(records.0.to_vec(), None))?,
            KeepOp::Replace(records) => submit(Job::Replace(records.0.to_vec()))?,
            KeepOp::Start { id, records, proves_end } => {
                let (go, gate) = channel();
                submit(Job::Append(records.0.to_vec(), Some(go)))?;
                let (starting, running) = self.children.clone();
                let entry = Entry {
                    id: *id,
                    path: self.path.clone(),
                    proves_end: *proves_end,
                    gate,
                    store: self.store.clone(),
                    starting,
                    running,
                };
                return Ok(Some((*id, entry)));
            }
        }
        Ok(None)
    }

    /// Queues a sync whose end is reported. Returns whether there was room.
    pub(crate) fn sync(&self) -> bool {
        self.worker.submit(Job::Sync).is_ok()
    }

    /// Closes the file, which the next agent may use then. Before that, each child that is being started gets its
    /// process into the file, and children that end soon get their end.
    pub(crate) fn close(self) -> Ending {
        let (starting, running) = &self.children;
        wait_for(starting, limits::EXIT_LINGER);
        wait_for(running, limits::EXIT_SCRIPTS);
        self.worker.close()
    }

    /// Gives the file up after it has missed a change. It is empty then.
    pub(crate) fn give_up(self) {
        self.is_spoilt.store(true, Ordering::Relaxed);
    }
}

/// Waits until nobody else holds this.
fn wait_for(held: &Arc<()>, patience: Duration) {
    let give_up = Instant::now() + patience;
    while Arc::strong_count(held) > 1 && Instant::now() < give_up {
        thread::sleep(limits::EXIT_POLL);
    }
}

fn write_all(store: &Shared, jobs: &Jobs<Job>, is_spoilt: &AtomicBool, inbox: &Sender) {
    while let Some(job) = jobs.next() {
        let mut store = lock(store);
        match &job {
            _ if is_spoilt.load(Ordering::Relaxed) => {}
            Job::Append(records, _) => store.append(records),
            Job::Replace(records) => store.replace(records),
            Job::Sync => store.sync(),
        }
        let failure = store.failure.take();
        drop(store);
        if let Job::Append(_, Some(go)) = &job {
            // A child that has waited for too long has started already.
            let _ = go.send(());
        }
        if let Some(why) = failure {
            // This fails only when the driver is gone.
            let _ = inbox.put_blocking(Arrival::KeepFailed(why));
        }
        if matches!(job, Job::Sync) {
            let _ = inbox.queue_blocking(Input::Synced(SyncTarget::Events));
        }
    }
    let mut store = lock(store);
    if is_spoilt.load(Ordering::Relaxed) {
        store.give_up(String::new());
    }
    store.is_closed = true;
    store.file.unlock();
    // The state files that are written at the exit forget the instances whose departures are queued here.
    let _ = store.file.sync();
}

/// A child's entry in the file, before it has started.
#[derive(Debug)]
pub(crate) struct Entry {
    id: ChildId,
    /// Path of the file.
    path: PathBuf,
    proves_end: bool,
    gate: Receiver<()>,
    store: Shared,
    starting: Arc<()>,
    running: Arc<()>,
}

impl Entry {
    /// Waits until the file says that the child starts. Returns the trace that the child has to leave.
    pub(crate) fn wait(&self) -> Trace {
        // If the file cannot be written, the child starts all the same.
        let _ = self.gate.recv_timeout(limits::EVENTS_PATIENCE);
        let path = trace(&self.path, &lock(&self.store).beginning, self.id);
        Trace { path, proves_end: self.proves_end }
    }

    /// Adds the process of the child.
    pub(crate) fn runs(self, trace: Trace, pid: Pid, output: impl AsFd) -> OpenEntry {
        let Entry { id, store, starting, running, .. } = self;
        let is_known = process::describe(pid, output, &trace.path).map(|process| {
            lock(&store).record_process(id, Some(process));
        });
        if is_known.is_some() && !trace.proves_end {
            // There is none if it could not be made.
            let _ = remove_file(&trace.path);
        }
        drop(starting);
        OpenEntry { id, store, trace: trace.path, _place: running }
    }
}

/// Entry of a child that runs.
#[derive(Debug)]
pub(crate) struct OpenEntry {
    id: ChildId,
    store: Shared,
    trace: PathBuf,
    _place: Arc<()>,
}

impl OpenEntry {
    /// Adds that the child has ended.
    pub(crate) fn ended(self) {
        lock(&self.store).record_process(self.id, None);
        // Most traces are gone already.
        let _ = remove_file(&self.trace);
    }
}
