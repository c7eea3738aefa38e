//! Leases: a name that one host holds at a time, or a stated number of hosts, because a majority of voters granted it.
//!
//! [`Leases`] is a state machine with the same interface as the node, and stands beside it. Each agent has one: it asks
//! for leases, and votes if its host is one of the voters. There is no leader and no log. A voter grants a place for a
//! time, and nobody else the same place in that time; a host holds a lease while a majority of the voters is bound to
//! it. `docs/protocol/leases.md` says what this promises and what it depends on.
//!
//! The driver gives a clock that also runs while the machine sleeps (`CLOCK_BOOTTIME`), read **after** what it gives has
//! happened: after a message has arrived, after a command has been given. It starts nothing under a lease without a look
//! at the clock, and sees to it that everything has stopped at the end that [`Event::Held`] names, even if this machine
//! is not asked any more.

mod durable;
mod lists;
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

use crate::limits;
use crate::rng::Rng;
use crate::text::Text;
use crate::time::{Duration, Instant};
use lists::VoterLists;
use name::ProposerId;
use proposer::{Cx, Output, Proposer};
use std::collections::BTreeMap;
use voter::Voter;

pub use memory::Past;
pub use message::{Answer, Ask, Letter, Message, Reply, Request, Roll};
pub use terms::{TIMES, Terms, TermsError};
pub use voter::Known;
pub use want::{Event, Grip, Receipt, Want, WantId, Why};

/// A set of voters, with one bit for each place. A joint list has up to fourteen.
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
        /// The wish.
        want: Want,
    },
    /// A lease that an earlier life of this agent got goes on: something is still done under it.
    Resume {
        /// A number that was never used before.
        id: WantId,
        /// The wish.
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
    /// Nothing is done any more under a lease that an earlier life of this agent held.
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
    voter: Option<Voter>,
    proposer: Proposer,
    lists: VoterLists,
    /// Since when each voter has not answered, if it was asked.
    silent: [Option<Instant>; VOTERS_MAX],
    /// Identifies the time for which this machine has been running.
    boot: Text,
    /// The numbers on the disk at the start, for a host that becomes a voter later.
    past: Past<'static>,
    /// End of this host's grants under earlier managed lists.
    earlier_until: Instant,
}

