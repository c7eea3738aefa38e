//! The configuration of an agent.
//!
//! A [`File`] holds what one source sets; [`settings::merge`] reads and merges files. Merged sources and facts about
//! the host make a [`Config`], from which an agent is created. The agent parses that once into typed settings. Protocol
//! defaults come from the core.

pub(crate) mod compat;
#[doc(hidden)]
pub mod decode;
pub(crate) mod diagnostic;
pub(crate) mod entry;
pub(crate) mod extension;
#[doc(hidden)]
pub mod kept;
pub(crate) mod lint;
mod merge;
#[doc(hidden)]
pub mod origin;
mod parsed;
pub(crate) mod recorded;
pub(crate) mod reload;
pub mod settings;
#[doc(hidden)]
pub mod table;

use self::entry::exec::Allowed;
use self::entry::handler::Handler;
pub(crate) use self::parsed::Settings;
pub use self::recorded::{HostFacts, RecordedConfig};
#[doc(hidden)] // Their names up to release 0.3.0.
pub use self::recorded::{HostFacts as Found, RecordedConfig as Recipe};
#[doc(hidden)] // Its name in release 0.1.0.
pub use self::table as file;
#[doc(inline)]
pub use self::table::{CheckSpec, DutySpec, File, FileSpec, SETTINGS, ServiceSpec, Setting};
use crate::io::{ProcessEnv, Sink};
use serde::{Deserialize, Serialize};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use villein_core::config::Config as NodeConfig;
use villein_core::note::Level;
use villein_core::text::{Secret, Text};
use villein_core::time::Duration;

/// Default address of the RPC port.
pub const RPC_ADDR: &str = "127.0.0.1:7373";

/// Default DNS domain of the members.
pub(crate) const DNS_DOMAIN: &str = "cluster.internal";

/// Default timing profile.
const PROFILE: &str = "lan";

/// An agent's settings.
#[derive(Clone, Debug)]
pub struct Config {
    /// The node's own settings.
    pub node: NodeConfig,
    /// For the banner: `lan`, `wan` or `local`.
    pub profile_name: String,
    /// For the banner: the bind address as it is shown, such as `127.0.0.1:7946`.
    pub bind_text: String,
    /// For the banner: the advertise address, if one was given.
    pub advertise_text: Option<String>,
    /// For the banner: the RPC address as it is shown.
    pub rpc_text: String,
    /// Token that clients must present; empty for none.
    pub rpc_auth: Secret,
    /// Who may make changes over RPC.
    pub rpc_changes: Changes,
    /// Whether this agent has an address for HTTP.
    pub answers_http: bool,
    /// Token with which HTTP clients may read; empty for none.
    pub http_read_token: Secret,
    /// Names under which browsers may reach this agent.
    pub http_hosts: Vec<String>,
    /// Lines below this level are not printed.
    pub log_level: Level,
    /// Event handlers in the order of the configuration.
    pub handlers: Vec<Handler>,
    /// Generated files.
    pub files: Vec<FileSpec>,
    /// Health checks of the whole host.
    pub checks: Vec<CheckSpec>,
    /// Services that this host offers.
    pub services: Vec<ServiceSpec>,
    /// Allowlist for remote execution.
    pub exec: Allowed,
    /// Names of the hosts that vote on leases; empty if there are no leases.
    pub lease_voters: Vec<Text>,
    /// Time for which a lease is granted.
    pub lease_time: Duration,
    /// Duties that this host offers.
    pub duties: Vec<DutySpec>,
    /// DNS domain of the members, if the agent serves DNS.
    pub dns_domain: Option<String>,
    /// Addresses to join at startup; if that fails, the agent exits.
    pub start_join: Vec<String>,
    /// Addresses to join in the background. The agent retries until a join succeeds, and goes on checking them after
    /// that.
    pub retry_join: Vec<String>,
    /// Time between two attempts of the retry join; at least 1 s.
    pub retry_interval: Duration,
    /// Number of attempts after the first; 0 for no limit.
    pub retry_max: u32,
    /// Whether user events from before a join are delivered.
    pub replay_on_join: bool,
    /// Time for which this host may stay off after a shutdown; with zero a shutdown is a leave.
    pub away_time: Duration,
    /// Whether SIGTERM leaves gracefully.
    pub leave_on_terminate: bool,
    /// Whether SIGINT ends the agent without a graceful leave.
    pub skip_leave_on_interrupt: bool,
    /// The tags file: where changed tags are kept.
    pub tags_file: Option<PathBuf>,
    /// The keyring file: where changed keys are kept.
    pub keyring_file: Option<PathBuf>,
    /// Origin of the settings, for reading them again.
    pub sources: Sources,
    /// How log lines are printed.
    pub log_format: LogFormat,
    /// Whether standard output is the systemd journal, which reads the level of a text line from the line's first
    /// bytes.
    pub journal: bool,
    /// Syslog facility, if log lines also go to syslog.
    pub syslog: Option<Facility>,
    /// Sinks that get metrics.
    pub metric_sinks: Vec<Sink>,
    /// Host name of the machine, for the names of metrics.
    pub host_name: String,
    /// Multicast discovery, if enabled.
    pub discover: Option<Discover>,
    /// For the banner and `stats`: the event loop that runs the agent.
    pub runtime_name: String,
    /// Port that gossip is bound to. It is the default for addresses to join that have no port.
    pub bind_port: u16,
    /// Facts about the machine, for `stats`.
    pub machine: Machine,
    /// Service manager that gets the state of the agent, if there is one.
    pub service_manager: Option<ServiceManager>,
    /// Warnings about these settings; logged at startup.
    pub start_lines: Vec<(Level, String)>,
    /// Process environment. It arrives as an input, so that recordings contain it.
    pub surroundings: ProcessEnv,
}

