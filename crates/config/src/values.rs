//! Defaults and validation of merged settings (agent.md 2 to 4).
//!
//! The start, a reload and `validate` share these pure functions. Each error is one line for the operator, to which the
//! caller adds its context. Invariant: an empty string, an empty list and a zero duration mean the same as no value.

use super::decoder::{Problem, decode};
use super::diagnostic::key_errors;
use super::raw::File;
use super::{Changes, DNS_DOMAIN, Facility, Family, LEASE_TIME, LogFormat, PROFILE, RETRY_INTERVAL, Runtime};
use crate::entry::exec::{Allowed, AuthorizedKey};
use crate::entry::handler::Handler;
use crate::entry::{consul, docker, duty};
use crate::kept;
use std::net::IpAddr;
use std::path::Path;
use villein_core::command::{CommandError, Size};
use villein_core::config::{Config as NodeConfig, Profile};
use villein_core::crypto::{Key, KeyError, Keyring, decode_base64};
use villein_core::limits;
use villein_core::member::{Tags, is_plain_name};
use villein_core::note::Level;
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_core::wire::serf::encode_meta;
use villein_model::domain::Domain;
use villein_model::io::{ConfigFile, Sink};
use villein_model::limits::ACCEPTED_WARNINGS;
use villein_model::problem::Acceptance;
use villein_model::service::SERVICES;
use villein_model::tags::UNAVAILABLE_TAG;
use villein_model::text::escape;

/// Error for tags in the settings when there is a tags file.
const TAGS_WITH_FILE: &str = "Tags config not allowed while using tag files";

/// Shortest interval of joins and broadcasts; shorter ones are raised to it.
pub(super) const LEAST: Duration = Duration::from_secs(1);
const FACILITIES: [(&str, u8); 20] = [
    ("KERN", 0),
    ("USER", 1),
    ("MAIL", 2),
    ("DAEMON", 3),
    ("AUTH", 4),
    ("SYSLOG", 5),
    ("LPR", 6),
    ("NEWS", 7),
    ("UUCP", 8),
    ("CRON", 9),
    ("AUTHPRIV", 10),
    ("FTP", 11),
    ("LOCAL0", 16),
    ("LOCAL1", 17),
    ("LOCAL2", 18),
    ("LOCAL3", 19),
    ("LOCAL4", 20),
    ("LOCAL5", 21),
    ("LOCAL6", 22),
    ("LOCAL7", 23),
];

/// Log format for messages about a start with these sources. It is found as far as possible, even if the sources are
/// refused.
pub fn log_format_of_start(files: &[ConfigFile], flags: &File) -> LogFormat {
    let understood = files.iter().map(|file| match decode(&file.bytes) {
        Ok(decoded) => decoded.file,
        Err(error) => error.understood.file,
    });
    log_format(&File::merged(understood, flags)).unwrap_or_default()
}

/// Runs the checks that come before all others at a start. `Err` is the message for the operator.
pub fn check_first(file: &File) -> Result<(), String> {
    consul::datacenter(file)?;
    super::entry::tls::listeners(file)?;
    docker::sockets(file).map(drop)
}

/// Event handlers.
pub fn handlers(file: &File) -> Result<Vec<Handler>, String> {
    let parse = |spec| Handler::from_spec(spec).map_err(|error| error.to_string());
    file.event_handlers.iter().map(parse).collect()
}

/// Allowlist for remote execution.
pub fn exec(file: &File) -> Result<Allowed, String> {
    let mut allowed =
        allowed(file).map_err(|(at, why)| format!("Invalid exec allowlist: 'exec.allow[{at}]' {why}"))?;
    allowed.keys = authorized_keys(file)
        .collect::<Result<_, _>>()
        .map_err(|(key, why)| format!("Invalid public key: '{key}' {why}"))?;
    allowed.requires_signature = file.exec_require_signature;
    Ok(allowed)
}

/// Each entry of `exec.authorized_keys`. `Err` has its key and the reason.
pub(super) fn authorized_keys(
    file: &File,
) -> impl Iterator<Item = Result<AuthorizedKey, (String, &'static str)>> {
    let lines = file.exec_authorized_keys.iter().enumerate();
    lines.map(|(at, line)| {
        AuthorizedKey::new(line).map_err(|why| (format!("exec.authorized_keys[{at}]"), why))
    })
}

pub(super) fn allowed(file: &File) -> Result<Allowed, (usize, String)> {
    Allowed::new(&file.exec_allow, on(file.exec_plain), file.exec_user.clone())
}

/// DNS domain of the members, if the agent serves DNS.
pub fn dns_domain(file: &File) -> Result<Option<String>, String> {
    match Domain::parse(&cluster_domain(file)) {
        Ok(domain) => Ok(file.dns_addr.is_some().then(|| domain.to_string())),
        Err(why) => Err(format!("Invalid dns_domain: {why}")),
    }
}

