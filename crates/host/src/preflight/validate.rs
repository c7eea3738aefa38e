//! Finds all errors and warnings in the settings without starting an agent, for `validate`.
//!
//! It assigns each its severity. It also runs the checks of the start, so it finds everything that a start refuses.
//! Invariant: no port is bound, no lock is taken, and no file is created or changed.

use super::enrollment::{Resolved, stored};
use super::keyring::Correction;
use super::plan::{check_events, check_settings, check_snapshot, keyring, prepare};
use super::{lints, warnings};
use crate::fs::files;
use crate::fs::path::is_below_other_user;
use crate::fs::recorder::Recording;
use crate::fs::snapshot::Snapshot;
use crate::net::address::HostPort;
use crate::net::listener::{UNIX, check_place};
use crate::net::{bind_plan, multicast, resolve, sinks};
use crate::os::machine;
use std::path::Path;
use villein_config::diagnostic::{Diagnostic, Severity, key_errors};
use villein_config::entry::join;
use villein_config::{Family, File, RPC_ADDR, kept, values as check};
use villein_core::text::Text;
use villein_model::render::template::{self, Template};

/// Everything that is wrong with the settings of an agent.
#[derive(Debug, Default)]
pub struct Diagnostics {
    /// About the settings themselves.
    pub settings: Vec<Diagnostic>,
    /// About the tags file and the keyring file, each with its path.
    pub state_files: Vec<(String, Vec<Diagnostic>)>,
}

/// Checks merged settings. With `is_here` the agent is to run on this machine, which is then checked too.
pub fn diagnose(file: &File, is_here: bool) -> Diagnostics {
    let mut found = Diagnostics::default();
    found.settings.extend(
        unusable_peers(file).into_iter().map(|error| Diagnostic { severity: Severity::Error, ..error }),
    );
    found.settings.extend(lints::of(file, is_here));
    found.check_keys(file);
    found.settings.extend(
        check::notices(file).into_iter().map(|(key, reason)| Diagnostic::new(Severity::Info, key, reason)),
    );
    let host_name = is_here.then(machine::host_name).unwrap_or_default();
    let name = file.node_name.clone().unwrap_or_else(|| Text::from(host_name));
    found.settings.extend(warnings::of_node(file, &name, open_rpc(file).as_deref()));
    found.settings.extend(warnings::of_consul(file));
    if !is_here {
        found.settings.extend(addresses(file));
        found.settings.extend(clashes(file));
        return found;
    }
    let file = &found.check_enrollment(file);
    found.settings.extend(warnings::of_machine(file));
    found.settings.extend(clashes(file));
    found
        .settings
        .extend(bind_plan::hindrances(file).into_iter().map(|(key, reason)| Diagnostic::fatal(key, reason)));
    found.refuse(
        "consul_addr",
        file.consul_addr.iter().try_for_each(|text| bind_plan::listening_ip(&text.to_string()).map(drop)),
    );
    found.settings.extend(missing_addresses(file));
    if let Ok(Some(_)) = check::syslog(file) {
        found.refuse("enable_syslog", sinks::syslog_available());
    }
    if let Some(path) = &file.snapshot_path {
        let known = Snapshot::look(path);
        found.refuse("snapshot_path", known.and_then(|known| check_snapshot(path, &known)));
    }
    if let Some(path) = file.events_file.as_deref().filter(|path| path.as_os_str() != "/dev/null") {
        let known = Snapshot::look(path);
        found.refuse("events_file", known.and_then(|known| check_events(path, &known)));
    }
    found.refuse("record", file.record.as_deref().map_or(Ok(()), Recording::check));
    found.check_state_files(file);
    found.check_generated_files(file);
    found.check_templates(file);
    found.settings.extend(super::tls::diagnose(file));
    found.settings.extend(super::floating::diagnose(file));
    let is_refused = found.settings.iter().any(|found| found.severity == Severity::Fatal)
        || found.state_files.iter().flat_map(|(_, all)| all).any(|found| found.severity <= Severity::Error);
    if !is_refused {
        // Finds any other reason why the agent would not start.
        match check_settings(file, |_| ()) {
            Err(why) => found.refuse("", Err(why)),
            Ok(checked) => {
                found.refuse("", prepare(file, &checked).map(drop));
                let interface = checked.place.discovery();
                let check = |families: &[Family]| multicast::check(interface.as_ref(), families);
                found.refuse("discover", checked.families.as_deref().map_or(Ok(()), check));
            }
        }
    }
    found
}

