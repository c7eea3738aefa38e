//! The part of the configuration that the Serf layer uses, with its limits applied.

use super::members::Timeouts;
use super::restart_probe;
use crate::config::Config;
use crate::crypto::Version;
use crate::limits;
use crate::swim::USER_KIND;
use crate::time::Duration;

/// Time for which intents about unknown names are remembered (gossip.md 17.2).
const INTENT_TIMEOUT: Duration = Duration::from_mins(5);

/// Shortest time between two attempts to reach a failed member. Without a pause the attempts would never end.
const RECONNECT_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Shortest time for a knock. Without one a node that has no room for a connection would try again for ever.
const KNOCK_TIMEOUT_MIN: Duration = Duration::from_millis(10);

/// Bytes that a message of this layer needs in a packet in addition to its own (gossip.md 4.8).
const PACKET_OVERHEAD: usize = 3;

/// The settings that this layer needs.
#[derive(Clone, Debug)]
pub(super) struct Settings {
    pub(super) protocol: u8,
    pub(super) gossip_interval: Duration,
    pub(super) probe_interval: Duration,
    pub(super) probe_timeout: Duration,
    /// Time that a knock waits for the host of a member that is being restarted.
    pub(super) knock_timeout: Duration,
    pub(super) tcp_timeout: Duration,
    pub(super) validate_node_names: bool,
    pub(super) knows_absences: bool,
    /// Length of the longest message that fits into a gossip packet.
    pub(super) gossip_room: usize,
    pub(super) user_event_size_limit: usize,
    pub(super) long_event_size_limit: usize,
    pub(super) query_size_limit: usize,
    pub(super) query_response_size_limit: usize,
    pub(super) broadcast_timeout: Duration,
    pub(super) leave_propagate_delay: Duration,
    pub(super) reconnect_interval: Duration,
    pub(super) timeouts: Timeouts,
    pub(super) name_conflict_resolution: bool,
    pub(super) name_tenure: Duration,
    pub(super) keyring_file: bool,
}

impl Settings {
    pub(super) fn new(config: &Config) -> Settings {
        let label = if config.label.is_empty() { 0 } else { 2 + config.label.len() };
        let encryption = if config.keyring.is_some() { Version::Plain.overhead() } else { 0 };
        let overhead = 2 + label + encryption + PACKET_OVERHEAD;
        Settings {
            protocol: config.protocol,
            gossip_interval: config.profile.gossip_interval,
            probe_interval: config.profile.probe_interval,
            probe_timeout: config.profile.probe_timeout,
            knock_timeout: (config.profile.failure_after / restart_probe::SILENT)
                .max(config.profile.probe_timeout)
                .max(KNOCK_TIMEOUT_MIN),
            tcp_timeout: config.profile.tcp_timeout,
            validate_node_names: config.validate_node_names,
            knows_absences: config.versions().know_absences(),
            gossip_room: config.udp_buffer_size.saturating_sub(overhead),
            user_event_size_limit: config.user_event_size_limit.min(limits::USER_EVENT),
            long_event_size_limit: config.long_event_size_limit.min(limits::LONG_EVENT),
            query_size_limit: config.query_size_limit.min(limits::USER_EVENT),
            query_response_size_limit: config
                .query_response_size_limit
                .min(limits::DATAGRAM - label - encryption - USER_KIND),
            broadcast_timeout: config.broadcast_timeout,
            leave_propagate_delay: config.leave_propagate_delay,
            reconnect_interval: config.reconnect_interval.max(RECONNECT_INTERVAL_MIN),
            timeouts: Timeouts {
                failed: config.reconnect_timeout,
                left: config.tombstone_timeout,
                intents: INTENT_TIMEOUT,
            },
            name_conflict_resolution: config.name_conflict_resolution,
            name_tenure: config.name_tenure,
            keyring_file: config.keyring_file,
        }
    }
}
