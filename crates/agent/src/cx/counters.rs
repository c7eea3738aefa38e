//! Counters of dropped and refused input, for `info` and the metrics.

use std::collections::BTreeMap;

use super::throttle::Throttle;

/// Totals since the start of the agent. State is not kept here: features report it themselves.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    /// Time of day at which this agent started, in seconds since 1970.
    pub(crate) started_at: i64,
    /// Number of times that the node reported each note.
    pub(crate) notes: BTreeMap<&'static str, u64>,
    /// Client connections that were refused or closed because of what their clients did or failed to do.
    pub(crate) rpc: u64,
    /// Wrong tokens of RPC and HTTP clients.
    pub(crate) tokens: Throttle,
    /// Records and log lines that clients missed because they read too slowly.
    pub(crate) records: u64,
    /// Datagrams that were dropped before the agent handled them.
    pub(crate) overflow: u64,
    /// Events that were dropped before a handler got them.
    pub(crate) handlers_dropped: u64,
}