impl Diagnostics {
    fn refuse(&mut self, key: &str, result: Result<(), String>) {
        self.settings.extend(result.err().map(|why| Diagnostic::fatal(key, why)));
    }

    /// Checks the join token, and returns the settings with what it adds.
    fn check_enrollment(&mut self, file: &File) -> File {
        let key = if file.join_token_file.is_some() { "join_token_file" } else { "snapshot_path" };
        match stored(file).and_then(|stored| Resolved::new(file, stored)) {
            Ok(resolved) => {
                let settings = resolved.settings(file);
                self.settings.extend(
                    resolved.warnings.into_iter().map(|why| Diagnostic::new(Severity::Info, key, why)),
                );
                settings
            }
            Err(why) => {
                self.refuse(key, Err(why));
                file.clone()
            }
        }
    }

    /// Checks the settings alone, without the machine.
    fn check_keys(&mut self, file: &File) {
        let logs = file.enable_syslog == Some(true);
        let conflicts =
            check::conflicts(file).into_iter().map(|problem| Diagnostic::of(Severity::Fatal, problem));
        for error in key_errors(file).into_iter().chain(conflicts) {
            // The facility has no effect unless the agent logs to syslog.
            let has_effect = logs || error.key != "syslog_facility";
            self.settings.push(if has_effect {
                error
            } else {
                Diagnostic { severity: Severity::Info, ..error }
            });
        }
    }

    /// Finds files that follow the cluster and cannot be written.
    fn check_generated_files(&mut self, file: &File) {
        for (index, path) in
            file.files.iter().enumerate().filter_map(|(index, spec)| Some((index, spec.path.as_ref()?)))
        {
            let dir =
                path.parent().filter(|dir| !dir.as_os_str().is_empty() && !dir.is_dir() && !dir.is_symlink());
            let missing = dir.map(|dir| format!("directory {} does not exist", dir.display()));
            let why = if file.files[index].prefix.is_some() {
                files::check_directory(path)
            } else {
                missing.map_or_else(|| files::check_savable(path), Err)
            };

            // An error stops `systemctl reload`, and a service's user must not be able to block the revocation of a token.
            let severity = if is_below_other_user(path) { Severity::Warning } else { Severity::Error };
            self.settings
                .extend(why.err().map(|why| Diagnostic::new(severity, format!("files[{index}].path"), why)));
        }
    }

    /// Fills each template in with members that are made up.
    fn check_templates(&mut self, file: &File) {
        let mirrors = file.files.iter().filter(|spec| spec.prefix.is_some());
        let mirrored: Vec<_> = mirrors.filter_map(|spec| spec.path.as_deref()).collect();

        for (index, spec) in file.files.iter().enumerate() {
            let Some(path) = &spec.template else { continue };
            let about =
                |severity, why: String| Diagnostic::new(severity, format!("files[{index}].template"), why);
            // This stops only its own entry, so it must not keep `systemctl reload` from the others.
            if let Some(Err(why)) = spec.path.as_ref().map(|target| files::check_distinct(path, target)) {
                self.settings.push(about(Severity::Warning, why));
                continue;
            }
            let read = files::read_existing(path).and_then(|bytes| Template::read(path, &bytes));
            if let (Ok(template), true) = (&read, spec.loaded.as_ref().is_some_and(|text| !text.is_empty())) {
                self.settings
                    .extend(template::unused_revision(template).map(|why| about(Severity::Warning, why)));
            }
            let unmirrored =
                read.as_ref().ok().and_then(|one| template::unmirrored_directory(one, &mirrored));
            self.settings.extend(unmirrored.map(|why| about(Severity::Warning, why)));
            match read.and_then(|template| template::review(&template)) {
                Ok(lints) => self.settings.extend(lints.into_iter().map(|why| about(Severity::Warning, why))),
                Err(why) => self.settings.push(about(Severity::Error, why)),
            }
        }
    }

