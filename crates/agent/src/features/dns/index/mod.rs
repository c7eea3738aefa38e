//! Every name below the domain with its records, and the members at each address.
//!
//! Holds what [`builder`] has decided, in a form in which a question costs one lookup and no allocation.
//! Invariant: every name above one that exists also exists, with no records (RFC 8020). Resolvers that minimise their
//! questions walk down a name label by label, and give up at the first NXDOMAIN.

mod builder;

use self::builder::Builder;
use super::name;
use super::rotation::{self, Turn, UNKNOWN};
use crate::limits::{DNS_INDEX_PAUSE, DNS_INDEX_PAUSE_EACH};
use crate::model::leaders::Leaders;
use crate::model::service::Services;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use villein_core::Node;
use villein_core::member::{Absence, Tags};
use villein_core::time::Duration;

/// Label below which services have their names, as if it were a tag.
const SERVICE: &[u8] = b"service";

/// Label below which members have the names that Consul would give them.
const NODE: &[u8] = b"node";

/// Label below which the leaders of duties have their names.
const DUTY: &[u8] = b"duty";

/// Beginning of the label of an address.
const ADDRESS: &str = "addr-";

/// Place of the entry without records.
const EMPTY: usize = 0;

/// A live member, or an instance on one.
#[derive(Debug)]
pub(super) struct Host {
    /// Name below the domain. Every host that an SRV or PTR record points to has one. For an external host, it is the
    /// whole name, encoded with the root.
    pub(super) label: Box<[u8]>,
    /// `None` for an external host.
    pub(super) ip: Option<IpAddr>,
    /// Port of its service, if it names one.
    pub(super) port: Option<u16>,
    distance: Duration,
}

/// The hosts of one kind of records, as a range of [`Index::places`]. The first `near` of them take turns.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Records {
    start: u32,
    end: u32,
    near: u32,
}

/// The records of a name.
#[derive(Debug, Default)]
pub(super) struct Entry {
    pub(super) v4: Records,
    pub(super) v6: Records,
    /// The external hosts, unless there are addresses: a CNAME must be alone (RFC 2181 10.1).
    pub(super) external: Records,
    pub(super) services: Records,
    /// The hosts that `services` point to, each once.
    pub(super) targets: Records,
    /// Tags of the member, if the name is one's own.
    pub(super) tags: Tags,
}

/// Result of a lookup.
#[derive(Clone, Copy, Debug)]
pub(super) enum Found<'a> {
    Entry(&'a Entry),
    Nothing,
    /// The answer depends on instances that are still being loaded.
    Unknown,
}

/// All names.
#[derive(Debug)]
pub(super) struct Index {
    hosts: Vec<Host>,
    /// Places in `hosts`.
    places: Vec<u32>,
    entries: Vec<Entry>,
    /// Places in `entries`, by the name below the domain in lower case.
    names: BTreeMap<Vec<u8>, usize>,
    /// Places in `hosts` of the members that have a name.
    by_ip: BTreeMap<IpAddr, Vec<u32>>,
    /// Whether the catalog is still being loaded.
    pub(super) lacks_instances: bool,
    /// Time for which it is used in spite of changes, so that rebuilding takes a small share of the agent's time.
    pub(super) pause: Duration,
}

impl Index {
    /// Makes the index of the members that a node knows.
    pub(super) fn of(node: &Node, services: &Services, leaders: &Leaders, knows_instances: bool) -> Index {
        let own = node.coordinate(node.name());
        let distance = |name: &[u8]| match (own, node.coordinate(name)) {
            _ if name == node.name() => Duration::ZERO,
            (Some(own), Some(other)) => own.distance(other),
            _ => UNKNOWN,
        };
        let members: Vec<_> = node.members().map(|member| (distance(&member.name), member)).collect();
        let size = members.len() + services.all().count();
        let index = Builder::new(services, knows_instances)
            .with_leaders(leaders.live(node))
            .build(members, |name| node.absence(name) == Some(Absence::Away));
        Index { pause: DNS_INDEX_PAUSE.min(DNS_INDEX_PAUSE_EACH * size as u32), ..index }
    }

