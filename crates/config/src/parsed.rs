//! The typed settings of a running agent, parsed once at the start and once at each reload.
//!
//! Features, operations and client protocols read only these. A key that a reload changes has its field in [`Dynamic`],
//! any other in [`Settings`]. Invariant: nothing in here needs further parsing or validation.

use super::enrollment::{Enrollment, KeyringOrigin};
use super::entry::check::{self, CheckRule};
use super::entry::docker::DockerRule;
use super::entry::duty::{self, DutyRule, LeaseScope};
use super::entry::exec::Allowed;
use super::entry::file::{self, FileRule};
use super::entry::handler::Handler;
use super::entry::kv_token::{self, KvToken};
use super::entry::service::{self, ServiceRule};
use super::entry::{consul, encrypted_prefix, entries, tls};
use super::raw::File;
use super::{Changes, Discover, Facility, HostFacts, LogFormat, Machine, ServiceManager, values};
use crate::entry::job;
use crate::entry::site_check;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use villein_core::config::Config as NodeConfig;
use villein_core::crypto::Key;
use villein_core::note::Level;
use villein_core::text::{Secret, Text};
use villein_core::time::Duration;
use villein_model::alerts::Group;
use villein_model::domain::Domain;
use villein_model::encryption::EncryptedPrefixes;
use villein_model::exposure;
use villein_model::io::tls::TlsFiles;
use villein_model::io::{Aliases, ProcessEnv, Sink};
use villein_model::problem::Acceptance;

/// Handlers of `problem` that count. Each has a bit in an alert.
const ALERT_HANDLERS: usize = u32::BITS as usize;

/// The settings of a running agent. Fields without a comment are documented in [`File`] or [`HostFacts`].
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the table of settings documents the other fields")]
pub struct Settings {
    pub dynamic: Dynamic,
    pub node: NodeConfig,
    pub machine: Machine,
    pub host_name: String,
    pub process_env: ProcessEnv,
    /// Further names and addresses of this host, once the driver has reported them.
    pub aliases: Aliases,
    pub service_manager: Option<ServiceManager>,
    pub runtime_name: String,
    pub profile_name: String,
    pub start_lines: Vec<(Level, String)>,
    pub is_serf: bool,
    pub is_unjoined: bool,
    pub saved_drains: String,

    pub bind_text: String,
    pub bind_port: u16,
    /// Whether `bind` is `private`.
    pub binds_private: bool,
    pub advertise_text: Option<String>,
    pub rpc_text: String,
    pub rpc_socket: Option<PathBuf>,
    pub answers_http: bool,
    pub http_hosts: Vec<String>,
    pub answers_consul: bool,
    pub consul_datacenter: String,
    /// Domain that this agent serves; `None` if it does not answer DNS.
    pub dns_zone: Option<Domain>,
    /// Domain of the cluster, whichever agent serves it.
    pub dns_domain: String,

    pub start_join: Vec<String>,
    pub retry_join: Vec<String>,
    pub retry_interval: Duration,
    pub retry_max: u32,
    pub replay_on_join: bool,
    pub discover: Option<Discover>,
    pub lease_voters: Vec<Text>,
    pub lease_time: Duration,
    /// Whether this host may be chosen as a managed voter.
    pub may_vote: bool,
    /// ID of the store in this host's join token.
    pub token_store: Option<u64>,
    pub bootstrap_expect: Option<usize>,
    pub enrollment: Enrollment,
    /// Whether the driver starts the agent again after `EXIT_RESTART`.
    pub can_restart: bool,
    pub is_embedded: bool,

    pub snapshot_path: Option<PathBuf>,
    /// Whether the state directory was copied from another host, so that what the last agent has left is not meant for this one.
    pub is_state_copied: bool,
    /// Whether the snapshot lacks the proof that only the agent has restarted.
    pub may_have_booted: bool,
    /// How this agent signs its state; `None` if its driver does not detect copies.
    pub state_owner: Option<villein_core::snapshot::Owner>,
    /// Time by which the uptime of the host is ahead of the agent's clock, once the driver has reported it.
    pub uptime_ahead: Option<Duration>,
    pub tags_file: Option<PathBuf>,
    pub keyring_file: Option<PathBuf>,
    /// The file that the first change of keys creates, if there is no `keyring_file`.
    pub default_keyring_file: Option<PathBuf>,