/// IP versions for multicast discovery; `None` without discovery.
pub fn discovery(file: &File) -> Result<Option<Vec<Family>>, String> {
    let families = [(Family::V4, on(file.mdns_disable_ipv4)), (Family::V6, on(file.mdns_disable_ipv6))];
    let families: Vec<Family> =
        families.into_iter().filter(|(_, off)| !off).map(|(family, _)| family).collect();
    if file.discover.is_none() {
        return match file.mdns_interface {
            Some(_) => Err("mDNS interface specified without enabling mDNS discovery".to_owned()),
            None => Ok(None),
        };
    }
    if families.is_empty() {
        return Err("Invalid mDNS configuration: both IPv4 and IPv6 are disabled".to_owned());
    }
    Ok(Some(families))
}

/// Warnings that do not prevent the start, each with its key.
pub fn notices(file: &File) -> Vec<(&'static str, String)> {
    let mut notices = Vec::new();
    if file.exec_require_signature == Some(false) && !file.exec_authorized_keys.is_empty() {
        let text = "Warning: exec.require_signature is false, but requests must be signed while exec.authorized_keys lists a key: remove one of these settings";
        notices.push(("exec.require_signature", text.to_owned()));
    }
    if file.role.is_some() {
        notices.push(("role", "Deprecation warning: 'Role' has been replaced with 'Tags'".to_owned()));
    }
    if file.tags.iter().any(|(name, _)| *name == *UNAVAILABLE_TAG) {
        let text = format!(
            "Warning: the tag '{UNAVAILABLE_TAG}' is reserved and ignored: 'villein drain' and the health checks set it"
        );
        notices.push(("tags", text));
    }
    if file.tags.iter().any(|(name, _)| *name == *SERVICES) {
        notices.push((
            "tags",
            format!(
                "Warning: the tag '{SERVICES}' is reserved and ignored: the agent sets it from 'services'"
            ),
        ));
    }
    if file.dns_domain.is_some() && file.dns_addr.is_none() {
        notices.push(("dns_domain", "Warning: 'dns_domain' has no effect without 'dns_addr'".to_owned()));
    }
    let is_name = |host: &String| {
        host.parse::<IpAddr>().is_ok() || !host.is_empty() && !host.contains([':', '/', '*', ' '])
    };
    if let Some(invalid) = file.http_hosts.iter().map(Text::to_string).find(|host| !is_name(host)) {
        let invalid = escape::line(invalid.as_bytes()).into_owned();
        let text = format!(
            "Warning: '{invalid}' in 'http_hosts' matches no request: write a bare host name, like web1.lan"
        );
        notices.push(("http_hosts", text));
    }
    for (key, name) in raised_durations(file) {
        notices.push((key, format!("Warning: '{name}' is too low. Setting to 1s")));
    }
    if on(file.rejoin_after_leave) && file.snapshot_path.is_none() {
        let text = "Warning: 'RejoinAfterLeave' enabled without snapshot file";
        notices.push(("rejoin_after_leave", text.to_owned()));
    }
    notices
}

/// The keys whose values are raised to [`LEAST`], each with its name in Serf's messages.
pub(super) fn raised_durations(file: &File) -> impl Iterator<Item = (&'static str, &'static str)> {
    let times = [
        ("retry_interval", "RetryInterval", file.retry_interval_ns),
        ("broadcast_timeout", "BroadcastTimeout", file.broadcast_timeout_ns),
        ("failure_after", "FailureAfter", file.failure_after_ns),
    ];
    times.into_iter().filter_map(|(key, name, nanos)| (duration(nanos?) < LEAST).then_some((key, name)))
}

/// Lowest level of log lines to print; the name may be in any case.
pub fn log_level(file: &File) -> Result<Level, String> {
    let Some(name) = &file.log_level else { return Ok(Level::Info) };
    let name = name.to_string().to_uppercase();
    match name.as_str() {
        "TRACE" => Ok(Level::Trace),
        "DEBUG" => Ok(Level::Debug),
        "INFO" => Ok(Level::Info),
        "WARN" | "WARNING" => Ok(Level::Warn),
        "ERR" | "ERROR" => Ok(Level::Err),
        _ => Err(format!("Invalid log level: {name}. Valid log levels are: [TRACE DEBUG INFO WARN ERR]")),
    }
}

/// Format of the log.
pub fn log_format(file: &File) -> Result<LogFormat, String> {
    one_of(
        file.log_format.as_ref(),
        &[("text", LogFormat::Text), ("json", LogFormat::Json)],
        ("log format", " log formats"),
    )
}

/// Whether this node uses Villein's own dialect with other Villein nodes.
pub(super) fn native(file: &File) -> Result<bool, String> {
    one_of(file.dialect.as_ref(), &[("auto", true), ("serf", false)], ("dialect", " dialects"))
}

/// Users who may make changes over RPC.
pub fn rpc_changes(file: &File) -> Result<Changes, String> {
    one_of(
        file.rpc_changes.as_ref(),
        &[("group", Changes::Group), ("anybody", Changes::Anybody)],
        ("rpc_changes", " values"),
    )
}

/// Event loop that the operator chose.
pub fn runtime(file: &File) -> Result<Runtime, String> {
    one_of(
        file.runtime.as_ref(),
        &[("auto", Runtime::Auto), ("smol", Runtime::Smol), ("glommio", Runtime::Glommio)],
        ("runtime", " runtimes"),
    )
}

/// Syslog facility, if the log also goes to syslog.
pub fn syslog(file: &File) -> Result<Option<Facility>, String> {
    let facility = on(file.enable_syslog).then(|| facility(file)).transpose();
    facility.map_err(|why| format!("Syslog setup failed: {why}"))
}

