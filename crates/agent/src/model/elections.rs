//! What agents tell each other about duties without a quorum, beside their adverts (elections.md).

use crate::model::peer::Offer;
use serde::{Deserialize, Serialize};
use villein_core::internal::catalog::{Definition, Instance, List, Lists};
use villein_core::internal::election::Role;
use villein_core::limits::LEASE_NAME;
use villein_core::member::Tags;
use villein_core::text::Text;

const MARK: &[u8] = b"~duty:";

/// One election, as one of its hosts sees it. A new field needs a new message.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ElectionView {
    pub(crate) offer: Offer,
    pub(crate) role: Role,
    /// The other hosts, each with its role unless it is silent.
    pub(crate) peers: Vec<(Text, Option<Role>)>,
    /// The hosts that offer the same duty with a quorum.
    pub(crate) with_quorum: Vec<Text>,
}

/// The entry in a host's list which says that it offers this duty. It is no valid instance, so all consumers skip it.
pub(crate) fn marker(duty: &Text) -> Instance {
    let definition = Definition::new(MARK, &Tags::new());
    Instance { id: [MARK, duty].concat().into(), definition, address: None, port: 0, state: b'n' }
}

/// The duties that have a marker in this list.
pub(crate) fn offered(list: &List) -> impl Iterator<Item = &[u8]> {
    let first = list.instances().partition_point(|entry| *entry.id < *MARK);
    let names = list.instances()[first..].iter().map_while(|entry| entry.id.strip_prefix(MARK));
    names.filter(|name| name.len() <= LEASE_NAME)
}

/// Whether any host offers such a duty.
pub(crate) fn exist(lists: &Lists) -> bool {
    lists.iter().any(|(_, list)| offered(list).next().is_some())
}
