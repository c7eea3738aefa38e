//! The typed settings of a running agent, parsed once at the start and once at each reload.
//!
//! Features, operations and client protocols read only these. A key that a reload changes has its field in [`Dynamic`],
//! any other in [`Settings`]. Invariant: nothing in here needs further parsing or validation.

use super::entry::check::{self, CheckRule};
use super::entry::docker::DockerRule;
use super::entry::duty::{self, DutyRule, LeaseScope};
use super::entry::entries;
use super::entry::exec::Allowed;
use super::entry::file::{self, FileRule};
use super::entry::handler::Handler;
use super::entry::service::{self, ServiceRule};
use super::extension::Extension;
use super::extension::find_setting;
use super::table::Record;
use super::{Changes, Config, DNS_DOMAIN, Discover, Facility, File, LogFormat, Machine, settings};
use crate::io::{ProcessEnv, Sink};
use crate::model::domain::Domain;
use std::net::SocketAddr;
use std::path::PathBuf;
use villein_core::config::Config as NodeConfig;
use villein_core::crypto::Key;
use villein_core::note::Level;
use villein_core::text::{Secret, Text};
use villein_core::time::Duration;

/// The settings of a running agent. Fields without a comment are documented in [`Config`] or [`File`].
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) dynamic: Dynamic,
    pub(crate) node: NodeConfig,
    /// Whether this agent has a catalog. One that was made through the released interface has only its tag.
    pub(crate) has_catalog: bool,
    pub(crate) machine: Machine,
    pub(crate) host_name: String,
    pub(crate) process_env: ProcessEnv,
    pub(crate) runtime_name: String,
    pub(crate) profile_name: String,
    pub(crate) start_lines: Vec<(Level, String)>,

    pub(crate) bind_text: String,
    pub(crate) bind_port: u16,
    /// Whether `bind` is `private`.
    pub(crate) binds_private: bool,
    pub(crate) advertise_text: Option<String>,
    pub(crate) rpc_text: String,
    pub(crate) rpc_socket: Option<PathBuf>,
    pub(crate) rpc_auth: Secret,
    pub(crate) answers_http: bool,
    pub(crate) http_read_token: Secret,
    pub(crate) http_register_token: Secret,
    pub(crate) http_hosts: Vec<String>,
    pub(crate) answers_consul: bool,
    pub(crate) consul_datacenter: String,
    /// Domain that this agent serves; `None` if it does not answer DNS.
    pub(crate) dns_zone: Option<Domain>,
    /// Domain of the cluster, whichever agent serves it.
    pub(crate) dns_domain: String,

    pub(crate) start_join: Vec<String>,
    pub(crate) retry_join: Vec<String>,
    pub(crate) retry_interval: Duration,
    pub(crate) retry_max: u32,
    pub(crate) replay_on_join: bool,
    pub(crate) discover: Option<Discover>,
    pub(crate) lease_voters: Vec<Text>,
    pub(crate) lease_time: Duration,

    pub(crate) snapshot_path: Option<PathBuf>,
    /// Whether the state directory was copied from another host, so that what the last agent has left is not meant for this one.
    pub(crate) is_state_copied: bool,
    pub(crate) tags_file: Option<PathBuf>,
    pub(crate) keyring_file: Option<PathBuf>,

    pub(crate) log_format: LogFormat,
    pub(crate) journal: bool,
    pub(crate) syslog: Option<Facility>,
    pub(crate) metric_sinks: Vec<Sink>,
}

/// The settings that a reload replaces.
#[derive(Debug)]
pub(crate) struct Dynamic {
    pub(crate) log_level: Level,
    pub(crate) handlers: Vec<Handler>,
    pub(crate) files: Vec<FileRule>,
    pub(crate) checks: Vec<CheckRule>,
    pub(crate) services: Vec<ServiceRule>,
    pub(crate) docker: Option<DockerRule>,
    pub(crate) duties: Vec<DutyRule>,
    pub(crate) exec: Allowed,
    pub(crate) rpc_changes: Changes,
    /// The valid `encrypt_key`, if any. Only a restart applies it; status compares it with the key in use.
    pub(crate) configured_key: Option<Key>,
    pub(crate) away_time: Duration,
    pub(crate) leave_on_terminate: bool,
    pub(crate) skip_leave_on_interrupt: bool,
}

impl Settings {
    /// Path of a file beside the snapshot; `None` if the agent keeps no state.
    pub(crate) fn state_file(&self, extension: &str) -> Option<PathBuf> {
        let snapshot = self.snapshot_path.as_ref().filter(|path| path.as_os_str() != "/dev/null")?;
        Some(snapshot.with_added_extension(extension))
    }