pub(super) fn facility(file: &File) -> Result<Facility, String> {
    let name = file.syslog_facility.as_ref().map_or_else(|| "LOCAL0".to_owned(), Text::to_string);
    let name = name.to_uppercase();
    let found = FACILITIES.iter().find(|(known, _)| *known == name);
    found.map(|&(_, number)| Facility(number)).ok_or_else(|| format!("invalid syslog facility: {name}"))
}

/// Encryption key, if there is one.
pub fn key(file: &File) -> Result<Option<Given>, String> {
    let typed = file.encrypt_key.as_ref();
    match typed.map(|key| decode_base64(key.reveal())).transpose() {
        Ok(bytes) => Ok(bytes.map(|bytes| Key::from_bytes(&bytes))),
        Err(error) => Err(format!("Invalid encryption key: {error}")),
    }
}

/// Keyring of that key alone.
pub(super) fn own_keyring(file: &File) -> Result<Option<Keyring>, String> {
    key(file)?.map(keyring).transpose()
}

/// Timing profile.
pub fn profile(file: &File) -> Result<Profile, String> {
    let name = profile_name(file);
    let profile = Profile::named(&name).ok_or_else(|| format!("Unknown profile: {name}"))?;
    let failure_after = file.failure_after_ns.map_or(profile.failure_after, duration).max(LEAST);
    Ok(Profile { failure_after, ..profile })
}

/// Tags of flags and files; they exclude a tags file.
pub fn tags(file: &File) -> Result<Tags, String> {
    let tags = all_tags(file);
    if file.tags_file.is_some() && !tags.is_empty() {
        return Err(TAGS_WITH_FILE.to_owned());
    }
    Ok(tags)
}

/// Tags of the settings. The deprecated role replaces a tag named `role`.
fn all_tags(file: &File) -> Tags {
    let role = file.role.iter().map(|role| (Text::from("role"), role.clone()));
    file.tags.iter().cloned().chain(role).collect()
}

/// Key of the settings, or why its bytes are not a valid key. Serf reports that only when it needs the key.
pub type Given = Result<Key, KeyError>;

/// Warning about a key that is given besides the keyring file `path` and is not in that file. The file takes
/// precedence: after the keys of a cluster were changed, settings still name its first key.
pub fn ignored_key(given: Option<&Given>, keyring: &Keyring, path: &Path) -> Option<String> {
    let key = given?.as_ref().ok().filter(|key| !keyring.keys().contains(key));
    key.map(|_| {
        format!(
            "the configured encryption key is ignored, because it is not in the keyring file {}, which takes precedence: \
             if this host reaches its cluster, update or remove encrypt_key (-encrypt); to use the configured key instead, stop the \
             agent, rename the keyring file, and start the agent",
            path.display()
        )
    })
}

/// Contents of the file for a keyring, as [`kept_keys`](super::kept::kept_keys) reads it.
pub fn keyring_text(keyring: &Keyring) -> String {
    kept::keys_text(keyring.keys())
}

/// Makes a keyring with one key.
pub fn keyring(key: Given) -> Result<Keyring, String> {
    let key = key.map_err(|error| error.to_string())?;
    Keyring::new(key, []).map_err(|error| error.to_string())
}

/// Adds the settings to a node that has its name, address, tags and keys. The checks have the order of Serf's.
pub fn node(file: &File, node: NodeConfig) -> Result<NodeConfig, String> {
    let protocol = protocol(file)?;
    let user_event_size_limit = event_limit(file)?;
    check_name(file, &node.name)?;
    check_tags(&node.tags, protocol)?;
    let label = label(file)?;
    let time = |nanos: Option<i64>, default| nanos.map_or(default, duration);
    let size = |limit: Option<i64>, default| limit.map_or(default, size);
    Ok(NodeConfig {
        protocol,
        profile: profile(file)?,
        label,
        skip_inbound_label_check: on(file.skip_inbound_label_check),
        native: native(file)?,
        compression: file.enable_compression.unwrap_or(node.compression),
        verify_incoming: file.gossip_verify_incoming.unwrap_or(node.verify_incoming),
        verify_outgoing: file.gossip_verify_outgoing.unwrap_or(node.verify_outgoing),
        user_event_size_limit: user_event_size_limit.unwrap_or(node.user_event_size_limit),
        long_event_size_limit: long_event_limit(file)?.unwrap_or(node.long_event_size_limit),
        query_size_limit: size(file.query_size_limit, node.query_size_limit),
        query_response_size_limit: size(file.query_response_size_limit, node.query_response_size_limit),
        broadcast_timeout: time(file.broadcast_timeout_ns, node.broadcast_timeout).max(LEAST),
        reconnect_interval: time(file.reconnect_interval_ns, node.reconnect_interval),
        reconnect_timeout: time(file.reconnect_timeout_ns, node.reconnect_timeout),
        tombstone_timeout: time(file.tombstone_timeout_ns, node.tombstone_timeout),
        reclaim_time: time(file.reclaim_time_ns, node.reclaim_time),
        name_conflict_resolution: !on(file.disable_name_resolution),
        coordinates: !on(file.disable_coordinates),
        validate_node_names: on(file.validate_node_names),
        snapshot: file.snapshot_path.is_some(),
        rejoin_after_leave: on(file.rejoin_after_leave),
        replay: on(file.replay_on_join),
        keyring_file: file.keyring_file.is_some(),
        ..node
    })
}

