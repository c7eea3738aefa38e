//! The routes below `catalog/`, `health/` and `coordinate/`: the members and instances of the whole cluster.

use super::filter::{Element, Expression, Shape};
use super::json::{self, Check, Context, Entry, encode};
use super::lists::{ConsulList, Key, Lists};
use super::tags;
use crate::api::listing::{Frame, Layout, Reader, Step};
use crate::cx::Cx;
use crate::records::discovery::entries::Entries;
use crate::records::discovery::index::{Index, Topic, host_named};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use villein_core::Node;
use villein_core::catalog::Definition;
use villein_core::coordinate::Coordinate;
use villein_core::member::{Member, MemberHead};
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::service::check_state::Status;
use villein_model::service::endpoint::{Endpoint, is_port_tag};
use villein_model::service::{Health, Instance, Provider, ServiceName};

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
    Coordinates,
    NodeCoordinate(Text),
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
    pub(super) expression: Option<Expression>,
}

impl Resource {
    pub(super) fn topic(&self) -> Topic {
        match self {
            Resource::Service(name) | Resource::ServiceHealth(name) | Resource::ServiceChecks(name) => {
                Topic::service(&name.0)
            }
            Resource::Services | Resource::Node(_) | Resource::NodeServices(_) => Topic::Catalog,
            Resource::Nodes | Resource::Coordinates | Resource::NodeCoordinate(_) => Topic::Nodes,
            Resource::NodeChecks(_) | Resource::Checks(_) => Topic::All,
        }
    }

    /// What a filter expression selects from; `None` if it takes none.
    pub(super) fn shape(&self) -> Option<Shape> {
        match self {
            Resource::Services | Resource::Service(_) => Some(Shape::CatalogEntry),
            Resource::Nodes => Some(Shape::Node),
            Resource::Node(_) | Resource::NodeServices(_) => Some(Shape::Service),
            Resource::ServiceHealth(_) => Some(Shape::HealthEntry),
            Resource::ServiceChecks(_) | Resource::NodeChecks(_) | Resource::Checks(_) => Some(Shape::Check),
            Resource::Coordinates | Resource::NodeCoordinate(_) => None,
        }
    }

    /// Whether it has no check that passes.
    fn omits_passing(&self) -> bool {
        matches!(self, Resource::Checks(Some(Status::Warning | Status::Critical)))
    }

    /// Whether a load balancer could learn of a drain from it.
    pub(super) fn shows_drains(&self) -> bool {
        matches!(self, Resource::ServiceHealth(_) | Resource::ServiceChecks(_) | Resource::Checks(_))
    }
}

impl Read {
    /// A field in its filter that this agent does not know for some hosts of the response.
    pub(super) fn partly_known_field(&self, own_name: &[u8]) -> Option<&'static str> {
        if matches!(&self.resource, Resource::NodeChecks(host) if host.eq_ignore_ascii_case(own_name)) {
            return None;
        }
        self.filter.expression.as_ref()?.local_field()
    }

    /// Whether its response changes without a new index.
    fn depends_on_coordinates(&self) -> bool {
        self.filter.near.is_some()
            || matches!(self.resource, Resource::Coordinates | Resource::NodeCoordinate(_))
    }

    /// Bytes that it takes, roughly.
    fn size(&self) -> usize {
        let name = match &self.resource {
            Resource::Service(name) | Resource::ServiceHealth(name) | Resource::ServiceChecks(name) => {
                name.0.len()
            }
            Resource::Node(name)
            | Resource::NodeServices(name)
            | Resource::NodeChecks(name)
            | Resource::NodeCoordinate(name) => name.len(),
            Resource::Services | Resource::Nodes | Resource::Checks(_) | Resource::Coordinates => 0,
        };
        let tags = self.filter.tags.iter().map(String::len);
        let meta = self.filter.node_meta.iter().map(|(key, value)| key.len() + value.len());
        let expression = self.filter.expression.iter().map(Expression::size);
        tags.chain(meta).chain(expression).chain([name]).map(|bytes| bytes + size_of::<Read>()).sum()
    }
}

