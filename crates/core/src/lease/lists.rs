//! Other lists of voters in the same cluster.
//!
//! Two lists can have majorities that do not know of each other, so each voter tells all members its list before it votes.
//! Other hosts tell the voters, some of which may remember them as voters of an earlier list.
//! The invariant: while a voter knows of another list that counts, and for as long as a lease under that list may still
//! run, it grants nothing new. A list counts if a majority of its own voters has it, and not just a single host.
//! A voter that changes its list leaves grants behind. It tells for how long they run, and the voters of the new list wait.

use super::Terms;
use super::message::{LONGEST, Roll};
use crate::limits;
use crate::text::Text;
use crate::time::{Duration, Instant};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Time after which a voter tells its list again, for members that have not heard it.
const ANNOUNCE_INTERVAL: Duration = Duration::from_mins(1);

/// Time after which a voter that tells nothing any more is forgotten. Two messages may be lost.
const ANNOUNCEMENT_TTL: Duration = Duration::from_secs(150);

/// Times that a host repeats its list right after its start, before the first new lease can be granted.
const REPEATS: u8 = 2;

/// Knowledge about lists that outlives a restart in order.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct ListMemory {
    /// End of that life of the agent.
    ended: Instant,
    /// End of its last grant under its list, and under earlier ones.
    granted: Instant,
    earlier: Instant,
    /// Time for which it would have granted nothing new if it had heard of no other list any more.
    blocked_for: Duration,
    is_shared: bool,
}

/// Lists that other voters have told, by their names, and when this one speaks.
#[derive(Clone, Debug)]
pub(super) struct VoterLists {
    /// Only lists that differ from the own one.
    received: BTreeMap<Text, (Roll, Instant)>,
    /// End of the time for which leases under lists that do not count any more may run.
    blocked_until: Instant,
    /// End of the grants that this host gave under earlier lists.
    earlier: Instant,
    /// Time at which the own list is told again, and the repeats that are left.
    announce_at: Instant,
    repeats: u8,
    /// Whether another host uses the own list too.
    is_shared: bool,
}

impl ListMemory {
    /// Whether an agent can have written this before now.
    pub(super) fn is_valid(&self, now: Instant) -> bool {
        self.ended <= now && self.granted.max(self.earlier).since(now).max(self.blocked_for / 2) <= LONGEST
    }
}

impl VoterLists {
    /// `legacy` is that of the last life, with whether that had the same list.
    pub(super) fn new(now: Instant, terms: &Terms, list_memory: Option<(ListMemory, bool)>) -> VoterLists {
        let (mut blocked_until, mut earlier, mut is_shared) = (Instant::ORIGIN, Instant::ORIGIN, false);
        match list_memory {
            Some((last, true)) => {
                // A voter of another list that started during a short absence still abstains, and both hear of each other
                // in time. After a long one, this voter listens first.
                let half = terms.time / 2;
                let listens = if now.since(last.ended) > half { half } else { Duration::ZERO };
                blocked_until = now + last.blocked_for.max(listens);
                (earlier, is_shared) = (last.earlier, last.is_shared);
            }
            Some((last, false)) => earlier = last.earlier.max(last.granted),
            None => {}
        }
        let blocked_until = blocked_until.max(earlier);
        VoterLists {
            received: BTreeMap::new(),
            blocked_until,
            earlier,
            announce_at: now,
            repeats: REPEATS,
            is_shared,
        }
    }

    /// Knowledge for the next life. `granted` is the end of the last grant of this one.
    pub(super) fn into_memory(mut self, now: Instant, granted: Instant) -> ListMemory {
        self.extend_block(now);
        let VoterLists { blocked_until, earlier, is_shared, .. } = self;
        ListMemory { ended: now, granted, earlier, blocked_for: blocked_until.since(now), is_shared }
    }

    /// Ends all announcements, because a managed list has replaced the static ones.
    pub(super) fn retire(&mut self, now: Instant) {
        self.extend_block(now);
        self.received.clear();
        (self.announce_at, self.is_shared) = (Instant::NEVER, true);
    }

