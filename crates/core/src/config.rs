//! Settings that a node gets before it starts.
//!
//! This file holds the defaults. The agent merges flags and files, and tells the operator about odd values. The
//! invariant: every setting has a value, and with any durations and sizes a node neither panics nor hangs, though it
//! may serve badly. Where that needs a least or a largest value, the node enforces it.

use crate::crypto::Keyring;
use crate::member::{Tags, Versions, WireAddr};
use crate::text::Text;
use crate::time::Duration;
use crate::wire::serf::Settings;

/// Timing and fan-out of the gossip layer for one kind of network (gossip.md 17.1).
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Profile {
    /// Limit for connecting, and for each direction of a stream exchange. If it is too short, joins over slow links
    /// fail. If it is too long, an address that does not answer delays a join.
    pub tcp_timeout: Duration,
    /// Number of relays that are asked when a probe goes unanswered. More relays mean fewer false suspicions and more
    /// packets.
    pub indirect_checks: usize,
    /// Each broadcast is sent in at most `retransmit_mult × ⌈log10(n + 1)⌉` packets.
    pub retransmit_mult: u32,
    /// Silence after which a member counts as failed, if several others have tested it in vain. So a process that is
    /// frozen for a shorter time is forgiven. With zero nobody tests, and only the suspicion's own time counts.
    pub failure_after: Duration,
    /// Factor for the shortest time between a suspicion and the declared failure.
    pub suspicion_mult: u32,
    /// The longest suspicion is this many times the shortest.
    pub suspicion_max_timeout_mult: u32,
    /// Time between two full exchanges with a random member in a cluster of up to 32 nodes; zero disables them.
    pub push_pull_interval: Duration,
    /// Time that a direct probe waits before relays are asked. It must be shorter than `probe_interval`, or the relays
    /// have no time to answer.
    pub probe_timeout: Duration,
    /// Time between two probes.
    pub probe_interval: Duration,
    /// The local health score stays below this number; 1 switches the score off.
    pub awareness_max_multiplier: u32,
    /// Whether a node that pings a suspect tells it about the suspicion, so that the suspect can refute at once
    /// (Lifeguard's buddy system).
    pub buddy_system: bool,
    /// Number of members that each gossip tick sends to.
    pub gossip_nodes: usize,
    /// Time between two gossip ticks.
    pub gossip_interval: Duration,
    /// Time for which failed nodes still get gossip, so that they can refute. They are also remembered for this long.
    pub gossip_to_the_dead_time: Duration,
}

impl Profile {
    /// Profile for one local network.
    pub const LAN: Profile = Profile {
        tcp_timeout: Duration::from_secs(10),
        indirect_checks: 3,
        retransmit_mult: 4,
        failure_after: Duration::from_millis(2500),
        suspicion_mult: 4,
        suspicion_max_timeout_mult: 6,
        push_pull_interval: Duration::from_secs(30),
        probe_timeout: Duration::from_millis(500),
        probe_interval: Duration::from_secs(1),
        awareness_max_multiplier: 8,
        buddy_system: true,
        gossip_nodes: 3,
        gossip_interval: Duration::from_millis(200),
        gossip_to_the_dead_time: Duration::from_secs(30),
    };

    /// Profile for sites that are far apart.
    pub const WAN: Profile = Profile {
        tcp_timeout: Duration::from_secs(30),
        failure_after: Duration::from_secs(15),
        suspicion_mult: 6,
        push_pull_interval: Duration::from_mins(1),
        probe_timeout: Duration::from_secs(3),
        probe_interval: Duration::from_secs(5),
        gossip_nodes: 4,
        gossip_interval: Duration::from_millis(500),
        gossip_to_the_dead_time: Duration::from_mins(1),
        ..Profile::LAN
    };

    /// Profile for nodes on one host.
    pub const LOCAL: Profile = Profile {
        tcp_timeout: Duration::from_secs(1),
        indirect_checks: 1,
        retransmit_mult: 2,
        failure_after: Duration::from_secs(2),
        suspicion_mult: 3,
        push_pull_interval: Duration::from_secs(15),
        probe_timeout: Duration::from_millis(200),
        gossip_interval: Duration::from_millis(100),
        gossip_to_the_dead_time: Duration::from_secs(15),
        ..Profile::LAN
    };

    /// The profile that operators call `name`: `lan`, `wan` or `local`.
    pub fn named(name: &str) -> Option<Profile> {
        match name {
            "lan" => Some(Profile::LAN),
            "wan" => Some(Profile::WAN),
            "local" => Some(Profile::LOCAL),
            _ => None,
        }
    }
}

/// Rules for merging events of one kind (gossip.md 13.8).
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Coalesce {
    /// Longest time between the first event and the report.
    pub period: Duration,
    /// The events are reported when no further event has come for this long.
    pub quiescent: Duration,
}

