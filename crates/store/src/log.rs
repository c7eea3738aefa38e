//! The log in memory, which the engine reads.
//!
//! The snapshot for a follower is always the newest state, so it names every learner.
//!
//! Invariants: `entries` follow `base` without a gap. The state is that of an index between the two ends, so an entry is
//! neither replaced after it was applied, nor dropped before.

use crate::state::{Applied, Entry, State};
use raft::eraftpb::{self, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};
use serde::{Deserialize, Serialize};
use villein_core::store::{LogVersion, Position};
use xxhash_rust::xxh64::xxh64;

/// What a replica must remember beside its entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HardState {
    pub(crate) term: u64,
    /// The replica that has this one's vote in `term`, or 0.
    pub(crate) vote: u64,
    /// The last entry that is known to be committed.
    pub(crate) commit: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Log {
    /// The last entry that was dropped.
    base: Position,
    entries: Vec<Entry>,
    /// Weight of those that are applied. They are kept for followers that are a little behind.
    applied_weight: usize,
    /// The digests of the state at `base`, and after each applied entry.
    digests: Vec<u64>,
    pub(crate) hard_state: HardState,
    /// `None` until a new replica gets its first snapshot.
    pub(crate) state: Option<State>,
}

impl HardState {
    pub(crate) fn has_same_vote(self, other: HardState) -> bool {
        self.term == other.term && self.vote == other.vote
    }

    /// Whether Raft allows a replica to go from `earlier` to this. A second vote in one term could elect two leaders.
    pub(crate) fn may_follow(self, earlier: HardState) -> bool {
        let keeps_vote = earlier.vote == raft::INVALID_ID || self.vote == earlier.vote;
        let term_is_allowed = self.term > earlier.term || (self.term == earlier.term && keeps_vote);
        term_is_allowed && self.commit >= earlier.commit
    }
}

impl Log {
    /// Replaces all entries by a snapshot.
    pub(crate) fn install(&mut self, state: State) {
        self.base = Position { term: state.term, index: state.index };
        self.entries = Vec::new();
        self.applied_weight = 0;
        self.digests = vec![state.digest()];
        self.hard_state.term = self.hard_state.term.max(state.term);
        self.hard_state.commit = state.index;
        self.state = Some(state);
    }

    /// Adds entries, in place of those from their first index on.
    pub(crate) fn append(&mut self, entries: Vec<Entry>) {
        let Some(first) = entries.first() else { return };
        assert!(self.state.is_some(), "entries follow a snapshot");
        assert!(first.index > self.applied(), "an applied entry is never replaced");
        assert!(first.index <= self.position().index + 1, "the log has no gap");
        self.entries.truncate((first.index - self.base.index - 1) as usize);
        self.entries.extend(entries);
    }

    /// Applies the entries up to this index, as far as the log has them.
    pub(crate) fn apply(&mut self, index: u64) {
        while self.applied() < index && self.apply_next().is_some() {}
    }

    /// Returns `None` if all entries are applied.
    pub(crate) fn apply_next(&mut self) -> Option<Applied> {
        let state = self.state.as_mut()?;
        let entry = self.entries.get((state.index - self.base.index) as usize)?;
        self.applied_weight += entry.weight();
        let applied = state.apply(entry);
        self.digests.push(state.digest());
        Some(applied)
    }

    /// Drops the older half of the applied entries, if they weigh more than this.
    pub(crate) fn compact(&mut self, weight_max: usize) {
        if self.applied_weight <= weight_max {
            return;
        }
        let mut count = 0;
        while self.applied_weight > weight_max / 2 {
            let entry = &self.entries[count];
            self.base = Position { term: entry.term, index: entry.index };
            self.applied_weight -= entry.weight();
            count += 1;
        }
        assert!(self.base.index <= self.applied(), "only applied entries are dropped");
        self.entries.drain(..count);
        self.digests.drain(..count);
    }

    /// A hash of every byte of the state, for tests.
    pub fn state_hash(&self) -> u64 {
        xxh64(&self.state.as_ref().map_or_default(State::encode), 0)
    }

    /// The digest of the state after this entry, unless that is dropped or not applied yet.
    pub(crate) fn digest(&self, index: u64) -> Option<u64> {
        self.digests.get(usize::try_from(index.checked_sub(self.base.index)?).ok()?).copied()
    }

    /// The version after the applied entries.
    pub fn version(&self) -> LogVersion {
        self.state.as_ref().map_or_default(|state| state.version)
    }

    /// The version once all entries are applied.
    pub(crate) fn last_version(&self) -> LogVersion {
        self.since(self.applied() + 1)
            .iter()
            .map(|entry| entry.command.log_version())
            .fold(self.version(), Ord::max)
    }

    /// The entries from this index on.
    pub(crate) fn since(&self, index: u64) -> &[Entry] {
        &self.entries[self.entries.partition_point(|entry| entry.index < index)..]
    }

    /// The last entry.
    pub fn position(&self) -> Position {
        self.entries.last().map_or(self.base, |entry| Position { term: entry.term, index: entry.index })
    }

    /// Index of the last entry that the state reflects.
    pub fn applied(&self) -> u64 {
        self.state.as_ref().map_or(0, |state| state.index)
    }
}

impl Storage for Log {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let HardState { term, vote, commit } = self.hard_state;
        let members = self.state.as_ref().map_or_default(State::members);
        Ok(RaftState::new(eraftpb::HardState { term, vote, commit, ..Default::default() }, members))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<eraftpb::Entry>> {
        if low <= self.base.index {
            return Err(StorageError::Compacted.into());
        }
        // The engine expects at least one entry, however large it is.
        let weight_max = max_size.into().unwrap_or(u64::MAX).max(1);
        let mut weight = 0;
        let mut entries = Vec::new();
        for entry in self.since(low) {
            if entry.index >= high || weight >= weight_max {
                break;
            }
            weight += entry.weight() as u64;
            entries.push(entry.into());
        }
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index < self.base.index {
            return Err(StorageError::Compacted.into());
        }
        if index == self.base.index {
            return Ok(self.base.term);
        }
        self.since(index).first().map(|entry| entry.term).ok_or_else(|| StorageError::Unavailable.into())
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.base.index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.position().index)
    }

    fn snapshot(&self, _request_index: u64, _to: u64) -> raft::Result<Snapshot> {
        self.state.as_ref().map(Into::into).ok_or_else(|| StorageError::SnapshotTemporarilyUnavailable.into())
    }
}
