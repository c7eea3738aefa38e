//! What a request means: its route, the permission that it needs, and what is refused.

use super::catalog::{Read, Resource};
use super::events::UserEvent;
use super::json::encode;
use super::local::{self, Local};
use super::watches::{Subject, Watch};
use super::{Sources, params, refuse, register, store};
use crate::api::access::Need;
use crate::api::http::access;
use crate::api::http::permit::Right;
use crate::api::http::request::{Method, Request};
use crate::api::http::response::{JSON, Response};
use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::cx::request::{
    CheckAccess, CheckChange, HostChecks, InstanceChange, KeptChecks, Maintenance, RequestId,
};
use crate::records::discovery::index::Topic;
use crate::records::discovery::readers::{Client, Subscription};
use crate::view::View;
use std::net::SocketAddr;
use villein_config::entry::service::Source;
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::drain::{DrainKind, DrainReason, INSTANCE_MARK};
use villein_model::service::ServiceName;
use villein_model::service::check_state::Status;
use villein_model::service::endpoint::native_id;
use villein_model::text::escape;

/// Consequence of a request.
#[derive(Debug)]
pub(super) enum Next {
    Answer(Response),
    Read(Query),
    Watch(Watch),
    /// List the members.
    Members {
        is_pretty: bool,
    },
    /// Answer when the node has fired this.
    Fire(UserEvent),
    /// Answer when the agent has applied this.
    Change(Effect),
    /// Answer when the store has.
    Store(Box<crate::cx::request::KvAsk>, store::Call),
}

impl Next {
    /// The right on which the client gets data; `None` if it only learns the outcome of its change.
    pub(super) fn right(&self) -> Option<Right> {
        match self {
            Next::Change(_) | Next::Fire(_) => None,
            Next::Watch(Watch { subject: Subject::Events { .. }, .. }) => Some(Right::Events),
            Next::Store(ask, call) if !call.grant.is_empty() => {
                Some(Right::Keys(call.grant.used_by(&ask.request)))
            }
            Next::Answer(_) | Next::Read(_) | Next::Watch(_) | Next::Members { .. } | Next::Store(..) => {
                Some(Right::Catalog)
            }
        }
    }
}

/// A request that may block.
#[derive(Debug)]
pub(super) struct Query {
    pub(super) read: Read,
    pub(super) topic: Topic,
    /// The index that the client has.
    pub(super) index: Option<u64>,
    pub(super) wait: Duration,
    pub(super) has_body: bool,
    /// Set if a drain should wait for this client.
    pub(super) subscription: Option<Subscription>,
}

#[derive(Debug)]
enum Route {
    Cluster(Resource),
    Local(Local),
    Members,
    /// The instance of this host with this ID.
    Service(String),
    ListEvents,
    FireEvent,
    Register,
    Deregister(String),
    RegisterCheck,
    DeregisterCheck(String),
    /// Of the instance with this ID, or of the host.
    Maintenance(Option<String>),
    /// Of the check with this ID. Without a status, the body has it.
    Heartbeat(String, Option<Status>),
}