    /// Checks the files of tags and keys, if they exist.
    fn check_state_files(&mut self, file: &File) {
        if let Some(path) = &file.tags_file {
            match files::read(path) {
                Err(why) => self.refuse("tags_file", Err(why)),
                Ok(None) => {}
                Ok(Some(bytes)) => {
                    let found = match kept::kept_tags(&bytes) {
                        Ok(tags) => {
                            let errors = tags
                                .mistakes
                                .into_iter()
                                .map(|problem| Diagnostic::of(Severity::Error, problem));
                            errors
                                .chain(
                                    tags.warnings
                                        .into_iter()
                                        .map(|problem| Diagnostic::of(Severity::Info, problem)),
                                )
                                .collect()
                        }
                        Err(why) => vec![Diagnostic::of(Severity::Fatal, why.problem)],
                    };
                    self.state_files.push((path.display().to_string(), found));
                }
            }
        }
        let Some(path) = &file.keyring_file else { return };
        let key = check::key(file).ok().flatten();
        let Ok(bytes) = files::read_existing(path) else {
            // The start makes the file from the key, unless the key itself was refused.
            if key.as_ref().is_none_or(Result::is_ok) {
                self.refuse("keyring_file", keyring(path, key.as_ref(), &mut Vec::new()).map(drop));
            }
            return;
        };
        match kept::kept_keys(&bytes) {
            Err(why) => {
                self.state_files
                    .push((path.display().to_string(), vec![Diagnostic::of(Severity::Fatal, why.problem)]));
            }
            Ok(_) if Correction::find(file).is_some() => {
                let text = format!(
                    "the key has changed, and this host has never joined a cluster: restart the agent, which then replaces the \
                     keyring file {}",
                    path.display()
                );
                self.settings.push(Diagnostic::new(Severity::Info, "encrypt_key", text));
            }
            Ok(keyring) => {
                let ignored = check::ignored_key(key.as_ref(), &keyring, path);
                self.settings
                    .extend(ignored.map(|text| Diagnostic::new(Severity::Info, "encrypt_key", text)));
            }
        }
    }
}

/// Finds addresses that cannot work, as far as that can be known without a name lookup.
fn unusable_peers(file: &File) -> Vec<Diagnostic> {
    let joins = [("start_join", &file.start_join), ("retry_join", &file.retry_join)];
    let joins = joins.into_iter().flat_map(|(key, texts)| {
        let wrong = move |(index, text): (usize, &Text)| {
            let place = text.to_string();
            let place = HostPort::parse(place.rsplit('/').next().unwrap_or_default());
            // `address::check` reports all other faults of the text.
            let host = || place.map_or(Ok(()), |place| can_be_host(&place.host));
            Some(Diagnostic::fatal(format!("{key}[{index}]"), join::check(text).and_then(|()| host()).err()?))
        };
        texts.iter().enumerate().filter_map(wrong)
    });
    let metrics = [("statsite_addr", &file.statsite_addr, true), ("statsd_addr", &file.statsd_addr, true)];
    joins.chain(malformed(metrics)).collect()
}

/// Finds addresses of the agent itself that no machine can have.
fn addresses(file: &File) -> Vec<Diagnostic> {
    let given = [("bind", &file.bind, false), ("advertise", &file.advertise, false)];
    let rpc = file.rpc_addr.iter().map(|text| ("rpc_addr".to_owned(), text));
    let for_clients = rpc.chain(http_addresses(file)).filter_map(|(key, text)| {
        let text = text.to_string();
        let checked = match text.strip_prefix(UNIX) {
            Some(path) => check_place(Path::new(path)),
            None => check_address(&text, true),
        };
        Some(Diagnostic::fatal(key, checked.err()?))
    });
    let socket = file
        .rpc_socket
        .iter()
        .filter_map(|path| Some(Diagnostic::fatal("rpc_socket", check_place(path).err()?)));
    let dns = file
        .dns_addresses()
        .into_iter()
        .filter_map(|text| Some(Diagnostic::fatal("dns_addr", check_address(&text, true).err()?)));
    malformed(given).chain(dns).chain(for_clients).chain(socket).collect()
}

