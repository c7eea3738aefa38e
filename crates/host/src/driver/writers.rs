//! Destinations of an agent's bytes other than the network and standard output: files, sinks, standard error, and its
//! recording.
//!
//! Each has a thread with a bounded queue. A thread that not every agent needs is started when it is first used. If
//! there is no room for a job, the caller gets a failure at once.
//!
//! Invariant: nothing here makes the driver wait. Threads do the slow work, in order.

use crate::children::events_file::{Entry, Events, Known};
use crate::driver::console::Console;
use crate::driver::inspection::Inspection;
use crate::fs::recorder::{Recorder, Recording};
use crate::fs::snapshot::{Snapshot, TOO_SLOW, Writer};
use crate::fs::{file_ops, files, owner};
use crate::inbox::{Arrival, Queued, Sender};
use crate::limits;
use crate::net::interface;
use crate::net::sinks::{Feed, Sinks, Target};
use crate::os::notify;
use crate::os::readers::Observer;
use crate::os::worker::{Ending, Worker, thread_named};
use crate::preflight::lints;
use std::collections::BTreeMap;
use villein_agent::io::{Input, Outbox, Overwrite, SyncTarget, Tail};
use villein_config::File;
use villein_model::io::mounts::{FoundMounts, MountGap};
use villein_model::io::ownership::Ownership;
use villein_model::io::preflight::{PreflightRequest, ReviewRequest};
use villein_model::io::processes::{Gap, Observation};
use villein_model::io::secret_files::SecretFiles;
use villein_model::io::{
    ChildId, Clock, FileContents, FileId, FileOp, KeepOp, OwnedFileOp, SaveId, ServiceState, Sink, StoreOp,
};

use std::io;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;
use villein_agent::recording::Header;
use villein_core::text::Secret;
use villein_rpc::system::os_words;

/// All outlets of an agent.
#[derive(Debug)]
pub struct Writers {
    inbox: Sender,
    snapshot: Option<Writer>,
    /// The events file, and its content until the agent has it.
    events: Option<Events>,
    known_events: Option<Vec<u8>>,
    /// Entry of the next child in that file.
    entry: Option<(ChildId, Entry)>,
    /// Thread that saves files. Another thread reads them, because reading a pipe may take for ever.
    saves: Option<Worker<FileJob>>,
    reads: Option<Worker<FileJob>>,
    /// Thread for the files that other programs read too. They may lie on slow disks of other hosts.
    shared: Option<Worker<FileJob>>,
    /// Thread that looks at files without changing them.
    inspections: Option<Worker<Inspection>>,
    /// Thread that looks at processes. It waits for no other job, because the states of a reload last only 100 ms.
    observations: Option<Worker<(u64, Vec<Vec<u8>>)>>,
    sinks: Sinks,
    feeds: BTreeMap<Sink, Feed>,
    pub(crate) errors: Option<Console>,
    recorder: Option<Recorder>,
    /// Ends of closed workers that still write to the disk.
    closed: Vec<Ending>,
    /// Flags of the agent, which override the configuration files.
    pub(crate) flags: Arc<File>,
}

#[derive(Debug)]
enum FileJob {
    Save(SaveId, PathBuf, Secret),
    ReadConfig(Vec<PathBuf>, Arc<File>),
    Shared(FileId, PathBuf, OwnedFileOp),
    Owned(FileId, PathBuf, OwnedFileOp, Ownership),
    InPlace(FileId, PathBuf, Overwrite),
    Append(FileId, PathBuf, Tail),
}

impl FileJob {
    /// Does the job, and puts its result into the inbox. That fails only when the driver is gone.
    fn answer(self, inbox: &Sender) {
        let flags = if let FileJob::ReadConfig(_, flags) = &self { Some(flags.clone()) } else { None };
        let result = self.run();
        let files = if let Arrival::ConfigRead(Ok(files)) = &result { Some(files.clone()) } else { None };
        let _ = inbox.put_blocking(result);
        // Warnings come second, so that a slow disk or database of users does not hold up the reload.
        let lines = files.zip(flags).map(|(files, flags)| lints::lines(&files, &flags));
        if let Some(lines) = lines.filter(|lines| !lines.is_empty()) {
            let _ = inbox.put_blocking(Arrival::Remarks(lines));
        }
    }