/// Finds everything that is wrong with single keys, whatever the machine and the other sources are. Line numbers are
/// not known here.
pub fn problems(file: &File) -> Vec<Problem> {
    key_errors(file).into_iter().map(Problem::from).collect()
}

/// Finds all conflicts between keys of the combined sources, each reported for the key that causes it.
pub fn conflicts(file: &File) -> Vec<Problem> {
    let mdns = if file.mdns_interface.is_some() { "mdns.interface" } else { "mdns.disable_ipv6" };
    let name = file.node_name.as_ref().and_then(|name| check_name(file, name).err());
    let too_long = protocol(file).ok().and_then(|protocol| check_tags(&all_tags(file), protocol).err());
    let conflicts = [
        (mdns, discovery(file).err()),
        ("node_name", name),
        ("tags", too_long),
        ("tags_file", tags(file).err()),
        ("duties", duty::need_voters(file).err().map(|error| error.reason)),
    ];
    let conflicts = conflicts.into_iter().filter_map(|(key, reason)| Some((key.to_owned(), reason?)));
    let conflicts = conflicts.map(|(key, reason)| Problem { key, reason, ..Problem::default() });
    let of_entries = super::entry::tls::unmatched(file)
        .chain(super::entry::encrypted_prefix::conflicts(file))
        .chain(super::entry::job::conflicts(file));
    conflicts.chain(of_entries.map(Problem::from)).collect()
}

/// Version of the Serf protocol to speak.
pub(super) fn protocol(file: &File) -> Result<u8, String> {
    let version = file.protocol.unwrap_or(5);
    let refused = |why: &str| Err(format!("Protocol version '{version}' {why}. Must be in range: [2, 5]"));
    match u8::try_from(version) {
        Ok(version @ 2..=5) => Ok(version),
        Ok(0..2) => refused("too low"),
        _ => refused("too high"),
    }
}

pub(super) fn event_limit(file: &File) -> Result<Option<usize>, String> {
    match file.user_event_size_limit.map(size) {
        Some(limit) if limit > limits::USER_EVENT => {
            Err(format!("user event size limit exceeds limit of {} bytes", limits::USER_EVENT))
        }
        limit => Ok(limit),
    }
}

pub(super) fn long_event_limit(file: &File) -> Result<Option<usize>, String> {
    match file.long_event_size_limit.map(size) {
        Some(limit) if limit > limits::LONG_EVENT => {
            Err(format!("long event size limit exceeds limit of {} bytes", limits::LONG_EVENT))
        }
        limit => Ok(limit),
    }
}

/// Checks the node's own name if it accepts only plain names of others.
fn check_name(file: &File, name: &[u8]) -> Result<(), String> {
    if !on(file.validate_node_names) || is_plain_name(name) {
        return Ok(());
    }
    let (name, bound) = (escape::line(name), limits::PLAIN_NAME);
    Err(format!(
        "the node name '{name}' is invalid: it must be at most {bound} bytes of letters, digits, '-', '_' and '.' \
         when validate_node_names is set"
    ))
}

/// Checks that the tags fit into an announcement.
fn check_tags(tags: &Tags, protocol: u8) -> Result<(), String> {
    let mut encoded = Vec::new();
    encode_meta(tags, protocol, &mut encoded);
    if encoded.len() > limits::META {
        let size = Size::of_tags(tags, encoded.len());
        return Err(CommandError::TagsTooLong { limit: limits::META, size }.to_string());
    }
    Ok(())
}

pub(super) fn label(file: &File) -> Result<Text, String> {
    let label = file.label.clone().unwrap_or_default();
    let (length, bound) = (label.len(), limits::LABEL);
    if length > bound {
        return Err(format!("the label is {length} bytes long, but the limit is {bound}"));
    }
    Ok(label)
}

/// Meaning of a word that must be one of these; the first is the default. `one` and `all` name them in the error.
fn one_of<T: Copy>(word: Option<&Text>, words: &[(&str, T)], (one, all): (&str, &str)) -> Result<T, String> {
    let Some(word) = word else { return Ok(words[0].1) };
    words.iter().find(|(known, _)| *word == *known).map(|(_, meaning)| *meaning).ok_or_else(|| {
        let names: Vec<&str> = words.iter().map(|(name, _)| *name).collect();
        format!("Invalid {one}: {word}. Valid{all} are: [{}]", names.join(" "))
    })
}

/// Value of a boolean that is false by default.
pub(super) fn on(flag: Option<bool>) -> bool {
    flag == Some(true)
}

/// Time for which a host may stay off by default: a reboot with a check of the disks is over by then.
pub(crate) const AWAY_TIME: Duration = Duration::from_mins(10);

/// Time for which this host may stay off after a shutdown.
pub fn away_time(file: &File) -> Duration {
    file.away_time_ns.map_or(AWAY_TIME, duration)
}

pub(super) fn lease_time(file: &File) -> Duration {
    file.lease_time_ns.map_or(LEASE_TIME, duration)
}

