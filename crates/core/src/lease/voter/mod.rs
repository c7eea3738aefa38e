//! A voter, which Paxos calls an acceptor: its state, its start, and what expires. `requests.rs` has its responses.
//!
//! The invariant on which everything rests: while a grant is live, nobody else gets its slot, whatever the ballot. Under a
//! managed list, a grant also ends when a later lease is renewed.
//!
//! Ballots and promises order the leases, so that fencing tokens rise. The queue decides who gets a free slot. Hosts far
//! back in it rest until something changes, so that a voter's load follows the leases and not the number of hosts.
//!
//! A voter stores two numbers: a bound above all ballots that it accepted, and the longest grant duration. After a start it
//! abstains until everything that it may have granted has expired, unless the last run has handed its state over. Without
//! a stored duration it is [`Blank`], and must find out how long that is.

mod requests;

use std::collections::BTreeMap;

use super::Terms;
use super::blank::Blank;
use super::durable::{Durability, Durable, WRITE_RETRY};
use super::memory::Past;
use super::message::{Answer, Ask, Reply};
use super::name::{Grant, LeaseState, ProposerId, TURN};
use crate::limits;
use crate::text::Text;
use crate::time::{Duration, Instant};
use serde::{Deserialize, Serialize};

/// Knowledge of a voter about a lease, for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Known<'a> {
    /// Name of the lease.
    pub name: &'a Text,
    /// Holders, each with its fencing token and the time of its first grant on this voter's clock.
    pub holders: Vec<(&'a Text, u64, Instant)>,
    /// Hosts that wait, the next one first.
    pub waiting: Vec<&'a Text>,
}

/// All that a voter has promised and granted.
#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(super) struct Votes {
    abstains_until: Instant,
    /// Lowest ballot that is accepted for a name that the voter does not know.
    floor: u64,
    /// No higher ballot was accepted, in this run or an earlier one.
    highest_ballot: u64,
    leases: BTreeMap<Text, LeaseState>,
}

/// The voter of this node.
#[derive(Clone, Debug, Hash)]
pub(super) struct Voter {
    votes: Votes,
    timeouts: Timeouts,
    /// Only ballots below the stored bound are accepted. The next run begins at the bound, so it keeps all promises of this
    /// one without knowing them.
    pub(super) bound: Durable<u64>,
    /// Proposals that wait until a higher bound is stored.
    deferred: Vec<Deferred>,
    /// Longest grant duration. After a crash, the next run abstains for that long.
    pub(super) longest: Durable<Duration>,
    /// Whether it started with a stored duration but without the last run's state, and has had no request since the end of
    /// its abstention.
    has_crashed: bool,
    /// Set if it started without a stored duration.
    blank: Option<Blank>,
    /// Whether a conflicting voter list keeps it from granting new leases.
    pub(super) is_blocked: bool,
    /// Leases with a lower fencing token have ended with a recovery.
    first_token: u64,
    /// Whether it is under a managed list.
    is_managed: bool,
    /// Nothing expires, and nobody's turn begins, before this time.
    due: Instant,
}

/// A response, and the proposer that gets it.
#[derive(Debug)]
pub(super) struct Response {
    pub(super) to: ProposerId,
    pub(super) answer: Answer,
}

/// Durations that follow from the lease time, on this voter's clock.
#[derive(Clone, Debug, Hash)]
struct Timeouts {
    /// Duration of a grant whose holder needs no time to stop.
    grant: Duration,
    /// Silence after which a host is dropped from the queue.
    waiter: Duration,
    /// Longest rest of a host.
    rest: Duration,
}

/// A proposal whose ballot is not below the stored bound yet.
#[derive(Clone, Debug, Hash)]
struct Deferred {
    from: ProposerId,
    ask: Ask,
}

impl Votes {
    /// The state of a voter that has lost its promises and grants.
    fn after_crash(terms: &Terms, past: &Past<'_>, floor: u64, now: Instant) -> Votes {
        // Any slot may still be granted to a holder that this voter has forgotten, so it outwaits the longest grant.
        let stored = past.longest.min(terms.grant(limits::LEASE_ENDS_IN));
        let abstention = stored.max(terms.grant(Duration::ZERO));
        Votes { abstains_until: now + abstention, floor, highest_ballot: floor - 1, leases: BTreeMap::new() }
    }

