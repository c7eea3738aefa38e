//! Which members and instances the reply to `instances` has (rpc.md 10).
//!
//! Invariant: a reply that has a service's hosts has all of them, so that a client can tell when an instance is the last one.

use std::collections::BTreeSet;

use super::lists;
use crate::cx::Cx;
use villein_core::text::Text;
use villein_model::service::{Instance, ServiceName};
use villein_rpc::instances::{InstancesOf, scope};

/// A part of the catalog.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Selection {
    /// All members, without instances.
    Members,
    /// All members, with their instances of these services. No names mean all services.
    Services(Vec<Text>),
    /// The same for only these members.
    Hosts { hosts: BTreeSet<Text>, services: Vec<Text> },
}

impl Selection {
    pub(super) fn of(request: InstancesOf, cx: &Cx<'_>) -> Selection {
        let InstancesOf { mut services, scope: word, nodes, id } = request;
        let mut hosts = match str::from_utf8(&word).unwrap_or_default() {
            scope::MEMBERS => return Selection::Members,
            scope::OWN_HOST | scope::NAMES => BTreeSet::new(),
            scope::PROVIDERS => hosts_of(&services, cx),
            scope::OWN_SERVICES => {
                services = own_services(cx);
                hosts_of(&services, cx)
            }
            // A client of a later release can also use a reply that has more than it has asked for.
            _ => return Selection::Services(services),
        };

        hosts.extend(nodes.into_iter().filter(|name| cx.node.member(name).is_some()));
        if !id.is_empty() {
            hosts.extend(hosts_with_id(&id, cx));
        }

        // The reply names these, and clients need their records.
        hosts.insert(cx.node.name().into());
        hosts.extend(cx.leaders.live(cx.node).map(|(_, leader)| leader.name));
        Selection::Hosts { hosts, services }
    }

    /// Whether the reply has this member.
    pub(super) fn has(&self, member: &Text) -> bool {
        match self {
            Selection::Members | Selection::Services(_) => true,
            Selection::Hosts { hosts, .. } => hosts.contains(member),
        }
    }
}

fn hosts_of(services: &[Text], cx: &Cx<'_>) -> BTreeSet<Text> {
    if services.is_empty() {
        return BTreeSet::new();
    }
    lists::providers(services, cx).iter().map(|host| host.member.name.clone()).collect()
}

fn own_services(cx: &Cx<'_>) -> Vec<Text> {
    let names: BTreeSet<ServiceName<&str>> =
        cx.services.all_on(cx.node.name()).map(Instance::service).collect();
    names.into_iter().map(|name| name.0.into()).collect()
}

fn hosts_with_id(id: &Text, cx: &Cx<'_>) -> Vec<Text> {
    let hosts = cx.services.providers();
    let with_id = hosts.filter(|host| host.instances_where(|entry| entry.id == *id).next().is_some());
    with_id.map(|host| host.member.name.clone()).collect()
}
