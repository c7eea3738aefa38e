//! Answers the questions of agents. What it cannot take is dropped, because they ask again.
//!
//! Invariant: a consistent read or a renewal is answered only after a quorum has confirmed, since its arrival, that this replica
//! leads. No clock is involved.

use std::collections::BTreeMap;

use super::Ticket;
use super::large_reads::{self, LargeReads, Waiting};
use super::outbox::Outbox;
use super::timers::Timers;
use super::watchers::Watchers;
use crate::log::Log;
use crate::state::{Applied, Command, State};
use crate::voters::Hosts;
use raft::eraftpb::{Entry, Message, MessageType};
use raft::{RawNode, ReadState, StateRole};
use villein_core::store::kv::{
    Answer, Answers, Ask, Asks, Error, Found, Limit, Query, ReplicaDetails, Write,
};
use villein_core::store::{LogVersion, encode};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// Weight of the writes that are not applied yet, and of the questions that wait for the next confirmation.
const BACKLOG: usize = 16 << 20;
/// Time for which one confirmation answers all pings. It only decides when a watch gives up, so it may be this old.
const CONFIRMED: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(crate) struct Service {
    leader: Option<Leader>,
    watchers: Watchers,
    outbox: Outbox,
    large_reads: LargeReads,
    upgrade_requests: Vec<UpgradeRequest>,
    /// Counts the confirmations. The engine must not see a number twice.
    rounds: u64,
}

/// An agent has a write that needs this version of the log.
#[derive(Debug)]
pub(crate) struct UpgradeRequest {
    host: Text,
    ticket: Ticket,
    pub(crate) version: LogVersion,
}

/// What lasts for one term.
#[derive(Debug, Default)]
struct Leader {
    term: u64,
    timers: Timers,
    /// The writes that are not applied yet, and their total weight.
    proposed: BTreeMap<Ticket, Proposal>,
    proposed_weight: usize,
    /// The round whose `ReadIndex` request is under way, and the questions that have arrived since it began.
    confirming: Round,
    next: Round,
    /// When the last round was confirmed.
    confirmed_at: Option<Instant>,
}

#[derive(Debug)]
struct Proposal {
    host: Text,
    weight: usize,
}

#[derive(Debug)]
struct Question {
    host: Text,
    ask: Ask,
}

/// The questions that share one confirmation.
#[derive(Debug, Default)]
struct Round {
    questions: BTreeMap<Ticket, Question>,
    weight: usize,
    /// Set once it is confirmed: the entry that their answers must reflect.
    read_index: Option<u64>,
}

impl UpgradeRequest {
    pub(crate) fn propose(&self, node: &mut RawNode<Log>) {
        if takes_entries(node) {
            propose(node, [Command::Upgrade(self.version)]);
        }
    }
}

impl Leader {
    /// Returns the command for a write, unless it is in the log already or must wait.
    fn admit(&mut self, host: &Text, ticket: Ticket, write: Write, weight: usize) -> Option<Command> {
        if self.proposed_weight >= BACKLOG || self.proposed.contains_key(&ticket) {
            return None;
        }
        self.proposed.insert(ticket, Proposal { host: host.clone(), weight });
        self.proposed_weight += weight;
        Some(Command::Write(ticket, write))
    }

    /// Returns the host that waits for a write which has been applied.
    fn settle(&mut self, ticket: Ticket) -> Option<Text> {
        let Proposal { host, weight } = self.proposed.remove(&ticket)?;
        self.proposed_weight -= weight;
        assert_eq!(
            self.proposed.is_empty(),
            self.proposed_weight == 0,
            "the backlog is that of the open writes"
        );
        Some(host)
    }

    /// The answer to a ping tells the agent that the store has a quorum.
    fn must_confirm(&self, ask: &Ask, now: Instant) -> bool {
        let is_confirmed = self.confirmed_at.is_some_and(|at| now.since(at) < CONFIRMED);
        ask.needs_leader() || matches!(ask, Ask::Ping(_)) && !is_confirmed
    }

    /// Takes the questions that a quorum has confirmed, once the state has all that was committed before.
    fn take_confirmed(&mut self, applied: u64) -> Round {
        let is_ready = self.confirming.read_index.is_some_and(|index| index <= applied);
        if is_ready { std::mem::take(&mut self.confirming) } else { Round::default() }
    }
}

impl Round {
    fn add(&mut self, ticket: Ticket, question: Question) {
        assert!(
            self.read_index.is_none(),
            "a confirmation counts only for the questions that came before it"
        );
        if self.weight >= BACKLOG {
            return;
        }
        let weight = question.ask.weight();
        if self.questions.insert(ticket, question).is_none() {
            self.weight += weight;
        }
    }
}

impl Service {
    pub(crate) fn set_page_size(&mut self, bytes: usize) {
        self.outbox.page_bytes = bytes;
    }

