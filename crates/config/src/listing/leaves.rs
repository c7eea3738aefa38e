//! Flattens settings into single values with keys such as `services[2].port`, and hides the secret ones.
//!
//! Invariant: nothing here reads the bytes of a `Secret`.

use crate::File;
use crate::entry::exec::AuthorizedKey;
use crate::entry::handler::HandlerSpec;
use crate::lint::walk;
use crate::raw::Slot;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::Path;
use villein_core::gotext;
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::join_token::JoinToken;
use villein_model::text::secrets::{hide_credentials, hide_key_as_path};

/// Stands for a key or a token.
pub const HIDDEN: &str = "(hidden)";

/// All values that are set, with their keys.
pub(super) fn leaves(config: &mut File) -> Vec<(String, Value)> {
    let mut all = Vec::new();
    walk(config, "", &mut |key, slot| {
        let mut put = |suffix: &str, value: Option<Value>| {
            all.extend(value.map(|value| (format!("{key}{suffix}"), value)));
        };
        match slot {
            Slot::Secret(secret) => put("", secret.is_some().then(|| HIDDEN.into())),
            Slot::Text(value) => put("", value.as_deref().map(text)),
            Slot::Path(value) => put("", value.as_deref().map(|value| path(key, value))),
            Slot::Flag(value) | Slot::Switch(value) => put("", value.map(Value::from)),
            Slot::Number(value) | Slot::Positive(value) => put("", value.map(Value::from)),
            Slot::Duration(nanos) => put("", nanos.map(signed_duration)),
            Slot::Tags(pairs) => {
                let last_of_each: BTreeMap<Text, Text> = pairs.iter().cloned().collect();
                for (name, value) in last_of_each {
                    // Servers take tokens in headers of any name.
                    let is_public = key.ends_with("tags") || name.eq_ignore_ascii_case(b"host");
                    put(&format!("[{name}]"), Some(if is_public { text(&value) } else { HIDDEN.into() }));
                }
            }
            Slot::Texts(values) => {
                for (at, value) in values.iter().enumerate() {
                    let may_be_private = key == "exec.authorized_keys" && AuthorizedKey::new(value).is_err();
                    put(&format!("[{at}]"), Some(if may_be_private { HIDDEN.into() } else { text(value) }));
                }
            }
            Slot::Handlers(handlers) => {
                for (at, handler) in handlers.iter().enumerate() {
                    for (field, value) in handler_fields(handler) {
                        put(&format!("[{at}]{field}"), value);
                    }
                }
            }
            Slot::Files(_)
            | Slot::Checks(_)
            | Slot::Duties(_)
            | Slot::Services(_)
            | Slot::ServiceChecks(_)
            | Slot::Tls(_)
            | Slot::Jobs(_)
            | Slot::SiteChecks(_)
            | Slot::EncryptedPrefixes(_)
            | Slot::KvKeys(_)
            | Slot::KvTokens(_) => {
                unreachable!("the walk visits the keys of entries, and not their lists")
            }
        }
    });
    all
}

/// A text without the credentials that can be recognised in it.
pub fn text(bytes: &[u8]) -> Value {
    without_credentials(&String::from_utf8_lossy(bytes)).into()
}

pub fn without_credentials(text: &str) -> String {
    hide_credentials(&JoinToken::hide_in_message(text))
}

pub fn duration(time: Duration) -> Value {
    short_duration(time).into()
}

fn signed_duration(nanos: i64) -> Value {
    let sign = if nanos < 0 { "-" } else { "" };
    format!("{sign}{}", short_duration(Duration::from_nanos(nanos.unsigned_abs()))).into()
}

/// `24h` in place of Go's `24h0m0s`.
fn short_duration(time: Duration) -> String {
    gotext::duration(time).replace("m0s", "m").replace("h0m", "h")
}

fn path(key: &str, path: &Path) -> Value {
    let shown = path.to_string_lossy();
    match key {
        "keyring_file" | "join_token_file" => hide_key_as_path(&shown, path).into(),
        _ => shown.into(),
    }
}

fn handler_fields(handler: &HandlerSpec) -> Vec<(&'static str, Option<Value>)> {
    match handler {
        HandlerSpec::Line(line) => vec![("", Some(text(line)))],
        HandlerSpec::Fields { filter, command, timeout, queue, concurrency, again } => vec![
            (".filter", (!filter.is_empty()).then(|| text(filter))),
            (".command", Some(text(command))),
            (".timeout", timeout.as_deref().map(text)),
            (".queue", queue.map(Value::from)),
            (".concurrency", concurrency.map(Value::from)),
            (".again", again.then_some(Value::Bool(true))),
        ],
    }
}
