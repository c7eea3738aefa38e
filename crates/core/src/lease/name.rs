//! What a voter knows of one name: its grants, and the queue of hosts that wait for it.

use super::message::Reply;
use crate::limits;
use crate::text::Text;
use crate::time::{Duration, Instant};
use serde::{Deserialize, Serialize};

/// Time in which a waiting host can take a free place before the next one may try too.
pub(super) const TURN: Duration = Duration::from_millis(500);

/// Waiting hosts that do not rest, beside one for each place. They can die without delaying the next holder.
const AWAKE: usize = 2;

/// A host in one life of its agent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct ProposerId {
    pub(super) node: Text,
    pub(super) run: u64,
}

/// A place that is granted.
#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(super) struct Grant {
    pub(super) holder: ProposerId,
    pub(super) slots: u8,
    pub(super) slot: u8,
    pub(super) token: u64,
    pub(super) ballot: u64,
    pub(super) since: Instant,
    pub(super) until: Instant,
    /// Time of it that the holder needs to end its work.
    pub(super) ends_in: Duration,
}

/// A host that waits.
#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(super) struct Waiter {
    pub(super) proposer: ProposerId,
    pub(super) slots: u8,
    pub(super) priority: i32,
    pub(super) preempts: bool,
    pub(super) since: Instant,
    /// Time at which this voter heard of it first.
    pub(super) first_seen: Instant,
    /// Time from which its silence counts: that of its last ask, or the end of its rest.
    pub(super) last_seen: Instant,
    /// Whether it knows that it may take a free place.
    pub(super) is_notified: bool,
}

/// Knowledge of a voter about a name.
#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(super) struct LeaseState {
    /// Lowest ballot that is accepted.
    pub(super) min_ballot: u64,
    pub(super) promised: Option<(u64, ProposerId)>,
    pub(super) grants: Vec<Grant>,
    /// By priority, and then by the time for which they have waited.
    pub(super) waiting: Vec<Waiter>,
    /// Beginning of the first host's turn, if a place is free.
    pub(super) turn: Instant,
    /// The host that got a place last, and when.
    pub(super) last_grant: Option<(Text, Instant)>,
}

impl Waiter {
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

    /// Number of waiting hosts that may take a place now.
    pub(super) fn admitted(&self, now: Instant) -> usize {
        match self.free_slots() {
            0 => 0,
            free_slots => free_slots + (now.since(self.turn).as_nanos() / TURN.as_nanos()) as usize,
        }
    }

    /// Number of free places. While nobody holds the name, the first one that waits decides how many there are.
    pub(super) fn free_slots(&self) -> usize {
        let held = self.grants.first().map(|grant| grant.slots);
        let slots = held.or(self.waiting.first().map(|waiter| waiter.slots)).unwrap_or(1);
        (slots as usize).saturating_sub(self.grants.len())
    }

    /// Begins the first host's turn.
    pub(super) fn begin_turn(&mut self, at: Instant) {
        self.turn = at;
        self.waiting.iter_mut().for_each(|waiter| waiter.is_notified = false);
    }

    /// Remembers that a host waits, and returns its place in the queue.
    pub(super) fn enqueue(&mut self, waiter: Waiter) -> usize {
        let proposer = waiter.proposer.node.clone();
        let known = self.waiting.iter().position(|other| other.proposer.node == proposer);
        let known = known.map(|slot| self.waiting.remove(slot));
        let is_notified = known.as_ref().is_some_and(|known| known.is_notified);
        // A host whose clock is slow seems to have come later each time that it asks. It must not lose its turn by that.
        let called = known.as_ref().filter(|known| known.is_notified && known.proposer == waiter.proposer);
        let since = called.map_or(waiter.since, |known| known.since.min(waiter.since));
        // A wish that is much younger is another one.
        let first_seen = known
            .filter(|known| waiter.since < known.since + TURN)
            .map_or(waiter.first_seen, |known| known.first_seen);
        if self.waiting.is_empty() {
            self.turn = self.turn.max(waiter.last_seen);
        }
        if self.waiting.len() < limits::LEASE_WAITERS {
            let waiter = Waiter { since, first_seen, is_notified, ..waiter };
            let slot = self.waiting.partition_point(|other| other.rank() < waiter.rank());
            self.waiting.insert(slot, waiter);
            return slot;
        }
        self.waiting.len()
    }

    /// Number of waiting hosts that may not rest. While a place is free that is all, as soon as a turn has passed in vain.
    pub(super) fn awake(&self, now: Instant) -> usize {
        let slots = self.grants.first().map_or(self.free_slots(), |grant| grant.slots as usize);
        if self.admitted(now) > self.free_slots() { usize::MAX } else { slots + AWAKE }
    }

    /// Whether this host has not just come, asked or been woken. Hosts that have waited equally long change places when they
    /// ask, and would otherwise wake each other without a pause.
    pub(super) fn is_settled(&self, proposer: &ProposerId, now: Instant) -> bool {
        match self.waiting.iter().find(|waiter| waiter.proposer == *proposer) {
            Some(waiter) => waiter.last_seen > now || waiter.last_seen + TURN <= now,
            None => self.waiting.len() >= limits::LEASE_WAITERS,
        }
    }

    /// Lets this host rest until then if it is far enough back in the queue, or has found no room in it.
    pub(super) fn let_rest(&mut self, proposer: &ProposerId, now: Instant, until: Instant) -> bool {
        let Some(slot) = self.waiting.iter().position(|waiter| waiter.proposer == *proposer) else {
            return true;
        };
        let rests = slot >= self.awake(now);
        if rests {
            self.waiting[slot].last_seen = until;
        }
        rests
    }

    /// Time that this holder has been granted to end its work.
    pub(super) fn ends_in(&self, holder: &ProposerId) -> Duration {
        self.grants.iter().find(|grant| grant.holder == *holder).map_or(Duration::ZERO, |grant| grant.ends_in)
    }

    pub(super) fn taken_slots(&self) -> u64 {
        self.grants.iter().fold(0, |taken_slots, grant| taken_slots | 1 << grant.slot)
    }

    /// Why a host cannot get a place, if that is so whatever its ballot.
    pub(super) fn conflict(&self, slots: u8, slot: Option<u8>) -> Option<Reply> {
        let first = self.grants.first()?;
        if first.slots != slots {
            return Some(Reply::Size { of: first.slots });
        }
        let by = match slot {
            Some(slot) => self.grants.iter().find(|grant| grant.slot == slot)?,
            None if self.grants.len() < slots as usize => return None,
            None => first,
        };
        Some(Reply::Held { by: by.holder.node.clone() })
    }
}