    pub(crate) fn on_asks(
        &mut self,
        host: &Text,
        Asks { run, asks, .. }: Asks,
        node: &mut RawNode<Log>,
        now: Instant,
    ) {
        if node.store().state.is_none() {
            return;
        }
        // A lock that is requested after its delay must follow the end of that delay in the log.
        self.advance(node, now);
        // Even an empty message tells the agent whether this replica leads.
        if asks.is_empty() || self.leader.is_none() {
            self.outbox.to(host, run);
        }
        let mut writes = Vec::new();
        for (number, ask) in asks.into_iter().filter(|(_, ask)| ask.check().is_ok()) {
            let ticket = Ticket { run, number };
            let weight = ask.weight();
            match (ask, &mut self.leader) {
                (Ask::Write(write), Some(leader)) => {
                    // A replica of an older release would take an entry beyond the log's version for damage.
                    if takes_entries(node) && write.change.log_version() <= node.store().version() {
                        writes.extend(leader.admit(host, ticket, write, weight));
                    }
                }
                (Ask::Upgrade(version), Some(_)) => {
                    self.upgrade_requests.push(UpgradeRequest { host: host.clone(), ticket, version });
                }
                (ask, Some(leader)) if leader.must_confirm(&ask, now) => {
                    // The client is alive, however long the confirmation takes.
                    if let Ask::Renew(id) = ask {
                        leader.timers.postpone(id, now);
                    }
                    leader.next.add(ticket, Question { host: host.clone(), ask });
                }
                (ask, _) if ask.needs_leader() => {}
                (ask, _) => self.serve(host, ticket, ask, node.store(), now),
            }
        }
        propose(node, writes);
    }

    /// Answers from the present state. A question that needs the leader has been confirmed.
    fn serve(&mut self, host: &Text, ticket: Ticket, ask: Ask, log: &Log, now: Instant) {
        let Some(state @ State { data, term, .. }) = &log.state else { return };
        let is_current_leader = self.leader.as_ref().is_some_and(|leader| leader.term == *term);
        assert!(
            is_current_leader || !ask.needs_leader(),
            "only a leader with all committed entries answers this"
        );
        let query = match ask {
            Ask::Read(_) if self.outbox.repeat(host, ticket, now) => return,
            Ask::Read(read) if data.is_heavier(&read.query, large_reads::LARGE) => {
                self.large_reads.add(Waiting { host: host.clone(), ticket, query: read.query, since: now });
                return self.serve_large_reads(state, now);
            }
            Ask::Read(read) => read.query,
            Ask::Renew(id) if self.leader.as_mut().is_some_and(|leader| leader.timers.renew(id, now)) => {
                Query::Session(id)
            }
            // Whether that session has ended is open until the entry is committed.
            Ask::Renew(_) | Ask::Write(_) | Ask::Upgrade(_) => return,
            Ask::More { applied, offset } => return self.outbox.page(host, ticket, applied, offset, now),
            Ask::Watch(scope) => {
                let index = data.index(&scope);
                self.watchers.add(host, ticket, scope, index, now);
                return self.outbox.answer(host, ticket, Answer::Watching(index));
            }
            Ask::Ping(listed) => {
                let missing = self.watchers.on_ping(ticket, &listed, now);
                return self.outbox.answer(
                    host,
                    ticket,
                    Answer::Pong { missing, has_quorum: self.leader.is_some() },
                );
            }
        };
        self.outbox.finish(host, ticket, look_up(state, &query), now);
    }

    /// A read that has waited sees a later state than the one that was confirmed, which is as consistent.
    fn serve_large_reads(&mut self, state: &State, now: Instant) {
        for Waiting { host, ticket, .. } in self.large_reads.take_overdue(now) {
            self.outbox.answer(&host, ticket, Answer::Refused(Error::Exceeds(Limit::Requests)));
        }
        while self.outbox.has_room()
            && let Some(Waiting { host, ticket, query, .. }) = self.large_reads.take_next()
        {
            let result = look_up(state, &query);
            self.large_reads.charge(result.as_ref().map_or(Found::HEAVIEST, Found::weight));
            self.outbox.finish(&host, ticket, result, now);
        }
    }

    /// A quorum has answered the heartbeat of a `ReadIndex` request.
    pub(crate) fn on_confirmed(&mut self, state: &ReadState) {
        // An earlier round's heartbeat was sent before these questions arrived.
        let is_current_round = state.request_ctx == self.rounds.to_le_bytes();
        if is_current_round && let Some(leader) = &mut self.leader {
            leader.confirming.read_index = Some(state.index);
        }
    }