/// The route of a path below `/v1`, and its own parameters. IDs may contain slashes.
fn route(path: &[&str]) -> Option<(Route, &'static [&'static str])> {
    use Route::{Cluster, Heartbeat};
    let service = |name: &str| ServiceName(name.to_owned());
    let checks = |status| (Cluster(Resource::Checks(status)), &["filter", "node-meta", "near"][..]);
    Some(match *path {
        ["event", "fire", _, ..] => (Route::FireEvent, &["node", "service", "tag"]),
        [.., ""] => return None,
        ["event", "list"] => (Route::ListEvents, &["name"]),
        ["coordinate", "nodes"] => (Cluster(Resource::Coordinates), &["node-meta"]),
        ["coordinate", "node", name] => (Cluster(Resource::NodeCoordinate(name.into())), &[]),
        ["catalog", "services"] => (Cluster(Resource::Services), &["filter", "node-meta"]),
        ["catalog", "service", name] => {
            (Cluster(Resource::Service(service(name))), &["filter", "tag", "node-meta", "near"])
        }
        ["catalog", "nodes"] => (Cluster(Resource::Nodes), &["filter", "node-meta", "near"]),
        ["catalog", "node", name] => (Cluster(Resource::Node(name.into())), &["filter"]),
        ["catalog", "node-services", name] => (Cluster(Resource::NodeServices(name.into())), &["filter"]),
        ["catalog", "datacenters"] => (Route::Local(Local::Datacenters), &[]),
        ["health", "service", name] => (
            Cluster(Resource::ServiceHealth(service(name))),
            &["filter", "passing", "tag", "node-meta", "near"],
        ),
        ["health", "checks", name] => {
            (Cluster(Resource::ServiceChecks(service(name))), &["filter", "node-meta", "near"])
        }
        ["health", "node", name] => (Cluster(Resource::NodeChecks(name.into())), &["filter"]),
        ["health", "state", "any"] => checks(None),
        ["health", "state", status] => checks(Some(register::status(status)?)),
        ["status", "leader"] => (Route::Local(Local::Leader), &[]),
        ["status", "peers"] => (Route::Local(Local::Peers), &[]),
        ["agent", "self"] => (Route::Local(Local::Agent), &[]),
        ["agent", "members"] => (Route::Members, &["wan"]),
        ["agent", "services"] => (Route::Local(Local::Services), &["filter"]),
        ["agent", "checks"] => (Route::Local(Local::Checks), &["filter"]),
        ["agent", "maintenance"] => (Route::Maintenance(None), &["enable", "reason"]),
        ["agent", "health", "service", "id", _, ..] => {
            (Route::Local(Local::HealthById(path[4..].join("/"))), &["format"])
        }
        ["agent", "health", "service", "name", name] => {
            (Route::Local(Local::HealthByName(name.to_owned())), &["format"])
        }
        ["agent", "check", "register"] => (Route::RegisterCheck, &[]),
        ["agent", "check", "deregister", _, ..] => (Route::DeregisterCheck(path[3..].join("/")), &[]),
        ["agent", "service", "register"] => (Route::Register, &["replace-existing-checks"]),
        ["agent", "service", "deregister", _, ..] => (Route::Deregister(path[3..].join("/")), &[]),
        ["agent", "service", "maintenance", _, ..] => {
            (Route::Maintenance(Some(path[3..].join("/"))), &["enable", "reason"])
        }
        ["agent", "service", _, ..] => (Route::Service(path[2..].join("/")), &["hash"]),
        ["agent", "check", "pass", _, ..] => {
            (Heartbeat(path[3..].join("/"), Some(Status::Passing)), &["note"])
        }
        ["agent", "check", "warn", _, ..] => {
            (Heartbeat(path[3..].join("/"), Some(Status::Warning)), &["note"])
        }
        ["agent", "check", "fail", _, ..] => {
            (Heartbeat(path[3..].join("/"), Some(Status::Critical)), &["note"])
        }
        ["agent", "check", "update", _, ..] => (Heartbeat(path[3..].join("/"), None), &[]),
        _ => return None,
    })
}

/// Why a part of Consul's API is missing, and what to use instead.
fn unsupported(path: &[&str]) -> Option<&'static str> {
    Some(match path {
        ["catalog", "register" | "deregister"] => {
            "each host owns its instances: use /v1/agent/service/register there, with an Address for an external service"
        }
        ["query", ..] => {
            "Villein has no prepared queries: use /v1/health/service/NAME with tag and near, or DNS"
        }
        ["acl", ..] | ["agent", "token", ..] => {
            "Villein has no ACLs: set rpc_auth, http_read_token, http_register_token and kv_tokens"
        }
        ["connect" | "config" | "discovery-chain" | "peering" | "peerings", ..]
        | ["agent" | "catalog" | "health", "connect" | "ingress", ..] => {
            "Villein has no service mesh: connect to the instances of /v1/health/service/NAME"
        }
        ["operator" | "snapshot", ..] => {
            "Villein has no dedicated servers: see 'villein voters', and 'villein kv export' for a backup"
        }
        ["coordinate", "datacenters" | "update"] => {
            "Villein has one datacenter, whose agents compute their own coordinates: use /v1/coordinate/nodes"
        }
        ["agent", "join" | "leave" | "force-leave" | "reload" | "monitor" | "metrics", ..] => {
            "manage this agent with the 'villein' command; its metrics are at http_addr"
        }
        _ => return None,
    })
}

