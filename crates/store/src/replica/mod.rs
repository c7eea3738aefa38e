//! One replica: opens its log, and gives the engine its ticks and its agent's messages.
//!
//! `peers` exchanges packets with other replicas, `repeats` paces long ones, `ready` carries out what the engine decides, `writes`
//! orders the disk's work, and `status` reports to the agent. `election` times elections, and `fitness` ends the term of a leader
//! that is half broken. `clients` and `relay` carry the questions of agents, `currency` says whether a follower keeps up, `upgrade`
//! raises the log's version, `comparison` finds replicas that differ, and `observer` those that lag.
//!
//! Invariant: a replica takes part in nothing until its ID is on its disk, and never uses a
//! log under another ID than the one with which that log has voted.

mod clients;
mod comparison;
mod currency;
mod election;
mod fitness;
mod observer;
mod peers;
mod ready;
mod relay;
mod repeats;
mod status;
mod unowned;
mod upgrade;
mod writes;

use std::collections::{BTreeMap, BTreeSet};

use self::comparison::Comparison;
use self::currency::Currency;
use self::election::{ELECTION, ElectionTimer};
use self::fitness::{Fault, Fitness, TcpFailures};
use self::observer::Observer;
use self::relay::Relay;
use self::repeats::Repeats;
use self::unowned::Unowned;
use self::writes::{Extent, Writes};
use crate::file::{self, DiskOp, Header, Unreadable};
use crate::kv::Service;
use crate::log::Log;
use crate::state::{Command, State, is_usable};
use crate::transfer::Transfers;
use crate::voters::{Decision, Hosts, Reconfiguration, View};
use crate::wire::Numbered;
use raft::eraftpb::{ConfChange, Message, MessageType};
use raft::{RawNode, StateRole};
use villein_core::rng::Rng;
use villein_core::store::kv::limits;
use villein_core::store::{
    Host, HostChange, ListVersion, Open, ReplicaId, Status, ToAgent, ToReplica, VoterList, encode,
};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// Time between two heartbeats.
const TICK: Duration = Duration::from_millis(150);

/// A pause of this process after which the leader forgets whom it has not heard.
const STALL: Duration = Duration::from_secs(1);

/// Bytes of batches after which the file is rewritten.
const LOG_BYTES: usize = 16 << 20;

/// The applied entries in memory are at most this fraction of that; during a snapshot's transfer and this long after it, they
/// are this multiple, so that its receiver can catch up.
const TAIL: usize = 4;
const CATCH_UP: Duration = Duration::from_secs(10);

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "an input is handled at once, and most are from the agent")]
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
    /// See [`Open::shared`].
    shared: Option<ListVersion>,
    node: RawNode<Log>,
    rng: Rng,
    election: ElectionTimer,
    tick_at: Instant,
    log_bytes: usize,
    writes: Writes,
    /// What the agent knows; `None` until the header is on the disk.
    reported: Option<Status>,
    report_at: Instant,
    /// Hosts of replicas that this one's list does not have yet.
    senders: BTreeMap<ReplicaId, Text>,
    repeats: Repeats,
    transfers: Transfers,
    keeps_entries_until: Instant,
    /// The state of the snapshot that the engine is deciding on.
    offered: Option<State>,
    service: Service,
    hosts: Hosts,
    maintenance: BTreeSet<Text>,
    relay: Relay,
    currency: Currency,
    /// These three are set while this replica leads.
    reconfiguration: Option<Reconfiguration>,
    fitness: Option<Fitness>,
    observer: Option<Observer>,
    tcp_failures: TcpFailures,
    comparison: Comparison,
    /// Whether its contents have differed from those of any leader.
    has_differed: bool,
    /// Whether it has given way because most voters differ from it.
    has_given_way_to_majority: bool,
    /// Set until this replica has written a file of its own.
    unowned: Option<Box<Unowned>>,
}

