//! Lints configuration values by their kind: commands, member names, addresses, expressions and paths.
//!
//! A lint produces a warning: the agent still runs, `validate`, `doctor` and the log show it, and only `validate -strict`
//! fails. This module sees only the text; the host adds the lints that need the machine. A warning may quote a command, so
//! only clients that may read the log get its text. Invariant: a lint never changes a setting or shows a key or a token.

pub mod address;
pub mod check;
pub mod command;
mod dropped;
pub mod effect;
pub mod expression;
mod floating;
mod mysql;
pub mod name;
pub mod needs;
pub mod shebang;
pub(crate) mod suspicious;
pub(crate) mod type_hints;
pub(crate) mod unknown_key;

use self::address::Purpose;
use self::suspicious::lint_invisible_ends;
use crate::File;
use crate::decoder::Problem;
use crate::diagnostic::{Diagnostic, Severity};
use crate::entry::check::Method;
use crate::entry::handler::Handler;
use crate::entry::{entries, service};
use crate::raw::{Record, Slot};
use villein_core::catalog::Size;
use villein_core::gotext::duration;
use villein_core::text::Secret;
use villein_core::time::Duration;
use villein_model::exposure;
use villein_model::limits::TOKEN_SHORT;
use villein_model::problem::Acceptance;
use villein_model::service::endpoint;
use villein_model::tags;
use villein_model::text::secrets::hide_credentials;

/// Remedy that `doctor` gives for each warning: the agent lints its settings only when it loads them.
pub const REMEDY: &str = "edit that setting, and run 'villein reload'";

/// Meaning of a text in the settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Command line for a shell.
    Command,
    /// Command line that no shell reads.
    Words,
    /// Name of this node.
    OwnName,
    /// Name of any member.
    Member,
    /// Address, perhaps with a port.
    Address(Purpose),
    /// Regular expression for names or statuses.
    Choice,
    /// Regular expression for a tag, whose value may hold commas and spaces.
    TagChoice,
    /// Value of a tag.
    Tag,
    /// Path of a file.
    Path,
}

impl Kind {
    /// Kind of a key such as `checks[2].command`; `None` for a key whose own reader says all about it.
    pub fn of(key: &str) -> Option<Kind> {
        Some(match general(key).as_str() {
            "event_handlers" | "event_handlers.command" | "checks.check" | "checks.command" => Kind::Command,
            "files.check" | "files.reload" | "files.loaded" | "services.check" | "duties.leader_check" => {
                Kind::Command
            }
            "duties.run" | "duties.start" | "duties.stop" | "duties.check" | "duties.fence"
            | "duties.standby" | "jobs.run" => Kind::Command,
            "exec.allow" => Kind::Words,
            "node_name" => Kind::OwnName,
            "lease_voters" => Kind::Member,
            "bind" => Kind::Address(Purpose::Bind),
            "advertise" => Kind::Address(Purpose::Advertise),
            "start_join" | "retry_join" => Kind::Address(Purpose::Join),
            "rpc_addr" => Kind::Address(Purpose::Rpc),
            "http_addr" | "consul_addr" => Kind::Address(Purpose::Http),
            "dns_addr" => Kind::Address(Purpose::Dns),
            "statsd_addr" | "statsite_addr" => Kind::Address(Purpose::Metrics),
            "files.name" | "files.status" => Kind::Choice,
            "files.tags" => Kind::TagChoice,
            "tags" | "role" | "services.tags" => Kind::Tag,
            "files.path" | "files.template" | "tags_file" | "keyring_file" | "snapshot_path" => Kind::Path,
            "tls.cert_file" | "tls.key_file" | "tls.client_ca_file" => Kind::Path,
            "events_file" | "rpc_socket" | "catalog_socket" | "run_dir" | "record" | "join_token_file" => {
                Kind::Path
            }
            _ => return None,
        })
    }
}

/// Text of one setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Value {
    /// Key, such as `checks[2].command`.
    pub key: String,
    /// Meaning of the text.
    pub kind: Kind,
    /// The text. Of an event handler it is the command alone.
    pub text: String,
}

