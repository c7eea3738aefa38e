//! The entries of `encrypted_prefixes` and `kv_keys`. Invariant: no message quotes a value of `kv_keys`.

use super::{Entry, entries, kv_token};
use crate::File;
use crate::diagnostic::Diagnostic;
use crate::raw::{RawEncryptedPrefix, RawKvKey};
use villein_core::crypto::Key;
use villein_core::text::{Secret, Text};
use villein_model::encryption::{EncryptedPrefixes, LONGEST_ID, Prefix, ValueKey, valid_id};

impl Entry for RawEncryptedPrefix {
    const LIST: &'static str = "encrypted_prefixes";
    const NOUN: &'static str = "encrypted prefix";
    const ID: &'static str = "prefix";

    fn id(&self) -> Option<Text> {
        kv_token::prefix(self.prefix.as_ref()).ok()
    }
}

impl Entry for RawKvKey {
    const LIST: &'static str = "kv_keys";
    const NOUN: &'static str = "encryption key";
    const ID: &'static str = "id";

    /// Each prefix has IDs of its own.
    fn id(&self) -> Option<Text> {
        let prefix = kv_token::prefix(self.prefix.as_ref()).ok()?;
        Some([self.id.as_deref()?, &*prefix].join(&b' ').into())
    }
}

struct KeyEntry {
    prefix: Text,
    key: ValueKey,
    encrypts: bool,
}

fn parse_prefix(spec: &RawEncryptedPrefix) -> Result<Prefix, Diagnostic> {
    let name = kv_token::prefix(spec.prefix.as_ref())?;
    if name.windows(2).any(|pair| pair == b"//") {
        return Err(Diagnostic::fatal("prefix", "has a doubled slash: remove one"));
    }
    Ok(Prefix { name, accepts_plain: spec.accept_plain == Some(true), keys: Vec::new(), encrypts_with: None })
}

fn parse_key(spec: &RawKvKey) -> Result<KeyEntry, Diagnostic> {
    let prefix = kv_token::prefix(spec.prefix.as_ref())?;
    let id = spec
        .id
        .as_deref()
        .ok_or_else(|| Diagnostic::missing("id", "must be set: write a name such as \"2027-01\""))?;
    let id = valid_id(id).ok_or_else(|| {
        Diagnostic::fatal("id", format!("must have 1 to {LONGEST_ID} letters, digits, '-', '_' or '.'"))
    })?;
    let secret = spec
        .key
        .as_ref()
        .ok_or_else(|| Diagnostic::missing("key", "must be set: 'villein keygen' makes one"))?;
    let key = decode(secret).ok_or_else(|| {
        Diagnostic::fatal("key", "is not a key of 16, 24 or 32 bytes in base64: 'villein keygen' makes one")
    })?;
    Ok(KeyEntry { prefix, key: ValueKey::new(id, key.as_bytes()), encrypts: spec.encrypts == Some(true) })
}

fn decode(secret: &Secret) -> Option<Key> {
    Key::from_base64(str::from_utf8(secret.reveal()).ok()?).ok()
}

/// The errors of single entries.
pub(crate) fn errors(file: &File) -> impl Iterator<Item = Diagnostic> {
    entries(&file.encrypted_prefixes, parse_prefix)
        .errors
        .into_iter()
        .chain(entries(&file.kv_keys, parse_key).errors)
}

/// The keys of merged settings that do not fit the other settings.
pub(crate) fn conflicts(file: &File) -> Vec<Diagnostic> {
    let prefixes = entries(&file.encrypted_prefixes, parse_prefix).parsed;
    let gossip_key = file.encrypt_key.as_ref().and_then(decode);
    let (mut found, mut encrypting) = (Vec::new(), Vec::new());

    for (at, spec) in file.kv_keys.iter().enumerate() {
        let Ok(entry) = parse_key(spec) else { continue };
        let mut refuse =
            |key: &str, why: &str| found.push(Diagnostic::fatal(format!("kv_keys[{at}].{key}"), why));
        if !prefixes.iter().any(|prefix| prefix.name == entry.prefix) {
            refuse(
                "prefix",
                "is not in 'encrypted_prefixes': write the prefix in the same way in both places",
            );
        }
        if gossip_key.is_some() && gossip_key == spec.key.as_ref().and_then(decode) {
            refuse(
                "key",
                "is the gossip key, which every member has: make another one with 'villein keygen'",
            );
        }
        let has_same_prefix =
            |other: &RawKvKey| kv_token::prefix(other.prefix.as_ref()).is_ok_and(|its| its == entry.prefix);
        if file.kv_keys[..at].iter().any(|earlier| earlier.key == spec.key && has_same_prefix(earlier)) {
            refuse(
                "key",
                "is an earlier key of this prefix under a new ID: make another one with 'villein keygen'",
            );
        }
        if entry.encrypts && encrypting.contains(&entry.prefix) {
            refuse("encrypts", "is set for an earlier key of this prefix too: set it for only one");
        }
        encrypting.extend(entry.encrypts.then_some(entry.prefix));
    }
    found
}