    fn run(self) -> Arrival {
        match self {
            FileJob::Save(id, path, bytes) => {
                Arrival::Saved { id, result: files::save(&path, bytes.reveal()) }
            }
            FileJob::ReadConfig(paths, flags) => {
                let read = files::read_config(&paths).map(|read| read.files);
                Arrival::ConfigRead(read.and_then(|files| interface::check(&files, &flags).map(|()| files)))
            }
            FileJob::Owned(id, path, op, ownership) => Arrival::File {
                id,
                result: owner::work_on(&path, op.op(), &ownership).map(|bytes| bytes.map(FileContents)),
            },
            FileJob::InPlace(id, path, change) => Arrival::File {
                id,
                result: file_ops::overwrite(&path, &change).map(|bytes| bytes.map(FileContents)),
            },
            FileJob::Append(id, path, tail) => {
                Arrival::File { id, result: file_ops::append(&path, &tail).map(|()| None) }
            }
            FileJob::Shared(id, path, op) => Arrival::File {
                id,
                result: file_ops::work_on(&path, op.op()).map(|bytes| bytes.map(FileContents)),
            },
        }
    }

    /// Answer for a job that is not done.
    fn refuse(self, why: &str) -> Arrival {
        match self {
            FileJob::Save(id, path, _) => {
                Arrival::Saved { id, result: Err(format!("open {}: {why}", path.display())) }
            }
            FileJob::Shared(id, path, _)
            | FileJob::Owned(id, path, ..)
            | FileJob::InPlace(id, path, _)
            | FileJob::Append(id, path, _) => {
                Arrival::File { id, result: Err(format!("open {}: {why}", path.display())) }
            }
            FileJob::ReadConfig(..) => {
                Arrival::ConfigRead(Err(format!("Error reading configuration: {why}")))
            }
        }
    }
}

impl Writers {
    /// Makes the outlets of an agent. Answers are put into `inbox`.
    pub fn new(snapshot: Option<Snapshot>, sinks: Sinks, inbox: Sender) -> io::Result<Writers> {
        let snapshot = snapshot.map(|snapshot| Writer::start(snapshot, inbox.clone())).transpose()?;
        Ok(Writers {
            inbox,
            snapshot,
            events: None,
            known_events: None,
            entry: None,
            saves: None,
            reads: None,
            shared: None,
            inspections: None,
            observations: None,
            sinks,
            feeds: BTreeMap::new(),
            errors: None,
            recorder: None,
            closed: Vec::new(),
            flags: Arc::default(),
        })
    }

    /// Replaces a file. The answer arrives later; if it is known now, it is returned.
    pub fn save(&mut self, id: SaveId, path: &Path, bytes: &[u8]) -> Option<Arrival> {
        let job = FileJob::Save(id, path.to_owned(), Secret::from(bytes.to_vec()));
        submit(&mut self.saves, job, &self.inbox)
    }

    /// Reads configuration files, and refuses them if they name an interface that does not exist. The answer arrives
    /// later; if it is known now, it is returned.
    pub fn read_config(&mut self, paths: &[PathBuf]) -> Option<Arrival> {
        submit(&mut self.reads, FileJob::ReadConfig(paths.to_vec(), self.flags.clone()), &self.inbox)
    }

    /// Does something with a file that other programs read too. The answer arrives later; if it is known now, it is
    /// returned.
    pub fn work_on(&mut self, id: FileId, path: &Path, op: FileOp<'_>) -> Option<Arrival> {
        submit(&mut self.shared, FileJob::Shared(id, path.to_owned(), OwnedFileOp::of(op)), &self.inbox)
    }

    pub(crate) fn append(&mut self, id: FileId, path: &Path, tail: &Tail) -> Option<Arrival> {
        submit(&mut self.shared, FileJob::Append(id, path.to_owned(), tail.clone()), &self.inbox)
    }

    pub(crate) fn work_as(
        &mut self,
        id: FileId,
        path: &Path,
        op: FileOp<'_>,
        ownership: &Ownership,
    ) -> Option<Arrival> {
        submit(
            &mut self.shared,
            FileJob::Owned(id, path.to_owned(), OwnedFileOp::of(op), ownership.clone()),
            &self.inbox,
        )
    }

    pub(crate) fn overwrite(&mut self, id: FileId, path: &Path, change: &Overwrite) -> Option<Arrival> {
        submit(&mut self.shared, FileJob::InPlace(id, path.to_owned(), change.clone()), &self.inbox)
    }

