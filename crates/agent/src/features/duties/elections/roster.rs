//! Which hosts offer which duties without a quorum, by the markers in the catalog (elections.md 1).

use crate::limits::ELECTION_HOSTS;
use crate::model::elections::offered;
use villein_core::internal::catalog::Lists;
use villein_core::text::Text;
use villein_sorted::internal::{SortedMap, SortedSet};

/// The hosts of each duty. None is empty.
#[derive(Clone, Debug, Default)]
pub(in crate::features::duties) struct Roster(SortedMap<Text, SortedSet<Text>>);

impl Roster {
    /// Whether this host has a marker, or had one.
    pub(in crate::features::duties) fn concerns(&self, host: &Text, lists: &Lists) -> bool {
        lists.get(host).is_some_and(|list| offered(list).next().is_some())
            || self.0.values().any(|hosts| hosts.contains(host))
    }

    pub(in crate::features::duties) fn follow(&mut self, host: &Text, lists: &Lists) {
        self.0.retain(|_, hosts| {
            hosts.remove(host);
            !hosts.is_empty()
        });
        for duty in lists.get(host).into_iter().flat_map(|list| offered(list)) {
            self.0.entry(duty.into()).or_default().insert(host.clone());
        }
    }

    pub(super) fn duties(&self) -> impl Iterator<Item = &Text> {
        self.0.keys()
    }

    /// The hosts that take part: the first ones by name, so that all agree on them.
    pub(super) fn hosts<'a>(&'a self, duty: &Text) -> impl Iterator<Item = &'a Text> + use<'a> {
        self.0.get(duty).into_iter().flatten().take(ELECTION_HOSTS)
    }

    /// Whether the election is full without this host.
    pub(super) fn excludes(&self, duty: &Text, host: &[u8]) -> bool {
        self.hosts(duty).nth(ELECTION_HOSTS - 1).is_some_and(|last| **last < *host)
    }
}
