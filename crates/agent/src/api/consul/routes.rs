//! What a request means: its route, the permission that it needs, and what is refused.

use super::catalog::{Read, Resource};
use super::local::{self, Local};
use super::{Sources, done, params, refuse, register, store};
use crate::api::access::Need;
use crate::api::http::access;
use crate::api::http::permit::Right;
use crate::api::http::request::{Method, Request};
use crate::api::http::response::Response;
use crate::client::drain::Target;
use crate::config::entry::service::Source;
use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::cx::request::{self, CheckChange, InstanceChange, KeptChecks, RequestId};
use crate::model::drain::DrainReason;
use crate::model::service::ServiceName;
use crate::model::service::check_state::Status;
use crate::model::service::endpoint::native_id;
use crate::ops::View;
use crate::ops::discovery::index::Topic;
use crate::ops::discovery::readers::{Client, Subscription};
use crate::text::escape;
use std::net::SocketAddr;
use villein_core::text::Text;
use villein_core::time::Duration;

/// Consequence of a request.
#[derive(Debug)]
pub(super) enum Next {
    Answer(Response),
    Read(Query),
    /// Answer when the agent has applied this.
    Change(Effect),
    /// Answer when the store has.
    Store(Box<crate::cx::request::KvAsk>, store::Call),
}