/// Warns of addresses that may appear later, as that of Docker's bridge does.
fn missing_addresses(file: &File) -> impl Iterator<Item = Diagnostic> {
    let dns = file.dns_addresses().into_iter().map(|text| ("dns_addr".to_owned(), text));
    http_addresses(file).map(|(key, text)| (key, text.to_string())).chain(dns).filter_map(|(key, text)| {
        let why = bind_plan::listening_ip(&text).ok().and(bind_plan::can_listen(&text).err())?;
        Some(Diagnostic::new(
            Severity::Warning,
            key,
            format!("{why}; the agent will listen there once it exists"),
        ))
    })
}

/// The elements of `http_addr` and `consul_addr`, each with its key.
fn http_addresses(file: &File) -> impl Iterator<Item = (String, &Text)> {
    let lists = [("http_addr", &file.http_addr), ("consul_addr", &file.consul_addr)];
    lists
        .into_iter()
        .flat_map(|(key, all)| all.iter().enumerate().map(move |(at, text)| (format!("{key}[{at}]"), text)))
}

/// Finds addresses that two parts of the agent would listen on.
fn clashes(file: &File) -> Vec<Diagnostic> {
    let text =
        |text: &Option<Text>, usual: &str| text.as_ref().map_or_else(|| usual.to_owned(), Text::to_string);
    let mut given = vec![
        ("bind".to_owned(), text(&file.bind, "0.0.0.0:7946")),
        ("rpc_addr".to_owned(), text(&file.rpc_addr, RPC_ADDR)),
    ];
    let socket = file.rpc_socket.iter().map(|path| format!("{UNIX}{}", path.display()));
    given.extend(socket.map(|text| ("rpc_socket".to_owned(), text)));
    given.extend(file.dns_addresses().into_iter().map(|text| ("dns_addr".to_owned(), text)));
    given.extend(http_addresses(file).map(|(key, text)| (key, text.to_string())));
    let usual = |key: &str| if key == "bind" { 7946 } else { 0 };
    let place = |(key, text): &(String, String)| {
        let HostPort { host, port } = HostPort::parse(text).ok().filter(|_| !text.starts_with(UNIX))?;
        // Port 0 is any free one.
        let port = port.unwrap_or(usual(key));
        let is_any = matches!(host.as_str(), "" | "0.0.0.0" | "::" | "private");
        (port != 0).then_some((port, host, is_any))
    };
    let clashes = |one: &(String, String), other: &(String, String)| {
        // A list may repeat an address.
        if one.0.split('[').next() == other.0.split('[').next() && one.1 == other.1 {
            return false;
        }
        let places = place(one).zip(place(other));
        one.1 == other.1 && one.1.starts_with(UNIX)
            || places.is_some_and(|(one, other)| one.0 == other.0 && (one.1 == other.1 || one.2 || other.2))
    };
    let found = (1..given.len()).filter_map(|last| {
        let (key, _) = given[..last].iter().find(|earlier| clashes(earlier, &given[last]))?;
        Some(Diagnostic::fatal(&given[last].0, format!("{} is already used by '{key}'", given[last].1)))
    });
    found.collect()
}

/// Finds addresses that cannot be parsed. The flag says whether the address needs a port.
fn malformed<const N: usize>(
    given: [(&'static str, &Option<Text>, bool); N],
) -> impl Iterator<Item = Diagnostic> {
    given.into_iter().filter_map(|(key, text, needs_port)| {
        Some(Diagnostic::fatal(key, check_address(&text.as_ref()?.to_string(), needs_port).err()?))
    })
}

fn check_address(text: &str, needs_port: bool) -> Result<(), String> {
    let parsed = HostPort::parse(text)?;
    can_be_host(&parsed.host)?;
    if needs_port { parsed.needed_port(text).map(drop) } else { Ok(()) }
}

/// Checks that this is an address, or a name that a resolver may know.
fn can_be_host(host: &str) -> Result<(), String> {
    // After a `%` stands the name of an interface, which may exist on another machine only.
    let is_plain = !host.is_empty() && !host.contains('%');
    let answer = is_plain.then(|| resolve::without_asking(host, 0)).flatten();
    answer.transpose().map(drop)
}

/// Address at which other machines reach the RPC port, as far as that can be known without a name lookup.
fn open_rpc(file: &File) -> Option<String> {
    let text = file.rpc_addr.as_ref().map_or_else(|| RPC_ADDR.to_owned(), Text::to_string);
    warnings::is_open(&text).then_some(text)
}