/// The changes of the state that the leader's next decision should follow at once.
#[derive(PartialEq, Eq)]
struct Milestone {
    applied_term: u64,
    list: ListVersion,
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
        let (mut is_set_aside, mut unowned) = (false, None);
        let (header, log) = match inspect(open, file)? {
            Found::Usable(header, log) => (header, *log),
            unusable => {
                match unusable {
                    Found::ToSetAside(why) => {
                        is_set_aside = true;
                        out.push(Action::ToAgent(ToAgent::SetAside(why.to_owned())));
                    }
                    Found::Unowned(found) => unowned = Some(found),
                    Found::Usable(..) | Found::Nothing => {}
                }
                // The old ID may have voted and acknowledged what this replica no longer remembers.
                let id = rng.u64().max(1);
                (Header { owner: open.name.clone(), id, log: open.log.unwrap_or_default() }, Log::default())
            }
        };
        let mut replica = Replica {
            election: ElectionTimer::new(log.hard_state.term, now),
            node: engine(header.id, log),
            header,
            shared: open.shared,
            rng,
            tick_at: now,
            log_bytes: LOG_BYTES,
            writes: Writes::default(),
            reported: None,
            report_at: now,
            senders: BTreeMap::new(),
            repeats: Repeats::default(),
            transfers: Transfers::default(),
            keeps_entries_until: now,
            offered: None,
            service: Service::default(),
            hosts: Hosts::new(),
            maintenance: BTreeSet::new(),
            relay: Relay::default(),
            currency: Currency::default(),
            reconfiguration: None,
            fitness: None,
            observer: None,
            tcp_failures: TcpFailures::default(),
            comparison: Comparison::default(),
            has_differed: false,
            has_given_way_to_majority: false,
            unowned,
        };
        if replica.unowned.is_none() {
            replica.begin_file(is_set_aside, now, out);
        }
        Ok(replica)
    }

    /// Writes the first file of this process, in place of the present one or beside it.
    fn begin_file(&mut self, sets_aside: bool, now: Instant, out: &mut Vec<Action>) {
        let (writes, rewrite) = Writes::open(&self.header, self.node.store(), self.rng.u64(), now);
        self.writes = writes;
        self.reported = None;
        out.push(Action::Disk(sets_aside.then_some(DiskOp::SetAside).into_iter().chain(rewrite).collect()));
    }

    /// Rewrites the file after this many bytes of batches, instead of 16 MiB. Pages and parts shrink with it.
    pub fn compact_after(&mut self, bytes: usize) {
        self.log_bytes = bytes;
        self.service.set_page_size(self.part_bytes());
    }

    /// Entries are worth keeping at least while they are smaller than the snapshot that would replace them.
    fn catch_up_bytes(&self) -> usize {
        let state = self.log().state.as_ref().map_or(0, |state| state.data.usage().bytes);
        state.max(self.log_bytes * TAIL)
    }

    fn part_bytes(&self) -> usize {
        self.log_bytes.clamp(200, limits::MESSAGE)
    }

    /// No input follows an [`Action::Exit`].
    pub fn handle(&mut self, now: Instant, input: Input, out: &mut Vec<Action>) {
        if self.unowned.is_some() {
            return self.handle_beside_unowned_log(now, input, out);
        }
        if now.since(self.tick_at) > STALL {
            self.reconfiguration = None;
            self.fitness = None;
            self.observer = None;
            self.service.on_stall();
            self.comparison.on_stall();
        }
        let mut has_ticked = false;
        match input {
            Input::Written => self.on_written(now, out),
            // It may have the only copy of some writes, and has lost its seat before it could be rebuilt.
            Input::FromAgent(ToReplica::Discard) if self.has_differed => {
                out.push(Action::ToAgent(ToAgent::SetAside(
                    "its contents differ from those of the leader".to_owned(),
                )));
                return out.push(Action::Exit(vec![DiskOp::SetAside, DiskOp::SyncDirectory], Ok(())));
            }
            Input::FromAgent(ToReplica::Discard) => {
                return out.push(Action::Exit(vec![DiskOp::Remove], Ok(())));
            }
            _ if self.reported.is_none() => {}
            Input::Tick => has_ticked = self.tick(now, out),
            Input::FromAgent(message) => {
                if let Err(why) = self.on_agent_message(now, message, out) {
                    let ops = vec![DiskOp::SetAside, DiskOp::SyncDirectory];
                    return out.push(Action::Exit(ops, Err(why.to_owned())));
                }
            }
        }
        self.serve_upgrades(now, out);
        let before = self.milestone();
        self.advance(now, out);
        let is_due = has_ticked || before != self.milestone();
        if is_due {
            self.reconfigure(now, out, Reconfiguration::step);
            self.advance(now, out);
        }
        self.offered = None;
        self.advance_transfers(now, out);
        let tail = if now < self.keeps_entries_until { self.catch_up_bytes() } else { self.log_bytes / TAIL };
        self.node.mut_store().compact(tail);
        self.send_answers(now, out);
        self.report(is_due, now, out);
    }

    pub fn deadline(&self) -> Option<Instant> {
        (self.reported.is_some() || self.unowned.is_some()).then_some(self.tick_at)
    }

    pub fn id(&self) -> ReplicaId {
        self.header.id
    }

    pub fn log(&self) -> &Log {
        self.node.store()
    }

    fn list(&self) -> Option<&VoterList> {
        self.log().state.as_ref().map(|state| &state.list)
    }

    fn milestone(&self) -> Option<Milestone> {
        let state = self.log().state.as_ref()?;
        Some(Milestone { applied_term: state.term, list: state.list.version })
    }

    /// Sends the committed list to the agent.
    fn publish(&self, out: &mut Vec<Action>) {
        out.extend(self.list().cloned().map(ToAgent::List).map(Action::ToAgent));
    }

    /// The engine asserts that a candidate's log is on the disk, and does not notice one that has lost its tail.
    fn may_campaign(&self) -> bool {
        self.node.raft.raft_log.persisted == self.log().position().index && !self.has_lost_other_voters()
    }

    fn is_only_voter(&self) -> bool {
        self.log().state.as_ref().is_some_and(|state| state.members().voters == [self.header.id])
    }

    /// Whether the log has lost its tail back to a time when this replica was the only voter. It would elect itself, and
    /// overwrite what the others have committed.
    fn has_lost_other_voters(&self) -> bool {
        let is_lost =
            |list: ListVersion| list.log == self.header.log && list.index > self.log().position().index;
        self.shared.is_some_and(is_lost) && self.is_only_voter()
    }

    /// Returns whether a tick was due.
    fn tick(&mut self, now: Instant, out: &mut Vec<Action>) -> bool {
        if now < self.tick_at {
            return false;
        }
        self.tick_at = now + TICK;
        self.check_fitness(now, out);
        self.compare(now, out);
        self.election.draw_timeout(&mut self.node.raft, &mut self.rng, now);
        let leads = self.node.raft.state == StateRole::Leader;
        if leads || (self.election.runs(&self.node.raft, &self.writes, now) && self.may_campaign()) {
            self.tick_engine(now);
        }
        self.service.on_tick(self.node.store(), now);
        // A leader that answers no renewals must not take their absence for the end of a session.
        if !self.fitness.as_ref().is_some_and(|fitness| fitness.has_stalled(now)) {
            self.service.end_sessions(&mut self.node, &self.hosts, now);
        }
        self.observe(now, out);
        // Stale reads after a restart see only what is known to be committed.
        if self.writes.submitted_commit() < self.log().hard_state.commit {
            self.writes.require(Extent::HardState);
        }
        true
    }

    fn tick_engine(&mut self, now: Instant) {
        let successor = self.node.raft.lead_transferee;
        self.node.tick();
        let raft = &mut self.node.raft;
        let has_given_up = raft.state == StateRole::Leader && raft.lead_transferee.is_none();
        if let Some(fitness) = self.fitness.as_mut().filter(|_| has_given_up) {
            raft.lead_transferee = successor
                .filter(|id| fitness.awaits_successor(raft, *id, self.writes.last_write_time(), now));
        }
    }

    /// Has a leader give way if it cannot apply entries, and others could.
    fn check_fitness(&mut self, now: Instant, out: &mut Vec<Action>) {
        let raft = &self.node.raft;
        let leads = raft.state == StateRole::Leader;
        self.fitness.take_if(|fitness| !leads || fitness.term() != raft.term);
        if !leads {
            return;
        }
        let fitness = self.fitness.get_or_insert_with(|| Fitness::new(raft, now));
        let fault = fitness.on_tick(raft, &mut self.tcp_failures, now);
        match fault.zip(fitness.successor(raft)) {
            Some((fault, successor)) => self.give_way(fault, successor, now, out),
            None => {
                for heartbeat in fitness.long_heartbeats(raft, now) {
                    self.send(now, &heartbeat, out);
                }
            }
        }
    }

    /// The engine's own transfer would wait until the successor has all entries, which is just what may be impossible.
    fn give_way(&mut self, fault: Fault, successor: ReplicaId, now: Instant, out: &mut Vec<Action>) {
        let raft = &mut self.node.raft;
        let (from, term) = (raft.id, raft.term);
        raft.become_follower(term, raft::INVALID_ID);
        // Without its disk, a replica cannot ask for votes anyway.
        if fault != Fault::Disk {
            self.election.be_reluctant(now);
        }
        self.fitness = None;
        let message =
            Message { msg_type: MessageType::MsgTimeoutNow, from, to: successor, term, ..Message::default() };
        self.send(now, &message, out);
    }

    /// An error is the reason to set the log aside.
    fn on_agent_message(
        &mut self,
        now: Instant,
        message: ToReplica,
        out: &mut Vec<Action>,
    ) -> Result<(), &'static str> {
        match message {
            ToReplica::Discard => {}
            ToReplica::Found(list) => self.found(list, now),
            ToReplica::Hosts(hosts) => self.on_hosts(hosts),
            ToReplica::HostChanges(changes) => {
                for change in changes {
                    self.on_host_change(change);
                }
            }
            ToReplica::Maintenance(names) => {
                let before = std::mem::replace(&mut self.maintenance, names.into_iter().collect());
                if let Some(reconfiguration) = &mut self.reconfiguration {
                    before.difference(&self.maintenance).for_each(|host| reconfiguration.on_return(host));
                }
            }
            ToReplica::Packet { from, bytes } => self.on_packet(now, from, &bytes, out)?,
            ToReplica::Asks { from, asks } => self.on_asks(now, from, asks, out),
            ToReplica::HostReport { from, report } => {
                self.reconfigure(now, out, |reconfiguration, view| {
                    reconfiguration.on_report(&from, report, view)
                });
            }
            ToReplica::Request { from, number, version, request } => {
                self.on_request(now, from, Numbered { number, version, body: request }, out);
            }
        }
        Ok(())
    }

    fn on_hosts(&mut self, hosts: Vec<Host>) {
        let hosts = hosts.into_iter().map(|host| (host.name.clone(), host)).collect();
        let before = std::mem::replace(&mut self.hosts, hosts);
        let has_returned =
            |host: &&Host| host.is_alive && !before.get(&host.name).is_some_and(|old| old.is_alive);
        if let Some(reconfiguration) = self.reconfiguration.as_mut().filter(|_| !before.is_empty()) {
            self.hosts.values().filter(has_returned).for_each(|host| reconfiguration.on_return(&host.name));
        }
    }

    fn on_host_change(&mut self, HostChange { name, host, in_maintenance }: HostChange) {
        let is_alive = host.as_ref().is_some_and(|host| host.is_alive);
        let before = match host {
            Some(host) => self.hosts.insert(name.clone(), host),
            None => self.hosts.remove(&name),
        };

        let mut has_returned = is_alive && !before.is_some_and(|old| old.is_alive);
        if in_maintenance {
            self.maintenance.insert(name.clone());
        } else {
            has_returned |= self.maintenance.remove(&name);
        }
        if let Some(reconfiguration) = self.reconfiguration.as_mut().filter(|_| has_returned) {
            reconfiguration.on_return(&name);
        }
    }

    /// Begins a new log, with this replica as its only voter.
    fn found(&mut self, list: VoterList, now: Instant) {
        // The agent repeats this message, and a second beginning would undo what the log has committed since.
        let is_outdated = self.list().is_some() && self.header.log >= list.version.log;
        if is_outdated || !is_usable(&list) || list.version.index == 0 {
            return;
        }
        // An entry may have been acknowledged without this replica's knowledge.
        let mut old = std::mem::take(self.node.mut_store());
        old.apply(u64::MAX);
        self.begin_log(list, old.state, now);
    }

    fn begin_log(&mut self, list: VoterList, earlier: Option<State>, now: Instant) {
        self.header.log = list.version.log;
        let mut log = Log::default();
        log.install(State::first(list, earlier));
        self.node = engine(self.header.id, log);
        self.service.on_replaced();
        self.transfers = Transfers::default();
        self.writes.restart();
        self.election = ElectionTimer::new(0, now);
        self.relay = Relay::default();
        self.comparison = Comparison::default();
        self.reported = None;
        self.reconfiguration = None;
        self.fitness = None;
        self.observer = None;
    }

    fn on_written(&mut self, now: Instant, out: &mut Vec<Action>) {
        let Some(batch) = self.writes.on_written(now) else { return };
        if self.reported.is_none() && batch.has_written_whole_file() {
            self.start(out);
        }
        self.release(now, batch, out);
    }

    /// The header is on the disk, so the agent and the other replicas may learn of it.
    fn start(&mut self, out: &mut Vec<Action>) {
        let status = self.status();
        self.reported = Some(status);
        out.push(Action::ToAgent(ToAgent::Status(status)));
        self.publish(out);
        if self.is_only_voter() && !self.has_lost_other_voters() {
            self.node.campaign().expect("a voter can campaign");
        }
    }

    /// Lets the leader decide about the voters, if this replica is the leader, and carries out its decision.
    fn reconfigure(
        &mut self,
        now: Instant,
        out: &mut Vec<Action>,
        decide: impl FnOnce(&mut Reconfiguration, &mut View<'_>) -> Option<Decision>,
    ) {
        let raft = &self.node.raft;
        let leads = raft.state == StateRole::Leader;
        self.reconfiguration.take_if(|reconfiguration| !leads || reconfiguration.term() != raft.term);
        let Some(state) = raft.store().state.as_ref().filter(|_| leads) else { return };
        let mut view = View {
            now,
            own: self.header.id,
            list: &state.list,
            hosts: &self.hosts,
            maintenance: &self.maintenance,
            log_version: raft.store().last_version(),
            matched: raft.prs().iter().map(|(id, progress)| (*id, progress.matched)).collect(),
            copied_at: self.transfers.progress().collect(),
            // A new leader knows the newest list only once it has applied an entry of its own term.
            is_settled: state.term == raft.term && !raft.has_pending_conf(),
            outputs: Vec::new(),
        };
        let reconfiguration = self.reconfiguration.get_or_insert_with(|| Reconfiguration::new(raft.term));
        reconfiguration.follow(&view);
        let decision = decide(reconfiguration, &mut view);
        out.extend(view.outputs.into_iter().map(Action::ToAgent));
        match decision {
            Some(Decision::Propose(list)) if view.is_settled && list.is_valid() => {
                // Only then does every quorum of the old voters overlap every quorum of the new ones.
                assert!(view.list.changed_roles(&list).len() <= 1, "the log's members change one at a time");
                let command = encode(&Command::Configure(list.into()));
                // The engine drops a proposal during a transfer. The next leader decides anew.
                let _ = self.node.propose_conf_change(command, ConfChange::default());
            }
            Some(Decision::Transfer(id)) => self.node.transfer_leader(id),
            Some(Decision::Propose(_)) | None => {}
        }
    }
}