    /// Whether a voter can have written this before now.
    pub(super) fn is_valid(&self, now: Instant) -> bool {
        let is_valid = |(name, lease): (&Text, &LeaseState)| {
            (1..=limits::LEASE_NAME).contains(&name.len()) && lease.is_valid(now)
        };
        self.leases.len() <= limits::LEASES && self.leases.iter().all(is_valid)
    }

    /// End of the last grant, including those that a crash has wiped out.
    pub(super) fn end(&self) -> Instant {
        let grants = self.leases.values().flat_map(|lease| &lease.grants);
        grants.map(|grant| grant.until).fold(self.abstains_until, Instant::max)
    }

    /// The grants of one name.
    pub(super) fn grants(&self, name: &[u8]) -> &[Grant] {
        self.leases.get(name).map_or(&[], |lease| &lease.grants)
    }

    /// Empties all queues.
    pub(super) fn forget_waiting(&mut self) {
        for lease in self.leases.values_mut() {
            lease.waiting.clear();
        }
    }
}

impl Voter {
    /// A voter that has just started, with what its earlier runs have left.
    pub(super) fn new(terms: &Terms, past: &Past<'_>, now: Instant) -> Voter {
        let floor = past.floor().max(1);
        let handed_over = past.votes(terms, now);
        // A managed voter that has never run has a new replica ID, for which no earlier grant counts.
        let is_new_replica = terms.is_managed && past.bound == 0;
        let is_blank = past.longest.is_zero() && !is_new_replica;
        let has_crashed = handed_over.is_none() && !is_blank;
        let mut voter = Voter {
            votes: handed_over.unwrap_or_else(|| Votes::after_crash(terms, past, floor, now)),
            timeouts: Timeouts::new(terms),
            bound: Durable::new(past.bound),
            deferred: Vec::new(),
            longest: Durable::new(past.longest),
            has_crashed,
            blank: is_blank.then(|| Blank::new(now, terms.grant(Duration::ZERO))),
            is_blocked: false,
            first_token: 0,
            is_managed: false,
            due: Instant::ORIGIN,
        };
        // Each run raises the bound. That also invalidates the state that was handed over, so no later run can use it.
        let highest_ballot = floor.max(voter.votes.highest_ballot);
        voter.bound.raise(now, highest_ballot.saturating_add(limits::BALLOTS_SAVED));
        voter.maintain_duration(now);
        voter
    }

    /// Continues under a managed list, and accepts no ballot below its floor. Returns the end of all earlier grants.
    pub(super) fn enter(&mut self, now: Instant, terms: &Terms, floor: u64, first_token: u64) -> Instant {
        self.timeouts = Timeouts::new(terms);
        self.first_token = first_token;
        self.is_managed = true;
        self.raise_floor(floor);
        self.maintain_bound(now);
        self.maintain_duration(now);
        self.granted_until()
    }

    /// Accepts no ballot below this one any more, because another static list may have used it.
    pub(super) fn skip_ballots(&mut self, now: Instant, floor: u64) {
        self.raise_floor(floor);
        self.observe_ballot(now, floor);
    }

    /// Keeps the tokens rising after a change of lists, whose quorums need not overlap.
    fn raise_floor(&mut self, floor: u64) {
        self.votes.floor = self.votes.floor.max(floor);
        self.votes.highest_ballot = self.votes.highest_ballot.max(floor);
        // Deferred proposals and promises belong to rounds under the old list, and a promise would let its ballot pass
        // below the floor. Grants stay, because their holders rely on them.
        self.deferred.clear();
        for lease in self.votes.leases.values_mut() {
            lease.min_ballot = lease.min_ballot.max(floor);
            lease.promised = None;
        }
    }

    /// Whether it could grant a lease now.
    pub(super) fn is_ready(&self, now: Instant) -> bool {
        now >= self.grants_from() && self.is_below_bound(self.votes.highest_ballot)
    }

    /// A ballot above all that it has accepted, also in earlier runs.
    pub(super) fn next_ballot(&self) -> u64 {
        self.votes.highest_ballot.saturating_add(1)
    }

    /// Longest duration for which it has granted something, or may do so at any time.
    pub(super) fn longest(&self) -> Duration {
        self.longest.stored().max(self.timeouts.grant)
    }

    /// The grant duration that it announces.
    pub(super) fn announced_duration(&self) -> Duration {
        self.blank.as_ref().map_or(self.longest(), Blank::requested)
    }

    /// End of its last grant, including those that it has forgotten.
    pub(super) fn granted_until(&self) -> Instant {
        self.votes.end().max(self.forgotten_until())
    }

