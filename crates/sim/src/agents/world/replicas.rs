//! The store's replica on each host: the production machine, as a process that ends with its agent.
//!
//! A batch is written whole or not at all. The worlds of [`crate::store`] have the disks that tear writes.

use super::{DISK_FULL, Environment, Event, Host, World};
use crate::network::HostId;
use villein_agent::internal::io::{Action, Input};
use villein_agent::io::FileContents;
use villein_core::internal::store::{Frames, frame};
use villein_core::time::{Duration, Instant};
use villein_store::internal::{self as store, DiskOp, Replica};

pub(super) struct Process {
    /// Tells it from earlier processes.
    number: u64,
    /// Path of its log.
    log: String,
    /// `None` until the first frame.
    replica: Option<Replica>,
    tick: Option<Instant>,
}

/// Something for the process with this number: operations that the disk finishes now, or else a tick.
pub(super) struct Due(u64, Option<Vec<DiskOp>>);

impl<E: Environment> World<E> {
    pub(super) fn perform_on_replica(&mut self, id: HostId, action: Action<'_>) {
        let Host { run, files, .. } = &mut self.hosts[id.index()];
        match (action, &mut run.replica) {
            (Action::StartReplica(directory), process) => {
                assert!(process.is_none(), "one replica runs at a time");
                let log = directory.join("log").display().to_string();
                *process = Some(Process { number: self.inputs, log, replica: None, tick: None });
            }
            (Action::WriteReplica(bytes), Some(process)) => {
                let (mut frames, mut out) = (Frames::default(), Vec::new());
                frames.push(bytes.0);
                if let Some(replica) = &mut process.replica {
                    replica.handle(
                        self.now,
                        store::Input::FromAgent(frames.pop().ok().flatten().expect("it is a whole frame")),
                        &mut out,
                    );
                } else {
                    let (open, file) =
                        (frames.pop().ok().flatten().expect("it opens"), files.get(&process.log));
                    process.replica = Some(
                        Replica::open(&open, file.map(|file| &**file), self.now, &mut out)
                            .expect("the format is known"),
                    );
                }
                self.on_replica_actions(id, out);
            }
            _ => self.end_replica(id, "killed"),
        }
    }

    pub(super) fn on_replica_due(&mut self, id: HostId, Due(number, ops): Due) {
        let host = &mut self.hosts[id.index()];
        if host.exit.is_some() || host.run.replica.as_ref().is_none_or(|process| process.number != number) {
            return;
        }
        let input = match ops {
            None => store::Input::Tick,
            Some(_) if self.now < host.full_until.max(host.unwritable.1) => {
                return self.end_replica(id, DISK_FULL);
            }
            Some(ops) => {
                host.write_log(ops);
                store::Input::Written
            }
        };
        let mut out = Vec::new();
        if let Some(Process { replica: Some(replica), .. }) = &mut host.run.replica {
            replica.handle(self.now, input, &mut out);
        }
        self.on_replica_actions(id, out);
    }

    fn on_replica_actions(&mut self, id: HostId, actions: Vec<store::Action>) {
        let Some(Process { number, replica: Some(replica), tick, .. }) =
            &mut self.hosts[id.index()].run.replica
        else {
            return;
        };
        let number = *number;
        if let Some(due) = replica.deadline().filter(|due| *tick != Some(*due)) {
            self.agenda.plan(due.max(self.now), Event::Replica(id, Due(number, None)));
        }
        *tick = replica.deadline();
        for action in actions {
            match action {
                store::Action::ToAgent(output) => {
                    self.post(id, Duration::ZERO, Input::ReplicaData(FileContents(frame(&output))));
                }
                store::Action::Disk(ops) => {
                    let done = self.now + self.quick() + self.hosts[id.index()].log_delay;
                    self.agenda.plan(done, Event::Replica(id, Due(number, Some(ops))));
                }
                store::Action::Exit(ops, result) => {
                    self.hosts[id.index()].write_log(ops);
                    self.end_replica(id, &result.err().unwrap_or_default());
                }
            }
        }
    }

    fn end_replica(&mut self, id: HostId, why: &str) {
        if self.hosts[id.index()].run.replica.take().is_some() {
            self.post(id, Duration::ZERO, Input::ReplicaExited(why.to_owned()));
        }
    }
}

impl<L> Host<L> {
    fn write_log(&mut self, ops: Vec<DiskOp>) {
        let Some(Process { log, .. }) = &self.run.replica else { return };
        for op in ops {
            match op {
                DiskOp::Create | DiskOp::SetAside | DiskOp::Remove => drop(self.files.remove(log)),
                DiskOp::Append(bytes) => {
                    let file = self.files.entry(log.clone()).or_default();
                    *file = [file, &bytes[..]].concat().into();
                }
                DiskOp::Sync | DiskOp::Commit | DiskOp::SyncDirectory => {}
            }
        }
    }
}
