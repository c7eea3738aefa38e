//! Events that members send to all others.

use crate::error::Missed;
use crate::shared::{Handle, stream};

/// An event from [`Cluster::send_event`](crate::Cluster::send_event), `villein event` or `serf event`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event {
    /// What its sender has passed along.
    pub payload: Vec<u8>,
    /// Its Lamport time, which is higher than that of each event that its sender had seen.
    pub lamport_time: u64,
}

/// The stream of [`Cluster::events`](crate::Cluster::events).
#[derive(Debug)]
#[must_use = "streams do nothing unless they are read"]
pub struct Events(pub(crate) Handle);

stream!(Events, Result<Event, Missed>, |client, id, _| client.events.next(id));
