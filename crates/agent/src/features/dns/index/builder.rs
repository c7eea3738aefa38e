//! Decides which names members and instances have.
//!
//! One label is a member's name, and two are a tag's value and name, so members and tags cannot collide. Consul's forms
//! (`NAME.node`, `TAG.NAME.service`, and those of RFC 2782) and `NAME.duty` get only the names that this leaves free. A host
//! that is being rebooted keeps its name and its address, and is in no answer for a tag.
//!
//! Invariant: a name below the domain belongs to one member at most, so that a member cannot get what is meant for another
//! one.

use super::{ADDRESS, DUTY, EMPTY, Host, Index, NODE, SERVICE};
use crate::features::dns::name;
use crate::model::service::endpoint::Endpoint;
use crate::model::service::{Health, Instance, SERVICES, Services};
use crate::model::tags::is_reserved;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use villein_core::internal::catalog::Definition;
use villein_core::member::{Member, Status, Tags};
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_sorted::internal::StableSort;

/// Tag with the port of the service that a member offers.
const PORT: &str = "port";

/// The protocol in a name of RFC 2782 that selects all instances. Any other one is a tag.
const TCP: &[u8] = b"tcp";

/// Beginnings of the tags of an instance that are data for other programs, and give it no name.
const UNNAMED: [&[u8]; 3] = [b"meta.", b"consul.", b"traefik."];

/// An index that is being made.
pub(super) struct Builder<'a> {
    index: Index,
    services: &'a Services,
    /// Places of the hosts that are in service under each name of a tag or service, nearest first.
    groups: BTreeMap<Vec<u8>, Vec<u32>>,
    /// The same for services with dots, by their number. `a.b.service` is the tag `a` of `b` before it is the service `a.b`.
    dotted_groups: BTreeMap<usize, BTreeMap<Vec<u8>, Vec<u32>>>,
    /// The names of the instances with each definition. Replicas share one, and its tags are decoded once.
    defined: BTreeMap<&'a Definition, Vec<Vec<u8>>>,
    /// Place of the member that has each name of one label.
    owners: BTreeMap<Vec<u8>, usize>,
    /// The names of the duties that each member leads.
    led: BTreeMap<Text, BTreeSet<Vec<u8>>>,
    /// Places of the leaders under each of these names, nearest first.
    duties: BTreeMap<Vec<u8>, Vec<u32>>,
}

/// A member's claim to a name.
struct Claim {
    place: usize,
    /// Whether the member is alive; whether this is its whole name, and not only its beginning; and whether it has no
    /// capitals.
    strength: (bool, bool, bool),
    /// Whether nobody else has an equal claim.
    is_sole: bool,
}

