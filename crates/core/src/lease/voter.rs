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

use super::Terms;
use super::durable::{Durable, PAUSE, Reach};
use super::memory::Past;
use super::message::{Answer, Ask, Reply, Request};
use super::name::{Grant, Lease, Party, TURN, Waiter};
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
    silent_until: Instant,
    /// Lowest ballot that is accepted for a name that the voter does not know.
    floor: u64,
    /// Highest ballot that was accepted.
    top: u64,
    leases: BTreeMap<Text, Lease>,
}

/// The voter of this node.
#[derive(Clone, Debug, Hash)]
pub(super) struct Voter {
    votes: Votes,
    /// Time for which a grant runs on this node's clock, if its holder needs no time to end its work.
    grant: Duration,
    /// Silence after which a host does not wait any more.
    silence: Duration,
    /// Longest rest of a host on this node's clock.
    rest: Duration,
    /// Bound of ballots; those from there on are not accepted.
    pub(super) bound: Durable<u64>,
    /// Proposals that wait until a higher bound is on the disk.
    deferred: Vec<(Party, Ask)>,
    /// Longest time of a grant. After a crash, the next life abstains for that.
    pub(super) longest: Durable<Duration>,
    /// Whether it has yet to hear an ask after a crash.
    is_new: bool,
    /// Whether another list of voters keeps it from granting anything new.
    pub(super) is_barred: bool,
    /// Leases with a lower fencing token have ended with a recovery.
    first_token: u64,
    /// Whether it is under a managed list.
    is_managed: bool,
    /// Time at which something runs out, or an earlier one.
    due: Instant,
}

impl Votes {
    /// Whether what was read can be what a voter wrote.
    pub(super) fn are_sound(&self, now: Instant) -> bool {
        let is_sound = |(name, lease): (&Text, &Lease)| {
            let places = lease.grants.iter().fold(0u64, |places, grant| places | 1 << (grant.place & 63));
            (1..=limits::LEASE_NAME).contains(&name.len())
                && lease.waiting.len() <= limits::LEASE_WAITERS
                && places.count_ones() as usize == lease.grants.len()
                && lease.grants.iter().all(|grant| {
                    grant.of <= limits::LEASE_PLACES && grant.place < grant.of && grant.since <= now
                })
        };
        self.leases.len() <= limits::LEASES && self.leases.iter().all(is_sound)
    }

    /// End of the last grant, also of those that a crash has wiped out.
    pub(super) fn end(&self) -> Instant {
        let grants = self.leases.values().flat_map(|lease| &lease.grants);
        grants.map(|grant| grant.until).fold(self.silent_until, Instant::max)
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
        let silent_until = now + grant.max(past.longest.min(terms.grant(limits::LEASE_ENDS_IN)));
        let known = past.votes(terms, now);
        let is_new = known.is_none();
        let new = || Votes { silent_until, floor, top: floor - 1, leases: BTreeMap::new() };
        let mut voter = Voter {
            grant,
            silence: terms.time * 3,
            rest: terms.rest() * 5 / 4,
            bound: Durable::new(past.bound),
            longest: Durable::new(past.longest),
            deferred: Vec::new(),
            is_new,
            is_barred: false,
            first_token: 0,
            is_managed: false,
            due: Instant::ORIGIN,
            votes: known.unwrap_or_else(new),
        };
        // Whatever an earlier life has left does not count for a later one.
        voter.bound.raise(now, floor.max(voter.votes.top).saturating_add(limits::BALLOTS_SAVED));
        voter.longest.raise(now, grant);
        voter
    }

    /// Continues under a managed list, and accepts no ballot below its floor. Returns the end of all earlier grants.
    pub(super) fn enter(&mut self, now: Instant, terms: &Terms, floor: u64, first_token: u64) -> Instant {
        (self.grant, self.silence, self.rest) =
            (terms.grant(Duration::ZERO), terms.time * 3, terms.rest() * 5 / 4);
        (self.votes.floor, self.votes.top) = (self.votes.floor.max(floor), self.votes.top.max(floor));
        (self.first_token, self.is_managed) = (first_token, true);
        self.deferred.clear();
        for lease in self.votes.leases.values_mut() {
            (lease.next, lease.promised) = (lease.next.max(floor), None);
        }
        self.keep_bound(now);
        self.longest.raise(now, self.grant);
        self.votes.end()
    }

    /// Raises the bound until it is on the disk. A learner gets no requests, which would do that.
    fn keep_bound(&mut self, now: Instant) {
        if self.is_managed && !self.is_saved(now, self.votes.top) {
            self.due = self.due.min(now + PAUSE);
        }
    }

