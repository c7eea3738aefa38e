//! Messages about members that go and come back (native.md 11).

use super::at_most;
use crate::limits;
use serde::{Deserialize, Serialize};

/// The reason for which a member has gone, as it said itself.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Absent<'a> {
    /// Time of the member clock. If the member leaves too, its intent has the same time.
    pub ltime: u64,
    /// Name of the member.
    pub node: &'a [u8],
    /// The reason.
    pub cause: Cause,
    /// Milliseconds from now in which the member is to be back; 0 if that time is over.
    pub within_ms: u64,
}

/// Reason for which a member has gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// Its agent is restarted.
    Restart,
    /// Its host shuts down.
    Shutdown,
    /// It has left, or was forced to. This ends an earlier absence, and occurs only behind a state.
    Leave,
}

/// Reasons that follow a state of the Serf layer. Agents that do not know them ignore the bytes (gossip.md 2.2).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Absentees<'a>(
    #[serde(borrow, deserialize_with = "at_most::<{ limits::LIST }, _, _>")] pub Vec<Absent<'a>>,
);