impl<'a> Builder<'a> {
    pub(super) fn new(services: &'a Services, knows_instances: bool) -> Builder<'a> {
        let index = Index { lacks_instances: !knows_instances, ..Index::default() };
        Builder {
            index,
            services,
            groups: BTreeMap::new(),
            dotted_groups: BTreeMap::new(),
            defined: BTreeMap::new(),
            owners: BTreeMap::new(),
            led: BTreeMap::new(),
            duties: BTreeMap::new(),
        }
    }

    pub(super) fn with_leaders(mut self, leaders: impl Iterator<Item = (&'a Text, Member)>) -> Builder<'a> {
        for (duty, member) in leaders {
            self.led.entry(member.name).or_default().extend(name::of(name::dotted(duty).chain([DUTY])));
        }
        self
    }

    /// Indexes members, each with the distance to it.
    pub(super) fn build(
        mut self,
        mut members: Vec<(Duration, Member)>,
        is_away: impl Fn(&[u8]) -> bool,
    ) -> Index {
        let services = self.services;
        let absent = members.iter().filter(|(_, member)| member.status != Status::Alive);
        for host in absent.filter_map(|(_, member)| services.provider(&member.name)) {
            host.all_instances().for_each(|one| self.add_instance(one, None));
        }
        let alive = members.iter().filter(|(_, member)| member.status == Status::Alive);
        let taken: BTreeSet<IpAddr> = alive.map(|(_, member)| member.addr.ip()).collect();
        members.retain(|(_, member)| {
            let keeps_name = || is_away(&member.name) && !taken.contains(&member.addr.ip());
            can_be_reached(member.addr.ip()) && (member.status == Status::Alive || keeps_name())
        });
        // Members come sorted by name, and those at the same distance stay so.
        members.stable_sort_by_key(|(distance, _)| *distance);
        self.owners = owners(&members, |whole| name::of(name::dotted(whole).take(1)));
        let dotted =
            owners(&members, |whole| whole.contains(&b'.').then(|| name::of(name::dotted(whole)))?);
        let entries: Vec<usize> = members
            .into_iter()
            .enumerate()
            .map(|(place, (distance, member))| self.add_member(place, distance, member))
            .collect();

        let Builder { mut index, mut groups, dotted_groups, owners, duties, .. } = self;
        for (name, group) in dotted_groups.into_values().flatten() {
            groups.entry(name).or_insert(group);
        }
        let mut aliases = Vec::new();
        for (name, group) in groups.iter().filter(|(_, group)| !group.is_empty()) {
            let entry = index.add_entry(group, Tags::new());
            index.add_name(name.clone(), entry);
            if !index.lacks_instances {
                aliases.extend(rfc_2782(name).into_iter().flatten().map(|alias| (alias, entry)));
            }
        }
        aliases.extend(duties.into_iter().map(|(name, group)| (name, index.add_entry(&group, Tags::new()))));
        for (name, place) in dotted.iter().chain(&owners) {
            aliases.extend(name::of(name::labels(name).chain([NODE])).map(|alias| (alias, entries[*place])));
        }
        for (name, place) in owners {
            index.add_name(name, entries[place]);
        }
        // Resolvers may remember that nothing is below a name that does not exist.
        aliases.extend([SERVICE, NODE].into_iter().filter_map(|top| Some((name::of([top])?, EMPTY))));
        for (alias, entry) in aliases.into_iter().filter(|(alias, _)| !groups.contains_key(alias)) {
            index.add_name(alias, entry);
        }
        index
    }

    /// Adds the member at this place of the list, and its instances. Returns the place of its entry.
    fn add_member(&mut self, place: usize, distance: Duration, mut member: Member) -> usize {
        let offered: Vec<_> =
            self.services.provider(&member.name).into_iter().flat_map(|host| host.all_instances()).collect();
        member.tags.remove(SERVICES.as_bytes());
        let owns =
            |label: &&[u8]| name::of([*label]).is_some_and(|name| self.owners.get(&name) == Some(&place));
        let label = name::dotted(&member.name).next().filter(owns);
        let ip = member.addr.ip();
        let port = member.tags.get(PORT.as_bytes()).and_then(|port| port_of(port));
        let host =
            self.add_host(Host { label: label.unwrap_or_default().into(), ip: Some(ip), port, distance });
        if label.is_some() {
            self.index.by_ip.entry(ip).or_default().push(host);
        }
        for name in self.led.remove(&member.name).into_iter().flatten() {
            self.duties.entry(name).or_default().push(host);
        }
        let is_in_service = Health::of_host(member.status, &member.tags).gets_traffic();
        for (tag, value) in &member.tags {
            // A service counts instead of a tag that says the same.
            let is_service =
                tag.eq_ignore_ascii_case(SERVICE) && offered.iter().any(|one| one.service().is(value));
            let Some(name) = name::of([&value[..], &tag[..]]).filter(|_| !is_service) else { continue };
            // A tag holds its name even if all its hosts are drained, or their requests would go to whoever has the alias.
            let group = self.groups.entry(name).or_default();
            if is_in_service && group.last() != Some(&host) {
                group.push(host);
            }
        }
        for one in offered {
            let host = host_of(one, label, distance).map(|host| self.add_host(host));
            self.add_instance(one, host);
        }
        self.index.add_entry(&[host], member.tags)
    }

    /// Adds a host, and returns its place. If it has a port and no label, it is named after its address, because an SRV
    /// record needs a target.
    fn add_host(&mut self, host: Host) -> u32 {
        let (place, ip) = (self.index.hosts.len(), host.ip);
        let needs_label = host.port.is_some() && host.label.is_empty();
        self.index.hosts.push(host);
        if let Some(ip) = ip.filter(|_| needs_label) {
            let (label, name) = self.address_name(ip);
            self.index.hosts[place].label = label.as_bytes().into();
            if self.index.names.get(&name).is_none_or(|entry| *entry == EMPTY) {
                let entry = self.index.add_entry(&[place as u32], Tags::new());
                self.index.add_name(name, entry);
            }
        }
        place as u32
    }

    /// The label of an address, and the same as a name. It gets a number if a member is called so.
    fn address_name(&self, ip: IpAddr) -> (String, Vec<u8>) {
        let plain = match ip {
            IpAddr::V4(ip) => format!("{ADDRESS}{:08x}", ip.to_bits()),
            IpAddr::V6(ip) => format!("{ADDRESS}{:032x}", ip.to_bits()),
        };
        let numbered = (1..=self.owners.len()).map(|number| format!("{plain}-{number}"));
        std::iter::once(plain.clone())
            .chain(numbered)
            .filter_map(|label| name::of([label.as_bytes()]).map(|name| (label, name)))
            .find(|(_, name)| !self.owners.contains_key(name))
            .expect("there are more labels than members")
    }

    /// Puts the host of an instance into the groups of its service. One that gets no traffic only holds its names.
    fn add_instance(&mut self, instance: Instance<'a>, host: Option<u32>) {
        let definition = instance.definition();
        let names = &*self
            .defined
            .entry(definition)
            .or_insert_with(|| instance_names(definition.service(), &definition.tags()));
        let groups = match instance.service().0.matches('.').count() {
            0 => &mut self.groups,
            dots => self.dotted_groups.entry(dots).or_default(),
        };
        for name in names {
            match groups.get_mut(name) {
                Some(group) => group.extend(host),
                None => drop(groups.insert(name.clone(), Vec::from_iter(host))),
            }
        }
    }
}

/// Where an instance gets traffic, if it does. `label` is that of its member.
fn host_of(one: Instance<'_>, label: Option<&[u8]>, distance: Duration) -> Option<Host> {
    let ip = Some(one.addr().ip()).filter(|ip| one.health.gets_traffic() && can_be_reached(*ip))?;
    if !one.is_routable()
        && let Endpoint { host_name: Some(external), service, .. } = one.endpoint()
    {
        let label = [name::of(name::dotted(external.as_bytes()))?, vec![0]].concat().into();
        return Some(Host { label, ip: None, port: Some(service.port).filter(|port| *port > 0), distance });
    }
    let label = label.filter(|_| ip == one.host().addr.ip()).unwrap_or_default().into();
    Some(Host { label, ip: Some(ip), port: one.is_routable().then(|| one.addr().port()), distance })
}

/// `NAME.service`, and `TAG.NAME.service` for the value of each tag, or for its name if it has no value. Each is there once.
fn instance_names(service: &[u8], tags: &Tags) -> Vec<Vec<u8>> {
    let named = tags
        .iter()
        .filter(|(tag, _)| !is_reserved(tag) && !UNNAMED.iter().any(|start| tag.starts_with(start)));
    let base = || name::dotted(service).chain([SERVICE]);
    let tagged = named.filter_map(|(tag, value)| {
        name::of(name::dotted(if value.is_empty() { tag } else { value }).chain(base()))
    });
    let mut names: Vec<Vec<u8>> = tagged.chain(name::of(base())).collect();
    names.sort_unstable();
    names.dedup();
    names
}

/// The forms of RFC 2782 for the name of a service: `_NAME._TAG.service` and `_NAME._TAG`.
fn rfc_2782(name: &[u8]) -> [Option<Vec<u8>>; 2] {
    let mut labels = name::labels(name);
    let (service, tag) = match std::array::from_fn(|_| labels.next()) {
        [Some(service), Some(SERVICE), None, _] => (service, TCP),
        [Some(tag), Some(service), Some(SERVICE), None] if tag != TCP => (service, tag),
        _ => return [None, None],
    };
    let [service, tag] = [service, tag].map(|label| [b"_", label].concat());
    [name::of([&service[..], &tag[..], SERVICE]), name::of([&service[..], &tag[..]])]
}

/// Place of the member that has each name, of those that `wanted` makes from the names of members. Names that differ only
/// in the case of their letters are one name in DNS. The member whose name has no capitals gets it, and if there is none,
/// nobody does.
fn owners(members: &[(Duration, Member)], wanted: fn(&[u8]) -> Option<Vec<u8>>) -> BTreeMap<Vec<u8>, usize> {
    let mut claims: BTreeMap<Vec<u8>, Claim> = BTreeMap::new();
    for (place, (_, member)) in members.iter().enumerate() {
        let Some(name) = wanted(&member.name) else { continue };
        // The length of the first label has no dot in its place.
        let part = &member.name[..name.len() - 1];
        let strength = (
            member.status == Status::Alive,
            part.len() == member.name.len(),
            !part.iter().any(u8::is_ascii_uppercase),
        );
        let claim = Claim { place, strength, is_sole: true };
        match claims.entry(name) {
            Entry::Vacant(free) => drop(free.insert(claim)),
            Entry::Occupied(mut taken) if taken.get().strength == claim.strength => {
                taken.get_mut().is_sole = false;
            }
            Entry::Occupied(mut taken) if claim.strength > taken.get().strength => {
                taken.insert(claim);
            }
            Entry::Occupied(_) => {}
        }
    }
    claims.into_iter().filter(|(_, claim)| claim.is_sole).map(|(name, claim)| (name, claim.place)).collect()
}

/// Whether the address belongs to one machine. To connect to `0.0.0.0` is to connect to oneself.
fn can_be_reached(ip: IpAddr) -> bool {
    !ip.is_unspecified() && !ip.is_multicast()
}

fn port_of(text: &[u8]) -> Option<u16> {
    let text = str::from_utf8(text).ok().filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()))?;
    text.parse().ok().filter(|port| *port > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_a_number() {
        for (text, port) in
            [("80", Some(80)), ("0", None), ("65536", None), ("+80", None), ("", None), ("x", None)]
        {
            assert_eq!(port_of(text.as_bytes()), port, "{text}");
        }
    }
}
