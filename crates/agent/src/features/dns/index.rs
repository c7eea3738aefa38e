//! The live members, by what DNS can ask for: a name, a tag with its value, or an address.
//!
//! Decides which names a member has, and the order of members, which is by distance. A host that is being rebooted keeps
//! its name and its address, and is in no answer for a tag. Invariant: a name below the domain belongs to one member at
//! most, so that a member cannot get what is meant for another one.

use crate::model::domain::is_label;
use crate::model::service::endpoint::{self, Endpoint};
use crate::model::service::{SERVICES, State};
use crate::model::tags::UNAVAILABLE_TAG;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use villein_core::Node;
use villein_core::internal::catalog::Lists;
use villein_core::member::{Absence, Member, Status, Tags};
use villein_core::time::Duration;

/// Tag with the port of the service that a member offers.
const PORT: &str = "port";

/// Label below which services have their names, as if it were a tag.
pub(super) const SERVICE: &[u8] = b"service";

/// A live member, or one of its services.
#[derive(Debug, PartialEq)]
pub(super) struct Host {
    /// Name below the domain, if the member has one.
    pub(super) label: Option<Box<[u8]>>,
    pub(super) ip: IpAddr,
    /// Port of its service, if the member names one.
    pub(super) port: Option<u16>,
    pub(super) tags: Tags,
}

/// All live members.
#[derive(Debug, Default)]
pub(super) struct Index {
    /// The members, nearest first, and behind them their services. The other fields have their places here.
    hosts: Vec<Host>,
    by_name: BTreeMap<Vec<u8>, usize>,
    /// Members that are in service, by the name and then by the value of each tag.
    by_tag: BTreeMap<Vec<u8>, BTreeMap<Vec<u8>, Vec<usize>>>,
    by_ip: BTreeMap<IpAddr, Vec<usize>>,
    /// Whether the catalog is still being loaded.
    pub(super) lacks_instances: bool,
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

impl Index {
    /// Makes the index of the members that a node knows.
    pub(super) fn of(node: &Node, lists: &Lists) -> Index {
        let own = node.coordinate(node.name());
        let distance = |name: &[u8]| match (own, node.coordinate(name)) {
            _ if name == node.name() => Duration::ZERO,
            (Some(own), Some(other)) => own.distance(other),
            _ => Duration::MAX,
        };
        let members = node.members().map(|member| (distance(&member.name), member)).collect();
        Index::new(members, lists, |name| node.absence(name) == Some(Absence::Away))
    }

    fn new(mut members: Vec<(Duration, Member)>, lists: &Lists, is_away: impl Fn(&[u8]) -> bool) -> Index {
        let alive = members.iter().filter(|(_, member)| member.status == Status::Alive);
        let taken: BTreeSet<IpAddr> = alive.map(|(_, member)| member.addr.ip()).collect();
        members.retain(|(_, member)| {
            let keeps_name = || is_away(&member.name) && !taken.contains(&member.addr.ip());
            can_be_reached(member.addr.ip()) && (member.status == Status::Alive || keeps_name())
        });
        // Members come sorted by name, and those at the same distance stay so.
        members.sort_by_key(|(distance, _)| *distance);
        let mut index = Index { by_name: names(&members), ..Index::default() };
        let (count, mut services) = (members.len(), Vec::new());
        for (place, (_, mut member)) in members.into_iter().enumerate() {
            let mut offered = endpoint::outline(&member.name, &member.tags, lists);
            // Instances at one address follow each other, so that an answer has the address once.
            offered.sort_by_key(|one| one.address);
            member.tags.remove(SERVICES.as_bytes());
            let label = label(&member.name).filter(|label| index.by_name.get(&lower(label)) == Some(&place));
            if member.status == Status::Alive && !member.tags.contains_key(UNAVAILABLE_TAG.as_bytes()) {
                // A service counts instead of a tag that says the same.
                let is_service = |name: &[u8], value: &[u8]| {
                    name.eq_ignore_ascii_case(SERVICE)
                        && offered.iter().any(|one| value.eq_ignore_ascii_case(one.service.name.as_bytes()))
                };
                for (name, value) in member
                    .tags
                    .iter()
                    .filter(|(name, value)| is_label(name) && is_label(value) && !is_service(name, value))
                {
                    slot(slot(&mut index.by_tag, &lower(name)), &lower(value)).push(place);
                }
                for Endpoint { address, service, .. } in
                    offered.iter().filter(|one| one.service.state == State::Well)
                {
                    let place = count + services.len();
                    let label = match address.filter(|ip| *ip != member.addr.ip()) {
                        Some(ip) if can_be_reached(ip) => index.name_address(ip, place, count),
                        Some(_) => continue,
                        None => label.map(Box::from),
                    };
                    slot(slot(&mut index.by_tag, SERVICE), &lower(service.name.as_bytes())).push(place);
                    let ip = address.unwrap_or(member.addr.ip());
                    services.push(Host { label, ip, port: Some(service.port), tags: Tags::new() });
                }
            }
            let ip = member.addr.ip();
            if label.is_some() {
                index.by_ip.entry(ip).or_default().push(place);
            }
            let port = member.tags.get(PORT.as_bytes()).and_then(|port| port_of(port));
            index.hosts.push(Host { label: label.map(Box::from), ip, port, tags: member.tags });
        }
        index.hosts.append(&mut services);
        index
    }

