//! A voter: it promises, grants and forgets, and knows who waits.
//!
//! The invariant on which everything rests: while a grant runs, nobody else gets its place, whatever the ballot. Under a
//! managed list, a grant also ends when a later lease is renewed.
//!
//! The rest is about who gets a free place: ballots and promises keep hosts from getting a few votes each, and waiting hosts
//! get their turn one after the other. Those far back in the queue rest until something changes, so that a voter's work follows
//! the leases and not the number of hosts.
//!
//! A voter keeps two numbers on disk: a bound above all ballots that it accepted, and the longest time of a grant. After a
//! start it abstains until everything that it may have granted before has run out, unless it remembers that.

mod requests;

use super::Terms;
use super::durable::{Durability, Durable, WRITE_RETRY};
use super::memory::Past;
use super::message::{Answer, Ask, Reply, Request};
use super::name::{Grant, LeaseState, ProposerId, TURN, Waiter};
use crate::limits;
use crate::text::Text;
use crate::time::{Duration, Instant};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Knowledge of a voter about a lease, for operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Known<'a> {
    /// Name of the lease.
    pub name: &'a Text,
    /// Holders, each with the number of its lease and the time of its first grant on this voter's clock.
    pub holders: Vec<(&'a Text, u64, Instant)>,
    /// Hosts that wait, the next one first.
    pub waiting: Vec<&'a Text>,
}

/// All that a voter has promised and granted.
#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(super) struct Votes {
    /// End of the time in which this voter abstains.
    abstains_until: Instant,
    /// Lowest ballot that is accepted for a name that the voter does not know.
    floor: u64,
    /// Highest ballot that was accepted.
    highest_ballot: u64,
    leases: BTreeMap<Text, LeaseState>,
}

/// The voter of this node.
#[derive(Clone, Debug, Hash)]
pub(super) struct Voter {
    votes: Votes,
    /// Time for which a grant runs on this node's clock, if its holder needs no time to end its work.
    grant: Duration,
    /// Silence after which a host does not wait any more.
    waiter_timeout: Duration,
    /// Longest rest of a host on this node's clock.
    rest: Duration,
    /// Bound of ballots; those from there on are not accepted.
    pub(super) bound: Durable<u64>,
    /// Proposals that wait until a higher bound is on the disk.
    deferred: Vec<(ProposerId, Ask)>,
    /// Longest time of a grant. After a crash, the next life abstains for that.
    pub(super) longest: Durable<Duration>,
    /// Whether it has yet to hear an ask after a crash.
    has_crashed: bool,
    /// Whether another list of voters keeps it from granting anything new.
    pub(super) is_blocked: bool,
    /// Leases with a lower fencing token have ended with a recovery.
    first_token: u64,
    /// Whether it is under a managed list.
    is_managed: bool,
    /// Time at which something runs out, or an earlier one.
    due: Instant,
}

impl Votes {
    /// Whether what was read can be what a voter wrote.
    pub(super) fn is_valid(&self, now: Instant) -> bool {
        let is_valid = |(name, lease): (&Text, &LeaseState)| {
            let slots = lease.grants.iter().fold(0u64, |slots, grant| slots | 1 << (grant.slot & 63));
            (1..=limits::LEASE_NAME).contains(&name.len())
                && lease.waiting.len() <= limits::LEASE_WAITERS
                && slots.count_ones() as usize == lease.grants.len()
                && lease.grants.iter().all(|grant| {
                    grant.slots <= limits::LEASE_PLACES && grant.slot < grant.slots && grant.since <= now
                })
        };
        self.leases.len() <= limits::LEASES && self.leases.iter().all(is_valid)
    }

    /// End of the last grant, also of those that a crash has wiped out.
    pub(super) fn end(&self) -> Instant {
        let grants = self.leases.values().flat_map(|lease| &lease.grants);
        grants.map(|grant| grant.until).fold(self.abstains_until, Instant::max)
    }

    /// Forgets who waits.
    pub(super) fn forget_waiting(&mut self) {
        self.leases.values_mut().for_each(|lease| lease.waiting.clear());
    }
}

