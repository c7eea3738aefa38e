//! The routes below `catalog/` and `health/`: the members and instances of the whole cluster.

use super::json::{Array, Context, Entry, encode};
use super::tags;
use crate::cx::Cx;
use crate::model::service::check_state::Status;
use crate::model::service::endpoint::{Endpoint, is_port_tag};
use crate::model::service::{Health, Instance, Provider, ServiceName};
use crate::ops::discovery::index::{Index, Topic};
use serde_json::{Value, json};
use std::sync::Arc;
use villein_core::Node;
use villein_core::internal::catalog::Definition;
use villein_core::internal::{MemberHead, barred};
use villein_core::member::Member;
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_sorted::internal::{SortedMap, SortedSet, StableSort};

/// All that decides the body of a response, beside the state of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Read {
    pub(super) resource: Resource,
    pub(super) filter: Filter,
    pub(super) is_pretty: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Resource {
    Services,
    Service(ServiceName),
    Nodes,
    Node(Text),
    /// The same with its instances as a list.
    NodeServices(Text),
    ServiceHealth(ServiceName),
    ServiceChecks(ServiceName),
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
                Topic::service(&name.0)
            }
            Resource::Services | Resource::Node(_) | Resource::NodeServices(_) => Topic::Catalog,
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
                name.0.len()
            }
            Resource::Node(name) | Resource::NodeServices(name) | Resource::NodeChecks(name) => name.len(),
            Resource::Services | Resource::Nodes | Resource::Checks(_) => 0,
        };
        let tags = self.filter.tags.iter().map(String::len);
        let meta = self.filter.node_meta.iter().map(|(key, value)| key.len() + value.len());
        tags.chain(meta).chain([name]).map(|bytes| bytes + size_of::<Read>()).sum()
    }
}

impl Filter {
    /// Hosts that have left are in no response. Neither are expelled ones, because Prometheus also scrapes failed hosts.
    fn hosts(&self, all: impl IntoIterator<Item = Arc<Provider>>, node: &Node) -> Vec<Arc<Provider>> {
        let has_meta =
            |member: &Member| self.node_meta.iter().all(|(key, value)| member.tags.get(key) == Some(value));
        let mut hosts: Vec<_> =
            all.into_iter().filter(|host| host.health != Health::Gone && has_meta(&host.member)).collect();
        hosts.retain(|host| barred(node).all(|name| *name != host.member.name));
        if let Some(origin) = self.near.as_ref().and_then(|name| node.coordinate(name)) {
            hosts.stable_sort_by_key(|host| {
                let member = &host.member;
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

/// The body of the response.
pub(super) fn render(read: &Read, index: &Index, cx: &Cx<'_>) -> Vec<u8> {
    let Read { resource, filter, is_pretty } = read;
    let (context, mut array) = (Context::new(&index.entries, cx), Array::new(*is_pretty));
    // Consul's nodes include the hosts without an instance.
    let host = |name: &[u8]| {
        cx.services
            .provider(name)
            .cloned()
            .or_else(|| Some(Arc::new(Provider::new(cx.node.member(name)?, None))))
    };
    let (hosts, service) = match resource {
        Resource::Service(name) | Resource::ServiceHealth(name) | Resource::ServiceChecks(name) => {
            (filter.hosts(cx.services.providers_of(name.0.as_bytes()).cloned(), cx.node), &*name.0)
        }
        Resource::Services => (filter.hosts(cx.services.providers().cloned(), cx.node), ""),
        Resource::Node(name) | Resource::NodeServices(name) | Resource::NodeChecks(name) => {
            let in_any_case =
                || host(&name.to_ascii_lowercase()).or_else(|| host(index.with_capitals(name)?));
            (filter.hosts(host(name).or_else(in_any_case), cx.node), "")
        }
        Resource::Nodes | Resource::Checks(_) => {
            (filter.hosts(MemberHead::all(cx.node).filter_map(|member| host(member.name)), cx.node), "")
        }
    };
    let instances =
        hosts.iter().flat_map(|host| host.all_instances()).filter(|one| one.service().is(service));
    let instances =
        instances.map(|one| (one, one.endpoint())).filter(|(_, endpoint)| filter.has_tags(endpoint));
    match resource {
        Resource::Services => return encode(&services(&hosts), *is_pretty),
        Resource::Node(_) | Resource::NodeServices(_) => {
            let is_list = matches!(resource, Resource::NodeServices(_));
            return encode(&hosts.first().map(|host| node(host, is_list, context)), *is_pretty);
        }
        Resource::Nodes => hosts.iter().for_each(|host| array.push(&context.node(&host.member))),
        Resource::Service(_) => {
            instances.for_each(|(one, endpoint)| array.push(&context.catalog_entry(one.host(), &endpoint)));
        }
        Resource::ServiceHealth(_) => {
            for (one, endpoint) in instances {
                // Consul's `passing` also leaves out an instance with a warning.
                if !filter.only_passing
                    || one.health.gets_traffic() && endpoint.verdict().0 == Status::Passing
                {
                    let member = one.host();
                    let checks =
                        [context.node_checks(member), context.service_checks(member, &endpoint)].concat();
                    array.push(&Entry {
                        node: context.node(member),
                        service: context.service(member, &endpoint),
                        checks,
                    });
                }
            }
        }
        Resource::ServiceChecks(_) => {
            for (one, endpoint) in instances {
                context.service_checks(one.host(), &endpoint).iter().for_each(|check| array.push(check));
            }
        }
        Resource::NodeChecks(_) => push_checks(&hosts, None, context, &mut array),
        Resource::Checks(status) => push_checks(&hosts, *status, context, &mut array),
    }
    array.finish()
}

fn node(host: &Provider, is_list: bool, context: Context<'_>) -> Value {
    let endpoints: Vec<_> = host.all_instances().map(Instance::endpoint).collect();
    let by_id: SortedMap<_, _> =
        endpoints.iter().map(|one| (tags::id(one), context.service(&host.member, one))).collect();
    let services = if is_list { json!(by_id.values().collect::<Vec<_>>()) } else { json!(by_id) };
    json!({"Node": context.node(&host.member), "Services": services})
}

/// Each service with the tags of all its instances.
fn services(hosts: &[Arc<Provider>]) -> SortedMap<&str, SortedSet<String>> {
    let mut services = SortedMap::<_, SortedSet<_>>::new();
    // Replicas share a definition, whose tags are decoded once. Only a tag for Traefik's port can differ among them.
    let mut has_port_tag = SortedMap::<&Definition, bool>::new();
    for one in hosts.iter().flat_map(|host| host.all_instances()) {
        if has_port_tag.get(&one.definition()) != Some(&false) {
            let own = one.endpoint().service.tags;
            has_port_tag.insert(one.definition(), own.keys().any(|name| is_port_tag(name)));
            one.service().entry(&mut services).extend(tags::list(&own));
        }
    }
    services.into_iter().map(|(name, tags)| (name.0, tags)).collect()
}

fn push_checks(hosts: &[Arc<Provider>], status: Option<Status>, context: Context<'_>, array: &mut Array) {
    for host in hosts {
        let endpoints: Vec<_> = host.all_instances().map(Instance::endpoint).collect();
        let of_services = endpoints.iter().flat_map(|one| context.service_checks(&host.member, one));
        let all = context.node_checks(&host.member).into_iter().chain(of_services);
        all.filter(|check| status.is_none_or(|status| check.status == status))
            .for_each(|check| array.push(&check));
    }
}
