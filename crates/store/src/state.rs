//! The state machine: what all replicas have after the same entries. Applying an entry reads no clock.

use raft::eraftpb::ConfState;
use serde::{Deserialize, Serialize};
use villein_core::internal::store::{Role, VoterList};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) command: Command,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Command {
    /// The first entry of a term.
    Nothing,
    /// Replaces the list. It changes the role of at most one seat.
    Configure(VoterList),
}

/// The state after the entry with this index and term.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct State {
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) list: VoterList,
}

impl Entry {
    /// Whether entries from a peer or a disk follow this index without a gap, and can be applied.
    pub(crate) fn are_valid(entries: &[Entry], after: u64) -> bool {
        entries.iter().zip(1..).all(|(entry, offset)| {
            after.checked_add(offset) == Some(entry.index)
                && match &entry.command {
                    Command::Nothing => true,
                    Command::Configure(list) => is_usable(list),
                }
        })
    }
}

impl State {
    pub(crate) fn apply(&mut self, entry: &Entry) {
        (self.index, self.term) = (entry.index, entry.term);
        if let Command::Configure(list) = &entry.command {
            self.list.clone_from(list);
            self.list.stamp.version = entry.index;
        }
    }

    /// The members, as the engine wants them.
    pub(crate) fn members(&self) -> ConfState {
        let with = |role| self.list.seats.iter().filter(move |seat| seat.role == role).map(|seat| seat.id);
        ConfState::from((with(Role::Voter), with(Role::Learner)))
    }

    pub(crate) fn is_valid(&self) -> bool {
        (1..1 << 63).contains(&self.index) && is_usable(&self.list)
    }
}

fn is_usable(list: &VoterList) -> bool {
    list.is_valid() && list.seats.iter().any(|seat| seat.role == Role::Voter)
}