/// All prefixes with their keys. `Err` is the message for the operator.
pub(crate) fn all(file: &File) -> Result<EncryptedPrefixes, String> {
    let mut prefixes = entries(&file.encrypted_prefixes, parse_prefix).strict()?;
    let mut keys = entries(&file.kv_keys, parse_key);
    keys.errors.extend(conflicts(file));

    for entry in keys.strict()? {
        let prefix =
            prefixes.iter_mut().find(|prefix| prefix.name == entry.prefix).expect("that would be a conflict");
        if entry.encrypts {
            prefix.encrypts_with = Some(entry.key.clone());
        }
        prefix.keys.push(entry.key);
    }
    Ok(EncryptedPrefixes(prefixes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decoder;
    use serde_json::{Value, json};

    const KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZg==";
    const GOSSIP_KEY: &str = "ZmVkY2JhOTg3NjU0MzIxMA==";

    #[test]
    fn key_that_is_pasted_in_the_wrong_place_is_not_quoted() {
        let keys = [KEY, "q83vEjRWeJq83v+jRWeJ/83vEjRWeJq8", "/83vEjRWeJq83v+jRWeJq83vEjRWeJq83vEjRWeJq80="];
        let anywhere = [
            r#"{"KEY": true}"#,
            r#"{"KEY": 1, "KEY": 2}"#,
            r#"{"encrypted_prefixes": [{"prefix": "secret/", "accept_plain": "KEY"}]}"#,
            r#"{"encrypted_prefixes": [{"prefix": "secret/", "KEY": true}]}"#,
            r#"{"retry_interval": "KEY"}"#,
        ];
        let in_kv_keys = [
            r#"{"kv_keys": "KEY"}"#,
            r#"{"kv_keys": ["KEY"]}"#,
            r#"{"kv_keys": [{"KEY": "secret/"}]}"#,
            r#"{"kv_keys": [{"encrypts": "KEY"}]}"#,
            r#"{"kv_keys": [{"id": ["KEY"]}]}"#,
            r#"{"kv_keys": [{"prefix": {"KEY": "KEY"}}]}"#,
            r#"{"kv_keys": [{"key": KEY}]}"#,
        ];

        for key in keys {
            // Within `kv_keys`, a key is hidden even if a part of it is missing.
            let cases = anywhere.iter().chain(&in_kv_keys).map(|file| file.replace("KEY", key));
            for file in cases.chain(in_kv_keys.map(|file| file.replace("KEY", &key[1..]))) {
                let why = decoder::decode(file.as_bytes()).expect_err(&file).in_file("f");
                assert!(why.contains("f:1") && !why.contains(&key[4..16]), "{why}");
            }
        }
    }

    #[test]
    fn entry_with_a_mistake_is_refused_without_its_key() {
        let valid = json!({"prefix": "secret/", "id": "a", "key": KEY, "encrypts": true});
        for (key, value, expected) in [
            ("prefix", json!("secret"), "'kv_keys[1].prefix' is not in 'encrypted_prefixes'"),
            ("id", json!("a"), "'kv_keys[1].id' duplicates"),
            ("id", json!(KEY), "'kv_keys[1].id' must have 1 to 32"),
            ("key", json!(KEY[1..]), "'kv_keys[1].key' is not a key"),
            ("key", json!(GOSSIP_KEY), "'kv_keys[1].key' is the gossip key"),
            ("key", json!(KEY), "'kv_keys[1].key' is an earlier key"),
            ("key", Value::Null, "'kv_keys[1].key' must be set"),
            ("encrypts", json!(true), "'kv_keys[1].encrypts' is set for an earlier key"),
        ] {
            let mut entry = json!({"prefix": "secret/*", "id": "b", "key": "QUJDREVGR0hJSktMTU5PUA=="});
            entry[key] = value;
            let file = json!({"encrypt_key": GOSSIP_KEY, "encrypted_prefixes": [{"prefix": "secret/"}], "kv_keys": [valid, entry]});

            let why = all(&decoder::decode(file.to_string().as_bytes()).expect("the types are right").file)
                .expect_err(key);
            assert!(why.contains(expected) && !why.contains(&KEY[1..]), "{why}");
        }
    }
}
