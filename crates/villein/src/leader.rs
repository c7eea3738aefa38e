//! Finding the holder of a lease.

use crate::member::Member;
use crate::shared::{Handle, stream};

/// The holder of a lease. It may have lost the lease since, so it must check that itself before it acts.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Leader {
    /// Its member, whose address and tags say where to forward requests.
    pub member: Member,
    /// The fencing token of its lease.
    pub token: u64,
}

/// The stream of [`Cluster::watch_leader`](crate::Cluster::watch_leader). An item is `None` while no leader is known.
#[derive(Debug)]
#[must_use = "streams do nothing unless they are read"]
pub struct LeaderWatch(pub(crate) Handle);

stream!(LeaderWatch, Option<Leader>, |client, id, _| client.leaders.next(id).map(|leader| leader.0));
