//! How the tags of an instance, which are a map, hold Consul's list of tags, its metadata and its IDs.
//!
//! Invariant: a registration reads back as it was sent, except for the order of its tags.

use serde::de::DeserializeOwned;
use std::borrow::Cow;
use std::collections::BTreeMap;
use villein_core::member::Tags;
use villein_core::text::Text;
use villein_model::service::consul_check::{CHECK_ID_TAG, ESCAPED_TAG, ID_TAG, PRIVATE_TAG};
use villein_model::service::endpoint::Endpoint;
use villein_model::tags::is_reserved;

const META: &str = "meta.";

/// Tags that hold the JSON of keys which are only echoed.
pub(super) const ADDRESSES: &str = "consul.addresses";
pub(super) const WEIGHTS: &str = "consul.weights";
pub(super) const TAG_OVERRIDE: &str = "consul.tag_override";

pub(super) fn echoed<T: DeserializeOwned + Default>(endpoint: &Endpoint, tag: &str) -> T {
    let json = endpoint.service.tags.get(tag.as_bytes());
    json.and_then(|json| serde_json::from_slice(json).ok()).unwrap_or_default()
}

/// The ID by which clients know an instance.
pub(super) fn id(endpoint: &Endpoint) -> Cow<'_, str> {
    endpoint
        .service
        .tags
        .get(ID_TAG.as_bytes())
        .map_or(Cow::Borrowed(&*endpoint.id), |id| String::from_utf8_lossy(id))
}

pub(super) fn check_id(endpoint: &Endpoint) -> String {
    endpoint
        .service
        .tags
        .get(CHECK_ID_TAG.as_bytes())
        .map_or_else(|| format!("service:{}", id(endpoint)), Text::to_string)
}

/// Consul's tags: `NAME=VALUE`, or `NAME` if the value is empty.
pub(super) fn list(tags: &Tags) -> Vec<String> {
    let shown = |(name, value): (&Text, &Text)| match name.strip_prefix(ESCAPED_TAG.as_bytes()) {
        Some(tag) => Some(String::from_utf8_lossy(tag).into_owned()),
        None if is_special(name) => None,
        None => Some(if value.is_empty() { name.to_string() } else { format!("{name}={value}") }),
    };
    tags.iter().filter_map(shown).collect()
}

fn is_special(name: &[u8]) -> bool {
    [META, PRIVATE_TAG].iter().any(|prefix| name.starts_with(prefix.as_bytes()))
}

pub(super) fn meta(tags: &Tags) -> BTreeMap<String, String> {
    let pair = |(name, value): (&Text, &Text)| {
        Some((name.to_string().strip_prefix(META)?.to_owned(), value.to_string()))
    };
    tags.iter().filter(|(name, _)| name.starts_with(META.as_bytes())).filter_map(pair).collect()
}

/// The inverse of [`list`] and [`meta`].
pub(super) fn join(list: &[String], meta: &BTreeMap<String, String>) -> Tags {
    let mut tags: Tags =
        meta.iter().map(|(name, value)| (format!("{META}{name}").into(), value.as_str().into())).collect();
    // A bare name must find its place free.
    let (bare, pairs): (Vec<_>, Vec<_>) = list.iter().partition(|tag| !tag.contains('='));
    for tag in bare.into_iter().chain(pairs) {
        if is_special(tag.as_bytes()) || tag == "port" || is_reserved(tag.as_bytes()) {
            tags.insert(format!("{ESCAPED_TAG}{tag}").into(), Text::default());
            continue;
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
    tags
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeSet;
    use villein_model::service::endpoint::{is_id, native_id};

    proptest! {
        #[test]
        fn a_registration_reads_back_as_it_was_sent(
            sent in prop::collection::vec("(port|villein_out|meta[.]|consul[.]tag[.])?[ab=]{0,4}", 0..8),
            metadata in prop::collection::btree_map("[ab]{1,2}", "[ab=]{0,2}", 0..3),
        ) {
            let metadata = BTreeMap::from_iter(metadata);
            let tags = join(&sent, &metadata);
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
