//! Defaults and validation of merged settings (agent.md 2 to 4).
//!
//! Each error is one line for the operator, to which the caller adds its context. An empty string, an empty list and a zero
//! duration mean the same as no value.

#[doc(hidden)] // Their paths in release 0.1.0.
pub use super::{kept_keys, kept_tags};
pub use crate::config::values::{Given, ignored_key, keyring, keyring_text};

use super::config::Config;
use super::restrict;
use super::table::{CheckSpec, DutySpec, File, FileSpec, ServiceSpec, convert};
use crate::config::decoder::Problem;
use crate::config::entry::exec::Allowed;
use crate::config::entry::handler::Handler;
use crate::config::entry::{check, duty, entries, file, service};
use crate::config::raw::RawConfig;
use crate::config::{Changes, Facility, Family, LogFormat, Machine, Runtime, merge, values};
use crate::io::ConfigFile;
use villein_core::config::{Config as NodeConfig, Profile};
use villein_core::member::Tags;
use villein_core::note::Level;

/// Settings of all sources combined.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Merged {
    /// The settings.
    pub file: File,
    /// Problems that do not prevent the start, each as a line for the log.
    pub warnings: Vec<String>,
}

/// Reads files in their order, and then applies the flags. Keys that [`File`] does not have are ignored with a warning.
/// `Err` is the message for the operator.
pub fn merge(files: &[ConfigFile], flags: &File) -> Result<Merged, String> {
    let mut merged = merge::merge(files, &flags.into())?;
    restrict(&mut merged);
    Ok(Merged { file: File::from(&merged.file), warnings: merged.warnings })
}

/// Generated files.
pub fn files(file: &File) -> Result<Vec<FileSpec>, String> {
    entries(&convert(&file.files), file::parse).strict().map(|_| file.files.clone())
}

/// Health checks of the whole host.
pub fn checks(file: &File) -> Result<Vec<CheckSpec>, String> {
    entries(&convert(&file.checks), check::parse).strict().map(|_| file.checks.clone())
}

/// Services of this host.
pub fn services(file: &File) -> Result<Vec<ServiceSpec>, String> {
    entries(&convert(&file.services), service::parse).strict().map(|_| file.services.clone())
}

/// Duties that this host offers.
pub fn duties(file: &File) -> Result<Vec<DutySpec>, String> {
    duty::validate_merged(&file.into()).map(|()| file.duties.clone())
}

/// Log format for messages about a start with these sources. It is found as far as possible, even if the sources are
/// refused.
pub fn log_format_of_start(files: &[ConfigFile], flags: &File) -> LogFormat {
    values::log_format_of_start(files, &flags.into())
}

/// Event handlers.
pub fn handlers(file: &File) -> Result<Vec<Handler>, String> {
    values::handlers(&file.into())
}

/// Allowlist for remote execution.
pub fn exec(file: &File) -> Result<Allowed, String> {
    values::exec(&file.into())
}

/// DNS domain of the members, if the agent serves DNS.
pub fn dns_domain(file: &File) -> Result<Option<String>, String> {
    values::dns_domain(&file.into())
}

/// IP versions for multicast discovery; `None` without discovery.
pub fn discovery(file: &File) -> Result<Option<Vec<Family>>, String> {
    values::discovery(&file.into())
}

/// Warnings that do not prevent the start, each with its key.
pub fn notices(file: &File) -> Vec<(&'static str, String)> {
    values::notices(&file.into())
}

/// Lowest level of log lines to print; the name may be in any case.
pub fn log_level(file: &File) -> Result<Level, String> {
    values::log_level(&file.into())
}

/// Format of the log.
pub fn log_format(file: &File) -> Result<LogFormat, String> {
    values::log_format(&file.into())
}

/// Users who may make changes over RPC.
pub fn rpc_changes(file: &File) -> Result<Changes, String> {
    values::rpc_changes(&file.into())
}

/// Event loop that the operator chose.
pub fn runtime(file: &File) -> Result<Runtime, String> {
    values::runtime(&file.into())
}

/// Syslog facility, if the log also goes to syslog.
pub fn syslog(file: &File) -> Result<Option<Facility>, String> {
    values::syslog(&file.into())
}

/// Encryption key, if there is one.
pub fn key(file: &File) -> Result<Option<Given>, String> {
    values::key(&file.into())
}

/// Timing profile.
pub fn profile(file: &File) -> Result<Profile, String> {
    values::profile(&file.into())
}

/// Tags of flags and files; they exclude a tags file.
pub fn tags(file: &File) -> Result<Tags, String> {
    values::tags(&file.into())
}

/// Adds the settings to a node that has its name, address, tags and keys. The checks have the order of Serf's.
pub fn node(file: &File, node: NodeConfig) -> Result<NodeConfig, String> {
    values::node(&file.into(), node)
}

/// Finds everything that is wrong with single keys, whatever the machine and the other sources are. Line numbers are
/// not known here.
pub fn problems(file: &File) -> Vec<Problem> {
    values::problems(&file.into())
}

/// Finds all conflicts between keys of the combined sources, each reported for the key that causes it.
pub fn conflicts(file: &File) -> Vec<Problem> {
    values::conflicts(&file.into())
}

/// Makes the agent's configuration for this node, without the settings that need checks and the facts that the host
/// finds out.
pub fn agent(file: &File, node: NodeConfig, machine: Machine) -> Config {
    let raw = &RawConfig::from(file);
    Config {
        profile_name: values::profile_name(raw),
        rpc_auth: file.rpc_auth.clone().unwrap_or_default(),
        answers_http: !file.http_addr.is_empty(),
        http_read_token: file.http_read_token.clone().unwrap_or_default(),
        http_hosts: values::strings(&file.http_hosts),
        start_join: values::strings(&file.start_join),
        retry_join: values::strings(&file.retry_join),
        retry_interval: values::retry_interval(raw),
        retry_max: values::retry_max(raw),
        replay_on_join: values::on(file.replay_on_join),
        away_time: values::away_time(raw),
        leave_on_terminate: values::on(file.leave_on_terminate),
        skip_leave_on_interrupt: values::on(file.skip_leave_on_interrupt),
        tags_file: file.tags_file.clone(),
        keyring_file: file.keyring_file.clone(),
        dns_domain: values::dns_domain(raw).unwrap_or_default(),
        lease_voters: file.lease_voters.clone(),
        lease_time: values::lease_time(raw),
        metric_sinks: values::metric_sinks(raw),
        ..Config::new(node, machine)
    }
}