    /// End of the last grant with a stop time that it may have given before it lost its files.
    pub(super) fn forgotten_until(&self) -> Instant {
        self.blank.as_ref().map_or(Instant::ORIGIN, Blank::end)
    }

    /// Time from which it grants new leases.
    pub(super) fn grants_from(&self) -> Instant {
        self.votes.abstains_until.max(self.forgotten_until())
    }

    /// Records a message from another host of its list.
    pub(super) fn on_contact(&mut self, now: Instant) {
        if let Some(blank) = &mut self.blank {
            blank.on_contact(now);
        }
    }

    /// Records that the cluster uses grants of this duration.
    pub(super) fn hear(&mut self, now: Instant, duration: Duration) {
        if let Some(blank) = &mut self.blank {
            blank.hear(now, duration.min(self.timeouts.grant + limits::LEASE_ENDS_IN * 5 / 4));
            self.maintain_duration(now);
        }
    }

    /// Records the stored duration after a write, which may have failed.
    pub(super) fn on_duration_saved(&mut self, now: Instant, duration: Duration) {
        self.longest.on_saved(now, duration);
        self.maintain_duration(now);
    }

    /// All that it has promised and granted.
    pub(super) fn votes(&self) -> &Votes {
        &self.votes
    }

    /// The same, for the next run.
    pub(super) fn into_votes(self) -> Votes {
        self.votes
    }

    /// Time at which something expires or somebody's turn begins, or an earlier time.
    pub(super) fn due(&self) -> Instant {
        self.due
    }

    /// Whether this voter still abstains from everything, renewals included.
    pub(super) fn abstains(&self, now: Instant) -> bool {
        now < self.votes.abstains_until
    }

