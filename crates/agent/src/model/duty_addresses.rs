//! The marker with which a host announces the floating addresses of a duty (leaders.md 6).
//!
//! Invariant: without a valid marker, the addresses of a host are unknown. That is not the same as having none.

use crate::limits::DUTY_ADDRESSES;
use crate::model::floating::AddressGroup;
use std::net::IpAddr;
use villein_core::internal::catalog::{Definition, Instance, List};
use villein_core::member::Tags;
use villein_core::text::Text;

const MARK: &[u8] = b"~addresses:";
const TAG: &[u8] = b"ips";

/// The hosts of a duty that have the same addresses.
#[derive(Debug)]
pub(crate) struct AddressSet {
    /// Sorted. Interfaces, prefix lengths and routes are left out, because they may differ between hosts.
    pub(crate) ips: Vec<IpAddr>,
    pub(crate) hosts: Vec<Text>,
}

pub(crate) fn marker(duty: &[u8], group: &AddressGroup) -> Instance {
    let mut tags = Tags::new();
    tags.insert(TAG.into(), encode(group.addresses.iter().map(|address| address.prefix.ip)).into());
    let definition = Definition::new(b"~", &tags);
    Instance { id: [MARK, duty].concat().into(), definition, address: None, port: 0, state: b'n' }
}

/// The addresses that the owner of a list has for a duty, sorted.
pub(crate) fn announced(list: &List, duty: &[u8]) -> Option<Vec<IpAddr>> {
    let id = Text::from([MARK, duty].concat());
    let at = list.instances().binary_search_by(|entry| entry.id.cmp(&id)).ok()?;
    decode(list.instances()[at].definition.tags().get(TAG)?)
}

fn encode(ips: impl Iterator<Item = IpAddr>) -> String {
    ips.map(|ip| ip.to_string()).collect::<Vec<_>>().join(",")
}

fn decode(value: &[u8]) -> Option<Vec<IpAddr>> {
    let words = str::from_utf8(value).ok()?.split_terminator(',');
    let mut ips: Vec<IpAddr> = words.map(|word| word.parse().ok()).collect::<Option<_>>()?;
    ips.sort_unstable();
    ips.dedup();
    (ips.len() <= DUTY_ADDRESSES).then_some(ips)
}

/// Decodes the value of the tag and encodes it again, for the fuzzer. `None` if it is invalid.
pub fn rewrite(value: &[u8]) -> Option<Vec<u8>> {
    Some(encode(decode(value)?.into_iter()).into_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn missing_marker_is_not_an_empty_one() {
        let list = List::new(vec![marker(b"job", &AddressGroup::default())]).expect("it is valid");
        assert_eq!(announced(&list, b"job"), Some(Vec::new()));
        assert_eq!(announced(&list, b"www"), None);
    }

    proptest! {
        #[test]
        fn addresses_are_read_as_a_set_or_not_at_all(ips in prop::collection::btree_set(any::<IpAddr>(), 0..5)) {
            let value = encode(ips.iter().rev().chain(&ips).copied());
            prop_assert_eq!(decode(value.as_bytes()), Some(Vec::from_iter(ips)));
            prop_assert_eq!(decode((value + ",x").as_bytes()), None);
        }
    }
}