/// What a replica finds on its disk.
enum Found {
    Usable(Header, Box<Log>),
    /// A log that must not be used, for this reason.
    ToSetAside(&'static str),
    Unowned(Box<Unowned>),
    Nothing,
}

/// An error is a message for the operator.
fn inspect(open: &Open, file: Option<&[u8]>) -> Result<Found, String> {
    let (header, log) = match file.map(file::read) {
        Some(Ok(contents)) => contents,
        Some(Err(Unreadable::Format(format))) => {
            return Err(format!("the log has format {format}, which needs a later release"));
        }
        Some(Err(Unreadable::Damaged)) => return Ok(Found::ToSetAside("it is damaged")),
        None => return Ok(Found::Nothing),
    };
    let is_own = header.owner == open.name && Some(header.id) == open.id;
    Ok(match open.log.filter(|known| known.excludes(header.log)) {
        None if is_own => Found::Usable(header, log.into()),
        // An empty log is not worth keeping.
        _ if log.state.is_none() => Found::Nothing,
        Some(known) if is_own && known.store == header.log.store => {
            Found::ToSetAside("the cluster was recovered without it")
        }
        _ if is_own => Found::ToSetAside("it belongs to another store"),
        _ => Found::Unowned(Unowned::new(header, log).into()),
    })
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