    /// Gives the address of the instance at this place a name for SRV records, unless one of the first `members` has it.
    fn name_address(&mut self, ip: IpAddr, place: usize, members: usize) -> Option<Box<[u8]>> {
        let label = match ip {
            IpAddr::V4(ip) => format!("addr-{:08x}", ip.to_bits()),
            IpAddr::V6(ip) => format!("addr-{:032x}", ip.to_bits()),
        };
        (*self.by_name.entry(label.clone().into()).or_insert(place) >= members)
            .then(|| label.as_bytes().into())
    }

    /// The member with this name.
    pub(super) fn named(&self, label: &[u8]) -> Option<&Host> {
        self.by_name.get(&lower(label)).map(|place| &self.hosts[*place])
    }

    /// Whether any member that is in service has a tag with this name.
    pub(super) fn has_tag(&self, name: &[u8]) -> bool {
        self.by_tag.contains_key(&lower(name))
    }

    /// Members that have this tag and are in service, nearest first.
    pub(super) fn tagged(&self, name: &[u8], value: &[u8]) -> impl Iterator<Item = &Host> + Clone {
        self.hosts_at(self.by_tag.get(&lower(name)).and_then(|values| values.get(&lower(value))))
    }

    /// Members with a name that have this address.
    pub(super) fn at(&self, ip: IpAddr) -> impl Iterator<Item = &Host> + Clone {
        self.hosts_at(self.by_ip.get(&ip))
    }

