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
pub(super) struct Party {
    pub(super) node: Text,
    pub(super) run: u64,
}

/// A place that is granted.
#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(super) struct Grant {
    pub(super) to: Party,
    pub(super) of: u8,
    pub(super) place: u8,
    pub(super) number: u64,
    pub(super) ballot: u64,
    pub(super) since: Instant,
    pub(super) until: Instant,
    /// Time of it that the holder needs to end its work.
    pub(super) ends_in: Duration,
}

/// A host that waits.
#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(super) struct Waiter {
    pub(super) who: Party,
    pub(super) of: u8,
    pub(super) priority: i32,
    pub(super) takes_back: bool,
    pub(super) since: Instant,
    /// Time at which this voter heard of it first.
    pub(super) came: Instant,
    /// Time from which its silence counts: that of its last ask, or the end of its rest.
    pub(super) heard: Instant,
    /// Whether it knows that it may take a free place.
    pub(super) is_woken: bool,
}

/// Knowledge of a voter about a name.
#[derive(Clone, Debug, Hash, Serialize, Deserialize)]
pub(super) struct Lease {
    /// Lowest ballot that is accepted.
    pub(super) next: u64,
    pub(super) promised: Option<(u64, Party)>,
    pub(super) grants: Vec<Grant>,
    /// By priority, and then by the time for which they have waited.
    pub(super) waiting: Vec<Waiter>,
    /// Beginning of the first host's turn, if a place is free.
    pub(super) turn: Instant,
    /// The host that got a place last, and when.
    pub(super) last: Option<(Text, Instant)>,
}

impl Waiter {
    fn rank(&self) -> impl Ord + use<'_> {
        (std::cmp::Reverse(self.priority), self.since, &self.who)
    }
}

impl Lease {
    pub(super) fn new(next: u64, now: Instant) -> Lease {
        Lease { next, promised: None, grants: Vec::new(), waiting: Vec::new(), turn: now, last: None }
    }

    /// Number of waiting hosts that may take a place now.
    pub(super) fn admitted(&self, now: Instant) -> usize {
        match self.free() {
            0 => 0,
            free => free + (now.since(self.turn).as_nanos() / TURN.as_nanos()) as usize,
        }
    }

    /// Number of free places. While nobody holds the name, the first one that waits decides how many there are.
    pub(super) fn free(&self) -> usize {
        let held = self.grants.first().map(|grant| grant.of);
        let of = held.or(self.waiting.first().map(|waiter| waiter.of)).unwrap_or(1);
        (of as usize).saturating_sub(self.grants.len())
    }

    /// Begins the first host's turn.
    pub(super) fn begin_turn(&mut self, at: Instant) {
        self.turn = at;
        self.waiting.iter_mut().for_each(|waiter| waiter.is_woken = false);
    }

    /// Remembers that a host waits, and returns its place in the queue.
    pub(super) fn enlist(&mut self, waiter: Waiter) -> usize {
        let who = waiter.who.node.clone();
        let known = self.waiting.iter().position(|other| other.who.node == who);
        let known = known.map(|place| self.waiting.remove(place));
        let is_woken = known.as_ref().is_some_and(|known| known.is_woken);
        // A host whose clock is slow seems to have come later each time that it asks. It must not lose its turn by that.
        let called = known.as_ref().filter(|known| known.is_woken && known.who == waiter.who);
        let since = called.map_or(waiter.since, |known| known.since.min(waiter.since));
        // A wish that is much younger is another one.
        let came =
            known.filter(|known| waiter.since < known.since + TURN).map_or(waiter.came, |known| known.came);
        if self.waiting.is_empty() {
            self.turn = self.turn.max(waiter.heard);
        }
        if self.waiting.len() < limits::LEASE_WAITERS {
            let waiter = Waiter { since, came, is_woken, ..waiter };
            let place = self.waiting.partition_point(|other| other.rank() < waiter.rank());
            self.waiting.insert(place, waiter);
            return place;
        }
        self.waiting.len()
    }

    /// Number of waiting hosts that may not rest. While a place is free that is all, as soon as a turn has passed in vain.
    pub(super) fn awake(&self, now: Instant) -> usize {
        let places = self.grants.first().map_or(self.free(), |grant| grant.of as usize);
        if self.admitted(now) > self.free() { usize::MAX } else { places + AWAKE }
    }

    /// Whether this host has not just come, asked or been woken. Hosts that have waited equally long change places when they
    /// ask, and would otherwise wake each other without a pause.
    pub(super) fn is_settled(&self, who: &Party, now: Instant) -> bool {
        match self.waiting.iter().find(|waiter| waiter.who == *who) {
            Some(waiter) => waiter.heard > now || waiter.heard + TURN <= now,
            None => self.waiting.len() >= limits::LEASE_WAITERS,
        }
    }

    /// Lets this host rest until then if it is far enough back in the queue, or has found no room in it.
    pub(super) fn let_rest(&mut self, who: &Party, now: Instant, until: Instant) -> bool {
        let Some(place) = self.waiting.iter().position(|waiter| waiter.who == *who) else { return true };
        let rests = place >= self.awake(now);
        if rests {
            self.waiting[place].heard = until;
        }
        rests
    }

    /// Time that this holder has been granted to end its work.
    pub(super) fn ends_in(&self, holder: &Party) -> Duration {
        self.grants.iter().find(|grant| grant.to == *holder).map_or(Duration::ZERO, |grant| grant.ends_in)
    }

    pub(super) fn taken(&self) -> u64 {
        self.grants.iter().fold(0, |taken, grant| taken | 1 << grant.place)
    }

    /// Why a host cannot get a place, if that is so whatever its ballot.
    pub(super) fn refusal(&self, of: u8, place: Option<u8>) -> Option<Reply> {
        let first = self.grants.first()?;
        if first.of != of {
            return Some(Reply::Size { of: first.of });
        }
        let by = match place {
            Some(place) => self.grants.iter().find(|grant| grant.place == place)?,
            None if self.grants.len() < of as usize => return None,
            None => first,
        };
        Some(Reply::Held { by: by.to.node.clone() })
    }
}