pub(super) fn retry_interval(file: &File) -> Duration {
    file.retry_interval_ns.map_or(RETRY_INTERVAL, duration).max(LEAST)
}

pub(super) fn retry_max(file: &File) -> u32 {
    u32::try_from(file.retry_max_attempts.unwrap_or(0).max(0)).unwrap_or(u32::MAX)
}

pub(super) fn profile_name(file: &File) -> String {
    file.profile.as_ref().map_or_else(|| PROFILE.to_owned(), Text::to_string)
}

/// DNS domain of the cluster as it is written, whichever agent serves it.
pub(super) fn cluster_domain(file: &File) -> String {
    file.dns_domain.as_ref().map_or_else(|| DNS_DOMAIN.to_owned(), Text::to_string)
}

/// Whether the agent looks for a private address to bind.
pub fn binds_private(file: &File) -> bool {
    file.bind.as_ref().is_some_and(|bind| bind.starts_with(b"private"))
}

/// The encryption key, if there is one and it is valid.
pub(super) fn configured_key(file: &File) -> Option<Key> {
    key(file).ok()??.ok()
}

pub(super) fn metric_sinks(file: &File) -> Vec<Sink> {
    let sinks = [(Sink::Statsd, &file.statsd_addr), (Sink::Statsite, &file.statsite_addr)];
    sinks.into_iter().filter(|(_, addr)| addr.is_some()).map(|(sink, _)| sink).collect()
}

pub(super) fn strings(texts: &[Text]) -> Vec<String> {
    texts.iter().map(Text::to_string).collect()
}

/// Converts nanoseconds; a negative time becomes zero.
pub(super) fn duration(nanos: i64) -> Duration {
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(0))
}

/// Converts a size limit; a negative one becomes zero.
fn size(limit: i64) -> usize {
    usize::try_from(limit).unwrap_or(0)
}

pub fn accepted_warnings(file: &File) -> Result<Vec<Acceptance>, String> {
    if file.accept_warnings.len() > ACCEPTED_WARNINGS {
        return Err(format!(
            "Invalid accept_warnings: the limit is {ACCEPTED_WARNINGS} entries; a code without a subject stands for all subjects"
        ));
    }

    // Codes come and go with releases, so an invalid entry is only a warning of the lint. It accepts nothing.
    Ok(file.accept_warnings.iter().filter_map(|entry| Acceptance::parse(&entry.to_string()).ok()).collect())
}

