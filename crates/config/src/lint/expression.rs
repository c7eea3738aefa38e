//! Lints regular expressions that are really shell globs or lists.
//!
//! Most of them are valid but match something else. Invariant: a text that uses regular expression syntax beyond `|` and
//! `[...]` is taken as intended.

use super::{Flaw, name};

/// Expression that matches only an empty or missing value, and cannot come from a variable that is not set.
pub const NOTHING: &str = "()";

/// The expression for a pattern of a shell, such as `web*`.
pub fn glob(text: &str) -> Option<String> {
    let is_of_glob = |character: char| character.is_alphanumeric() || "-_.*?|[]/:".contains(character);
    if !text.chars().all(is_of_glob) || text.contains(".*") || text.contains("]*") {
        return None;
    }
    // A star at the beginning does what it looks like, as with Serf. In `lb0*1` it may well repeat the zero.
    let is_wildcard = |(at, _): (usize, &str)| at > 0 && (!text[..at].ends_with('0') || at + 1 == text.len());
    let is_glob = text.match_indices('*').any(is_wildcard) || text.contains("??");
    is_glob.then(|| of_glob(text))
}

/// Translates a text that is known to be a pattern of a shell.
pub fn of_glob(text: &str) -> String {
    text.replace('.', "\\.").replace('?', ".").replace('*', ".*")
}

/// The expression for a pattern, a list or a range of names.
pub fn meant(text: &str) -> Option<String> {
    if let Some(inner) =
        text.strip_prefix('/').and_then(|rest| rest.strip_suffix('/')).filter(|inner| !inner.is_empty())
    {
        return Some(glob(inner).unwrap_or_else(|| inner.to_owned()));
    }
    let is_range = text.contains('[') && text.contains(':') || text.contains('{') && text.contains("..");
    let is_list = text.contains([',', ';', ' ']) && !text.contains(['[', '{']);
    if text.contains(['\\', '(', ')', '+', '^', '$']) || !(is_range || is_list) {
        return glob(text);
    }
    let names: Vec<String> = name::names(text).into_iter().map(|name| glob(&name).unwrap_or(name)).collect();
    Some(names.join("|")).filter(|meant| meant != text && !meant.is_empty() && !meant.contains(['[', '{']))
}

/// The flaw of a text for which this expression was meant.
pub(super) fn warning(text: &str, meant: &str) -> Flaw {
    Flaw::new(format!("'{text}' is read as a regular expression"), format!("write {meant}"))
}
