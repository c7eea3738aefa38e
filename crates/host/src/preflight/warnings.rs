//! Warns of settings that are valid but may surprise (agent.md 20.2, 20.5).
//!
//! Each warning is one log line; `validate` shows it with its key. None changes what the agent does.

use super::enrollment::state_file;
use crate::fs::files;
use crate::net::address::HostPort;
use crate::net::listener::UNIX;
use std::net::IpAddr;
use std::path::Path;
use villein_config::File;
use villein_config::diagnostic::{Diagnostic, Severity};
use villein_config::raw::{Record, Slot};
use villein_core::text::Text;
use villein_core::{character, limits};
use villein_model::text::secrets::hide_key_as_path;

/// Warning about a file with a key or a token.
const EXPOSED: &str = "the file is world-readable and contains a key or token that gives access to the cluster: run chmod o-r on it";

/// The warning about a Consul API that listens for other hosts, and would refuse them all.
pub(crate) fn of_consul(file: &File) -> Option<Diagnostic> {
    let has_token = file.rpc_auth.is_some()
        || file.http_read_token.is_some()
        || file.http_register_token.is_some()
        || file.kv_tokens.iter().any(|entry| entry.token.is_some());
    let shown = file.consul_addr.iter().map(Text::to_string).find(|text| is_open(text) && !has_token)?;
    let why = "without a token, it refuses containers and other hosts: set http_read_token";
    Some(about("consul_addr", format!("the Consul API listens on '{shown}': {why}")))
}

/// Warnings about a node with this name. `open_rpc` is the address at which other machines reach the RPC port.
pub(crate) fn of_node(file: &File, name: &Text, open_rpc: Option<&str>) -> Vec<Diagnostic> {
    let mut warnings = Vec::new();
    let mut warn = |key: &str, reason| warnings.push(about(key, reason));
    if let Some(why) = lint_name(name) {
        warn("node_name", format!("the node name {why}; other programs may trip over it"));
    }
    if let Some(shown) = open_rpc.filter(|_| file.rpc_auth.is_none()) {
        let why = "anybody who reaches this address controls this agent";
        warn("rpc_addr", format!("RPC listens on '{shown}' without rpc_auth: {why}"));
    }
    let has_token = file.rpc_auth.is_some() || file.http_read_token.is_some();
    if let Some(shown) = file.http_addr.iter().map(Text::to_string).find(|text| is_open(text) && !has_token) {
        let why =
            "without a token, other hosts can only check whether this agent is ready: set http_read_token";
        warn("http_addr", format!("HTTP listens on '{shown}': {why}"));
    }
    let encrypts = file.encrypt_key.is_some() || file.keyring_file.is_some();
    let verified = [
        ("gossip_verify_outgoing", file.gossip_verify_outgoing, "this agent sends unencrypted gossip"),
        ("gossip_verify_incoming", file.gossip_verify_incoming, "this agent accepts unencrypted gossip"),
    ];
    for (setting, verified, effect) in verified {
        if encrypts && verified == Some(false) {
            warn(setting, format!("{setting} is false: {effect} even though it has encryption keys"));
        }
    }
    warnings.extend(of_bootstrap(file, encrypts));
    warnings
}

/// Warnings about a `bootstrap_expect` that cannot create a store.
fn of_bootstrap(file: &File, encrypts: bool) -> Vec<Diagnostic> {
    let Some(expected) = file.bootstrap_expect else { return Vec::new() };
    let lacks = |setting: &str, severity| {
        let reason = format!("no store is created without {setting}: give all hosts the same");
        Diagnostic::new(severity, "bootstrap_expect", reason)
    };

    let mut warnings = Vec::new();
    // A secret is often missing where the other files are validated, so this must not fail `validate -strict`.
    if !encrypts {
        warnings.push(lacks("encrypt_key", Severity::Info));
    }
    if expected > 1 && file.retry_join.is_empty() {
        let has_store = file.store_id.is_some() || file.join_token_file.is_some();
        warnings.push(lacks("retry_join", if has_store { Severity::Info } else { Severity::Warning }));
    }
    warnings
}

/// Warnings about the files on this machine in which the agent keeps tags and keys, and about its address.
pub(crate) fn of_machine(file: &File) -> Vec<Diagnostic> {
    let state_files =
        [("tags_file", "tags", &file.tags_file), ("keyring_file", "keyring", &file.keyring_file)];
    let state_files = state_files.into_iter().filter_map(|(key, what, path)| {
        let path = path.as_deref()?;
        let why = hide_key_as_path(&files::check_savable(path).err()?, path);
        Some(about(key, format!("the {what} file cannot be written: {why}")))
    });
    let exposed = file.keyring_file.as_deref().filter(|path| files::is_world_readable(path));
    let exposed = exposed.map(|path| {
        Diagnostic::new(Severity::Warning, "keyring_file", format!("{}: {EXPOSED}", path.display()))
    });
    let token = file.join_token_file.as_deref().filter(|path| files::is_world_readable(path));
    let token = token.map(|path| {
        Diagnostic::new(Severity::Warning, "join_token_file", format!("{}: {EXPOSED}", path.display()))
    });
    let unreachable = crate::net::bind_plan::doubts(file).map(|(key, why)| about(key, why));
    state_files.chain(exposed).chain(token).chain(unreachable).chain(store_without_encryption(file)).collect()
}