    /// Whether grants that this host gave under an earlier list may still run.
    pub(super) fn has_earlier(&self, now: Instant) -> bool {
        now < self.earlier
    }

    /// Takes note that another host uses the own list. A list of a single voter counts only then, and this voter says so.
    pub(super) fn on_shared(&mut self, now: Instant) {
        if !self.is_shared {
            self.is_shared = true;
            self.announce_at = self.announce_at.min(now);
        }
    }

    /// Takes note of what a voter tells.
    pub(super) fn on_announcement(&mut self, now: Instant, from: &[u8], roll: Roll, own: u64) {
        self.extend_block(now);
        if roll.list == own {
            // The sender's clock may be slow, and this one fast.
            self.blocked_until = self.blocked_until.max(now + Duration::from_millis(roll.earlier) * 5 / 4);
            self.on_shared(now);
        }
        if roll.list == own || !roll.voters.iter().any(|voter| **voter == *from) {
            self.received.remove(from);
        } else if self.received.len() < limits::LEASE_LISTS || self.received.contains_key(from) {
            self.received.insert(from.into(), (roll, now));
        }
    }

    /// Forgets the other list of a voter that has left the cluster, or uses the own list now.
    pub(super) fn forget(&mut self, now: Instant, node: &[u8]) {
        if self.received.contains_key(node) {
            self.extend_block(now);
            self.received.remove(node);
        }
    }

    /// Does what is due. Returns what this host tells now: all members if it votes, and otherwise the voters.
    pub(super) fn tick(&mut self, now: Instant, terms: &Terms, longest: Duration) -> Option<Roll> {
        if self.received.values().any(|(_, at)| *at + ANNOUNCEMENT_TTL <= now) {
            self.extend_block(now);
            self.received.retain(|_, (_, at)| *at + ANNOUNCEMENT_TTL > now);
        }
        if self.announce_at > now {
            return None;
        }
        self.announce_at =
            now + if self.repeats > 0 { terms.resend_interval() * 2 } else { ANNOUNCE_INTERVAL };
        self.repeats = self.repeats.saturating_sub(1);
        (!terms.voters.is_empty()).then(|| self.announcement(now, terms, longest, true))
    }

    /// What this host tells of itself. `longest` is the longest time of its grants.
    pub(super) fn announcement(&self, now: Instant, terms: &Terms, longest: Duration, asks: bool) -> Roll {
        let (list, voters) = (terms.fingerprint, terms.voters.clone());
        let earlier = self.earlier.since(now).as_nanos().div_ceil(1_000_000) as u64;
        Roll { list, voters, longest: longest.as_millis() as u64, earlier, is_shared: self.is_shared, asks }
    }

    pub(super) fn due(&self) -> Instant {
        self.received.values().map(|(_, at)| *at + ANNOUNCEMENT_TTL).fold(self.announce_at, Instant::min)
    }

    /// A voter of another list because of which nothing new may be granted.
    pub(super) fn rival(&self) -> Option<&Text> {
        self.received.iter().find(|(_, (roll, _))| self.is_active(roll)).map(|(voter, _)| voter)
    }

    /// Whether nothing new may be granted.
    pub(super) fn blocks_grants(&self, now: Instant) -> bool {
        now < self.blocked_until || self.rival().is_some()
    }

    /// Remembers for how long leases may still run under lists that count now, before something changes.
    fn extend_block(&mut self, now: Instant) {
        let longest =
            self.received.values().filter(|(roll, _)| self.is_active(roll)).map(|(roll, _)| roll.longest);
        if let Some(longest) = longest.max() {
            self.blocked_until = self.blocked_until.max(now + Duration::from_millis(longest));
        }
    }

    /// Whether a majority of a list's own voters has it.
    fn is_active(&self, list: &Roll) -> bool {
        let alike = self.received.values().filter(|(roll, _)| roll.list == list.list);
        let (count, is_shared) =
            alike.fold((0, false), |(count, is_shared), (roll, _)| (count + 1, is_shared || roll.is_shared));
        count > list.voters.len() / 2 && (count > 1 || is_shared)
    }
}