impl Leases {
    /// A machine that has just started, with what its earlier lives have left: a [`Past`], or only its `bound`.
    pub fn new<'a>(terms: Terms, seed: [u8; 32], past: impl Into<Past<'a>>, now: Instant) -> Leases {
        let past = &past.into();
        let voter = terms.own_index.map(|_| Voter::new(&terms, past, now));
        let boot = past.boot.into();
        let (proposer, lists) = (
            Proposer::new(Rng::new(seed), past.floor()),
            VoterLists::new(now, &terms, past.list_memory(&terms, now)),
        );
        let past =
            Past { bound: past.bound, clock: past.clock, longest: past.longest, boot: &[], memory: &[] };
        Leases {
            now,
            voter,
            proposer,
            lists,
            silent: [None; VOTERS_MAX],
            boot,
            terms,
            past,
            earlier_until: now,
        }
    }

    /// Promises and grants of this host, for [`Past::memory`]; nothing if it is no voter and none of its grants runs. It
    /// answers nobody any more.
    pub fn memory(self) -> Option<Vec<u8>> {
        if self.voter.is_none() && !self.lists.has_earlier(self.now) {
            return None;
        }
        let votes = self.voter.map(Voter::into_votes);
        let granted = votes.as_ref().map_or(Instant::ORIGIN, |(_, votes)| votes.end());
        memory::write(&self.terms, &self.boot, self.lists.into_memory(self.now, granted), votes)
    }

    /// Handles an input, and appends the resulting actions in their order. No input makes it fail or panic.
    pub fn handle(&mut self, now: Instant, input: Input<'_>, out: &mut Vec<Action>) {
        self.now = self.now.max(now);
        let (mut output, mut answers) = (Output::default(), Vec::new());
        if let Some(voter) = &mut self.voter {
            voter.is_blocked = self.lists.blocks_grants(self.now);
        }
        // Leases that have run out are removed before the input is handled.
        self.tick(&mut output, &mut answers);
        let mut cx = Cx { now: self.now, terms: &self.terms, output: &mut output, rival: self.lists.rival() };
        match input {
            Input::Tick => {}
            Input::Joined(node) => {
                if self.terms.index_of(node).is_some() {
                    // The voter may have forgotten who waits.
                    self.proposer.end_rests(&cx);
                }
                if !self.terms.is_managed && (self.voter.is_some() || self.terms.index_of(node).is_some()) {
                    let roll = self.lists.announcement(self.now, &self.terms, self.longest(), true);
                    out.push(Action::Send { to: node.into(), bytes: Message::Tells(roll).encode() });
                }
            }
            Input::Left(node) => self.lists.forget(self.now, node),
            Input::Message { from, bytes } => self.on_message(from, bytes, &mut output, &mut answers, out),
            Input::Want { id, want } => self.proposer.want(id, want, &mut cx),
            Input::Resume { id, want, grip } => self.proposer.resume(id, want, grip, &mut cx),
            Input::Extend => self.proposer.extend(&mut cx),
            Input::GiveBack { id } => self.proposer.give_back(id, &mut cx),
            Input::Abandon { id } => self.proposer.abandon(id, &mut cx),
            Input::Ended(receipt) => match self.proposer.holder(&receipt) {
                Some(id) => self.proposer.give_back(id, &mut cx),
                None => self.proposer.release(receipt, &mut cx),
            },
            Input::Saved(bound) => {
                if let Some(voter) = &mut self.voter {
                    voter.on_saved(self.now, bound, &mut answers);
                }
            }
            Input::SavedTime(time) => {
                if let Some(voter) = &mut self.voter {
                    voter.longest.on_saved(self.now, time);
                }
            }
        }
        self.finish(output, answers, out);
    }

    /// Turns what the requester and the voter have decided into actions.
    fn finish(&mut self, mut output: Output, mut answers: Vec<(ProposerId, Answer)>, out: &mut Vec<Action>) {
        while self.deliver_locally(&mut output, &mut answers) {}
        if let Some(roll) = self.lists.tick(self.now, &self.terms, self.longest()) {
            let (bytes, own) = (Message::Tells(roll).encode(), &self.terms.own);
            if self.voter.is_some() {
                out.push(Action::Spread(bytes));
            } else {
                let send = |to: &Text| Action::Send { to: to.clone(), bytes: bytes.clone() };
                out.extend(self.terms.voters.iter().filter(|voter| *voter != own).map(send));
            }
        }
        if let Some(voter) = &mut self.voter {
            out.extend(voter.bound.take().map(Action::Save));
            out.extend(voter.longest.take().map(Action::SaveTime));
        }
        out.extend(output.events.into_iter().map(|(id, event)| Action::Event(id, event)));
        for (voter, _, ask) in &output.outgoing {
            if !matches!(ask.what, Request::Withdraw) {
                self.silent[*voter].get_or_insert(self.now);
            }
        }
        let asks = output
            .outgoing
            .into_iter()
            .map(|(voter, run, ask)| ((self.terms.voters[voter].clone(), run), ask));
        Leases::send(self.terms.fingerprint, asks, out);
        let mark = self
            .terms
            .own_index
            .map_or(self.terms.fingerprint, |own_index| self.terms.reply_fingerprints[own_index]);
        Leases::send(mark, answers.into_iter().map(|(to, answer)| ((to.node, to.run), answer)), out);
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

    /// Voters that have been asked and have not answered, each with the time since then.
    pub fn silent(&self) -> impl Iterator<Item = (&Text, Instant)> {
        self.terms.voters.iter().zip(self.silent).filter_map(|(voter, since)| Some((voter, since?)))
    }

    /// A voter of another list that counts too, because of which nobody gets a new lease.
    pub fn rival(&self) -> Option<&Text> {
        self.lists.rival()
    }

    /// Longest time of a grant of this voter.
    fn longest(&self) -> Duration {
        self.voter.as_ref().map_or(Duration::ZERO, Voter::longest)
    }

    /// Whether this node is a voter that has just started, and does not vote yet.
    pub fn abstains(&self, now: Instant) -> bool {
        self.voter.as_ref().is_some_and(|voter| voter.abstains(now))
    }

    fn tick(&mut self, output: &mut Output, answers: &mut Vec<(ProposerId, Answer)>) {
        if let Some(voter) = &mut self.voter {
            voter.tick(self.now, answers);
        }
        let rival = self.lists.rival();
        self.proposer.tick(&mut Cx { now: self.now, terms: &self.terms, output, rival });
    }

    fn on_message(
        &mut self,
        from: &[u8],
        bytes: &[u8],
        output: &mut Output,
        answers: &mut Vec<(ProposerId, Answer)>,
        out: &mut Vec<Action>,
    ) {
        match (Message::decode(bytes), &mut self.voter) {
            (Some(Message::Asks(Letter { list, life: run, words })), voter) => {
                if list == self.terms.fingerprint {
                    self.lists.on_shared(self.now);
                    self.lists.forget(self.now, from);
                }
                let party = ProposerId { node: from.into(), run };
                // A guard may hold a release that was sealed under an earlier generation.
                let is_release = self.terms.is_managed
                    && words.iter().all(|ask| matches!(ask.what, Request::Release { .. }));
                match voter {
                    Some(voter)
                        if list == self.terms.fingerprint && self.terms.own_index.is_some() || is_release =>
                    {
                        for ask in words {
                            voter.on_request(self.now, &party, ask, answers);
                        }
                    }
                    // The other agent learns from the fingerprint why it gets no vote.
                    _ => {
                        let letter = Letter { list: self.terms.fingerprint, life: run, words: Vec::new() };
                        out.push(Action::Send { to: party.node, bytes: Message::Answers(letter).encode() });
                    }
                }
            }
            (Some(Message::Answers(Letter { list, life: run, words })), _) => {
                let mut seats = self.terms.voters.iter().zip(&self.terms.reply_fingerprints);
                let own_index = seats.position(|(name, mark)| **name == *from && *mark == list);
                // A managed voter with another list is about to get this one, and is then asked again.
                let Some(voter) = own_index.or(self.terms.index_of(from).filter(|_| !self.terms.is_managed))
                else {
                    return;
                };
                self.silent[voter] = None;
                let rival = self.lists.rival();
                let mut cx = Cx { now: self.now, terms: &self.terms, output, rival };
                if own_index.is_some() {
                    for answer in words {
                        self.proposer.on_response(voter, run, answer, &mut cx);
                    }
                } else {
                    self.proposer.on_other_list(voter, &mut cx);
                }
            }
            (Some(Message::Tells(roll)), voter) if !self.terms.is_managed => {
                let (list, asks) = (roll.list, roll.asks);
                self.lists.on_announcement(self.now, from, roll, self.terms.fingerprint);
                if asks && self.terms.index_of(from).is_some_and(|voter| self.silent[voter].is_some()) {
                    // The voter has probably just started, and missed the last asks.
                    let rival = self.lists.rival();
                    self.proposer.repeat(&mut Cx { now: self.now, terms: &self.terms, output, rival });
                }
                if asks
                    && (voter.is_some() && list != self.terms.fingerprint || self.lists.has_earlier(self.now))
                {
                    let roll = self.lists.announcement(self.now, &self.terms, self.longest(), false);
                    out.push(Action::Send { to: from.into(), bytes: Message::Tells(roll).encode() });
                }
            }
            (None | Some(Message::Tells(_)), _) => {}
        }
    }

    /// Does what is due now, and carries what the asker and the voter of this node have to say to each other. Returns
    /// whether there was something.
    fn deliver_locally(&mut self, output: &mut Output, answers: &mut Vec<(ProposerId, Answer)>) -> bool {
        self.tick(output, answers);
        let Some((own, voter)) = self.terms.own_index.zip(self.voter.as_mut()) else {
            return false;
        };
        let asks: Vec<_> = output.outgoing.extract_if(.., |(voter, ..)| *voter == own).collect();
        for (_, run, ask) in asks {
            voter.on_request(self.now, &ProposerId { node: self.terms.own.clone(), run }, ask, answers);
        }
        let heard: Vec<_> = answers.extract_if(.., |(to, _)| to.node == self.terms.own).collect();
        let mut cx = Cx { now: self.now, terms: &self.terms, output, rival: self.lists.rival() };
        let has_heard = !heard.is_empty();
        for (party, answer) in heard {
            self.proposer.on_response(own, party.run, answer, &mut cx);
        }
        has_heard
    }

    /// Sends words, those for the same life of the same agent together.
    fn send<W: message::Entry>(
        list: u64,
        words: impl Iterator<Item = ((Text, u64), W)>,
        out: &mut Vec<Action>,
    ) {
        let mut letters = BTreeMap::<(Text, u64), Vec<W>>::new();
        words.for_each(|(to, word)| letters.entry(to).or_default().push(word));
        for ((to, run), words) in letters {
            let packets = message::packets(list, run, words);
            out.extend(packets.into_iter().map(|bytes| Action::Send { to: to.clone(), bytes }));
        }
    }
}
