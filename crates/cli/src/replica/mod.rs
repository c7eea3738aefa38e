//! The process of the store's replica, which an agent starts. It drives the machine of `villein-store`.
//!
//! The main thread talks to the agent, and another writes the disk, so heartbeats go on during a sync. Invariant: after a failed
//! operation the process exits, because only a new one can tell what the disk has.

mod disk;
mod worker;

use self::disk::Disk;
use self::worker::Worker;
use rustix::event::{PollFd, PollFlags, poll};
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::path::Path;
use villein_core::store::{Frames, Open, frame};
use villein_core::time::{Duration, Instant};
use villein_rpc::system::os_words;
use villein_store::{Action, Input, Replica};

/// Bytes of one read, and of the messages that are collected for one write. Nothing else is queued in this process.
const BUFFER: usize = 64 << 10;

/// Interval at which free memory is returned, such as that of deleted keys and of snapshots.
const TRIM: Duration = Duration::from_secs(10);

/// An error is a message for the agent's log.
type Exit = Result<(), String>;

/// Returns the exit status.
pub(crate) fn run(words: &[OsString]) -> u8 {
    let _ = nix::sys::prctl::set_name(c"villein-replica");
    let exit = match words {
        [directory] => serve(Path::new(directory)),
        _ => Err("only an agent starts a replica".to_owned()),
    };
    exit.inspect_err(|why| villein_client::warn(why)).is_err().into()
}

fn serve(directory: &Path) -> Exit {
    let mut agent = Agent::connect().map_err(|error| os_words(&error))?;
    let open: Open = loop {
        match agent.frames.pop()? {
            Some(open) => break open,
            None if agent.read() => {}
            None => return Ok(()),
        }
    };
    let (disk, mut actions) = (Disk::lock(directory)?, Vec::new());
    let mut replica = Replica::open(&open, disk.read()?.as_deref(), Instant::ORIGIN, &mut actions)?;
    if let Some(modified) = disk.modified() {
        replica.set_modified(modified);
    }
    drive(replica, actions, agent, Worker::start(disk).map_err(|error| os_words(&error))?)
}

/// Handles all inputs that one poll has found, and then writes their messages together.
fn drive(mut replica: Replica, mut actions: Vec<Action>, mut agent: Agent, disk: Worker) -> Exit {
    let start = std::time::Instant::now();
    let now = || Instant::ORIGIN + start.elapsed();
    let mut trim_at = now() + TRIM;
    loop {
        for action in actions.drain(..) {
            match action {
                Action::ToAgent(message) => agent.unsent.extend(frame(&message)),
                Action::Disk(ops) => disk.submit(ops),
                Action::Exit(ops, exit) => {
                    agent.flush();
                    disk.submit(ops);
                    return disk.finish().and(exit);
                }
            }
        }
        if agent.unsent.len() >= BUFFER && !agent.flush() {
            return Ok(());
        }
        if replica.deadline().is_some_and(|due| due <= now()) {
            replica.handle(now(), Input::Tick, &mut actions);
        } else if let Some(message) = agent.frames.pop()? {
            replica.handle(now(), Input::FromAgent(message), &mut actions);
        } else if agent.flush() {
            if trim_at <= now() {
                trim_at = now() + TRIM;
                villein_host::os::memory::trim();
            }
            let timeout = replica.deadline().and_then(|due| due.since(now()).try_into().ok());
            let mut sources = [PollFd::new(&agent.input, PollFlags::IN), PollFd::new(&disk, PollFlags::IN)];
            // After an interruption, neither is ready.
            let _ = poll(&mut sources, timeout.as_ref());
            let [has_input, has_result] = sources.map(|source| !source.revents().is_empty());
            if has_input && !agent.read() {
                return Ok(());
            }
            if has_result {
                if !disk.has_succeeded() {
                    return disk.finish();
                }
                replica.handle(now(), Input::Written, &mut actions);
            }
        } else {
            return Ok(());
        }
    }
}

/// Standard input and output, without the buffers of `std`, which would hide input from a poll and split output at newlines.
struct Agent {
    input: File,
    output: File,
    buffer: Vec<u8>,
    frames: Frames,
    unsent: Vec<u8>,
}

impl Agent {
    fn connect() -> io::Result<Agent> {
        Ok(Agent {
            input: io::stdin().as_fd().try_clone_to_owned()?.into(),
            output: io::stdout().as_fd().try_clone_to_owned()?.into(),
            buffer: vec![0; BUFFER],
            frames: Frames::default(),
            unsent: Vec::new(),
        })
    }

    /// Returns false once the agent is gone.
    fn read(&mut self) -> bool {
        match self.input.read(&mut self.buffer) {
            Ok(length) => {
                self.frames.push(&self.buffer[..length]);
                length > 0
            }
            Err(error) => error.kind() == io::ErrorKind::Interrupted,
        }
    }

    /// Returns false once the agent is gone.
    fn flush(&mut self) -> bool {
        self.output.write_all(&std::mem::take(&mut self.unsent)).is_ok()
    }
}
