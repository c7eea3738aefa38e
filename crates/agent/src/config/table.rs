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
    /// Text; the last one that is not empty counts.
    Text(&'a mut Option<Text>),
    /// Secret text, which is not shown; the last one that is not empty counts.
    Secret(&'a mut Option<Secret>),
    /// Path; the last one that is not empty counts.
    Path(&'a mut Option<PathBuf>),
    /// A boolean that is false by default: one true is enough.
    Flag(&'a mut Option<bool>),
    /// A boolean that is true by default: the last one counts.
    Switch(&'a mut Option<bool>),
    /// An integer; the last one that is not 0 counts.
    Number(&'a mut Option<i64>),
    /// An integer; the last one above 0 counts.
    Positive(&'a mut Option<i64>),
    /// Nanoseconds, which files and flags give as text; the last one that is not 0 counts.
    Duration(&'a mut Option<i64>),
    /// Map of text to text. Later entries are appended; the last one with the same name counts.
    Tags(&'a mut Vec<(Text, Text)>),
    /// List of texts; later ones are appended.
    Texts(&'a mut Vec<Text>),
    /// List of handlers; later ones are appended.
    Handlers(&'a mut Vec<HandlerSpec>),
    /// List of files that follow the cluster; later ones are appended.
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
        /// Name of this node; must be unique in the cluster
        node_name: Text { flag: "-node=NAME", default: "host name" },
        /// Tag of this node; can be given several times
        tags: Tags { flag: "-tag=KEY=VALUE", reload: true },
        /// File with the tags of this node; changed tags are kept in it
        tags_file: Path { flag: "-tags-file=PATH" },
        /// Deprecated: sets the tag "role"
        role: Text { flag: "-role=ROLE", reload: true },
        /// Script to run on events, all of them or those of a filter; can be given several times
        event_handlers: Handlers { flag: "-event-handler=[FILTER=]SCRIPT", reload: true },
        /// File that keeps the events which wait for handlers, so that they run after a restart; /dev/null keeps none
        events_file: Path { flag: "-events-file=PATH", default: "beside that of -snapshot" },
        /// Event loop of the agent: smol (epoll), glommio (io_uring, or smol where that is denied), or auto, which is smol
        runtime: Text { flag: "-runtime=NAME", default: "auto" } checked by settings::runtime,
        /// How members are spoken to: auto (shorter and sooner where both sides can), or serf (as agents of Serf do)
        dialect: Text { flag: "-dialect=NAME", default: "auto" } checked by settings::native,
    }
    "Addresses": {
        /// Address to listen on for gossip; "private" listens on a private address of this host only
        bind: Text { flag: "-bind=HOST[:PORT]", default: "0.0.0.0:7946" },
        /// Address that other nodes are told
        advertise: Text { flag: "-advertise=HOST[:PORT]", default: "derived from -bind" },
        /// Network interface to bind to
        interface: Text { flag: "-iface=NAME" },
        /// Address to listen on for RPC, HOST:PORT or unix:PATH
        rpc_addr: Text { flag: "-rpc-addr=ADDRESS", default: "127.0.0.1:7373" },
        /// Unix socket on which RPC clients are answered as well; its owner and the group villein may use it
        rpc_socket: Path { flag: "-rpc-socket=PATH" },
        /// Token that RPC clients must present, and HTTP clients too
        rpc_auth: Secret {},
        /// Whose RPC clients may change something and read the log: anybody, or group for root, the group villein and the user of exec. Keys and exec are never for anybody
        rpc_changes: Text { default: "anybody", reload: true } checked by settings::rpc_changes,
        /// Address to listen on for HTTP, HOST:PORT or unix:PATH; can be given several times
        http_addr: Texts { flag: "-http-addr=ADDRESS" },
        /// Token with which HTTP clients may read, and change nothing
        http_read_token: Secret {},
        /// Names under which browsers may reach this agent, besides those of its host
        http_hosts: Texts {},
    }
    "Finding others": {
        /// Node to join at the start, which fails if none can be; host or host:port (default: the port of this agent); can be given several times
        start_join: Texts { flag: "-join=ADDRESS" },
        /// Also deliver user events from before the join
        replay_on_join: Flag { flag: "-replay", default: "false" },
        /// Node to join in the background until it works; can be given several times
        retry_join: Texts { flag: "-retry-join=ADDRESS" },
        /// Pause between attempts of -retry-join, at least 1s
        retry_interval_ns: Duration { key: "retry_interval", flag: "-retry-interval=DURATION", default: "30s" },
        /// How often a failed -retry-join is tried again before the agent exits; 0 is without limit
        retry_max_attempts: Number { flag: "-retry-max=NUMBER", default: "0" },
        /// Find nodes of the cluster with this name by multicast DNS
        discover: Text { flag: "-discover=CLUSTER" },
        /// Network interface for -discover
        mdns_interface: Text { key: "mdns.interface", flag: "-mdns-iface=NAME", default: "that of -iface" },
        /// Do not use IPv4 for -discover
        mdns_disable_ipv4: Flag { key: "mdns.disable_ipv4", flag: "-mdns-disable-ipv4", default: "false" },
        /// Do not use IPv6 for -discover
        mdns_disable_ipv6: Flag { key: "mdns.disable_ipv6", flag: "-mdns-disable-ipv6", default: "false" },
        /// File that remembers the cluster, so that a restarted agent joins it again
        snapshot_path: Path { flag: "-snapshot=PATH" },
        /// Join the cluster of -snapshot again although this node had left it
        rejoin_after_leave: Flag { flag: "-rejoin", default: "false" },
    }
    "Encryption and separation": {
        /// Key for encrypting the gossip, in base64; 'keygen' makes one
        encrypt_key: Secret { flag: "-encrypt=KEY" } checked by settings::own_keyring,
        /// File with the keys for encrypting the gossip; changed keys are kept in it. If it is not there yet, it is made with the key of -encrypt
        keyring_file: Path { flag: "-keyring-file=PATH" },
        /// Accept only encrypted gossip if there is a key
        gossip_verify_incoming: Switch { flag: "-gossip-verify-incoming=BOOL", default: "true" },
        /// Encrypt all gossip if there is a key
        gossip_verify_outgoing: Switch { flag: "-gossip-verify-outgoing=BOOL", default: "true" },
        /// Separates clusters on one network: only nodes with the same label understand each other
        label: Text { flag: "-label=NAME" } checked by settings::label,
        /// Accept gossip without the label, and none with it: whoever receives it for this node has checked and removed it
        skip_inbound_label_check: Flag { flag: "-skip-inbound-label-check", default: "false" },
    }
    "Gossip": {
        /// Timing: lan, wan, local
        profile: Text { flag: "-profile=NAME", default: "lan" } checked by settings::profile,
        /// How long a member may be silent until it counts as failed, at least 1s; a shorter freeze is forgiven
        failure_after_ns: Duration { key: "failure_after", flag: "-failure-after=DURATION", default: "2.5s; wan 15s, local 2s" },
        /// How long this host may stay off after a shutdown until it counts as failed; with 0 a shutdown is a leave
        away_time_ns: Duration { key: "away_time", default: "10m", reload: true },
        /// Protocol version to speak, 2 to 5
        protocol: Positive { flag: "-protocol=NUMBER", default: "5" } checked by settings::protocol,
        /// How long to wait for a message to reach the cluster, at least 1s
        broadcast_timeout_ns: Duration { key: "broadcast_timeout", flag: "-broadcast-timeout=DURATION", default: "5s" },
        /// Send gossip without compression
        enable_compression: Switch { flag: "-disable-compression", is_opposite: true, default: "true" },
        /// Do not estimate round trip times
        disable_coordinates: Flag { flag: "-disable-coordinates", default: "false" },
        /// Not needed any more: the name of a failed node may come back with another address at once
        reclaim_time_ns: Duration { key: "reclaim_time", flag: "-reclaim-time=DURATION", default: "0" },
        /// Pause between attempts to reach failed members
        reconnect_interval_ns: Duration { key: "reconnect_interval", default: "30s" },
        /// How long members that failed are remembered
        reconnect_timeout_ns: Duration { key: "reconnect_timeout", default: "24h" },
        /// How long members that left are remembered
        tombstone_timeout_ns: Duration { key: "tombstone_timeout", default: "24h" },
        /// Hold no vote when two nodes have one name
        disable_name_resolution: Flag { default: "false" },
        /// Let in only names of letters, digits, '-', '_' and '.'
        validate_node_names: Flag { default: "false" },
        /// Longest user event in bytes, at most 9216
        user_event_size_limit: Number { default: "512" } checked by settings::event_limit,
        /// Longest user event in bytes where all members run Villein
        long_event_size_limit: Number { default: "65536" } checked by settings::long_event_limit,
        /// Longest query in bytes
        query_size_limit: Number { default: "1024" },
        /// Longest answer to a query in bytes
        query_response_size_limit: Number { default: "1024" },
    }
    "What follows the cluster": {
        /// Files that the agent writes from the members of the cluster
        files: Files { reload: true },
        /// Commands that say whether this host can do its work; while one fails, templates and names leave the host out
        checks: Checks { reload: true },
        /// Services that run on this host, each with its port and its own check
        services: Services { reload: true },
        /// Address to answer DNS on, HOST:PORT
        dns_addr: Text { flag: "-dns-addr=HOST:PORT" },
        /// Domain below which members have names in DNS
        dns_domain: Text { default: "cluster.internal" } checked by settings::dns_domain,
    }
    "One host at a time": {
        /// Names of 1, 3, 5 or 7 hosts that vote on who holds a duty or a lock; the same on all hosts
        lease_voters: Texts {},
        /// Longest time for which a duty stands still after its host is gone; the same on all hosts
        lease_time_ns: Duration { key: "lease_time", default: "5s" },
        /// Duties that this host offers; one host at a time has each
        duties: Duties { reload: true },
        /// Folder for files that last until the next boot; with them a restart of the agent moves no duty
        run_dir: Path { default: "$RUNTIME_DIRECTORY, or /run/villein" },
    }
    "Commands for others": {
        /// Commands that this host runs for 'villein exec' on other hosts, word by word; a * at the end stands for any further words
        exec_allow: Texts { key: "exec.allow", reload: true },
        /// User who runs them
        exec_user: Text { key: "exec.user", default: "that of the agent", reload: true },
        /// Run them even if the request came without encryption
        exec_plain: Flag { key: "exec.plain", default: "false", reload: true },
    }
    "Ends": {
        /// Leave the cluster on SIGTERM
        leave_on_terminate: Flag { default: "false", reload: true },
        /// Do not leave the cluster on SIGINT
        skip_leave_on_interrupt: Flag { default: "false", reload: true },
    }
    "Log and metrics": {
        /// Lowest level of log lines to print: trace, debug, info, warn, err
        log_level: Text { flag: "-log-level=LEVEL", default: "info", reload: true } checked by settings::log_level,
        /// How log lines are printed: text, or json on standard output and all else on standard error
        log_format: Text { flag: "-log-format=FORMAT", default: "text" } checked by settings::log_format,
        /// Also send the log to syslog
        enable_syslog: Flag { flag: "-syslog", default: "false" },
        /// Facility of the lines in syslog
        syslog_facility: Text { default: "LOCAL0" } checked by settings::facility,
        /// Address that gets metrics in the format of statsd, HOST:PORT
        statsd_addr: Text {},
        /// Address that gets metrics in the format of statsite, HOST:PORT
        statsite_addr: Text {},
    }
    "Recording": {
        /// Record all that reaches the agent into this file, for 'replay'; it will hold keys, tokens and payloads. The file of the life before is kept as PATH.1
        record: Path { flag: "-record=PATH" },
        /// Where the recording ends, in MiB; the agent goes on
        record_limit: Positive { flag: "-record-limit=NUMBER", default: "256" },
    }
}

settings! {
    /// File that follows the cluster, as it is written in the configuration.
    FileSpec:
    "Files": {
        /// File to write
        path: Path {},
        /// Format of the file: hosts, prometheus, ansible or json; a template needs none
        format: Text {},
        /// Jinja2 template that makes the file
        template: Path {},
        /// Only hosts with this service, each with the port and the tags of the service
        service: Text {},
        /// Only members whose tags match these expressions
        tags: Tags {},
        /// Only members whose whole name matches this expression
        name: Text {},
        /// Only members whose status matches this expression; any for all of them. The format hosts also keeps members
        /// that have failed or reboot, unless this is set
        status: Text { default: "alive" },
        /// Port of the targets for prometheus
        port: Positive {},
        /// Domain that hosts adds to the names
        domain: Text {},
        /// Mode of a new file, in octal digits
        mode: Text { default: "0644" },
        /// Command that must accept the new file first; {} stands for its path
        check: Text {},
        /// Command that makes a service read the new file
        reload: Text {},
        /// Fewest members to write; with fewer the file stays
        at_least: Number { default: "1" },
        /// How long to wait for further changes
        settle_ns: Duration { key: "settle", default: "1s" },
    }
}

settings! {
    /// Check of this host, as it is written in the configuration.
    CheckSpec:
    "Checks": {
        /// Name of the check, for people
        name: Text {},
        /// Command that ends with status 0 while all is well
        command: Text {},
        /// Pause between two runs
        every_ns: Duration { key: "every", default: "10s" },
        /// Longest time that a run may take
        timeout_ns: Duration { key: "timeout", default: "10s" },
        /// Failures in a row after which the host is left out
        failures: Positive { default: "3" },
    }
}

settings! {
    /// Service that this host offers, as it is written in the configuration.
    ServiceSpec:
    "Services": {
        /// Name of the service: letters, digits and '-'
        name: Text {},
        /// Port at which others reach it
        port: Positive {},
        /// Tags of the service, which count more than those of the host
        tags: Tags {},
        /// Command, http://HOST:PORT/PATH or tcp://HOST:PORT that succeeds while the service is healthy; an empty HOST is this host. Without a check, something must listen on the port
        check: Text {},
        /// Pause between two checks
        every_ns: Duration { key: "every", default: "10s" },
        /// Longest time that a check may take
        timeout_ns: Duration { key: "timeout", default: "10s" },
        /// Failures in a row after which the service is left out
        failures: Positive { default: "3" },
    }
}

settings! {
    /// Duty that this host offers, as it is written in the configuration.
    DutySpec:
    "Duties": {
        /// Name of the duty, the same on all hosts that offer it
        name: Text {},
        /// Command that runs for as long as this host has the duty
        run: Text {},
        /// Instead of that, a command that begins the duty and ends
        start: Text {},
        /// Command that ends the duty; it is tried until it succeeds
        stop: Text {},
        /// Of the hosts that wait, the one with the highest priority comes first
        priority: Number { default: "0" },
        /// Take the duty back from a host with a lower priority
        take_back: Flag { default: "false" },
        /// Number of hosts that may have the duty together, at most 64
        at_most: Positive { default: "1" },
        /// Command that must succeed for this host to get and keep the duty
        check: Text {},
        /// Command that must succeed before this host begins: it shuts out a host that had the duty and may be frozen
        fence: Text {},
        /// How long the command of run may take to end before it is killed
        grace_ns: Duration { key: "grace", default: "10s" },
        /// Time that everything of the duty needs to end; when this host is cut off, the next one begins so much later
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
    }

    settings! {
        /// Keys of entries that were added after release 0.3.0. Each key begins with the name of its list, and the entry's
        /// parser checks it.
        NewEntryKeys:
        "Files": {
            /// When the checks of all instances of a service fail, keep its last instances in `services`, except drained ones
            file_keep_last: Flag { key: "files.keep_last", default: "false" },
        }
        "Checks": {
            /// Successes in a row after which the host is in service again
            check_successes: Positive { key: "checks.successes", default: "1" },
        }
        "Services": {
            /// Successes in a row after which the service is in service again
            service_successes: Positive { key: "services.successes", default: "1" },
            /// Headers of an HTTP check, such as `Host`
            service_headers: Tags { key: "services.headers" },
            /// Statuses that an HTTP check accepts, such as "200-399,401"
            service_statuses: Text { key: "services.statuses", default: "200-299" },
            /// A failing check is normal on this host, and is not reported as a problem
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