impl Voter {
    /// A voter that has just started, with what its earlier lives have left.
    pub(super) fn new(terms: &Terms, past: &Past<'_>, now: Instant) -> Voter {
        let (grant, floor) = (terms.grant(Duration::ZERO), past.floor().max(1));
        let abstains_until = now + grant.max(past.longest.min(terms.grant(limits::LEASE_ENDS_IN)));
        let known = past.votes(terms, now);
        let has_crashed = known.is_none();
        let new = || Votes { abstains_until, floor, highest_ballot: floor - 1, leases: BTreeMap::new() };
        let mut voter = Voter {
            grant,
            waiter_timeout: terms.time * 3,
            rest: terms.rest() * 5 / 4,
            bound: Durable::new(past.bound),
            longest: Durable::new(past.longest),
            deferred: Vec::new(),
            has_crashed,
            is_blocked: false,
            first_token: 0,
            is_managed: false,
            due: Instant::ORIGIN,
            votes: known.unwrap_or_else(new),
        };
        // Whatever an earlier life has left does not count for a later one.
        voter.bound.raise(now, floor.max(voter.votes.highest_ballot).saturating_add(limits::BALLOTS_SAVED));
        voter.longest.raise(now, grant);
        voter
    }

    /// Continues under a managed list, and accepts no ballot below its floor. Returns the end of all earlier grants.
    pub(super) fn enter(&mut self, now: Instant, terms: &Terms, floor: u64, first_token: u64) -> Instant {
        (self.grant, self.waiter_timeout, self.rest) =
            (terms.grant(Duration::ZERO), terms.time * 3, terms.rest() * 5 / 4);
        (self.votes.floor, self.votes.highest_ballot) =
            (self.votes.floor.max(floor), self.votes.highest_ballot.max(floor));
        (self.first_token, self.is_managed) = (first_token, true);
        self.deferred.clear();
        for lease in self.votes.leases.values_mut() {
            (lease.min_ballot, lease.promised) = (lease.min_ballot.max(floor), None);
        }
        self.maintain_bound(now);
        self.longest.raise(now, self.grant);
        self.votes.end()
    }

    /// Raises the bound until it is on the disk. A learner gets no requests, which would do that.
    fn maintain_bound(&mut self, now: Instant) {
        if self.is_managed && !self.observe_ballot(now, self.votes.highest_ballot) {
            self.due = self.due.min(now + WRITE_RETRY);
        }
    }

    /// Whether it could grant a lease now.
    pub(super) fn is_ready(&self, now: Instant) -> bool {
        !self.abstains(now) && self.votes.highest_ballot < self.bound.stored()
    }

    /// A ballot above all that it has accepted, also in earlier runs.
    pub(super) fn next_ballot(&self) -> u64 {
        self.votes.highest_ballot.saturating_add(1)
    }

    /// Longest time for which it has granted something, or may do so at any time.
    pub(super) fn longest(&self) -> Duration {
        self.longest.stored().max(self.grant)
    }

    /// What it knows, with the bound on the disk.
    pub(super) fn into_votes(self) -> (u64, Votes) {
        (self.bound.stored(), self.votes)
    }

    /// Time at which something runs out or somebody's turn begins, or an earlier time.
    pub(super) fn due(&self) -> Instant {
        self.due
    }

    /// Whether this voter still abstains.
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

    /// Forgets what has run out, and tells waiting hosts that it is their turn.
    pub(super) fn tick(&mut self, now: Instant, out: &mut Vec<(ProposerId, Answer)>) {
        if now < self.due {
            return;
        }
        self.due = Instant::NEVER;
        self.maintain_bound(now);
        for name in self.votes.leases.keys().cloned().collect::<Vec<Text>>() {
            self.advance(now, &name, out);
        }
    }

