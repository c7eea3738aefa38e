//! The rules about clients of the Consul API.

use std::collections::BTreeSet;

use super::rest::{present, serving};
use super::{Oracle, Rule, Verdict, instances};
use crate::agents::plan::{APP, Scope, Service, name};
use crate::agents::site::{SiteHost, SiteWorld};
use crate::network::HostId;

impl Oracle {
    pub(super) fn readers(&mut self, world: &SiteWorld<'_>) -> Verdict {
        for proxy in world.hosts.iter().filter(|proxy| proxy.readers.iter().any(|reader| reader.is_bound)) {
            let all: Vec<_> = world.hosts.iter().flat_map(|host| drained(world, host, proxy.id)).collect();
            for (at, reader) in proxy.readers.iter().enumerate().filter(|(_, reader)| reader.is_bound) {
                for &(host, port) in &all {
                    let has_it = reader
                        .servers
                        .iter()
                        .any(|one| one.0 == name(host) && port.is_none_or(|port| port == one.1));
                    self.require(Rule::DrainsReachReaders, !has_it, || {
                        let (host, proxy) = (name(host), name(proxy.id));
                        format!(
                            "port {port:?} of {host} is drained, but reader {at} on {proxy} has {:?}",
                            reader.servers
                        )
                    })?;
                }
            }
        }
        Ok(())
    }
}

/// The ports of a host to which a load balancer must send no traffic. `None` stands for all.
fn drained(world: &SiteWorld<'_>, host: &SiteHost, proxy: HostId) -> Vec<(HostId, Option<u16>)> {
    let web = world.env.truth.bound_balancers((host.id, Scope::Service(Service::Web)), world.now);
    let all = instances::drains(world, host).chain(web.map(|bound| (Some(Service::Web.port()), *bound)));
    all.filter(|(_, bound)| *bound == proxy).map(|(port, _)| (host.id, port)).collect()
}

/// Compares the lists of all readers with the instances that must get traffic at rest.
pub(in crate::agents) fn disagreement(world: &SiteWorld<'_>) -> Option<String> {
    present(world).find_map(|host| {
        host.role.readers.iter().zip(&host.readers).find_map(|(role, reader)| {
            let wanted: BTreeSet<(String, u16)> = if role.service == APP {
                instances::serving(world)
            } else {
                serving(world, Service::Web).map(|host| (name(host.id), Service::Web.port())).collect()
            };
            (reader.servers != wanted).then(|| {
                format!("{role:?} on {} has {:?}, expected {wanted:?}", name(host.id), reader.servers)
            })
        })
    })
}
