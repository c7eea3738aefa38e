//! The routes below `agent/` and `status/` that read: what this agent knows first hand. Only [`hashed_service`] can block.

use std::collections::BTreeMap;

use super::filter::{Element, Expression, Shape};
use super::json::{self, Check, Context, Service, VERSION, encode, node_id};
use super::leader::Servers;
use super::{Sources, params, refuse, tags};
use crate::api::http::request::Request;
use crate::api::http::response::{JSON, Response};
use crate::cx::Cx;
use crate::view::View;
use serde_json::{Value, json};
use villein_config::entry::service::Source;
use villein_core::member::Member;
use villein_model::contact::StaleReason;
use villein_model::service::ServiceName;
use villein_model::service::check_state::Status;
use villein_model::service::endpoint::{Endpoint, native_id};
use xxhash_rust::xxh64::xxh64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Local {
    Agent,
    Services,
    Checks,
    /// The health of the instance with this ID, or of all that have this name.
    HealthById(String),
    HealthByName(String),
    Leader,
    Peers,
    Datacenters,
}

/// The response of `agent/service/ID`, with the hash by which a client waits for the next one.
#[derive(Debug)]
pub(super) struct HashedService {
    body: Value,
    pub(super) hash: String,
}

impl HashedService {
    pub(super) fn response(&self, is_pretty: bool) -> Response {
        let headers = format!("X-Consul-ContentHash: {}\r\n", self.hash).into();
        Response { headers, ..Response::new(JSON, encode(&self.body, is_pretty)) }
    }
}

/// The filter expression of a request. `Err` is a refusal.
pub(super) fn expression(what: &Local, request: &Request) -> Result<Option<Expression>, Response> {
    match what {
        Local::Services => params::expression(request, Shape::Service),
        Local::Checks => params::expression(request, Shape::Check),
        _ => Ok(None),
    }
}

/// `Err` is a response with another status than 200.
pub(super) fn respond(
    what: &Local,
    request: &Request,
    filter: Option<&Expression>,
    from: &Sources<'_>,
    cx: &Cx<'_>,
) -> Result<Response, Response> {
    let context = Context { has_indexes: false, ..Context::new(&from.discovery.index.entries, cx) };
    let (own, view) = (cx.node.local_member(), from.view);
    let is_known = || cx.stale_services().map_or(Ok(()), |reason| Err(refuse(503, reason.text())));
    // An agent that does not know its cluster cannot know that it has no store.
    let servers =
        || Servers::of_store(view, cx).map_or_else(|| is_known().map(|()| Servers::this_agent(cx)), Ok);
    let selects = |element: Element<'_>| filter.is_none_or(|filter| filter.selects(element));

    let body = match what {
        Local::Agent => agent(&own, context, view, cx),
        Local::Datacenters => json!([context.datacenter]),
        Local::Leader => json!(servers()?.leader_text()),
        Local::Peers => json!(servers()?.peers),
        Local::HealthById(_) | Local::HealthByName(_) => return health(what, request, (&own, context), view),
        Local::Services => {
            let endpoints = endpoints(view)?;
            let mut all: BTreeMap<_, _> =
                endpoints.iter().map(|one| (tags::id(one), service(one, (&own, context), view))).collect();
            all.retain(|_, service| selects(Element { service: Some(service), ..Element::default() }));
            json!(all)
        }
        Local::Checks => {
            let endpoints = endpoints(view)?;
            let mut all = checks(endpoints.iter().map(Some).chain([None]), (&own, context), view);
            all.retain(|check| {
                selects(Element { checks: std::slice::from_ref(check), ..Element::default() })
            });
            json!(all.into_iter().map(|check| (check.id.clone(), check)).collect::<BTreeMap<_, _>>())
        }
    };
    Ok(Response::new(JSON, encode(&body, request.parameter("pretty").is_some())))
}

/// The instance with this ID. `Err` says that there is none.
pub(super) fn hashed_service(id: &str, from: &Sources<'_>, cx: &Cx<'_>) -> Result<HashedService, Response> {
    let context = Context { has_indexes: false, ..Context::new(&from.discovery.index.entries, cx) };
    let (endpoint, _) = find(id, from.view)?.ok_or_else(|| unknown(id))?;

    let mut body = json!(service(&endpoint, (&cx.node.local_member(), context), from.view));
    let hash = format!("{:016x}", xxh64(&encode(&body, false), 0));
    body["ContentHash"] = hash.as_str().into();
    Ok(HashedService { body, hash })
}

/// A registration reads back as it was sent.
fn service<'a>(
    endpoint: &'a Endpoint,
    (own, context): (&Member, Context<'a>),
    view: View<'_>,
) -> Service<'a> {
    let mut service = context.service(own, endpoint);
    if let Some(sent) = view.features.instances.report().as_sent(&endpoint.id).cloned() {
        (service.tags, service.address) = (sent.tags, sent.address);
    }
    service
}

