//! Decides which names members and instances have.
//!
//! One label is a member's name, and two are a tag's value and name, so members and tags cannot collide. Consul's forms
//! (`NAME.node`, `TAG.NAME.service`, and those of RFC 2782) and `NAME.duty` get only the names that this leaves free. A host
//! that is being rebooted keeps its name and its address, and is in no answer for a tag.
//!
//! Invariant: the claims of a member follow from its [`Source`] alone, so they are withdrawn exactly as they were made.

use super::{Host, NODE, SERVICE};
use crate::features::dns::name;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use villein_core::catalog::Definition;
use villein_core::member::{Status, Tags};
use villein_core::text::Text;
use villein_model::service::endpoint::Endpoint;
use villein_model::service::external::Place;
use villein_model::service::{Health, Instance, Provider, SERVICES};
use villein_model::tags::is_reserved;

/// Tag with the port of the service that a member offers.
const PORT: &str = "port";

/// The protocol in a name of RFC 2782 that selects all instances. Any other one is a tag.
const TCP: &[u8] = b"tcp";

/// Beginnings of the tags of an instance that are data for other programs, and give it no name.
const UNNAMED: [&[u8]; 3] = [b"meta.", b"consul.", b"traefik."];

/// All that the index knows of a member.
#[derive(Clone, Debug)]
pub(in crate::features::dns) struct Source {
    pub(super) provider: Arc<Provider>,
    /// Whether it has announced that it will be back.
    pub(super) is_away: bool,
    /// The names of the duties that it leads.
    duties: Vec<Vec<u8>>,
    /// Whether it has records. The index decides that, because it depends on who else has its address.
    pub(super) is_listed: bool,
}

/// The reason for a claim. Of all claims to a name, only those with the lowest rank count.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Rank {
    /// A tag, or a service with this many dots: `a.b.service` is the tag `a` of `b` before it is the service `a.b`.
    Shared {
        dots: usize,
    },
    /// A form of RFC 2782 for this other name.
    Alias(Text),
    Duty,
    /// Names that differ only in case are one name in DNS, and so are those that begin with the same label.
    Member {
        is_absent: bool,
        is_partial: bool,
        has_capitals: bool,
    },
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Claim {
    pub(super) name: Vec<u8>,
    pub(super) rank: Rank,
    /// `None` if it gets no traffic. It still holds the name, or its requests would go to whoever has the next rank.
    pub(super) host: Option<Host>,
}

/// What decides the claims of one instance. Comparing this is cheaper than making them.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Offer<'a> {
    definition: &'a Definition,
    pub(super) host: Option<Host>,
    /// The name of an external host, encoded with the root.
    pub(super) external: Option<Vec<u8>>,
    /// Set if other hosts can declare the same backend.
    pub(super) place: Option<Place>,
}

impl Source {
    pub(in crate::features::dns) fn new(
        provider: Arc<Provider>,
        is_away: bool,
        duties: Vec<Vec<u8>>,
    ) -> Source {
        Source { provider, is_away, duties, is_listed: false }
    }

    pub(super) fn ip(&self) -> IpAddr {
        self.provider.member.addr.ip()
    }

    pub(super) fn is_alive(&self) -> bool {
        self.provider.member.status == Status::Alive
    }

    /// The member itself, if it has records.
    pub(super) fn host(&self, slot: u32) -> Option<Host> {
        let port = self.provider.member.tags.get(PORT.as_bytes()).and_then(|port| port_of(port));
        self.is_listed.then(|| Host { slot, position: 0, ip: Some(self.ip()), port, is_at_member: true })
    }

    /// The claims for its name, its duties and its tags.
    pub(super) fn own_claims(&self, slot: u32) -> BTreeSet<Claim> {
        let member = &self.provider.member;
        let mut claims = BTreeSet::new();
        let Some(host) = self.host(slot) else { return claims };
        let mut claim = |name: Option<Vec<u8>>, rank: Rank, gets_traffic: bool| {
            claims.extend(name.map(|name| Claim { name, rank, host: gets_traffic.then_some(host) }));
        };

        let rank = |part: &[u8]| Rank::Member {
            is_absent: !self.is_alive(),
            is_partial: part.len() < member.name.len(),
            has_capitals: part.iter().any(u8::is_ascii_uppercase),
        };
        let label = name::dotted(&member.name).next().unwrap_or_default();
        claim(name::of([label]), rank(label), true);
        claim(name::of([label, NODE]), rank(label), true);
        claim(name::of(name::dotted(&member.name).chain([NODE])), rank(&member.name), true);

        for duty in &self.duties {
            claim(Some(duty.clone()), Rank::Duty, true);
        }

        let is_in_service = Health::of_host(member.status, &member.tags).gets_traffic();
        for (tag, value) in member.tags.iter().filter(|(tag, _)| **tag != SERVICES) {
            // A service counts instead of a tag that says the same.
            let is_service = tag.eq_ignore_ascii_case(SERVICE)
                && self.provider.all_instances().any(|one| one.service().is(value));
            if !is_service {
                claim(name::of([&value[..], &tag[..]]), Rank::Shared { dots: 0 }, is_in_service);
            }
        }
        claims
    }

    /// Its instances, in the order of their positions.
    pub(super) fn offers(&self, slot: u32) -> Vec<Offer<'_>> {
        if self.is_alive() && !self.is_listed {
            return Vec::new();
        }
        let instances = self.provider.all_instances().zip(1..);
        instances.map(|(one, position)| Offer::new(one, slot, position)).collect()
    }
}

impl<'a> Offer<'a> {
    fn new(one: Instance<'a>, slot: u32, position: u32) -> Offer<'a> {
        let definition = one.definition();
        let ip = one.addr().ip();
        if !one.health.gets_traffic() || !can_be_reached(ip) {
            return Offer { definition, host: None, external: None, place: None };
        }

        if !one.is_routable()
            && let Endpoint { host_name: Some(external), service, .. } = one.endpoint()
        {
            let external = name::of(name::dotted(external.as_bytes())).map(|name| [name, vec![0]].concat());
            let port = Some(service.port).filter(|port| *port > 0);
            let host =
                external.is_some().then_some(Host { slot, position, ip: None, port, is_at_member: false });
            return Offer { definition, host, external, place: one.place() };
        }

        let port = one.is_routable().then(|| one.addr().port());
        let host = Host { slot, position, ip: Some(ip), port, is_at_member: ip == one.host().addr.ip() };
        Offer { definition, host: Some(host), external: None, place: one.place() }
    }

    pub(super) fn claims(&self) -> impl Iterator<Item = Claim> {
        let service = self.definition.service();
        let dots = name::dotted(service).count() - 1;
        let names = instance_names(service, &self.definition.tags());
        names.into_iter().map(move |name| Claim { name, rank: Rank::Shared { dots }, host: self.host })
    }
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
pub(super) fn rfc_2782(name: &[u8]) -> [Option<Vec<u8>>; 2] {
    let mut labels = name::labels(name);
    let (service, tag) = match std::array::from_fn(|_| labels.next()) {
        [Some(service), Some(SERVICE), None, _] => (service, TCP),
        [Some(tag), Some(service), Some(SERVICE), None] if tag != TCP => (service, tag),
        _ => return [None, None],
    };
    let [service, tag] = [service, tag].map(|label| [b"_", label].concat());
    [name::of([&service[..], &tag[..], SERVICE]), name::of([&service[..], &tag[..]])]
}

/// Whether the address belongs to one machine. To connect to `0.0.0.0` is to connect to oneself.
pub(super) fn can_be_reached(ip: IpAddr) -> bool {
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