impl Filter {
    /// Hosts that have left are in no response. Neither are expelled ones, because Prometheus also scrapes failed hosts.
    fn hosts(&self, all: impl IntoIterator<Item = Arc<Provider>>, node: &Node) -> Vec<Arc<Provider>> {
        let has_meta =
            |member: &Member| self.node_meta.iter().all(|(key, value)| member.tags.get(key) == Some(value));
        let mut hosts: Vec<_> =
            all.into_iter().filter(|host| host.health != Health::Gone && has_meta(&host.member)).collect();
        hosts.retain(|host| node.barred().all(|name| *name != host.member.name));
        if let Some(origin) = self.near.as_ref().and_then(|name| node.coordinate(name)) {
            hosts.sort_by_cached_key(|host| {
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

    fn selects(&self, element: Element<'_>) -> bool {
        self.expression.as_ref().is_none_or(|expression| expression.selects(element))
    }

    fn selects_instance(&self, member: &Member, endpoint: &Endpoint, context: Context<'_>) -> bool {
        self.expression.as_ref().is_none_or(|expression| {
            let (node, service) = (context.node(member), context.service(member, endpoint));
            expression.selects(Element { node: Some(&node), service: Some(&service), checks: &[] })
        })
    }

    /// The work for one element, in elements without a filter.
    fn cost(&self) -> usize {
        let comparisons = self.expression.as_ref().map_or(0, Expression::cost);
        1 + (comparisons + self.tags.len()) / 8
    }

    fn has_tags(&self, endpoint: &Endpoint) -> bool {
        self.tags.is_empty() || {
            let own = tags::list(&endpoint.service.tags);
            self.tags.iter().all(|wanted| own.iter().any(|tag| tag.eq_ignore_ascii_case(wanted)))
        }
    }
}

/// The state of the cluster that a response shows. Each host is a unit, except for `catalog/services`.
#[derive(Debug)]
pub(super) struct Catalog {
    read: Read,
    hosts: Vec<Arc<Provider>>,
    /// Those of the hosts, if the response is about them.
    coordinates: Vec<Option<Coordinate>>,
    entries: Entries,
    datacenter: String,
    own_name: Text,
    services: ServiceTags,
}

/// Each service with the tags of all its instances that the filter selects.
#[derive(Debug, Default)]
struct ServiceTags {
    /// The number of hosts whose instances are in `by_name`, and later in `sorted`.
    visited: usize,
    by_name: BTreeMap<ServiceName, BTreeSet<String>>,
    /// Replicas share a definition, whose tags are decoded once. Only a tag for Traefik's port can differ among them.
    has_port_tag: BTreeMap<Definition, bool>,
    sorted: Vec<(String, BTreeSet<String>)>,
}

impl Catalog {
    /// Begins to read the response at the present index of its topic.
    pub(super) fn open(read: &Read, index: &Index, lists: &mut Lists, cx: &Cx<'_>) -> Reader {
        let node_inputs = if read.depends_on_coordinates() { cx.member_cache.node_inputs() } else { 0 };
        let version = [index.of(&read.resource.topic()), node_inputs];
        lists.open(Key::Catalog(read.clone()), version, || {
            ConsulList::Catalog(Catalog::snapshot(read, index, cx).into())
        })
    }

    fn snapshot(read: &Read, index: &Index, cx: &Cx<'_>) -> Catalog {
        let hosts = hosts(read, index, cx);
        let names = || hosts.iter().map(|host| &host.member.name);
        let coordinates = match read.resource {
            Resource::Coordinates | Resource::NodeCoordinate(_) => {
                names().map(|name| cx.node.coordinate(name).copied()).collect()
            }
            _ => Vec::new(),
        };
        Catalog {
            read: read.clone(),
            coordinates,
            entries: index.entries.snapshot(names()),
            datacenter: cx.settings.consul_datacenter.clone(),
            own_name: cx.node.name().into(),
            services: ServiceTags::default(),
            hosts,
        }
    }

    pub(super) fn weight(&self) -> usize {
        2 * self.read.size() + 64 * self.hosts.len() + size_of_val(&self.coordinates[..])
    }

    pub(super) fn step(&mut self, step: &mut Step) -> bool {
        let Catalog { read, hosts, coordinates, entries, datacenter, own_name, services } = self;
        let context = Context { datacenter, own_name, entries, has_indexes: true };
        let layout = if read.is_pretty { Layout::Adjacent } else { Layout::Compact };
        let array = Frame { layout, ..Frame::array(read.is_pretty) };

        match read.resource {
            Resource::Services => services.step(hosts, read, context, step),
            Resource::Node(_) | Resource::NodeServices(_) => {
                let host = hosts.first();
                step.spend(host.map_or(1, |host| host.len()));
                step.bytes = encode(&host.map(|host| node(host, read, context)), read.is_pretty);
                true
            }
            Resource::Coordinates | Resource::NodeCoordinate(_) => {
                step.json(array, hosts.len(), |unit, step| {
                    if let Some(coordinate) = coordinates[unit].as_ref().map(json::coordinate) {
                        let name = hosts[unit].member.name.to_string();
                        step.spend(1);
                        step.element(&json!({"Node": name, "Segment": "", "Coord": coordinate}));
                    }
                })
            }
            _ => step.json(array, hosts.len(), |unit, step| push_host(&hosts[unit], read, context, step)),
        }
    }
}

impl ServiceTags {
    fn step(&mut self, hosts: &[Arc<Provider>], read: &Read, context: Context<'_>, step: &mut Step) -> bool {
        let ServiceTags { visited, by_name, has_port_tag, sorted } = self;
        let is_complete = step.prepare(visited, hosts.len(), |unit, step| {
            for one in hosts[unit].consul_instances() {
                step.scan(1);
                if has_port_tag.get(one.definition()) == Some(&false) {
                    continue;
                }
                step.spend(read.filter.cost());
                let endpoint = one.endpoint();
                if read.filter.selects_instance(one.host(), &endpoint, context) {
                    let own = &endpoint.service.tags;
                    has_port_tag.insert(one.definition().clone(), own.keys().any(|name| is_port_tag(name)));
                    ServiceName(one.service().0.to_owned()).entry(by_name).extend(tags::list(own));
                }
            }
        });
        if !is_complete {
            return false;
        }

        if !by_name.is_empty() {
            has_port_tag.clear();
            sorted.extend(std::mem::take(by_name).into_iter().map(|(name, tags)| (name.0, tags)));
            sorted.sort_by(|one, other| one.0.cmp(&other.0));
        }
        let close = if read.is_pretty { "}\n" } else { "}" };
        step.json(Frame { open: "{", close, ..Frame::array(read.is_pretty) }, sorted.len(), |unit, step| {
            let (name, tags) = &sorted[unit];
            step.scan(tags.len());
            step.member(name, tags);
        })
    }
}

/// Adds what one host contributes to a list of nodes, instances or checks.
fn push_host(host: &Provider, read: &Read, context: Context<'_>, step: &mut Step) {
    let (member, cost) = (&host.member, read.filter.cost());
    match &read.resource {
        Resource::Service(name) | Resource::ServiceHealth(name) | Resource::ServiceChecks(name) => {
            step.scan(host.len());
            let has_warning = context.has_warning(host);
            for one in host.consul_instances().filter(|one| one.service().is(&name.0)) {
                step.spend(cost);
                push_instance(one, has_warning, read, context, step);
            }
        }
        Resource::NodeChecks(_) | Resource::Checks(_) => {
            step.spend(cost);
            push_checks(context.node_checks(member, context.has_warning(host)), read, step);

            // This host shows the single checks of its instances, which can be ahead of the verdicts in its list.
            let skips_passing = read.resource.omits_passing() && *member.name != *context.own_name;
            for one in host.consul_instances() {
                if skips_passing && one.is_passing() {
                    step.scan(1);
                } else {
                    step.spend(cost);
                    push_checks(context.service_checks(member, &one.endpoint()), read, step);
                }
            }
        }
        _ => {
            let node = context.node(member);
            step.spend(cost);
            if read.filter.selects(Element { node: Some(&node), ..Element::default() }) {
                step.element(&node);
            }
        }
    }
}

/// Whether Consul would answer with status 404. It does so only for the coordinate of a node.
pub(super) fn is_missing(read: &Read, index: &Index, cx: &Cx<'_>) -> bool {
    matches!(read.resource, Resource::NodeCoordinate(_))
        && hosts(read, index, cx).iter().all(|host| cx.node.coordinate(&host.member.name).is_none())
}

/// The hosts that a response is about, in its order.
fn hosts(Read { resource, filter, .. }: &Read, index: &Index, cx: &Cx<'_>) -> Vec<Arc<Provider>> {
    let host = |name: &[u8]| host_named(name, cx);
    match resource {
        Resource::Service(name) | Resource::ServiceHealth(name) | Resource::ServiceChecks(name) => {
            filter.hosts(cx.services.providers_of(name.0.as_bytes()).cloned(), cx.node)
        }
        Resource::Services => filter.hosts(cx.services.providers().cloned(), cx.node),
        Resource::Node(name)
        | Resource::NodeServices(name)
        | Resource::NodeChecks(name)
        | Resource::NodeCoordinate(name) => {
            let in_any_case =
                || host(&name.to_ascii_lowercase()).or_else(|| host(index.with_capitals(name)?));
            filter.hosts(host(name).or_else(in_any_case), cx.node)
        }
        Resource::Checks(_) if resource.omits_passing() => {
            filter.hosts(index.not_passing(cx.node.name()).into_iter().filter_map(host), cx.node)
        }
        Resource::Nodes | Resource::Checks(_) | Resource::Coordinates => {
            filter.hosts(MemberHead::all(cx.node).filter_map(|member| host(member.name)), cx.node)
        }
    }
}

/// Adds what one instance contributes to a response about its service. `has_warning` is about its host.
fn push_instance(one: Instance<'_>, has_warning: bool, read: &Read, context: Context<'_>, step: &mut Step) {
    let (member, endpoint, filter) = (one.host(), one.endpoint(), &read.filter);
    // Consul's `passing` also leaves out an instance with a warning, whether its own or its host's.
    let is_passing = one.health.gets_traffic() && endpoint.verdict().0 == Status::Passing && !has_warning;
    if !filter.has_tags(&endpoint) || filter.only_passing && !is_passing {
        return;
    }
    if let Resource::ServiceChecks(_) = read.resource {
        return push_checks(context.service_checks(member, &endpoint), read, step);
    }

    let (node, service) = (context.node(member), context.service(member, &endpoint));
    if let Resource::Service(_) = read.resource {
        if filter.selects(Element { node: Some(&node), service: Some(&service), checks: &[] }) {
            step.element(&Context::catalog_entry(&node, &service));
        }
        return;
    }

    let checks =
        [context.node_checks(member, has_warning), context.service_checks(member, &endpoint)].concat();
    if filter.selects(Element { node: Some(&node), service: Some(&service), checks: &checks }) {
        step.element(&Entry { node, service, checks });
    }
}

fn push_checks(checks: Vec<Check<'_>>, read: &Read, step: &mut Step) {
    for check in checks {
        let has_other_status =
            matches!(read.resource, Resource::Checks(Some(status)) if status != check.status);
        let element = Element { checks: std::slice::from_ref(&check), ..Element::default() };
        if !has_other_status && read.filter.selects(element) {
            step.element(&check);
        }
    }
}

fn node(host: &Provider, read: &Read, context: Context<'_>) -> Value {
    let endpoints: Vec<_> = host.consul_instances().map(Instance::endpoint).collect();
    let mut by_id: BTreeMap<_, _> =
        endpoints.iter().map(|one| (tags::id(one), context.service(&host.member, one))).collect();
    by_id.retain(|_, service| read.filter.selects(Element { service: Some(service), ..Element::default() }));

    let is_list = matches!(read.resource, Resource::NodeServices(_));
    let services = if is_list { json!(by_id.values().collect::<Vec<_>>()) } else { json!(by_id) };
    json!({"Node": context.node(&host.member), "Services": services})
}
