//! Lints member names: a list, range, pattern or address in place of one name, and near misses.
//!
//! Invariant: a name is only suggested, never substituted.

use super::Flaw;
use crate::File;
use std::net::{IpAddr, SocketAddr};
use villein_core::character::{is_blank, plain};
use villein_core::gotext::quote;
use villein_core::text::Text;

/// Names that a remedy writes out for a range such as `web[1-9]`. More would not fit on a screen.
const PROPOSED_NAMES: usize = 32;

/// The names that a person reads in this text: `web1, web2`, `web[1-2]`, `web{1,2}`, `web1:7946`.
pub fn names(text: &str) -> Vec<String> {
    let text: String = text.chars().map(|character| plain(character).unwrap_or(character)).collect();
    if let Some(names) = expanded(&text) {
        return names;
    }
    let parts = text.split(|character| is_blank(character) || ",;|\"'".contains(character));
    let without_port = |name: &str| match name.split_once(':') {
        Some((host, port)) if port.len() > 3 && port.parse::<u16>().is_ok() => host.to_owned(),
        _ => name.to_owned(),
    };
    parts.map(without_port).filter(|name| !name.is_empty()).collect()
}

/// Expands one range or list in the notation of a shell, of pdsh or of Ansible.
fn expanded(text: &str) -> Option<Vec<String>> {
    let (before, rest) = text.split_once(['[', '{'])?;
    let (inside, after) = rest.split_once([']', '}'])?;
    if [before, inside, after].concat().contains(|odd: char| "[]{}|;\"'".contains(odd) || is_blank(odd)) {
        return None;
    }
    let mut names = Vec::new();
    for part in inside.split(',') {
        let (first, last) =
            part.split_once("..").or_else(|| part.split_once(['-', ':'])).unwrap_or((part, part));
        let (from, to): (u32, u32) = (first.parse().ok()?, last.parse().ok()?);
        let width = first.len().min(10);
        names.extend(
            (from..=to).take(PROPOSED_NAMES + 1).map(|number| format!("{before}{number:0width$}{after}")),
        );
        if names.len() > PROPOSED_NAMES {
            return None;
        }
    }
    (names.len() > 1).then_some(names)
}

/// Parses an address that was written in place of a name.
pub fn address(text: &str) -> Option<IpAddr> {
    text.parse().ok().or_else(|| text.parse().ok().map(|addr: SocketAddr| addr.ip()))
}

/// Whether two names differ at most in case, or in a domain that only one of them has.
pub fn is_like(one: &str, other: &str) -> bool {
    let (one, other) = (one.to_lowercase(), other.to_lowercase());
    let has_domain =
        |long: &str, short: &str| long.strip_prefix(short).is_some_and(|rest| rest.starts_with('.'));
    one == other || has_domain(&one, &other) || has_domain(&other, &one)
}

/// Lints an entry of `lease_voters`.
pub(super) fn of_voter(text: &str, file: &File) -> Option<Flaw> {
    const LOOK: &str = "write each voter's node name as 'villein members' shows it";
    let own = file.node_name.as_ref().map_or_default(Text::to_string);
    let meant = names(text);
    if meant.is_empty() {
        return Some(Flaw::new("is empty", LOOK));
    }
    if text == own {
        return None;
    }
    if address(text).is_some() {
        // Some clusters name all their nodes by address.
        return address(&own)
            .is_none()
            .then(|| Flaw::new(format!("'{text}' is an address, not a node name"), LOOK));
    }
    if meant.iter().any(|name| name.contains(['*', '?', '[', '{'])) {
        return Some(Flaw::new(format!("'{text}' is a pattern, not a node name"), LOOK));
    }
    if meant != [text] {
        let reason = format!("{} is read literally, as a single name", quote(text.as_bytes()));
        return Some(Flaw::new(reason, format!("write {}", listed(&meant))));
    }
    let is_mistaken =
        is_like(text, &own) && !file.lease_voters.iter().any(|voter| **voter == *own.as_bytes());
    is_mistaken.then(|| {
        Flaw::new(
            format!("'{text}' differs from this node's name only in case or domain"),
            format!("write {}", listed(&[own])),
        )
    })
}

/// Texts as the elements of a list in JSON.
pub fn listed(texts: &[impl AsRef<str>]) -> String {
    let texts = texts.iter().map(|text| serde_json::to_string(text.as_ref()).expect("texts can be written"));
    texts.collect::<Vec<_>>().join(", ")
}