    /// Whether it could grant a lease now.
    pub(super) fn is_ready(&self, now: Instant) -> bool {
        !self.abstains(now) && self.votes.top < self.bound.disk()
    }

    /// A ballot above all that it has accepted, also in earlier runs.
    pub(super) fn next_ballot(&self) -> u64 {
        self.votes.top.saturating_add(1)
    }

    /// Longest time for which it has granted something, or may do so at any time.
    pub(super) fn longest(&self) -> Duration {
        self.longest.disk().max(self.grant)
    }

    /// What it knows, with the bound on the disk.
    pub(super) fn into_votes(self) -> (u64, Votes) {
        (self.bound.disk(), self.votes)
    }

    /// Time at which something runs out or somebody's turn begins, or an earlier time.
    pub(super) fn due(&self) -> Instant {
        self.due
    }

    /// Whether this voter still abstains.
    pub(super) fn abstains(&self, now: Instant) -> bool {
        now < self.votes.silent_until
    }

    /// Knowledge of this voter, by name.
    pub(super) fn known(&self) -> impl Iterator<Item = Known<'_>> {
        self.votes.leases.iter().map(|(name, lease)| Known {
            name,
            holders: lease.grants.iter().map(|grant| (&grant.to.node, grant.number, grant.since)).collect(),
            waiting: lease.waiting.iter().map(|waiter| &waiter.who.node).collect(),
        })
    }

    /// Forgets what has run out, and tells waiting hosts that it is their turn.
    pub(super) fn tick(&mut self, now: Instant, out: &mut Vec<(Party, Answer)>) {
        if now < self.due {
            return;
        }
        self.due = Instant::NEVER;
        self.keep_bound(now);
        for name in self.votes.leases.keys().cloned().collect::<Vec<Text>>() {
            self.advance(now, &name, out);
        }
    }

    /// Brings what is known of one name up to date.
    fn advance(&mut self, now: Instant, name: &Text, out: &mut Vec<(Party, Answer)>) {
        let Some(lease) = self.votes.leases.get_mut(name) else { return };
        let (held, waited) = (lease.grants.len(), lease.waiting.len());
        lease.grants.retain(|grant| grant.until > now);
        lease.waiting.retain(|waiter| waiter.heard + self.silence > now);
        if lease.grants.len() < held {
            lease.begin_turn(now);
        }
        if now < self.votes.silent_until {
            lease.begin_turn(self.votes.silent_until);
            self.due = self.due.min(self.votes.silent_until);
        }
        // Where one host has died, those that rest may have too. They must show that they live before their turn comes.
        let awake = if lease.waiting.len() < waited { usize::MAX } else { lease.awake(now) };
        for waiter in lease.waiting.iter_mut().take(awake).filter(|waiter| waiter.heard > now) {
            waiter.heard = now;
            out.push((waiter.who.clone(), Answer::new(name, 0, lease.next, Reply::Free)));
        }
        let ends = lease.grants.iter().map(|grant| grant.until);
        let silences = lease.waiting.iter().map(|waiter| waiter.heard + self.silence);
        self.due = ends.chain(silences).fold(self.due, Instant::min);
        if lease.grants.is_empty() && lease.waiting.is_empty() {
            // Every name that is not known has the same lowest ballot.
            self.votes.floor = self.votes.floor.max(lease.next);
            self.votes.leases.remove(name);
            return;
        }
        let (admitted, free, next) = (lease.admitted(now), lease.free(), lease.next);
        for (place, waiter) in lease.waiting.iter_mut().enumerate().filter(|(_, waiter)| !waiter.is_woken) {
            if free == 0 || place >= admitted || now < self.votes.silent_until {
                if free > 0 {
                    self.due = self.due.min(lease.turn + TURN * (place + 1).saturating_sub(free) as u32);
                }
                return;
            }
            waiter.is_woken = true;
            out.push((waiter.who.clone(), Answer::new(name, 0, next, Reply::Free)));
        }
    }

    /// Takes note of the bound on the disk, and answers the proposals that it covers, as if they came twice. An agent that
    /// was restarted begins above the bound, and its leases have little time left.
    pub(super) fn on_saved(&mut self, now: Instant, bound: u64, out: &mut Vec<(Party, Answer)>) {
        self.bound.on_saved(now, bound);
        self.keep_bound(now);
        for (from, ask) in std::mem::take(&mut self.deferred) {
            if ask.ballot < self.bound.disk() {
                self.hear(now, &from, ask, out);
            }
        }
    }

    /// Answers an ask.
    pub(super) fn hear(&mut self, now: Instant, from: &Party, ask: Ask, out: &mut Vec<(Party, Answer)>) {
        // Only the last word counts: a proposal must not undo the release that followed it.
        self.deferred.retain(|(party, earlier)| (party, &earlier.name) != (from, &ask.name));
        let is_early = matches!(ask.what, Request::Propose { .. }) && ask.ballot >= self.bound.disk();
        if is_early && self.deferred.len() < limits::LEASES_WANTED {
            self.deferred.push((from.clone(), ask.clone()));
        }
        self.answer(now, from, ask, out);
    }

    fn answer(&mut self, now: Instant, from: &Party, ask: Ask, out: &mut Vec<(Party, Answer)>) {
        let Ask { name, ballot, what, ends_in, tries } = ask;
        if !self.votes.leases.contains_key(&name) && self.votes.leases.len() >= limits::LEASES {
            return out.push((from.clone(), Answer::new(&name, ballot, self.votes.floor, Reply::Full)));
        }
        // Every ballot counts, also of asks that are refused: so the disk knows it before it matters.
        let is_saved = self.is_saved(now, ballot);
        // The same goes for the time, which hosts tell when they begin to ask.
        let time = self.grant + ends_in * 5 / 4;
        if self.is_new && !self.abstains(now) {
            // All that was granted before the crash has run out.
            self.is_new = false;
            self.longest.lower(time);
        }
        let reach = if ends_in.is_zero() { Reach::Covered } else { self.longest.raise(now, time) };
        let mut lease = self.votes.leases.remove(&name).unwrap_or_else(|| Lease::new(self.votes.floor, now));
        let may_rest = !tries && lease.is_settled(from, now);
        let reply = match what {
            Request::Prepare { of, priority, takes_back, waited } => {
                let since =
                    Instant::from_nanos(now.as_nanos().saturating_sub(waited.saturating_mul(1_000_000)));
                let who = from.clone();
                let waiter =
                    Waiter { who, of, priority, takes_back, since, came: now, heard: now, is_woken: false };
                self.prepare(now, &mut lease, (ballot, tries), waiter)
            }
            Request::Propose { of, place, number } => {
                let (to, since) = (from.clone(), now);
                let (until, ends_in) = match reach {
                    Reach::Covered => (now + time, ends_in),
                    Reach::Soon | Reach::Never => (now + self.grant, Duration::ZERO),
                };
                let grant = Grant { to, of, place, number, ballot, since, until, ends_in };
                // Whoever gets no answer asks again, and may get the whole time then.
                self.propose(now, &mut lease, grant, reach != Reach::Soon)
            }
            Request::Release { number } => {
                let held = lease.grants.len();
                lease.grants.retain(|grant| grant.to != *from || grant.number != number);
                if lease.grants.len() < held {
                    lease.begin_turn(now);
                }
                // Asks of this lease that are still on their way come too late.
                if is_saved {
                    lease.next = lease.next.max(ballot + 1);
                }
                Some(Reply::Released)
            }
            Request::Withdraw => {
                lease.waiting.retain(|waiter| waiter.who != *from);
                None
            }
        };
        if let Some(reply) = reply {
            let mut answer = Answer::new(&name, ballot, lease.next, reply);
            match (what, &answer.what) {
                (_, Reply::Grant { .. }) => answer.ends_in = lease.ends_in(from),
                (Request::Prepare { .. }, Reply::Held { .. }) if may_rest && lease.free() == 0 => {
                    answer.may_rest = lease.let_rest(from, now, now + self.rest);
                }
                _ => {}
            }
            out.push((from.clone(), answer));
        }
        self.votes.leases.insert(name.clone(), lease);
        self.advance(now, &name, out);
    }

    fn prepare(
        &mut self,
        now: Instant,
        lease: &mut Lease,
        (ballot, tries): (u64, bool),
        waiter: Waiter,
    ) -> Option<Reply> {
        let (who, of, since) = (waiter.who.clone(), waiter.of, waiter.since);
        if lease.grants.iter().any(|grant| (&grant.to, grant.number) == (&who, ballot)) {
            // The ask came late. Its host holds the lease, and does not wait.
            return None;
        }
        let place = lease.enlist(waiter);
        let since = lease.waiting.get(place).map_or(since, |waiter| waiter.came.min(since));
        if self.abstains(now) || self.is_barred {
            return Some(Reply::Abstain);
        }
        if let Some(refusal) = lease.refusal(of, None) {
            return Some(refusal);
        }
        // Somebody else has begun after this host did, and has perhaps ended already.
        if tries
            && of == 1
            && let Some((by, _)) = lease.last.as_ref().filter(|(by, at)| *by != who.node && *at > since)
        {
            return Some(Reply::Held { by: by.clone() });
        }
        if place >= lease.admitted(now) {
            return Some(Reply::Turn);
        }
        if let Some(waiter) = lease.waiting.get_mut(place) {
            waiter.is_woken = true;
        }
        let promise = (ballot, who);
        if lease.promised.as_ref() != Some(&promise) {
            if ballot < lease.next {
                return Some(Reply::Low);
            }
            if ballot >= self.bound.disk() {
                return None;
            }
            lease.promised = Some(promise);
            lease.next = ballot + 1;
        }
        Some(Reply::Promise { taken: lease.taken() })
    }

    fn propose(&mut self, now: Instant, lease: &mut Lease, grant: Grant, may_grant: bool) -> Option<Reply> {
        if self.abstains(now) || grant.number < self.first_token {
            return Some(Reply::Abstain);
        }
        if self.is_managed && grant.ballot > grant.number {
            // Only a holder renews, so earlier leases have ended. Their releases may have gone to other voters.
            lease
                .grants
                .retain(|old| old.number >= grant.number || old.of == grant.of && old.place != grant.place);
        }
        let is_same = |known: &Grant| known.to == grant.to && known.number == grant.number;
        let known = lease.grants.iter().position(is_same);
        if known.is_none() {
            if self.is_barred {
                return Some(Reply::Abstain);
            }
            if let Some(refusal) = lease.refusal(grant.of, Some(grant.place)) {
                return Some(refusal);
            }
            let is_promised = lease
                .promised
                .as_ref()
                .is_some_and(|(ballot, to)| (*ballot, to) == (grant.ballot, &grant.to));
            if !is_promised && grant.ballot < lease.next {
                return Some(Reply::Low);
            }
        }
        let ballot = grant.ballot;
        match known.map(|place| &mut lease.grants[place]) {
            // The answer was lost, or the ask came twice. The time goes on from the first one.
            Some(known) if known.ballot >= ballot => {
                if known.ballot > ballot {
                    return None;
                }
            }
            _ if ballot >= self.bound.disk() || !may_grant => return None,
            Some(known) => {
                // What was granted before still counts for the holder, if it asks for less now.
                let until = known.until.max(grant.until);
                (known.ballot, known.until, known.ends_in) = (ballot, until, grant.ends_in);
            }
            None => {
                lease.promised = None;
                lease.last = Some((grant.to.node.clone(), now));
                lease.waiting.retain(|waiter| waiter.who != grant.to);
                lease.grants.push(grant);
            }
        }
        lease.next = lease.next.max(ballot + 1);
        let rivals = lease.waiting.iter().filter(|waiter| waiter.takes_back);
        Some(Reply::Grant { rival: rivals.map(|waiter| waiter.priority).max() })
    }

    /// Whether a ballot lies below the bound on the disk. The bound is raised long before it is reached.
    fn is_saved(&mut self, now: Instant, ballot: u64) -> bool {
        let reach = self.votes.top.saturating_add(limits::BALLOT_LEAP);
        self.votes.top = self.votes.top.max(ballot.min(reach));
        let step = limits::BALLOTS_SAVED;
        if self.votes.top.saturating_add(step / 2) > self.bound.disk() {
            self.bound.raise(now, self.votes.top.saturating_add(step));
        }
        ballot < self.bound.disk()
    }

    /// Forgets what it has granted to all but one host.
    #[cfg(test)]
    pub(super) fn forget_others(&mut self, node: &Text) {
        for lease in self.votes.leases.values_mut() {
            lease.grants.retain(|grant| grant.to.node == *node);
        }
    }

    /// Forgets who waits, and what has run out, so that states differ only in what matters to grants.
    #[cfg(test)]
    pub(super) fn settle(&mut self, now: Instant) {
        (self.due, self.votes.top) = (Instant::ORIGIN, 0);
        if !self.abstains(now) {
            self.votes.silent_until = Instant::ORIGIN;
        }
        for lease in self.votes.leases.values_mut() {
            (lease.turn, lease.last) = (Instant::ORIGIN, None);
            lease.waiting.clear();
            lease.grants.retain(|grant| grant.until > now);
            lease.grants.iter_mut().for_each(|grant| grant.since = Instant::ORIGIN);
        }
    }
}