/// Mistake in a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flaw {
    /// The mistake.
    pub reason: String,
    /// The remedy; empty if the reason says it.
    pub remedy: String,
}

impl Flaw {
    /// Makes a flaw of its two parts. They may quote a command or a URL, whose credentials are removed.
    pub fn new(reason: impl Into<String>, remedy: impl Into<String>) -> Flaw {
        Flaw { reason: hide_credentials(&reason.into()), remedy: hide_credentials(&remedy.into()) }
    }

    /// The flaw as a problem of this key.
    pub fn at(self, key: &str) -> Problem {
        Problem { line: None, key: key.to_owned(), reason: self.reason, remedy: self.remedy }
    }
}

/// All texts of these settings that have a kind and are UTF-8.
pub fn values(file: &File) -> Vec<Value> {
    let mut found = Vec::new();
    walk(&mut file.clone(), "", &mut |key, slot| {
        let Some(kind) = Kind::of(key) else { return };
        let mut add = |key: String, text: &[u8]| {
            found.extend(str::from_utf8(text).map(|text| Value { key, kind, text: text.to_owned() }));
        };
        match slot {
            Slot::Text(Some(text))
                if (check::is_check(key) || general(key) == "files.loaded")
                    && !matches!(Method::of_service(text, 1), Ok(Method::Command(_))) => {}
            Slot::Text(Some(text)) if key == "dns_addr" => {
                text.split(|byte| *byte == b',').for_each(|one| add(key.to_owned(), one));
            }
            Slot::Text(Some(text)) => add(key.to_owned(), text),
            Slot::Path(Some(path)) => add(key.to_owned(), path.as_os_str().as_encoded_bytes()),
            Slot::Texts(texts) => (0..).zip(texts).for_each(|(at, text)| add(format!("{key}[{at}]"), text)),
            Slot::Tags(tags) => tags.iter().for_each(|(tag, text)| add(format!("{key}[{tag}]"), text)),
            Slot::Handlers(specs) => {
                for (at, spec) in specs.iter().enumerate() {
                    if let Ok(handler) = Handler::from_spec(spec) {
                        add(format!("{key}[{at}]"), &handler.command);
                    }
                }
            }
            _ => {}
        }
    });
    found
}

/// Warnings about merged settings that hold on every machine, without line numbers.
pub fn lint(file: &File) -> Vec<Diagnostic> {
    let warning = |problem| Diagnostic::of(Severity::Warning, problem);
    let correction = |problem| Diagnostic { is_correction: true, ..warning(problem) };
    let of_value = |value: Value| {
        let is_correction = !matches!(value.kind, Kind::Command | Kind::OwnName);
        Some(Diagnostic { is_correction, ..warning(lint_value(&value, file)?.at(&value.key)) })
    };
    let mut found: Vec<Diagnostic> = values(file).into_iter().filter_map(of_value).collect();
    walk(&mut file.clone(), "", &mut |key, slot| {
        found.extend(match (general(key).as_str(), slot) {
            (_, Slot::Duration(Some(nanos @ ..0))) => {
                let meant = duration(Duration::from_nanos(nanos.unsigned_abs()));
                Some(correction(Flaw::new("is negative", format!("write {meant}")).at(key)))
            }
            ("duties.at_most", Slot::Positive(Some(..1))) => Some(correction(
                Flaw::new("is less than 1, so no host can hold the duty", "write a number from 1 to 64")
                    .at(key),
            )),
            ("duties.run", Slot::Text(Some(line))) => {
                command::in_background(&line.to_string()).map(|flaw| warning(flaw.at(key)))
            }
            ("files.reload", Slot::Text(Some(line))) => {
                command::awaits_itself(&line.to_string()).map(|flaw| warning(flaw.at(key)))
            }
            // The other tokens and paths get this warning when their file is decoded.
            ("http_read_token" | "http_register_token" | "kv_tokens.token", Slot::Secret(Some(token))) => {
                lint_invisible_ends(key, "it", token.reveal())
                    .or_else(|| short_token(key, token))
                    .map(warning)
            }
            ("rpc_auth", Slot::Secret(Some(token))) => short_token(key, token).map(warning),
            (
                "files.path" | "files.template" | "events_file" | "rpc_socket" | "catalog_socket" | "run_dir",
                Slot::Path(Some(path)),
            ) => lint_invisible_ends(key, "it", path.as_os_str().as_encoded_bytes()).map(warning),
            _ => None,
        });
    });
    found.extend(file.files.iter().enumerate().filter_map(|(at, spec)| {
        let flaw = command::without_draft(&spec.check.as_ref()?.to_string(), spec.path.as_ref()?.to_str()?)?;
        Some(correction(flaw.at(&format!("files[{at}].check"))))
    }));
    found.extend(check::lint(file).into_iter().map(|(key, flaw)| warning(flaw.at(&key))));
    found.extend(mysql::lint(file).into_iter().map(|(key, flaw)| warning(flaw.at(&key))));
    found.extend(floating::lint(file).map(|(key, flaw)| warning(flaw.at(&key))));
    found.extend(of_services(file).map(|flaw| warning(flaw.at("services"))));
    found.extend(of_accepted_warnings(file).into_iter().map(warning));
    found
}

