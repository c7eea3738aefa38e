//! The records of one name, in the order of their distances. They are made for the first question after a change.
//!
//! Invariant: no address is repeated (RFC 2181 5), although instances can share one.

use super::{Host, Slot};
use crate::features::dns::rotation::{self, Turn};
use std::net::IpAddr;

/// The hosts of one kind of records, as a range of [`Entry::places`]. The first `near` of them take turns.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::features::dns) struct Records {
    start: u32,
    end: u32,
    near: u32,
}

/// The records of a name.
#[derive(Debug, Default)]
pub(in crate::features::dns) struct Entry {
    pub(in crate::features::dns) v4: Records,
    pub(in crate::features::dns) v6: Records,
    /// The external hosts, unless there are addresses: a CNAME must be alone (RFC 2181 10.1).
    pub(in crate::features::dns) external: Records,
    pub(in crate::features::dns) services: Records,
    /// The hosts with addresses that `services` point to, each once.
    pub(in crate::features::dns) targets: Records,
    /// Slot of the member, if the name is one's own.
    pub(super) owner: Option<u32>,
    /// That of the index when this was made.
    pub(super) generation: u64,
    /// Nearest first.
    hosts: Vec<Host>,
    /// Places in `hosts`.
    places: Vec<u32>,
}

impl Entry {
    /// The hosts of one member must follow each other.
    pub(super) fn new(group: &[Host], slots: &[Slot]) -> Entry {
        let slot = |host: &Host| &slots[host.slot as usize];
        let nearest_first = sorted(group, |host| Some(slot(host).distance.as_nanos()));
        let hosts: Vec<Host> = nearest_first.into_iter().map(|(_, place)| group[place]).collect();

        let is_new_address = first_at_address(&hosts, |_| true);
        let mut is_new_target =
            first_at_address(&hosts, |host| host.port.is_some() && !slot(host).names(host));
        let mut last_named = None;
        for (place, host) in hosts.iter().enumerate() {
            if host.port.is_some() && slot(host).names(host) {
                is_new_target[place] = last_named.replace(host.slot) != Some(host.slot);
            }
        }

        let mut entry = Entry { hosts, ..Entry::default() };
        entry.v4 =
            entry.add(slots, |place, host| is_new_address[place] && matches!(host.ip, Some(IpAddr::V4(_))));
        entry.v6 =
            entry.add(slots, |place, host| is_new_address[place] && matches!(host.ip, Some(IpAddr::V6(_))));
        if entry.places.is_empty() {
            entry.external = entry.add(slots, |_, _| true);
        }
        entry.services = entry.add(slots, |_, host| host.port.is_some());
        entry.targets = entry.add(slots, |place, _| is_new_target[place]);
        entry
    }

    /// The hosts of some records, in the order of this turn.
    pub(in crate::features::dns) fn hosts(
        &self,
        records: Records,
        turn: Turn,
    ) -> impl Iterator<Item = &Host> {
        let places = &self.places[records.start as usize..records.end as usize];
        turn.order(places, records.near as usize).map(|place| &self.hosts[*place as usize])
    }

    fn add(&mut self, slots: &[Slot], is_wanted: impl Fn(usize, &Host) -> bool) -> Records {
        let Entry { hosts, places, .. } = self;
        let start = places.len();
        let wanted = hosts.iter().enumerate().filter(|(place, host)| is_wanted(*place, host));
        places.extend(wanted.map(|(place, _)| place as u32));

        let distance = |place: &u32| slots[hosts[*place as usize].slot as usize].distance;
        let near = rotation::gather(&mut places[start..], distance);
        Records { start: start as u32, end: places.len() as u32, near: near as u32 }
    }
}

/// For each host, whether it is the first at its address among those that count.
fn first_at_address(hosts: &[Host], counts: impl Fn(&Host) -> bool) -> Vec<bool> {
    let bits = |ip: IpAddr| match ip {
        IpAddr::V4(ip) => ip.to_ipv6_mapped().to_bits(),
        IpAddr::V6(ip) => ip.to_bits(),
    };
    let mut by_address = sorted(hosts, |host| host.ip.filter(|_| counts(host)).map(bits));
    by_address.dedup_by_key(|(address, _)| *address);

    let mut is_first = vec![false; hosts.len()];
    for (_, place) in by_address {
        is_first[place] = true;
    }
    is_first
}

/// The key and the place of each host that has a key, sorted. Plain numbers sort several times faster than hosts.
fn sorted(hosts: &[Host], key: impl Fn(&Host) -> Option<u128>) -> Vec<(u128, usize)> {
    let mut keys = Vec::with_capacity(hosts.len());
    keys.extend(hosts.iter().enumerate().filter_map(|(place, host)| Some((key(host)?, place))));
    keys.sort_unstable();
    keys
}