    fn hosts_at<'a>(&'a self, places: Option<&'a Vec<usize>>) -> impl Iterator<Item = &'a Host> + Clone {
        places.into_iter().flatten().map(|place| &self.hosts[*place])
    }
}

/// Place of the member that has each name. Names that differ only in the case of their letters are one name in DNS. The
/// member whose name has no capitals gets it, and if there is none, nobody does.
fn names(members: &[(Duration, Member)]) -> BTreeMap<Vec<u8>, usize> {
    let mut claims: BTreeMap<Vec<u8>, Claim> = BTreeMap::new();
    for (place, (_, member)) in members.iter().enumerate() {
        let Some(label) = label(&member.name) else { continue };
        let strength = (
            member.status == Status::Alive,
            label.len() == member.name.len(),
            !label.iter().any(u8::is_ascii_uppercase),
        );
        let claim = Claim { place, strength, is_sole: true };
        match claims.entry(lower(label)) {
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

/// The part of a member's name before the first dot, if it can be a label.
fn label(name: &[u8]) -> Option<&[u8]> {
    name.split(|byte| *byte == b'.').next().filter(|label| is_label(label))
}

/// Whether the address belongs to one machine. To connect to `0.0.0.0` is to connect to oneself.
fn can_be_reached(ip: IpAddr) -> bool {
    !ip.is_unspecified() && !ip.is_multicast()
}

fn port_of(text: &[u8]) -> Option<u16> {
    let text = str::from_utf8(text).ok().filter(|text| text.bytes().all(|byte| byte.is_ascii_digit()))?;
    text.parse().ok().filter(|port| *port > 0)
}

fn lower(bytes: &[u8]) -> Vec<u8> {
    bytes.to_ascii_lowercase()
}

/// The value of a key, which is made if there is none. Nearly always there is one.
fn slot<'a, V: Default>(map: &'a mut BTreeMap<Vec<u8>, V>, key: &[u8]) -> &'a mut V {
    if !map.contains_key(key) {
        map.insert(key.to_vec(), V::default());
    }
    map.get_mut(key).expect("it was just put there")
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use villein_core::member::{Versions, WireAddr};

    /// A live member with this name, last part of its address, and tags.
    pub(in crate::features::dns) fn member(name: &[u8], last: u8, tags: &[(&str, &str)]) -> Member {
        Member {
            name: name.into(),
            addr: WireAddr::from_ip(IpAddr::from([10, 0, 0, last])),
            port: 7946,
            tags: tags.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect(),
            status: Status::Alive,
            versions: Versions::native(5),
        }
    }

    /// Index of members, each one farther away than the one before.
    pub(in crate::features::dns) fn index(members: impl IntoIterator<Item = Member>) -> Index {
        let at = |(place, member)| (Duration::from_millis(place as u64), member);
        Index::new(members.into_iter().enumerate().map(at).collect(), &Lists::default(), |name| {
            name.starts_with(b"away")
        })
    }

    fn last(host: &Host) -> u8 {
        match host.ip {
            IpAddr::V4(v4) => v4.octets()[3],
            IpAddr::V6(_) => 0,
        }
    }

    #[test]
    fn a_name_has_one_owner() {
        let of = |names: &[&str], asked: &str| {
            let members = names.iter().zip(1..).map(|(name, last)| member(name.as_bytes(), last, &[]));
            index(members).named(asked.as_bytes()).map(last)
        };
        assert_eq!(of(&["web1"], "WEB1"), Some(1));
        assert_eq!(of(&["web1.example", "web2"], "web1"), Some(1));
        assert_eq!(of(&["web1.example", "web1"], "web1"), Some(2));
        assert_eq!(of(&["web1", "web1.example", "web1.other"], "web1"), Some(1));
        assert_eq!(of(&["web1.example", "web1.other"], "web1"), None);
        assert_eq!(of(&["Web1", "web1"], "web1"), Some(2));
        assert_eq!(of(&["WEB1", "Web1", "web1.example"], "web1"), None);
        assert_eq!(of(&[".example", "", &"x".repeat(64)], ""), None);
        assert_eq!(
            of(&["web1.example"], "web1.example"),
            None,
            "a label can have dots, and no member has it"
        );
    }

    #[test]
    fn a_host_that_is_away_keeps_what_no_live_one_has_taken() {
        let away =
            |name: &[u8], last| Member { status: Status::Left, ..member(name, last, &[("role", "web")]) };
        let index = index([
            away(b"away1", 1),
            away(b"away2", 2),
            away(b"away3", 3),
            member(b"new", 2, &[]),
            member(b"away3.b", 4, &[]),
        ]);
        assert_eq!(
            [b"away1", b"away2", b"away3"].map(|name| index.named(name).map(last)),
            [Some(1), None, Some(4)]
        );
        assert_eq!((index.at([10, 0, 0, 1].into()).count(), index.tagged(b"role", b"web").count()), (1, 0));
    }

    #[test]
    fn a_service_counts_instead_of_the_tag_of_its_name() {
        let index = index([
            member(b"a", 1, &[("service", "web"), ("port", "1")]),
            member(b"b", 2, &[("service", "web"), (SERVICES, "!web:2;+db:5")]),
            member(b"c", 3, &[("service", "web"), ("port", "1"), (SERVICES, "+Web:3")]),
            member(b"d", 4, &[(UNAVAILABLE_TAG, "drained"), (SERVICES, "+web:4")]),
        ]);
        let hosts =
            |name: &[u8]| index.tagged(SERVICE, name).map(|host| (last(host), host.port)).collect::<Vec<_>>();
        assert_eq!((hosts(b"web"), hosts(b"db")), (vec![(1, Some(1)), (3, Some(3))], vec![(2, Some(5))]));
        assert!(!index.has_tag(SERVICES.as_bytes()));
    }

    #[test]
    fn a_port_is_a_number() {
        for (text, port) in
            [("80", Some(80)), ("0", None), ("65536", None), ("+80", None), ("", None), ("x", None)]
        {
            assert_eq!(port_of(text.as_bytes()), port, "{text}");
        }
    }

    #[test]
    fn only_who_lives_and_can_be_reached_counts() {
        let dead = Member { status: Status::Failed, ..member(b"a", 1, &[("role", "web")]) };
        let nowhere =
            Member { addr: WireAddr::from_ip(IpAddr::from([0; 4])), ..member(b"b", 2, &[("role", "web")]) };
        let drained = member(b"c", 3, &[("role", "web"), (UNAVAILABLE_TAG, "drained")]);
        let index = index([dead, nowhere, drained, member(b"d", 4, &[("Role", "Web")])]);
        assert_eq!(index.tagged(b"ROLE", b"web").map(last).collect::<Vec<_>>(), [4]);
        assert_eq!(
            [b"a", b"b", b"c", b"d"].map(|name| index.named(name).map(last)),
            [None, None, Some(3), Some(4)]
        );
    }
}
