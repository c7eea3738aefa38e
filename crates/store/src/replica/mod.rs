//! One replica: drives the engine, and orders what it stores and sends.
//!
//! Invariant: no vote and no acknowledgement leaves before the disk has everything that preceded it. Heartbeats overtake a write,
//! so a slow disk causes no election. So do the entries of a leader whose term is stored, so that all disks work at once.

mod peers;
mod status;

use self::status::Lag;
use crate::file::{self, Cursor, DiskOp, Header, Unreadable};
use crate::kv::Service;
use crate::log::{HardState, Log};
use crate::state::{Command, State, is_usable};
use crate::transfer::Transfers;
use crate::voters::{Decision, Hosts, Reconfiguration, View};
use raft::eraftpb::{ConfChange, ConfChangeType, EntryType, Message, MessageType};
use raft::{RawNode, StateRole};
use std::collections::BTreeMap;
use std::ops::Range;
use villein_core::internal::store::kv::limits;
use villein_core::internal::store::{Open, ReplicaId, Role, Status, ToAgent, ToReplica, VoterList, encode};
use villein_core::rng::Rng;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// Time between two heartbeats, and the ticks without one after which an election begins.
const TICK: Duration = Duration::from_millis(150);
const ELECTION: Range<usize> = 5..11;

/// A pause of this process after which the leader forgets whom it has not heard.
const STALL: Duration = Duration::from_secs(1);

/// Time of a write after which the leader looks for another one.
const SLOW_DISK: Duration = Duration::from_secs(3);

/// Bytes of batches after which the file is rewritten.
const LOG_BYTES: usize = 16 << 20;

/// The applied entries in memory are at most this fraction of that; during a snapshot's transfer and this long after it, they
/// are this multiple, so that its receiver can catch up.
const TAIL: usize = 4;
const CATCH_UP: Duration = Duration::from_secs(10);

/// Messages that wait for the disk. The engine repeats those that are dropped.
const HELD: usize = 1024;

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "an input is handled at once, and most are orders")]
pub enum Input {
    Tick,
    FromAgent(ToReplica),
    /// All operations of the last [`Action::Disk`] have succeeded.
    Written,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    ToAgent(ToAgent),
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
    /// The term on the disk, and the commit index that is there or on its way.
    stored_term: u64,
    stored_commit: u64,
    /// What the agent knows; `None` until the header is on the disk.
    reported: Option<Status>,
    report_at: Instant,
    /// Hosts of replicas that this one's list does not have yet.
    senders: BTreeMap<ReplicaId, Text>,
    transfers: Transfers,
    keeps_entries_until: Instant,
    /// The state of the snapshot that the engine is deciding on.
    offered: Option<State>,
    service: Service,
    lag: Lag,
    hosts: Hosts,
    /// Set while this replica leads, with the term.
    reconfiguration: Option<(u64, Reconfiguration)>,
}

#[derive(Debug, Default)]
struct Batch {
    write: Write,
    /// The engine's number for it.
    number: u64,
    term: u64,
    messages: Vec<Message>,
}

/// What the disk lacks, the most first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Write {
    All,
    /// The hard state, and the entries from this index on.
    Since(u64),
    #[default]
    Nothing,
}

