//! The lists of all hosts, with their stamps.
//!
//! Readers see a list that is [withheld](super::returns) with no instance in service. Replication uses it as it was published.
//!
//! Invariant: the total stays below twice [`Lists::LIMIT`]. Owners keep to the limit itself, so the reserve is for hosts that
//! add instances at the same time, and for clusters that merge.

use super::list::{Hash, List, Pool, Size};
use super::message::Stamp;
use super::peers::Role;
use crate::limits::{CLUSTER_INSTANCE_BYTES, CLUSTER_INSTANCES, VERIFIED_MEMBERS};
use crate::text::Text;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use xxhash_rust::xxh64::xxh64;

/// The instances of all hosts.
#[derive(Debug, Default)]
pub struct Lists {
    entries: BTreeMap<Text, Entry>,
    withheld: BTreeSet<Text>,
    /// Owners for whose lists there was no room.
    dropped: BTreeSet<Text>,
    /// The combined fingerprints of all entries.
    sum: u64,
    pool: Pool,
    total: Size,
    changes: u64,
    /// Owners whose instances have changed since they were last taken.
    pub(super) changed: BTreeSet<Text>,
    pub(super) restamped: BTreeSet<Text>,
}

#[derive(Clone, Debug)]
struct Entry {
    stamp: Stamp,
    /// `None` if there was no room. The stamp stays, so that the list is not fetched again and again.
    list: Option<Arc<List>>,
    /// What readers see instead, while the list is withheld and has healthy instances.
    substitute: Option<Arc<List>>,
    is_compared: bool,
}

impl Entry {
    fn shown(&self) -> Option<&Arc<List>> {
        self.substitute.as_ref().or(self.list.as_ref())
    }

    /// What it adds to a digest.
    fn fingerprint(&self, owner: &[u8]) -> u64 {
        if self.is_compared { xxh64(&self.stamp.hash, xxh64(owner, self.stamp.version)) } else { 0 }
    }
}

impl Lists {
    /// What all hosts together may announce.
    pub const LIMIT: Size = Size { instances: CLUSTER_INSTANCES, bytes: CLUSTER_INSTANCE_BYTES };

    /// The list of a host.
    pub fn get(&self, owner: &[u8]) -> Option<&Arc<List>> {
        self.entries.get(owner)?.shown()
    }

    /// The version of a host's list; 0 if it has none. A substitute has the lowest version, so that a stored copy of it
    /// never outranks the real list.
    pub fn version(&self, owner: &[u8]) -> u64 {
        self.entries
            .get(owner)
            .map_or(0, |entry| if entry.substitute.is_some() { 1 } else { entry.stamp.version })
    }

    /// Whether a host has healthy instances that it has yet to confirm.
    pub fn is_unconfirmed(&self, owner: &[u8]) -> bool {
        self.entries.get(owner).is_some_and(|entry| entry.substitute.is_some())
    }

    /// The lists that have instances, sorted by owner.
    pub fn iter(&self) -> impl Iterator<Item = (&Text, &Arc<List>)> {
        let all = self.entries.iter().filter_map(|(owner, entry)| Some((owner, entry.shown()?)));
        all.filter(|(_, list)| !list.instances().is_empty())
    }

    /// The hosts whose lists are withheld, including those whose lists are not known yet.
    pub fn withheld(&self) -> impl Iterator<Item = &Text> {
        self.withheld.iter()
    }

    /// The hosts that have published an empty list.
    pub fn emptied(&self) -> impl Iterator<Item = &Text> {
        let is_empty = |entry: &Entry| entry.list.as_ref().is_some_and(|list| list.instances().is_empty());
        self.entries.iter().filter(move |(_, entry)| is_empty(entry)).map(|(owner, _)| owner)
    }

    /// The hosts for whose lists there was no room.
    pub fn dropped(&self) -> impl Iterator<Item = &Text> {
        self.dropped.iter()
    }

    /// Size of all lists together.
    pub fn total(&self) -> Size {
        self.total
    }

    /// A number that grows whenever any instance changes.
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// The list of a host as that host has published it.
    pub(super) fn published(&self, owner: &[u8]) -> Option<&Arc<List>> {
        self.entries.get(owner)?.list.as_ref()
    }

    /// Whether this host is one of the [withheld](Lists::withheld) ones.
    pub fn is_withheld(&self, owner: &Text) -> bool {
        self.withheld.contains(owner)
    }

    /// Withholds the list of this owner, including one that arrives later.
    pub(super) fn withhold(&mut self, owner: &Text) {
        if self.withheld.insert(owner.clone()) {
            self.set(owner, self.entries.get(owner).cloned());
        }
    }

    pub(super) fn release(&mut self, owner: &Text) {
        if self.withheld.remove(owner) {
            self.set(owner, self.entries.get(owner).cloned());
        }
    }

