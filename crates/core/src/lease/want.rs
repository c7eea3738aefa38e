//! Requests of a host for leases, and their outcome.

use crate::text::Text;
use crate::time::{Duration, Instant};
use serde::{Deserialize, Serialize};

/// Number by which the driver knows what it wanted. It uses none twice.
pub type WantId = u64;

/// Request of a host for a lease.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Want {
    /// Name of the lease: 1 to 128 bytes.
    pub name: Text,
    /// Number of hosts that may hold it together; all that want it must say the same.
    pub at_most: u8,
    /// Of the hosts that wait, those with the highest priority come first.
    pub priority: i32,
    /// Whether a holder of lower priority shall give way.
    pub takes_back: bool,
    /// Whether to wait until the lease can be had.
    pub waits: bool,
    /// Time that the host needs to end its work, an hour at most. The lease lasts longer by that, if a quorum of the
    /// voters can do it.
    pub ends_in: Duration,
}

/// A lease that an earlier run of the agent got, and under which something is still done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Grip {
    /// Run of the agent that got it.
    pub life: u64,
    /// Fencing token of the lease.
    pub number: u64,
    /// Slot of the lease, as [`Event::Held`] reported it last.
    pub place: u8,
    /// Ballot, as [`Event::Held`] reported it last.
    pub ballot: u64,
    /// End of the lease, as [`Event::Held`] reported it last.
    pub until: Instant,
}

/// A lease that was got. Whoever has it can tell that the lease has ended, also in another run of the agent.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Receipt {
    /// Name of the lease.
    pub name: Text,
    /// Fencing token of the lease. Later leases of this name have higher ones.
    pub number: u64,
    /// Run of the agent that got it.
    pub life: u64,
}

/// Outcome of a request.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Event {
    /// This host holds the lease until this time on its clock. The event comes again whenever the time is extended.
    Held {
        /// Proof of the lease.
        receipt: Receipt,
        /// Which one of the slots that hosts may hold together, from 0 on.
        place: u8,
        /// Ballot with which the lease was last extended.
        ballot: u64,
        /// Time at which what is done under the lease must begin to stop, if no event comes any more.
        stop: Instant,
        /// End of the lease. What is done under it must have stopped by then, even if no event comes any more.
        until: Instant,
    },
    /// No quorum responds. What is done under the lease must stop, and have stopped by this time. If voters answer
    /// again, [`Held`](Event::Held) gives it more time for that.
    Stop {
        /// End of the lease.
        by: Instant,
    },
    /// A host with a higher priority takes the lease back. There is time to stop properly.
    GiveWay,
    /// The lease has ended before it was given back.
    Lost,
    /// Nobody has granted the lease yet. The event comes again when the reason changes.
    Waiting(Why),
    /// The lease cannot be had, and is not wanted any more.
    Refused(Why),
}

/// Why a lease cannot be had now. Of several reasons the last one here is reported.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Why {
    /// Too few voters answer.
    Unreachable,
    /// Other hosts that wait come first.
    Turn,
    /// Voters know too many leases.
    Full,
    /// Voters have just started, and grant nothing for one lease time.
    Abstaining,
    /// All slots are taken; this host, which may be the asking one, has one of them.
    Held(Text),
    /// This voter and others have another list of voters. Until a single list has a majority, nobody gets a new lease.
    TwoLists(Text),
    /// This voter has another list of voters, or another lease time.
    OtherList(Text),
    /// Another number of hosts may hold the lease than was asked for.
    Size(u8),
    /// This host wants too many leases.
    TooMany,
    /// The name is empty or too long, the number of holders is 0 or above 64, or the time to end is above an hour.
    Invalid,
    /// This host has no list of voters.
    NoVoters,
}