    pub log_format: LogFormat,
    pub journal: bool,
    pub syslog: Option<Facility>,
    pub metric_sinks: Vec<Sink>,
}

/// The settings that a reload replaces.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the table of settings documents the other fields")]
pub struct Dynamic {
    pub log_level: Level,
    pub handlers: Vec<Handler>,
    pub files: Vec<FileRule>,
    pub checks: Vec<CheckRule>,
    pub services: Vec<ServiceRule>,
    pub docker: Option<DockerRule>,
    pub duties: Vec<DutyRule>,
    pub jobs: Vec<job::JobRule>,
    pub exec: Allowed,
    pub rpc_changes: Changes,
    pub allows_unencrypted_join: bool,
    pub rpc_auth: Secret,
    pub http_read_token: Secret,
    pub http_register_token: Secret,
    pub http_register_loopback: bool,
    pub consul_maintenance_loopback: bool,
    /// The addresses that have TLS in this run. A reload changes only their paths.
    pub tls: Vec<TlsFiles>,
    pub kv_tokens: Vec<KvToken>,
    pub kv_optional: bool,
    pub encrypted_prefixes: Arc<EncryptedPrefixes>,
    pub site_checks: Vec<site_check::SiteCheck>,
    pub keeps_registrations: bool,
    pub accepts_single_voter: bool,
    pub accepted_warnings: Vec<Acceptance>,
    pub accepted_findings: Vec<exposure::Kind>,
    pub store_id: Option<u64>,
    /// The valid `encrypt_key`, if any. Only a restart applies it; status compares it with the key in use.
    pub configured_key: Option<Key>,
    pub away_time: Duration,
    pub leave_on_terminate: bool,
    pub skip_leave_on_interrupt: bool,
}

impl Settings {
    /// The default settings of an agent around this node.
    pub fn new(node: NodeConfig, machine: Machine) -> Settings {
        let facts = HostFacts::new(SocketAddr::new(node.addr.ip(), node.port), machine);
        let defaults = Settings::parse(&File::default(), facts).expect("the defaults are valid");
        Settings { node, ..defaults }
    }

    /// Path of a file beside the snapshot; `None` if the agent keeps no state.
    pub fn state_file(&self, extension: &str) -> Option<PathBuf> {
        let snapshot = self.snapshot_path.as_ref().filter(|path| path.as_os_str() != "/dev/null")?;
        Some(snapshot.with_added_extension(extension))
    }

    /// Adopts the keyring file that a change of keys has created.
    pub fn use_keyring_file(&mut self, path: PathBuf) {
        self.keyring_file = Some(path);
        self.enrollment.keyring = KeyringOrigin::Created;
    }

    /// The store that this host must belong to, by its configuration or its join token.
    pub fn expected_store(&self) -> Option<u64> {
        self.dynamic.store_id.or(self.token_store)
    }

    /// Whether a node with keys neither sends nor accepts plaintext.
    pub fn requires_encryption(&self) -> bool {
        self.node.verify_incoming && self.node.verify_outgoing
    }

