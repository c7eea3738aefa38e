//! The table of settings: one row for each key.
//!
//! A row has the key, its flag, its kind (type and merge rule), its default as text, whether a reload applies it, the
//! function that checks it, and its help. Decoding, merging, recordings, the flags of `agent`, completions and the
//! configuration page are all derived from the rows. Each list of objects, such as `files`, has its own table.
//!
//! The tables of [`File`] and of the entries are released and frozen. Add a row to `NewKeys` or `NewEntryKeys` instead,
//! and its typed field to `parsed.rs` or to the entry's parser. Invariant: each key and each flag has exactly one row.

use super::settings;
use crate::config::entry::handler::HandlerSpec;
use std::path::PathBuf;
use villein_core::text::{Secret, Text};

/// Description of a setting, without its value.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// Name in a file. A key inside an object has the name of the object and a dot before it.
    pub key: &'static str,
    /// Flag as it is typed, with the name of its value if it takes one: `-node=NAME`. Empty if there is none.
    pub flag: &'static str,
    /// Whether the flag means the opposite of the key.
    pub is_opposite: bool,
    /// Default value as people read it; empty for none.
    pub default: &'static str,
    /// Whether a reload applies a change without a restart (agent.md 10.2).
    pub reload: bool,
    /// Description in a sentence or two.
    pub help: &'static str,
    /// Heading under which the setting is listed.
    pub group: &'static str,
}