    /// Returns the answer at once if there is no room for the job, because the agent asks again only after an answer.
    pub(crate) fn find_mounts(&mut self, paths: &[Vec<u8>]) -> Option<Input<'static>> {
        let is_queued = self.inspect(Inspection::Mounts(paths.to_vec()));
        (!is_queued)
            .then(|| Input::Mounts(FoundMounts { copies: Vec::new(), gap: Some(MountGap::TooMany) }.into()))
    }

    /// Returns the answer at once if there is no room for the job.
    pub(crate) fn preflight(&mut self, request: &PreflightRequest) -> Option<Input<'static>> {
        let is_queued = self.inspect(Inspection::Preflight(request.clone(), self.flags.clone()));
        let why = "Error reading configuration: too many file operations are pending";
        (!is_queued).then(|| Input::Preflighted(Err(why.to_owned()).into()))
    }

    /// Returns the answer at once if there is no room for the job.
    pub(crate) fn review(&mut self, request: &ReviewRequest) -> Option<Input<'static>> {
        let is_queued = self.inspect(Inspection::Review(request.clone(), self.flags.clone()));
        (!is_queued).then(|| Input::Reviewed(Box::default()))
    }

    /// Looks at the programs that read these files. Returns the answer at once if there is no room for the job.
    pub(crate) fn observe(&mut self, id: u64, paths: &[Vec<u8>]) -> Option<Input<'static>> {
        let inbox = self.inbox.clone();
        let start = || {
            Worker::<(u64, Vec<Vec<u8>>)>::start(thread_named("readers"), limits::FILE_JOBS, move |jobs| {
                let mut observer = Observer::default();
                while let Some((id, paths)) = jobs.next() {
                    let observation = observer.observe(&paths).into();
                    let _ = inbox.queue_blocking(Input::Observed { id, observation });
                }
            })
        };
        let worker = started(&mut self.observations, start);
        if worker.is_ok_and(|worker| worker.submit((id, paths.to_vec())).is_ok()) {
            return None;
        }
        let observation = Observation { gap: Some(Gap::Unanswered), ..Observation::default() }.into();
        Some(Input::Observed { id, observation })
    }

    /// Tests whether these files could be written.
    pub(crate) fn check_writable(&mut self, paths: Vec<Vec<u8>>) {
        self.inspect(Inspection::Writable(paths));
    }

    pub(crate) fn find_exposed(&mut self, files: &SecretFiles) {
        self.inspect(Inspection::Exposure(files.clone()));
    }

    pub(crate) fn list_directory(&mut self, directory: &Path) {
        self.inspect(Inspection::Directory(directory.to_owned()));
    }

    /// Returns whether there was room for the job. Otherwise there is no answer, and the last one stands.
    fn inspect(&mut self, inspection: Inspection) -> bool {
        let inbox = self.inbox.clone();
        let start = || {
            Worker::<Inspection>::start(thread_named("files"), limits::FILE_JOBS, move |jobs| {
                while let Some(inspection) = jobs.next() {
                    let _ = inbox.queue_blocking(inspection.perform());
                }
            })
        };
        started(&mut self.inspections, start).is_ok_and(|worker| worker.submit(inspection).is_ok())
    }

    /// Changes the snapshot file. A failure arrives later, or is returned at once.
    pub fn store(&mut self, op: StoreOp<'_>) -> Option<Arrival> {
        self.snapshot.as_mut().and_then(|snapshot| snapshot.store(op))
    }

    /// Syncs a file after its earlier operations. Returns the answers that are known at once.
    pub(crate) fn sync(&mut self, target: SyncTarget) -> Vec<Queued> {
        let failure = match target {
            SyncTarget::Snapshot if self.snapshot.as_mut().is_some_and(Writer::confirm) => return Vec::new(),
            SyncTarget::Events if self.events.as_ref().is_some_and(Events::sync) => return Vec::new(),
            SyncTarget::Snapshot => Arrival::StoreFailed(TOO_SLOW.to_owned()),
            SyncTarget::Events => self.give_up_events(TOO_SLOW),
        };
        vec![failure.into(), Input::Synced(target).into()]
    }

    /// Has the agent keep events in this file, which has this content.
    pub(crate) fn keep_events(&mut self, mut known: Known) -> io::Result<()> {
        self.known_events = Some(std::mem::take(&mut known.content));
        self.events = Some(Events::start(known, self.inbox.clone())?);
        Ok(())
    }

    /// Content of the events file, once.
    pub(crate) fn take_known_events(&mut self) -> Option<Vec<u8>> {
        self.known_events.take()
    }

    /// Changes the events file. A failure arrives later, or is returned at once.
    pub(crate) fn keep(&mut self, op: &KeepOp<'_>) -> Option<Arrival> {
        let why = match self.events.as_ref().map(|events| events.keep(op)) {
            Some(Ok(entry)) => {
                self.entry = entry;
                return None;
            }
            Some(Err(())) => TOO_SLOW,
            None => "the disk could not keep up with writes",
        };
        Some(self.give_up_events(why))
    }

    fn give_up_events(&mut self, why: &str) -> Arrival {
        if let Some(events) = self.events.take() {
            events.give_up();
        }
        Arrival::KeepFailed(why.to_owned())
    }

    /// Entry of a child in the events file, if it has one.
    pub(crate) fn take_entry(&mut self, child: ChildId) -> Option<Entry> {
        self.entry.take().filter(|(id, _)| *id == child).map(|(_, entry)| entry)
    }

    /// Sends bytes to a sink, if it is configured. A failure arrives later, or is returned at once.
    pub fn report(&mut self, sink: Sink, bytes: &[u8]) -> Option<Arrival> {
        if !self.feeds.contains_key(&sink) {
            let target = Target::of(sink, &self.sinks)?;
            match Feed::start(sink, target, self.inbox.clone()) {
                Ok(feed) => {
                    self.feeds.insert(sink, feed);
                }
                Err(error) => return Some(Arrival::SinkFailed { sink, why: os_words(&error) }),
            }
        }
        self.feeds.get(&sink)?.submit(bytes);
        None
    }

    /// Notifies the service manager, if there is one. A failure arrives later, or is returned at once.
    pub fn notify(&mut self, states: &[ServiceState]) -> Option<Arrival> {
        self.report(Sink::ServiceManager, notify::text(states).as_bytes())
    }

    /// Writes to standard error.
    pub fn print_error(&mut self, bytes: &[u8]) {
        // Without a thread the bytes are lost, and the agent goes on.
        if let Ok(errors) = started(&mut self.errors, || Console::unmonitored(io::stderr())) {
            errors.print(bytes);
        }
    }

    /// Starts to record all inputs of the agent.
    pub fn start_recording(&mut self, recording: Recording, header: &Header<'_>) -> io::Result<()> {
        self.recorder = Some(Recorder::start(recording, header, self.inbox.clone())?);
        Ok(())
    }

    /// Records the next input of the agent. Returns the arrival that reports the end of the recording, if it ends here.
    pub(crate) fn record(&mut self, clock: Clock, input: &Input<'_>) -> Option<Arrival> {
        let why = self.recorder.as_mut()?.on_input(clock, input).err()?;
        self.stop_recording();
        Some(Arrival::RecordingEnded(why))
    }

    /// Records the actions with which the agent answered the input.
    pub fn record_actions(&mut self, outbox: &Outbox) {
        if let Some(recorder) = &mut self.recorder {
            recorder.on_actions(outbox);
        }
    }

    /// Stops recording. Everything recorded so far is still written.
    pub fn stop_recording(&mut self) {
        self.recorder = None;
    }

    /// Closes everything that writes to the disk, and waits until all of it is written, for [`limits::EXIT_LINGER`] at
    /// most. After that another agent may use the files.
    pub fn release(&mut self) {
        self.close_files();
        wait_for(&self.closed, Instant::now() + limits::EXIT_LINGER);
    }

    fn close_files(&mut self) {
        let closed = [
            self.events.take().map(Events::close),
            self.snapshot.take().map(Writer::close),
            self.saves.take().map(Worker::close),
            self.shared.take().map(Worker::close),
            self.recorder.take().map(Recorder::close),
        ];
        self.closed.extend(closed.into_iter().flatten());
    }

    /// Closes everything, and waits until all bytes have reached their destination: the disk, for
    /// [`limits::EXIT_STORE`] at most, and all others, for [`limits::EXIT_LINGER`].
    pub fn finish(&mut self) {
        let now = Instant::now();
        self.close_files();
        let feeds = std::mem::take(&mut self.feeds);
        let with_others: Vec<Ending> = (self.errors.take().and_then(|mut errors| errors.close()).into_iter())
            .chain(feeds.into_values().map(Feed::close))
            .collect();
        wait_for(&self.closed, now + limits::EXIT_STORE);
        wait_for(&with_others, now + limits::EXIT_LINGER);
    }
}

