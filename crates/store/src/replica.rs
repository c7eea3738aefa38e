//! One replica: drives the engine, and orders what it stores and sends.
//!
//! Invariant: no vote and no entry leaves before the disk has everything that preceded it. Only heartbeats overtake a write,
//! so a slow disk causes no election.

use crate::file::{self, Cursor, DiskOp, Header, Unreadable};
use crate::log::{Ballot, Log};
use crate::state::{Command, State};
use crate::voters::{Decision, Hosts, Manager, View};
use crate::wire::Packet;
use raft::eraftpb::{ConfChange, ConfChangeType, Message, MessageType};
use raft::{RawNode, SnapshotStatus, StateRole};
use std::collections::BTreeMap;
use std::ops::Range;
use villein_core::internal::store::{Notice, Open, Order, ReplicaId, Role, SEATS, Status, VoterList, encode};
use villein_core::rng::Rng;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// Time between two heartbeats, and the ticks without one after which an election begins.
const TICK: Duration = Duration::from_millis(150);
const ELECTION: Range<usize> = 5..11;

/// A pause of this process after which the leader forgets whom it has not heard.
const STALL: Duration = Duration::from_secs(1);

/// Pause between two reports of an unchanged status, by which the agent's host tells that this process still works.
const KEEPALIVE: Duration = Duration::from_secs(5);

/// Time of a write after which the leader looks for another one.
const SLOW_DISK: Duration = Duration::from_secs(3);

/// Time after which a snapshot may be sent again.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(1);

/// Bytes of batches after which the file is rewritten.
const LOG_BYTES: usize = 16 << 20;

/// Messages that wait for the disk. The engine repeats those that are dropped.
const HELD: usize = 1024;

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "an input is handled at once, and most are orders")]
pub enum Input {
    Tick,
    Order(Order),
    /// All operations of the last [`Action::Disk`] have succeeded.
    Written,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    Notice(Notice),
    /// Perform these in order, and answer with [`Input::Written`]. If one fails, exit.
    Disk(Vec<DiskOp>),
    /// Finish the operations so far, perform these, and exit. An error is a message for the operator.
    Exit(Vec<DiskOp>, Result<(), String>),
}

pub struct Replica {
    header: Header,
    node: RawNode<Log>,
    rng: Rng,
    election_ticks: usize,
    tick_at: Instant,
    cursor: Cursor,
    log_bytes: usize,
    /// What waits for the write under way, since when; and what waits for the next one.
    writing: Option<(Batch, Instant)>,
    next: Batch,
    /// What the agent knows; `None` until the header is on the disk.
    reported: Option<Status>,
    report_at: Instant,
    /// Hosts of replicas that this one's list does not have yet.
    senders: BTreeMap<ReplicaId, Text>,
    snapshots: BTreeMap<ReplicaId, Instant>,
    hosts: Hosts,
    /// Set while this replica leads, with the term.
    manager: Option<(u64, Manager)>,
}

#[derive(Debug, Default)]
struct Batch {
    write: Write,
    /// The engine's number for it.
    number: u64,
    messages: Vec<Message>,
}

/// What the disk lacks, the most first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Write {
    All,
    /// The ballot, and the entries from this index on.
    Since(u64),
    #[default]
    Nothing,
}

impl Replica {
    /// Starts from the contents of the file `log`, if it exists. An error is a message for the operator.
    pub fn open(
        open: &Open,
        file: Option<&[u8]>,
        now: Instant,
        out: &mut Vec<Action>,
    ) -> Result<Replica, String> {
        let mut rng = Rng::new(open.seed);
        let found = match file.map(file::read) {
            Some(Err(Unreadable::Format(format))) => {
                return Err(format!("the log has format {format}, which needs a later release"));
            }
            Some(Err(Unreadable::Damaged)) => Err(Some("it is damaged")),
            Some(Ok((header, log))) => match mismatch(open, &header) {
                // An empty log must not replace one that was set aside before.
                Some(why) => Err(log.state.and(Some(why))),
                None => Ok((header, log)),
            },
            None => Err(None),
        };
        let mut ops = Vec::new();
        let (header, log) = found.unwrap_or_else(|why| {
            ops.extend(why.map(|_| DiskOp::SetAside));
            out.extend(why.map(|why| Action::Notice(Notice::SetAside(why.to_owned()))));
            (
                Header { owner: open.name.clone(), id: rng.u64().max(1), log: open.log.unwrap_or_default() },
                Log::default(),
            )
        });
        // After a crash or a failed sync, what was read may be only in the page cache.
        let mut cursor = Cursor::default();
        ops.extend(cursor.rewrite(&header, &log, rng.u64()));
        out.push(Action::Disk(ops));
        Ok(Replica {
            node: engine(header.id, log),
            header,
            rng,
            election_ticks: ELECTION.start,
            tick_at: now,
            cursor,
            log_bytes: LOG_BYTES,
            writing: Some((Batch { write: Write::All, ..Batch::default() }, now)),
            next: Batch::default(),
            reported: None,
            report_at: now,
            senders: BTreeMap::new(),
            snapshots: BTreeMap::new(),
            hosts: Hosts::new(),
            manager: None,
        })
    }

