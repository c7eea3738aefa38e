//! The log in memory, which the engine reads.
//!
//! The snapshot for a follower is always the newest state, so it names every learner. Invariant: `entries` follow `base`
//! without a gap, and the state is that of an index between the two ends.

use crate::state::{Applied, Entry, State};
use raft::eraftpb::{self, Snapshot};
use raft::{GetEntriesContext, RaftState, Storage, StorageError};
use serde::{Deserialize, Serialize};
use villein_core::internal::store::encode;
use xxhash_rust::xxh64::xxh64;

/// What a replica must remember beside its entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HardState {
    pub(crate) term: u64,
    pub(crate) vote: u64,
    pub(crate) commit: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Log {
    /// Term and index of the last entry that was dropped.
    base: (u64, u64),
    entries: Vec<Entry>,
    /// Weight of those that are applied. They are kept for followers that are a little behind.
    kept: usize,
    pub(crate) hard_state: HardState,
    /// `None` until a new replica gets its first snapshot.
    pub(crate) state: Option<State>,
}

impl Log {
    /// Replaces all entries by a snapshot.
    pub(crate) fn install(&mut self, state: State) {
        (self.entries, self.kept) = (Vec::new(), 0);
        self.hard_state.term = self.hard_state.term.max(state.term);
        self.hard_state.commit = state.index;
        (self.base, self.state) = ((state.term, state.index), Some(state));
    }

    /// Adds entries, in place of those from their first index on.
    pub(crate) fn append(&mut self, entries: Vec<Entry>) {
        if let Some(first) = entries.first() {
            self.entries.truncate((first.index - self.base.1 - 1) as usize);
            self.entries.extend(entries);
        }
    }

    /// Applies the entries up to this index.
    pub(crate) fn apply(&mut self, index: u64) {
        while self.applied() < index && self.apply_next().is_some() {}
    }

    pub(crate) fn apply_next(&mut self) -> Option<Applied> {
        let state = self.state.as_mut()?;
        let entry = self.entries.get((state.index - self.base.1) as usize)?;
        self.kept += entry.weight();
        Some(state.apply(entry))
    }

    /// Drops the older half of the applied entries, if they weigh more than this.
    pub(crate) fn compact(&mut self, most: usize) {
        if self.kept <= most {
            return;
        }
        let mut count = 0;
        while self.kept > most / 2 {
            let entry = &self.entries[count];
            (self.base, self.kept, count) =
                ((entry.term, entry.index), self.kept - entry.weight(), count + 1);
        }
        self.entries.drain(..count);
    }

    /// A hash of the state.
    pub fn digest(&self) -> u64 {
        xxh64(&encode(&self.state), 0)
    }

    /// The entries from this index on.
    pub(crate) fn since(&self, index: u64) -> &[Entry] {
        &self.entries[self.entries.partition_point(|entry| entry.index < index)..]
    }

    /// Term and index of the last entry.
    pub fn position(&self) -> (u64, u64) {
        self.entries.last().map_or(self.base, |entry| (entry.term, entry.index))
    }

    pub fn applied(&self) -> u64 {
        self.state.as_ref().map_or(0, |state| state.index)
    }
}

impl Storage for Log {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let HardState { term, vote, commit } = self.hard_state;
        let members = self.state.as_ref().map(State::members).unwrap_or_default();
        Ok(RaftState::new(eraftpb::HardState { term, vote, commit, ..Default::default() }, members))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<eraftpb::Entry>> {
        if low <= self.base.1 {
            return Err(StorageError::Compacted.into());
        }
        let (most, mut weight) = (max_size.into().unwrap_or(u64::MAX).max(1), 0);
        let fits = |entry: &&Entry| {
            let before = weight;
            weight += entry.weight() as u64;
            entry.index < high && before < most
        };
        Ok(self.since(low).iter().take_while(fits).map(Into::into).collect())
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        match index.checked_sub(self.base.1) {
            None => Err(StorageError::Compacted.into()),
            Some(0) => Ok(self.base.0),
            Some(_) => self
                .since(index)
                .first()
                .map(|entry| entry.term)
                .ok_or_else(|| StorageError::Unavailable.into()),
        }
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.base.1 + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.position().1)
    }

    fn snapshot(&self, _request_index: u64, _to: u64) -> raft::Result<Snapshot> {
        self.state.as_ref().map(Into::into).ok_or_else(|| StorageError::SnapshotTemporarilyUnavailable.into())
    }
}
