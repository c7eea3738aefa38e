//! Leases: a name that one host holds at a time, or a stated number of hosts, because a quorum of voters granted it.
//!
//! [`Leases`] is a state machine with the same interface as the node, and stands beside it. Each agent has one: it proposes
//! leases, and votes if its host is one of the voters. The protocol is a variant of `PaxosLease`, without a leader or a log.
//! A voter grants a slot for a time, and nobody else the same slot in that time; a host holds a lease while a quorum is
//! bound to it. `docs/protocol/leases.md` says what this guarantees and what it depends on.
//!
//! Released names differ from the usual terms: an [`Ask`] is a request, an [`Answer`] a response, a [`Letter`] a batch of
//! either, and a [`Roll`] the announcement of a voter list. `number` is the fencing token, `place` a slot, `of` the number
//! of slots, `life` the run ID, and `list` a fingerprint.
//!
//! The driver gives a clock that also runs while the machine sleeps (`CLOCK_BOOTTIME`), read **after** what it gives has
//! happened: after a message has arrived, after a command has been given. It starts nothing under a lease without a look
//! at the clock, and sees to it that everything has stopped at the end that [`Event::Held`] names, even if this machine
//! is not asked any more.

pub(crate) mod blank;
mod durable;
pub(crate) mod inspect;
pub(crate) mod lists;
pub(crate) mod managed;
mod memory;
mod message;
mod name;
mod proposer;
mod request;
mod terms;
mod voter;
mod want;

#[cfg(test)]
mod tests;

pub use self::blank::{blank_wait, expect_stop_time};
pub use self::inspect::{grant_end, grants_free_slots};
pub use self::lists::set_time_of_day;
use crate::limits;
use crate::rng::Rng;
use crate::text::Text;
use crate::time::{Duration, Instant};
use lists::VoterLists;
use name::ProposerId;
use proposer::{Cx, Outgoing, Output, Proposer};
use std::collections::BTreeMap;
use voter::{Response, Voter};

pub use memory::Past;
pub use message::{Answer, Ask, Letter, Message, Reply, Request, Roll};
pub use terms::{TIMES, Terms, TermsError};
pub use voter::Known;
pub use want::{Event, Grip, Receipt, Want, WantId, Why};

/// A set of voters, with one bit for each index in the list. A joint list has up to fourteen.
type VoterSet = u16;
const VOTERS_MAX: usize = 2 * limits::LEASE_VOTERS;

/// Event that the driver reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input<'a> {
    /// The deadline has probably been reached.
    Tick,
    /// A message arrived.
    Message {
        /// Name of the agent that sent it.
        from: &'a [u8],
        /// The message, as [`Action::Send`] had it.
        bytes: &'a [u8],
    },
    /// A lease is wanted from now on.
    Want {
        /// A number that was never used before.
        id: WantId,
        /// The request.
        want: Want,
    },
    /// A lease that an earlier run of this agent got goes on: something is still done under it.
    Resume {
        /// A number that was never used before.
        id: WantId,
        /// The request.
        want: Want,
        /// The lease.
        grip: Grip,
    },
    /// Ask for more time for all leases now, because this agent may end soon.
    Extend,
    /// Nothing is done under this lease any more, and it is not wanted any more.
    GiveBack {
        /// The number that it was wanted with.
        id: WantId,
    },
    /// Nobody can tell any more whether something is done under this lease: it is not extended, and runs out.
    Abandon {
        /// The number that it was wanted with.
        id: WantId,
    },
    /// This member has come to the cluster, or has come back.
    Joined(&'a [u8]),
    /// This member has left the cluster.
    Left(&'a [u8]),
    /// Nothing is done any more under a lease that an earlier run of this agent held.
    Ended(Receipt),
    /// This bound is on the disk now. If it could not be written, the driver tells the last one that was.
    Saved(u64),
    /// The same for the longest time of a grant.
    SavedTime(Duration),
}

/// Task for the driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send a message to an agent, at once and not by gossip.
    Send {
        /// Name of the agent.
        to: Text,
        /// The message, at most 1,300 bytes.
        bytes: Vec<u8>,
    },
    /// Send a message to all other members, before half of the lease time is over.
    Spread(Vec<u8>),
    /// Keep this bound on the disk, and say so with [`Input::Saved`]. It goes into [`Leases::new`] at the next start.
    Save(u64),
    /// Keep the longest time of a grant on the disk, and say so with [`Input::SavedTime`]. It goes there too.
    SaveTime(Duration),
    /// Something has become of a lease.
    Event(WantId, Event),
}

