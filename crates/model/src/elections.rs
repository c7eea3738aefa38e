//! What agents tell each other about duties without a quorum, beside their adverts (elections.md).

use crate::marker::Marker;
use crate::peer::Offer;
use serde::{Deserialize, Serialize};
use villein_core::catalog::Lists;
use villein_core::election::Role;
use villein_core::text::Text;

/// One election, as one of its hosts sees it. A new field needs a new message.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ElectionView {
    pub offer: Offer,
    pub role: Role,
    /// The other hosts, each with its role unless it is silent.
    pub peers: Vec<(Text, Option<Role>)>,
    /// The hosts that offer the same duty with a quorum.
    pub with_quorum: Vec<Text>,
}

/// Whether any host offers such a duty.
pub fn exist(lists: &Lists) -> bool {
    let mut markers = lists.iter().flat_map(|(_, list)| Marker::all_in(list));
    markers.any(|marker| matches!(marker, Marker::Election { .. }))
}
