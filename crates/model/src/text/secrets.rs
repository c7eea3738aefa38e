//! Removes keys and tokens from the user's own text, before an error quotes it.
//!
//! Settings that are meant for secrets have the type `Secret`, and join tokens have a prefix. This file finds the rest by their
//! place or their form. Invariant: only messages change, so a wrong guess never changes what is accepted.

use super::json::{Entry, Item, Json};
use crate::limits::TOKEN_SHORT;
use std::ops::Range;
use std::path::Path;

/// What a message has in place of a secret.
pub const OMITTED: &str = "...";

/// What precedes a credential in a URL, a header or a command line, in lower case.
const MARKERS: [&str; 19] = [
    "bearer ",
    ": basic ",
    "-token:",
    "api-key:",
    "token=",
    "password=",
    "secret=",
    "api_key=",
    "apikey=",
    "auth=",
    "-rpc-auth ",
    "-encrypt=",
    "-encrypt ",
    "-token ",
    "-password ",
    "--pass ",
    "passwd=",
    "_pwd=",
    "authorization: token ",
];

/// Flags that precede a password only in the command line of a certain program.
const PASSWORD_FLAGS: [(&str, &str); 4] =
    [("mysql", " -p"), ("mariadb", " -p"), ("redis-cli", " -a "), ("valkey-cli", " -a ")];

/// How the names of settings end whose values are secret, or are easily confused with a secret.
const NAMES: [&str; 7] =
    ["token", "tokens", "encrypt_key", "rpc_auth", "header", "headers", "authorized_keys"];

/// Characters of the shortest key in base64.
const KEY_MIN: usize = 24;

/// Characters of the longest likely path. An encoded private key has more.
const PATH_MAX: usize = 255;

/// A URL or a command line without the credentials in it. References to variables stay.
pub fn hide_credentials(text: &str) -> String {
    let folded = text.to_ascii_lowercase();
    let mut shown = String::new();
    let mut copied = 0;
    for (at, _) in text.char_indices() {
        if at < copied {
            continue;
        }
        let found = url_credentials(text, at).or_else(|| {
            (MARKERS.iter().any(|marker| folded[..at].ends_with(marker)) || follows_password_flag(text, at))
                .then(|| argument(text, at))
        });
        if let Some(secret) = found.filter(|secret| is_literal(&text[secret.clone()])) {
            shown.extend([&text[copied..secret.start], OMITTED]);
            copied = secret.end;
        }
    }
    shown + &text[copied..]
}

/// Whether a credential is spelt out. Of `USER:PASSWORD`, the password decides.
fn is_literal(credential: &str) -> bool {
    let secret = credential.split_once(':').map_or(credential, |(_, password)| password);
    !credential.is_empty() && !secret.starts_with('$') && credential != "USER:PASSWORD"
}

/// What precedes the `@` in a URL whose authority begins at this position. The user's name may be a token too.
fn url_credentials(text: &str, at: usize) -> Option<Range<usize>> {
    if !text[..at].ends_with("://") {
        return None;
    }
    let authority = text[at..].split(['/', ' ', '\n']).next()?;
    Some(at..at + authority.rfind('@')?)
}

fn follows_password_flag(text: &str, at: usize) -> bool {
    let (before, after) = text.split_at(at);
    if after.starts_with(' ') {
        return false;
    }

    // curl's short flags can be combined, as in `-fsu`.
    let is_user_flag = |word: &str| match word.strip_prefix("--") {
        Some(long) => long.ends_with("user"),
        None => word.starts_with('-') && word.ends_with(['u', 'U']),
    };
    let follows_user_flag = before.ends_with(" -u")
        || before.ends_with(' ') && before.split_whitespace().next_back().is_some_and(is_user_flag);

    follows_user_flag && before.contains("curl ")
        || PASSWORD_FLAGS.iter().any(|(program, flag)| before.ends_with(flag) && before.contains(program))
}

/// The value that begins at this position, without its quotes. The text may be JSON, where a quote follows a backslash.
fn argument(text: &str, at: usize) -> Range<usize> {
    let value = text[at..].trim_start_matches([' ', '\\', '"', '\'']);
    let start = text.len() - value.len();
    let quoted = match text[at..start].chars().next_back() {
        Some(quote @ ('"' | '\'')) => {
            value.split_once(quote).map(|(inside, _)| inside.trim_end_matches('\\').len())
        }
        _ => None,
    };
    let length = quoted.or_else(|| value.find([' ', '\\', '"', '\'', '&', '\n']));
    start..start + length.unwrap_or(value.len())
}

