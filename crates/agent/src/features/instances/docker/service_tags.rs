//! Registrator's `SERVICE_TAGS`, which is a list, as the tags of an instance, which are a map.
//!
//! Invariant: no tag is lost. Templates find the first value of a name under that name. The other values are stored whole,
//! in the form that the Consul API lists as it was written.

use villein_core::member::Tags;
use villein_core::text::Text;
use villein_model::service::consul_check::ESCAPED_TAG;
use villein_model::tags::is_reserved;

pub(super) fn parse(list: &str) -> Tags {
    let mut tags = Tags::default();
    for tag in split(list).iter().map(|tag| tag.trim()).filter(|tag| !tag.is_empty()) {
        let (name, value) = tag.split_once('=').unwrap_or((tag, ""));
        let is_taken = tags.get(name.as_bytes()).is_some_and(|known| *known != *value);

        if is_taken || name == "port" || is_reserved(name.as_bytes()) {
            tags.insert(format!("{ESCAPED_TAG}{tag}").into(), Text::default());
        } else {
            tags.insert(name.into(), value.into());
        }
    }
    tags
}

/// Splits at each comma that does not follow a backslash. Other backslashes are ordinary characters.
fn split(list: &str) -> Vec<String> {
    let mut tags = Vec::new();
    let mut tag = String::new();
    for character in list.chars() {
        match character {
            ',' if tag.ends_with('\\') => {
                tag.pop();
                tag.push(',');
            }
            ',' => tags.push(std::mem::take(&mut tag)),
            other => tag.push(other),
        }
    }
    tags.push(tag);
    tags
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use std::collections::BTreeSet;

    fn shown(list: &str) -> Vec<String> {
        let pair = |(name, value): (&Text, &Text)| {
            if value.is_empty() { name.to_string() } else { format!("{name}={value}") }
        };
        parse(list).iter().map(pair).collect()
    }

    #[test]
    fn service_tags_with_escapes_and_repeated_names_are_all_kept() {
        for (list, expected) in [
            (r"entry=web\,secure, blue,,", "blue entry=web,secure"),
            (r"rule=a\.b,tail\", r"rule=a\.b tail\"),
            ("route=/a,route=/b,route=/a,route", "consul.tag.route consul.tag.route=/b route=/a"),
            ("port=80,villein_out", "consul.tag.port=80 consul.tag.villein_out"),
        ] {
            assert_eq!(shown(list).join(" "), expected, "{list}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn service_tags_of_any_list_read_back(sent in prop::collection::vec(r"(port|[aé,]{1,2})(=[a,=\\]{0,2}[a,])?", 0..8)) {
            let written: Vec<String> = sent.iter().map(|tag| tag.replace(',', r"\,")).collect();
            let read: BTreeSet<String> = shown(&written.join(",")).iter().map(|tag| tag.replace(ESCAPED_TAG, "")).collect();
            prop_assert_eq!(read, BTreeSet::from_iter(sent));
        }
    }
}
