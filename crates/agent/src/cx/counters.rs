//! Counters for `stats`: refused input, and handlers.

use crate::cx::faults::Faults;
use crate::cx::throttle::Throttle;
use std::collections::BTreeMap;
use villein_core::crypto::Key;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// Numbers and states that parts of the agent leave for those that report them.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    /// Faults of this host that go on.
    pub(crate) troubles: Faults,
    /// Time of day at which this host was drained, in seconds since 1970.
    pub(crate) drained_at: Option<i64>,
    /// Time since which this agent is cut off.
    pub(crate) cut_off_since: Option<Instant>,
    /// Encryption key of the configuration that was read last.
    pub(crate) key_of_settings: Option<Key>,
    /// Whether the log has said that the cluster uses another one.
    pub(crate) has_old_key: bool,
    /// Time of day at which this agent started, in seconds since 1970.
    pub(crate) started_at: i64,
    /// Number of times that the node reported each note.
    pub(crate) notes: BTreeMap<&'static str, u64>,
    /// RPC connections that were refused or closed because of what their clients did or failed to do.
    pub(crate) rpc: u64,
    /// Wrong tokens of RPC and HTTP clients.
    pub(crate) tokens: Throttle,
    /// Records and log lines that RPC clients missed because they read too slowly.
    pub(crate) records: u64,
    /// Datagrams that were dropped before the agent handled them.
    pub(crate) overflow: u64,
    /// Events that were dropped before a handler got them.
    pub(crate) handlers_dropped: u64,
    /// Counters of each handler, in the order of the configuration; empty before the first event.
    pub(crate) handlers: Vec<HandlerCounts>,
    /// The script that has run for the longest time: its start and its command.
    pub(crate) oldest_script: Option<(Instant, Text)>,
    /// Lines of `info` about each file that follows the cluster, and about each check of this host, by path or name.
    pub(crate) files: BTreeMap<String, String>,
    pub(crate) checks: BTreeMap<String, String>,
    /// The same about the check of each service.
    pub(crate) services: BTreeMap<String, String>,
    /// Drained services, each with the time of day at which that began.
    pub(crate) drained_services: Vec<(String, i64)>,
    /// Members that each file lacks, and other remarks about its contents, by path.
    pub(crate) file_remarks: BTreeMap<String, Vec<String>>,
    /// Lines of `info` about each duty and lock that this host holds or waits for, by name.
    pub(crate) duties: BTreeMap<String, String>,
    /// What hinders this host from doing what a duty or lock is for, by name.
    pub(crate) hindered: BTreeMap<String, String>,
    /// Duties and locks whose work cannot be ended here.
    pub(crate) stuck: Vec<String>,
    /// Voters that have been asked about leases and have not answered, each with the time since then.
    pub(crate) silent_voters: BTreeMap<Text, Instant>,
    /// Why the last attempt of `retry_join` reached no node.
    pub(crate) join_failure: Option<String>,
    /// Address at which a node answered the last join, if no member announces it.
    pub(crate) joined_astray: Option<std::net::SocketAddr>,
    /// Address of this agent that its host no longer has.
    pub(crate) lost_address: Option<std::net::IpAddr>,
    /// Why the agent does not listen at an address for HTTP or DNS, by the address.
    pub(crate) unopened: BTreeMap<String, String>,
}

/// Counters of one handler, for `stats`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct HandlerCounts {
    /// Scripts that ended, could not be started, or were given up.
    pub(crate) runs: u64,
    /// Runs that did not exit with status 0 in time.
    pub(crate) failed: u64,
    /// Failed runs that took too long.
    pub(crate) timeouts: u64,
    /// Events that were dropped to make room for later ones.
    pub(crate) dropped: u64,
    /// Events that wait.
    pub(crate) waiting: usize,
    /// Running scripts. Scripts of a command that this handler had before a reload are included, because they count
    /// towards the limit of concurrent scripts.
    pub(crate) running: usize,
    /// End of the last script, and how long it ran.
    pub(crate) last: Option<(Exit, Duration)>,
}

/// How a script ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    Status(i32),
    Signal(i32),
    NotStarted,
    TimedOut,
    /// An earlier agent has started the script.
    Unknown,
}