/// The state machine. Equal arguments and equal inputs make equal actions.
#[derive(Clone, Debug)]
pub struct Leases {
    terms: Terms,
    now: Instant,
    /// Microseconds since 1970, as the driver last reported them.
    time_of_day: u64,
    voter: Option<Voter>,
    proposer: Proposer,
    lists: VoterLists,
    /// For each voter, the time of the first request since its last response.
    silent: [Option<Instant>; VOTERS_MAX],
    /// Identifies the time for which this machine has been running.
    boot: Text,
    /// The numbers on the disk at the start, for a host that becomes a voter later.
    past: Past<'static>,
    /// End of this host's grants under earlier managed lists.
    earlier_until: Instant,
}

/// What the proposer and the voter have decided during one input.
#[derive(Debug, Default)]
struct Outbox {
    proposer: Output,
    responses: Vec<Response>,
}

/// Entries with the same destination share packets.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Destination {
    node: Text,
    /// The proposer's run, in both directions.
    run: u64,
}

impl Leases {
    /// A machine that has just started, with what its earlier runs have left.
    pub fn new(terms: Terms, seed: [u8; 32], past: Past<'_>, now: Instant) -> Leases {
        Leases {
            now,
            time_of_day: past.clock,
            voter: terms.own_index.is_some().then(|| Voter::new(&terms, &past, now)),
            proposer: Proposer::new(Rng::new(seed), past.floor()),
            lists: VoterLists::new(now, &terms, past.list_memory(&terms, now)),
            silent: [None; VOTERS_MAX],
            boot: past.boot.into(),
            past: Past {
                bound: past.bound,
                clock: past.clock,
                longest: past.longest,
                boot: &[],
                memory: &[],
            },
            earlier_until: now,
            terms,
        }
    }

    /// Promises and grants of this host, for [`Past::memory`]; nothing if it is no voter and none of its grants is live. It
    /// consumes the machine, because a later grant would be missing from them.
    pub fn memory(mut self) -> Option<Vec<u8>> {
        if self.voter.is_none() && !self.lists.has_earlier(self.now) {
            return None;
        }
        debug_assert!(
            self.voter.as_ref().is_none_or(|voter| voter.votes().is_valid(self.now)),
            "the next run accepts the state that this one hands over"
        );
        let granted_until = self.voter.as_ref().map_or(Instant::ORIGIN, Voter::granted_until);
        // The next run finds a stored duration, so it would not know that this one was blank.
        self.lists.block_until(self.voter.as_ref().map_or(Instant::ORIGIN, Voter::forgotten_until));
        memory::write(&self.terms, &self.boot, self.lists.into_memory(self.now, granted_until), self.voter)
    }