    /// Brings what is known of one name up to date.
    fn advance(&mut self, now: Instant, name: &Text, out: &mut Vec<(ProposerId, Answer)>) {
        let Some(lease) = self.votes.leases.get_mut(name) else { return };
        let (held, waited) = (lease.grants.len(), lease.waiting.len());
        lease.grants.retain(|grant| grant.until > now);
        lease.waiting.retain(|waiter| waiter.last_seen + self.waiter_timeout > now);
        if lease.grants.len() < held {
            lease.begin_turn(now);
        }
        if now < self.votes.abstains_until {
            lease.begin_turn(self.votes.abstains_until);
            self.due = self.due.min(self.votes.abstains_until);
        }
        // Where one host has died, those that rest may have too. They must show that they live before their turn comes.
        let awake = if lease.waiting.len() < waited { usize::MAX } else { lease.awake(now) };
        for waiter in lease.waiting.iter_mut().take(awake).filter(|waiter| waiter.last_seen > now) {
            waiter.last_seen = now;
            out.push((waiter.proposer.clone(), Answer::new(name, 0, lease.min_ballot, Reply::Free)));
        }
        let ends = lease.grants.iter().map(|grant| grant.until);
        let silences = lease.waiting.iter().map(|waiter| waiter.last_seen + self.waiter_timeout);
        self.due = ends.chain(silences).fold(self.due, Instant::min);
        if lease.grants.is_empty() && lease.waiting.is_empty() {
            // Every name that is not known has the same lowest ballot.
            self.votes.floor = self.votes.floor.max(lease.min_ballot);
            self.votes.leases.remove(name);
            return;
        }
        let (admitted, free_slots, min_ballot) = (lease.admitted(now), lease.free_slots(), lease.min_ballot);
        for (slot, waiter) in lease.waiting.iter_mut().enumerate().filter(|(_, waiter)| !waiter.is_notified) {
            if free_slots == 0 || slot >= admitted || now < self.votes.abstains_until {
                if free_slots > 0 {
                    self.due = self.due.min(lease.turn + TURN * (slot + 1).saturating_sub(free_slots) as u32);
                }
                return;
            }
            waiter.is_notified = true;
            out.push((waiter.proposer.clone(), Answer::new(name, 0, min_ballot, Reply::Free)));
        }
    }

    /// Takes note of the bound on the disk, and answers the proposals that it covers, as if they came twice. An agent that
    /// was restarted begins above the bound, and its leases have little time left.
    pub(super) fn on_saved(&mut self, now: Instant, bound: u64, out: &mut Vec<(ProposerId, Answer)>) {
        self.bound.on_saved(now, bound);
        self.maintain_bound(now);
        for (from, ask) in std::mem::take(&mut self.deferred) {
            if ask.ballot < self.bound.stored() {
                self.on_request(now, &from, ask, out);
            }
        }
    }

    /// Whether a ballot lies below the bound on the disk. The bound is raised long before it is reached.
    fn observe_ballot(&mut self, now: Instant, ballot: u64) -> bool {
        let reach = self.votes.highest_ballot.saturating_add(limits::BALLOT_LEAP);
        self.votes.highest_ballot = self.votes.highest_ballot.max(ballot.min(reach));
        let step = limits::BALLOTS_SAVED;
        if self.votes.highest_ballot.saturating_add(step / 2) > self.bound.stored() {
            self.bound.raise(now, self.votes.highest_ballot.saturating_add(step));
        }
        ballot < self.bound.stored()
    }

    /// Forgets what it has granted to all but one host.
    #[cfg(test)]
    pub(super) fn forget_others(&mut self, node: &Text) {
        for lease in self.votes.leases.values_mut() {
            lease.grants.retain(|grant| grant.holder.node == *node);
        }
    }

    /// Forgets who waits, and what has run out, so that states differ only in what matters to grants.
    #[cfg(test)]
    pub(super) fn settle(&mut self, now: Instant) {
        (self.due, self.votes.highest_ballot) = (Instant::ORIGIN, 0);
        if !self.abstains(now) {
            self.votes.abstains_until = Instant::ORIGIN;
        }
        for lease in self.votes.leases.values_mut() {
            (lease.turn, lease.last_grant) = (Instant::ORIGIN, None);
            lease.waiting.clear();
            lease.grants.retain(|grant| grant.until > now);
            lease.grants.iter_mut().for_each(|grant| grant.since = Instant::ORIGIN);
        }
    }
}
