//! The frozen [`Config`] and [`Sources`], and their conversions to and from the parsed settings.
//!
//! Invariant: a key that [`Config`] does not have needs no line here. It keeps its default.

use super::table::{CheckSpec, DutySpec, File, FileSpec, ServiceSpec, convert};
use crate::config::entry::duty::{self, LeaseScope};
use crate::config::entry::exec::Allowed;
use crate::config::entry::handler::Handler;
use crate::config::entry::{check, entries, file, service};
use crate::config::parsed::{Dynamic, Settings};
use crate::config::raw::RawConfig;
use crate::config::setup::{RawSources, Setup};
use crate::config::{
    Changes, Discover, Facility, HostFacts, LEASE_TIME, LogFormat, Machine, PROFILE, RETRY_INTERVAL,
    RPC_ADDR, ServiceManager, values,
};
use crate::io::{ProcessEnv, Sink};
use crate::model::domain::Domain;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use villein_core::config::Config as NodeConfig;
use villein_core::note::Level;
use villein_core::text::{Secret, Text};
use villein_core::time::Duration;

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
            lease_time: LEASE_TIME,
            duties: Vec::new(),
            services: Vec::new(),
            dns_domain: None,
            start_join: Vec::new(),
            retry_join: Vec::new(),
            retry_interval: RETRY_INTERVAL,
            retry_max: 0,
            replay_on_join: false,
            away_time: values::AWAY_TIME,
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

    /// Makes a configuration of these parts. `Err` is the message for the operator.
    pub fn of(sources: Sources, found: HostFacts) -> Result<Config, String> {
        let settings = Settings::parse(&RawConfig::from(&sources.merged), found)?;
        Ok(Config::of_settings(settings, sources))
    }

    /// The frozen form of settings that were parsed from these sources.
    pub(super) fn of_settings(settings: Settings, sources: Sources) -> Config {
        Config {
            node: settings.node,
            profile_name: settings.profile_name,
            bind_text: settings.bind_text,
            advertise_text: settings.advertise_text,
            rpc_text: settings.rpc_text,
            rpc_auth: settings.dynamic.rpc_auth,
            answers_http: settings.answers_http,
            http_read_token: settings.dynamic.http_read_token,
            http_hosts: settings.http_hosts,
            lease_voters: settings.lease_voters,
            lease_time: settings.lease_time,
            start_join: settings.start_join,
            retry_join: settings.retry_join,
            retry_interval: settings.retry_interval,
            retry_max: settings.retry_max,
            replay_on_join: settings.replay_on_join,
            tags_file: settings.tags_file,
            keyring_file: settings.keyring_file,
            log_format: settings.log_format,
            journal: settings.journal,
            syslog: settings.syslog,
            metric_sinks: settings.metric_sinks,
            host_name: settings.host_name,
            discover: settings.discover,
            runtime_name: settings.runtime_name,
            bind_port: settings.bind_port,
            machine: settings.machine,
            service_manager: settings.service_manager,
            start_lines: settings.start_lines,
            log_level: settings.dynamic.log_level,
            handlers: settings.dynamic.handlers,
            exec: settings.dynamic.exec,
            rpc_changes: settings.dynamic.rpc_changes,
            away_time: settings.dynamic.away_time,
            leave_on_terminate: settings.dynamic.leave_on_terminate,
            skip_leave_on_interrupt: settings.dynamic.skip_leave_on_interrupt,
            files: sources.merged.files.clone(),
            checks: sources.merged.checks.clone(),
            services: sources.merged.services.clone(),
            duties: sources.merged.duties.clone(),
            dns_domain: settings.dns_zone.map(|zone| zone.to_string()),
            surroundings: settings.process_env,
            sources,
        }
    }

    /// Replaces those of `base` that a `Config` has. It may have been built by hand, so invalid entries are skipped, not
    /// refused.
    fn into_settings(self, base: Settings, merged: &RawConfig) -> Settings {
        let scope =
            LeaseScope { node_name: &self.node.name, time: self.lease_time, voters: &self.lease_voters };
        let dynamic = Dynamic {
            log_level: self.log_level,
            handlers: self.handlers,
            exec: self.exec,
            rpc_changes: self.rpc_changes,
            rpc_auth: self.rpc_auth,
            http_read_token: self.http_read_token,
            away_time: self.away_time,
            leave_on_terminate: self.leave_on_terminate,
            skip_leave_on_interrupt: self.skip_leave_on_interrupt,
            files: entries(&convert(&self.files), file::parse).parsed,
            checks: entries(&convert(&self.checks), check::parse).parsed,
            services: entries(&convert(&self.services), service::parse).parsed,
            duties: duty::rules(&convert(&self.duties), scope),
            configured_key: values::configured_key(merged),
            ..base.dynamic
        };
        Settings {
            dynamic,
            node: self.node,
            profile_name: self.profile_name,
            bind_text: self.bind_text,
            advertise_text: self.advertise_text,
            rpc_text: self.rpc_text,
            answers_http: self.answers_http,
            http_hosts: self.http_hosts,
            lease_voters: self.lease_voters,
            lease_time: self.lease_time,
            start_join: self.start_join,
            retry_join: self.retry_join,
            retry_interval: self.retry_interval,
            retry_max: self.retry_max,
            replay_on_join: self.replay_on_join,
            tags_file: self.tags_file,
            keyring_file: self.keyring_file,
            log_format: self.log_format,
            journal: self.journal,
            syslog: self.syslog,
            metric_sinks: self.metric_sinks,
            host_name: self.host_name,
            discover: self.discover,
            runtime_name: self.runtime_name,
            bind_port: self.bind_port,
            machine: self.machine,
            service_manager: self.service_manager,
            start_lines: self.start_lines,
            process_env: self.surroundings,
            dns_zone: self.dns_domain.and_then(|domain| Domain::parse(&domain).ok()),
            dns_domain: values::cluster_domain(merged),
            binds_private: values::binds_private(merged),
            rpc_socket: merged.rpc_socket.clone(),
            snapshot_path: merged.snapshot_path.clone(),
            ..base
        }
    }

    /// Advertised gossip address.
    pub fn advertised(&self) -> SocketAddr {
        let ip: IpAddr = self.node.addr.ip();
        SocketAddr::new(ip, self.node.port)
    }
}

