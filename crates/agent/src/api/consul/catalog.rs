//! The routes below `catalog/` and `health/`: the members and instances of the whole cluster.

use super::json::{Array, Context, Entry, Status, encode};
use super::tags;
use crate::cx::Cx;
use crate::model::service::endpoint::Endpoint;
use crate::ops::discovery::index::{Index, Topic};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use villein_core::Node;
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_rpc::response::Member;

/// All that decides the body of a response, beside the state of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Read {
    pub(super) resource: Resource,
    pub(super) filter: Filter,
    pub(super) is_pretty: bool,
}

/// Names of services are in lower case.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Resource {
    Services,
    Service(String),
    Nodes,
    Node(Text),
    ServiceHealth(String),
    ServiceChecks(String),
    NodeChecks(Text),
    /// The checks with this status, or all.
    Checks(Option<Status>),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Filter {
    pub(super) only_passing: bool,
    /// An instance needs them all.
    pub(super) tags: Vec<String>,
    /// A host needs them all.
    pub(super) node_meta: Vec<(Text, Text)>,
    /// Sorts by the distance from this member.
    pub(super) near: Option<Text>,
}

impl Resource {
    pub(super) fn topic(&self) -> Topic {
        match self {
            Resource::Service(name) | Resource::ServiceHealth(name) | Resource::ServiceChecks(name) => {
                Topic::Service(name.clone())
            }
            Resource::Services | Resource::Node(_) => Topic::Catalog,
            Resource::Nodes => Topic::Nodes,
            Resource::NodeChecks(_) | Resource::Checks(_) => Topic::All,
        }
    }

    /// Whether a load balancer could learn of a drain from it.
    pub(super) fn shows_drains(&self) -> bool {
        matches!(self, Resource::ServiceHealth(_) | Resource::ServiceChecks(_) | Resource::Checks(_))
    }
}

impl Read {
    /// Bytes that it takes, roughly.
    pub(super) fn size(&self) -> usize {
        let name = match &self.resource {
            Resource::Service(name) | Resource::ServiceHealth(name) | Resource::ServiceChecks(name) => {
                name.len()
            }
            Resource::Node(name) | Resource::NodeChecks(name) => name.len(),
            Resource::Services | Resource::Nodes | Resource::Checks(_) => 0,
        };
        let tags = self.filter.tags.iter().map(String::len);
        let meta = self.filter.node_meta.iter().map(|(key, value)| key.len() + value.len());
        tags.chain(meta).chain([name]).map(|bytes| bytes + size_of::<Read>()).sum()
    }
}

impl Filter {
    fn hosts<'a>(&self, all: impl Iterator<Item = &'a Member>, node: &Node) -> Vec<&'a Member> {
        let has_meta =
            |member: &&Member| self.node_meta.iter().all(|(key, value)| member.tags.get(key) == Some(value));
        let mut hosts: Vec<&Member> = all.filter(has_meta).collect();
        if let Some(origin) = self.near.as_ref().and_then(|name| node.coordinate(name)) {
            hosts.sort_by_cached_key(|member| {
                let is_origin = self.near.as_ref() == Some(&member.name);
                (
                    !is_origin,
                    node.coordinate(&member.name).map_or(Duration::MAX, |other| origin.distance(other)),
                )
            });
        }
        hosts
    }

    fn has_tags(&self, endpoint: &Endpoint) -> bool {
        self.tags.is_empty() || {
            let own = tags::list(&endpoint.service.tags);
            self.tags.iter().all(|wanted| own.iter().any(|tag| tag.eq_ignore_ascii_case(wanted)))
        }
    }
}

/// The body of the response. `current` is the index of its topic.
pub(super) fn render(read: &Read, current: u64, index: &Index, cx: &Cx<'_>) -> Vec<u8> {
    let Read { resource, filter, is_pretty } = read;
    let (context, mut array) =
        (Context { datacenter: &cx.settings.consul_datacenter, index: current }, Array::new(*is_pretty));
    let everywhere = || filter.hosts(index.nodes(), cx.node);
    let instances = |name| {
        let of_host = move |member| {
            index.endpoints(member, Some(name)).into_iter().map(move |endpoint| (member, endpoint))
        };
        filter
            .hosts(index.hosts_of(name), cx.node)
            .into_iter()
            .flat_map(of_host)
            .filter(|(_, endpoint)| filter.has_tags(endpoint))
    };
    match resource {
        Resource::Services => return encode(&services(&everywhere(), index), *is_pretty),
        Resource::Node(name) => {
            let node = index.node(name).map(|member| {
                let endpoints = index.endpoints(member, None);
                let services: BTreeMap<_, _> =
                    endpoints.iter().map(|one| (tags::id(one), context.service(member, one))).collect();
                json!({"Node": context.node(member), "Services": services})
            });
            return encode(&node, *is_pretty);
        }
        Resource::Nodes => everywhere().into_iter().for_each(|member| array.push(&context.node(member))),
        Resource::Service(name) => {
            instances(name).for_each(|(member, one)| array.push(&context.catalog_entry(member, &one)));
        }
        Resource::ServiceHealth(name) => {
            for (member, one) in instances(name) {
                let checks = [context.node_checks(member), context.service_checks(member, &one)].concat();
                if !filter.only_passing || checks.iter().all(|check| check.status == Status::Passing) {
                    array.push(&Entry {
                        node: context.node(member),
                        service: context.service(member, &one),
                        checks,
                    });
                }
            }
        }
        Resource::ServiceChecks(name) => {
            for (member, one) in instances(name) {
                context.service_checks(member, &one).iter().for_each(|check| array.push(check));
            }
        }
        Resource::NodeChecks(name) => push_checks(index.node(name), None, index, context, &mut array),
        Resource::Checks(status) => push_checks(everywhere(), *status, index, context, &mut array),
    }
    array.finish()
}

/// Each service with the tags of all its instances.
fn services(hosts: &[&Member], index: &Index) -> BTreeMap<String, BTreeSet<String>> {
    let mut services = BTreeMap::<_, BTreeSet<_>>::new();
    for Endpoint { service, .. } in hosts.iter().flat_map(|member| index.endpoints(member, None)) {
        services.entry(service.name).or_default().extend(tags::list(&service.tags));
    }
    services
}

fn push_checks<'a>(
    hosts: impl IntoIterator<Item = &'a Member>,
    status: Option<Status>,
    index: &Index,
    context: Context<'_>,
    array: &mut Array,
) {
    for member in hosts {
        let endpoints = index.endpoints(member, None);
        let of_services = endpoints.iter().flat_map(|one| context.service_checks(member, one));
        let all = context.node_checks(member).into_iter().chain(of_services);
        all.filter(|check| status.is_none_or(|status| check.status == status))
            .for_each(|check| array.push(&check));
    }
}
