//! Every name below the domain with its records, and the members at each address.
//!
//! [`claims`] decides which names a member wants, [`names`] who gets each, and [`entry`] in which order its records are.
//! [`members`] applies changes. This file looks names up.
//!
//! Invariant: a change of one member touches only its own names, and a question only the hosts of the name that it asks for.

mod claims;
mod entry;
mod members;
mod names;

pub(super) use self::claims::Source;
pub(super) use self::entry::Entry;

use self::claims::Rank;
use self::names::{Meaning, Name};
use super::name;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::service::SERVICES;
use villein_model::service::external::{Place, merge};

/// Label below which services have their names, as if it were a tag.
const SERVICE: &[u8] = b"service";

/// Label below which members have the names that Consul would give them.
const NODE: &[u8] = b"node";

/// Label below which the leaders of duties have their names.
pub(super) const DUTY: &[u8] = b"duty";

/// Beginning of the label of an address.
const ADDRESS: &[u8] = b"addr-";

/// A member, or an instance on one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Host {
    /// Place of its member in [`Index::slots`].
    slot: u32,
    /// 0 for the member itself. Its instances count from 1.
    position: u32,
    /// `None` for an external host.
    pub(super) ip: Option<IpAddr>,
    /// Port of its service, if it names one.
    pub(super) port: Option<u16>,
    /// Whether it has the address of its member.
    is_at_member: bool,
}

/// Result of a lookup.
#[derive(Clone, Debug)]
pub(super) enum Found {
    Entry(Arc<Entry>),
    /// The name has no records, but there are names below it.
    Empty,
    Nothing,
    /// The answer depends on instances that are still being loaded.
    Unknown,
}

/// All names.
#[derive(Debug, Default)]
pub(super) struct Index {
    /// By the name below the domain, in lower case. The names of addresses are not among them.
    names: BTreeMap<Box<[u8]>, Name>,
    slots: Vec<Slot>,
    /// The slots of forgotten members.
    free: Vec<u32>,
    by_name: BTreeMap<Text, u32>,
    by_ip: BTreeSet<(IpAddr, u32)>,
    /// The ports of the instances that have addresses of their own, by address, slot and position.
    elsewhere: BTreeMap<(IpAddr, u32, u32), u16>,
    /// The names of external hosts, by slot and position.
    externals: BTreeMap<(u32, u32), Vec<u8>>,
    /// The backends that several hosts can declare, by slot and position.
    places: BTreeMap<(u32, u32), Place>,
    /// The labels of members that look like those of addresses.
    taken_labels: BTreeSet<Vec<u8>>,
    /// An [`Entry`] of an earlier generation is out of date.
    generation: u64,
    /// Whether the catalog is still being loaded.
    pub(super) lacks_instances: bool,
}

/// One member.
#[derive(Debug, Default)]
struct Slot {
    name: Text,
    /// Length of the first label of its name, or 0 if it does not own that.
    label_length: usize,
    distance: Duration,
    source: Option<Source>,
}

impl Index {
    /// Looks up a name below the domain. Consul's forms may end with `datacenter`. Both are names in lower case.
    pub(super) fn find(&mut self, name: &[u8], datacenter: &[u8]) -> Found {
        let found = self.get(name);
        if let Found::Nothing = found
            && let Some(inner) = name::strip(name, datacenter)
        {
            let is_consuls = |top: &[u8]| top == SERVICE || top == NODE || top.starts_with(b"_");
            return match name::labels(inner).enumerate().last() {
                None => Found::Empty,
                // A member can have such a name, but not below the datacenter.
                Some((0, top)) if is_consuls(top) => Found::Empty,
                Some((_, top)) if is_consuls(top) => self.get(inner),
                Some(_) => Found::Nothing,
            };
        }
        found
    }

    /// The name below the domain that an SRV or PTR record for this host points to. For an external host, it is the whole
    /// name, encoded with the root.
    pub(super) fn label<'a>(&'a self, host: &Host, buffer: &'a mut Vec<u8>) -> &'a [u8] {
        let slot = &self.slots[host.slot as usize];
        match host.ip {
            None => &self.externals[&(host.slot, host.position)],
            Some(_) if slot.names(host) => &slot.name[..slot.label_length],
            Some(ip) => self.address_label(ip, buffer),
        }
    }

    /// The tags of the member, if the entry is that of one's own name.
    pub(super) fn tags(&self, entry: &Entry) -> impl Iterator<Item = (&Text, &Text)> {
        let owner = entry.owner.and_then(|slot| self.slots[slot as usize].source.as_ref());
        owner.into_iter().flat_map(|owner| &owner.provider.member.tags).filter(|(name, _)| **name != SERVICES)
    }