    /// Knowledge of this voter, by name.
    pub(super) fn known(&self) -> impl Iterator<Item = Known<'_>> {
        self.votes.leases.iter().map(|(name, lease)| Known {
            name,
            holders: lease
                .grants
                .iter()
                .map(|grant| (&grant.holder.node, grant.token, grant.since))
                .collect(),
            waiting: lease.waiting.iter().map(|waiter| &waiter.proposer.node).collect(),
        })
    }

    /// Drops what has expired, and notifies the waiting hosts whose turn has come.
    pub(super) fn tick(&mut self, now: Instant, out: &mut Vec<Response>) {
        if now < self.due {
            return;
        }
        self.due = Instant::NEVER;
        self.maintain_bound(now);
        self.maintain_duration(now);
        for name in self.votes.leases.keys().cloned().collect::<Vec<Text>>() {
            self.advance(now, &name, out);
        }
    }

    /// Does the same for one name.
    fn advance(&mut self, now: Instant, name: &Text, out: &mut Vec<Response>) {
        let grants_from = self.grants_from();
        let abstains = now < grants_from;
        let Some(lease) = self.votes.leases.get_mut(name) else { return };
        lease.end_grants(now, |grant| grant.until <= now);
        let queue_length = lease.waiting.len();
        lease.waiting.retain(|waiter| waiter.last_seen + self.timeouts.waiter > now);
        let has_dropped_waiter = lease.waiting.len() < queue_length;
        if abstains {
            lease.begin_turn(grants_from);
            self.due = self.due.min(grants_from);
        }
        // Where one host has died, those that rest may have too. They must show that they live before their turn comes.
        let awake = if has_dropped_waiter { usize::MAX } else { lease.awake(now) };
        for waiter in lease.waiting.iter_mut().take(awake) {
            if waiter.is_resting(now) {
                waiter.last_seen = now;
                out.push(Response::free(&waiter.proposer, name, lease.min_ballot));
            }
        }
        let grant_ends = lease.grants.iter().map(|grant| grant.until);
        let waiter_ends = lease.waiting.iter().map(|waiter| waiter.last_seen + self.timeouts.waiter);
        self.due = grant_ends.chain(waiter_ends).fold(self.due, Instant::min);
        if lease.grants.is_empty() && lease.waiting.is_empty() {
            // The name is forgotten, but its promise is not: the floor applies to all unknown names.
            self.votes.floor = self.votes.floor.max(lease.min_ballot);
            self.votes.leases.remove(name);
            return;
        }
        let free_slots = lease.free_slots();
        if free_slots == 0 {
            return;
        }
        let admitted = if abstains { 0 } else { lease.admitted(now) };
        for (position, waiter) in lease.waiting.iter_mut().enumerate() {
            if waiter.is_notified {
                continue;
            }
            if position >= admitted {
                let turns_ahead = (position + 1).saturating_sub(free_slots) as u32;
                self.due = self.due.min(lease.turn + TURN * turns_ahead);
                return;
            }
            waiter.is_notified = true;
            out.push(Response::free(&waiter.proposer, name, lease.min_ballot));
        }
    }

    /// Records the stored bound, and handles the deferred proposals below it as if they came again. An agent that was
    /// restarted begins above the bound, and its leases have little time left.
    pub(super) fn on_saved(&mut self, now: Instant, bound: u64, out: &mut Vec<Response>) {
        self.bound.on_saved(now, bound);
        self.maintain_bound(now);
        for Deferred { from, ask } in std::mem::take(&mut self.deferred) {
            if self.is_below_bound(ask.ballot) {
                self.on_request(now, &from, ask, out);
            }
        }
    }

    /// Whether the stored bound covers a ballot, so that a promise or a grant with it survives a crash.
    fn is_below_bound(&self, ballot: u64) -> bool {
        ballot < self.bound.stored()
    }

    /// Records a ballot, and has the bound raised long before the ballots reach it.
    fn observe_ballot(&mut self, now: Instant, ballot: u64) {
        // A single wrong message must not use up the range of ballots.
        let plausible = ballot.min(self.votes.highest_ballot.saturating_add(limits::BALLOT_LEAP));
        self.votes.highest_ballot = self.votes.highest_ballot.max(plausible);
        let highest = self.votes.highest_ballot;
        let is_bound_near = highest.saturating_add(limits::BALLOTS_SAVED / 2) > self.bound.stored();
        if is_bound_near {
            self.bound.raise(now, highest.saturating_add(limits::BALLOTS_SAVED));
        }
    }

    /// Raises the bound until it is stored. A learner gets no requests, which would do that.
    fn maintain_bound(&mut self, now: Instant) {
        if !self.is_managed {
            return;
        }
        self.observe_ballot(now, self.votes.highest_ballot);
        if !self.is_below_bound(self.votes.highest_ballot) {
            self.due = self.due.min(now + WRITE_RETRY);
        }
    }

    /// Has the duration stored that the next run must wait for, even if no request asks for it.
    fn maintain_duration(&mut self, now: Instant) {
        self.store_duration(now, self.timeouts.grant);
    }

    /// Has at least this grant duration stored, and returns how far that has come.
    fn store_duration(&mut self, now: Instant, duration: Duration) -> Durability {
        let Some(blank) = &self.blank else { return self.longest.raise(now, duration) };
        if self.abstains(now) {
            // The next run would trust the file, although this one may have yet to hear of the longest stop time.
            self.due = self.due.min(self.votes.abstains_until);
            return Durability::Pending;
        }

        let progress = self.longest.raise(now, duration.max(blank.heard()));
        if duration <= self.longest.stored() { Durability::Stored } else { progress }
    }

    /// Forgets what it has granted to all but one host.
    #[cfg(test)]
    pub(super) fn forget_others(&mut self, node: &Text) {
        for lease in self.votes.leases.values_mut() {
            lease.grants.retain(|grant| grant.holder.node == *node);
        }
    }

    /// Forgets who waits, and what has expired, so that states differ only in what matters to grants.
    #[cfg(test)]
    pub(super) fn settle(&mut self, now: Instant) {
        self.due = Instant::ORIGIN;
        self.votes.highest_ballot = 0;
        if !self.abstains(now) {
            self.votes.abstains_until = Instant::ORIGIN;
        }
        for lease in self.votes.leases.values_mut() {
            lease.turn = Instant::ORIGIN;
            lease.last_grant = None;
            lease.waiting.clear();
            lease.grants.retain(|grant| grant.until > now);
            lease.grants.iter_mut().for_each(|grant| grant.since = Instant::ORIGIN);
        }
    }
}

impl Response {
    /// Tells a waiting host to prepare now.
    fn free(to: &ProposerId, name: &Text, min_ballot: u64) -> Response {
        Response { to: to.clone(), answer: Answer::new(name, 0, min_ballot, Reply::Free) }
    }
}

impl Timeouts {
    fn new(terms: &Terms) -> Timeouts {
        Timeouts { grant: terms.grant(Duration::ZERO), waiter: terms.time * 3, rest: terms.rest() * 5 / 4 }
    }
}
