//! Suggests members for an unknown name: a different case, a domain, an address, a list or a pattern.
//!
//! Invariant: members are only proposed. No command acts on them.

use villein_client::warn;
use villein_config::lint::{expression, name};
use villein_core::expression::{Allowance, Extent};
use villein_core::gotext::quote;
use villein_core::member::WireAddr;
use villein_model::limits::PROBLEM_NAMES;
use villein_rpc::response::Member;
use villein_rpc::{Client, Text};

/// Warning for an unknown member name.
pub(super) fn unknown_member(members: &[Member], name: &[u8]) -> Option<String> {
    if members.iter().any(|member| *member.name == *name) {
        return None;
    }
    let proposal = proposal(members, name).map_or_default(|text| format!(" {text}"));
    Some(format!("This agent knows no member named {}.{proposal}", quote(name)))
}

/// Prints a suggestion for each unknown name that resembles a member's.
pub(super) fn propose(client: &mut Client, names: &[Text]) {
    // The command has its result already, and reports its own errors.
    let members = client.members().unwrap_or_default();
    let resembled = names.iter().filter(|name| proposal(&members, name).is_some());
    resembled.filter_map(|name| unknown_member(&members, name)).for_each(|text| warn(&text));
}

/// Question that names the members which this text resembles.
pub(super) fn proposal(members: &[Member], typed: &[u8]) -> Option<String> {
    let typed = String::from_utf8_lossy(typed);
    let parts = name::names(&typed);
    let addresses: Vec<_> = parts.iter().filter_map(|part| name::address(part)).collect();
    let pattern = if typed.contains(".*") { typed.to_string() } else { expression::of_glob(&typed) };
    let pattern = Allowance::new(1, pattern.len())?.compile(pattern.as_bytes(), Extent::Whole).ok();
    let is_meant = |member: &&Member| {
        parts.iter().any(|part| name::is_like(&bare(part), &bare(&member.name.to_string())))
            || WireAddr::from_bytes(&member.addr)
                .is_some_and(|addr| addresses.contains(&addr.ip().to_canonical()))
            || pattern.as_ref().is_some_and(|pattern| pattern.is_match(&member.name))
    };
    let mut meant: Vec<String> = members.iter().filter(is_meant).map(|member| quote(&member.name)).collect();
    meant.sort();
    let more = if meant.len() > PROBLEM_NAMES { " and others" } else { "" };
    meant.truncate(PROBLEM_NAMES);
    Some(match &meant[..] {
        [] => return None,
        [one] => format!("Did you mean {one}?"),
        several => format!("Did you mean {}{more}? Pass each name separately.", several.join(", ")),
    })
}

/// A name without what people write in several ways: hyphens, underscores, and zeros before a number. A name with
/// another letter or digit is that of another host.
fn bare(name: &str) -> String {
    let mut bare = String::new();
    for character in name.chars().filter(|character| !"-_".contains(*character)) {
        if character != '0' || bare.ends_with(char::is_numeric) {
            bare.push(character);
        }
    }
    bare
}