    /// Handles an input, and appends the resulting actions in their order. No input makes it fail or panic.
    pub fn handle(&mut self, now: Instant, input: Input<'_>, out: &mut Vec<Action>) {
        self.now = self.now.max(now);
        let mut outbox = Outbox::default();
        if let Some(voter) = &mut self.voter {
            voter.is_blocked = self.lists.blocks_grants(self.now);
            // The ballots of another static list began at the time of day of some start, which may be later than this
            // voter's. A managed list brings its own floor.
            if !self.terms.is_managed && self.lists.take_end_of_conflict(self.now) {
                voter.skip_ballots(self.now, self.time_of_day);
            }
        }
        // Leases and grants expire before the input is handled, so that a late message cannot extend them.
        self.tick(&mut outbox);
        let (proposer, mut cx) = self.proposer(&mut outbox);
        match input {
            Input::Tick => {}
            Input::Joined(node) => self.on_joined(node, &mut outbox, out),
            Input::Left(node) => self.lists.forget(self.now, node),
            Input::Message { from, bytes } => match Message::decode(bytes) {
                Some(Message::Asks(batch)) => self.on_requests(from, batch, &mut outbox, out),
                Some(Message::Answers(batch)) => self.on_responses(from, batch, &mut outbox),
                Some(Message::Tells(announcement)) => {
                    self.on_announcement(from, announcement, &mut outbox, out);
                }
                None => {}
            },
            Input::Want { id, want } => proposer.want(id, want, &mut cx),
            Input::Resume { id, want, grip } => proposer.resume(id, want, grip, &mut cx),
            Input::Extend => proposer.extend(&mut cx),
            Input::GiveBack { id } => proposer.give_back(id, &mut cx),
            Input::Abandon { id } => proposer.abandon(id, &mut cx),
            Input::Ended(receipt) => match proposer.holder(&receipt) {
                Some(id) => proposer.give_back(id, &mut cx),
                None => proposer.release(receipt, &mut cx),
            },
            Input::Saved(bound) => {
                if let Some(voter) = &mut self.voter {
                    voter.on_saved(self.now, bound, &mut outbox.responses);
                }
            }
            Input::SavedTime(time) => {
                if let Some(voter) = &mut self.voter {
                    voter.on_duration_saved(self.now, time);
                }
            }
        }
        self.finish(outbox, out);
    }

    /// A message for all voters which says that this lease has ended. A guard that outlives this agent can send it.
    pub fn farewell(&mut self, receipt: &Receipt) -> Vec<u8> {
        let what = Request::Release { number: receipt.number };
        let ask = Ask { ballot: self.proposer.new_ballot(), ..Ask::new(&receipt.name, what) };
        Message::Asks(Letter { list: self.terms.fingerprint, life: receipt.life, words: vec![ask] }).encode()
    }

    /// Time at which [`Input::Tick`] is wanted next.
    pub fn deadline(&self) -> Instant {
        let voter = self.voter.as_ref().map_or(Instant::NEVER, Voter::due);
        voter.min(self.proposer.due(&self.terms)).min(self.lists.due())
    }

    /// The terms.
    pub fn terms(&self) -> &Terms {
        &self.terms
    }