impl Next {
    /// The right on which the client gets data; `None` if it only learns the outcome of its change.
    pub(super) fn right(&self) -> Option<Right> {
        match self {
            Next::Change(_) => None,
            Next::Store(ask, call) if !call.grant.is_empty() => {
                Some(Right::Keys(call.grant.used_by(&ask.request)))
            }
            Next::Answer(_) | Next::Read(_) | Next::Store(..) => Some(Right::Catalog),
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
    let checks = |status| (Cluster(Resource::Checks(status)), &["node-meta", "near"][..]);
    Some(match *path {
        [.., ""] => return None,
        ["catalog", "services"] => (Cluster(Resource::Services), &["node-meta"]),
        ["catalog", "service", name] => {
            (Cluster(Resource::Service(service(name))), &["tag", "node-meta", "near"])
        }
        ["catalog", "nodes"] => (Cluster(Resource::Nodes), &["node-meta", "near"]),
        ["catalog", "node", name] => (Cluster(Resource::Node(name.into())), &[]),
        ["catalog", "node-services", name] => (Cluster(Resource::NodeServices(name.into())), &[]),
        ["catalog", "datacenters"] => (Route::Local(Local::Datacenters), &[]),
        ["health", "service", name] => {
            (Cluster(Resource::ServiceHealth(service(name))), &["passing", "tag", "node-meta", "near"])
        }
        ["health", "checks", name] => {
            (Cluster(Resource::ServiceChecks(service(name))), &["node-meta", "near"])
        }
        ["health", "node", name] => (Cluster(Resource::NodeChecks(name.into())), &[]),
        ["health", "state", "any"] => checks(None),
        ["health", "state", status] => checks(Some(register::status(status)?)),
        ["status", "leader"] => (Route::Local(Local::Leader), &[]),
        ["status", "peers"] => (Route::Local(Local::Peers), &[]),
        ["agent", "self"] => (Route::Local(Local::Agent), &[]),
        ["agent", "members"] => (Route::Local(Local::Members), &["wan"]),
        ["agent", "services"] => (Route::Local(Local::Services), &[]),
        ["agent", "checks"] => (Route::Local(Local::Checks), &[]),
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
        ["agent", "service", _, ..] => (Route::Local(Local::Service(path[2..].join("/"))), &[]),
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
        ["event", ..] => {
            "Villein has events of its own: use 'villein event', or POST /v1/events/NAME at http_addr"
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
        ["coordinate", ..] => "use 'villein rtt', or the parameter near",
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
    cx: &Cx<'_>,
) -> Result<Next, Response> {
    if let [version, part, ..] = &request.path[..]
        && matches!((&**version, &**part), (b"v1", b"kv" | b"session" | b"txn"))
    {
        return store::next(request, body, peer, from.view, cx);
    }
    let parts: Vec<String> = request.path.iter().map(Text::to_string).collect();
    let parts: Vec<&str> = parts.iter().map(String::as_str).collect();
    let path = parts.strip_prefix(&["v1"]).unwrap_or_default();
    let (route, parameters) = route(path).ok_or_else(|| match unsupported(path) {
        Some(why) => refuse(501, why),
        None if path.starts_with(&["health", "state"]) => {
            refuse(400, "the state must be any, passing, warning or critical")
        }
        None => refuse(404, "no such endpoint in Villein's Consul API"),
    })?;
    let is_read = matches!(route, Route::Cluster(_) | Route::Local(_));
    // Clients send no token there even if they have one, and learn only this agent's address.
    if !matches!(route, Route::Local(Local::Leader | Local::Peers)) {
        permit(if is_read { Need::Read } else { Need::Register }, request, peer, cx)?;
    }
    check_method(is_read, request.method)?;
    params::check(request, parameters, cx)?;
    follow(route, request, body, (client, peer), from, cx)
}

pub(super) fn permit(need: Need, request: &Request, peer: SocketAddr, cx: &Cx<'_>) -> Result<(), Response> {
    access::check_consul(request, peer, need, cx.settings)
        .map_err(|why| refuse(403, &format!("Permission denied: {why}")))
}

fn follow(
    route: Route,
    request: &Request,
    body: &[u8],
    (client, peer): (RequestId, SocketAddr),
    from: &Sources<'_>,
    cx: &Cx<'_>,
) -> Result<Next, Response> {
    let (view, full_access) = (from.view, || permit(Need::Change, request, peer, cx));
    let change = |change| Next::Change(Effect::ChangeInstance(client, change));
    let change_check =
        |id, how| change(InstanceChange::Check { id, change: how, has_full_access: full_access().is_ok() });
    let invalid = |why: String| refuse(400, &why);
    Ok(match route {
        Route::Cluster(resource) => Next::Read(query(resource, request, peer, cx)?),
        Route::Local(what) => {
            let is_wan = request.parameter("wan").is_some_and(|value| !value.is_empty());
            let what = if is_wan { Local::WanMembers } else { what };
            // That an instance is missing or unhealthy is an answer, and no refusal.
            Next::Answer(local::respond(&what, request, from, cx).unwrap_or_else(|response| response))
        }
        Route::Register => {
            let replaces = params::flag(request, "replace-existing-checks")? == Some(true);
            let kept = if replaces { KeptChecks::None } else { KeptChecks::All };
            change(register::service(body, kept, cx.settings.node.addr.ip()).map_err(invalid)?)
        }
        Route::RegisterCheck => match register::added_check(body).map_err(invalid)? {
            InstanceChange::AddCheck(None, _) if full_access().is_err() => {
                return Err(refuse(
                    403,
                    "Permission denied: a check without a ServiceID takes the whole host out of service, so it needs rpc_auth or the Unix socket",
                ));
            }
            added => change(added),
        },
        Route::DeregisterCheck(id) => change_check(id, CheckChange::Remove),
        Route::Heartbeat(id, status) => {
            let note = request.parameter("note").map(Text::to_string).unwrap_or_default();
            change_check(id, register::heartbeat(status, note, body).map_err(invalid)?)
        }
        // As in Consul, removing what is not there succeeds.
        Route::Deregister(id) if source(&id, view)?.is_none() => Next::Answer(done()),
        Route::Deregister(id) => change(InstanceChange::Deregister(native_id(&id).into())),
        Route::Maintenance(id) => {
            let off = !params::flag(request, "enable")?
                .ok_or_else(|| refuse(400, "add enable=true or enable=false"))?;
            let found =
                id.as_ref().map(|id| source(id, view)?.ok_or_else(|| local::unknown(id))).transpose()?;
            if found != Some(&Source::Registration) {
                full_access()?;
            }
            let target = id.map_or(Target::Host, |id| Target::Instance(native_id(&id).into()));
            let reason = request.parameter("reason").map(|text| DrainReason::new(text));
            let body = target.request(off, 0, &reason.unwrap_or_default());
            Next::Change(Effect::Request(Box::new(request::Request { id: client, may_change: false, body })))
        }
    })
}

pub(super) fn check_method(is_read: bool, method: Method) -> Result<(), Response> {
    let (allowed, why) = match (is_read, method) {
        (true, Method::Get | Method::Head) | (false, Method::Put) => return Ok(()),
        (true, _) => ("Allow: GET, HEAD\r\n", "this endpoint requires GET"),
        (false, _) => ("Allow: PUT\r\n", "this endpoint requires PUT"),
    };
    Err(Response { headers: allowed.into(), ..refuse(405, why) })
}

/// Where the instance with this ID comes from, if this host has it.
fn source<'a>(id: &str, view: View<'a>) -> Result<Option<&'a Source>, Response> {
    let (mut all, id) =
        (view.features.health.report().instances().ok_or_else(local::starting)?, native_id(id));
    Ok(all.find(|(endpoint, _)| endpoint.id == id).map(|(_, source)| source))
}

fn query(resource: Resource, request: &Request, peer: SocketAddr, cx: &Cx<'_>) -> Result<Query, Response> {
    let ((index, wait), topic) = (params::blocking(request)?, resource.topic());
    let subscription = resource.shows_drains().then(|| Subscription {
        topic: topic.clone(),
        client: client(request, peer),
        shape: params::shape(request),
        is_watch: index.is_some() || request.parameter("wait").is_some(),
    });
    let read = Read {
        resource,
        filter: params::filter(request, cx)?,
        is_pretty: request.parameter("pretty").is_some(),
    };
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