/// Release 0.5 let `init` succeed in the middle of the migration to encryption.
fn store_without_encryption(file: &File) -> Option<Diagnostic> {
    let has_store = || state_file(file, "voter").is_some_and(|path| path.exists());
    let why = "gossip_verify_outgoing is false, so this host cannot use its cluster's store, which requires encryption. Finish the \
               migration to encryption on all hosts before they run this release, as docs/guides/upgrading.md describes";
    (file.gossip_verify_outgoing == Some(false) && has_store())
        .then(|| about("gossip_verify_outgoing", why.to_owned()))
}

/// Warning about a configuration file with these settings that holds a key or a token, and that every user of this host
/// may read.
pub fn exposed_secret(path: &Path, file: &File) -> Option<Diagnostic> {
    let is_secret = |slot: &Slot<'_>| match slot {
        Slot::Secret(Some(secret)) => !secret.is_empty(),
        Slot::KvTokens(entries) => entries.iter().any(|entry| entry.token.is_some()),
        Slot::KvKeys(entries) => entries.iter().any(|entry| entry.key.is_some()),
        _ => false,
    };
    let mut file = file.clone();
    let (setting, _) = file.places().find(|(_, slot)| is_secret(slot))?;
    files::is_world_readable(path).then(|| Diagnostic::new(Severity::Warning, setting.key, EXPOSED))
}

/// Whether other machines reach an address for clients, as far as that can be known without a name lookup.
pub(super) fn is_open(text: &str) -> bool {
    let is_other = |host: String| host.is_empty() || host.parse::<IpAddr>().is_ok_and(|ip| !ip.is_loopback());
    !text.starts_with(UNIX) && HostPort::parse(text).is_ok_and(|parsed| is_other(parsed.host))
}

fn about(key: &str, reason: String) -> Diagnostic {
    Diagnostic::new(Severity::Info, key, reason)
}

fn lint_name(name: &[u8]) -> Option<&'static str> {
    let Ok(text) = str::from_utf8(name) else { return Some("is not UTF-8") };
    // White space at the ends of the name gets its own warning where the name is read.
    let has = |odd: fn(char) -> bool| character::trimmed(text).chars().any(odd);
    if has(char::is_control) {
        Some("contains control characters")
    } else if has(char::is_whitespace) {
        Some("contains white space")
    } else if has(character::is_blank) {
        Some("contains invisible characters")
    } else if has(|character| !character.is_ascii() && character::plain(character) == Some('"')) {
        Some("contains typographic quotes")
    } else if has(|character| matches!(character, '/' | '|')) {
        Some("contains '/' or '|'")
    } else if name.len() > limits::PLAIN_NAME {
        Some("is longer than 128 bytes, which strict members refuse")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reasons(warnings: Vec<Diagnostic>) -> Vec<String> {
        warnings.into_iter().map(|warning| warning.reason).collect()
    }

    #[test]
    fn unenforced_encryption_warns() {
        let open = File {
            gossip_verify_outgoing: Some(false),
            gossip_verify_incoming: Some(false),
            ..File::default()
        };
        let about = |file: &File| reasons(of_node(file, &Text::from("a"), None));
        assert_eq!(about(&open), [""; 0], "without keys there is nothing to insist on");
        let keyed = File { encrypt_key: Some("key".into()), ..open };
        let wanted = [
            "gossip_verify_outgoing is false: this agent sends unencrypted gossip even though it has encryption keys",
            "gossip_verify_incoming is false: this agent accepts unencrypted gossip even though it has encryption keys",
        ];
        assert_eq!(about(&keyed), wanted);
    }

    #[test]
    fn problematic_node_names_warn() {
        let long = "x".repeat(200);
        let cases: [(&[u8], bool); 14] = [
            (b"alpha-1.example", false),
            ("ünï".as_bytes(), false),
            (b"-x", false),
            (b"quote'd", false),
            (b"with space", true),
            ("with\u{3000}space".as_bytes(), true),
            ("web\u{feff}-1".as_bytes(), true),
            ("web\u{200e}-1".as_bytes(), true),
            ("“web-1”".as_bytes(), true),
            (b"new\nline", true),
            (b"a/b", true),
            (b"a|b", true),
            (b"\xff", true),
            (long.as_bytes(), true),
        ];
        for (name, expected) in cases {
            assert_eq!(lint_name(name).is_some(), expected, "{}", String::from_utf8_lossy(name));
        }
    }
}
