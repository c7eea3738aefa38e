//! Backends outside the cluster, as templates get them: each once, and with IP addresses in place of a DNS name.
//!
//! A name that does not resolve would fail a load balancer's check of the whole file, so its instance is left out.
//!
//! Invariant: the name and the position of a backend do not depend on which of its declarations are in service.

use super::extras::AnyInstance;
use super::record;
use super::selector::{Choice, Chosen};
use crate::host::Host;
use crate::io::is_link_local;
use crate::out_of_service::{self, Reason};
use crate::records::{octets, status};
use crate::service::external::{Place, merge};
use crate::service::{Instance, Provider, Services};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use villein_core::member::Status;
use villein_core::text::Text;
use villein_template::Names;

/// Addresses of one name. Each is a server in a load balancer, and resolvers rarely return more than eight.
const NAME_ADDRESSES: usize = 16;

/// The addresses of each DNS name in lower case, or why it has none.
pub type Addresses = BTreeMap<String, Result<Vec<IpAddr>, String>>;

/// The declarations that a template does not get as they are, by host and ID.
#[derive(Clone, Debug, Default)]
pub(super) struct Externals(BTreeMap<Text, BTreeMap<String, Declaration>>);

#[derive(Clone, Debug)]
struct Declaration {
    place: Place,
    /// Whether the backend has other declarations.
    is_shared: bool,
    /// The first of all its declarations, in any state, which gives the backend its name.
    first: Label,
}

#[derive(Clone, Debug)]
struct Label {
    host: String,
    id: String,
    has_own_id: bool,
}

impl Externals {
    /// Those of the file's own service, and of the services with these names.
    pub(super) fn of(names: &Names, choice: &Choice, services: &Services) -> Externals {
        let hosts: BTreeMap<&Text, &Provider> = match names.listed() {
            Some(listed) => {
                let read = listed.map(str::as_bytes).chain(choice.service().map(Text::as_bytes));
                let hosts = read.flat_map(|service| services.providers_of(service));
                hosts.map(|host| (&host.member.name, &**host)).collect()
            }
            None => services.providers().map(|host| (&host.member.name, &**host)).collect(),
        };

        let mut by_place = BTreeMap::<Place, Vec<Instance<'_>>>::new();
        let is_read = |one: &Instance<'_>| names.contains(one.service().0) || choice.is_for(one.service().0);
        for one in hosts.into_values().flat_map(Provider::announced_backends).filter(is_read) {
            if let Some(place) = one.place() {
                by_place.entry(place).or_default().push(one);
            }
        }
        by_place.retain(|place, all| all.len() > 1 || place.dns_name().is_some());

        let mut externals = Externals::default();
        for (place, all) in by_place {
            let first = Label {
                host: all[0].host().name.to_string(),
                id: all[0].id().to_owned(),
                has_own_id: all[0].has_own_id(),
            };
            let declaration = Declaration { place, is_shared: all.len() > 1, first };
            for one in all {
                let of_host = externals.0.entry(one.host().name.clone()).or_default();
                of_host.insert(one.id().to_owned(), declaration.clone());
            }
        }
        externals
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The name that stands for the addresses of this record.
    pub(super) fn dns_name(&self, host: &Host) -> Option<&str> {
        self.get(host)?.place.dns_name()
    }

    /// The lists of a template that is rendered on the host `me`.
    pub(super) fn apply(&self, chosen: &Chosen, addresses: &Addresses, me: &Host) -> Chosen {
        // A template may select this host's own declaration, so that one is preferred.
        let rank = |host: &Host| {
            (!host.takes_work(), status(&host.member) != Status::Alive, host.member.name != me.member.name)
        };
        let members = self.merged(&chosen.members, |host| host, rank);
        let services = self.merged(&chosen.services, |(_, host)| host, |(_, host)| rank(host));

        let mut applied = Chosen::default();
        for host in members {
            applied.members.extend(self.resolved(host, addresses));
        }
        for (service, host) in services {
            let hosts = self.resolved(host, addresses).into_iter();
            applied.services.extend(hosts.map(|host| (service.clone(), host)));
        }
        applied
    }

    /// The entries of `all_instances`, which keep their DNS names.
    pub(super) fn apply_to_all(&self, all: &[AnyInstance], me: &Host) -> Vec<AnyInstance> {
        let rank = |one: &AnyInstance| (one.health, one.host.member.name != me.member.name);
        let mut applied: Vec<AnyInstance> =
            self.merged(all, |one| &one.host, rank).into_iter().cloned().collect();
        for AnyInstance { host, .. } in &mut applied {
            if let Some(Declaration { place, first, .. }) = self.get(host) {
                record::set_external(&mut host.member.tags, place.dns_name(), &first.name());
            }
        }
        applied
    }

    fn get(&self, host: &Host) -> Option<&Declaration> {
        let (_, id) = record::identity(&host.member.tags)?;
        self.0.get(&host.member.name)?.get(id)
    }

    /// One entry for each backend. Those with several declarations come last, because they belong to no host.
    fn merged<'a, T, R: Ord>(
        &self,
        all: &'a [T],
        host_of: impl Fn(&T) -> &Host,
        rank_of: impl Fn(&T) -> R,
    ) -> Vec<&'a T> {
        let shared_place = |one: &&T| {
            let declaration = self.get(host_of(one))?;
            declaration.is_shared.then_some(&declaration.place)
        };
        let mut merged: Vec<&T> = all.iter().collect();
        merge(&mut merged, shared_place, |one| rank_of(one));
        merged.sort_by_cached_key(shared_place);
        merged
    }

    /// A record for each address of this one.
    fn resolved(&self, host: &Host, addresses: &Addresses) -> Vec<Host> {
        let mut host = host.clone();
        let Some(Declaration { place, first, .. }) = self.get(&host) else { return vec![host] };
        let Some(dns_name) = place.dns_name() else {
            record::set_external(&mut host.member.tags, None, &first.name());
            return vec![host];
        };

        // A service without a healthy instance still has its empty list in `all_services`.
        let ips = match addresses.get(dns_name) {
            Some(Ok(ips)) if host.takes_work() => ips,
            _ => {
                out_of_service::mark(&mut host.member.tags, Reason::Other("unresolved"));
                return vec![host];
            }
        };

        let at_address = |ip: &IpAddr| {
            let mut host = host.clone();
            host.member.addr = octets(*ip);
            let name = format!("{}:{}:{ip}", first.host, first.id);
            record::set_external(&mut host.member.tags, Some(dns_name), &name);
            host
        };
        ips.iter().map(at_address).collect()
    }
}

