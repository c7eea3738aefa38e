//! The store's replica on each host: the production machine, as a process that ends with its agent.
//!
//! A batch is written whole or not at all. The worlds of [`crate::store`] have the disks that tear writes.

use super::{DISK_FULL, Environment, Event, Host, World};
use crate::network::HostId;
use villein_agent::io::{Action, Input};
use villein_core::store::{Frames, Position, ToAgent, frame};
use villein_core::time::{Duration, Instant};
use villein_model::io::FileContents;
use villein_store::{self as store, DiskOp, Replica};

const SLOW_SYNC: Duration = Duration::from_secs(2);

pub(super) struct Process {
    /// Tells it from earlier processes.
    number: u64,
    /// Path of its log.
    log: String,
    /// `None` until the first frame.
    replica: Option<Replica>,
    tick: Option<Instant>,
    /// Whether it leads, by its last status.
    leads: bool,
}

/// Something for the process with this number.
pub(super) struct Due(u64, Job);

enum Job {
    Frame(Vec<u8>),
    Tick,
    /// The disk finishes these operations.
    Written(Vec<DiskOp>),
}

impl<E: Environment> World<E> {
    pub(super) fn perform_on_replica(&mut self, id: HostId, action: Action<'_>) {
        match (action, &mut self.hosts[id.index()].run.replica) {
            (Action::StartReplica(directory), process) => {
                assert!(process.is_none(), "one replica runs at a time");
                let log = directory.join("log").display().to_string();
                *process =
                    Some(Process { number: self.inputs, log, replica: None, tick: None, leads: false });
            }
            (Action::WriteReplica(bytes), &mut Some(Process { number, .. })) => {
                let mut rest = bytes.0;
                while let Some(length) = rest.first_chunk() {
                    let frame;
                    (frame, rest) = rest.split_at(length.len() + u32::from_le_bytes(*length) as usize);
                    self.on_replica_due(id, Due(number, Job::Frame(frame.to_vec())));
                }
            }
            _ => self.kill_replica(id),
        }
    }

    pub(in crate::agents) fn kill_replica(&mut self, id: HostId) {
        self.end_replica(id, "killed");
    }

    /// A running host whose replica takes itself for the leader.
    pub(in crate::agents) fn store_leader(&self) -> Option<HostId> {
        let leads = |host: &&Host<E::Host>| {
            host.exit.is_none() && host.run.replica.as_ref().is_some_and(|process| process.leads)
        };
        self.hosts.iter().find(leads).map(|host| host.id)
    }

    /// The last entry in the log that a host has at this path.
    pub(in crate::agents) fn log_position(&self, id: HostId, path: &str) -> Option<Position> {
        store::read(self.hosts[id.index()].files.get(path)?).ok().map(|(_, log)| log.position())
    }

    pub(super) fn on_replica_due(&mut self, id: HostId, Due(number, job): Due) {
        let host = &mut self.hosts[id.index()];
        if host.exit.is_some() || host.run.replica.as_ref().is_none_or(|process| process.number != number) {
            return;
        }
        if self.now < host.replica_frozen_until {
            return self.agenda.postpone(host.replica_frozen_until, Event::Replica(id, Due(number, job)));
        }
        let mut out = Vec::new();
        let input = match job {
            Job::Frame(bytes) => host.read_frame(&bytes, self.now, &mut out),
            Job::Tick => Some(store::Input::Tick),
            Job::Written(_) if self.now < host.full_until.max(host.unwritable.1) => {
                return self.end_replica(id, DISK_FULL);
            }
            Job::Written(ops) => {
                host.write_log(ops);
                Some(store::Input::Written)
            }
        };
        if let (Some(input), Some(Process { replica: Some(replica), .. })) = (input, &mut host.run.replica) {
            replica.handle(self.now, input, &mut out);
        }
        self.on_replica_actions(id, out);
    }

    fn on_replica_actions(&mut self, id: HostId, actions: Vec<store::Action>) {
        let Some(Process { number, replica: Some(replica), tick, leads, .. }) =
            &mut self.hosts[id.index()].run.replica
        else {
            return;
        };
        let number = *number;
        if let Some(due) = replica.deadline().filter(|due| *tick != Some(*due)) {
            self.agenda.plan(due.max(self.now), Event::Replica(id, Due(number, Job::Tick)));
        }
        *tick = replica.deadline();
        for action in &actions {
            if let store::Action::ToAgent(ToAgent::Status(status)) = action {
                *leads = status.leads();
            }
        }
        for action in actions {
            match action {
                store::Action::ToAgent(output) => {
                    self.post(id, Duration::ZERO, Input::ReplicaData(FileContents(frame(&output))));
                }
                store::Action::Disk(ops) => {
                    let Host { log_delay, hung_until, slow_syncs_until, .. } = self.hosts[id.index()];
                    let sync = if self.now < slow_syncs_until { SLOW_SYNC } else { self.quick() };
                    let done = self.now.max(hung_until) + sync + log_delay;
                    self.agenda.plan(done, Event::Replica(id, Due(number, Job::Written(ops))));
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
    /// The first frame opens the replica, and each further one is an input.
    fn read_frame(
        &mut self,
        bytes: &[u8],
        now: Instant,
        out: &mut Vec<store::Action>,
    ) -> Option<store::Input> {
        let (process, mut frames) = (self.run.replica.as_mut()?, Frames::default());
        frames.push(bytes);
        if process.replica.is_some() {
            return Some(store::Input::FromAgent(frames.pop().ok().flatten().expect("it is a whole frame")));
        }
        let (open, file) = (frames.pop().ok().flatten().expect("it opens"), self.files.get(&process.log));
        process.replica =
            Some(Replica::open(&open, file.map(|file| &**file), now, out).expect("the format is known"));
        None
    }

    fn write_log(&mut self, ops: Vec<DiskOp>) {
        let Some(Process { log, .. }) = &self.run.replica else { return };
        for op in ops {
            match op {
                DiskOp::Create | DiskOp::Remove => drop(self.files.remove(log)),
                DiskOp::SetAside => {
                    let numbered = (1..).map(|number| format!("{log}.old.{number}"));
                    let mut names = std::iter::once(format!("{log}.old")).chain(numbered);
                    let name = names.find(|name| !self.files.contains_key(name));
                    let file = self.files.remove(log);
                    self.files.extend(name.zip(file));
                }
                DiskOp::Append(bytes) => {
                    let file = self.files.entry(log.clone()).or_default();
                    *file = [file, &bytes[..]].concat().into();
                }
                DiskOp::Sync | DiskOp::Commit | DiskOp::SyncDirectory => {}
            }
        }
    }
}