/// Origin of the settings.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Sources {
    /// Files and directories, in the order of their flags.
    pub paths: Vec<PathBuf>,
    /// Settings from the command line, which take precedence over those of all files.
    pub flags: File,
    /// All settings combined, as they were at the start.
    pub merged: File,
}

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

impl Config {
    /// Makes the default settings for a node. `bind_text` and `bind_port` come from the node's own address; `rpc_text`
    /// is [`RPC_ADDR`].
    pub fn new(node: NodeConfig, machine: Machine) -> Config {
        let port = node.port;
        Config {
            profile_name: PROFILE.to_owned(),
            bind_text: SocketAddr::new(node.addr.ip(), port).to_string(),
            advertise_text: None,
            rpc_text: RPC_ADDR.to_owned(),
            rpc_auth: Secret::default(),
            rpc_changes: Changes::Anybody,
            answers_http: false,
            http_read_token: Secret::default(),
            http_hosts: Vec::new(),
            log_level: Level::Info,
            handlers: Vec::new(),
            files: Vec::new(),
            checks: Vec::new(),
            exec: Allowed::default(),
            lease_voters: Vec::new(),
            lease_time: Duration::from_secs(5),
            duties: Vec::new(),
            services: Vec::new(),
            dns_domain: None,
            start_join: Vec::new(),
            retry_join: Vec::new(),
            retry_interval: Duration::from_secs(30),
            retry_max: 0,
            replay_on_join: false,
            away_time: settings::AWAY_TIME,
            leave_on_terminate: false,
            skip_leave_on_interrupt: false,
            tags_file: None,
            keyring_file: None,
            sources: Sources::default(),
            log_format: LogFormat::Text,
            journal: false,
            syslog: None,
            metric_sinks: Vec::new(),
            host_name: "localhost".to_owned(),
            discover: None,
            runtime_name: "none".to_owned(),
            bind_port: port,
            machine,
            service_manager: None,
            start_lines: Vec::new(),
            surroundings: ProcessEnv::default(),
            node,
        }
    }

    /// Advertised gossip address.
    pub fn advertised(&self) -> SocketAddr {
        let ip: IpAddr = self.node.addr.ip();
        SocketAddr::new(ip, self.node.port)
    }
}
