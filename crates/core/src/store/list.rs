//! The voter list: the replicas of the log, and which of them grant leases.
//!
//! Invariant: a list leaves a replica only once it is committed, so two lists with equal versions are equal.

use crate::lease::TIMES;
use crate::limits;
use crate::text::Text;
use crate::time::Duration;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use xxhash_rust::xxh64::xxh64;

/// Seats in one list: seven voters and their successors, with room for hosts that a recovery waits for.
pub const SEATS: usize = 32;

/// Upper bound of the wait of a recovery.
const LONGEST_WAIT: Duration = Duration::from_hours(4);

/// The random identity of a replica's files. It is never 0.
pub type ReplicaId = u64;

/// Identifies a log. Within a store, a greater one supersedes the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogId {
    pub store: u64,
    /// Number of recoveries.
    pub epoch: u32,
    /// Tells apart recoveries that did not know of each other.
    pub nonce: u32,
}

/// Orders the lists of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ListVersion {
    pub log: LogId,
    /// Index of the list's entry in that log.
    pub index: u64,
}

/// The part of a seat in the log's own consensus.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// A voter of the previous epoch, which has only to confirm the recovery. Its ID is 0.
    Survivor,
    Learner,
    Voter,
}

/// One replica. A host that was rebuilt has two seats for a while.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seat {
    pub name: Text,
    pub id: ReplicaId,
    pub addr: SocketAddr,
    pub role: Role,
    /// Whether it grants leases; in a joint list, whether it is among the new voters.
    pub votes: bool,
    /// Whether it is among the old voters of a joint list.
    pub is_outgoing: bool,
    /// Whether it is to be replaced, because it does not answer.
    pub is_evicted: bool,
}

/// Who grants leases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// A quorum of the voters.
    Stable,
    /// A quorum of the new voters together with a quorum of the old ones.
    Joint,
    /// Still the static list, whose names are the pins.
    Adopting,
    /// No host, until all survivors have confirmed the epoch and this time has passed.
    Recovering(Duration),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoterList {
    pub version: ListVersion,
    /// Grows whenever the quorums of leases change.
    pub generation: u64,
    pub phase: Phase,
    pub lease_time: Duration,
    /// Lowest ballot that voters accept.
    pub floor: u64,
    /// Lowest fencing token of this epoch. Leases with lower ones are not renewed.
    pub first_token: u64,
    pub seats: Vec<Seat>,
    /// The log's leader when the list was written.
    pub leader: ReplicaId,
    /// Number of voters to keep, unless they are pinned. It is below [`VoterList::SIZE`] only while a lost voter is removed.
    pub size: u8,
    /// The voters that an operator has chosen, sorted; empty if the leader chooses.
    pub pins: Vec<Text>,
}

/// Whether two stores descend from the same `init`. Their lists never replace each other, but a join token is good for both.
pub fn are_related(store: u64, other: u64) -> bool {
    store >> u32::BITS == other >> u32::BITS
}

/// The ID of a new store that is [related](are_related) to this one.
pub(super) fn successor(store: u64, random: u32) -> u64 {
    store ^ u64::from(random.max(1))
}

impl LogId {
    /// Whether an agent that knows this log must not run a replica of that one. The founder of a recovery that was
    /// interrupted and repeated may still have the first attempt on its disk.
    pub fn excludes(self, other: LogId) -> bool {
        let is_superseded = self != other && self.epoch >= other.epoch;
        self.store != other.store || is_superseded
    }
}

impl Seat {
    pub fn new(name: Text, id: ReplicaId, addr: SocketAddr, role: Role) -> Seat {
        Seat { name, id, addr, role, votes: false, is_outgoing: false, is_evicted: false }
    }

    /// Whether any quorum depends on it.
    pub fn is_needed(&self) -> bool {
        self.role != Role::Learner || self.votes || self.is_outgoing
    }
}

impl VoterList {
    /// The number of voters that a cluster keeps by default.
    pub const SIZE: u8 = 3;

    pub fn seat(&self, id: ReplicaId) -> Option<&Seat> {
        self.seats.iter().find(|seat| seat.id == id && seat.role != Role::Survivor)
    }

