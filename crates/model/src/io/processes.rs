//! What the driver sees of the HAProxy and nginx processes that read some generated files.
//!
//! These are observations only. `features/files/update` compares them over time, and decides whether a file was loaded.

use serde::{Deserialize, Serialize};

/// The answer to `Observe`. It was gathered after the request, but not atomically.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Observation {
    /// The programs whose configuration includes one of the files, in the order of their IDs.
    pub readers: Vec<Reader>,
    /// Whether an nginx is starting. Its configuration cannot be told until its first load ends.
    pub is_starting: bool,
    /// Why there may be further readers.
    pub gap: Option<Gap>,
}

/// A master process with its workers. An HAProxy without a master is its own only worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reader {
    /// The master.
    pub id: ProcessId,
    /// Which program it is.
    pub family: Family,
    /// Whether it is loading its configuration, or has a reload signal pending.
    pub is_busy: bool,
    /// The bytes that the master itself has read since its start; `None` for an HAProxy without a master.
    pub bytes_read: Option<u64>,
    /// Whether it is in the agent's network namespace.
    pub shares_network: bool,
    /// Its workers, in the order of their IDs.
    pub workers: Vec<Worker>,
}

/// A process that serves clients with the configuration that it was started with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Worker {
    /// The process.
    pub id: ProcessId,
    /// Whether it takes new connections: nginx until its title says that it shuts down, and HAProxy while it has a
    /// listening TCP or Unix socket.
    pub accepts: bool,
}

/// Identifies a process within one boot, although numbers are reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ProcessId {
    /// Its number.
    pub pid: u32,
    /// Its start, in clock ticks since the boot.
    pub start: u64,
}

/// The programs whose processes show what they have loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Family {
    /// HAProxy.
    HaProxy,
    /// nginx, OpenResty or Angie.
    Nginx,
}

/// Why an observation may be incomplete. The absence of a reader then proves nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Gap {
    /// The agent runs in a container, or `/proc` hides the processes of other users. The readers that it sees are right.
    HiddenProcesses,
    /// The agent may not inspect an HAProxy or nginx that runs.
    NoPermission,
    /// The driver has had no room for the job, or has not finished it in time.
    Unanswered,
}