    /// Looks up a name below the domain. Consul's forms may end with `datacenter`. Both are names in lower case.
    pub(super) fn find(&self, name: &[u8], datacenter: &[u8]) -> Found<'_> {
        let found = self.get(name);
        if let Found::Nothing = found
            && let Some(inner) = name::strip(name, datacenter)
        {
            let is_consuls = |top: &[u8]| top == SERVICE || top == NODE || top.starts_with(b"_");
            return match name::labels(inner).enumerate().last() {
                None => Found::Entry(&self.entries[EMPTY]),
                // A member can have such a name, but not below the datacenter.
                Some((0, top)) if is_consuls(top) => Found::Entry(&self.entries[EMPTY]),
                Some((_, top)) if is_consuls(top) => self.get(inner),
                Some(_) => Found::Nothing,
            };
        }
        found
    }

    fn get(&self, name: &[u8]) -> Found<'_> {
        let entry = self.names.get(name).map(|place| &self.entries[*place]);
        if self.lacks_instances
            && let Some((depth, top)) = name::labels(name).enumerate().last()
        {
            let may_come = top == DUTY || top.starts_with(b"_") || top.starts_with(ADDRESS.as_bytes());
            if top == SERVICE && depth > 0 || entry.is_none() && may_come {
                return Found::Unknown;
            }
        }
        entry.map_or(Found::Nothing, Found::Entry)
    }

    /// The hosts of some records, in the order of this turn.
    pub(super) fn hosts(&self, records: Records, turn: Turn) -> impl Iterator<Item = &Host> {
        let places = &self.places[records.start as usize..records.end as usize];
        turn.order(places, records.near as usize).map(|place| &self.hosts[*place as usize])
    }

    /// Members with a name that have this address.
    pub(super) fn at(&self, ip: IpAddr) -> impl Iterator<Item = &Host> {
        self.by_ip.get(&ip).into_iter().flatten().map(|place| &self.hosts[*place as usize])
    }

    /// Adds an entry for the hosts at these places, which are sorted by distance. Returns its place.
    fn add_entry(&mut self, group: &[u32], tags: Tags) -> usize {
        // Instances can share an address, and a record must not be repeated (RFC 2181 5).
        let (mut ips, mut labels) = (BTreeSet::new(), BTreeSet::new());
        let (hosts, places, is_single) = (&self.hosts, &mut self.places, group.len() == 1);
        let host = |place: &u32| &hosts[*place as usize];
        let all = || group.iter().copied();
        let mut addresses = |is_v4: bool| {
            let family = all().filter(|place| host(place).ip.is_some_and(|ip| ip.is_ipv4() == is_v4));
            Records::add(family.filter(|place| is_single || ips.insert(host(place).ip)), places, hosts)
        };
        let (v4, v6) = (addresses(true), addresses(false));
        let external = Records::add(all().take_while(|_| v4.start == v6.end), places, hosts);
        let with_port = || all().filter(|place| host(place).port.is_some());
        let services = Records::add(with_port(), places, hosts);
        let targets = with_port().filter(|place| is_single || labels.insert(&host(place).label));
        let targets = Records::add(targets, places, hosts);
        self.entries.push(Entry { v4, v6, external, services, targets, tags });
        self.entries.len() - 1
    }

    /// Gives an entry a name, unless that name has records already.
    fn add_name(&mut self, name: Vec<u8>, entry: usize) {
        let mut below = &name[..];
        while let Some((_, parent)) = name::split(below)
            && !parent.is_empty()
            && !self.names.contains_key(parent)
        {
            self.names.insert(parent.to_vec(), EMPTY);
            below = parent;
        }
        let place = self.names.entry(name).or_insert(EMPTY);
        if *place == EMPTY {
            *place = entry;
        }
    }
}

impl Default for Index {
    fn default() -> Index {
        Index {
            hosts: Vec::new(),
            places: Vec::new(),
            entries: vec![Entry::default()],
            names: BTreeMap::new(),
            by_ip: BTreeMap::new(),
            lacks_instances: false,
            pause: Duration::ZERO,
        }
    }
}

impl Records {
    pub(super) fn is_empty(self) -> bool {
        self.start == self.end
    }

    fn add(group: impl Iterator<Item = u32>, places: &mut Vec<u32>, hosts: &[Host]) -> Records {
        let start = places.len();
        places.extend(group);
        let near = rotation::gather(&mut places[start..], |place| hosts[*place as usize].distance);
        Records { start: start as u32, end: places.len() as u32, near: near as u32 }
    }
}

#[cfg(test)]
pub(super) mod tests;
