//! Suggests a correction for an event filter that is invalid or can never match.
//!
//! Filters copied from web pages or typed with other keyboard layouts contain quotes, full-width punctuation or capitals.
//! Invariant: a suggestion is always a valid filter.

use super::{MEMBER_KINDS, Options};
use villein_core::character::{is_blank, plain};
use villein_core::member::MemberEventKind;

/// Length of the beginning that distinguishes the names of member events.
const TELLING: usize = "member-j".len();

/// The valid filter that this text resembles.
pub(super) fn filter(text: &str) -> Option<String> {
    let names_its_kind = |piece: &&str| piece.starts_with("member-") || piece.contains(is_colon);
    let apart: Vec<&str> = pieces(text, |character| is_comma(character) || is_blank(character)).collect();
    // White space may also be part of the name of an event.
    let apart = apart.iter().all(names_its_kind).then(|| list(apart.into_iter())).flatten();
    apart.or_else(|| list(pieces(text, is_comma)))
}

/// The options that a handler begins with, if they are written as in JSON or YAML: `{timeout: 30s}`.
pub(super) fn options(handler: &str) -> Option<String> {
    let (inside, _) = handler.strip_prefix('{')?.split_once('}')?;
    let option = |text: &str| {
        let (name, value) = text.split_once([':', '='])?;
        Some(format!("{}={}", bare(name), bare(value)))
    };
    let options = pieces(inside, is_comma).map(option).collect::<Option<Vec<_>>>()?.join(",");
    Options::parse(options.as_bytes()).ok().map(|_| format!("{{{options}}}"))
}

fn list<'a>(pieces: impl Iterator<Item = &'a str>) -> Option<String> {
    let words: Vec<String> = pieces.map(word).collect::<Option<_>>()?;
    (!words.is_empty()).then(|| words.join(","))
}

fn pieces(text: &str, is_end: impl Fn(char) -> bool) -> impl Iterator<Item = &str> {
    text.split(is_end).map(bare).filter(|piece| !piece.is_empty())
}

/// Removes white space and quotes around a text.
fn bare(text: &str) -> &str {
    text.trim_matches(|character| is_blank(character) || matches!(meant(character), '"' | '\'' | '`'))
}

fn word(text: &str) -> Option<String> {
    let (kind, name) = text.split_once(is_colon).unwrap_or((text, ""));
    let kind: String = bare(kind).chars().map(meant).collect();
    let kind = kind.to_lowercase().replace('_', "-");
    // Only `*` itself keeps its asterisk, because a kind without a name already matches every name.
    let (kind, name) = (if kind == "*" { "*" } else { kind.trim_end_matches(['*', '-']) }, bare(name));
    match (kind, name) {
        ("*", "") => Some("*".to_owned()),
        ("user" | "users" | "event" | "events", "" | "*") => Some("user".to_owned()),
        ("query" | "queries", "" | "*") => Some("query".to_owned()),
        ("user" | "event", name) => Some(format!("user:{name}")),
        ("query", name) => Some(format!("query:{name}")),
        ("member" | "members", "" | "*") => Some(MEMBER_KINDS.map(MemberEventKind::name).join(",")),
        ("problem" | "problems" | "alert" | "alerts", _) => Some(villein_model::alerts::EVENT.to_owned()),
        (kind, _) if kind.starts_with("service") => Some(villein_model::service::changes::EVENT.to_owned()),
        (kind, "") => {
            let start = kind.get(..TELLING)?;
            MEMBER_KINDS
                .iter()
                .map(|kind| kind.name())
                .find(|name| name.starts_with(start))
                .map(str::to_owned)
        }
        _ => None,
    }
}

fn meant(character: char) -> char {
    plain(character).unwrap_or(character)
}

fn is_comma(character: char) -> bool {
    matches!(meant(character), ',' | ';' | '|')
}

fn is_colon(character: char) -> bool {
    meant(character) == ':'
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::handler::EventFilter;

    #[test]
    fn what_was_meant_is_a_filter() {
        for (text, expected) in [
            ("User:deploy", "user:deploy"),
            ("User:Deploy", "user:Deploy"),
            ("user，query", "user,query"),
            ("“user:deploy", "user:deploy"),
            ("user：deploy", "user:deploy"),
            ("ｕｓｅｒ", "user"),
            ("member–join", "member-join"),
            ("Member_Joined", "member-join"),
            ("member-*", "member-join,member-leave,member-failed,member-update,member-reap"),
            ("user:*", "user"),
            ("event:deploy", "user:deploy"),
            ("user:a user:b;query:c", "user:a,user:b,query:c"),
            ("user:new user", "user:new user"),
            ("user: deploy", "user:deploy"),
            (",user,", "user"),
            ("member-", "member-join,member-leave,member-failed,member-update,member-reap"),
        ] {
            assert_eq!(filter(text).as_deref(), Some(expected), "{text}");
            assert!(EventFilter::parse(expected.as_bytes()).is_some(), "{expected}");
        }
        for text in ["", ",", "bogus", "x.sh --opt", "member-x", "bogus:user", "é", "user:東京、大阪"] {
            assert_eq!(filter(text), None, "{text}");
        }
    }
}