/// The checks of these instances, where `None` is the host. TTL checks have their latest output.
fn checks<'a>(
    of: impl IntoIterator<Item = Option<&'a Endpoint>>,
    (own, context): (&'a Member, Context<'a>),
    view: View<'a>,
) -> Vec<Check<'a>> {
    let (mut all, outputs) = (Vec::new(), view.features.instances.report().outputs());
    for instance in of {
        all.extend(context.own_checks(own, instance));
        all.extend(
            instance
                .map_or_else(|| context.node_maintenance(own), |one| context.service_maintenance(own, one)),
        );
    }
    for check in &mut all {
        check.output = outputs.get(&*check.id).unwrap_or(&check.output);
    }
    all
}

/// `agent/health/service`, whose status is that of the worst check. Load balancers probe it.
fn health(
    what: &Local,
    request: &Request,
    (own, context): (&Member, Context<'_>),
    view: View<'_>,
) -> Result<Response, Response> {
    let mut found = endpoints(view)?;
    found.retain(|one| match what {
        Local::HealthById(id) => one.id == native_id(id),
        _ => matches!(what, Local::HealthByName(name) if ServiceName(name).is(&one.service.name)),
    });
    let word = |(is_maintenance, status)| if is_maintenance { json!("maintenance") } else { json!(status) };
    let entry = |one| {
        let checks = checks([Some(one), None], (own, context), view);
        let worst = checks
            .iter()
            .map(|check| (check.is_maintenance(), check.status))
            .max()
            .unwrap_or((false, Status::Passing));
        (
            worst,
            json!({"AggregatedStatus": word(worst), "Service": service(one, (own, context), view), "Checks": checks}),
        )
    };
    let (states, entries): (Vec<_>, Vec<_>) = found.iter().map(entry).unzip();
    let worst = states.into_iter().max().ok_or_else(|| refuse(404, "this host has no such instance"))?;
    let status = match worst.1 {
        Status::Passing => 200,
        Status::Warning => 429,
        Status::Critical => 503,
    };
    if request.parameter("format").is_some_and(|format| *format == "text")
        || request.accept.starts_with("text/plain")
    {
        return Ok(refuse(status, word(worst).as_str().unwrap_or_default()));
    }
    let body = if let Local::HealthById(_) = what { json!(entries[0]) } else { json!(entries) };
    Ok(Response { status, ..Response::new(JSON, encode(&body, request.parameter("pretty").is_some())) })
}

/// The instances of this host. The catalog may have a new one a moment later, and a client reads what it has just written.
fn endpoints(view: View<'_>) -> Result<Vec<Endpoint>, Response> {
    let all = view.features.health.report().instances().ok_or_else(starting)?;
    Ok(all.map(|(endpoint, _)| endpoint).collect())
}

/// The instance with this ID and its source, if this host has it.
pub(super) fn find<'a>(id: &str, view: View<'a>) -> Result<Option<(Endpoint, &'a Source)>, Response> {
    require_instances(view)?;
    Ok(view.features.health.report().instance(&native_id(id)))
}

/// Refuses a request until the agent knows all instances of this host.
pub(super) fn require_instances(view: View<'_>) -> Result<(), Response> {
    if view.features.health.report().knows_instances() { Ok(()) } else { Err(starting()) }
}

fn starting() -> Response {
    refuse(503, StaleReason::AwaitingInstances.text())
}

pub(super) fn unknown(id: &str) -> Response {
    refuse(404, &format!("this host has no instance with the ID '{id}'"))
}

fn agent(own: &Member, context: Context<'_>, view: View<'_>, cx: &Cx<'_>) -> Value {
    let servers = Servers::of_store(view, cx).unwrap_or_else(|| Servers::this_agent(cx));
    let stats = json!({
        "build": {"version": VERSION, "villein": env!("CARGO_PKG_VERSION")},
        "consul": {"acl": "disabled", "server": "false", "leader_addr": servers.leader_text()},
        "serf_lan": {"members": cx.node.stats().members.to_string()},
    });
    json!({
        "Config": {
            "Datacenter": context.datacenter, "PrimaryDatacenter": context.datacenter, "NodeName": own.name.to_string(),
            "NodeID": node_id(cx.node.name()), "Revision": "", "Server": false, "Version": VERSION,
        },
        "DebugConfig": {"ConnectEnabled": false, "GRPCPort": -1},
        "Coord": cx.node.coordinate(&own.name).map(json::coordinate),
        "Member": Context::member(own, context.datacenter),
        "Stats": stats,
        "Meta": context.node(own).meta,
    })
}