    /// Parses merged settings for a start. `Err` is the message for the operator.
    pub fn parse(file: &File, facts: HostFacts) -> Result<Settings, String> {
        // The order of the checks decides which error is reported.
        values::check_first(file)?;
        let name = file.node_name.clone().unwrap_or_else(|| Text::from(facts.host_name.as_str()));
        let node = NodeConfig::new(name, facts.addr, facts.port);
        let node = values::node(file, NodeConfig { tags: facts.tags, keyring: facts.keyring, ..node })?;
        values::log_level(file)?;
        let lease_time = values::lease_time(file);
        let scope = LeaseScope { node_name: &node.name, time: lease_time, voters: &file.lease_voters };
        let discover = |cluster: &Text| Discover {
            cluster: cluster.to_string(),
            host_name: facts.host_name.clone(),
            families: facts.families,
        };
        Ok(Settings {
            log_format: values::log_format(file)?,
            syslog: values::syslog(file)?,
            dynamic: Dynamic::parse(file, scope, facts.is_serf, None)?,
            discover: file.discover.as_ref().map(discover),
            node,
            machine: facts.machine,
            host_name: facts.host_name,
            process_env: ProcessEnv::default(),
            aliases: Aliases::default(),
            service_manager: facts.service_manager,
            runtime_name: facts.runtime_name,
            profile_name: values::profile_name(file),
            start_lines: facts.start_lines,
            is_serf: facts.is_serf,
            is_unjoined: facts.is_unjoined,
            saved_drains: facts.saved_drains,
            bind_text: facts.bind_text,
            bind_port: facts.bind_port,
            binds_private: values::binds_private(file),
            advertise_text: facts.advertise_text,
            rpc_text: facts.rpc_text,
            rpc_socket: file.rpc_socket.clone(),
            answers_http: !file.http_addr.is_empty(),
            http_hosts: values::strings(&file.http_hosts),
            answers_consul: consul::catalog_socket(file)? || !file.consul_addr.is_empty(),
            consul_datacenter: consul::datacenter(file)?,
            // The host refuses an invalid domain before it opens the socket.
            dns_zone: values::dns_domain(file).unwrap_or_default().and_then(|zone| Domain::parse(&zone).ok()),
            dns_domain: values::cluster_domain(file),
            start_join: values::strings(&file.start_join),
            retry_join: values::strings(&file.retry_join),
            retry_interval: values::retry_interval(file),
            retry_max: values::retry_max(file),
            replay_on_join: values::on(file.replay_on_join),
            lease_voters: file.lease_voters.clone(),
            lease_time,
            may_vote: false,
            token_store: None,
            bootstrap_expect: file.bootstrap_expect.and_then(|count| usize::try_from(count).ok()),
            enrollment: Enrollment::default(),
            can_restart: false,
            is_embedded: false,
            snapshot_path: file.snapshot_path.clone(),
            is_state_copied: false,
            may_have_booted: false,
            state_owner: None,
            uptime_ahead: None,
            tags_file: file.tags_file.clone(),
            keyring_file: file.keyring_file.clone(),
            default_keyring_file: None,
            journal: facts.journal,
            metric_sinks: values::metric_sinks(file),
        })
    }

    /// Parses merged settings for a reload of the agent that runs with these. `Err` is the message for the operator.
    pub fn reloaded(&self, file: &File) -> Result<Dynamic, String> {
        // Only a restart changes the name and the terms of leases.
        let scope =
            LeaseScope { node_name: &self.node.name, time: self.lease_time, voters: &self.lease_voters };
        Dynamic::parse(file, scope, self.is_serf, Some(&self.dynamic))
    }

    /// Whether a name is one of this host's, other than `localhost`.
    pub fn is_own_name(&self, name: &str) -> bool {
        let short = self.host_name.split('.').next().unwrap_or_default();
        let mut names = [self.host_name.as_bytes(), short.as_bytes(), &self.node.name].into_iter();
        names.any(|own| own.eq_ignore_ascii_case(name.trim_end_matches('.').as_bytes()))
            || self.aliases.has_name(name)
    }

    /// Gossip address that this node advertises.
    pub fn advertised(&self) -> SocketAddr {
        SocketAddr::new(self.node.addr.ip(), self.node.port)
    }
}

impl Dynamic {
    /// The handlers of the event `problem`.
    pub fn problem_handlers(&self) -> impl Iterator<Item = &Handler> {
        self.handlers.iter().filter(|handler| handler.filter.names_problems()).take(ALERT_HANDLERS)
    }

