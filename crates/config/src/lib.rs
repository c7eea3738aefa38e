//! An implementation detail of Villein: the configuration of an agent, and what it passes on to a [`guard`].
//!
//! A [`File`] holds what one source sets: `keys` is the table of its keys, and `merge` combines several. Merged [`Sources`] and
//! facts about the host make the typed [`Settings`], from which an agent is created. Protocol defaults come from the core.

#![expect(missing_docs, reason = "only sibling crates use it, and many names need no comment")]

pub mod decoder;
pub mod diagnostic;
pub mod enrollment;
pub mod entry;
mod facts;
pub mod generation;
pub mod guard;
pub mod kept;
mod keys;
pub mod lint;
pub mod listing;
pub mod lists;
pub mod merge;
mod misplaced_token;
pub mod origins;
mod parsed;
pub mod raw;
pub mod redaction;
pub mod reload;
pub mod setup;
pub mod testing;
pub mod values;

pub use self::facts::{HEALTH_EXTENSION, HostFacts, UNJOINED_EXTENSION};
pub use self::parsed::{Dynamic, Settings};
pub use self::raw::{File, Setting};
pub use self::setup::Sources;
use serde::{Deserialize, Serialize};
use villein_core::time::Duration;

/// Default address of the RPC port.
pub const RPC_ADDR: &str = "127.0.0.1:7373";

/// Default DNS domain of the members.
pub(crate) const DNS_DOMAIN: &str = "cluster.internal";

/// Default timing profile.
const PROFILE: &str = "lan";

/// Default time for which a lease is granted.
const LEASE_TIME: Duration = Duration::from_secs(5);

/// Default time between two attempts of the retry join.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// Format of log lines on standard output. Monitors always get lines of text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// `YYYY/MM/DD HH:MM:SS [LEVEL] component: text`.
    #[default]
    Text,
    /// One JSON object in each line.
    Json,
}

/// Users who may make changes over RPC. Those who may use keys always may.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Changes {
    /// Everybody who reaches the agent, as with Serf.
    #[default]
    Anybody,
    /// root, the user of the agent, the group `villein`, and the user who runs the commands of other hosts.
    Group,
}

/// Event loop that the operator chose.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Runtime {
    /// The best one for most hosts: smol, which needs the least resources.
    #[default]
    Auto,
    /// smol, over epoll.
    Smol,
    /// glommio, over io_uring, where the kernel offers it.
    Glommio,
}

/// A syslog facility: its number in RFC 3164.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Facility(pub u8);

/// The machine that an agent runs on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Machine {
    /// The operating system, such as `linux`.
    pub os: String,
    /// The architecture as Go spells it, such as `amd64`.
    pub arch: String,
    /// Number of processors.
    pub cpu_count: usize,
    /// Process ID of the agent.
    pub pid: u32,
}

/// Settings of multicast discovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Discover {
    /// Name of the cluster; only agents with the same name find each other.
    pub cluster: String,
    /// Host name of the machine.
    pub host_name: String,
    /// IP versions whose sockets could be opened.
    pub families: Vec<Family>,
}

/// Service manager that wants to know the state of the process that it started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceManager {
    /// An agent that sends no keepalive for this long is restarted; `None` if there is no watchdog.
    pub watchdog: Option<Duration>,
}

/// An IP version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Family {
    /// IPv4.
    V4,
    /// IPv6.
    V6,
}

#[cfg(test)]
mod tests;
