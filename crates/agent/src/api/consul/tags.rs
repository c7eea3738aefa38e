//! How the tags of an instance, which are a map, hold Consul's list of tags, its metadata and its IDs.
//!
//! Invariant: a registration reads back as it was sent, except for the order of its tags.

use crate::limits::INSTANCE_ID;
use crate::model::service::endpoint::{Endpoint, WARNING_TAG, is_id};
use crate::model::tags::is_reserved;
use std::borrow::Cow;
use std::collections::BTreeMap;
use villein_core::member::Tags;
use villein_core::text::Text;

const META: &str = "meta.";

/// Tags that begin with this are not shown.
const PRIVATE: &str = "consul.";
/// The ID that the client has chosen, if an instance cannot have it.
pub(super) const ID: &str = "consul.id";
/// The ID of the check, if it is not the default.
pub(super) const CHECK_ID: &str = "consul.check";

/// The ID of the instance that a client calls by this one. IDs appear in generated files, so few characters are allowed.
pub(super) fn native_id(id: &str) -> String {
    if is_id(id.as_bytes()) {
        return id.to_owned();
    }
    let plain = id
        .chars()
        .take(INSTANCE_ID - 9)
        .map(|char| if char.is_ascii_alphanumeric() || char == '-' { char } else { '_' });
    format!("{}-{:08x}", plain.collect::<String>(), crc32fast::hash(id.as_bytes()))
}

/// The ID by which clients know an instance.
pub(super) fn id(endpoint: &Endpoint) -> Cow<'_, str> {
    endpoint
        .service
        .tags
        .get(ID.as_bytes())
        .map_or(Cow::Borrowed(&*endpoint.id), |id| String::from_utf8_lossy(id))
}

pub(super) fn check_id(endpoint: &Endpoint) -> String {
    endpoint
        .service
        .tags
        .get(CHECK_ID.as_bytes())
        .map_or_else(|| format!("service:{}", id(endpoint)), Text::to_string)
}

pub(super) fn has_warning(endpoint: &Endpoint) -> bool {
    endpoint.service.tags.contains_key(WARNING_TAG.as_bytes())
}

/// Consul's tags: `NAME=VALUE`, or `NAME` if the value is empty.
pub(super) fn list(tags: &Tags) -> Vec<String> {
    let shown = tags.iter().filter(|(name, _)| !is_special(name));
    shown
        .map(|(name, value)| if value.is_empty() { name.to_string() } else { format!("{name}={value}") })
        .collect()
}

fn is_special(name: &[u8]) -> bool {
    [META, PRIVATE].iter().any(|prefix| name.starts_with(prefix.as_bytes()))
}

pub(super) fn meta(tags: &Tags) -> BTreeMap<String, String> {
    let pair = |(name, value): (&Text, &Text)| {
        Some((name.to_string().strip_prefix(META)?.to_owned(), value.to_string()))
    };
    tags.iter().filter(|(name, _)| name.starts_with(META.as_bytes())).filter_map(pair).collect()
}

/// The inverse of [`list`] and [`meta`]. `Err` names a tag that cannot be kept.
pub(super) fn join(list: &[String], meta: &BTreeMap<String, String>) -> Result<Tags, String> {
    let mut tags: Tags =
        meta.iter().map(|(name, value)| (format!("{META}{name}").into(), value.as_str().into())).collect();
    // A bare name must find its place free.
    let (bare, pairs): (Vec<_>, Vec<_>) = list.iter().partition(|tag| !tag.contains('='));
    for tag in bare.into_iter().chain(pairs) {
        if is_special(tag.as_bytes()) {
            return Err(format!(
                "the tag '{tag}' begins with '{META}' or '{PRIVATE}', which are reserved: rename it"
            ));
        }
        let is_free = |name: &str, value: &str| {
            name != "port"
                && !is_reserved(name.as_bytes())
                && tags.get(name.as_bytes()).is_none_or(|known| *known == *value)
        };
        let pair = tag.split_once('=').filter(|(name, value)| !value.is_empty() && is_free(name, value));
        let (name, value) = pair.unwrap_or((tag, ""));
        tags.insert(name.into(), value.into());
    }
    Ok(tags)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    proptest! {
        #[test]
        fn a_registration_reads_back_as_it_was_sent(
            sent in prop::collection::vec("(port=|villein_out=)?[ab=]{0,4}", 0..8),
            metadata in prop::collection::btree_map("[ab]{1,2}", "[ab=]{0,2}", 0..3),
        ) {
            let tags = join(&sent, &metadata).expect("none is reserved");
            prop_assert_eq!(list(&tags).len(), BTreeSet::from_iter(&sent).len());
            prop_assert_eq!(BTreeSet::from_iter(list(&tags)), BTreeSet::from_iter(sent));
            prop_assert_eq!(meta(&tags), metadata);
        }

        #[test]
        fn any_service_id_maps_to_a_distinct_valid_id(one in "\\PC{1,200}", other in "[a/:._]{1,4}", third in "[a/:._]{1,4}") {
            prop_assert!(is_id(native_id(&one).as_bytes()));
            prop_assert_eq!(native_id(&other) == native_id(&third), other == third);
        }
    }
}