/// A node's settings.
#[derive(Clone, Debug)]
pub struct Config {
    /// Unique in the cluster; not empty. Only the first `NAME` bytes of a longer name are used.
    pub name: Text,
    /// Address that is announced to others, in the form given here.
    pub addr: WireAddr,
    /// Gossip port that is announced to others. It is also the default for peers that announce none.
    pub port: u16,
    /// Tags that are announced to others; at most 512 bytes when encoded.
    pub tags: Tags,
    /// Serf protocol that the node speaks: 2 to 5.
    pub protocol: u8,
    /// Timing of the gossip layer.
    pub profile: Profile,
    /// UDP payload that gossip aims to fill, in bytes; at most [`limits::PACKET`](crate::limits::PACKET). Packets are
    /// lost if it is larger than the MTU of a path allows.
    pub udp_buffer_size: usize,
    /// Prefix that separates clusters on one network; empty for none. Only the first 255 bytes of a longer label are
    /// used.
    pub label: Text,
    /// Whether the node uses the [native dialect](crate::wire::native) with nodes that understand it, and passes news
    /// on at once instead of with the next gossip tick. Without it, the node sends the same messages as Serf's agents,
    /// at the same times.
    pub native: bool,
    /// Whether packets and streams are compressed when sent. Received ones are always decompressed.
    pub compression: bool,
    /// Encryption keys; `None` for plain text.
    pub keyring: Option<Keyring>,
    /// Whether unencrypted traffic is refused when there are keys.
    pub verify_incoming: bool,
    /// Whether sent traffic is encrypted when there are keys. It can be switched off while some peers have no keys yet.
    pub verify_outgoing: bool,
    /// Coalescing of events; `None` reports every event at once.
    pub coalesce: Option<Coalesce>,
    /// Largest encoded size of a user event, in bytes; at most 9216.
    pub user_event_size_limit: usize,
    /// Largest size of name and payload of a user event in a cluster where all members speak the native dialect, in
    /// bytes; at most 262,144. Long events are disabled unless this is above
    /// [`user_event_size_limit`](Config::user_event_size_limit).
    pub long_event_size_limit: usize,
    /// Largest encoded size of a query, in bytes.
    pub query_size_limit: usize,
    /// Largest encoded size of a query response, in bytes; at most what fits into a datagram.
    pub query_response_size_limit: usize,
    /// Longest time that a leave, a force-leave or a tag update waits until it has been gossiped.
    pub broadcast_timeout: Duration,
    /// Time that the node stays after its leave has been gossiped, so that others hear of it.
    pub leave_propagate_delay: Duration,
    /// Time between two attempts to reach a failed member; at least a second.
    pub reconnect_interval: Duration,
    /// Time for which failed members are remembered.
    pub reconnect_timeout: Duration,
    /// Time for which members that left are remembered.
    pub tombstone_timeout: Duration,
    /// Whether the members vote when two nodes claim one name.
    pub name_conflict_resolution: bool,
    /// Time in a cluster after which this node keeps its name, however such a vote ends.
    pub name_tenure: Duration,
    /// Whether traffic without a label is accepted although a label is set, because a program in front of this node has
    /// checked and removed it (gossip.md 4.3).
    pub skip_inbound_label_check: bool,
    /// Whether network coordinates are exchanged and computed.
    pub coordinates: bool,
    /// Time after a node's failure from which another address may take its name at any incarnation (gossip.md 20.3); zero
    /// for never. A greater incarnation always may, and a claimant is told which one it must exceed. So this makes a
    /// difference only for claimants that cannot be told. The name of a node that left is always free.
    pub reclaim_time: Duration,
    /// Whether members with odd names are refused. Allowed are only letters, digits, `-`, `_` and `.`, and at most 128
    /// bytes.
    pub validate_node_names: bool,
    /// Whether the node gives out the data that a restart needs, as [`Action::Store`](crate::io::Action::Store).
    pub snapshot: bool,
    /// Whether a restarted node joins the cluster again although it had left.
    pub rejoin_after_leave: bool,
    /// Whether the application wants events from before this node's time, also when another node begins the join.
    pub replay: bool,
    /// Whether changed keys are saved in a file, so that answers to key queries wait until they are saved.
    pub keyring_file: bool,
}

impl Config {
    /// The protocol versions that a [`Node`](crate::Node) with these settings announces. An agent adds what it implements itself.
    pub fn versions(&self) -> Versions {
        if self.native { Versions::bare(self.protocol) } else { Versions::ours(self.protocol) }
    }

    /// The agent's defaults, for a node with this name and address (gossip.md 17.2).
    pub fn new(name: Text, addr: WireAddr, port: u16) -> Config {
        Config {
            name,
            addr,
            port,
            tags: Tags::new(),
            protocol: 5,
            profile: Profile::LAN,
            udp_buffer_size: 1400,
            label: Text::default(),
            native: true,
            compression: true,
            keyring: None,
            verify_incoming: true,
            verify_outgoing: true,
            coalesce: Some(Coalesce { period: Duration::from_secs(3), quiescent: Duration::from_secs(1) }),
            user_event_size_limit: 512,
            long_event_size_limit: 64 << 10,
            query_size_limit: 1024,
            query_response_size_limit: 1024,
            broadcast_timeout: Duration::from_secs(5),
            leave_propagate_delay: Duration::from_secs(1),
            reconnect_interval: Duration::from_secs(30),
            reconnect_timeout: Duration::from_hours(24),
            tombstone_timeout: Duration::from_hours(24),
            name_conflict_resolution: true,
            name_tenure: Duration::from_mins(1),
            skip_inbound_label_check: false,
            coordinates: true,
            reclaim_time: Duration::ZERO,
            validate_node_names: false,
            snapshot: false,
            rejoin_after_leave: false,
            replay: false,
            keyring_file: false,
        }
    }
}

/// The packet settings with which the node starts.
impl From<&Config> for Settings {
    fn from(config: &Config) -> Settings {
        Settings {
            label: config.label.to_vec(),
            skip_inbound_label_check: config.skip_inbound_label_check,
            keyring: config.keyring.clone(),
            verify_incoming: config.verify_incoming,
            verify_outgoing: config.verify_outgoing,
            compression: config.compression,
        }
    }
}