/// Finds out what a request asks for, and whether the client may. `Err` is a refusal.
pub(super) fn next(
    request: &mut Request,
    body: &[u8],
    (client, peer): (RequestId, SocketAddr),
    from: &Sources<'_>,
    cx: &mut Cx<'_>,
) -> Result<Next, Response> {
    if let [version, part, ..] = &request.path[..]
        && matches!((&**version, &**part), (b"v1", b"kv" | b"session" | b"txn"))
    {
        return store::next(request, body, peer, from.view, cx);
    }
    let parts: Vec<String> = request.path.iter().map(Text::to_string).collect();
    let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
    if parts == [""] {
        // Load balancers probe this path, and need no token for it.
        check_method(true, request.method)?;
        return Ok(Next::Answer(refuse(200, "Consul Agent API, served by Villein\n")));
    }
    let path = parts.strip_prefix(&["v1"]).unwrap_or_default();
    let (route, parameters) = route(path).ok_or_else(|| match unsupported(path) {
        Some(why) => refuse(501, why),
        None if path.starts_with(&["health", "state"]) => {
            refuse(400, "the state must be any, passing, warning or critical")
        }
        None => refuse(404, "no such endpoint in Villein's Consul API"),
    })?;
    authorize(&route, request, peer, cx)?;
    let is_read = matches!(
        route,
        Route::Cluster(_) | Route::Local(_) | Route::Members | Route::Service(_) | Route::ListEvents
    );
    check_method(is_read, request.method)?;
    params::check(request, parameters, cx)?;
    follow(route, request, body, (client, peer), from, cx)
}

/// Checks what the route alone says of the permission. For checks and maintenance, the rest depends on their subject.
fn authorize(route: &Route, request: &Request, peer: SocketAddr, cx: &Cx<'_>) -> Result<(), Response> {
    match route {
        // Clients send no token there even if they have one, and learn only a few addresses.
        Route::Local(Local::Leader | Local::Peers) => Ok(()),
        Route::Cluster(_) | Route::Local(_) | Route::Members | Route::Service(_) => {
            permit(Need::Read, request, peer, cx)
        }
        Route::ListEvents => access::check_events(request, peer, cx.settings).map_err(|why| denied(&why)),
        Route::FireEvent => permit(Need::Change, request, peer, cx).map_err(|_| {
            denied("an event runs handlers on all hosts, so it needs rpc_auth or the Unix socket")
        }),
        Route::RegisterCheck | Route::DeregisterCheck(_) | Route::Heartbeat(..) | Route::Maintenance(_)
            if access::may_maintain(request, peer, cx.settings) =>
        {
            Ok(())
        }
        _ => permit(Need::Register, request, peer, cx),
    }
}

pub(super) fn permit(need: Need, request: &Request, peer: SocketAddr, cx: &Cx<'_>) -> Result<(), Response> {
    access::check_consul(request, peer, need, cx.settings).map_err(|why| denied(&why))
}

pub(super) fn denied(why: &str) -> Response {
    refuse(403, &format!("Permission denied: {why}"))
}

/// The checks that a client may add and change. It may begin the maintenance of the same subjects.
fn check_access(request: &Request, peer: SocketAddr, cx: &Cx<'_>) -> CheckAccess {
    let of_host = if permit(Need::Change, request, peer, cx).is_ok() {
        HostChecks::All
    } else if access::may_maintain(request, peer, cx.settings) {
        HostChecks::OfLoopback
    } else {
        HostChecks::None
    };
    CheckAccess { of_registrations: permit(Need::Register, request, peer, cx).is_ok(), of_host }
}

fn follow(
    route: Route,
    request: &Request,
    body: &[u8],
    (client, peer): (RequestId, SocketAddr),
    from: &Sources<'_>,
    cx: &Cx<'_>,
) -> Result<Next, Response> {
    let access = || check_access(request, peer, cx);
    let change = |change| Next::Change(Effect::ChangeInstance(client, change));
    let change_check = |id, how| change(InstanceChange::Check { id, change: how, access: access() });
    let invalid = |why: String| refuse(400, &why);
    Ok(match route {
        Route::Cluster(resource) => Next::Read(query(resource, request, peer, cx)?),
        Route::Members => members(request, cx),
        Route::Local(what) => {
            let filter = local::expression(&what, request)?;
            // That an instance is missing or unhealthy is an answer, and no refusal.
            Next::Answer(
                local::respond(&what, request, filter.as_ref(), from, cx).unwrap_or_else(|other| other),
            )
        }
        Route::Service(id) => {
            let hash = request.parameter("hash").cloned();
            let wait = if hash.is_some() { params::blocking(request)?.1 } else { Duration::ZERO };
            watch(Subject::Service { id, hash }, wait, request)
        }
        Route::ListEvents => {
            let (index, wait) = params::blocking(request)?;
            let name = request.parameter("name").cloned().unwrap_or_default();
            watch(Subject::Events { name, index }, wait, request)
        }
        Route::FireEvent => Next::Fire(UserEvent::of(request, body)?),
        Route::Register => {
            let replaces = params::flag(request, "replace-existing-checks")? == Some(true);
            let kept = if replaces { KeptChecks::None } else { KeptChecks::All };
            change(register::service(body, kept, cx.settings.node.addr.ip()).map_err(invalid)?)
        }
        Route::RegisterCheck => {
            let (instance, check) = register::added_check(body).map_err(invalid)?;
            change(InstanceChange::AddCheck { instance, check: check.into(), access: access() })
        }
        Route::DeregisterCheck(id) => change_check(id, CheckChange::Remove),
        Route::Heartbeat(id, status) => {
            let note = request.parameter("note").map_or_default(Text::to_string);
            change_check(id, register::heartbeat(status, note, body).map_err(invalid)?)
        }
        Route::Deregister(id) => {
            // An unknown ID is passed on too, because the disk may still have it.
            local::require_instances(from.view)?;
            change(InstanceChange::DeregisterOne(native_id(&id)))
        }
        Route::Maintenance(id) => {
            let maintenance = maintenance(id.as_deref(), request, access(), from.view)?;
            Next::Change(Effect::Maintenance(client, maintenance))
        }
    })
}