/// The entries of `accept_warnings` that accept nothing.
fn of_accepted_warnings(file: &File) -> Vec<Problem> {
    let mut found = Vec::new();
    for (at, entry) in file.accept_warnings.iter().enumerate() {
        if exposure::Kind::acceptable(entry).is_none()
            && let Err(why) = Acceptance::parse(&entry.to_string())
        {
            found.push(Flaw::new(format!("is ignored: {why}"), "").at(&format!("accept_warnings[{at}]")));
        }
    }
    found
}

fn short_token(key: &str, token: &Secret) -> Option<Problem> {
    (1..TOKEN_SHORT).contains(&token.reveal().len()).then(|| {
        let reason = format!("is shorter than {TOKEN_SHORT} characters, so it can be guessed");
        Flaw::new(reason, "use the output of 'villein keygen'").at(key)
    })
}

/// Checks that the services fit into the tags.
fn of_services(file: &File) -> Option<Flaw> {
    let rules = Some(entries(&file.services, service::parse).parsed).filter(|all| !all.is_empty())?;
    let size = rules.iter().fold(Size::default(), |size, rule| size + Size::of(&rule.endpoint.listed()));
    if !size.fits(Size::HOST) {
        return Some(Flaw::new(
            format!("exceed the limit of {}, so some are not advertised", endpoint::host_limit()),
            "remove services, or shorten their tags",
        ));
    }
    let services: Vec<_> =
        service::for_tag(&rules).into_iter().map(|rule| rule.endpoint.service.clone()).collect();
    if file.protocol == Some(2) {
        return Some(Flaw::new(
            "cannot be advertised with protocol 2, which has no tags",
            "remove the 'protocol' setting",
        ));
    }
    // The catalog carries what the tag cannot. If the cluster has members without a catalog, `status` says what they miss.
    if crate::values::native(file).ok()? {
        return None;
    }
    let excess = tags::excess(&crate::values::tags(file).ok()?, &services, 5);
    (excess > 0).then(|| {
        Flaw::new(
            format!(
                "and tags together exceed the size limit by {excess} bytes, so Serf does not see all services"
            ),
            tags::TAGS_TOO_LONG_REMEDY,
        )
    })
}