    /// Parses a configuration. An embedder may have built it by hand, so invalid entries are skipped, not refused.
    pub(crate) fn parse(config: Config, extension: &Extension) -> Settings {
        let merged = config.sources.merged;
        let scope = LeaseScope {
            node_name: &config.node.name,
            time: config.lease_time,
            voters: &config.lease_voters,
        };
        let dynamic = Dynamic {
            log_level: config.log_level,
            handlers: config.handlers,
            files: entries(&config.files, extension, file::parse).parsed,
            checks: entries(&config.checks, extension, check::parse).parsed,
            services: entries(&config.services, extension, service::parse).parsed,
            docker: DockerRule::of(&extension.keys),
            duties: duty::rules(&config.duties, extension, scope),
            exec: config.exec,
            rpc_changes: config.rpc_changes,
            configured_key: configured_key(&merged),
            away_time: config.away_time,
            leave_on_terminate: config.leave_on_terminate,
            skip_leave_on_interrupt: config.skip_leave_on_interrupt,
        };
        Settings {
            dynamic,
            node: config.node,
            has_catalog: false,
            machine: config.machine,
            host_name: config.host_name,
            process_env: config.surroundings,
            runtime_name: config.runtime_name,
            profile_name: config.profile_name,
            start_lines: config.start_lines,
            bind_text: config.bind_text,
            bind_port: config.bind_port,
            binds_private: merged.bind.is_some_and(|bind| bind.starts_with(b"private")),
            advertise_text: config.advertise_text,
            rpc_text: config.rpc_text,
            rpc_socket: merged.rpc_socket,
            rpc_auth: config.rpc_auth,
            answers_http: config.answers_http,
            http_read_token: config.http_read_token,
            http_register_token: extension.keys.http_register_token.clone().unwrap_or_default(),
            http_hosts: config.http_hosts,
            answers_consul: !extension.keys.consul_addr.is_empty(),
            consul_datacenter: super::entry::consul::datacenter(&extension.keys).unwrap_or_default(),
            dns_zone: config.dns_domain.and_then(|domain| Domain::parse(&domain).ok()),
            dns_domain: merged.dns_domain.as_ref().map_or(DNS_DOMAIN.to_owned(), Text::to_string),
            start_join: config.start_join,
            retry_join: config.retry_join,
            retry_interval: config.retry_interval,
            retry_max: config.retry_max,
            replay_on_join: config.replay_on_join,
            discover: config.discover,
            lease_voters: config.lease_voters,
            lease_time: config.lease_time,
            snapshot_path: merged.snapshot_path,
            is_state_copied: false,
            tags_file: config.tags_file,
            keyring_file: config.keyring_file,
            log_format: config.log_format,
            journal: config.journal,
            syslog: config.syslog,
            metric_sinks: config.metric_sinks,
        }
    }

    /// Gossip address that this node advertises.
    pub(crate) fn advertised(&self) -> SocketAddr {
        SocketAddr::new(self.node.addr.ip(), self.node.port)
    }
}

impl Dynamic {
    /// Parses reloaded settings for an agent that runs with `current`. An invalid log level keeps the current one; any
    /// other error is returned as the message for the operator.
    pub(super) fn parse(merged: &File, extension: &Extension, current: &Settings) -> Result<Dynamic, String> {
        let is_dynamic = |key| find_setting(key).is_some_and(|setting| setting.reload);
        if let Some((_, reason)) = extension.keys.refusals().find(|(key, _)| is_dynamic(*key)) {
            return Err(reason);
        }
        // Only a restart changes the name and the terms of leases.
        let scope = LeaseScope {
            node_name: &current.node.name,
            time: current.lease_time,
            voters: &current.lease_voters,
        };
        // The order of the fields decides which error is reported.
        Ok(Dynamic {
            log_level: settings::log_level(merged).unwrap_or(current.dynamic.log_level),
            handlers: settings::handlers(merged)?,
            files: entries(&merged.files, extension, file::parse).strict()?,
            checks: entries(&merged.checks, extension, check::parse).strict()?,
            services: entries(&merged.services, extension, service::parse).strict()?,
            docker: DockerRule::of(&extension.keys),
            exec: settings::exec(merged)?,
            rpc_changes: settings::rpc_changes(merged)?,
            duties: duty::validate_merged(merged, extension)
                .map(|()| duty::rules(&merged.duties, extension, scope))?,
            configured_key: configured_key(merged),
            away_time: settings::away_time(merged),
            leave_on_terminate: merged.leave_on_terminate == Some(true),
            skip_leave_on_interrupt: merged.skip_leave_on_interrupt == Some(true),
        })
    }

    /// Names of the duties that this host offers.
    pub(crate) fn duty_names(&self) -> impl Iterator<Item = &Text> {
        self.duties.iter().map(|duty| &duty.name).filter(|name| !name.is_empty())
    }
}

fn configured_key(merged: &File) -> Option<Key> {
    settings::key(merged).ok()??.ok()
}