    pub(crate) fn on_applied(&mut self, index: u64, Applied { write, changed }: Applied, now: Instant) {
        for (host, ticket) in changed.iter().flat_map(|scope| self.watchers.on_change(scope)) {
            self.outbox.answer(&host, ticket, Answer::Changed(index));
        }
        if let Some((ticket, result)) = write
            && let Some(host) = self.leader.as_mut().and_then(|leader| leader.settle(ticket))
        {
            self.outbox.finish(&host, ticket, result, now);
        }
    }

    /// A snapshot or a new log has replaced the state.
    pub(crate) fn on_replaced(&mut self) {
        self.leader = None;
        self.watchers = Watchers::default();
        self.large_reads = LargeReads::default();
    }

    pub(crate) fn on_stall(&mut self) {
        if let Some(leader) = &mut self.leader {
            leader.timers.renew_all();
        }
    }

    pub(crate) fn on_tick(&mut self, log: &Log, now: Instant) {
        self.watchers.expire(now);
        self.outbox.expire(now);
        self.large_reads.on_tick();
        if let Some(state) = &log.state {
            self.serve_large_reads(state, now);
        }
    }

    /// Proposes the end of the sessions whose time is over, if this replica leads.
    pub(crate) fn end_sessions(&mut self, node: &mut RawNode<Log>, hosts: &Hosts, now: Instant) {
        if let Some(leader) = &mut self.leader
            && let Some(state) = &node.store().state
            && takes_entries(node)
        {
            let ended = leader.timers.ended_sessions(&state.data, hosts, now);
            propose(node, ended);
        }
    }

    /// Follows the engine, and may give it more to do.
    pub(crate) fn advance(&mut self, node: &mut RawNode<Log>, now: Instant) {
        let term = node.raft.term;
        let leads = node.raft.state == StateRole::Leader;
        // A new leader knows all committed entries only once it has applied one of its own term.
        let Some(state) = node.store().state.as_ref().filter(|state| leads && state.term == term) else {
            self.leader = None;
            return;
        };
        self.leader.take_if(|leader| leader.term != term);
        let leader = self.leader.get_or_insert_with(|| Leader { term, ..Leader::default() });
        let confirmed = leader.take_confirmed(state.index);
        if !confirmed.questions.is_empty() {
            leader.confirmed_at = Some(now);
        }
        if takes_entries(node) {
            let ended = leader.timers.ended_delays(&state.data, now);
            propose(node, ended);
        }
        if leader.confirming.questions.is_empty() && !leader.next.questions.is_empty() {
            leader.confirming = std::mem::take(&mut leader.next);
            self.rounds += 1;
            node.read_index(self.rounds.to_le_bytes().to_vec());
        }
        for (ticket, Question { host, ask }) in confirmed.questions {
            self.serve(&host, ticket, ask, node.store(), now);
        }
    }

    pub(crate) fn take_upgrade_requests(&mut self) -> Vec<UpgradeRequest> {
        std::mem::take(&mut self.upgrade_requests)
    }

    pub(crate) fn acknowledge(&mut self, request: &UpgradeRequest) {
        self.outbox.to(&request.host, request.ticket.run);
    }

    pub(crate) fn refuse(&mut self, request: &UpgradeRequest) {
        self.outbox.answer(&request.host, request.ticket, Answer::Refused(Error::NotUpgraded));
    }

    /// The messages for agents, each with its host.
    pub(crate) fn take_answers(
        &mut self,
        applied: u64,
        details: ReplicaDetails,
    ) -> impl Iterator<Item = (Text, Answers)> + use<> {
        self.outbox.take(self.leads(), applied, details)
    }

    /// The term in which this replica serves as the leader.
    pub(crate) fn leads(&self) -> Option<u64> {
        self.leader.as_ref().map(|leader| leader.term)
    }
}

fn look_up(state: &State, query: &Query) -> Result<Found, Error> {
    let applied = state.index;
    let index = if let Query::Transaction(_) = query { applied } else { state.data.index(&query.scope()) };
    state.data.read(query).map(|items| Found { index, applied, items })
}

/// The engine drops proposals while it transfers the leadership.
fn takes_entries(node: &RawNode<Log>) -> bool {
    node.raft.state == StateRole::Leader && node.raft.lead_transferee.is_none()
}

/// Appends an entry that changes nothing, and that every release knows.
pub(crate) fn probe(node: &mut RawNode<Log>) {
    if takes_entries(node) {
        propose(node, [Command::Noop]);
    }
}

/// Makes one proposal of all commands, so that they share a message to each follower, and a sync there.
fn propose(node: &mut RawNode<Log>, commands: impl IntoIterator<Item = Command>) {
    let entry = |command| Entry { context: encode(&command).into(), ..Entry::default() };
    let entries = commands.into_iter().map(entry).collect();
    let message =
        Message { msg_type: MessageType::MsgPropose, from: node.raft.id, entries, ..Message::default() };
    if !message.entries.is_empty() {
        node.raft.step(message).expect("a leader takes entries, except during a transfer");
    }
}
