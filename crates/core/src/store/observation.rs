//! What the log's leader sees of its entries (store.md 12). Heartbeats prove nothing, because they pass a hung disk.

use super::kv::Usage;
use super::list::{ReplicaId, SEATS, VoterList};
use crate::time::Duration;
use serde::{Deserialize, Serialize};

/// Whether a host leads the log. It follows the list in that host's messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Leadership {
    /// Release 0.5 does not say.
    #[default]
    Unknown,
    Vacant,
    Held(Box<Observation>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observation {
    /// Time since the last commit, or since the election.
    pub committed: Duration,
    /// For how long an entry has been waiting for its commit.
    pub waiting: Duration,
    pub replicas: Vec<Replication>,
    /// For how long a change of voters has been waiting for hosts.
    pub changing: Option<Duration>,
    pub usage: Usage,
}

/// How one replica follows the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replication {
    pub id: ReplicaId,
    pub answers: bool,
    /// For how long it has lacked an entry.
    pub lag: Duration,
}

impl Replication {
    pub fn works(self) -> bool {
        self.answers && self.lag < Observation::PATIENCE
    }
}

impl Observation {
    /// Time within which an entry must be stored, and committed.
    pub const PATIENCE: Duration = Duration::from_secs(5);

    /// Time without an entry after which the leader appends an empty one. Each costs every replica two small writes, which an SD
    /// card bears for decades at this rate.
    pub const PROBE_PAUSE: Duration = Duration::from_mins(1);

    pub fn commits(&self) -> bool {
        self.waiting < Observation::PATIENCE
    }

    pub fn replica(&self, id: ReplicaId) -> Option<Replication> {
        self.replicas.iter().find(|replica| replica.id == id).copied()
    }

    pub fn works(&self, id: ReplicaId) -> bool {
        self.replica(id).is_some_and(Replication::works)
    }

    /// How many more working replicas may fail before the log or the leases stop; `None` if they have.
    pub fn spare(&self, list: &VoterList) -> Option<usize> {
        list.least_spare(|seat| self.works(seat.id)).filter(|_| self.commits())
    }

    /// Whether the two differ in more than times and sizes.
    pub fn differs_from(&self, other: &Observation) -> bool {
        let verdict = |replica: &Replication| (replica.id, replica.works());
        self.commits() != other.commits()
            || self.replicas.iter().map(verdict).ne(other.replicas.iter().map(verdict))
    }

    /// The same observation after this time.
    #[must_use]
    pub fn later(&self, time: Duration) -> Observation {
        let changing = self.changing.map(|changing| changing.saturating_add(time));
        Observation { committed: self.committed.saturating_add(time), changing, ..self.clone() }
    }

    /// Whether one from a peer is within the limits.
    pub(super) fn is_valid(&self) -> bool {
        self.replicas.len() <= SEATS
    }
}
