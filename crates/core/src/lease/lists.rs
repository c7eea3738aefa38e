//! Conflicting static voter lists in the same cluster (leases.md 2).
//!
//! Two lists can have disjoint quorums, so each voter announces its list to all members before it votes. Other hosts
//! announce theirs to the voters, some of which may remember them as voters of an earlier list.
//! The invariant: while a voter knows of another active list, and for as long as a lease under that list may still last,
//! it grants nothing new. A list is active if a majority of its own voters has it, unless that is a single host without a lease.
//! A voter that changes its list leaves grants behind. It announces how long they last, and the voters of the new list wait.
//! The new list's quorums have not seen the other list's ballots, so its voters skip them at the end of that wait.

use std::collections::BTreeMap;

use super::message::{LONGEST, Roll};
use super::{Leases, Terms};
use crate::limits;
use crate::text::Text;
use crate::time::{Duration, Instant};
use serde::{Deserialize, Serialize};

/// Time after which a host announces its list again, for members that have missed it.
const ANNOUNCE_INTERVAL: Duration = Duration::from_mins(1);

/// Time for which an announcement is valid. Two messages may be lost.
const ANNOUNCEMENT_TTL: Duration = Duration::from_secs(150);

/// Times that a host repeats its list right after its start, before the first new lease can be granted.
const REPEATS: u8 = 2;

/// Knowledge about lists that outlives a graceful restart.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct ListMemory {
    /// End of that run of the agent.
    ended: Instant,
    /// End of its last grant under its own list.
    granted_until: Instant,
    /// End of its last grant under earlier lists.
    earlier_until: Instant,
    /// Time for which it would have stayed blocked without further announcements.
    blocked_for: Duration,
    is_shared: bool,
}

/// What the last run has left about lists.
#[derive(Clone, Copy, Debug)]
pub(super) struct LastRun {
    pub(super) memory: ListMemory,
    pub(super) had_same_list: bool,
}

/// The lists that other voters have announced, and when this host announces its own.
#[derive(Clone, Debug)]
pub(super) struct VoterLists {
    /// By the sender's name. It has only lists that differ from the own one.
    received: BTreeMap<Text, Received>,
    /// End of the leases under lists that are not active any more.
    blocked_until: Instant,
    /// Whether another list may have issued fencing tokens that this host has not skipped yet.
    has_conflict: bool,
    /// End of the grants that this host gave under earlier lists.
    earlier_until: Instant,
    announce_at: Instant,
    /// Early repeats of the announcement that are left.
    repeats: u8,
    /// Whether another host uses the own list too, or this one has had a lease as its only voter.
    is_shared: bool,
}

#[derive(Clone, Debug)]
struct Received {
    announcement: Roll,
    expires: Instant,
}

impl ListMemory {
    /// Whether an agent can have written this before now.
    pub(super) fn is_valid(&self, now: Instant) -> bool {
        let grants_left = self.granted_until.max(self.earlier_until).since(now);
        self.ended <= now && grants_left <= LONGEST && self.blocked_for / 2 <= LONGEST
    }
}

impl VoterLists {
    pub(super) fn new(now: Instant, terms: &Terms, last_run: Option<LastRun>) -> VoterLists {
        let mut lists = VoterLists {
            received: BTreeMap::new(),
            blocked_until: Instant::ORIGIN,
            has_conflict: false,
            earlier_until: Instant::ORIGIN,
            announce_at: now,
            repeats: REPEATS,
            is_shared: false,
        };
        let Some(LastRun { memory, had_same_list }) = last_run else { return lists };
        if had_same_list {
            // A voter of another list that started during a short absence still abstains, and both hear of each other in
            // time. After a long one, this voter listens first.
            let half = terms.time / 2;
            let listens_for = if now.since(memory.ended) > half { half } else { Duration::ZERO };
            lists.blocked_until = now + memory.blocked_for.max(listens_for);
            // The memory does not say why the last run was blocked, and skipping ballots without need does no harm.
            lists.has_conflict = !memory.blocked_for.is_zero();
            lists.earlier_until = memory.earlier_until;
            lists.is_shared = memory.is_shared;
        } else {
            lists.earlier_until = memory.earlier_until.max(memory.granted_until);
        }
        // The quorums of this list do not know the holders of its earlier grants.
        lists.block_until(lists.earlier_until);
        lists
    }

    /// Knowledge for the next run. `granted_until` is the end of the last grant of this one.
    pub(super) fn into_memory(mut self, now: Instant, granted_until: Instant) -> ListMemory {
        self.extend_block(now);
        let VoterLists { blocked_until, earlier_until, is_shared, .. } = self;
        ListMemory {
            ended: now,
            granted_until,
            earlier_until,
            blocked_for: blocked_until.since(now),
            is_shared,
        }
    }

    /// Ends all announcements, because a managed list has replaced the static ones.
    pub(super) fn retire(&mut self, now: Instant) {
        self.extend_block(now);
        self.received.clear();
        self.announce_at = Instant::NEVER;
        // This keeps `activate` from scheduling another announcement.
        self.is_shared = true;
    }