#[doc(hidden)]
impl From<&Sources> for RawSources {
    fn from(Sources { paths, flags, merged }: &Sources) -> RawSources {
        RawSources {
            paths: paths.clone(),
            flags: flags.into(),
            merged: merged.into(),
            ..RawSources::default()
        }
    }
}

impl Setup {
    /// Takes a frozen configuration. The keys that it does not have start with their defaults, and a reload applies them.
    pub fn from_config(config: Config) -> Setup {
        let sources = RawSources::from(&config.sources);
        Setup::overlay(config, &RawConfig::default(), sources).expect("the defaults are valid")
    }

    /// The same, but `merged` replaces the merged sources, and gives the values of the top-level keys that a [`Config`] does
    /// not have. `Err` is the message for the operator.
    pub fn from_config_and(config: Config, merged: &RawConfig) -> Result<Setup, String> {
        let sources = RawSources { merged: merged.clone(), ..RawSources::from(&config.sources) };
        Setup::overlay(config, merged, sources)
    }

    /// Takes the configuration of a program whose driver cannot serve the later keys.
    pub(crate) fn restricted(config: Config) -> Setup {
        Setup { is_restricted: true, ..Setup::from_config(config) }
    }

    fn overlay(config: Config, base: &RawConfig, sources: RawSources) -> Result<Setup, String> {
        let base = Settings::parse(base, HostFacts::new(config.advertised(), config.machine.clone()))?;
        let settings = config.into_settings(base, &sources.merged);
        Ok(Setup { settings, sources, machine_id: None, is_restricted: false })
    }
}
