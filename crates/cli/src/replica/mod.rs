//! The process of the store's replica, which an agent starts. It drives the machine of `villein-store`.
//!
//! One thread reads the agent's orders and one writes the disk, so heartbeats go on during a sync. Invariant: after a failed
//! operation the process exits, because only a new one can tell what the disk has.

mod disk;

use self::disk::Disk;
use serde::de::DeserializeOwned;
use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use villein_core::internal::store::{Frames, Open, frame};
use villein_core::time::Instant;
use villein_store::internal::{Action, DiskOp, Input, Replica};

/// Orders that are read ahead of the machine.
const BACKLOG: usize = 256;

/// An error is a message for the agent's log.
type Exit = Result<(), String>;

enum Event {
    Input(Box<Input>),
    Exit(Exit),
}

/// Operations, and the event that their success causes.
type Job = (Vec<DiskOp>, Event);

/// Returns the exit status.
pub(crate) fn run(words: &[OsString]) -> u8 {
    let _ = nix::sys::prctl::set_name(c"villein-replica");
    let exit = match words {
        [directory] => serve(Path::new(directory)),
        _ => Err("only an agent starts a replica".to_owned()),
    };
    exit.inspect_err(|why| crate::commands::warn(why)).is_err().into()
}

fn serve(directory: &Path) -> Exit {
    let mut frames = Frames::default();
    let Some(open) = read::<Open>(&mut frames) else { return Ok(()) };
    let (mut disk, mut actions) = (Disk::lock(directory)?, Vec::new());
    let replica = Replica::open(&open, disk.read()?.as_deref(), Instant::ORIGIN, &mut actions)?;
    let ((orders, events), (jobs, queue)) = (mpsc::sync_channel(BACKLOG), mpsc::channel::<Job>());
    let results = orders.clone();
    thread::spawn(move || {
        while let Some(order) = read(&mut frames) {
            orders.send(Event::Input(Input::Order(order).into()))?;
        }
        orders.send(Event::Exit(Ok(())))
    });
    thread::spawn(move || {
        for (ops, done) in queue {
            match ops.iter().try_for_each(|op| disk.perform(op)) {
                Ok(()) => results.send(done)?,
                Err(why) => return results.send(Event::Exit(Err(why))),
            }
        }
        Ok(())
    });
    drive(replica, actions, &events, &jobs)
}

fn drive(
    mut replica: Replica,
    mut actions: Vec<Action>,
    events: &Receiver<Event>,
    jobs: &Sender<Job>,
) -> Exit {
    let start = std::time::Instant::now();
    let now = || Instant::ORIGIN + start.elapsed();
    loop {
        let mut notices = Vec::new();
        for action in actions.drain(..) {
            // If the disk's thread has ended, its error is among the events.
            match action {
                Action::Notice(notice) => notices.extend(frame(&notice)),
                Action::Disk(ops) => _ = jobs.send((ops, Event::Input(Input::Written.into()))),
                Action::Exit(ops, exit) => {
                    _ = jobs.send((ops, Event::Exit(exit)));
                    return events
                        .iter()
                        .find_map(|event| if let Event::Exit(exit) = event { Some(exit) } else { None })
                        .unwrap_or(Ok(()));
                }
            }
        }
        if io::stdout().write_all(&notices).and_then(|()| io::stdout().flush()).is_err() {
            return Ok(());
        }
        let event = match replica.deadline() {
            Some(due) if due <= now() => None,
            Some(due) => events.recv_timeout(due.since(now())).ok(),
            None => Some(events.recv().unwrap_or(Event::Exit(Ok(())))),
        };
        match event {
            None => replica.handle(now(), Input::Tick, &mut actions),
            Some(Event::Input(input)) => replica.handle(now(), *input, &mut actions),
            Some(Event::Exit(exit)) => return exit,
        }
    }
}

/// The next frame from the agent; `None` once that is gone.
fn read<T: DeserializeOwned>(frames: &mut Frames) -> Option<T> {
    let mut buffer = [0; 8 << 10];
    loop {
        if let Some(value) = frames.pop().ok()? {
            return Some(value);
        }
        match io::stdin().read(&mut buffer) {
            Ok(length @ 1..) => frames.push(&buffer[..length]),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            _ => return None,
        }
    }
}