/// A message about the file of a key or a token, without its path if that looks like the secret itself.
pub fn hide_key_as_path(message: &str, path: &Path) -> String {
    let name = path.to_string_lossy();
    if is_like_key(name.trim()) {
        message.replace(&*name, "(hidden: this looks like a key, but must be the path of a file)")
    } else {
        message.to_owned()
    }
}

fn is_like_key(name: &str) -> bool {
    if name.len() > PATH_MAX || name.starts_with(['[', '{']) {
        return true;
    }
    if name.len() < KEY_MIN || name.contains('.') {
        return false;
    }

    // Base64 has slashes too, but far more capitals than a path.
    let capitals = name.bytes().filter(u8::is_ascii_uppercase).count();
    let has_digit = name.bytes().any(|byte| byte.is_ascii_digit());
    name.ends_with('=') || 5 * capitals >= name.len() || has_digit && !name.contains('/')
}

/// A message without the words that have the form of an encryption key, wherever the user has pasted one.
pub fn hide_keys(message: &str) -> String {
    let is_base64 = |character: char| character.is_ascii_alphanumeric() || matches!(character, '+' | '/');
    let mut shown = String::new();
    let mut rest = message;
    while let Some(start) = rest.find(is_base64) {
        let (before, word) = rest.split_at(start);
        let digits = word.find(|character| !is_base64(character)).unwrap_or(word.len());
        let (word, after) = word.split_at(word.len() - word[digits..].trim_start_matches('=').len());
        shown.extend([before, if has_form_of_key(word) { OMITTED } else { word }]);
        rest = after;
    }
    shown + rest
}

/// Whether a word of base64 encodes 16, 24 or 32 bytes.
fn has_form_of_key(word: &str) -> bool {
    let count = |is_wanted: fn(&u8) -> bool| word.bytes().filter(is_wanted).count();
    match (word.trim_end_matches('=').len(), word.len()) {
        (22, 24) | (43, 44) => true,
        // Without padding, only the mixture of its letters tells a key from a path or a name.
        (32, 32) => {
            count(u8::is_ascii_uppercase) >= 5 && count(u8::is_ascii_lowercase) >= 5 && !word.starts_with('/')
        }
        _ => false,
    }
}

/// Whether any text in the value of this setting may be an encryption key, even a damaged one.
pub fn is_in_kv_keys(name: &str) -> bool {
    name.starts_with("kv_keys")
}

/// The value of the setting `name`, as an error may quote it.
pub fn redacted(name: &str, value: &Json) -> Json {
    redact(value, is_secret(name.as_bytes()) || is_in_kv_keys(name))
}

fn is_secret(name: &[u8]) -> bool {
    let name = name.to_ascii_lowercase();
    NAMES.iter().any(|end| name.ends_with(end.as_bytes()))
}

fn redact(value: &Json, hides_all: bool) -> Json {
    let item = |item: &Item| Item { line: item.line, value: redact(&item.value, hides_all) };
    let entry = |entry: &Entry| Entry {
        key: if hides_all && entry.key.len() >= TOKEN_SHORT { OMITTED.into() } else { entry.key.clone() },
        line: entry.line,
        value: redact(&entry.value, hides_all || is_secret(&entry.key)),
    };
    match value {
        Json::Text(_) | Json::Number(_) if hides_all => Json::Text(OMITTED.into()),
        Json::Text(text) => Json::Text(
            str::from_utf8(text).map_or_else(|_| text.clone(), |text| hide_credentials(text).into_bytes()),
        ),
        Json::List(items) => Json::List(items.iter().map(item).collect()),
        Json::Map(entries) => Json::Map(entries.iter().map(entry).collect()),
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::prelude::{BASE64_STANDARD, Engine as _};
    use proptest::prelude::*;

    #[test]
    fn paths_and_names_of_the_length_of_a_key_stay() {
        for message in
            ["'/opt/Shop/Files/Data/My/App/conf'", "0123456789abcdef0123456789abcdef", "a=b == c", ""]
        {
            assert_eq!(hide_keys(message), message);
        }
    }

    proptest! {
        #[test]
        fn key_is_hidden_and_the_text_around_it_stays(key: [u8; 32], is_short: bool, text in "\\PC{0,20}") {
            let key = BASE64_STANDARD.encode(&key[..if is_short { 16 } else { 32 }]);
            prop_assert_eq!(hide_keys(&format!("{text} '{key}' {text}")), format!("{text} '...' {text}"));
        }
    }
}