    /// Whether grants that this host gave under an earlier list may still be live.
    pub(super) fn has_earlier(&self, now: Instant) -> bool {
        now < self.earlier_until
    }

    /// Records that the own list is in use, by another host or for a lease. A list of a single voter is active only then,
    /// so that is announced.
    pub(super) fn activate(&mut self, now: Instant) {
        if !self.is_shared {
            self.is_shared = true;
            self.announce_at = self.announce_at.min(now);
        }
    }

    /// Records another host's announcement.
    pub(super) fn on_announcement(
        &mut self,
        now: Instant,
        from: &[u8],
        announcement: Roll,
        own_fingerprint: u64,
    ) {
        self.extend_block(now);
        let is_own_list = announcement.list == own_fingerprint;
        if is_own_list {
            // The margin allows for a slow clock at the sender and a fast one here.
            self.block_until(now + Duration::from_millis(announcement.earlier) * 5 / 4);
            self.has_conflict |= announcement.earlier > 0;
            self.activate(now);
        }
        let sender_votes = announcement.voters.iter().any(|voter| **voter == *from);
        let has_room = self.received.len() < limits::LEASE_LISTS || self.received.contains_key(from);
        if is_own_list || !sender_votes {
            self.received.remove(from);
        } else if has_room {
            self.received.insert(from.into(), Received { announcement, expires: now + ANNOUNCEMENT_TTL });
        }
    }

    /// Forgets the other list of a voter that has left the cluster, or uses the own list now.
    pub(super) fn forget(&mut self, now: Instant, node: &[u8]) {
        if self.received.contains_key(node) {
            self.extend_block(now);
            self.received.remove(node);
        }
    }

    /// Drops expired announcements. Returns this host's own if it is due.
    pub(super) fn tick(&mut self, now: Instant, terms: &Terms, longest: Duration) -> Option<Roll> {
        if self.received.values().any(|received| received.expires <= now) {
            self.extend_block(now);
            self.received.retain(|_, received| received.expires > now);
        }
        if self.announce_at > now {
            return None;
        }
        let interval = if self.repeats > 0 { terms.resend_interval() * 2 } else { ANNOUNCE_INTERVAL };
        self.announce_at = now + interval;
        self.repeats = self.repeats.saturating_sub(1);
        if terms.voters.is_empty() {
            return None;
        }
        Some(self.announcement(now, terms, longest, true))
    }

    /// This host's announcement. `longest` is its longest grant duration.
    pub(super) fn announcement(
        &self,
        now: Instant,
        terms: &Terms,
        longest: Duration,
        wants_reply: bool,
    ) -> Roll {
        Roll {
            list: terms.fingerprint,
            voters: terms.voters.clone(),
            longest: longest.as_millis() as u64,
            // It is rounded up, because the receiver must not stop waiting too early.
            earlier: self.earlier_until.since(now).as_nanos().div_ceil(1_000_000) as u64,
            is_shared: self.is_shared,
            asks: wants_reply,
        }
    }

    pub(super) fn due(&self) -> Instant {
        self.received.values().map(|received| received.expires).fold(self.announce_at, Instant::min)
    }

    /// A voter of another active list.
    pub(super) fn rival(&self) -> Option<&Text> {
        self.received
            .iter()
            .find(|(_, received)| self.is_active(&received.announcement))
            .map(|(voter, _)| voter)
    }

    /// Whether nothing new may be granted.
    pub(super) fn blocks_grants(&self, now: Instant) -> bool {
        now < self.blocked_until || self.rival().is_some()
    }

    /// Whether the leases of another list have all ended since the last call.
    pub(super) fn take_end_of_conflict(&mut self, now: Instant) -> bool {
        !self.blocks_grants(now) && std::mem::take(&mut self.has_conflict)
    }

    /// Blocks for as long as a lease may last that an active list grants now. This precedes each change of `received`,
    /// because a list's leases outlive its announcements.
    fn extend_block(&mut self, now: Instant) {
        let active = self.announcements().filter(|announcement| self.is_active(announcement));
        if let Some(longest) = active.map(|announcement| announcement.longest).max() {
            self.block_until(now + Duration::from_millis(longest));
            self.has_conflict = true;
        }
    }

    /// Keeps this voter from granting new leases before this time, also in its next run.
    pub(super) fn block_until(&mut self, end: Instant) {
        self.blocked_until = self.blocked_until.max(end);
    }

    /// Whether a majority of a list's own voters has it, and it is in use.
    fn is_active(&self, list: &Roll) -> bool {
        let same_list = || self.announcements().filter(|announcement| announcement.list == list.list);
        let voters = same_list().count();
        let has_majority = voters > list.voters.len() / 2;
        let is_in_use = voters > 1 || same_list().any(|announcement| announcement.is_shared);
        has_majority && is_in_use
    }

    fn announcements(&self) -> impl Iterator<Item = &Roll> {
        self.received.values().map(|received| &received.announcement)
    }
}

/// Tells the machine the time of day, in microseconds since 1970. A voter needs it when a conflict of lists ends.
pub fn set_time_of_day(leases: &mut Leases, microseconds: u64) {
    leases.time_of_day = microseconds;
}