    /// Knowledge of this node as a voter, by name; `None` if it is none.
    pub fn known(&self) -> Option<impl Iterator<Item = Known<'_>>> {
        self.terms.own_index.and(self.voter.as_ref()).map(Voter::known)
    }

    /// Voters that have been asked and have not responded, each with the time since then.
    pub fn silent(&self) -> impl Iterator<Item = (&Text, Instant)> {
        self.terms.voters.iter().zip(self.silent).filter_map(|(voter, since)| Some((voter, since?)))
    }

    /// A voter of another active list, because of which nobody gets a new lease.
    pub fn rival(&self) -> Option<&Text> {
        self.lists.rival()
    }

    /// Whether this node is a voter that has just started, and grants no new lease yet.
    pub fn abstains(&self, now: Instant) -> bool {
        self.voter.as_ref().is_some_and(|voter| now < voter.grants_from())
    }

    /// Longest grant duration of this voter.
    fn longest(&self) -> Duration {
        self.voter.as_ref().map_or(Duration::ZERO, Voter::longest)
    }

    /// The grant duration in this host's announcements.
    fn announced_duration(&self) -> Duration {
        self.voter.as_ref().map_or(Duration::ZERO, Voter::announced_duration)
    }

    /// Records a message from another host of the own list.
    fn on_contact(&mut self) {
        if let Some(voter) = &mut self.voter {
            voter.on_contact(self.now);
        }
    }

    /// The proposer, and the context that its methods take.
    fn proposer<'a>(&'a mut self, outbox: &'a mut Outbox) -> (&'a mut Proposer, Cx<'a>) {
        let rival = self.lists.rival();
        (&mut self.proposer, Cx { now: self.now, terms: &self.terms, output: &mut outbox.proposer, rival })
    }

    fn tick(&mut self, outbox: &mut Outbox) {
        if let Some(voter) = &mut self.voter {
            voter.tick(self.now, &mut outbox.responses);
        }
        let (proposer, mut cx) = self.proposer(outbox);
        proposer.tick(&mut cx);
    }

    fn on_joined(&mut self, node: &[u8], outbox: &mut Outbox, out: &mut Vec<Action>) {
        let is_voter = self.terms.index_of(node).is_some();
        if is_voter {
            // The voter may have forgotten who waits.
            let (proposer, cx) = self.proposer(outbox);
            proposer.end_rests(&cx);
        }
        let either_votes = is_voter || self.voter.is_some();
        // A host that got its own announcement would take it for that of another host with its list.
        if either_votes && !self.terms.is_managed && *self.terms.own != *node {
            let announcement =
                self.lists.announcement(self.now, &self.terms, self.announced_duration(), true);
            out.push(Action::Send { to: node.into(), bytes: Message::Tells(announcement).encode() });
        }
    }

    fn on_requests(&mut self, from: &[u8], batch: Letter<Ask>, outbox: &mut Outbox, out: &mut Vec<Action>) {
        let Letter { list: fingerprint, life: run, words: requests } = batch;
        let is_same_list = fingerprint == self.terms.fingerprint;
        if is_same_list {
            self.on_contact();
            self.lists.activate(self.now);
            self.lists.forget(self.now, from);
        }
        // A vote must count only towards the quorums of the voter's own list.
        let may_vote = is_same_list && self.terms.own_index.is_some();
        // A release is safe under any list, and a guard may hold one that was sealed under an earlier generation.
        let is_release = |ask: &Ask| matches!(ask.what, Request::Release { .. });
        let may_release = self.terms.is_managed && requests.iter().all(is_release);
        let proposer = ProposerId { node: from.into(), run };
        match &mut self.voter {
            Some(voter) if may_vote || may_release => {
                for ask in requests {
                    voter.on_request(self.now, &proposer, ask, &mut outbox.responses);
                }
            }
            // The other agent learns from the fingerprint why it gets no vote.
            _ => {
                let empty = Letter { list: self.terms.fingerprint, life: run, words: Vec::new() };
                out.push(Action::Send { to: proposer.node, bytes: Message::Answers(empty).encode() });
            }
        }
    }

    fn on_responses(&mut self, from: &[u8], batch: Letter<Answer>, outbox: &mut Outbox) {
        let Letter { list: fingerprint, life: run, words: responses } = batch;
        if let Some(voter) = self.terms.index_of_responder(from, fingerprint) {
            self.on_contact();
            self.silent[voter] = None;
            let (proposer, mut cx) = self.proposer(outbox);
            for answer in responses {
                proposer.on_response(voter, run, answer, &mut cx);
            }
            return;
        }
        if self.terms.is_managed {
            // A managed voter with another list is about to get this one, and is then asked again.
            return;
        }
        if let Some(voter) = self.terms.index_of(from) {
            self.silent[voter] = None;
            let (proposer, mut cx) = self.proposer(outbox);
            proposer.on_other_list(voter, &mut cx);
        }
    }

    fn on_announcement(
        &mut self,
        from: &[u8],
        announcement: Roll,
        outbox: &mut Outbox,
        out: &mut Vec<Action>,
    ) {
        if self.terms.is_managed {
            return;
        }
        let is_other_list = announcement.list != self.terms.fingerprint;
        let wants_reply = announcement.asks;
        let their_duration = Duration::from_millis(announcement.longest);
        if !is_other_list && let Some(voter) = &mut self.voter {
            voter.on_contact(self.now);
            voter.hear(self.now, their_duration);
        }
        self.lists.on_announcement(self.now, from, announcement, self.terms.fingerprint);
        if !wants_reply {
            return;
        }
        let is_unresponsive_voter =
            self.terms.index_of(from).is_some_and(|voter| self.silent[voter].is_some());
        if is_unresponsive_voter {
            // The voter has probably just started, and missed the last requests.
            let (proposer, mut cx) = self.proposer(outbox);
            proposer.repeat(&mut cx);
        }
        // The sender must learn of all grants that its own quorums may not know.
        let votes_under_other_list = self.voter.is_some() && is_other_list;
        // A voter that announces shorter grants may have lost its files, and must learn how long to abstain.
        let may_be_blank = self.terms.index_of(from).is_some()
            && their_duration.as_millis() < self.announced_duration().as_millis();
        if votes_under_other_list || may_be_blank || self.lists.has_earlier(self.now) {
            let reply = self.lists.announcement(self.now, &self.terms, self.announced_duration(), false);
            out.push(Action::Send { to: from.into(), bytes: Message::Tells(reply).encode() });
        }
    }

    /// Turns what the proposer and the voter have decided into actions.
    fn finish(&mut self, mut outbox: Outbox, out: &mut Vec<Action>) {
        while self.deliver_locally(&mut outbox) {}
        self.announce(out);
        if let Some(voter) = &mut self.voter {
            if let Some(bound) = voter.bound.take() {
                out.push(Action::Save(bound));
            }
            if let Some(longest) = voter.longest.take() {
                out.push(Action::SaveTime(longest));
            }
        }
        let Output { outgoing, events } = outbox.proposer;
        out.extend(events.into_iter().map(|(id, event)| Action::Event(id, event)));
        let mut requests = BTreeMap::<Destination, Vec<Ask>>::new();
        for Outgoing { voter, run, ask } in outgoing {
            let expects_response = !matches!(ask.what, Request::Withdraw);
            if expects_response {
                self.silent[voter].get_or_insert(self.now);
            }
            let node = self.terms.voters[voter].clone();
            requests.entry(Destination { node, run }).or_default().push(ask);
        }
        send(self.terms.fingerprint, requests, out);
        let mut responses = BTreeMap::<Destination, Vec<Answer>>::new();
        for Response { to, answer } in outbox.responses {
            responses.entry(Destination { node: to.node, run: to.run }).or_default().push(answer);
        }
        send(self.terms.own_reply_fingerprint(), responses, out);
    }

    /// Announces the own list if that is due: a voter to all members, and any other host to the voters.
    fn announce(&mut self, out: &mut Vec<Action>) {
        let Some(announcement) = self.lists.tick(self.now, &self.terms, self.announced_duration()) else {
            return;
        };
        let bytes = Message::Tells(announcement).encode();
        if self.voter.is_some() {
            return out.push(Action::Spread(bytes));
        }
        for voter in self.terms.voters.iter().filter(|voter| **voter != self.terms.own) {
            out.push(Action::Send { to: voter.clone(), bytes: bytes.clone() });
        }
    }

    /// Does what is due now, and carries the messages between the proposer and the voter of this node. Returns whether the
    /// proposer got a response, which may have led to further requests.
    fn deliver_locally(&mut self, outbox: &mut Outbox) -> bool {
        self.tick(outbox);
        let Some(own_index) = self.terms.own_index else { return false };
        let Some(voter) = &mut self.voter else { return false };
        let own = &self.terms.own;
        let is_local = |request: &mut Outgoing| request.voter == own_index;
        for Outgoing { run, ask, .. } in outbox.proposer.outgoing.extract_if(.., is_local) {
            voter.on_request(self.now, &ProposerId { node: own.clone(), run }, ask, &mut outbox.responses);
        }
        let responses: Vec<Response> =
            outbox.responses.extract_if(.., |response| response.to.node == *own).collect();
        let has_responses = !responses.is_empty();
        let is_grant = |response: &Response| matches!(response.answer.what, Reply::Grant { .. });
        if self.terms.voters.len() == 1 && responses.iter().any(is_grant) {
            // No other host knows of this lease, so a list that adds voters must wait for it.
            self.lists.activate(self.now);
        }
        let (proposer, mut cx) = self.proposer(outbox);
        for Response { to, answer } in responses {
            proposer.on_response(own_index, to.run, answer, &mut cx);
        }
        has_responses
    }
}

/// Sends each batch in as few packets as hold it.
fn send<E: message::Entry>(fingerprint: u64, batches: BTreeMap<Destination, Vec<E>>, out: &mut Vec<Action>) {
    for (Destination { node, run }, entries) in batches {
        for bytes in message::packets(fingerprint, run, entries) {
            out.push(Action::Send { to: node.clone(), bytes });
        }
    }
}
