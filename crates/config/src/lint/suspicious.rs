//! Finds values that are valid but probably unintended: invisible characters around names and paths, empty or hex
//! encryption keys, and handlers for events that are never sent.
//!
//! The values are left unchanged. Two names that differ by a space look the same to people, but never compare equal.
//! Settings whose parser trims or rejects such characters are not checked here.

use crate::File;
use crate::decoder::Problem;
use crate::entry::handler::{Handler, HandlerSpec};
use crate::raw::{Record, Slot};
use villein_core::character;
use villein_core::crypto::{decode_base64, is_hex};
use villein_core::text::Text;

const KEYS: [&str; 9] = [
    "node_name",
    "role",
    "label",
    "discover",
    "rpc_auth",
    "tags_file",
    "keyring_file",
    "snapshot_path",
    "record",
];

/// Finds suspicious values in these settings, without line numbers.
pub(crate) fn lint_source(file: &File) -> Vec<Problem> {
    let mut file = file.clone();
    let mut found = Vec::new();
    for (setting, slot) in file.places() {
        let key = setting.key;
        let text = match slot {
            Slot::Tags(tags) => {
                found.extend(tags.iter().filter_map(|tag| lint_tag(&format!("{key}[{}]", tag.0), tag)));
                continue;
            }
            Slot::Text(Some(text)) => text.to_vec(),
            Slot::Handlers(specs) => {
                found.extend(specs.iter().enumerate().flat_map(lint_handler));
                continue;
            }
            Slot::Secret(Some(secret)) if key == "encrypt_key" => {
                found.extend(lint_key(secret.reveal()));
                continue;
            }
            Slot::Secret(Some(secret)) => secret.reveal().to_vec(),
            Slot::Path(Some(path)) => path.as_os_str().as_encoded_bytes().to_vec(),
            _ => continue,
        };
        if KEYS.contains(&key) {
            found.extend(lint_invisible_ends(key, "it", &text));
        }
    }
    found
}

/// Lints one tag, which messages call `key`.
pub(crate) fn lint_tag(key: &str, (name, value): &(Text, Text)) -> Option<Problem> {
    lint_invisible_ends(key, "its name", name).or_else(|| lint_invisible_ends(key, "its value", value))
}

fn lint_handler((index, spec): (usize, &HandlerSpec)) -> Vec<Problem> {
    let doubts = Handler::from_spec(spec).map_or_default(|handler| handler.filter.doubts());
    let about = |reason| Problem { key: format!("event_handlers[{index}]"), reason, ..Problem::default() };
    doubts.into_iter().map(about).collect()
}

fn lint_key(key: &[u8]) -> Option<Problem> {
    let (reason, remedy) = if key.is_empty() {
        // An unset variable in a script leads to an empty key.
        ("is empty, so it is ignored", "gossip is not encrypted unless a key is set elsewhere")
    } else if is_hex(key) && decode_base64(key).is_ok() {
        // Hex digits are valid base64 too: 32 of them decode to 24 bytes, which is a valid key length.
        (
            "looks like hex, but is decoded as base64",
            "write it in base64, unless all agents already use this exact value",
        )
    } else {
        return None;
    };
    Some(Problem {
        line: None,
        key: "encrypt_key".to_owned(),
        reason: reason.to_owned(),
        remedy: remedy.to_owned(),
    })
}

/// Finds an invisible character at the beginning or end of `text`, which messages call `what`.
pub(crate) fn lint_invisible_ends(key: &str, what: &str, text: &[u8]) -> Option<Problem> {
    let text = str::from_utf8(text).ok()?;
    let blank = |character: &char| character::is_blank(*character);
    let first = text.chars().next().filter(blank).map(|character| ("begins", character));
    let last = || text.chars().next_back().filter(blank).map(|character| ("ends", character));
    let (does, character) = first.or_else(last)?;
    let reason = format!("{what} {does} with an invisible character: {}", character::named(character));
    let remedy = "delete it unless it is intended".to_owned();
    Some(Problem { line: None, key: key.to_owned(), reason, remedy })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ends_that_nobody_sees_are_told() {
        let file = File {
            node_name: Some("web-1\u{3000}".into()),
            tags: vec![
                ("role ".into(), " web".into()),
                ("a".into(), "\u{feff}b".into()),
                ("c".into(), "d e".into()),
            ],
            rpc_auth: Some("token\n".into()),
            tags_file: Some("/t ".into()),
            bind: Some("127.0.0.1 ".into()),
            ..File::default()
        };
        let told: Vec<String> = lint_source(&file).iter().map(|odd| odd.in_file("f")).collect();
        let text = "with an invisible character";
        let remedy = "delete it unless it is intended";
        assert_eq!(
            told,
            [
                format!("f: 'node_name': it ends {text}: ideographic space (U+3000): {remedy}"),
                format!("f: 'tags[role ]': its name ends {text}: space: {remedy}"),
                format!("f: 'tags[a]': its value begins {text}: byte-order mark (U+FEFF): {remedy}"),
                format!("f: 'tags_file': it ends {text}: space: {remedy}"),
                format!("f: 'rpc_auth': it ends {text}: line break: {remedy}"),
            ]
        );
        assert_eq!(lint_source(&File { node_name: Some("".into()), ..File::default() }), []);
    }

    #[test]
    fn no_key_and_no_event_are_told() {
        let file = File {
            encrypt_key: Some("".into()),
            event_handlers: ["user=a.sh", "user:dep*=b.sh"]
                .map(|line| HandlerSpec::Line(line.into()))
                .to_vec(),
            ..File::default()
        };
        let told: Vec<String> = lint_source(&file).iter().map(|odd| odd.in_file("f")).collect();
        let expected = [
            "f: 'event_handlers[1]': 'user:dep*' matches only events with exactly this name: event names do not support the wildcard '*'",
            "f: 'encrypt_key': is empty, so it is ignored: gossip is not encrypted unless a key is set elsewhere",
        ];
        assert_eq!(told, expected);
    }
}
