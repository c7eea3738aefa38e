//! Records the inputs of an agent into a file, while the agent runs.
//!
//! Decides where a recording begins and ends; its format is decided in [`villein_agent::recording`]. Each input is in
//! memory before the agent handles it, and a thread writes the gathered bytes to the disk; a panic writes the rest
//! first. A recording has no gaps: when it reaches its size limit, or the disk is too slow, the recording ends, the
//! agent is notified and keeps running.
//!
//! Invariant: from its creation on, only the owner can read the file, because it contains secrets.

use crate::fs::files::{open_regular, path_error};
use crate::fs::path::{Entry, existing};
use crate::inbox::{Arrival, Sender};
use crate::limits;
use crate::os::worker::{Ending, Worker, thread_named};
use std::ffi::OsString;
use std::fs::{self, File, TryLockError};
use std::io::{self, Read, Write};
use std::panic;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use villein_agent::io::{Input, Outbox};
use villein_agent::recording::{Build, End, Header, SIGNATURE, Scribe};
use villein_model::io::Clock;

/// Size limit of a recording when the operator sets none, in MiB: enough for days of a small cluster, or hours of a
/// large one.
pub const DEFAULT_MIB: u64 = 256;

/// File for a recording that has not begun.
#[derive(Debug)]
pub struct Recording {
    file: File,
    path: PathBuf,
    /// Size limit, in MiB.
    limit: u64,
}

impl Recording {
    /// Creates the file, for a recording of at most `limit` MiB. An existing recording of an earlier run is renamed to
    /// PATH.1. `Err` is for instance `open PATH: permission denied`.
    pub fn create(path: &Path, limit: u64) -> Result<Recording, String> {
        let refused = |error: io::Error| path_error("open", path, &error);
        let entry = Entry::named(path).map_err(refused)?;
        if is_recording(path)? {
            is_recording(&earlier(path))?;
            entry.rename(&entry.sibling("", ".1")).map_err(|error| path_error("rename", path, &error))?;
        }

        let file = entry.create_new(0o600).map_err(refused)?;
        // The file is new, so no other agent can have locked it. On a file system without locks nothing protects it.
        let _ = file.try_lock();
        Ok(Recording { file, path: path.to_owned(), limit })
    }

    /// Checks whether [`create`](Recording::create) would fail. Nothing is created, renamed or locked. Whether another
    /// agent uses the file is not checked, because it may be the agent that is to be restarted.
    pub fn check(path: &Path) -> Result<(), String> {
        for path in [path, &earlier(path)] {
            let Some(file) = open(path)? else { break };
            check_beginning(&file, path)?;
        }
        let writable = Entry::named(path).and_then(|entry| entry.dir().check_writable());
        writable.map_err(|error| path_error("open", path, &error))
    }
}

/// Path for the recording of the earlier run.
fn earlier(path: &Path) -> PathBuf {
    let mut earlier = OsString::from(path);
    earlier.push(".1");
    PathBuf::from(earlier)
}

/// Whether there is a recording that may be renamed. `Err` if the file is something else, or another agent records into
/// it.
fn is_recording(path: &Path) -> Result<bool, String> {
    let Some(file) = open(path)? else { return Ok(false) };
    if matches!(file.try_lock(), Err(TryLockError::WouldBlock)) {
        let path = path.display();
        return Err(format!(
            "open {path}: another agent is recording to this file (give each agent its own)"
        ));
    }
    check_beginning(&file, path).map(|()| true)
}

fn open(path: &Path) -> Result<Option<File>, String> {
    existing(open_regular(path)).map_err(|error| path_error("open", path, &error))
}

fn check_beginning(file: &File, path: &Path) -> Result<(), String> {
    let mut start = Vec::new();
    // The last recording may be of an earlier release.
    file.take(SIGNATURE.len() as u64)
        .read_to_end(&mut start)
        .map_err(|error| path_error("open", path, &error))?;
    if SIGNATURE.starts_with(&start) {
        return Ok(());
    }
    let path = path.display();
    Err(format!("open {path}: the file exists and is not a recording (move it, or choose another path)"))
}

