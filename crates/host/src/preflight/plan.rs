//! The first part of a start, which has no side effects: it checks the settings and reads files.
//!
//! The order of the checks and their messages follow agent.md 4.3. The start and `validate` share it. Invariant: no port is
//! bound, no lock is taken, and no file is created or changed.

use crate::fs::files;
use crate::net::bind_plan::BindPlan;
use crate::net::interface::Interface;
use crate::net::sinks;
use crate::os::machine;
use std::path::{Path, PathBuf};
use std::{fs, io};
use villein_agent::features::handlers::events_file::is_events_file;
use villein_config::entry::handler::Handler;
use villein_config::values::{self as check, Given};
use villein_config::{Family, File, Runtime, kept};
use villein_core::config::Config as NodeConfig;
use villein_core::crypto::Keyring;
use villein_core::member::{Tags, WireAddr};
use villein_core::note::Level;
use villein_core::snapshot::is_snapshot;
use villein_core::text::Text;
use villein_model::text::secrets::hide_key_as_path;
use villein_rpc::system::os_words;

/// Settings that have passed their checks.
pub(crate) struct CheckedSettings {
    pub(crate) handlers: Vec<Handler>,
    /// Address families of discovery.
    pub(crate) families: Option<Vec<Family>>,
    pub(crate) runtime: Runtime,
    pub(crate) place: BindPlan,
    /// Domain below which members have names.
    pub(crate) dns_domain: Option<String>,
    key: Option<Given>,
}

/// Result of [`prepare`]: everything that the agent's files and its node need for the start.
pub(crate) struct Prepared {
    pub(crate) host_name: String,
    /// Settings of the node, with its tags and without its keys.
    pub(crate) node: NodeConfig,
    pub(crate) keyring: Option<Keyring>,
    /// Whether the keyring file is still to be made.
    pub(crate) keyring_is_new: bool,
    /// Log lines about the files that were read.
    pub(crate) lines: Vec<(Level, String)>,
}

/// Does the checks that come before the agent says that it starts. Remarks for the operator go to `say`. `Err` is the
/// message for the operator.
pub(crate) fn check_settings(file: &File, mut say: impl FnMut(&str)) -> Result<CheckedSettings, String> {
    let handlers = check::handlers(file)?;
    let interface = Interface::wanted("network interface", file.interface.as_ref())?;
    let families = check::discovery(file)?;
    let mdns_interface = Interface::wanted("mDNS network interface", file.mdns_interface.as_ref())?;
    for (_, notice) in check::notices(file) {
        say(&notice);
    }
    check::log_level(file)?;
    check::log_format(file)?;
    if check::syslog(file)?.is_some() {
        sinks::syslog_available().map_err(|why| format!("Syslog setup failed: {why}"))?;
    }
    let runtime = check::runtime(file)?;
    let place = BindPlan::new(file, interface, mdns_interface, say)?;
    let key = check::key(file)?;
    check::profile(file)?;
    let dns_domain = check::dns_domain(file)?;
    Ok(CheckedSettings { handlers, families, runtime, place, dns_domain, key })
}

/// Reads the tags and keyring files, and checks the settings of the node. `Err` is the message for the operator.
pub(crate) fn prepare(file: &File, checked: &CheckedSettings) -> Result<Prepared, String> {
    let given = checked.key.as_ref();
    let host_name = machine::host_name();
    let mut lines = Vec::new();
    let set_up = |why: String| format!("{SETUP_FAILED}: {why}");
    let tags = tags(file, &mut lines).map_err(set_up)?;
    let kept = file
        .keyring_file
        .as_deref()
        .map(|path| keyring(path, given, &mut lines))
        .transpose()
        .map_err(set_up)?;
    let creating = |why: String| format!("{FAILED}: Error creating Serf: {why}");
    let name = file.node_name.clone().unwrap_or_else(|| Text::from(host_name.as_str()));
    let bind = checked.place.bind;
    let node = NodeConfig { tags, ..NodeConfig::new(name, WireAddr::from_ip(bind.ip), bind.port) };
    let node = check::node(file, node).map_err(creating)?;
    let own = given.cloned().map(check::keyring).transpose();
    let own = own.map_err(|why| creating(format!("Failed to create memberlist: {why}")))?;
    let keyring_is_new = kept.as_ref().is_some_and(|(_, is_new)| *is_new);
    let keyring = kept.map(|(keyring, _)| keyring).or(own);
    Ok(Prepared { host_name, node, keyring, keyring_is_new, lines })
}

