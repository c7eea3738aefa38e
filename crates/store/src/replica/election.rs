//! The election timer of a replica that does not lead.
//!
//! An election takes two syncs in a row: the candidate's, and then its voters'. The engine's timeout knows nothing of disks, so
//! this timer stands still for as long as they may take. Invariant: on quick disks, the first two attempts are not delayed.

use super::TICK;
use super::writes::Writes;
use crate::log::Log;
use raft::eraftpb::Message;
use raft::{Raft, StateRole};
use std::ops::Range;
use villein_core::backoff::Backoff;
use villein_core::rng::Rng;
use villein_core::time::{Duration, Instant};

/// Ticks without a heartbeat after which an election begins.
pub(super) const ELECTION: Range<usize> = 5..11;

/// Extra time for the votes of others, from the second attempt in a row on.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(8));

/// Time for which a replica that has given way lets others campaign first, and by how much it waits longer than they do.
const RELUCTANCE: Duration = Duration::from_mins(10);
const HEAD_START: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(super) struct ElectionTimer {
    ticks: usize,
    /// The last term whose election needs no further pause.
    settled_term: u64,
    paused_until: Instant,
    reluctant_until: Instant,
    /// Whether it has given way, and has seen no other leader since. It then also waits for others that are reluctant.
    was_last_leader: bool,
}

impl ElectionTimer {
    pub(super) fn new(term: u64, now: Instant) -> ElectionTimer {
        ElectionTimer {
            ticks: ELECTION.start,
            settled_term: term,
            paused_until: now,
            reluctant_until: now,
            was_last_leader: false,
        }
    }

    /// This replica has given way, for a fault that would not keep it from being elected again.
    pub(super) fn be_reluctant(&mut self, now: Instant) {
        self.reluctant_until = now + RELUCTANCE;
        self.was_last_leader = true;
    }

    /// The fault has ended.
    pub(super) fn be_willing(&mut self, now: Instant) {
        self.reluctant_until = now;
    }

    pub(super) fn is_reluctant(&self, now: Instant) -> bool {
        now < self.reluctant_until
    }

    /// Sets the engine's timeout, which it would otherwise draw from the thread's generator.
    pub(super) fn draw_timeout(&mut self, raft: &mut Raft<Log>, rng: &mut Rng, now: Instant) {
        if raft.election_elapsed == 0 {
            self.ticks = ELECTION.start + rng.below(ELECTION.len());
        }
        raft.set_randomized_election_timeout(if self.is_reluctant(now) {
            ELECTION.end - 1
        } else {
            self.ticks
        });
    }

    /// Whether this tick counts towards the timeout.
    pub(super) fn runs(&mut self, raft: &Raft<Log>, writes: &Writes, now: Instant) -> bool {
        let is_electing = raft.leader_id == raft::INVALID_ID && raft.vote != raft::INVALID_ID;
        if raft.leader_id != raft::INVALID_ID {
            self.settled_term = raft.term;
            self.was_last_leader &= raft.leader_id == raft.id;
        }
        if is_electing && self.settled_term < raft.term {
            // The request or the vote has not even left yet.
            if !writes.has_synced_vote(raft.store().hard_state) {
                return false;
            }
            self.settled_term = raft.term;
            self.paused_until = now + patience(raft, writes);
        }
        if raft.election_elapsed == 0 && raft.leader_id != raft::INVALID_ID {
            self.paused_until = now;
        }
        if now < self.paused_until {
            return false;
        }
        // The pause comes only after the shortest timeout, because until then this replica would refuse to vote for another.
        if self.is_reluctant(now) && raft.election_elapsed == ELECTION.start {
            self.paused_until = now + if self.was_last_leader { HEAD_START * 2 } else { HEAD_START };
        }
        true
    }
}

/// Withdraws a pre-vote that has crossed that of a better candidate. Otherwise each grants the other's, both vote for themselves,
/// and slow disks make the next attempt wait for seconds.
pub(super) fn break_tie(raft: &mut Raft<Log>, request: &Message) {
    let has_crossed =
        raft.state == StateRole::PreCandidate && raft.election_elapsed == 0 && request.term == raft.term + 1;
    let own = raft.store().position();
    if has_crossed && (request.log_term, request.index, request.from) > (own.term, own.index, raft.id) {
        let term = raft.term;
        raft.become_follower(term, raft::INVALID_ID);
    }
}

/// Time for the other voters' syncs. This disk's time is the first guess, and failed attempts show that theirs are slower.
fn patience(raft: &Raft<Log>, writes: &Writes) -> Duration {
    // Each leader appends an entry, so the terms after that of the last entry have had none.
    let attempt = raft.term.saturating_sub(raft.store().position().term);
    let backoff = match attempt.checked_sub(2) {
        Some(doublings) => BACKOFF.nth(u32::try_from(doublings).unwrap_or(u32::MAX)),
        None => Duration::ZERO,
    };
    let own_sync = writes.last_write_time();
    // A voter may have to rewrite its file, which takes two syncs.
    backoff + if own_sync >= TICK { (own_sync * 2).min(BACKOFF.max()) } else { Duration::ZERO }
}
