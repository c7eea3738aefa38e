//! All claims to each name, and which of them count.
//!
//! Invariants: a name belongs to one member at most, so that a member cannot get what is meant for another one. Every name
//! above one that exists also exists, with no records (RFC 8020): resolvers that minimise their questions walk down a name
//! label by label, and give up at the first NXDOMAIN.

use super::claims::{Claim, Rank, rfc_2782};
use super::{ADDRESS, Entry, Host, Index, Slot};
use crate::features::dns::name;
use std::sync::Arc;

/// A name that is claimed, or is above one with records.
#[derive(Debug, Default)]
pub(super) struct Name {
    /// Sorted by rank.
    pub(super) groups: Vec<Group>,
    /// Number of names below it that have records.
    pub(super) descendants: usize,
    /// Its records, if somebody has asked for them since its last change.
    pub(super) entry: Option<Arc<Entry>>,
}

/// The claims of one rank to one name.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) rank: Rank,
    pub(super) claims: usize,
    /// Sorted by the name of the member and by position, which is the order among those at the same distance.
    pub(super) hosts: Vec<Host>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Edit {
    Add,
    Remove,
}

/// What a name stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Meaning {
    Nothing,
    /// A tag or a service.
    Shared,
    Alias,
    Duty,
    /// The member in this slot.
    Member(u32),
}

impl Name {
    pub(super) fn meaning(&self) -> Meaning {
        let Some(group) = self.groups.first() else { return Meaning::Nothing };
        match (&group.rank, &group.hosts[..]) {
            (Rank::Alias(_), _) => Meaning::Alias,
            (Rank::Member { .. }, [sole]) => Meaning::Member(sole.slot),
            (Rank::Member { .. }, _) | (_, []) => Meaning::Nothing,
            (Rank::Shared { .. }, _) => Meaning::Shared,
            (Rank::Duty, _) => Meaning::Duty,
        }
    }

    fn is_unused(&self) -> bool {
        self.groups.is_empty() && self.descendants == 0
    }

    fn edit(&mut self, edit: Edit, claim: &Claim, slots: &[Slot]) {
        let at = self.groups.partition_point(|group| group.rank < claim.rank);
        if self.groups.get(at).is_none_or(|group| group.rank != claim.rank) {
            insert(&mut self.groups, at, Group { rank: claim.rank.clone(), claims: 0, hosts: Vec::new() });
        }

        let group = &mut self.groups[at];
        if let Some(host) = claim.host {
            let key = |host: &Host| (&slots[host.slot as usize].name, host.position);
            let place = group.hosts.partition_point(|other| key(other) < key(&host));
            match edit {
                Edit::Add => insert(&mut group.hosts, place, host),
                Edit::Remove => {
                    let removed = group.hosts.remove(place);
                    debug_assert_eq!(removed, host, "a claim is withdrawn as it was made");
                }
            }
        }

        edit.count(&mut group.claims);
        if group.claims == 0 {
            self.groups.remove(at);
        }
        self.entry = None;
    }
}

impl Edit {
    /// The edit that turns one state into the other.
    fn between(was_there: bool, is_there: bool) -> Option<Edit> {
        (was_there != is_there).then_some(if is_there { Edit::Add } else { Edit::Remove })
    }

    fn count(self, number: &mut usize) {
        match self {
            Edit::Add => *number += 1,
            Edit::Remove => *number -= 1,
        }
    }
}

impl Index {
    /// Makes or withdraws a claim, and updates what depends on the meaning of its name.
    pub(super) fn edit(&mut self, edit: Edit, claim: &Claim) {
        let name = self.names.entry(claim.name[..].into()).or_default();
        let before = name.meaning();
        name.edit(edit, claim, &self.slots);
        let now = name.meaning();
        if name.is_unused() {
            self.names.remove(&claim.name[..]);
        }

        if let Some(edit) = Edit::between(before != Meaning::Nothing, now != Meaning::Nothing) {
            self.edit_ancestors(edit, &claim.name);
        }
        if let Some(edit) = Edit::between(before == Meaning::Shared, now == Meaning::Shared) {
            for name in rfc_2782(&claim.name).into_iter().flatten() {
                self.edit(edit, &Claim { name, rank: Rank::Alias(claim.name[..].into()), host: None });
            }
        }
        if let Some((label, [])) = name::split(&claim.name).filter(|_| before != now) {
            self.move_label(label, [before, now], claim);
        }
    }

    fn edit_ancestors(&mut self, edit: Edit, mut below: &[u8]) {
        while let Some((_, parent)) = name::split(below).filter(|(_, parent)| !parent.is_empty()) {
            let name = self.names.entry(parent.into()).or_default();
            edit.count(&mut name.descendants);
            if name.is_unused() {
                self.names.remove(parent);
            }
            below = parent;
        }
    }

    /// Takes a label from its old owner, and gives it to the new one.
    fn move_label(&mut self, label: &[u8], [before, now]: [Meaning; 2], cause: &Claim) {
        for (meaning, label_length) in [(before, 0), (now, label.len())] {
            let Meaning::Member(slot) = meaning else { continue };
            self.slots[slot as usize].label_length = label_length;
            // The SRV targets of a rival change, although its claims do not.
            if cause.host.is_none_or(|host| host.slot != slot) {
                self.generation += 1;
            }
        }

        if now == Meaning::Nothing {
            self.taken_labels.remove(label);
        } else if label.starts_with(ADDRESS) {
            self.taken_labels.insert(label.to_vec());
        }
    }
}

/// Inserts with little spare capacity, because these vectors are most of the index's memory.
fn insert<T>(items: &mut Vec<T>, at: usize, item: T) {
    if items.len() == items.capacity() {
        items.reserve_exact(1 + items.len() / 4);
    }
    items.insert(at, item);
}