/// Writes a recording.
#[derive(Debug)]
pub(crate) struct Recorder {
    scribe: Scribe,
    /// Frame in preparation. Only complete frames go to the thread that writes.
    frame: Vec<u8>,
    /// Clock reading of the last input.
    clock: Clock,
    shared: Arc<Shared>,
    /// Thread that writes. It gets a job when there is something to write.
    worker: Worker<()>,
    /// Size limit, in MiB.
    limit: u64,
    /// Length of the recording so far, in bytes.
    length: u64,
}

/// State shared by the agent's thread and the thread that writes.
#[derive(Debug)]
struct Shared {
    file: Mutex<File>,
    waiting: Mutex<Vec<u8>>,
}

impl Shared {
    /// Writes all waiting bytes. They are taken only while the file is locked, so they stay in order.
    fn write(&self) -> io::Result<()> {
        let mut file = self.file.lock().unwrap_or_else(PoisonError::into_inner);
        let bytes = std::mem::take(&mut *self.waiting.lock().unwrap_or_else(PoisonError::into_inner));
        file.write_all(&bytes)
    }
}

impl Recorder {
    /// Starts the recording with this header. A failure of the disk is put into `inbox`.
    pub(crate) fn start(recording: Recording, header: &Header<'_>, inbox: Sender) -> io::Result<Recorder> {
        let Recording { file, path, limit } = recording;
        let shared = Arc::new(Shared { file: Mutex::new(file), waiting: Mutex::default() });
        let (here, there) = (Arc::downgrade(&shared), shared.clone());
        let worker = Worker::start(thread_named("recording"), 1, move |jobs| {
            while jobs.next().is_some() {
                // Waits for more frames, because waking this thread costs more than writing. Only the end of the
                // recording ends this wait early.
                let _ = jobs.next_within(limits::RECORDING_PAUSE);
                if let Err(error) = there.write() {
                    // This fails only when the driver is gone.
                    let _ = inbox.put_blocking(Arrival::RecordingEnded(path_error("write", &path, &error)));
                    return;
                }
            }
            // A child that is just being started has a copy of the descriptor, which would hold the lock for a moment
            // longer.
            let _ = there.file.lock().unwrap_or_else(PoisonError::into_inner).unlock();
        })?;
        let before = panic::take_hook();
        panic::set_hook(Box::new(move |panic| {
            before(panic);
            // The last input is the most important one. A failure cannot be reported any more.
            let _ = here.upgrade().map(|shared| shared.write());
        }));
        let (scribe, frame) = (Scribe::default(), Vec::new());
        let mut recorder = Recorder { scribe, frame, clock: header.clock, shared, worker, limit, length: 0 };
        Scribe::begin(header, &mut recorder.frame);
        recorder.submit_frame();
        Ok(recorder)
    }

    /// Records the next input of the agent. `Err` says why the recording ends here.
    pub(crate) fn on_input(&mut self, clock: Clock, input: &Input<'_>) -> Result<(), String> {
        self.clock = clock;
        self.scribe.put_input(clock, input, &mut self.frame);
        let length = self.length + self.frame.len() as u64;
        let (end, why) = if length > self.limit << 20 {
            (End::Full, format!("it has reached its size limit of {} MiB", self.limit))
        } else if self.submit_frame() {
            return Ok(());
        } else {
            (End::Behind, "the disk cannot keep up with writes".to_owned())
        };
        self.frame.clear();
        self.end(end);
        Err(why)
    }

    /// Adds the agent's actions to the digest that goes into the recording.
    pub(crate) fn on_actions(&mut self, outbox: &Outbox) {
        self.scribe.on_actions(outbox);
    }

    /// Writes the end of the recording.
    fn end(&mut self, end: End) {
        self.scribe.put_end(self.clock, end, &mut self.frame);
        let mut waiting = self.shared.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.append(&mut self.frame);
        drop(waiting);
        // If there is no room, the thread has a job already and will write this too.
        let _ = self.worker.submit(());
    }

