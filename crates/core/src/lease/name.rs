//! What a voter knows of one name: its promise, its grants, and the queue of hosts that wait for it.
//!
//! Invariant: each slot has at most one grant. These types are handed to the next run in postcard, so their fields keep
//! their order.

use super::message::Reply;
use crate::limits;
use crate::text::Text;
use crate::time::{Duration, Instant};
use serde::{Deserialize, Serialize};

/// Time in which a waiting host can take a free slot before the next one may try too.
pub(super) const TURN: Duration = Duration::from_millis(500);

/// Waiting hosts that do not rest, beside one for each slot. They can die without delaying the next holder.
const AWAKE: usize = 2;

/// A host in one run of its agent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct ProposerId {
    pub(super) node: Text,
    pub(super) run: u64,
}

/// A ballot that is promised to one proposer.
#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(super) struct Promise {
    pub(super) ballot: u64,
    pub(super) proposer: ProposerId,
}

/// A slot that is granted, or proposed.
#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(super) struct Grant {
    pub(super) holder: ProposerId,
    /// Number of hosts that may hold the name.
    pub(super) slots: u8,
    pub(super) slot: u8,
    /// Fencing token: the ballot of the lease's first proposal.
    pub(super) token: u64,
    /// Ballot of its last proposal.
    pub(super) ballot: u64,
    pub(super) since: Instant,
    pub(super) until: Instant,
    /// The holder's stop time, which `until` allows for.
    pub(super) ends_in: Duration,
}

/// The host that got a slot last, and when.
#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(super) struct LastGrant {
    pub(super) node: Text,
    pub(super) at: Instant,
}

/// A host that waits.
#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(super) struct Waiter {
    pub(super) proposer: ProposerId,
    pub(super) slots: u8,
    pub(super) priority: i32,
    pub(super) preempts: bool,
    /// Time at which it began to wait, by its own account.
    pub(super) since: Instant,
    /// Time of its first prepare at this voter.
    pub(super) first_seen: Instant,
    /// Time from which its timeout counts: that of its last prepare, or the end of its rest.
    pub(super) last_seen: Instant,
    /// Whether it knows that it may take a free slot.
    pub(super) is_notified: bool,
}

/// A voter's state for one name.
#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(super) struct LeaseState {
    /// Lowest ballot that is accepted, apart from the promised one and from renewals of live grants.
    pub(super) min_ballot: u64,
    /// The last promise, until a new lease is granted.
    pub(super) promised: Option<Promise>,
    pub(super) grants: Vec<Grant>,
    /// By priority, and then by the time for which they have waited.
    pub(super) waiting: Vec<Waiter>,
    /// Beginning of the first host's turn, if a slot is free.
    pub(super) turn: Instant,
    pub(super) last_grant: Option<LastGrant>,
}

impl Grant {
    /// Whether it belongs to the lease with this holder and token.
    pub(super) fn is_for(&self, holder: &ProposerId, token: u64) -> bool {
        self.holder == *holder && self.token == token
    }

    /// Whether this proposal is not the first of its lease.
    pub(super) fn is_renewal(&self) -> bool {
        self.ballot > self.token
    }

    /// Whether `other` is an earlier lease that cannot be held together with this one.
    pub(super) fn supersedes(&self, other: &Grant) -> bool {
        let is_earlier = other.token < self.token;
        let can_coexist = other.slots == self.slots && other.slot != self.slot;
        is_earlier && !can_coexist
    }

    /// Accepts a renewal.
    pub(super) fn extend(&mut self, renewal: &Grant) {
        self.ballot = renewal.ballot;
        // The holder still relies on what was granted before, even if it asks for less now.
        self.until = self.until.max(renewal.until);
        self.ends_in = renewal.ends_in;
    }
}

impl Waiter {
    pub(super) fn is_resting(&self, now: Instant) -> bool {
        self.last_seen > now
    }

    fn rank(&self) -> impl Ord + use<'_> {
        (std::cmp::Reverse(self.priority), self.since, &self.proposer)
    }
}

impl LeaseState {
    pub(super) fn new(min_ballot: u64, now: Instant) -> LeaseState {
        LeaseState {
            min_ballot,
            promised: None,
            grants: Vec::new(),
            waiting: Vec::new(),
            turn: now,
            last_grant: None,
        }
    }

    /// Whether a voter can have written this before now.
    pub(super) fn is_valid(&self, now: Instant) -> bool {
        let is_valid = |grant: &Grant| {
            grant.slots <= limits::LEASE_PLACES && grant.slot < grant.slots && grant.since <= now
        };
        // The slots must be in range before they are used as bits.
        if !self.grants.iter().all(is_valid) {
            return false;
        }
        let are_slots_distinct = self.taken_slots().count_ones() as usize == self.grants.len();
        are_slots_distinct && self.waiting.len() <= limits::LEASE_WAITERS
    }

    /// Whether the last promise was for this proposer and ballot.
    pub(super) fn is_promised(&self, proposer: &ProposerId, ballot: u64) -> bool {
        self.promised
            .as_ref()
            .is_some_and(|promise| promise.ballot == ballot && promise.proposer == *proposer)
    }

    /// Why a host cannot get this slot, or any slot if none is given, whatever its ballot.
    pub(super) fn conflict(&self, slots: u8, slot: Option<u8>) -> Option<Reply> {
        let first = self.grants.first()?;
        if first.slots != slots {
            // Hosts that disagree on the number of slots could together exceed the lower one.
            return Some(Reply::Size { of: first.slots });
        }
        let obstacle = match slot {
            Some(slot) => self.grants.iter().find(|grant| grant.slot == slot)?,
            None if self.grants.len() < slots as usize => return None,
            None => first,
        };
        Some(Reply::Held { by: obstacle.holder.node.clone() })
    }

