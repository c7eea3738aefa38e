//! The problems of encrypted prefixes on this host.

use std::collections::BTreeMap;

use crate::cx::Cx;
use crate::cx::announced_prefixes::{AnnouncedPrefixes, MissingPrefix};
use crate::limits::UNVERIFIED_KEYS;
use crate::view::View;
use villein_core::text::Text;
use villein_model::encryption::Fault;
use villein_model::problem::{Age, Code, Problem};
use villein_model::remedy::{self, argument};
use villein_model::text::escape;

pub(super) fn problems(view: View<'_>, cx: &Cx<'_>) -> Vec<Problem> {
    let mut by_key: BTreeMap<&Text, Problem> = BTreeMap::new();
    for (key, fault) in view.features.store.report().unverified {
        by_key.insert(key, unreadable(key, fault, "its clients get an error"));
    }
    for (found, path, file) in view.features.files.report().unverified() {
        let effect = if file.is_held_as_unverified() { "is not updated" } else { "ignores this change" };
        by_key.insert(&found.key, unreadable(&found.key, &found.fault, &format!("{path} {effect}")));
    }

    // Without a key, the setting has no effect on this host.
    let prefixes = cx.settings.dynamic.encrypted_prefixes.0.iter();
    let converting =
        prefixes.filter(|prefix| prefix.accepts_plain && !prefix.keys.is_empty()).map(|prefix| {
            let what = "accepts plain values, which any member can read and forge";
            Problem::new(
                Code::PlainValuesAccepted,
                what,
                remedy::unfinished_conversion(argument(&prefix.name)),
            )
            .of(format!("prefix {}", escape::line(&prefix.name)))
        });
    let missing =
        AnnouncedPrefixes::missing(cx).take(UNVERIFIED_KEYS).map(|missing| missing_prefix(&missing));
    by_key.into_values().take(UNVERIFIED_KEYS).chain(converting).chain(missing).collect()
}

fn missing_prefix(missing: &MissingPrefix<'_>) -> Problem {
    let what = "is not in encrypted_prefixes, so a write in plain text was refused";
    Problem::new(Code::EncryptedPrefixMissing, what, remedy::missing_prefix())
        .of(format!("prefix {}", escape::line(missing.prefix)))
        .because(&format!("{} encrypts it", escape::line(missing.announcer)))
        .aged(Age::Ago(missing.age.as_secs()))
}

fn unreadable(key: &Text, fault: &Fault, effect: &str) -> Problem {
    let remedy = match fault {
        Fault::NoKey => remedy::missing_value_key(),
        Fault::UnknownKey(_) => remedy::unknown_value_key(argument(key)),
        Fault::Plain => remedy::plain_value(argument(key)),
        _ => remedy::unverified_value(argument(key)),
    };
    Problem::new(Code::ValueUnverified, &format!("cannot be used, so {effect}"), remedy)
        .of(format!("key {}", escape::line(key)))
        .because(&fault.to_string())
}
