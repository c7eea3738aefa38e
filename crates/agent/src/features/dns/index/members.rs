//! Applies the change of one member to the index.
//!
//! Invariant: the index depends only on the present members, and not on the order of their changes.

use super::claims::{Offer, can_be_reached};
use super::names::{Edit, Group, Name};
use super::{Host, Index, Slot, Source};
use std::net::IpAddr;
use std::ops::Range;
use villein_core::text::Text;
use villein_core::time::Duration;

impl Index {
    /// Sets the state of a member, or forgets it. `distance` counts only for a new one.
    pub(in crate::features::dns) fn set(&mut self, name: &Text, source: Option<Source>, distance: Duration) {
        let slot = self.by_name.get(name).copied().unwrap_or_else(|| self.allocate(name, distance));
        let old_ip = self.slots[slot as usize].source.as_ref().map(Source::ip);
        let new_ip = source.as_ref().map(Source::ip);
        self.replace(slot, source);

        if let Some(ip) = old_ip {
            self.by_ip.remove(&(ip, slot));
        }
        if let Some(ip) = new_ip {
            self.by_ip.insert((ip, slot));
        } else {
            self.by_name.remove(name);
            self.free.push(slot);
        }

        // A member that is away has its name only while no live one has its address.
        for ip in old_ip.into_iter().chain(new_ip) {
            let outdated = self.members_at(ip).filter(|(_, other)| other.is_listed != self.lists(other));
            for (slot, other) in outdated.map(|(slot, other)| (slot, other.clone())).collect::<Vec<_>>() {
                self.replace(slot, Some(other));
            }
        }
    }

    pub(in crate::features::dns) fn slot_count(&self) -> usize {
        self.slots.len()
    }

    /// Updates the distances of these slots. The order of records follows when the last slot has had its turn.
    pub(in crate::features::dns) fn measure(
        &mut self,
        slots: Range<usize>,
        distance: impl Fn(&[u8]) -> Duration,
    ) {
        self.generation += u64::from(slots.end == self.slots.len());
        for slot in &mut self.slots[slots] {
            slot.distance = distance(&slot.name);
        }
    }

    /// Whether both have the same claims, whatever the slots and the distances of their members.
    pub(in crate::features::dns) fn is_like(&self, other: &Index) -> bool {
        let same_host = |one: &Host, twin: &Host| {
            let [slot, twin_slot] = [&self.slots[one.slot as usize], &other.slots[twin.slot as usize]];
            *one == Host { slot: one.slot, ..*twin }
                && slot.name == twin_slot.name
                && slot.label_length == twin_slot.label_length
        };
        let same_group = |one: &Group, twin: &Group| {
            one.rank == twin.rank
                && one.claims == twin.claims
                && are_alike(&one.hosts, &twin.hosts, same_host)
        };
        let same_name = |(one, twin): (&Name, &Name)| {
            one.descendants == twin.descendants && are_alike(&one.groups, &twin.groups, same_group)
        };
        self.names.keys().eq(other.names.keys())
            && self.names.values().zip(other.names.values()).all(same_name)
            && self.by_name.keys().eq(other.by_name.keys())
            && self.by_ip.iter().map(|(ip, _)| ip).eq(other.by_ip.iter().map(|(ip, _)| ip))
            && self.elsewhere.keys().map(|(ip, ..)| ip).eq(other.elsewhere.keys().map(|(ip, ..)| ip))
            && self.externals.len() == other.externals.len()
            && self.places.len() == other.places.len()
            && self.taken_labels == other.taken_labels
    }

    /// The members with this address, and their slots.
    pub(super) fn members_at(&self, ip: IpAddr) -> impl Iterator<Item = (u32, &Source)> {
        let slots = self.by_ip.range((ip, 0)..=(ip, u32::MAX));
        slots.filter_map(|(_, slot)| Some((*slot, self.slots[*slot as usize].source.as_ref()?)))
    }

    fn allocate(&mut self, name: &Text, distance: Duration) -> u32 {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(Slot::default());
            self.slots.len() as u32 - 1
        });
        self.slots[slot as usize] = Slot { name: name.clone(), distance, ..Slot::default() };
        self.by_name.insert(name.clone(), slot);
        slot
    }

    /// Whether a member gets records.
    fn lists(&self, source: &Source) -> bool {
        let is_taken = || self.members_at(source.ip()).any(|(_, other)| other.is_alive());
        can_be_reached(source.ip()) && (source.is_alive() || source.is_away && !is_taken())
    }

    /// Edits the claims in which the new state of a member differs from the old one.
    fn replace(&mut self, slot: u32, mut now: Option<Source>) {
        let before = self.slots[slot as usize].source.take();
        if let Some(now) = &mut now {
            now.is_listed = self.lists(now);
        }
        let states = [before.as_ref(), now.as_ref()];

        let [old, new] = states.map(|state| state.map_or_default(|state| state.own_claims(slot)));
        old.difference(&new).for_each(|claim| self.edit(Edit::Remove, claim));
        new.difference(&old).for_each(|claim| self.edit(Edit::Add, claim));

        let [old, new] = states.map(|state| state.map_or_default(|state| state.offers(slot)));
        for (edit, offers, others) in [(Edit::Remove, &old, &new), (Edit::Add, &new, &old)] {
            for (_, offer) in offers.iter().enumerate().filter(|(at, offer)| others.get(*at) != Some(*offer))
            {
                self.edit_offer(edit, offer);
            }
        }
        self.slots[slot as usize].source = now;
    }

    fn edit_offer(&mut self, edit: Edit, offer: &Offer<'_>) {
        offer.claims().for_each(|claim| self.edit(edit, &claim));

        if let Some((host, place)) = offer.host.zip(offer.place.as_ref()) {
            match edit {
                Edit::Add => self.places.insert((host.slot, host.position), place.clone()),
                Edit::Remove => self.places.remove(&(host.slot, host.position)),
            };
        }

        let Some(Host { slot, position, ip, port, is_at_member: false }) = offer.host else { return };
        if let Some(external) = &offer.external {
            match edit {
                Edit::Add => self.externals.insert((slot, position), external.clone()),
                Edit::Remove => self.externals.remove(&(slot, position)),
            };
        }
        if let Some((ip, port)) = ip.zip(port) {
            match edit {
                Edit::Add => self.elsewhere.insert((ip, slot, position), port),
                Edit::Remove => self.elsewhere.remove(&(ip, slot, position)),
            };
        }
    }
}

fn are_alike<T>(one: &[T], other: &[T], is_same: impl Fn(&T, &T) -> bool) -> bool {
    one.len() == other.len() && one.iter().zip(other).all(|(one, other)| is_same(one, other))
}