    /// Rewrites the file after this many bytes of batches, instead of 16 MiB.
    pub fn compact_after(&mut self, bytes: usize) {
        self.log_bytes = bytes;
    }

    /// No input follows an [`Action::Exit`].
    pub fn handle(&mut self, now: Instant, input: Input, out: &mut Vec<Action>) {
        if now.since(self.tick_at) > STALL {
            self.manager = None;
        }
        let mut is_due = false;
        match input {
            Input::Written => self.on_written(now, out),
            Input::Order(Order::Discard) => return out.push(Action::Exit(vec![DiskOp::Remove], Ok(()))),
            _ if self.reported.is_none() => {}
            Input::Tick => is_due = self.tick(now),
            Input::Order(order) => {
                if let Err(why) = self.on_order(now, order, out) {
                    return out.push(Action::Exit(
                        vec![DiskOp::SetAside, DiskOp::SyncDirectory],
                        Err(why.to_owned()),
                    ));
                }
            }
        }
        let applied = self.log().applied();
        self.advance(now, out);
        if is_due || applied != self.log().applied() {
            self.manage(now, out, Manager::step);
            self.advance(now, out);
        }
        let status = self.status();
        if self.reported.is_some_and(|reported| reported != status || self.report_at <= now) {
            (self.reported, self.report_at) = (Some(status), now + KEEPALIVE);
            out.push(Action::Notice(Notice::Status(status)));
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.reported.map(|_| self.tick_at)
    }

    pub fn log(&self) -> &Log {
        self.node.store()
    }

    fn list(&self) -> Option<&VoterList> {
        self.log().state.as_ref().map(|state| &state.list)
    }

    fn status(&self) -> Status {
        let leader = Some(self.node.raft.leader_id).filter(|id| *id != raft::INVALID_ID);
        Status { id: self.header.id, log: self.header.log, position: self.log().position(), leader }
    }

    fn publish(&self, out: &mut Vec<Action>) {
        out.extend(self.list().cloned().map(Notice::List).map(Action::Notice));
    }

    /// The engine asserts that a candidate's log is on the disk.
    fn may_campaign(&self) -> bool {
        self.node.raft.raft_log.persisted == self.log().position().1
    }

    /// Returns whether a tick was due.
    fn tick(&mut self, now: Instant) -> bool {
        if now < self.tick_at {
            return false;
        }
        self.tick_at = now + TICK;
        // The engine would draw this from the thread's generator.
        if self.node.raft.election_elapsed == 0 {
            self.election_ticks = ELECTION.start + self.rng.below(ELECTION.len());
        }
        self.node.raft.set_randomized_election_timeout(self.election_ticks);
        if self.node.raft.state == StateRole::Leader || self.may_campaign() {
            self.node.tick();
        }
        for (id, _) in self.snapshots.extract_if(.., |_, sent| now.since(*sent) >= SNAPSHOT_RETRY) {
            self.node.report_snapshot(id, SnapshotStatus::Finish);
        }
        true
    }

    /// An error means that the log has lost entries.
    fn on_order(&mut self, now: Instant, order: Order, out: &mut Vec<Action>) -> Result<(), &'static str> {
        match order {
            Order::Discard => {}
            Order::Found(list) => self.found(list),
            Order::Hosts(hosts) => {
                self.hosts = hosts.into_iter().map(|host| (host.name.clone(), host)).collect();
            }
            Order::Log(host, bytes) => {
                if let Some(packet) = Packet::decode(&bytes) {
                    self.on_message(now, host, packet.into_message())?;
                }
            }
            Order::Presence(host, presence) => {
                self.manage(now, out, |manager, view| manager.on_presence(&host, presence, view));
            }
            Order::Request { from, number, stamp, request } => {
                self.manage(now, out, |manager, view| {
                    manager.on_request((from, number), stamp, request, view)
                });
            }
        }
        Ok(())
    }