pub fn store_id(file: &File) -> Result<Option<u64>, String> {
    let Some(text) = &file.store_id else { return Ok(None) };
    let is_valid = text.len() == 16 && text.iter().all(u8::is_ascii_hexdigit);
    match u64::from_str_radix(&text.to_string(), 16) {
        Ok(id) if is_valid => Ok(Some(id)),
        _ => Err(
            "Invalid store_id: write the 16 hexadecimal digits of \"store\" in 'villein voters -format=json'"
                .to_owned(),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::handler::HandlerSpec;
    use crate::merge::merge;
    use crate::{HostFacts, Machine, Settings};
    use std::net::{IpAddr, Ipv4Addr};
    use villein_core::member::WireAddr;
    use villein_core::text::Secret;

    #[expect(clippy::unnecessary_wraps, reason = "settings are optional")]
    fn text(text: &str) -> Option<Text> {
        Some(Text::from(text))
    }

    fn tags_of(pairs: &[(&str, &str)]) -> Vec<(Text, Text)> {
        pairs.iter().map(|&(name, value)| (Text::from(name), Text::from(value))).collect()
    }

    fn plain() -> NodeConfig {
        NodeConfig::new("a".into(), WireAddr::from_ip(IpAddr::V4(Ipv4Addr::LOCALHOST)), 7946)
    }

    fn machine() -> Machine {
        Machine { os: "linux".to_owned(), arch: "amd64".to_owned(), cpu_count: 2, pid: 7 }
    }

    #[test]
    fn nothing_given_is_the_default() {
        let file = File::default();
        assert_eq!(log_level(&file), Ok(Level::Info));
        assert_eq!(log_format(&file), Ok(LogFormat::Text));
        assert_eq!(syslog(&file), Ok(None));
        assert_eq!(facility(&file), Ok(Facility(16)));
        assert_eq!(profile(&file), Ok(Profile::LAN));
        assert_eq!(key(&file), Ok(None));
        assert_eq!(tags(&file), Ok(Tags::new()));
        assert_eq!(discovery(&file), Ok(None));
        assert!(notices(&file).is_empty() && problems(&file).is_empty() && conflicts(&file).is_empty());
        // The defaults are defined in one place: an empty file changes none of them.
        let same = node(&file, plain()).expect("the defaults are right");
        assert_eq!(format!("{same:?}"), format!("{:?}", plain()));
    }

    #[test]
    fn every_setting_of_the_node_arrives() {
        let file = File {
            protocol: Some(4),
            profile: text("wan"),
            failure_after_ns: Some(8_000_000_000),
            label: text("blue"),
            skip_inbound_label_check: Some(true),
            dialect: text("serf"),
            enable_compression: Some(false),
            gossip_verify_incoming: Some(false),
            gossip_verify_outgoing: Some(false),
            user_event_size_limit: Some(9216),
            long_event_size_limit: Some(100_000),
            query_size_limit: Some(-1),
            query_response_size_limit: Some(7),
            broadcast_timeout_ns: Some(7_000_000_000),
            reconnect_interval_ns: Some(1),
            reconnect_timeout_ns: Some(2),
            tombstone_timeout_ns: Some(-3),
            reclaim_time_ns: Some(4),
            disable_name_resolution: Some(true),
            disable_coordinates: Some(true),
            validate_node_names: Some(true),
            snapshot_path: Some("s".into()),
            rejoin_after_leave: Some(true),
            replay_on_join: Some(true),
            keyring_file: Some("k".into()),
            ..File::default()
        };
        let expected = NodeConfig {
            protocol: 4,
            profile: Profile { failure_after: Duration::from_secs(8), ..Profile::WAN },
            label: "blue".into(),
            skip_inbound_label_check: true,
            native: false,
            compression: false,
            verify_incoming: false,
            verify_outgoing: false,
            user_event_size_limit: 9216,
            long_event_size_limit: 100_000,
            query_size_limit: 0,
            query_response_size_limit: 7,
            broadcast_timeout: Duration::from_secs(7),
            reconnect_interval: Duration::from_nanos(1),
            reconnect_timeout: Duration::from_nanos(2),
            tombstone_timeout: Duration::ZERO,
            reclaim_time: Duration::from_nanos(4),
            name_conflict_resolution: false,
            coordinates: false,
            validate_node_names: true,
            snapshot: true,
            rejoin_after_leave: true,
            replay: true,
            keyring_file: true,
            ..plain()
        };
        let node = node(&file, plain()).expect("everything is right");
        assert_eq!(format!("{node:?}"), format!("{expected:?}"));
    }

    #[test]
    fn every_setting_of_the_agent_arrives() {
        let file = File {
            profile: text("local"),
            rpc_auth: Some(Secret::from("t")),
            start_join: vec!["a".into()],
            retry_join: vec!["b".into()],
            retry_interval_ns: Some(1),
            retry_max_attempts: Some(i64::MAX),
            replay_on_join: Some(true),
            leave_on_terminate: Some(true),
            skip_leave_on_interrupt: Some(true),
            tags_file: Some("t".into()),
            keyring_file: Some("k".into()),
            statsd_addr: text("x:1"),
            dns_addr: text("x:2"),
            ..File::default()
        };
        let expected = Settings {
            profile_name: "local".to_owned(),
            start_join: vec!["a".to_owned()],
            retry_join: vec!["b".to_owned()],
            retry_interval: LEAST,
            retry_max: u32::MAX,
            replay_on_join: true,
            tags_file: Some("t".into()),
            keyring_file: Some("k".into()),
            metric_sinks: vec![Sink::Statsd],
            dns_zone: Domain::parse("cluster.internal").ok(),
            ..Settings::new(plain(), machine())
        }
        .with(|dynamic| {
            dynamic.rpc_auth = Secret::from("t");
            dynamic.leave_on_terminate = true;
            dynamic.skip_leave_on_interrupt = true;
        });
        let facts = HostFacts::new((plain().addr.ip(), 7946).into(), machine());
        let parsed = Settings::parse(&file, facts).expect("everything is right");
        assert_eq!(format!("{:?}", Settings { node: plain(), ..parsed }), format!("{expected:?}"));
    }

    #[test]
    fn levels_have_aliases() {
        let level = |name| log_level(&File { log_level: text(name), ..File::default() });
        assert_eq!(level("Debug"), Ok(Level::Debug));
        assert_eq!(level("error"), Ok(Level::Err));
        assert_eq!(level("warning"), Ok(Level::Warn));
        let refused = "Invalid log level: BOGUS. Valid log levels are: [TRACE DEBUG INFO WARN ERR]";
        assert_eq!(level("bogus"), Err(refused.to_owned()));
        let format = |name| log_format(&File { log_format: text(name), ..File::default() });
        assert_eq!(format("json"), Ok(LogFormat::Json));
        let refused = "Invalid log format: xml. Valid log formats are: [text json]";
        assert_eq!(format("xml"), Err(refused.to_owned()));
    }

    #[test]
    fn a_facility_matters_only_with_syslog() {
        let of = |enabled, name| {
            syslog(&File { enable_syslog: Some(enabled), syslog_facility: text(name), ..File::default() })
        };
        assert_eq!(of(true, "daemon"), Ok(Some(Facility(3))));
        assert_eq!(of(false, "bogus"), Ok(None));
        assert_eq!(of(true, "bogus"), Err("Syslog setup failed: invalid syslog facility: BOGUS".to_owned()));
    }

    #[test]
    fn protocols_and_sizes_have_ranges() {
        let of = |protocol, limit| {
            let file =
                File { protocol: Some(protocol), user_event_size_limit: Some(limit), ..File::default() };
            node(&file, plain()).map(|node| node.protocol)
        };
        let refused =
            |number: i64, why| Err(format!("Protocol version '{number}' {why}. Must be in range: [2, 5]"));
        assert_eq!(of(1, 1), refused(1, "too low"));
        assert_eq!(of(2, -1), Ok(2));
        assert_eq!(of(6, 1), refused(6, "too high"));
        assert_eq!(of(260, 1), refused(260, "too high"));
        let refused = "user event size limit exceeds limit of 9216 bytes";
        assert_eq!(of(5, 9217), Err(refused.to_owned()));
        let label = |length| File { label: text(&"x".repeat(length)), ..File::default() };
        assert!(node(&label(255), plain()).is_ok());
        let refused = "the label is 256 bytes long, but the limit is 255".to_owned();
        assert_eq!(node(&label(256), plain()).map(|_| ()), Err(refused));
    }

    #[test]
    fn what_is_odd_is_said() {
        let file = File {
            retry_interval_ns: Some(10),
            broadcast_timeout_ns: Some(-1_000_000_000),
            role: text("web"),
            tags: tags_of(&[("role", "db"), ("a", ""), ("b", "c=d"), ("a", "2")]),
            rejoin_after_leave: Some(true),
            ..File::default()
        };
        let texts = |file: &File| notices(file).into_iter().map(|(_, text)| text).collect::<Vec<_>>();
        let hosts = |hosts: &[&str]| File {
            http_hosts: hosts.iter().map(|host| Text::from(*host)).collect(),
            ..File::default()
        };
        assert_eq!(texts(&hosts(&["web1.lan", "10.0.0.1", "::1"])), Vec::<String>::new());
        for odd in ["", "web1:80", "http://web1", "*.lan"] {
            assert!(texts(&hosts(&[odd]))[0].contains("matches no request"), "{odd}");
        }
        assert_eq!(
            texts(&file),
            [
                "Deprecation warning: 'Role' has been replaced with 'Tags'",
                "Warning: 'RetryInterval' is too low. Setting to 1s",
                "Warning: 'BroadcastTimeout' is too low. Setting to 1s",
                "Warning: 'RejoinAfterLeave' enabled without snapshot file",
            ]
        );
        assert_eq!(
            tags(&file),
            Ok(tags_of(&[("a", "2"), ("b", "c=d"), ("role", "web")]).into_iter().collect())
        );
        let file = File { tags_file: Some("t".into()), ..file };
        assert_eq!(tags(&file), Err(TAGS_WITH_FILE.to_owned()));
    }

    #[test]
    fn tags_fit_into_an_announcement() {
        let of = |length| {
            let tags = tags_of(&[("big", &"x".repeat(length))]).into_iter().collect();
            node(&File::default(), NodeConfig { tags, ..plain() }).map(|node| node.tags.len())
        };
        assert_eq!(of(400), Ok(1));
        let refused = of(510).expect_err("it is too long");
        assert!(refused.starts_with("Encoded length of tags exceeds limit of 512 bytes"), "{refused}");
    }

    #[test]
    fn who_wants_plain_names_has_one() {
        let of = |name: &str, validate| {
            let file = File { validate_node_names: Some(validate), ..File::default() };
            node(&file, NodeConfig { name: name.into(), ..plain() }).map(|node| node.name)
        };
        assert_eq!(of("a_b-c.d", true), Ok("a_b-c.d".into()));
        assert_eq!(of("a b", false), Ok("a b".into()));
        let refused = of("a\nb", true).expect_err("it has a line break");
        assert!(refused.starts_with("the node name 'a\\nb' is invalid: it must be at most"), "{refused}");
    }

    #[test]
    fn keys_are_base64_first_and_long_enough_later() {
        let of = |word| key(&File { encrypt_key: Some(Secret::from(word)), ..File::default() });
        assert_eq!(of("!!"), Err("Invalid encryption key: illegal base64 data at input byte 0".to_owned()));
        let short = of("YWJj").expect("it is base64").expect("it was given");
        assert_eq!(keyring(short), Err("key size must be 16, 24 or 32 bytes".to_owned()));
        let good = of("AAAAAAAAAAAAAAAAAAAAAA==").expect("it is base64").expect("it was given");
        assert_eq!(keyring(good).map(|ring| ring.keys().len()), Ok(1));
    }

    #[test]
    fn discovery_uses_what_is_left_of_the_families() {
        let of = |discover: &str, interface: &str, ipv4: bool, ipv6: bool| {
            let given = |name: &str| text(name).filter(|name| !name.is_empty());
            discovery(&File {
                discover: given(discover),
                mdns_interface: given(interface),
                mdns_disable_ipv4: Some(ipv4),
                mdns_disable_ipv6: Some(ipv6),
                ..File::default()
            })
        };
        assert_eq!(of("x", "lo", false, false), Ok(Some(vec![Family::V4, Family::V6])));
        assert_eq!(of("x", "", true, false), Ok(Some(vec![Family::V6])));
        assert_eq!(of("", "", true, true), Ok(None));
        let refused = "mDNS interface specified without enabling mDNS discovery";
        assert_eq!(of("", "lo", false, false), Err(refused.to_owned()));
        let refused = "Invalid mDNS configuration: both IPv4 and IPv6 are disabled";
        assert_eq!(of("x", "lo", true, true), Err(refused.to_owned()));
    }

    #[test]
    fn a_key_that_the_keyring_file_lacks_is_told() {
        let key = |byte| Key::from_bytes(&[byte; 16]);
        let ring = Keyring::new(key(1).expect("16 bytes are a key"), key(2)).expect("these are two keys");
        let ignored = |given: Option<&Given>| ignored_key(given, &ring, Path::new("k.json"));
        assert_eq!(ignored(None), None);
        for given in ring.keys() {
            assert_eq!(ignored(Some(&Ok(given.clone()))), None);
        }
        let why = ignored(Some(&key(7))).expect("the file does not hold it");
        assert!(
            why.contains(" not in the keyring file k.json, which takes precedence: ")
                && why.contains("rename the keyring file"),
            "{why}"
        );
    }

    #[test]
    fn sources_are_merged_in_their_order() {
        let file = |path: &str, bytes: &[u8]| ConfigFile { path: path.to_owned(), bytes: bytes.to_vec() };
        let files =
            [file("a", b"{\"bind\":\"x\",\"log_level\":\"warn\"}"), file("b", b"{\"bind\":\"y\"}\n{}")];
        let flags = File { log_level: text("debug"), ..File::default() };
        let merged = merge(&files, &flags).expect("both are right");
        assert_eq!((merged.file.bind, merged.file.log_level), (text("y"), text("debug")));
        assert_eq!(merged.warnings, ["b:2: what follows the first JSON value is ignored"]);
        let refused = "Error decoding 'c': EOF\n\nc:1: the file is empty".to_owned();
        assert_eq!(merge(&[file("c", b"")], &flags), Err(refused));
    }

    #[test]
    fn a_start_that_fails_is_told_in_the_right_place() {
        let of = |texts: &[&str], flag: Option<&str>| {
            let file = |text: &&str| ConfigFile { path: "c".to_owned(), bytes: text.as_bytes().to_vec() };
            let files: Vec<ConfigFile> = texts.iter().map(file).collect();
            log_format_of_start(&files, &File { log_format: flag.and_then(text), ..File::default() })
        };
        let json = r#"{"log_format": "json", "bogus": 1}"#;
        assert_eq!(of(&[json, "{"], None), LogFormat::Json);
        assert_eq!(of(&[json, r#"{"log_format": "text"}"#], None), LogFormat::Text);
        assert_eq!(of(&[json], Some("text")), LogFormat::Text);
        assert_eq!(of(&["{"], Some("json")), LogFormat::Json);
        assert_eq!(of(&[json], Some("bogus")), LogFormat::Text);
    }

    #[test]
    fn everything_wrong_is_found_with_its_key() {
        let file = File {
            event_handlers: vec![HandlerSpec::Line("x".into()), HandlerSpec::Line("bogus=x".into())],
            log_level: text("x"),
            log_format: text("x"),
            syslog_facility: text("x"),
            encrypt_key: Some(Secret::from("AAAA")),
            profile: text("x"),
            protocol: Some(9),
            user_event_size_limit: Some(10_000),
            long_event_size_limit: Some(1 << 20),
            label: text(&"x".repeat(300)),
            dns_domain: text("a b"),
            mdns_interface: text("lo"),
            tags: tags_of(&[("big", &"x".repeat(510))]),
            tags_file: Some("t".into()),
            node_name: text("a b"),
            validate_node_names: Some(true),
            ..File::default()
        };
        let keys =
            |problems: Vec<Problem>| problems.into_iter().map(|problem| problem.key).collect::<Vec<_>>();
        let alone = [
            "event_handlers[1]",
            "encrypt_key",
            "label",
            "profile",
            "protocol",
            "user_event_size_limit",
            "long_event_size_limit",
            "dns_domain",
            "log_level",
            "log_format",
            "syslog_facility",
        ];
        assert_eq!(keys(problems(&file)), alone);
        // The size of the tags depends on the protocol version, which is invalid here.
        assert_eq!(keys(conflicts(&file)), ["mdns.interface", "node_name", "tags_file"]);
        let file = File { protocol: None, ..file };
        assert_eq!(keys(conflicts(&file)), ["mdns.interface", "node_name", "tags", "tags_file"]);
    }

    /// The table has a default as people read it, and the code has its value.
    #[test]
    fn each_default_of_the_table_is_the_one_in_force() {
        use crate::raw::{Record, Slot};
        use crate::{HostFacts, Settings};
        let in_force = |merged: File| {
            let machine = Machine { os: String::new(), arch: String::new(), cpu_count: 1, pid: 1 };
            let facts = HostFacts::new(([10, 0, 0, 1], 7946).into(), machine);
            format!("{:?}", Settings::parse(&merged, facts).expect("a default is valid"))
        };
        let mut written = File::default();
        for (setting, slot) in written.places() {
            match (slot, setting.default) {
                (Slot::Text(place), word) if !word.is_empty() && !word.contains(' ') => {
                    *place = Some(word.into());
                }
                (Slot::Flag(place) | Slot::Switch(place), word) => *place = word.parse().ok(),
                (Slot::Number(place) | Slot::Positive(place), word) => *place = word.parse().ok(),
                (Slot::Duration(place), text) => {
                    *place = text.split(';').find_map(|time| villein_core::gotext::parse_duration(time).ok());
                }
                _ => {}
            }
        }
        assert!(written.keys_for_a_restart(&File::default()).len() > File::KEYS.len() / 3);
        assert_eq!(in_force(written), in_force(File::default()));
    }
}