    /// Grants a free slot.
    pub(super) fn add_grant(&mut self, grant: Grant) {
        debug_assert!(
            self.grants.iter().all(|other| other.slot != grant.slot),
            "a voter never has two grants of one slot"
        );
        debug_assert!(
            self.grants.first().is_none_or(|first| first.slots == grant.slots),
            "the holders of a name agree on its number of slots"
        );
        debug_assert!(
            grant.ballot >= self.min_ballot || self.is_promised(&grant.holder, grant.ballot),
            "a new grant breaks no promise"
        );
        // A promise lets its ballot pass below the lowest one. After this grant, that could make the tokens fall.
        self.promised = None;
        self.last_grant = Some(LastGrant { node: grant.holder.node.clone(), at: grant.since });
        self.waiting.retain(|waiter| waiter.proposer != grant.holder);
        self.grants.push(grant);
    }

    /// Drops the grants that have ended, and begins the first host's turn if there were any.
    pub(super) fn end_grants(&mut self, now: Instant, has_ended: impl Fn(&Grant) -> bool) {
        let count_before = self.grants.len();
        self.grants.retain(|grant| !has_ended(grant));
        if self.grants.len() < count_before {
            self.begin_turn(now);
        }
    }

    /// Stop time that this holder has been granted.
    pub(super) fn ends_in(&self, holder: &ProposerId) -> Duration {
        self.grants.iter().find(|grant| grant.holder == *holder).map_or(Duration::ZERO, |grant| grant.ends_in)
    }

    /// The slots that are granted, one bit for each.
    pub(super) fn taken_slots(&self) -> u64 {
        self.grants.iter().fold(0, |taken, grant| taken | (1 << grant.slot))
    }

    /// Number of free slots. While nobody holds the name, the first host in the queue decides how many there are.
    pub(super) fn free_slots(&self) -> usize {
        let by_holder = self.grants.first().map(|grant| grant.slots);
        let by_waiter = self.waiting.first().map(|waiter| waiter.slots);
        let slots = by_holder.or(by_waiter).unwrap_or(1);
        (slots as usize).saturating_sub(self.grants.len())
    }

    /// Number of waiting hosts that may take a slot now: one for each free slot, and one more for each turn that has passed.
    pub(super) fn admitted(&self, now: Instant) -> usize {
        match self.free_slots() {
            0 => 0,
            free_slots => free_slots + (now.since(self.turn).as_nanos() / TURN.as_nanos()) as usize,
        }
    }

    /// Begins the first host's turn.
    pub(super) fn begin_turn(&mut self, at: Instant) {
        self.turn = at;
        for waiter in &mut self.waiting {
            waiter.is_notified = false;
        }
    }

    /// Puts a host in the queue, or updates its entry. In a full queue it displaces the last host, which goes on asking.
    /// Returns its position, which is past the end if it is the last itself.
    pub(super) fn enqueue(&mut self, mut waiter: Waiter) -> usize {
        let known = self.waiting.iter().position(|other| other.proposer.node == waiter.proposer.node);
        if let Some(position) = known {
            let earlier = self.waiting.remove(position);
            // A request that began much later is another one.
            let is_same_request = waiter.since < earlier.since + TURN;
            if is_same_request {
                waiter.first_seen = earlier.first_seen;
            }
            // A host whose clock is slow seems to have come later each time that it asks. It must not lose its turn by that.
            let has_turn = earlier.is_notified && earlier.proposer == waiter.proposer;
            if has_turn {
                waiter.since = waiter.since.min(earlier.since);
            }
            waiter.is_notified = earlier.is_notified;
        }
        if self.waiting.is_empty() {
            self.turn = self.turn.max(waiter.last_seen);
        }
        let position = self.waiting.partition_point(|other| other.rank() < waiter.rank());
        self.waiting.insert(position, waiter);
        self.waiting.truncate(limits::LEASE_WAITERS);
        position
    }

    /// Number of waiting hosts that may not rest. Once a free slot was not taken within a turn, that is all of them.
    pub(super) fn awake(&self, now: Instant) -> usize {
        let has_missed_turn = self.admitted(now) > self.free_slots();
        if has_missed_turn {
            return usize::MAX;
        }
        let slots = self.grants.first().map_or(self.free_slots(), |grant| grant.slots as usize);
        slots + AWAKE
    }

    /// Whether this host has not just come, asked or been woken. Hosts that have waited equally long swap positions when
    /// they ask, and would otherwise wake each other without a pause.
    pub(super) fn is_settled(&self, proposer: &ProposerId, now: Instant) -> bool {
        match self.waiting.iter().find(|waiter| waiter.proposer == *proposer) {
            Some(waiter) => waiter.is_resting(now) || waiter.last_seen + TURN <= now,
            None => self.waiting.len() >= limits::LEASE_WAITERS,
        }
    }

    /// Lets this host rest until then if it is far enough back in the queue, or has found no room in it.
    pub(super) fn let_rest(&mut self, proposer: &ProposerId, now: Instant, until: Instant) -> bool {
        let Some(position) = self.waiting.iter().position(|waiter| waiter.proposer == *proposer) else {
            return true;
        };
        let may_rest = position >= self.awake(now);
        if may_rest {
            self.waiting[position].last_seen = until;
        }
        may_rest
    }
}
