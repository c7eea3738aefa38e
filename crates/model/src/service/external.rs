//! Backends outside the cluster, which several hosts may declare.
//!
//! Declarations with the same service, explicit address and port are one backend for templates, DNS and the counts. Each host
//! checks and drains only its own declaration, so the backend has the best [`Health`] among them: it gets traffic
//! while any declaration does.
//!
//! Invariant: an instance without an address of its own is never merged.

use super::{Health, Instance, ServiceName, Services, State};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// What identifies a backend, whichever host declares it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    service: ServiceName,
    address: Address,
    port: u16,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Address {
    Ip(IpAddr),
    /// In lower case.
    Name(String),
}

impl Place {
    /// The name that stands for its addresses, in lower case.
    pub fn dns_name(&self) -> Option<&str> {
        match &self.address {
            Address::Name(name) => Some(name),
            Address::Ip(_) => None,
        }
    }
}

impl Instance<'_> {
    /// `None` unless it is a backend with an address of its own.
    pub fn place(self) -> Option<Place> {
        let address = if self.is_routable() {
            let ip = self.entry.address?.to_canonical();
            // Each machine has its own loopback addresses. Only a cluster on one machine shares them.
            if ip.is_loopback() && !self.host().addr.ip().to_canonical().is_loopback() {
                return None;
            }
            Address::Ip(ip)
        } else if self.is_backend() {
            Address::Name(self.dns_name()?.to_ascii_lowercase())
        } else {
            return None;
        };
        Some(Place { service: ServiceName(self.service().0.to_owned()), address, port: self.port() })
    }
}

impl Services {
    /// The declarations of this instance's backend that are not drained. One that is unhealthy or whose host has failed counts,
    /// because it brings the traffic back when it recovers.
    pub fn undrained_declarations<'a>(&'a self, one: Instance<'a>) -> Vec<Instance<'a>> {
        let Some(place) = one.place() else { return Vec::new() };
        let is_drained =
            |other: &Instance<'_>| other.health == Health::Drained || other.state() == State::Drained;
        let all = self.named(one.service().0.as_bytes());
        all.filter(|other| !is_drained(other) && other.place().as_ref() == Some(&place)).collect()
    }
}

/// Keeps one declaration of each place: the first of those with the lowest rank. All that stay keep their order.
pub fn merge<'a, T, R: Ord>(
    all: &mut Vec<T>,
    place_of: impl Fn(&T) -> Option<&'a Place>,
    rank_of: impl Fn(&T) -> R,
) {
    let mut best = BTreeMap::<&Place, usize>::new();
    for (at, one) in all.iter().enumerate() {
        if let Some(place) = place_of(one) {
            let known = best.entry(place).or_insert(at);
            if rank_of(one) < rank_of(&all[*known]) {
                *known = at;
            }
        }
    }

    let mut positions = 0..;
    all.retain(|one| {
        let at = positions.next();
        place_of(one).is_none_or(|place| best.get(place).copied() == at)
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::testing::{provider, shown};

    #[test]
    fn merge_keeps_the_best_declaration_of_each_service_address_and_port() {
        for (listed, expected) in [
            ("!db:a:1:10.0.0.9 +DB:b:1:10.0.0.9 +db:c:1:10.0.0.9", "DB:b healthy"),
            ("-db:a:1:db.example !db:b:1:DB.example", "db:b unhealthy"),
            ("+db:a:1:10.0.0.9 +db:b:2:10.0.0.9", "db:a healthy, db:b healthy"),
            ("+db:a:1:10.0.0.9 +web:b:1:10.0.0.9", "db:a healthy, web:b healthy"),
            ("+db:a:1 +db:b:1:10.0.0.1", "db:a healthy, db:b healthy"),
            ("+db:a:1:127.0.0.1 +db:b:1:127.0.0.1", "db:a healthy, db:b healthy"),
        ] {
            let host = provider("", listed);
            let places: Vec<_> = host.instances().map(Instance::place).collect();
            let mut all: Vec<_> = host.instances().zip(&places).collect();
            merge(&mut all, |(_, place)| place.as_ref(), |(one, _)| one.health);
            assert_eq!(shown(all.into_iter().map(|(one, _)| one)), expected);
        }
    }
}