    /// Ends the recording because the agent has ended. Everything recorded is still written.
    pub(crate) fn close(mut self) -> Ending {
        self.end(End::Exit);
        self.worker.close()
    }

    /// Gives the frame to the thread that writes. `false` if too much is waiting there.
    fn submit_frame(&mut self) -> bool {
        let mut waiting = self.shared.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        if waiting.len() > limits::RECORDING_BACKLOG {
            return false;
        }
        let was_empty = waiting.is_empty();
        self.length += self.frame.len() as u64;
        waiting.append(&mut self.frame);
        drop(waiting);
        if was_empty {
            // If there is no room, the thread has a job already and will write this too.
            let _ = self.worker.submit(());
        }
        true
    }
}

/// Identifies the running program by the bytes of its file.
pub fn build() -> io::Result<Build> {
    fs::read("/proc/self/exe").map(|program| Build::of(&program))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::files::tests::TempDir;
    use crate::inbox::{Inbox, inbox};
    use crate::os::alone::alone;
    use crate::os::machine::machine;
    use std::fs::OpenOptions;
    use std::net::SocketAddr;
    use std::os::fd::OwnedFd;
    use std::os::unix::fs::PermissionsExt;
    use std::thread;
    use std::time::{Duration, Instant};
    use villein_agent::recording::{self, MAGIC, Reader, RecordedConfig};
    use villein_config::{HostFacts, Sources};
    use villein_core::time::Instant as Virtual;

    const CLOCK: Clock = Clock { now: Virtual::ORIGIN, unix_seconds: 0, offset_seconds: 0 };

    fn header() -> Header<'static> {
        let found = HostFacts::new(SocketAddr::from(([127, 0, 0, 1], 7946)), machine());
        let config = RecordedConfig::new(&Sources::default(), found, None);
        Header { build: Build::of(b""), config, seed: [0; 32], snapshot: b"", clock: CLOCK }
    }

    fn start(recording: Recording) -> (Recorder, Inbox) {
        let (sender, inbox) = inbox();
        (Recorder::start(recording, &header(), sender).expect("a thread"), inbox)
    }

    /// Creates a recording. It may have to wait, because children of other tests hold the lock from their fork until
    /// they run their own program.
    fn create(path: &Path) -> Recording {
        let give_up = Instant::now() + Duration::from_mins(1);
        loop {
            match Recording::create(path, 1) {
                Err(why) if why.contains("another agent") && Instant::now() < give_up => thread::yield_now(),
                created => return created.expect("the directory can be written"),
            }
        }
    }

    /// Returns the number of inputs in a recording, and how it ends.
    fn read(path: &Path) -> (usize, recording::Ending) {
        let bytes = fs::read(path).expect("it is there");
        let (_, mut reader) = Reader::open(&bytes).expect("it begins as it should");
        let mut count = 0;
        loop {
            match reader.entry() {
                Ok(_) => count += 1,
                Err((_, ending)) => return (count, ending),
            }
        }
    }

    #[test]
    fn restart_keeps_previous_recording() {
        let dir = TempDir::new();
        let (path, earlier) = (dir.at("r"), dir.at("r.1"));
        for life in 1..=3 {
            let recording = create(&path);
            let mode = fs::metadata(&path).expect("it is there").permissions().mode();
            assert_eq!(mode & 0o777, 0o600);
            let why = Recording::create(&path, 1).expect_err("it is in use");
            assert!(
                why.ends_with("another agent is recording to this file (give each agent its own)"),
                "{why}"
            );
            let (mut recorder, _inbox) = start(recording);
            for _ in 0..life {
                recorder.on_input(CLOCK, &Input::Tick).expect("there is room");
            }
            recorder.close().wait(Instant::now() + Duration::from_mins(1));
            assert_eq!(read(&path), (life, recording::Ending::Proper(End::Exit)));
            assert_eq!(earlier.exists().then(|| read(&earlier).0), (life > 1).then(|| life - 1));
        }
    }

    #[test]
    fn recording_of_earlier_format_is_kept_as_the_previous_one() {
        let dir = TempDir::new();
        let path = dir.with("r", "villein recording 1\nframes");
        let _recording = create(&path);
        assert_eq!(fs::read(dir.at("r.1")).expect("it is kept"), b"villein recording 1\nframes");
    }

    #[test]
    fn foreign_file_is_not_replaced() {
        alone(|| {
            let dir = TempDir::new();
            let (path, earlier) = (dir.with("r", "{}"), dir.at("r.1"));
            let refused = |path: &Path| {
                let path = path.display();
                format!(
                    "open {path}: the file exists and is not a recording (move it, or choose another path)"
                )
            };
            let create = |path: &Path| {
                let checked = Recording::check(path);
                assert_eq!(Recording::create(path, 1).map(drop), checked, "a check knows it before");
                checked
            };
            assert_eq!(create(&path), Err(refused(&path)));
            fs::write(&path, MAGIC).expect("it can be written");
            fs::write(&earlier, "notes").expect("it can be written");
            assert_eq!(create(&path), Err(refused(&earlier)));
            assert_eq!(fs::read(&path).expect("it is there"), MAGIC);
            let nowhere = dir.at("none/r");
            let why = format!("open {}: no such file or directory", nowhere.display());
            assert_eq!(create(&nowhere), Err(why));
            assert_eq!(dir.names(), ["r", "r.1"]);
        });
    }

    #[test]
    fn full_recording_ends_and_is_reported() {
        let dir = TempDir::new();
        let path = dir.at("r");
        let (mut recorder, _inbox) = start(create(&path));
        let why = "x".repeat(1000);
        let input = Input::StoreFailed { why: &why };
        let mut count = 0;
        let ended = loop {
            match recorder.on_input(CLOCK, &input.clone()) {
                Ok(()) => count += 1,
                Err(why) => break why,
            }
        };
        assert_eq!(ended, "it has reached its size limit of 1 MiB");
        recorder.worker.close().wait(Instant::now() + Duration::from_mins(1));
        assert_eq!(read(&path), (count, recording::Ending::Proper(End::Full)));
        assert!(fs::metadata(&path).expect("it is there").len() > (1 << 20) - 2000);
    }

    #[test]
    fn slow_disk_ends_recording() {
        // The pipe is never read, so everything written has to wait.
        let (_reader, writer) = io::pipe().expect("there are descriptors");
        let file = File::from(OwnedFd::from(writer));
        let (mut recorder, _inbox) = start(Recording { file, path: "pipe".into(), limit: 1000 });
        let why = "x".repeat(100_000);
        let ended = loop {
            if let Err(why) = recorder.on_input(CLOCK, &Input::StoreFailed { why: &why }) {
                break why;
            }
        };
        assert_eq!(ended, "the disk cannot keep up with writes");
        assert!(recorder.length < 3 * limits::RECORDING_BACKLOG as u64);
    }

    #[test]
    fn panic_flushes_last_input() {
        alone(|| {
            let dir = TempDir::new();
            let path = dir.at("r");
            let (mut recorder, _inbox) = start(create(&path));
            recorder.on_input(CLOCK, &Input::Tick).expect("there is room");
            let panicked = panic::catch_unwind(|| panic!("on purpose"));
            assert!(panicked.is_err());
            assert_eq!(read(&path), (1, recording::Ending::Cut));
        });
    }

    #[test]
    fn disk_failure_is_reported() {
        let file = OpenOptions::new().write(true).open("/dev/full").expect("Linux has it");
        let (_recorder, mut inbox) = start(Recording { file, path: "/dev/full".into(), limit: 1 });
        let give_up = Instant::now() + Duration::from_mins(1);
        let arrival = loop {
            match inbox.take() {
                Some(arrival) => break arrival,
                None => assert!(Instant::now() < give_up, "nothing is told"),
            }
            thread::sleep(Duration::from_millis(10));
        };
        let why = "write /dev/full: no space left on device".to_owned();
        assert_eq!(arrival, Arrival::RecordingEnded(why));
    }
}
