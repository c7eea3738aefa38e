//! Answers the questions of agents. What it cannot take is dropped, because they ask again.
//!
//! Invariant: a consistent read or a renewal is answered only after a quorum has confirmed, since its arrival, that this replica
//! leads. No clock is involved.

use super::Ticket;
use super::outbox::Outbox;
use super::timers::Timers;
use super::watchers::Watchers;
use crate::log::Log;
use crate::state::{Applied, Command, State};
use crate::voters::Hosts;
use raft::eraftpb::{Entry, Message, MessageType};
use raft::{RawNode, ReadState, StateRole};
use std::collections::BTreeMap;
use villein_core::internal::store::kv::{Answer, Ask, Asks, Found, Query};
use villein_core::internal::store::{ToAgent, encode};
use villein_core::text::Text;
use villein_core::time::Instant;

/// Weight of the writes that are not applied yet, and of the questions that wait for the next confirmation.
const BACKLOG: usize = 16 << 20;

#[derive(Debug, Default)]
pub(crate) struct Service {
    leader: Option<Leader>,
    watchers: Watchers,
    outbox: Outbox,
    /// Counts the confirmations. The engine must not see a number twice.
    rounds: u64,
}

/// What lasts for one term.
#[derive(Debug, Default)]
struct Leader {
    term: u64,
    timers: Timers,
    /// The host and the weight of each write that is not applied yet, and their total.
    proposed: BTreeMap<Ticket, (Text, usize)>,
    proposed_weight: usize,
    confirming: Round,
    next: Round,
}

/// The questions that share one confirmation.
#[derive(Debug, Default)]
struct Round {
    asks: BTreeMap<Ticket, (Text, Ask)>,
    weight: usize,
    /// Set once it is confirmed: the entry that their answers must reflect.
    index: Option<u64>,
}

impl Service {
    pub(crate) fn set_page_size(&mut self, bytes: usize) {
        self.outbox.page_bytes = bytes;
    }

    pub(crate) fn on_asks(
        &mut self,
        host: &Text,
        Asks { run, asks }: Asks,
        node: &mut RawNode<Log>,
        now: Instant,
    ) {
        if node.store().state.is_none() {
            return;
        }
        // A lock that is requested after its delay must follow the end of that delay in the log.
        self.advance(node, now);
        if asks.is_empty() || self.leader.is_none() {
            self.outbox.to(host, run);
        }
        let mut writes = Vec::new();
        for (number, ask) in asks.into_iter().filter(|(_, ask)| ask.check().is_ok()) {
            let (ticket, weight) = ((run, number), ask.weight());
            match (ask, &mut self.leader) {
                (Ask::Write(write), Some(leader)) => {
                    if leader.proposed_weight < BACKLOG
                        && !leader.proposed.contains_key(&ticket)
                        && takes_entries(node)
                    {
                        writes.push(Command::Write(ticket, write));
                        leader.proposed.insert(ticket, (host.clone(), weight));
                        leader.proposed_weight += weight;
                    }
                }
                (ask, Some(Leader { next, .. })) if ask.needs_leader() || matches!(ask, Ask::Ping(_)) => {
                    if next.weight < BACKLOG && next.asks.insert(ticket, (host.clone(), ask)).is_none() {
                        next.weight += weight;
                    }
                }
                (ask, _) if ask.needs_leader() => {}
                (ask, _) => self.serve(host, ticket, ask, node.store(), now),
            }
        }
        propose(node, writes);
    }

    fn serve(&mut self, host: &Text, ticket: Ticket, ask: Ask, log: &Log, now: Instant) {
        let Some(State { data, index: applied, .. }) = &log.state else { return };
        let query = match ask {
            Ask::Read(read) => read.query,
            Ask::Renew(id) if self.leader.as_mut().is_some_and(|leader| leader.timers.renew(id, now)) => {
                Query::Session(id)
            }
            // Whether that session has ended is open until the entry is committed.
            Ask::Renew(_) | Ask::Write(_) => return,
            Ask::More { applied, offset } => return self.outbox.page(host, ticket, (applied, offset), now),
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
        let index = if let Query::Transaction(_) = query { *applied } else { data.index(&query.scope()) };
        self.outbox.finish(
            host,
            ticket,
            data.read(&query).map(|items| Found { index, applied: *applied, items }),
            now,
        );
    }

    pub(crate) fn on_confirmed(&mut self, state: &ReadState) {
        if let Some(leader) = self.leader.as_mut().filter(|_| state.request_ctx == self.rounds.to_le_bytes())
        {
            leader.confirming.index = Some(state.index);
        }
    }

    pub(crate) fn on_applied(&mut self, index: u64, Applied { write, changed }: Applied, now: Instant) {
        for (host, ticket) in changed.iter().flat_map(|scope| self.watchers.on_change(scope)) {
            self.outbox.answer(&host, ticket, Answer::Changed(index));
        }
        if let Some((leader, (ticket, result))) = self.leader.as_mut().zip(write)
            && let Some((host, weight)) = leader.proposed.remove(&ticket)
        {
            leader.proposed_weight -= weight;
            self.outbox.finish(&host, ticket, result, now);
        }
    }

    /// A snapshot or a new log has replaced the state.
    pub(crate) fn on_replaced(&mut self) {
        (self.leader, self.watchers) = (None, Watchers::default());
    }

    pub(crate) fn on_stall(&mut self) {
        if let Some(leader) = &mut self.leader {
            leader.timers.renew_all();
        }
    }

    pub(crate) fn on_tick(&mut self, node: &mut RawNode<Log>, hosts: &Hosts, now: Instant) {
        self.watchers.expire(now);
        self.outbox.expire(now);
        if let Some((leader, state)) = self.leader.as_mut().zip(node.store().state.as_ref())
            && takes_entries(node)
        {
            let ended = leader.timers.ended_sessions(&state.data, hosts, now);
            propose(node, ended);
        }
    }

    /// Follows the engine, and may give it more to do.
    pub(crate) fn advance(&mut self, node: &mut RawNode<Log>, now: Instant) {
        let term = node.raft.term;
        // A new leader knows all committed entries only once it has applied one of its own term.
        let state = node
            .store()
            .state
            .as_ref()
            .filter(|state| state.term == term && node.raft.state == StateRole::Leader);
        self.leader.take_if(|leader| state.is_none() || leader.term != term);
        let Some(state) = state else { return };
        let leader = self.leader.get_or_insert_with(|| Leader { term, ..Leader::default() });
        let is_confirmed = leader.confirming.index.is_some_and(|index| index <= state.index);
        let confirmed = if is_confirmed { std::mem::take(&mut leader.confirming) } else { Round::default() };
        if takes_entries(node) {
            let ended = leader.timers.ended_delays(&state.data, now);
            propose(node, ended);
        }
        if leader.confirming.asks.is_empty() && !leader.next.asks.is_empty() {
            leader.confirming = std::mem::take(&mut leader.next);
            self.rounds += 1;
            node.read_index(self.rounds.to_le_bytes().to_vec());
        }
        for (ticket, (host, ask)) in confirmed.asks {
            self.serve(&host, ticket, ask, node.store(), now);
        }
    }

    pub(crate) fn take_answers(&mut self, applied: u64) -> impl Iterator<Item = ToAgent> + use<> {
        self.outbox.take(self.leader.as_ref().map(|leader| leader.term), applied)
    }
}

fn takes_entries(node: &RawNode<Log>) -> bool {
    node.raft.state == StateRole::Leader && node.raft.lead_transferee.is_none()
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