impl Batch {
    fn store_hard_state(&mut self) {
        self.write = self.write.min(Write::Since(u64::MAX));
    }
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
            out.extend(why.map(|why| Action::ToAgent(ToAgent::SetAside(why.to_owned()))));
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
            stored_term: 0,
            stored_commit: log.hard_state.commit,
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
            transfers: Transfers::default(),
            keeps_entries_until: now,
            offered: None,
            service: Service::default(),
            lag: Lag::default(),
            hosts: Hosts::new(),
            reconfiguration: None,
        })
    }

    /// Rewrites the file after this many bytes of batches, instead of 16 MiB. Pages and parts shrink with it.
    pub fn compact_after(&mut self, bytes: usize) {
        self.log_bytes = bytes;
        self.service.set_page_size(self.part_bytes());
    }

    fn part_bytes(&self) -> usize {
        self.log_bytes.clamp(200, limits::MESSAGE)
    }

    /// No input follows an [`Action::Exit`].
    pub fn handle(&mut self, now: Instant, input: Input, out: &mut Vec<Action>) {
        if now.since(self.tick_at) > STALL {
            self.reconfiguration = None;
            self.service.on_stall();
        }
        let mut is_due = false;
        match input {
            Input::Written => self.on_written(now, out),
            Input::FromAgent(ToReplica::Discard) => {
                return out.push(Action::Exit(vec![DiskOp::Remove], Ok(())));
            }
            _ if self.reported.is_none() => {}
            Input::Tick => is_due = self.tick(now),
            Input::FromAgent(order) => {
                if let Err(why) = self.on_order(now, order, out) {
                    return out.push(Action::Exit(
                        vec![DiskOp::SetAside, DiskOp::SyncDirectory],
                        Err(why.to_owned()),
                    ));
                }
            }
        }
        let milestone = |log: &Log| log.state.as_ref().map(|state| (state.term, state.list.version));
        let before = milestone(self.log());
        self.advance(now, out);
        is_due |= before != milestone(self.log());
        if is_due {
            self.manage(now, out, Reconfiguration::step);
            self.advance(now, out);
        }
        self.offered = None;
        self.advance_transfers(now, out);
        let tail = if now < self.keeps_entries_until { self.log_bytes * TAIL } else { self.log_bytes / TAIL };
        self.node.mut_store().compact(tail);
        out.extend(self.service.take_answers(self.log().applied()).map(Action::ToAgent));
        self.report(is_due, now, out);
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

    fn publish(&self, out: &mut Vec<Action>) {
        out.extend(self.list().cloned().map(ToAgent::List).map(Action::ToAgent));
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
        self.service.on_tick(&mut self.node, &self.hosts, now);
        self.lag.on_tick(&self.node, now);
        // Stale reads after a restart see only what is known to be committed.
        if self.stored_commit < self.log().hard_state.commit {
            self.next.store_hard_state();
        }
        true
    }

    /// An error means that the log has lost entries.
    fn on_order(
        &mut self,
        now: Instant,
        order: ToReplica,
        out: &mut Vec<Action>,
    ) -> Result<(), &'static str> {
        match order {
            ToReplica::Discard => {}
            ToReplica::Found(list) => self.found(list),
            ToReplica::Hosts(hosts) => {
                self.hosts = hosts.into_iter().map(|host| (host.name.clone(), host)).collect();
            }
            ToReplica::Log(host, bytes) => self.on_packet(now, host, &bytes)?,
            ToReplica::Asks(host, asks) => self.service.on_asks(&host, asks, &mut self.node, now),
            ToReplica::HostReport(host, report) => {
                self.manage(now, out, |reconfiguration, view| reconfiguration.on_report(&host, report, view));
            }
            ToReplica::Request { from, number, version, request } => {
                self.manage(now, out, |reconfiguration, view| {
                    reconfiguration.on_request((from, number), version, request, view)
                });
            }
        }
        Ok(())
    }

    /// Begins a new log, with this replica as its only voter.
    fn found(&mut self, list: VoterList) {
        if !is_usable(&list)
            || list.version.index == 0
            || self.list().is_some() && self.header.log >= list.version.log
        {
            return;
        }
        (self.header.log, self.stored_term) = (list.version.log, 0);
        // An entry may have been acknowledged without this replica's knowledge.
        let (mut old, mut log) = (std::mem::take(self.node.mut_store()), Log::default());
        old.apply(u64::MAX);
        log.install(State::first(list, old.state));
        self.service.on_replaced();
        self.transfers = Transfers::default();
        self.node = engine(self.header.id, log);
        if let Some((batch, _)) = &mut self.writing {
            *batch = Batch::default();
        }
        (self.next, self.reported, self.reconfiguration) =
            (Batch { write: Write::All, ..Batch::default() }, None, None);
    }

    fn on_written(&mut self, now: Instant, out: &mut Vec<Action>) {
        let Some((batch, _)) = self.writing.take() else { return };
        if self.reported.is_none() && batch.write == Write::All {
            out.push(Action::ToAgent(ToAgent::Status(*self.reported.insert(self.status()))));
            self.publish(out);
            if self.log().state.as_ref().is_some_and(|state| state.members().voters == [self.header.id]) {
                self.node.campaign().expect("a voter can campaign");
            }
        }
        self.complete(now, batch, out);
    }

    /// Releases what has waited for a batch.
    fn complete(&mut self, now: Instant, batch: Batch, out: &mut Vec<Action>) {
        self.stored_term = self.stored_term.max(batch.term);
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

    /// Takes all that the engine has to do, and keeps the disk busy with it.
    fn advance(&mut self, now: Instant, out: &mut Vec<Action>) {
        loop {
            self.service.advance(&mut self.node, now);
            while self.node.has_ready() {
                self.take_ready(now, out);
                self.service.advance(&mut self.node, now);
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
                    self.cursor.rewrite(&self.header, self.node.store(), self.rng.u64())
                }
            };
            out.push(Action::Disk(ops));
            (self.writing, self.stored_commit) = (Some((batch, now)), self.log().hard_state.commit);
        }
    }

    fn take_ready(&mut self, now: Instant, out: &mut Vec<Action>) {
        let mut ready = self.node.ready();
        if !ready.snapshot().is_empty() {
            self.node.mut_store().install(self.offered.take().expect("the engine was offered a snapshot"));
            self.service.on_replaced();
            self.next.write = Write::All;
            self.publish(out);
        }
        let (log, next) = (self.node.mut_store(), &mut self.next);
        if let Some(first) = ready.entries().first() {
            next.write = next.write.min(Write::Since(first.index));
            log.append(ready.entries().iter().map(Into::into).collect());
        }
        if let Some(hard) = ready.hs() {
            let (term, vote, commit) = (hard.term, hard.vote, hard.commit);
            // The commit of a write can wait for the next batch. That of a list decides who votes after a restart.
            let mut committed =
                log.since(log.hard_state.commit + 1).iter().take_while(|entry| entry.index <= commit);
            if (term, vote) != (log.hard_state.term, log.hard_state.vote)
                || committed.any(|entry| matches!(entry.command, Command::Configure(_)))
            {
                next.store_hard_state();
            }
            log.hard_state = HardState { term, vote, commit };
        }
        (next.number, next.term) = (ready.number(), log.hard_state.term);
        for message in ready.take_messages().into_iter().chain(ready.take_persisted_messages()) {
            match message.msg_type {
                MessageType::MsgHeartbeat | MessageType::MsgHeartbeatResponse => {
                    self.send(now, &message, out);
                }
                MessageType::MsgAppend if message.term == self.stored_term => self.send(now, &message, out),
                kind if self.next.messages.len() < HELD || kind == MessageType::MsgSnapshot => {
                    self.next.messages.push(message);
                }
                _ => {}
            }
        }
        for state in ready.read_states() {
            self.service.on_confirmed(state);
        }
        let committed = ready.take_committed_entries();
        self.node.advance_append_async(ready);
        for entry in committed {
            if entry.entry_type == EntryType::EntryConfChange {
                self.apply_list(entry.index, out);
            } else {
                let applied = self.node.mut_store().apply_next().expect("a committed entry is in the log");
                self.service.on_applied(entry.index, applied, now);
            }
        }
        self.report_applied();
    }

    fn apply_list(&mut self, index: u64, out: &mut Vec<Action>) {
        let before = self.list().cloned().expect("entries follow a snapshot");
        self.node.mut_store().apply(index);
        let Some(after) = self.list().filter(|list| list.version != before.version) else { return };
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

    /// Lets the reconfiguration work if this replica leads, and carries out its decision.
    fn manage(
        &mut self,
        now: Instant,
        out: &mut Vec<Action>,
        work: impl FnOnce(&mut Reconfiguration, &mut View<'_>) -> Option<Decision>,
    ) {
        let raft = &self.node.raft;
        let leads = raft.state == StateRole::Leader;
        self.reconfiguration.take_if(|(term, _)| !leads || *term != raft.term);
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
            outputs: Vec::new(),
        };
        let (_, reconfiguration) =
            self.reconfiguration.get_or_insert_with(|| (raft.term, Reconfiguration::default()));
        reconfiguration.follow(&view);
        let decision = work(reconfiguration, &mut view);
        out.extend(view.outputs.into_iter().map(Action::ToAgent));
        match decision {
            // The engine drops a proposal during a transfer. The next leader decides anew.
            Some(Decision::Propose(list)) if view.is_settled && list.is_valid() => {
                let _ = self
                    .node
                    .propose_conf_change(encode(&Command::Configure(list.into())), ConfChange::default());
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
        max_size_per_msg: limits::MESSAGE as u64,
        // A follower syncs one batch at a time, so further entries may as well wait here and share a message.
        max_inflight_msgs: 2,
        // Watches are at the leader, so followers can learn of a commit with the next message.
        skip_bcast_commit: true,
        ..raft::Config::default()
    };
    RawNode::new(&config, log, &slog::Logger::root(slog::Discard, slog::o!())).expect("the log is valid")
}