/// Tags from the settings, or from the tags file, which need not exist yet (agent.md 13).
fn tags(file: &File, lines: &mut Vec<(Level, String)>) -> Result<Tags, String> {
    let tags = check::tags(file)?;
    let Some(path) = &file.tags_file else { return Ok(tags) };
    let Some(bytes) = files::read(path).map_err(|why| format!("Failed to read tags file: {why}"))? else {
        return Ok(tags);
    };
    let shown = path.display().to_string();
    let kept = kept::kept_tags(&bytes).map_err(|why| why.in_file(&shown))?;
    let warnings = kept.mistakes.iter().chain(&kept.warnings);
    lines.extend(warnings.map(|warning| (Level::Warn, warning.in_file(&shown))));
    lines.push((Level::Info, format!("Restored {} tag(s) from {shown}", kept.value.len())));
    Ok(kept.value)
}

/// Keys from the keyring file (agent.md 14), and whether they are new. If there is no file yet, a key from the settings
/// is used to make it; then the keys are new.
pub(super) fn keyring(
    path: &Path,
    given: Option<&Given>,
    lines: &mut Vec<(Level, String)>,
) -> Result<(Keyring, bool), String> {
    let shown = path.display();
    if let Err(error) = fs::metadata(path) {
        let given = given.filter(|_| error.kind() == io::ErrorKind::NotFound);
        let Some(Ok(key)) = given else {
            let mut why = hide_key_as_path(&format!("stat {shown}: {}", os_words(&error)), path);
            if error.kind() == io::ErrorKind::NotFound && given.is_none() && !super::lints::is_called_serf() {
                why.push_str(": correct the path, or set encrypt_key so that the agent creates the file");
            }
            return Err(why);
        };
        let keyring = check::keyring(Ok(key.clone()))?;
        files::check_savable(path)
            .map_err(|why| format!("Failed to write keyring file: {}", hide_key_as_path(&why, path)))?;
        lines.push((Level::Info, format!("Created the keyring file {shown} with the encryption key")));
        return Ok((keyring, true));
    }
    let bytes = files::read_existing(path).map_err(|why| format!("Failed to read keyring file: {why}"))?;
    let keyring = kept::kept_keys(&bytes).map_err(|why| why.in_file(&shown.to_string()))?;
    lines.extend(check::ignored_key(given, &keyring, path).map(|text| (Level::Warn, text)));
    lines.push((Level::Info, format!("Restored keyring with {} keys from {shown}", keyring.keys().len())));
    Ok((keyring, false))
}

/// Path of the events file: the one of the settings, or else beside the snapshot.
pub(crate) fn events_file(file: &File) -> Option<PathBuf> {
    let beside = |snapshot: &PathBuf| {
        let mut path = snapshot.clone().into_os_string();
        path.push(".events");
        PathBuf::from(path)
    };
    let path = file.events_file.clone().or_else(|| file.snapshot_path.as_ref().map(beside));
    path.filter(|path| path.as_os_str() != "/dev/null")
}

/// Checks that the events file is one, so that the agent may write to it.
pub(crate) fn check_events(path: &Path, known: &[u8]) -> Result<(), String> {
    if is_events_file(known) {
        return Ok(());
    }
    Err(format!("{} is not an events file (move it, or choose another path)", path.display()))
}

/// Checks that the content of the snapshot file is a snapshot, so that the agent may write to the file.
pub(crate) fn check_snapshot(path: &Path, known: &[u8]) -> Result<(), String> {
    if is_snapshot(known) {
        return Ok(());
    }
    let path = path.display();
    Err(format!(
        "{path} is not a snapshot: it contains no snapshot records (move it, or choose another path)"
    ))
}

/// Beginning of error messages about the cluster part.
pub(crate) const FAILED: &str = "Failed to start the Serf agent";

/// Beginning of error messages about tags and keyring files.
pub(crate) const SETUP_FAILED: &str = "Failed to setup the Serf agent";