    /// Hosts that have the same of those handlers share their alerts. `None` without any.
    pub fn alert_group(&self) -> Option<Group> {
        Group::of(self.problem_handlers().map(|handler| &*handler.command))
    }

    /// Parses the settings at a start, or at a reload that replaces `current`. There an invalid log level keeps the current
    /// one. `Err` is the message for the operator.
    fn parse(
        file: &File,
        scope: LeaseScope<'_>,
        is_serf: bool,
        current: Option<&Dynamic>,
    ) -> Result<Dynamic, String> {
        // The order of the checks decides which error is reported.
        let docker = DockerRule::parse(file)?;
        let handlers = values::handlers(file)?;
        let files = entries(&file.files, file::parse).strict()?;
        let checks = entries(&file.checks, check::parse).strict()?;
        // A reload reports an error in `services` here, and a start last.
        let services = match entries(&file.services, service::parse).strict() {
            Err(why) if current.is_some() => return Err(why),
            services => services,
        };
        Ok(Dynamic {
            log_level: values::log_level(file)
                .or_else(|why| current.map(|kept| kept.log_level).ok_or(why))?,
            docker,
            handlers,
            files,
            checks,
            exec: values::exec(file)?,
            rpc_changes: if is_serf && file.rpc_changes.is_none() {
                Changes::Anybody
            } else {
                values::rpc_changes(file)?
            },
            allows_unencrypted_join: values::on(file.allow_unencrypted_join),
            rpc_auth: file.rpc_auth.clone().unwrap_or_default(),
            http_read_token: file.http_read_token.clone().unwrap_or_default(),
            http_register_token: file.http_register_token.clone().unwrap_or_default(),
            http_register_loopback: values::on(file.http_register_loopback),
            consul_maintenance_loopback: values::on(file.consul_maintenance_loopback),
            tls: tls::listeners(file)?,
            kv_tokens: entries(&file.kv_tokens, kv_token::parse).strict()?,
            site_checks: site_check::all(&file.site_checks).strict()?,
            kv_optional: values::on(file.kv_optional),
            encrypted_prefixes: encrypted_prefix::all(file)?.into(),
            keeps_registrations: values::on(file.keep_registrations),
            accepts_single_voter: values::on(file.accept_single_voter),
            accepted_warnings: values::accepted_warnings(file)?,
            accepted_findings: file
                .accept_warnings
                .iter()
                .filter_map(|entry| exposure::Kind::acceptable(entry))
                .collect(),
            store_id: values::store_id(file)?,
            duties: duty::validate_merged(file).map(|()| duty::rules(&file.duties, scope))?,
            jobs: job::rules(file)?,
            services: services?,
            configured_key: values::configured_key(file),
            away_time: values::away_time(file),
            leave_on_terminate: values::on(file.leave_on_terminate),
            skip_leave_on_interrupt: values::on(file.skip_leave_on_interrupt),
        })
    }

    /// Whether an entry of `kv_tokens` has a token, and is not for loopback.
    pub fn has_kv_token(&self) -> bool {
        self.kv_tokens.iter().any(|entry| !entry.token.is_empty())
    }

    /// The duties of this host that need voters.
    pub fn duties_with_quorum(&self) -> impl Iterator<Item = &DutyRule> {
        self.duties.iter().filter(|duty| duty.needs_quorum)
    }

    /// Names of those that do not.
    pub fn duties_without_quorum(&self) -> impl Iterator<Item = &Text> {
        self.duties.iter().filter(|duty| !duty.needs_quorum).map(|duty| &duty.name)
    }

    /// Whether this host offers this duty with `"quorum": false`.
    pub fn elects(&self, duty: &Text) -> bool {
        self.duties_without_quorum().any(|name| name == duty)
    }

    /// Names of the duties that this host offers.
    pub fn duty_names(&self) -> impl Iterator<Item = &Text> {
        self.duties.iter().map(|duty| &duty.name).filter(|name| !name.is_empty())
    }
}