fn members(request: &Request, cx: &Cx<'_>) -> Next {
    let is_pretty = request.parameter("pretty").is_some();
    // There are no servers, and so no pool of them.
    if request.parameter("wan").is_some_and(|value| !value.is_empty()) {
        return Next::Answer(Response::new(JSON, encode(&[(); 0], is_pretty)));
    }
    match cx.stale_services() {
        Some(reason) => Next::Answer(refuse(503, reason.text())),
        None => Next::Members { is_pretty },
    }
}

fn watch(subject: Subject, wait: Duration, request: &Request) -> Next {
    let is_pretty = request.parameter("pretty").is_some();
    Next::Watch(Watch { subject, wait, is_pretty, has_body: request.wants_body() })
}

/// The maintenance of the instance with this ID, or of the host.
fn maintenance(
    id: Option<&str>,
    request: &Request,
    access: CheckAccess,
    view: View<'_>,
) -> Result<Maintenance, Response> {
    let begins =
        params::flag(request, "enable")?.ok_or_else(|| refuse(400, "add enable=true or enable=false"))?;
    let found = id.map(|id| local::find(id, view)?.ok_or_else(|| local::unknown(id))).transpose()?;

    let is_registration = matches!(found, Some((_, Source::Registration))) && access.of_registrations;
    let kind = match access.of_host {
        _ if is_registration => DrainKind::OneRegistration,
        HostChecks::All => DrainKind::Ordinary,
        HostChecks::OfLoopback => DrainKind::ByLoopback,
        HostChecks::None => {
            return Err(denied(&format!(
                "maintenance of the host, a container or a configured service {}",
                HostChecks::REQUIREMENT
            )));
        }
    };

    let target = found.map(|(endpoint, _)| format!("{INSTANCE_MARK}{}", endpoint.id).into());
    let reason = request.parameter("reason").map_or_default(|text| DrainReason::new(text));
    Ok(Maintenance { target, begins, reason, kind })
}

pub(super) fn check_method(is_read: bool, method: Method) -> Result<(), Response> {
    let (allowed, why) = match (is_read, method) {
        (true, Method::Get | Method::Head) | (false, Method::Put) => return Ok(()),
        (true, _) => ("Allow: GET, HEAD\r\n", "this endpoint requires GET"),
        (false, _) => ("Allow: PUT\r\n", "this endpoint requires PUT"),
    };
    Err(Response { headers: allowed.into(), ..refuse(405, why) })
}

fn query(resource: Resource, request: &Request, peer: SocketAddr, cx: &Cx<'_>) -> Result<Query, Response> {
    let ((index, wait), topic) = (params::blocking(request)?, resource.topic());
    let subscription = resource.shows_drains().then(|| Subscription {
        topic: topic.clone(),
        client: client(request, peer),
        shape: params::shape(request),
        is_watch: index.is_some() || request.parameter("wait").is_some(),
    });
    let filter = params::filter(request, resource.shape(), cx)?;
    let read = Read { resource, filter, is_pretty: request.parameter("pretty").is_some() };
    Ok(Query { read, topic, index, wait, has_body: request.wants_body(), subscription })
}

pub(super) fn client(request: &Request, peer: SocketAddr) -> Client {
    Client {
        address: peer.ip().to_canonical(),
        user_agent: escape::line(request.user_agent.as_bytes()).into_owned(),
    }
}

/// The path of a request without its keys and IDs, which may be secret.
pub(super) fn describe(request: &Request) -> String {
    let parts: Vec<String> = request.path.iter().take(4).map(Text::to_string).collect();
    let length = match parts.get(1).map(String::as_str) {
        Some("kv" | "query") => 2,
        Some("agent") => 4,
        _ => 3,
    };
    format!("/{}", parts[..length.min(parts.len())].join("/"))
}
