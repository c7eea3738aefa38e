//! A replica's process, which can die, freeze or be slow without its agent. Its pipe keeps the order of frames.

use super::agent::AgentEvent;
use super::faults::{Fault, PlantedBug};
use super::rules::Check;
use super::world::{Scheduled, World};
use std::collections::VecDeque;
use villein_core::store::{ListVersion, Open, ToAgent, ToReplica};
use villein_core::time::{Duration, Instant};
use villein_store::{Action, DiskOp, Input, Replica};

pub(super) struct Process {
    pid: u64,
    /// `None` before it has opened its file, and while it exits.
    pub(super) replica: Option<Box<Replica>>,
    /// Time that a frame takes through the pipe.
    delay: Duration,
    pub(super) frozen_until: Instant,
    tick_at: Instant,
    ops: VecDeque<DiskOp>,
    exit: Option<String>,
    /// The last list that it has published.
    pub(super) published: Option<ListVersion>,
}

pub(super) enum ReplicaEvent {
    Open(Open),
    ToReplica(Box<ToReplica>),
    Tick,
    Disk,
    Close,
}

impl World {
    pub(super) fn start_replica(&mut self, at: usize, open: Open) {
        let process = Process {
            pid: self.new_id(),
            replica: None,
            delay: Duration::from_micros(if self.strikes(Fault::SlowReplica, 3) { 40_000 } else { 50 }),
            frozen_until: self.now,
            tick_at: Instant::NEVER,
            ops: VecDeque::new(),
            exit: None,
            published: None,
        };
        assert!(self.machines[at].replica.replace(process).is_none(), "an agent runs one replica");
        self.pipe(at, ReplicaEvent::Open(open));
    }

    pub(super) fn pipe(&mut self, at: usize, event: ReplicaEvent) {
        if let Some(process) = &self.machines[at].replica {
            self.agenda.plan(self.now + process.delay, Scheduled::Replica(at, process.pid, event));
        }
    }

    pub(super) fn end_replica(&mut self, at: usize, why: &str) {
        if let Some(process) = self.machines[at].replica.take() {
            self.trace(at, || format!("replica exits: {why}"));
            self.notify(at, self.now + process.delay, AgentEvent::ReplicaExited(why.to_owned()));
        }
    }

    fn process(&mut self, at: usize) -> &mut Process {
        self.machines[at].replica.as_mut().expect("the replica runs")
    }

    pub(super) fn on_replica_event(&mut self, at: usize, pid: u64, event: ReplicaEvent) {
        let Some(process) = self.machines[at].replica.as_mut().filter(|process| process.pid == pid) else {
            return;
        };
        match event {
            _ if self.now < process.frozen_until => {
                self.agenda.postpone(process.frozen_until, Scheduled::Replica(at, pid, event));
            }
            ReplicaEvent::Open(open) => {
                let (file, mut out) = (self.machines[at].files.store.log(), Vec::new());
                let mut replica =
                    Replica::open(&open, file, self.clock(at), &mut out).expect("the format is known");
                replica.compact_after([1, 400, 2000, 1 << 20][self.rng.below(4)]);
                let is_due = replica.deadline().is_some();
                self.process(at).replica = Some(Box::new(replica));
                self.on_replica_actions(at, out);
                if is_due {
                    self.give_replica(at, Input::Tick);
                }
            }
            ReplicaEvent::ToReplica(order) => self.give_replica(at, Input::FromAgent(*order)),
            ReplicaEvent::Tick if self.now < process.tick_at => {}
            ReplicaEvent::Tick => {
                process.tick_at = Instant::NEVER;
                self.give_replica(at, Input::Tick);
            }
            ReplicaEvent::Disk => self.on_disk(at),
            ReplicaEvent::Close => self.end_replica(at, "its pipe is closed"),
        }
    }