/// Mutable place of a value, with its type and the rule that merges it.
#[derive(Debug, PartialEq)]
pub enum Slot<'a> {
    /// Text; the last one that is not empty wins.
    Text(&'a mut Option<Text>),
    /// Secret text, which is not shown; the last one that is not empty wins.
    Secret(&'a mut Option<Secret>),
    /// Path; the last one that is not empty wins.
    Path(&'a mut Option<PathBuf>),
    /// A boolean that is false by default: one true is enough.
    Flag(&'a mut Option<bool>),
    /// A boolean that is true by default: the last one wins.
    Switch(&'a mut Option<bool>),
    /// An integer; the last one that is not 0 wins.
    Number(&'a mut Option<i64>),
    /// An integer; the last one above 0 wins.
    Positive(&'a mut Option<i64>),
    /// Nanoseconds, which files and flags give as text; the last one that is not 0 wins.
    Duration(&'a mut Option<i64>),
    /// Map of text to text. Later entries are appended; the last one with the same name wins.
    Tags(&'a mut Vec<(Text, Text)>),
    /// List of texts; later ones are appended.
    Texts(&'a mut Vec<Text>),
    /// List of handlers; later ones are appended.
    Handlers(&'a mut Vec<HandlerSpec>),
    /// List of generated files; later ones are appended.
    Files(&'a mut Vec<FileSpec>),
    /// List of checks of this host; later ones are appended.
    Checks(&'a mut Vec<CheckSpec>),
    /// List of duties that this host offers; later ones are appended.
    Duties(&'a mut Vec<DutySpec>),
    /// List of services that this host offers; later ones are appended.
    Services(&'a mut Vec<ServiceSpec>),
}

/// Object with keys of its own, each with a place for its value.
pub trait Record: Clone + Default {
    /// All keys, in the order in which they are listed.
    const KEYS: &'static [Setting];

    /// All keys, each with the place of its value.
    fn places(&mut self) -> impl Iterator<Item = (&'static Setting, Slot<'_>)>;

    /// Keys whose values the check in their row refuses, with the reasons.
    fn refusals(&self) -> impl Iterator<Item = (&'static str, String)> {
        std::iter::empty()
    }
}

/// Type of a field, by the kind of its setting.
macro_rules! field {
    (Text) => { Option<Text> };
    (Secret) => { Option<Secret> };
    (Path) => { Option<PathBuf> };
    (Flag) => { Option<bool> };
    (Switch) => { Option<bool> };
    (Number) => { Option<i64> };
    (Positive) => { Option<i64> };
    (Duration) => { Option<i64> };
    (Tags) => { Vec<(Text, Text)> };
    (Texts) => { Vec<Text> };
    (Handlers) => { Vec<HandlerSpec> };
    (Files) => { Vec<FileSpec> };
    (Checks) => { Vec<CheckSpec> };
    (Duties) => { Vec<DutySpec> };
    (Services) => { Vec<ServiceSpec> };
}

macro_rules! settings {
    ($(#[doc = $about:literal])+ $record:ident: $($group:literal: { $(
        $(#[doc = $help:literal])+
        $(#[cfg($cfg:meta)])?
        $field:ident: $kind:ident { $($column:ident: $value:literal),* } $(checked by $check:path)?,
    )* })*) => {
        $(#[doc = $about])+
        ///
        /// `None` and empty lists were not given; durations are in nanoseconds.
        #[derive(Clone, Debug, Default, PartialEq)]
        pub struct $record {
            $($( $(#[doc = $help])+ $(#[cfg($cfg)])? pub $field: field!($kind), )*)*
        }

        impl Record for $record {
            const KEYS: &'static [Setting] = &[$($(
                $(#[cfg($cfg)])?
                Setting {
                    help: concat!($($help),+),
                    group: $group,
                    $($column: $value,)*
                    ..Setting { key: stringify!($field), flag: "", is_opposite: false, default: "", reload: false, help: "", group: "" }
                },
            )*)*];

            fn places(&mut self) -> impl Iterator<Item = (&'static Setting, Slot<'_>)> {
                Self::KEYS.iter().zip([$($( $(#[cfg($cfg)])? Slot::$kind(&mut self.$field), )*)*])
            }

            fn refusals(&self) -> impl Iterator<Item = (&'static str, String)> {
                let reasons: Vec<Option<String>> = Vec::from([$($( $(#[cfg($cfg)])? None$(.or($check(self).err()))?, )*)*]);
                Self::KEYS.iter().zip(reasons).filter_map(|(setting, reason)| Some((setting.key, reason?)))
            }
        }
    };
}

settings! {
    /// Settings of one source, a file or the command line.
    File:
    "Options": {
        /// Node name; must be unique in the cluster
        node_name: Text { flag: "-node=NAME", default: "host name" },
        /// Tag to set on this node; may be repeated
        tags: Tags { flag: "-tag=KEY=VALUE", reload: true },
        /// File that persists this node's tags; the agent loads it at startup and saves changes to it
        tags_file: Path { flag: "-tags-file=PATH" },
        /// Deprecated: sets the tag "role"
        role: Text { flag: "-role=ROLE", reload: true },
        /// Script to run for every event, or for those that match a filter; may be repeated
        event_handlers: Handlers { flag: "-event-handler=[FILTER=]SCRIPT", reload: true },
        /// File that persists the handler queue across restarts; /dev/null disables it
        events_file: Path { flag: "-events-file=PATH", default: "next to the snapshot" },
        /// Event loop: smol (epoll), glommio (io_uring; falls back to smol if that is unavailable) or auto (selects smol)
        runtime: Text { flag: "-runtime=NAME", default: "auto" } checked by settings::runtime,
        /// Gossip dialect: auto (Villein's faster, more compact protocol with peers that support it) or serf (Serf's protocol only)
        dialect: Text { flag: "-dialect=NAME", default: "auto" } checked by settings::native,
    }
    "Addresses": {
        /// Address to listen on for gossip; "private" binds only to a private address of this host
        bind: Text { flag: "-bind=HOST[:PORT]", default: "0.0.0.0:7946" },
        /// Address to advertise to other nodes
        advertise: Text { flag: "-advertise=HOST[:PORT]", default: "derived from -bind" },
        /// Network interface to bind to
        interface: Text { flag: "-iface=NAME" },
        /// Address to listen on for RPC, HOST:PORT or unix:PATH
        rpc_addr: Text { flag: "-rpc-addr=ADDRESS", default: "127.0.0.1:7373" },
        /// Additional Unix socket for RPC, accessible to its owner and the villein group
        rpc_socket: Path { flag: "-rpc-socket=PATH" },
        /// Token that RPC and HTTP clients must present
        rpc_auth: Secret {},
        /// Who may make changes and read the log over RPC: anybody, or group (root, the villein group and the exec user). Key management and exec are always restricted
        rpc_changes: Text { default: "anybody", reload: true } checked by settings::rpc_changes,
        /// Address to listen on for the HTTP API, web UI and metrics, HOST:PORT or unix:PATH; may be repeated
        http_addr: Texts { flag: "-http-addr=ADDRESS" },
        /// Token that grants read-only HTTP access
        http_read_token: Secret {},
        /// Additional host names under which browsers may reach this agent
        http_hosts: Texts {},
    }
    "Joining": {
        /// Node to join at startup, HOST or HOST:PORT (the port defaults to this agent's); startup fails if none can be joined; may be repeated
        start_join: Texts { flag: "-join=ADDRESS" },
        /// Replay user events that were sent before the join
        replay_on_join: Flag { flag: "-replay", default: "false" },
        /// Node to join in the background, retrying until it succeeds; may be repeated
        retry_join: Texts { flag: "-retry-join=ADDRESS" },
        /// Interval between -retry-join attempts, at least 1s
        retry_interval_ns: Duration { key: "retry_interval", flag: "-retry-interval=DURATION", default: "30s" },
        /// Maximum number of -retry-join retries before the agent exits; 0 means unlimited
        retry_max_attempts: Number { flag: "-retry-max=NUMBER", default: "0" },
        /// Discover and join the nodes of the named cluster through multicast DNS (mDNS)
        discover: Text { flag: "-discover=CLUSTER" },
        /// Network interface for -discover
        mdns_interface: Text { key: "mdns.interface", flag: "-mdns-iface=NAME", default: "same as -iface" },
        /// Do not use IPv4 for -discover
        mdns_disable_ipv4: Flag { key: "mdns.disable_ipv4", flag: "-mdns-disable-ipv4", default: "false" },
        /// Do not use IPv6 for -discover
        mdns_disable_ipv6: Flag { key: "mdns.disable_ipv6", flag: "-mdns-disable-ipv6", default: "false" },
        /// File that stores the known members, so that the agent rejoins its cluster after a restart
        snapshot_path: Path { flag: "-snapshot=PATH" },
        /// Rejoin the cluster in the snapshot even after a graceful leave
        rejoin_after_leave: Flag { flag: "-rejoin", default: "false" },
    }
    "Encryption and isolation": {
        /// Gossip encryption key in base64; generate one with 'villein keygen'
        encrypt_key: Secret { flag: "-encrypt=KEY" } checked by settings::own_keyring,
        /// File that persists the gossip encryption keys, including key changes. If it does not exist, it is created from the -encrypt key
        keyring_file: Path { flag: "-keyring-file=PATH" },
        /// Reject unencrypted gossip when a key is set
        gossip_verify_incoming: Switch { flag: "-gossip-verify-incoming=BOOL", default: "true" },
        /// Encrypt all outgoing gossip when a key is set
        gossip_verify_outgoing: Switch { flag: "-gossip-verify-outgoing=BOOL", default: "true" },
        /// Label that isolates clusters on a shared network; only nodes with the same label communicate
        label: Text { flag: "-label=NAME" } checked by settings::label,
        /// Accept only unlabelled gossip, for use behind a proxy that checks and strips the label
        skip_inbound_label_check: Flag { flag: "-skip-inbound-label-check", default: "false" },
    }
    "Gossip": {
        /// Timing profile: lan, wan or local
        profile: Text { flag: "-profile=NAME", default: "lan" } checked by settings::profile,
        /// How long a member may be unreachable before it is marked as failed, at least 1s; shorter stalls are tolerated
        failure_after_ns: Duration { key: "failure_after", flag: "-failure-after=DURATION", default: "2.5s; wan 15s, local 2s" },
        /// How long this host may stay down after a shutdown or reboot before it is marked as failed; 0 treats a shutdown as a leave
        away_time_ns: Duration { key: "away_time", default: "10m", reload: true },
        /// Serf protocol version, 2 to 5
        protocol: Positive { flag: "-protocol=NUMBER", default: "5" } checked by settings::protocol,
        /// How long to wait for a broadcast to reach the cluster, at least 1s
        broadcast_timeout_ns: Duration { key: "broadcast_timeout", flag: "-broadcast-timeout=DURATION", default: "5s" },
        /// Disable gossip compression
        enable_compression: Switch { flag: "-disable-compression", is_opposite: true, default: "true" },
        /// Disable network coordinates (round-trip time estimates)
        disable_coordinates: Flag { flag: "-disable-coordinates", default: "false" },
        /// Obsolete: a failed node's name can be reused from another address immediately
        reclaim_time_ns: Duration { key: "reclaim_time", flag: "-reclaim-time=DURATION", default: "0" },
        /// Interval between attempts to reconnect to failed members
        reconnect_interval_ns: Duration { key: "reconnect_interval", default: "30s" },
        /// How long failed members stay in the member list
        reconnect_timeout_ns: Duration { key: "reconnect_timeout", default: "24h" },
        /// How long members that left stay in the member list
        tombstone_timeout_ns: Duration { key: "tombstone_timeout", default: "24h" },
        /// Disable the vote that resolves node name conflicts
        disable_name_resolution: Flag { default: "false" },
        /// Accept only node names made of letters, digits, '-', '_' and '.'
        validate_node_names: Flag { default: "false" },
        /// Maximum size of a user event in bytes, up to 9216
        user_event_size_limit: Number { default: "512" } checked by settings::event_limit,
        /// Maximum size of a user event in bytes when all members run Villein
        long_event_size_limit: Number { default: "65536" } checked by settings::long_event_limit,
        /// Maximum size of a query in bytes
        query_size_limit: Number { default: "1024" },
        /// Maximum size of a query response in bytes
        query_response_size_limit: Number { default: "1024" },
    }
    "Service discovery": {
        /// Files to generate from the member list and keep up to date
        files: Files { reload: true },
        /// Health checks for the whole host; while one fails, the host is removed from templates and DNS
        checks: Checks { reload: true },
        /// Services on this host, each with a port and a health check
        services: Services { reload: true },
        /// Address to listen on for DNS queries, HOST:PORT
        dns_addr: Text { flag: "-dns-addr=HOST:PORT" },
        /// DNS domain for member and service names
        dns_domain: Text { default: "cluster.internal" } checked by settings::dns_domain,
    }
    "Failover": {
        /// Names of the 1, 3, 5 or 7 voters that form the quorum for duties and locks; must be the same on all hosts
        lease_voters: Texts {},
        /// Lease duration, which bounds the failover time after a host is lost; must be the same on all hosts
        lease_time_ns: Duration { key: "lease_time", default: "5s" },
        /// Duties this host can run; a duty is a singleton that fails over between hosts
        duties: Duties { reload: true },
        /// Directory for runtime state that lasts until reboot; it lets the agent restart without a failover
        run_dir: Path { default: "$RUNTIME_DIRECTORY, or /run/villein" },
    }
    "Remote execution": {
        /// Allowlist of commands that 'villein exec' may run on this host, matched argument by argument; a final * matches any further arguments
        exec_allow: Texts { key: "exec.allow", reload: true },
        /// User to run remote commands as
        exec_user: Text { key: "exec.user", default: "the agent's user", reload: true },
        /// Also accept unencrypted exec requests
        exec_plain: Flag { key: "exec.plain", default: "false", reload: true },
    }
    "Shutdown": {
        /// Leave the cluster on SIGTERM
        leave_on_terminate: Flag { default: "false", reload: true },
        /// Do not leave the cluster on SIGINT
        skip_leave_on_interrupt: Flag { default: "false", reload: true },
    }
    "Logging and metrics": {
        /// Log level: trace, debug, info, warn or err
        log_level: Text { flag: "-log-level=LEVEL", default: "info", reload: true } checked by settings::log_level,
        /// Log format: text or json; with json, only log lines go to standard output and everything else goes to standard error
        log_format: Text { flag: "-log-format=FORMAT", default: "text" } checked by settings::log_format,
        /// Also send the log to syslog
        enable_syslog: Flag { flag: "-syslog", default: "false" },
        /// Syslog facility
        syslog_facility: Text { default: "LOCAL0" } checked by settings::facility,
        /// Address of a statsd server to send metrics to, HOST:PORT
        statsd_addr: Text {},
        /// Address of a statsite server to send metrics to, HOST:PORT
        statsite_addr: Text {},
    }
    "Recording": {
        /// Record all of the agent's inputs to this file for 'villein replay'; it will contain keys, tokens and payloads. The previous run's recording is kept as PATH.1
        record: Path { flag: "-record=PATH" },
        /// Maximum size of the recording in MiB; at the limit, recording stops and the agent keeps running
        record_limit: Positive { flag: "-record-limit=NUMBER", default: "256" },
    }
}

settings! {
    /// Generated file, as it is written in the configuration.
    FileSpec:
    "Files": {
        /// File to generate
        path: Path {},
        /// Built-in format: hosts, prometheus, ansible or json; omit it when using a template
        format: Text {},
        /// Path of a Jinja2 template to render
        template: Path {},
        /// Include only instances of this service, with the service's port and tags
        service: Text {},
        /// Include only members whose tags match these regular expressions
        tags: Tags {},
        /// Include only members whose whole name matches this regular expression
        name: Text {},
        /// Include only members whose status matches this regular expression; "any" includes all. If this is not set,
        /// the hosts format also keeps failed and rebooting members
        status: Text { default: "alive" },
        /// Port of the scrape targets, for the prometheus format
        port: Positive {},
        /// Domain to append to names, for the hosts format
        domain: Text {},
        /// Permissions of a newly created file, in octal
        mode: Text { default: "0644" },
        /// Command that validates the new file before it is installed; {} is replaced by its path
        check: Text {},
        /// Command that reloads the service after the file has changed
        reload: Text {},
        /// Minimum number of members; with fewer, the file is left unchanged
        at_least: Number { default: "1" },
        /// How long to wait for further changes before writing
        settle_ns: Duration { key: "settle", default: "1s" },
    }
}

settings! {
    /// Health check of the whole host, as it is written in the configuration.
    CheckSpec:
    "Checks": {
        /// Name of the check, shown in status output and logs
        name: Text {},
        /// Command that exits with status 0 while the host is healthy
        command: Text {},
        /// Interval between checks
        every_ns: Duration { key: "every", default: "10s" },
        /// Timeout for each check
        timeout_ns: Duration { key: "timeout", default: "10s" },
        /// Consecutive failures before the host is taken out of service
        failures: Positive { default: "3" },
    }
}

settings! {
    /// Service that this host offers, as it is written in the configuration.
    ServiceSpec:
    "Services": {
        /// Service name: letters, digits and '-'
        name: Text {},
        /// Port that clients connect to
        port: Positive {},
        /// Tags of the service; they override the host's tags
        tags: Tags {},
        /// Health check: a command, http://HOST:PORT/PATH or tcp://HOST:PORT; an empty HOST means this host. By default the service is healthy while something listens on its port
        check: Text {},
        /// Interval between checks
        every_ns: Duration { key: "every", default: "10s" },
        /// Timeout for each check
        timeout_ns: Duration { key: "timeout", default: "10s" },
        /// Consecutive failures before the instance is marked unhealthy
        failures: Positive { default: "3" },
    }
}

settings! {
    /// Duty that this host offers, as it is written in the configuration.
    DutySpec:
    "Duties": {
        /// Name of the duty; must be the same on all hosts that can run it
        name: Text {},
        /// Command that keeps running while this host holds the duty
        run: Text {},
        /// Command that starts the duty and exits; an alternative to run
        start: Text {},
        /// Command that stops the duty; it is retried until it succeeds
        stop: Text {},
        /// Election priority; the standby with the highest value takes over first
        priority: Number { default: "0" },
        /// Preempt a holder that has a lower priority (failback)
        take_back: Flag { default: "false" },
        /// Maximum number of hosts that hold the duty at once, up to 64
        at_most: Positive { default: "1" },
        /// Command that must succeed for this host to acquire and keep the duty (health check)
        check: Text {},
        /// Command that fences the previous holder, which may be frozen; it must succeed before this host starts the duty
        fence: Text {},
        /// How long the run command may take to stop before it is killed
        grace_ns: Duration { key: "grace", default: "10s" },
        /// Time the duty needs to stop completely; if this host is partitioned, failover is delayed by this much
        ends_in_ns: Duration { key: "ends_in", default: "0s" },
    }
}

/// Not public here: the types grow with each new key.
pub(super) mod added {
    #[cfg_attr(
        not(test),
        expect(clippy::wildcard_imports, reason = "the rows decide which types are needed")
    )]
    use super::*;

    settings! {
        /// Top-level keys that were added after release 0.3.0. Each is listed at the end of its group.
        NewKeys:
        "Options": {
            /// Example for the unit tests
            #[cfg(test)]
            example_limit: Positive { flag: "-example-limit=N", reload: true } checked by crate::config::extension::tests::check_limit,
            /// Example for the unit tests
            #[cfg(test)]
            example_names: Texts { key: "example.names" },
        }
        "Addresses": {
            /// Token that allows HTTP clients to register and deregister instances, and to read Consul's catalog API
            http_register_token: Secret {},
            /// Address to listen on for Consul's catalog API, HOST:PORT or unix:PATH; may be repeated
            consul_addr: Texts { flag: "-consul-addr=ADDRESS" },
            /// Name of the datacenter in Consul's catalog API and DNS names
            consul_datacenter: Text { default: "dc1" } checked by crate::config::entry::consul::datacenter,
        }
        "Service discovery": {
            /// Announce labelled containers: true, or the path of Docker's socket
            docker: Text { default: "false", reload: true } checked by crate::config::entry::docker::socket,
            /// Also count the labels and variables that a container inherits from its image
            docker_image_labels: Flag { default: "false", reload: true },
        }
    }

    settings! {
            /// Keys of entries that were added after release 0.3.0. Each key begins with the name of its list, and the entry's
            /// parser checks it.
            NewEntryKeys:
            "Files": {
                /// If all instances of a service are unhealthy, keep them in `services`, except drained ones
                file_keep_last: Flag { key: "files.keep_last", default: "false" },
            }
            "Checks": {
                /// Consecutive successes before the host returns to service
                check_successes: Positive { key: "checks.successes", default: "1" },
            }
            "Services": {
                /// Tells the instances of a host apart
                service_id: Text { key: "services.id", default: "the name" },
                /// IP address of the instance
                service_address: Text { key: "services.address", default: "that of the host" },
    /// Consecutive successes before the instance is marked healthy again
                service_successes: Positive { key: "services.successes", default: "1" },
                /// Request headers for an HTTP check, such as `Host`
                service_headers: Tags { key: "services.headers" },
                /// Status codes that an HTTP check accepts, such as "200-399,401"
                service_statuses: Text { key: "services.statuses", default: "200-299" },
                /// Do not report a failing check as a problem, because it is expected on this host
                service_may_fail: Flag { key: "services.may_fail", default: "false" },
            }
            "Duties": {
                /// Example for the unit tests
                #[cfg(test)]
                duty_example: Number { key: "duties.example" },
            }
        }
}

impl Slot<'_> {
    /// Number of elements, if the value is a list.
    pub(super) fn list_len(&self) -> Option<usize> {
        match self {
            Slot::Texts(list) => Some(list.len()),
            Slot::Handlers(list) => Some(list.len()),
            Slot::Files(list) => Some(list.len()),
            Slot::Checks(list) => Some(list.len()),
            Slot::Duties(list) => Some(list.len()),
            Slot::Services(list) => Some(list.len()),
            _ => None,
        }
    }

    /// Whether a value was given.
    pub(super) fn is_set(&self) -> bool {
        match self {
            Slot::Text(value) => value.is_some(),
            Slot::Secret(value) => value.is_some(),
            Slot::Path(value) => value.is_some(),
            Slot::Flag(value) | Slot::Switch(value) => value.is_some(),
            Slot::Number(value) | Slot::Positive(value) | Slot::Duration(value) => value.is_some(),
            Slot::Tags(tags) => !tags.is_empty(),
            list => list.list_len() != Some(0),
        }
    }
}

/// The settings of [`File`], in the order in which they are listed.
pub const SETTINGS: &[Setting] = File::KEYS;

impl File {
    /// All settings, each with the place of its value.
    pub fn slots(&mut self) -> impl Iterator<Item = (&'static Setting, Slot<'_>)> {
        self.places()
    }

    /// All keys. A key inside an object has the name of the object and a dot before it.
    pub fn keys() -> Vec<&'static str> {
        SETTINGS.iter().map(|setting| setting.key).collect()
    }
}

impl Setting {
    /// The setting with this key.
    pub fn of(key: &str) -> Option<&'static Setting> {
        SETTINGS.iter().find(|setting| setting.key == key)
    }

    /// Name of the flag without its dash, and the name of its value if it takes one.
    pub fn flag(&self) -> Option<(&'static str, Option<&'static str>)> {
        let flag = self.flag.strip_prefix('-')?;
        Some(flag.split_once('=').map_or((flag, None), |(name, value)| (name, Some(value))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::decode::decode;
    use crate::config::{Config, HostFacts, Machine, Sources};
    use std::collections::BTreeSet;
    use std::net::SocketAddr;

    #[test]
    fn keys_and_flags_are_named_once() {
        let keys: BTreeSet<&str> = SETTINGS.iter().map(|setting| setting.key).collect();
        let flags: Vec<&str> = SETTINGS.iter().filter_map(|setting| Some(setting.flag()?.0)).collect();
        assert_eq!(keys.len(), SETTINGS.len());
        assert_eq!(flags.iter().collect::<BTreeSet<_>>().len(), flags.len());
        assert!(keys.len() > 50 && flags.len() > 35);
    }

    /// Everything that an agent with these settings is configured with, as text.
    fn told(merged: File) -> String {
        let machine = Machine { os: "linux".to_owned(), arch: "amd64".to_owned(), cpu_count: 1, pid: 1 };
        let found = HostFacts::new(SocketAddr::from(([127, 0, 0, 1], 7946)), machine);
        let config = Config::of(Sources { merged, ..Sources::default() }, found).expect("they are right");
        format!("{:?}", Config { sources: Sources::default(), ..config })
    }

    #[test]
    fn defaults_are_as_they_are_shown() {
        let plain = told(File::default());
        assert_ne!(told(File { profile: Some("wan".into()), ..File::default() }), plain);
        let mut kinds = File::default();
        let mut seen = 0;
        for (setting, slot) in kinds.slots() {
            // Other defaults are described in words.
            if setting.default.is_empty() || setting.default.contains(' ') {
                continue;
            }
            let value = match slot {
                Slot::Flag(_) | Slot::Switch(_) | Slot::Number(_) | Slot::Positive(_) => {
                    setting.default.to_owned()
                }
                _ => format!("\"{}\"", setting.default),
            };
            let text = match setting.key.split_once('.') {
                Some((object, key)) => format!("{{\"{object}\": {{\"{key}\": {value}}}}}"),
                None => format!("{{\"{}\": {value}}}", setting.key),
            };
            let file = decode(text.as_bytes()).expect("it can be written into a file").file;
            assert_eq!(told(file), plain, "{}", setting.key);
            seen += 1;
        }
        assert!(seen > 30, "{seen}");
    }

    #[test]
    fn fields_are_named_like_their_keys() {
        let shown = format!("{:#?}", File::default());
        for (setting, slot) in File::default().slots() {
            let suffix = if matches!(slot, Slot::Duration(_)) { "_ns" } else { "" };
            let field = format!("    {}{suffix}: ", setting.key.replace('.', "_"));
            assert!(shown.contains(&field), "{}", setting.key);
        }
    }
}