fn wait_for(endings: &[Ending], until: Instant) {
    for ending in endings {
        ending.wait(until);
    }
}

/// Gives a job to the thread in `place`. Returns the answer if the job is not done.
fn submit(place: &mut Option<Worker<FileJob>>, job: FileJob, inbox: &Sender) -> Option<Arrival> {
    let worker = started(place, || {
        let inbox = inbox.clone();
        Worker::start(thread_named("files"), limits::FILE_JOBS, move |jobs| {
            while let Some(job) = jobs.next() {
                FileJob::answer(job, &inbox);
            }
        })
    });
    let (job, why) = match worker {
        Ok(worker) => (worker.submit(job).err()?, "too many file operations are pending".to_owned()),
        Err(error) => (job, os_words(&error)),
    };
    Some(job.refuse(&why))
}

/// Returns the worker in this place, and starts it if there is none yet.
fn started<T>(place: &mut Option<T>, start: impl FnOnce() -> io::Result<T>) -> io::Result<&mut T> {
    match place {
        Some(there) => Ok(there),
        None => Ok(place.insert(start()?)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::files::tests::TempDir;
    use crate::inbox::{Inbox, inbox};
    use nix::sys::stat::Mode;
    use nix::unistd::mkfifo;
    use std::fs;
    use std::net::UdpSocket;
    use std::thread;
    use std::time::Duration;
    use villein_model::io::ConfigFile;

    const PATIENCE: Duration = Duration::from_mins(1);

    fn outlets(snapshot: Option<Snapshot>, sinks: Sinks) -> (Writers, Inbox) {
        let (sender, inbox) = inbox();
        (Writers::new(snapshot, sinks, sender).expect("threads"), inbox)
    }

    fn next(inbox: &mut Inbox) -> Arrival {
        let give_up = Instant::now() + PATIENCE;
        loop {
            match inbox.take() {
                Some(arrival) => return arrival,
                None => assert!(Instant::now() < give_up, "nothing arrives"),
            }
            thread::yield_now();
        }
    }

    #[test]
    fn file_operations_run_in_request_order() {
        let dir = TempDir::new();
        let (path, bad) = (dir.at("c.json"), dir.at("nodir/c.json"));
        let (mut outlets, mut inbox) = outlets(None, Sinks::default());
        assert_eq!(outlets.save(SaveId(1), &path, b"{}"), None);
        assert_eq!(outlets.save(SaveId(2), &bad, b"{}"), None);
        assert_eq!(next(&mut inbox), Arrival::Saved { id: SaveId(1), result: Ok(()) });
        let why = format!("open {}: no such file or directory", bad.display());
        assert_eq!(next(&mut inbox), Arrival::Saved { id: SaveId(2), result: Err(why.clone()) });
        assert_eq!(outlets.read_config(&[dir.path().to_owned()]), None);
        assert_eq!(outlets.read_config(std::slice::from_ref(&bad)), None);
        let file = ConfigFile { path: path.display().to_string(), bytes: b"{}".to_vec() };
        assert_eq!(next(&mut inbox), Arrival::ConfigRead(Ok(vec![file])));
        let why = format!("Error reading '{}': {why}", bad.display());
        assert_eq!(next(&mut inbox), Arrival::ConfigRead(Err(why)));
    }

    #[test]
    fn config_interfaces_must_exist() {
        let dir = TempDir::new();
        let (mut outlets, mut inbox) = outlets(None, Sinks::default());
        let mut read = |outlets: &mut Writers, text: &str| {
            let path = dir.with("c.json", text);
            assert_eq!(outlets.read_config(&[path]), None);
            match next(&mut inbox) {
                Arrival::ConfigRead(result) => result.map(|files| files.len()),
                other => panic!("{other:?}"),
            }
        };
        let refused = |kind: &str| Err(format!("Invalid {kind}: nosuch0: no such network interface"));
        let wrong = r#"{"interface": "nosuch0"}"#;
        assert_eq!(read(&mut outlets, wrong), refused("network interface"));
        let discovery = r#"{"interface": "lo", "mdns": {"interface": "nosuch0"}}"#;
        assert_eq!(read(&mut outlets, discovery), refused("mDNS network interface"));
        assert_eq!(read(&mut outlets, "{bad"), Ok(1), "the agent says what is wrong");
        outlets.flags = Arc::new(File { interface: Some("lo".into()), ..File::default() });
        assert_eq!(read(&mut outlets, wrong), Ok(1), "the flag counts");
    }

    #[test]
    fn blocked_config_read_delays_nothing_else() {
        let dir = TempDir::new();
        let (pipe, path) = (dir.at("pipe"), dir.at("tags"));
        mkfifo(&pipe, Mode::S_IRWXU).expect("the directory can be written");
        let (mut outlets, mut inbox) = outlets(None, Sinks::default());
        assert_eq!(outlets.read_config(std::slice::from_ref(&pipe)), None);
        assert_eq!(outlets.save(SaveId(1), &path, b"{}"), None);
        assert_eq!(next(&mut inbox), Arrival::Saved { id: SaveId(1), result: Ok(()) });
        fs::write(&pipe, "{}").expect("it is read");
        let file = ConfigFile { path: pipe.display().to_string(), bytes: b"{}".to_vec() };
        assert_eq!(next(&mut inbox), Arrival::ConfigRead(Ok(vec![file])));
    }

    #[test]
    fn full_queue_is_answered_at_once() {
        let (mut outlets, mut inbox) = outlets(None, Sinks::default());
        outlets.saves = Some(full());
        outlets.reads = Some(full());
        let why = "open t: too many file operations are pending".to_owned();
        let saved = Arrival::Saved { id: SaveId(1), result: Err(why) };
        assert_eq!(outlets.save(SaveId(1), Path::new("t"), b""), Some(saved));
        let why = "Error reading configuration: too many file operations are pending".to_owned();
        assert_eq!(outlets.read_config(&[]), Some(Arrival::ConfigRead(Err(why))));
        assert_eq!(inbox.take(), None);
    }

    #[test]
    fn observation_without_room_is_unanswered() {
        let (mut outlets, _inbox) = outlets(None, Sinks::default());
        outlets.observations = Some(full());
        let Some(Input::Observed { id: 7, observation }) = outlets.observe(7, &[]) else {
            panic!("no answer")
        };
        assert_eq!(observation.gap, Some(Gap::Unanswered));
    }

    /// A worker that accepts no job.
    fn full<J: Send + 'static>() -> Worker<J> {
        Worker::start(thread_named("test"), 0, drop).expect("a thread")
    }

    #[test]
    fn writers_flush_on_shutdown() {
        let dir = TempDir::new();
        let (snapshot, _) = Snapshot::open(&dir.at("s")).expect("nobody else has it");
        let server = UdpSocket::bind("127.42.3.1:0").expect("the loopback is there");
        server.set_read_timeout(Some(PATIENCE)).expect("a socket takes it");
        let statsd = server.local_addr().expect("it is bound").to_string();
        let (mut outlets, mut inbox) =
            outlets(Some(snapshot), Sinks { statsd: Some(statsd), ..Sinks::default() });
        for number in 0..100 {
            assert_eq!(outlets.store(StoreOp::Append(format!("{number}\n").as_bytes())), None);
        }
        for id in 0..10 {
            assert_eq!(outlets.save(SaveId(id), &dir.at(&id.to_string()), b"x"), None);
        }
        assert_eq!(outlets.report(Sink::Statsd, b"a:1|c\n"), None);
        assert_eq!(outlets.report(Sink::Statsite, b"a:1|c\n"), None, "nobody wants it");
        outlets.finish();
        let lines = fs::read_to_string(dir.at("s")).expect("it is text");
        assert_eq!(lines.lines().count(), 100);
        assert!((0..10).all(|id| dir.at(&id.to_string()).exists()));
        let mut buffer = [0; 100];
        assert_eq!(server.recv(&mut buffer).map(|length| &buffer[..length]).ok(), Some(&b"a:1|c\n"[..]));
        let saved = std::iter::from_fn(|| inbox.take());
        assert!(saved.eq((0..10).map(|id| Arrival::Saved { id: SaveId(id), result: Ok(()) })));
        assert_eq!(outlets.store(StoreOp::Sync), None, "it is over");
    }

    #[test]
    fn unused_writers_start_no_threads() {
        let (mut outlets, mut inbox) = outlets(None, Sinks::default());
        assert_eq!(outlets.store(StoreOp::Append(b"x\n")), None);
        assert_eq!(outlets.report(Sink::Statsd, b"x"), None);
        assert!(outlets.snapshot.is_none() && outlets.errors.is_none());
        assert!(outlets.saves.is_none() && outlets.reads.is_none());
        assert!(outlets.feeds.is_empty());
        outlets.finish();
        assert_eq!(inbox.take(), None);
    }
}
