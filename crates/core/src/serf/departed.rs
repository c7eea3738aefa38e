//! Members that are gone; the one that went first comes first.
//!
//! The invariant: both maps hold the same members, each once.

use std::collections::{BTreeMap, BTreeSet};

use crate::identity::Identity;
use crate::time::Moment;

/// Members that are gone, with the times at which they went.
#[derive(Clone, Debug, Default)]
pub(super) struct Gone {
    since: BTreeMap<Identity, Moment>,
    by_age: BTreeSet<(Moment, Identity)>,
}

impl Gone {
    pub(super) fn len(&self) -> usize {
        self.by_age.len()
    }

    /// Members in the order in which they went; those of one time are sorted by name.
    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = &Identity> {
        self.by_age.iter().map(|(_, identity)| identity)
    }

    /// The member that has been gone for the longest time.
    pub(super) fn first(&self) -> Option<(Moment, &Identity)> {
        self.by_age.first().map(|(since, identity)| (*since, identity))
    }

    /// Time at which the member with this name went.
    pub(super) fn since(&self, name: &[u8]) -> Option<Moment> {
        self.since.get(name).copied()
    }

    /// Adds a member that is not in the list.
    pub(super) fn insert(&mut self, identity: Identity, since: Moment) {
        let earlier = self.since.insert(identity.clone(), since);
        assert!(earlier.is_none(), "nobody goes twice");
        self.by_age.insert((since, identity));
    }

    /// Removes the member with this name from the list, if it is there.
    pub(super) fn remove(&mut self, name: &[u8]) -> Option<(Identity, Moment)> {
        let (identity, since) = self.since.remove_entry(name)?;
        let listed = (since, identity);
        self.by_age.remove(&listed);
        Some((listed.1, since))
    }
}