fn lint_value(Value { key, kind, text, .. }: &Value, file: &File) -> Option<Flaw> {
    let unfilled = |remedy: &str| {
        has_variable(text).then(|| Flaw::new(format!("the variable in '{text}' is not expanded"), remedy))
    };
    match kind {
        Kind::Command => command::Line::read(text).flaw,
        Kind::Words => command::without_shell(text),
        Kind::OwnName => unfilled("omit node_name to use the host name, or write the literal name"),
        Kind::Member => unfilled("write the literal name").or_else(|| name::of_voter(text, file)),
        // Consul's clients expect another port than those of our HTTP API.
        Kind::Address(_) if key.starts_with("consul_addr") && text.parse::<std::net::Ipv4Addr>().is_ok() => {
            Some(Flaw::new(format!("'{text}' has no port"), format!("write {text}:8500")))
        }
        Kind::Address(purpose) => {
            unfilled("write the literal address").or_else(|| address::flaw(text, *purpose))
        }
        Kind::Choice => expression::meant(text).map(|meant| expression::warning(text, &meant)),
        Kind::TagChoice => expression::glob(text).map(|meant| expression::warning(text, &meant)),
        Kind::Tag => unfilled("write the literal value"),
        Kind::Path => unfilled("write the full path").or_else(|| tilde(text)),
    }
}

/// Whether the text holds a variable of a shell, of a template or of systemd.
fn has_variable(text: &str) -> bool {
    let is_of_shell =
        |rest: &str| rest.starts_with(|next: char| next.is_ascii_uppercase() || "{(".contains(next));
    let is_of_template = text.contains("{{") && text.contains("}}");
    text.split('$').skip(1).any(is_of_shell) || is_of_template || text.starts_with('`') || text == "%H"
}

fn tilde(path: &str) -> Option<Flaw> {
    let reason = || format!("the ~ in '{path}' is not expanded to a home directory");
    (path.starts_with('~') && path.contains('/')).then(|| Flaw::new(reason(), "write the full path"))
}

/// A key without its indices: `checks.command` for `checks[2].command`. One of several checks of a service has the keys of
/// the service's own.
pub(crate) fn general(key: &str) -> String {
    key.split(['[', ']']).step_by(2).collect::<String>().replace("services.checks.", "services.")
}

/// Visits each setting with its whole key, also those within lists of objects.
pub(super) fn walk(record: &mut impl Record, prefix: &str, visit: &mut impl FnMut(&str, Slot<'_>)) {
    fn walk_list(records: &mut [impl Record], key: &str, visit: &mut impl FnMut(&str, Slot<'_>)) {
        for (at, record) in records.iter_mut().enumerate() {
            walk(record, &format!("{key}[{at}]."), visit);
        }
    }
    for (setting, slot) in record.places() {
        let key = format!("{prefix}{}", setting.key);
        match slot {
            Slot::Files(files) => walk_list(files, &key, visit),
            Slot::Checks(checks) => walk_list(checks, &key, visit),
            Slot::Duties(duties) => walk_list(duties, &key, visit),
            Slot::KvTokens(tokens) => walk_list(tokens, &key, visit),
            Slot::Tls(list) => walk_list(list, &key, visit),
            Slot::Jobs(list) => walk_list(list, &key, visit),
            Slot::SiteChecks(list) => walk_list(list, &key, visit),
            Slot::EncryptedPrefixes(list) => walk_list(list, &key, visit),
            Slot::KvKeys(list) => walk_list(list, &key, visit),
            Slot::Services(services) => walk_list(services, &key, visit),
            Slot::ServiceChecks(checks) => walk_list(checks, &key, visit),
            slot => visit(&key, slot),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raw::{RawCheck, RawDuty, RawFile, RawService};

    #[test]
    fn every_command_address_and_path_of_the_table_has_a_kind() {
        let tables = [
            ("", File::KEYS),
            ("files.", RawFile::KEYS),
            ("checks.", RawCheck::KEYS),
            ("duties.", RawDuty::KEYS),
            ("jobs.", crate::raw::RawJob::KEYS),
            ("services.", RawService::KEYS),
        ];
        let mut seen = 0;
        for (prefix, settings) in tables {
            for setting in settings {
                let first = setting.help.split_whitespace().next();
                if matches!(first, Some("Command" | "Address" | "File" | "Directory")) {
                    assert!(Kind::of(&format!("{prefix}{}", setting.key)).is_some(), "{}", setting.key);
                    seen += 1;
                }
            }
        }
        assert!(seen >= 20, "{seen}");
    }
}