    fn on_message(&mut self, now: Instant, host: Text, message: Message) -> Result<(), &'static str> {
        let (is_current, last) = (message.term >= self.node.raft.term, self.log().position().1);
        match message.msg_type {
            _ if message.to != self.header.id => return Ok(()),
            MessageType::MsgHeartbeat if is_current && message.commit > last => {
                return Err("the log lacks entries that it had stored, so it was set aside");
            }
            MessageType::MsgTimeoutNow if !self.may_campaign() => return Ok(()),
            _ => {}
        }
        if self.senders.len() >= SEATS {
            self.senders.clear();
        }
        self.senders.insert(message.from, host);
        if let Some((_, manager)) = &mut self.manager
            && matches!(message.msg_type, MessageType::MsgHeartbeatResponse | MessageType::MsgAppendResponse)
        {
            manager.on_answer(message.from, now);
        }
        // The engine refuses the responses of replicas that were removed.
        let _ = self.node.step(message);
        Ok(())
    }

    /// Begins a new log, with this replica as its only voter.
    fn found(&mut self, list: VoterList) {
        let state = State { index: list.stamp.version, term: 1, list };
        if !state.is_valid() || self.list().is_some() && self.header.log >= state.list.stamp.log {
            return;
        }
        self.header.log = state.list.stamp.log;
        let mut log = Log::default();
        log.install(state);
        self.node = engine(self.header.id, log);
        if let Some((batch, _)) = &mut self.writing {
            *batch = Batch::default();
        }
        (self.next, self.reported, self.manager) =
            (Batch { write: Write::All, ..Batch::default() }, None, None);
    }

    fn on_written(&mut self, now: Instant, out: &mut Vec<Action>) {
        let Some((batch, _)) = self.writing.take() else { return };
        if self.reported.is_none() && batch.write == Write::All {
            out.push(Action::Notice(Notice::Status(*self.reported.insert(self.status()))));
            self.publish(out);
            if self.log().state.as_ref().is_some_and(|state| state.members().voters == [self.header.id]) {
                self.node.campaign().expect("a voter can campaign");
            }
        }
        self.complete(now, batch, out);
    }

    /// Releases what has waited for a batch.
    fn complete(&mut self, now: Instant, batch: Batch, out: &mut Vec<Action>) {
        self.node.on_persist_ready(batch.number);
        self.report_applied();
        for message in batch.messages {
            self.send(now, &message, out);
        }
    }

    /// A snapshot counts as applied only once it is on the disk.
    fn report_applied(&mut self) {
        let applied = self.log().applied();
        if applied <= self.node.raft.raft_log.persisted {
            self.node.advance_apply_to(applied);
        }
    }

    fn send(&mut self, now: Instant, message: &Message, out: &mut Vec<Action>) {
        if message.msg_type == MessageType::MsgSnapshot {
            self.snapshots.insert(message.to, now);
        }
        let seat = self.list().and_then(|list| list.seat(message.to));
        if let Some((host, packet)) =
            seat.map(|seat| &seat.name).or(self.senders.get(&message.to)).zip(Packet::of(message))
        {
            out.push(Action::Notice(Notice::Log(host.clone(), encode(&packet))));
        }
    }

    /// Takes all that the engine has to do, and keeps the disk busy with it.
    fn advance(&mut self, now: Instant, out: &mut Vec<Action>) {
        loop {
            while self.node.has_ready() {
                self.take_ready(now, out);
            }
            if self.writing.is_some() || self.next.write == Write::Nothing && self.next.number == 0 {
                return;
            }
            let batch = std::mem::take(&mut self.next);
            let ops = match batch.write {
                Write::Nothing => {
                    self.complete(now, batch, out);
                    continue;
                }
                Write::Since(index) if self.cursor.appended < self.log_bytes => {
                    self.cursor.append(self.node.store(), index)
                }
                Write::Since(_) | Write::All => {
                    self.node.mut_store().compact();
                    self.cursor.rewrite(&self.header, self.node.store(), self.rng.u64())
                }
            };
            out.push(Action::Disk(ops));
            self.writing = Some((batch, now));
        }
    }

    fn take_ready(&mut self, now: Instant, out: &mut Vec<Action>) {
        let mut ready = self.node.ready();
        if !ready.snapshot().is_empty() {
            self.node.mut_store().install(ready.snapshot().into());
            self.next.write = Write::All;
            self.publish(out);
        }
        let (log, next) = (self.node.mut_store(), &mut self.next);
        if let Some(first) = ready.entries().first() {
            next.write = next.write.min(Write::Since(first.index));
            log.append(ready.entries().iter().map(Into::into).collect());
        }
        if let Some(hard) = ready.hs() {
            next.write = next.write.min(Write::Since(u64::MAX));
            log.ballot = Ballot { term: hard.term, vote: hard.vote, commit: hard.commit };
        }
        next.number = ready.number();
        for message in ready.take_messages().into_iter().chain(ready.take_persisted_messages()) {
            if matches!(message.msg_type, MessageType::MsgHeartbeat | MessageType::MsgHeartbeatResponse) {
                self.send(now, &message, out);
            } else if self.next.messages.len() < HELD || message.msg_type == MessageType::MsgSnapshot {
                self.next.messages.push(message);
            }
        }
        let committed = ready.take_committed_entries();
        self.node.advance_append_async(ready);
        for entry in committed {
            self.apply(entry.index, out);
        }
        self.report_applied();
    }

    fn apply(&mut self, index: u64, out: &mut Vec<Action>) {
        let before = self.list().cloned().expect("entries follow a snapshot");
        self.node.mut_store().apply(index);
        let Some(after) = self.list().filter(|list| list.stamp != before.stamp) else { return };
        let role = |list: &VoterList, id| list.seat(id).map(|seat| seat.role);
        let changed = before
            .seats
            .iter()
            .chain(&after.seats)
            .find(|seat| role(&before, seat.id) != role(after, seat.id));
        if let Some(node_id) = changed.map(|seat| seat.id) {
            let change_type = match role(after, node_id) {
                Some(Role::Voter) => ConfChangeType::AddNode,
                Some(_) => ConfChangeType::AddLearnerNode,
                None => ConfChangeType::RemoveNode,
            };
            self.node
                .apply_conf_change(&ConfChange { change_type, node_id, ..ConfChange::default() })
                .expect("a list has a voter");
        }
        // A leader can inherit its own demotion from the previous one, and the engine would let it go on.
        let raft = &mut self.node.raft;
        if !raft.promotable() && raft.state != StateRole::Follower {
            raft.become_follower(raft.term, raft::INVALID_ID);
        }
        self.publish(out);
    }

    /// Lets the manager work if this replica leads, and carries out its decision.
    fn manage(
        &mut self,
        now: Instant,
        out: &mut Vec<Action>,
        work: impl FnOnce(&mut Manager, &mut View<'_>) -> Option<Decision>,
    ) {
        let raft = &self.node.raft;
        let leads = raft.state == StateRole::Leader;
        self.manager.take_if(|(term, _)| !leads || *term != raft.term);
        let Some(State { list, term, .. }) = raft.store().state.as_ref().filter(|_| leads) else { return };
        let mut view = View {
            now,
            own: self.header.id,
            list,
            hosts: &self.hosts,
            matched: raft.prs().iter().map(|(id, progress)| (*id, progress.matched)).collect(),
            is_disk_slow: self.writing.as_ref().is_some_and(|(_, since)| now.since(*since) >= SLOW_DISK),
            // A new leader knows the newest list only once it has applied an entry of its own term.
            is_settled: *term == raft.term && !raft.has_pending_conf(),
            notices: Vec::new(),
        };
        let (_, manager) = self.manager.get_or_insert_with(|| (raft.term, Manager::default()));
        manager.follow(&view);
        let decision = work(manager, &mut view);
        out.extend(view.notices.into_iter().map(Action::Notice));
        match decision {
            // The engine drops a proposal during a transfer. The next leader decides anew.
            Some(Decision::Propose(list)) if view.is_settled && list.is_valid() => {
                let _ =
                    self.node.propose_conf_change(encode(&Command::Configure(list)), ConfChange::default());
            }
            Some(Decision::Transfer(id)) => self.node.transfer_leader(id),
            _ => {}
        }
    }
}

/// Why a file with this header must not be used.
fn mismatch(open: &Open, header: &Header) -> Option<&'static str> {
    match open.log {
        _ if header.owner != open.name => Some("it was copied from another host"),
        _ if Some(header.id) != open.id => Some("the agent does not know its ID"),
        Some(log) if log.store != header.log.store => Some("it belongs to another store"),
        Some(log) if log.excludes(header.log) => Some("the cluster was recovered without it"),
        _ => None,
    }
}

fn engine(id: ReplicaId, log: Log) -> RawNode<Log> {
    let config = raft::Config {
        id,
        applied: log.applied(),
        heartbeat_tick: 1,
        election_tick: ELECTION.start,
        min_election_tick: ELECTION.start,
        max_election_tick: ELECTION.end,
        pre_vote: true,
        check_quorum: true,
        max_size_per_msg: 1 << 20,
        ..raft::Config::default()
    };
    RawNode::new(&config, log, &slog::Logger::root(slog::Discard, slog::o!())).expect("the log is valid")
}
