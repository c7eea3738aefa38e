//! Whether a program's view of its cluster can be trusted.

use crate::shared::{Handle, stream};

/// How a program is connected to its cluster. See [`Cluster::watch_state`](crate::Cluster::watch_state).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConnectionState {
    /// The agent has not found its cluster yet. It may lack members, and list those of its last run.
    #[default]
    Joining,
    /// Members and instances are current.
    Connected,
    /// The agent reaches at most a minority. Members that seem to have failed may be running, and instances stay as they were.
    Partitioned,
    /// The agent of this host cannot be reached, and the program keeps trying.
    Reconnecting,
    /// The last state.
    Closed(CloseReason),
}

/// Why a program is no longer part of its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CloseReason {
    /// It has left.
    Left,
    /// Another member has its name.
    NameTaken,
    /// Its embedded agent has exited for another reason, which is in the log.
    AgentExited,
}

/// The stream of [`Cluster::watch_state`](crate::Cluster::watch_state). A slow reader gets the latest state.
#[derive(Debug)]
#[must_use = "streams do nothing unless they are read"]
pub struct StateWatch(pub(crate) Handle);

stream!(StateWatch, ConnectionState, |client, id, _| client.state.next(id));