    /// The labels of the members that have this address, nearest first.
    pub(super) fn at(&self, ip: IpAddr) -> impl Iterator<Item = &[u8]> {
        let slots = self.members_at(ip).map(|(slot, _)| &self.slots[slot as usize]);
        let mut named: Vec<&Slot> = slots.filter(|slot| slot.label_length > 0).collect();
        named.sort_by(|one, other| one.order().cmp(&other.order()));
        named.into_iter().map(|slot| &slot.name[..slot.label_length])
    }

    fn get(&mut self, name: &[u8]) -> Found {
        let found = match (self.get_claimed(name), name::split(name)) {
            // Resolvers may remember that nothing is below a name that does not exist.
            (Found::Nothing, Some((SERVICE | NODE, []))) => Found::Empty,
            (found @ (Found::Nothing | Found::Empty), Some((label, []))) => {
                self.get_address(label).map_or(found, |entry| Found::Entry(entry.into()))
            }
            (found, _) => found,
        };
        if self.lacks_instances
            && let Some((depth, top)) = name::labels(name).enumerate().last()
        {
            let may_come = top == DUTY || top.starts_with(b"_") || top.starts_with(ADDRESS);
            if top == SERVICE && depth > 0 || matches!(found, Found::Nothing) && may_come {
                return Found::Unknown;
            }
        }
        found
    }

    fn get_claimed(&mut self, name: &[u8]) -> Found {
        let Some(name) = self.names.get_mut(name) else { return Found::Nothing };
        if let Some(entry) = name.entry.as_ref().filter(|entry| entry.generation == self.generation) {
            return Found::Entry(entry.clone());
        }
        let owner = match name.meaning() {
            Meaning::Nothing if name.descendants > 0 => return Found::Empty,
            Meaning::Nothing => return Found::Nothing,
            Meaning::Member(slot) => Some(slot),
            Meaning::Shared | Meaning::Alias | Meaning::Duty => None,
        };
        if let Rank::Alias(target) = name.groups[0].rank.clone() {
            return self.get(&target);
        }

        // Only declarations that get traffic are claims, so the nearest one stands for its backend.
        let mut hosts = name.groups[0].hosts.clone();
        merge(
            &mut hosts,
            |host| self.places.get(&(host.slot, host.position)),
            |host| self.slots[host.slot as usize].distance,
        );

        let mut entry = Entry::new(&hosts, &self.slots);
        entry.owner = owner;
        entry.generation = self.generation;
        Found::Entry(name.entry.insert(entry.into()).clone())
    }

    /// An address has a name while an SRV record needs it as its target.
    fn get_address(&self, label: &[u8]) -> Option<Entry> {
        let digits = str::from_utf8(label.strip_prefix(ADDRESS)?).ok()?.split('-').next()?;
        let ip: IpAddr = match digits.len() {
            8 => Ipv4Addr::from_bits(u32::from_str_radix(digits, 16).ok()?).into(),
            _ => Ipv6Addr::from_bits(u128::from_str_radix(digits, 16).ok()?).into(),
        };
        if self.address_label(ip, &mut Vec::new()) != label {
            return None;
        }

        let unnamed = self.members_at(ip).filter(|(slot, _)| self.slots[*slot as usize].label_length == 0);
        let on_unnamed = unnamed
            .flat_map(|(slot, source)| {
                source.offers(slot).into_iter().map(|one| one.host).chain([source.host(slot)])
            })
            .flatten()
            .filter(|host| host.is_at_member && host.port.is_some());
        let elsewhere = self.elsewhere.range((ip, 0, 0)..=(ip, u32::MAX, u32::MAX)).map(
            |(&(_, slot, position), &port)| Host {
                slot,
                position,
                ip: Some(ip),
                port: Some(port),
                is_at_member: false,
            },
        );
        let all = on_unnamed.chain(elsewhere);
        let nearest = all.min_by_key(|host| (self.slots[host.slot as usize].order(), host.position))?;
        Some(Entry::new(&[nearest], &self.slots))
    }

    /// Writes the label of an address. It gets a number if a member is called so.
    fn address_label<'a>(&self, ip: IpAddr, label: &'a mut Vec<u8>) -> &'a [u8] {
        let octets: &[u8] = match ip {
            IpAddr::V4(ip) => &ip.octets(),
            IpAddr::V6(ip) => &ip.octets(),
        };
        label.clear();
        label.extend_from_slice(ADDRESS);
        let digits = octets.iter().flat_map(|octet| [octet >> 4, octet & 0xf]);
        label.extend(digits.map(|digit| b"0123456789abcdef"[usize::from(digit)]));

        let plain = label.len();
        let mut number = 0;
        while self.taken_labels.contains(&label[..]) {
            number += 1;
            label.truncate(plain);
            label.extend(format!("-{number}").bytes());
        }
        label
    }
}

impl Slot {
    /// Whether the label of this member leads to one of its hosts.
    fn names(&self, host: &Host) -> bool {
        host.is_at_member && self.label_length > 0
    }

    fn order(&self) -> (Duration, &Text) {
        (self.distance, &self.name)
    }
}

#[cfg(test)]
pub(super) mod tests;