    fn give_replica(&mut self, at: usize, input: Input) {
        let (now, drift, mut out) = (self.clock(at), self.machines[at].drift, Vec::new());
        let process = self.process(at);
        let Some(replica) = &mut process.replica else { return };
        let before = replica.log().applied();
        replica.handle(now, input, &mut out);
        let (applied, deadline, pid) = (replica.log().applied(), replica.deadline(), process.pid);
        let digest = (applied != before).then(|| replica.log().state_hash());
        if let Some(due) = deadline.map(|due| drift.world(due)).filter(|due| *due < process.tick_at) {
            process.tick_at = due;
            self.agenda.plan(due, Scheduled::Replica(at, pid, ReplicaEvent::Tick));
        }
        self.on_replica_actions(at, out);
        // A replica without a deadline has begun a new log, and has not published it yet.
        if let Some((version, digest)) = self.process(at).published.filter(|_| deadline.is_some()).zip(digest)
        {
            self.oracle.on_applied(version, applied, digest);
        }
    }

    fn on_replica_actions(&mut self, at: usize, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::ToAgent(output) => {
                    match &output {
                        ToAgent::List(list) => {
                            self.process(at).published = Some(list.version);
                            self.on_published(at, list);
                        }
                        ToAgent::Status(status) => self.on_status(at, *status),
                        ToAgent::Diverged(other) => {
                            self.oracle.check(Check::EqualStates, false, || {
                                format!("machine {at} differs from {other}")
                            });
                        }
                        ToAgent::Upgraded(_) => self.oracle.count(Check::Upgrade),
                        _ => {}
                    }
                    let due = self.now + self.process(at).delay;
                    self.notify(at, due, AgentEvent::ToAgent(output));
                }
                Action::Disk(ops) => self.enqueue(at, ops),
                Action::Exit(ops, result) => {
                    let process = self.process(at);
                    (process.replica, process.exit) = (None, Some(result.err().unwrap_or_default()));
                    self.enqueue(at, ops);
                }
            }
        }
    }

    fn enqueue(&mut self, at: usize, mut ops: Vec<DiskOp>) {
        let commit = ops.iter().position(|op| *op == DiskOp::Commit);
        match commit {
            None if self.options.bug == Some(PlantedBug::AcknowledgeBeforeSync) => ops.reverse(),
            Some(commit) if self.options.bug == Some(PlantedBug::RenameBeforeSync) => {
                ops.swap(commit - 1, commit);
            }
            _ => {}
        }
        if commit.is_some() && self.process(at).published.is_some() {
            self.oracle.count(Check::Rewrite);
        }
        let (now, process) = (self.now, self.process(at));
        let (pid, is_idle) = (process.pid, process.ops.is_empty());
        process.ops.extend(ops);
        if is_idle {
            self.agenda.plan(now, Scheduled::Replica(at, pid, ReplicaEvent::Disk));
        }
        if self.strikes(Fault::PowerLoss, 150) {
            self.plan_within(10, Scheduled::Strike(Fault::PowerLoss, at));
        }
    }

    /// Performs operations until one takes time.
    fn on_disk(&mut self, at: usize) {
        while let Some(op) = self.process(at).ops.pop_front() {
            if self.write_fails(at) {
                self.machines[at].files.store.fail(&op, &mut self.rng);
                self.oracle.count(if op == DiskOp::Sync { Check::FailedSync } else { Check::FailedWrite });
                return self.end_replica(at, "its disk has failed");
            }
            self.machines[at].files.store.perform(&op);
            if matches!(self.process(at).ops.front(), Some(DiskOp::Sync | DiskOp::SyncDirectory)) {
                let (due, pid) = (self.sync_end(at), self.process(at).pid);
                return self.agenda.plan(due, Scheduled::Replica(at, pid, ReplicaEvent::Disk));
            }
        }
        match self.process(at).exit.take() {
            Some(why) => self.end_replica(at, &why),
            None => self.give_replica(at, Input::Written),
        }
    }
}
