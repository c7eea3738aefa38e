//! The reply to `instances`: how the agent writes its catalog into it, and how a client reads it.

use std::collections::BTreeSet;

use villein_core::catalog::{self, List, Lists};
use villein_core::text::Text;
use villein_model::service::endpoint::{self, Endpoint};
use villein_model::service::{Instance, SERVICES, Service, ServiceName, Services, State, write};
use villein_rpc::instances::Listed;
use villein_rpc::response::Member;

const STATES: [(State, &str); 4] = [
    (State::Well, "healthy"),
    (State::Ill, "unhealthy"),
    (State::Drained, "drained"),
    (State::Unknown, "starting"),
];

/// The entries of a host that the reply has: the routable instances of these services, or their others. No names mean all services.
pub(crate) fn wanted<'a>(
    list: &'a List,
    services: &BTreeSet<ServiceName<Text>>,
    routable: bool,
) -> impl Iterator<Item = &'a catalog::Instance> {
    let is_wanted = |name: &[u8]| services.is_empty() || services.contains(&ServiceName(name.into()));
    list.instances().iter().filter(move |one| {
        (one.port > 0) == routable
            && is_wanted(one.definition.service())
            && endpoint::valid_service(one).is_some()
    })
}

/// The record of one of those.
pub(crate) fn listed(node: &Text, entry: &catalog::Instance) -> Listed {
    let Endpoint { id, address, host_name, service, .. } =
        Endpoint::read(entry).expect("a wanted entry is valid");
    Listed {
        node: node.clone(),
        id: Text::from(id),
        service: service.name.into(),
        address: host_name.or(address.map(|ip| ip.to_string())).unwrap_or_default().into(),
        port: service.port,
        tags: service.tags,
        state: STATES.iter().find(|(state, _)| *state == service.state).map_or("", |(_, word)| word).into(),
    }
}

/// The inverse of what the agent does. The instances must be sorted by member.
pub fn lists(listed: &[Listed]) -> Lists {
    let instance = |one: &Listed| {
        let state =
            STATES.iter().find(|(_, word)| one.state == **word).map_or(State::Unknown, |(state, _)| *state);
        let service =
            Service { name: one.service.to_string(), port: one.port, tags: one.tags.clone(), state };
        let address = one.address.to_string();
        let (address, host_name) =
            (address.parse().ok(), Some(address).filter(|name| endpoint::is_host_name(name)));
        Endpoint { id: one.id.to_string(), address, host_name, sent_address: None, service, failure: None }
            .listed()
    };
    let hosts = listed.chunk_by(|one, other| one.node == other.node);
    hosts
        .filter_map(|host| Some((host[0].node.clone(), List::new(host.iter().map(instance).collect())?)))
        .collect()
}

/// Gives each member a tag with one entry for each of its services, for commands that count hosts and not instances.
pub fn by_host(mut members: Vec<Member>, services: &Services) -> Vec<Member> {
    for member in &mut members {
        let Some(provider) = services.provider(&member.name) else { continue };
        let best = endpoint::best(provider.announced().map(Instance::endpoint).collect());
        member.tags.insert(SERVICES.into(), write(&best).into());
    }
    members
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(lists: &Lists, services: &[&str]) -> Vec<Listed> {
        let services = services.iter().map(|name| ServiceName(Text::from(*name))).collect();
        let all = lists
            .iter()
            .flat_map(|(node, list)| wanted(list, &services, true).map(move |one| listed(node, one)));
        all.collect()
    }

    #[test]
    fn instance_lists_survive_the_rpc_round_trip() {
        let own = villein_model::service::testing::lists(&[
            ("a", "+web:x:1 !web:y:2:fd00::1 -db:z:3"),
            ("b", "?web:x:4"),
        ]);
        let all =
            |lists: &Lists| lists.iter().map(|(host, list)| (host.clone(), list.clone())).collect::<Vec<_>>();
        assert_eq!(all(&lists(&reply(&own, &[]))), all(&own));
        assert_eq!(reply(&own, &["db"]).iter().map(|one| one.port).collect::<Vec<_>>(), [3]);
    }
}