    /// The replicas whose role in the log differs in the other list, or which only one of the two has.
    pub fn changed_roles(&self, other: &VoterList) -> Vec<ReplicaId> {
        let role = |list: &VoterList, id| list.seat(id).map(|seat| seat.role);
        let added = other.seats.iter().filter(|seat| self.seat(seat.id).is_none());
        let ids = self.seats.iter().chain(added).map(|seat| seat.id);
        ids.filter(|id| role(self, *id) != role(other, *id)).collect()
    }

    /// The seats that are asked for leases.
    pub fn lease_voters(&self) -> impl Iterator<Item = &Seat> + Clone {
        self.seats.iter().filter(|seat| seat.votes || seat.is_outgoing)
    }

    /// Whether it has replaced the static list.
    pub fn is_in_force(&self) -> bool {
        self.phase != Phase::Adopting
    }

    /// Identifies the quorums of leases.
    pub fn fingerprint(&self) -> u64 {
        let LogId { store, epoch, nonce } = self.version.log;
        [epoch.into(), nonce.into(), self.generation]
            .iter()
            .fold(store, |sum, part: &u64| xxh64(&part.to_le_bytes(), sum))
    }

    /// How many more of the seats that are up may fail before these `members` lose their quorum; `None` if they have none.
    pub fn spare(&self, members: impl Fn(&Seat) -> bool, is_up: impl Fn(&Seat) -> bool) -> Option<usize> {
        let all = || self.seats.iter().filter(|seat| members(seat));
        let quorum = all().count() / 2 + 1;
        all().filter(|seat| is_up(seat)).count().checked_sub(quorum)
    }

    /// The same for the log.
    pub fn log_spare(&self, is_up: impl Fn(&Seat) -> bool) -> Option<usize> {
        self.spare(|seat| seat.role == Role::Voter, is_up)
    }

    /// The same for leases, under both lists if it is joint.
    pub fn lease_spare(&self, is_up: impl Fn(&Seat) -> bool) -> Option<usize> {
        let new = self.spare(|seat| seat.votes, &is_up);
        if self.phase == Phase::Joint { new.min(self.spare(|seat| seat.is_outgoing, &is_up)) } else { new }
    }

    /// The same for the log and the leases together.
    pub fn least_spare(&self, is_up: impl Fn(&Seat) -> bool) -> Option<usize> {
        self.log_spare(&is_up).min(self.lease_spare(&is_up))
    }

    pub(super) fn has_several_log_voters(&self) -> bool {
        self.seats.iter().filter(|seat| seat.role == Role::Voter).count() > 1
    }

    /// Whether both the log and the leases have a quorum among these seats.
    pub fn has_quorum(&self, is_up: impl Fn(&Seat) -> bool) -> bool {
        self.least_spare(is_up).is_some()
    }

    /// Whether a list from a peer or a disk is within the limits.
    pub fn is_valid(&self) -> bool {
        let count = |is_meant: fn(&Seat) -> bool| self.seats.iter().filter(|seat| is_meant(seat)).count();
        let has_own_id = |(at, seat): (usize, &Seat)| match seat.role {
            Role::Survivor => seat.id == 0 && !seat.votes && !seat.is_outgoing,
            _ => seat.id != 0 && self.seats[..at].iter().all(|earlier| earlier.id != seat.id),
        };
        let sizes =
            [count(|seat| seat.votes), count(|seat| seat.is_outgoing), self.pins.len(), self.size.into()];
        let has_valid_seats = self.seats.len() <= SEATS && self.seats.iter().enumerate().all(has_own_id);
        let has_valid_sizes = sizes.iter().all(|size| *size <= limits::LEASE_VOTERS);
        let waits_too_long = matches!(self.phase, Phase::Recovering(wait) if wait > LONGEST_WAIT);
        let has_valid_times = (TIMES[0]..=TIMES[1]).contains(&self.lease_time) && !waits_too_long;
        // Each of these is added to, and must not overflow.
        let has_valid_counters = self.floor.max(self.version.index).max(self.generation) < 1 << 63;
        has_valid_seats && has_valid_sizes && has_valid_times && has_valid_counters
    }
}
