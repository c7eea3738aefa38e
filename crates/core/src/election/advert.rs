//! The one message of an election (elections.md 2). It has the sender's whole state, so a lost one needs no repair.
//!
//! The encoding is positional: a new field needs a new message.

use crate::lease::TIMES;
use crate::limits::LEASE_ENDS_IN;
use crate::time::Duration;
use serde::{Deserialize, Serialize};

/// What one host of a duty tells another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Advert {
    pub(super) id: AdvertId,
    /// The newest advert that the sender has from the receiver.
    pub(super) ack: Option<AdvertId>,
    pub(super) wants_reply: bool,
    /// Whether the sender hears a leader that goes on. After a partition, the receiver may not hear that one yet.
    pub(super) hears_leader: bool,
    /// The sender counts as gone if it is silent for this long.
    pub(super) lease_time: Duration,
    pub(super) role: Role,
    /// The last term of the sender under which nothing runs any more.
    pub(super) released: Option<u64>,
    /// The receiver's term, if the sender has compared its own with that one and goes on leading.
    pub(super) outranks: Option<u64>,
}

/// Orders the adverts of one run of an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AdvertId {
    pub(super) run: u64,
    pub(super) sequence: u64,
}

/// The part of a host in an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// It cannot lead at present.
    Idle,
    /// Its agent exits, or no longer offers the duty. Nobody waits for its consent.
    Leaving,
    /// It would lead.
    Standby(Bid),
    /// It leads.
    Leader(Leadership),
}

/// The terms on which a host wants to lead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bid {
    /// The standby with the highest one takes over.
    pub priority: i32,
    /// Whether a leader of lower priority must give way.
    pub preempts: bool,
    /// Time that its work needs to stop, which the others add to the lease time.
    pub ends_in: Duration,
}

/// A term, as its leader describes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leadership {
    pub(super) term: u64,
    pub(super) bid: Bid,
    /// Time since the term began. Hosts share no clock.
    pub age: Duration,
    /// Whether the leader has given way, and only waits for its work to stop.
    pub is_stopping: bool,
}

impl Advert {
    pub(super) fn is_valid(&self) -> bool {
        let is_too_long = matches!(self.role, Role::Leader(leader) if leader.bid.ends_in > LEASE_ENDS_IN);
        (TIMES[0]..=TIMES[1]).contains(&self.lease_time) && !is_too_long
    }
}

impl AdvertId {
    pub(super) fn next(self) -> AdvertId {
        AdvertId { sequence: self.sequence + 1, ..self }
    }

    /// Whether this is `other`, or a later advert of the same run.
    pub(super) fn covers(self, other: AdvertId) -> bool {
        self.run == other.run && self.sequence >= other.sequence
    }
}

impl Bid {
    pub(super) fn displaces(self, leader: Bid) -> bool {
        self.preempts && self.priority > leader.priority
    }
}
