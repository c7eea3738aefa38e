//! The markers with which hosts keep track of the standbys of duties (leaders.md 4).
//!
//! A marker is an entry in a host's list that is no valid instance, so all consumers of all releases skip it.

use villein_core::internal::catalog::{Definition, Instance, List};
use villein_core::member::Tags;

const OFFER: &[u8] = b"~offer:";
const LOSS: &[u8] = b"~lost:";
const REMOVAL: &[u8] = b"~removed:";

/// Says that the list's owner offers this duty with a quorum.
pub(crate) fn offer_marker(duty: &[u8]) -> Instance {
    marker(OFFER, duty)
}

/// Says that a duty of the list's owner has lost this host.
pub(crate) fn loss_marker(duty: &[u8], host: &[u8]) -> Instance {
    marker(&loss_prefix(duty), host)
}

/// Says that an operator has removed this host.
pub(crate) fn removal_marker(host: &[u8]) -> Instance {
    marker(REMOVAL, host)
}

/// The duties that the list's owner offers with a quorum.
pub(crate) fn offered_with_quorum(list: &List) -> impl Iterator<Item = &[u8]> {
    names(list, OFFER)
}

/// The hosts that this duty has lost.
pub(crate) fn lost<'a>(list: &'a List, duty: &[u8]) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    names(list, &loss_prefix(duty))
}

/// The hosts that an operator has removed.
pub(crate) fn removed(list: &List) -> impl Iterator<Item = &[u8]> {
    names(list, REMOVAL)
}

/// The length keeps the two names apart, because both may contain colons.
fn loss_prefix(duty: &[u8]) -> Vec<u8> {
    [LOSS, format!("{}:", duty.len()).as_bytes(), duty, b":"].concat()
}

fn marker(prefix: &[u8], name: &[u8]) -> Instance {
    let definition = Definition::new(b"~", &Tags::new());
    Instance { id: [prefix, name].concat().into(), definition, address: None, port: 0, state: b'n' }
}

/// The rest of each ID that has this prefix.
fn names<'a>(list: &'a List, prefix: &[u8]) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    let first = list.instances().partition_point(|entry| *entry.id < *prefix);
    let entries = &list.instances()[first..];
    let count = entries.partition_point(|entry| entry.id.starts_with(prefix));
    let skipped = prefix.len();
    entries[..count].iter().map(move |entry| &entry.id[skipped..])
}