impl Label {
    fn name(&self) -> String {
        if self.has_own_id { format!("{}:{}", self.host, self.id) } else { self.host.clone() }
    }
}

/// The addresses of a lookup that a file gets on a host with the address `own`. Their order does not depend on the resolver's.
pub fn usable_addresses(found: &[SocketAddr], own: IpAddr) -> Result<Vec<IpAddr>, String> {
    let own = own.to_canonical();

    // Any member can announce a name, and it must not lead to this machine or to a cloud's metadata.
    let is_remote = |ip: &IpAddr| {
        let is_special = ip.is_unspecified() || ip.is_multicast() || is_link_local(*ip);
        !is_special && (!ip.is_loopback() || own.is_loopback())
    };
    let mut ips: Vec<IpAddr> = found.iter().map(|addr| addr.ip().to_canonical()).filter(is_remote).collect();
    if ips.is_empty() {
        return Err("it has only loopback, link-local, multicast or unspecified addresses".to_owned());
    }

    // A resolver also returns the family for which this host has no route.
    if ips.iter().any(|ip| ip.is_ipv4() == own.is_ipv4()) {
        ips.retain(|ip| ip.is_ipv4() == own.is_ipv4());
    }
    ips.sort_unstable();
    ips.dedup();
    ips.truncate(NAME_ADDRESSES);
    Ok(ips)
}

/// Why a file lacks the instances with this name.
pub fn unresolved(dns_name: &str, why: &str) -> String {
    format!("{dns_name} does not resolve ({why})")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usable_addresses_are_sorted_remote_and_of_the_own_family() {
        for (own, found, expected) in [
            ("10.0.0.1", "10.0.0.9 2001:db8::1 10.0.0.8 10.0.0.9", Some("10.0.0.8 10.0.0.9")),
            ("fd00::1", "10.0.0.9 2001:db8::1", Some("2001:db8::1")),
            ("10.0.0.1", "2001:db8::1 127.0.0.1", Some("2001:db8::1")),
            ("10.0.0.1", "0.0.0.0 169.254.0.1 127.0.1.1 ::1", None),
            ("127.0.0.1", "127.0.0.9", Some("127.0.0.9")),
        ] {
            let found: Vec<_> = found.split(' ').map(|ip| SocketAddr::new(ip.parse().unwrap(), 0)).collect();
            let usable = usable_addresses(&found, own.parse().unwrap()).ok();
            let shown = usable.map(|ips| ips.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(" "));
            assert_eq!(shown.as_deref(), expected);
        }
    }
}