    pub(super) fn stamp(&self, owner: &[u8]) -> Stamp {
        self.entries.get(owner).map_or_default(|entry| entry.stamp)
    }

    pub(super) fn stamps(&self) -> impl Iterator<Item = (&Text, Stamp)> {
        self.entries
            .iter()
            .filter(|(_, entry)| entry.list.is_some())
            .map(|(owner, entry)| (owner, entry.stamp))
    }

    /// Replaces the list of a host. There is always room for the agent's own.
    pub(super) fn put(&mut self, owner: &Text, version: u64, mut list: List, place: Place) {
        let stamp = Stamp { version, hash: list.hash() };
        let others = self.total - self.get(owner).map_or_default(|old| old.size());
        let has_room = place == Place::Own || (others + list.size()).fits(Lists::LIMIT + Lists::LIMIT);
        let list = match self.published(owner) {
            Some(old) if old.hash() == stamp.hash => Some(old.clone()),
            _ if has_room => {
                self.pool.share(&mut list);
                Some(Arc::new(list))
            }
            _ => None,
        };
        self.set(owner, Some(Entry { stamp, list, substitute: None, is_compared: place != Place::Failed }));
    }

    fn set(&mut self, owner: &Text, mut entry: Option<Entry>) {
        self.restamped.insert(owner.clone());
        if let Some(entry) = &mut entry {
            let withheld = entry.list.as_ref().filter(|_| self.is_withheld(owner));
            entry.substitute = withheld.and_then(|list| list.out_of_service()).map(Arc::new);
            self.sum ^= entry.fingerprint(owner);
        }
        if entry.as_ref().is_some_and(|entry| entry.list.is_none()) {
            self.dropped.insert(owner.clone());
        } else {
            self.dropped.remove(owner);
        }

        let new = entry.as_ref().and_then(|entry| entry.shown().cloned());
        let old = match entry {
            Some(entry) => self.entries.insert(owner.clone(), entry),
            None => self.entries.remove(owner),
        };
        self.sum ^= old.as_ref().map_or(0, |old| old.fingerprint(owner));

        let [old, new] = [old.and_then(|old| old.shown().cloned()), new]
            .map(|list| list.filter(|list| list.size().instances > 0));
        let size = |list: &Option<Arc<List>>| list.as_ref().map_or_default(|list| list.size());
        self.total = self.total - size(&old) + size(&new);
        if old.map(|list| list.hash()) != new.map(|list| list.hash()) {
            self.changes += 1;
            self.changed.insert(owner.clone());
        }
    }

    /// Follows the role of another host. The list of a host that is no longer a member is forgotten.
    pub(super) fn follow(&mut self, owner: &Text, role: Option<Role>) {
        let Some(entry) = self.entries.get_mut(owner) else { return };
        match role {
            None | Some(Role::Left) => self.set(owner, None),
            Some(role) => {
                self.sum ^= entry.fingerprint(owner);
                entry.is_compared = role.is_compared();
                self.sum ^= entry.fingerprint(owner);
            }
        }
    }

    /// Forgets the stamps of dropped lists once there is room, so that the next comparison fetches them.
    pub(super) fn retry_dropped(&mut self) {
        if self.total.fits(Lists::LIMIT) {
            while let Some(owner) = self.dropped.pop_first() {
                self.set(&owner, None);
            }
        }
    }

    fn fingerprints(&self) -> impl Iterator<Item = (&Text, u64)> {
        self.entries.iter().map(|(owner, entry)| (owner, entry.fingerprint(owner)))
    }

    pub(super) fn sum(&self) -> Hash {
        debug_assert!(
            self.owners() > VERIFIED_MEMBERS
                || self.sum == self.fingerprints().fold(0, |sum, (_, fingerprint)| sum ^ fingerprint),
            "the sum follows every change of an entry"
        );
        self.sum.to_be_bytes()
    }

    /// The sums of so many groups of owners.
    pub(super) fn groups(&self, count: usize) -> Vec<[u8; 4]> {
        let mut sums = vec![0_u32; count];
        for (owner, fingerprint) in self.fingerprints() {
            sums[group(owner, count)] ^= fingerprint as u32;
        }
        sums.into_iter().map(u32::to_be_bytes).collect()
    }

    pub(super) fn owners(&self) -> usize {
        self.entries.len()
    }
}

impl FromIterator<(Text, List)> for Lists {
    fn from_iter<I: IntoIterator<Item = (Text, List)>>(all: I) -> Lists {
        let mut lists = Lists::default();
        for (owner, list) in all {
            lists.put(&owner, 1, list, Place::Own);
        }
        lists
    }
}

/// Whose list is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    Own,
    Compared,
    Failed,
}

/// The group of an owner, among so many.
pub(super) fn group(owner: &[u8], count: usize) -> usize {
    (xxh64(owner, 0) % count as u64) as usize
}
