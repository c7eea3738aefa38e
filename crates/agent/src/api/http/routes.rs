//! The routes: what each path answers.

use super::lists::services::Selection;
use super::lists::{Lists, members, targets};
use super::query::PendingQuery;
use super::records::line;
use super::request::{Method, Request};
use super::response::{JSON, Response, refuse};
use super::session::Wanted;
use super::transfer::Transfer;
use super::{access, metrics};
use crate::api::access::Need;
use crate::cx::Cx;
use crate::ops::status::StatusCollector;
use crate::ops::why;
use crate::view::View;
use serde_json::{Map, Value, json};
use std::net::SocketAddr;
use villein_config::entry::registration_json::from_json;
use villein_core::command::{Command, QueryParams};
use villein_core::text::Text;
use villein_model::problem;
use villein_model::text::gojson::{Object, text};
use villein_model::text::time::time;
use villein_rpc::Request as RpcRequest;
use villein_rpc::instances::{Deregister, Register};
use villein_rpc::request::StatusOf;
use villein_rpc::response::{Duties, Stats, Trace};
use villein_rpc::voters::Voters;

/// The web UI as one document, so that it needs no further routes and no token before it can ask for one.
const PAGE: &str = concat!(
    include_str!("ui/page.html"),
    "<style>\n",
    include_str!("ui/style.css"),
    "</style>\n<script>\n\"use strict\";\n",
    include_str!("ui/dom.js"),
    include_str!("ui/api.js"),
    include_str!("ui/cluster.js"),
    include_str!("ui/catalog.js"),
    include_str!("ui/views.js"),
    include_str!("ui/problems.js"),
    include_str!("ui/sites.js"),
    include_str!("ui/jobs.js"),
    include_str!("ui/duties.js"),
    include_str!("ui/store.js"),
    include_str!("ui/services.js"),
    include_str!("ui/hosts.js"),
    include_str!("ui/map.js"),
    include_str!("ui/main.js"),
    "</script>\n",
);

/// Consequence of a request.
#[derive(Debug)]
pub(super) enum Next {
    Answer(Response),
    /// Send a list that may be long.
    List(Transfer),
    /// Stream events, as a browser's `EventSource` reads them or as lines, after the one with this identifier.
    Events {
        for_browser: bool,
        since: Option<String>,
    },
    /// Hand this request to the agent, as an RPC client would.
    Forward {
        body: RpcRequest,
        may_change: bool,
    },
    /// Collect the status of the cluster, and answer with this part of it.
    AfterStatus(Wanted),
    /// Give the node this command, and answer when it is done.
    Fire(Command),
    /// Send this query, and stream the answers.
    Ask(PendingQuery, QueryParams),
}

/// The method of a path, the right that it needs, and its parameters.
fn route(path: &[&str], method: Method) -> Option<(Method, Need, &'static [&'static str])> {
    Some(match path {
        ["" | "livez" | "readyz"] => (Method::Get, Need::Nothing, &[]),
        ["metrics"]
        | ["v1", "info" | "coordinates" | "duties" | "releases" | "voters"]
        | ["v1", "duties" | "problems", _] => (Method::Get, Need::Read, &[]),
        ["v1", "status"] => (Method::Get, Need::Read, &["node"]),
        ["v1", "members"] => (Method::Get, Need::Read, &["name", "status", "tag", "near"]),
        ["v1", "targets"] => (Method::Get, Need::Read, &["port", "service", "name", "status", "tag"]),
        ["v1", "services"] | ["v1", "services", _] => {
            (Method::Get, Need::Read, &["state", "host", "reasons", "brief", "history"])
        }
        ["v1", "events"] => (Method::Get, Need::Read, &["since"]),
        ["v1", "events", _] => (Method::Post, Need::Change, &["coalesce"]),
        ["v1", "instances", _] if method == Method::Delete => (Method::Delete, Need::Register, &[]),
        ["v1", "instances", _] => (Method::Put, Need::Register, &[]),
        ["v1", "queries", _] => (Method::Post, Need::Change, &["timeout", "node", "tag"]),
        _ => return None,
    })
}

/// The right that a request needs.
pub(super) fn need(request: &Request) -> Need {
    let parts: Vec<String> = request.path.iter().map(Text::to_string).collect();
    let path: Vec<&str> = parts.iter().map(String::as_str).collect();
    route(&path, request.method).map_or(Need::Nothing, |(_, need, _)| need)
}

/// Refuses parameters that a path does not have: a misspelt filter would choose everybody.
fn check_parameters(known: &[&str], request: &Request) -> Result<(), String> {
    let odd = request.query.iter().find(|(name, _)| !known.contains(&name.to_string().as_str()));
    odd.map_or(Ok(()), |(name, _)| {
        let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
        Err(format!("unknown parameter '{name}': this endpoint takes {known}"))
    })
}

/// Finds out what a request asks for, and whether the client may.
pub(super) fn next(
    request: &Request,
    body: &[u8],
    peer: SocketAddr,
    lists: &mut Lists,
    view: View<'_>,
    cx: &mut Cx<'_>,
) -> Next {
    let parts: Vec<String> = request.path.iter().map(Text::to_string).collect();
    let path: Vec<&str> = parts.iter().map(String::as_str).collect();
    let Some((method, need, parameters)) = route(&path, request.method) else {
        return Next::Answer(refuse(404, "no such endpoint"));
    };
    let asked = if request.method == Method::Head { Method::Get } else { request.method };
    if let Err(refusal) = access::check(request, peer, need, cx.settings) {
        return Next::Answer(refusal);
    }
    if asked != method {
        return Next::Answer(wrong_method(method, &path));
    }
    // Links to the web UI may carry anything.
    if let Err(why) = check_parameters(parameters, request)
        && path != [""]
    {
        return Next::Answer(refuse(400, &why));
    }
    let forward = |body| Next::Forward {
        body,
        may_change: access::check(request, peer, Need::Change, cx.settings).is_ok(),
    };
    let result = match path[..] {
        [""] => Ok(page()),
        ["livez"] => Ok(health(true, "the agent is running", cx)),
        ["readyz"] if view.features.cluster.report().is_ready => Ok(health(true, "ready", cx)),
        ["readyz"] => Ok(health(false, "the first join attempt is in progress", cx)),
        ["metrics"] => {
            let is_open = request.accept.contains("application/openmetrics-text");
            Ok(Response::new(metrics::KINDS[usize::from(is_open)], metrics::text(is_open, view, cx)))
        }
        ["v1", "members"] => return list(members::matching(request, lists, cx).map(Transfer::from)),
        ["v1", "status"] => match request.parameter("node") {
            Some(node) if node.is_empty() => Err("node is empty: omit it for the whole cluster".to_owned()),
            node => {
                let node = node.cloned().unwrap_or_default();
                return forward(RpcRequest::Status(StatusOf { node, ..StatusOf::default() }));
            }
        },
        ["v1", "targets"] => return list(targets::respond(request, lists, cx)),
        ["v1", "info"] => return forward(RpcRequest::Stats),
        ["v1", "voters"] => return forward(RpcRequest::Voters),
        ["v1", "duties"] if cx.lacks_leases() => Ok(duties(&Duties::default(), cx)),
        ["v1", "duties"] => return forward(RpcRequest::Duties),
        ["v1", "releases"] => return Next::AfterStatus(Wanted::Releases),
        ["v1", "coordinates"] => return Next::List(members::coordinates(request, lists, cx).into()),
        ["v1", "events"] => return stream(request),
        ["v1", kind, ""] => Err(format!("the name is missing: use /v1/{kind}/NAME")),
        ["v1", "duties", _] => Ok(duty(&request.path[2], view, cx)),
        ["v1", "problems", code] => Ok(problem(code)),
        ["v1", "services", ref name @ ..] => {
            return services(name.first().copied(), request, lists, view, cx);
        }
        ["v1", "events", _] => return fire(request, body),
        ["v1", "instances", id] => return registration(id, method, body).map_or_else(invalid, forward),
        _ => {
            let asked = PendingQuery::of(request, &request.path[2], body, cx.node);
            return asked.map_or_else(invalid, |(asking, params)| Next::Ask(asking, params));
        }
    };
    result.map_or_else(invalid, Next::Answer)
}

/// The web UI.
fn page() -> Response {
    Response { headers: POLICY.into(), ..Response::new("text/html; charset=utf-8", PAGE.as_bytes()) }
}

#[expect(clippy::needless_pass_by_value, reason = "it takes the error of a result")]
fn invalid(why: String) -> Next {
    Next::Answer(refuse(400, &why))
}

fn stream(request: &Request) -> Next {
    // An `EventSource` comes back with the URL of its first request, so the header is the newer one.
    let since = request.last_event.clone().or_else(|| request.parameter("since").map(Text::to_string));
    Next::Events { for_browser: request.accept.contains("text/event-stream"), since }
}

fn fire(request: &Request, body: &[u8]) -> Next {
    let coalesce = match request.flag("coalesce", false) {
        Ok(coalesce) => coalesce,
        Err(why) => return Next::Answer(refuse(400, &why)),
    };
    let payload = (!body.is_empty()).then(|| body.into());
    Next::Fire(Command::UserEvent { name: request.path[2].clone(), payload, coalesce })
}

/// The request for `PUT` or `DELETE /v1/instances/ID`.
fn registration(id: &str, method: Method, body: &[u8]) -> Result<RpcRequest, String> {
    if method == Method::Delete {
        return Ok(RpcRequest::Deregister(Deregister { id: id.into() }));
    }
    let json = serde_json::from_slice(body).map_err(|error| format!("the body is not JSON: {error}"))?;
    let request = from_json(&json)?;
    if !request.id.is_empty() && request.id != *id {
        return Err("'id' differs from the ID in the path: leave it out".to_owned());
    }
    Ok(RpcRequest::Register(Register { id: id.into(), ..request }))
}

fn wrong_method(wanted: Method, path: &[&str]) -> Response {
    let (why, headers) = match (wanted, path) {
        (Method::Put, _) => ("this endpoint requires PUT or DELETE", "Allow: PUT, DELETE\r\n"),
        (Method::Post, _) => ("this endpoint requires POST", "Allow: POST\r\n"),
        (_, ["v1", "events"]) => {
            ("this endpoint requires GET; POST /v1/events/NAME sends an event", "Allow: GET, HEAD\r\n")
        }
        _ => ("this endpoint requires GET", "Allow: GET, HEAD\r\n"),
    };
    Response { headers: headers.into(), ..refuse(405, why) }
}

/// Security headers of the web UI: it may talk only to this agent.
const POLICY: &str = "Content-Security-Policy: default-src 'none'; connect-src 'self'; script-src 'unsafe-inline'; \
                      style-src 'unsafe-inline'; img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'\r\n\
                      Referrer-Policy: no-referrer\r\n";

fn health(is_healthy: bool, text: &str, cx: &Cx<'_>) -> Response {
    let stale = cx.stale.map_or_default(|reason| format!(", but {reason}"));
    let body = format!("{text}{stale}\n").into_bytes();
    Response {
        status: if is_healthy { 200 } else { 503 },
        ..Response::new("text/plain; charset=utf-8", body)
    }
}

fn list(result: Result<Transfer, String>) -> Next {
    result.map_or_else(invalid, Next::List)
}

fn services(name: Option<&str>, request: &Request, lists: &mut Lists, view: View<'_>, cx: &Cx<'_>) -> Next {
    match Selection::parse(name, request) {
        Ok(selection) if selection.wants_reasons => Next::AfterStatus(Wanted::Services(selection.into())),
        Ok(selection) => Next::List(selection.respond(None, lists, view, cx)),
        Err(why) => Next::Answer(refuse(400, &why)),
    }
}

pub(super) fn duties(duties: &Duties, cx: &Cx<'_>) -> Response {
    let mut body = villein_model::render::duties::json(duties);
    if let Some(leader) = cx.voters.leader() {
        body["store_leader"] = leader.to_string().into();
    }
    Response::new(JSON, line(&body))
}

/// The hosts that offer a duty, and its moves. Both are known without a quorum.
fn duty(name: &Text, view: View<'_>, cx: &Cx<'_>) -> Response {
    let report = view.features.duties.report();
    let hosts: Vec<Value> = report.hosts(name).map(|host| json!(text(host))).collect();
    let change =
        |trace: &Trace| json!({"time": time(trace.at), "kind": text(&trace.kind), "text": text(&trace.what)});
    let changes: Vec<Value> = why::duty_traces(name, report.terms(), cx).iter().map(change).collect();

    if hosts.is_empty() && changes.is_empty() {
        return refuse(404, "no host offers a duty of this name");
    }
    Response::new(JSON, line(&json!({"name": text(name), "hosts": hosts, "changes": changes})))
}

fn problem(code: &str) -> Response {
    let Some(problem::Description { code, meaning, severities, causes, remedies }) = problem::describe(code)
    else {
        return refuse(404, "this release has no problem with this code");
    };
    let body = json!({"code": code, "meaning": meaning, "severities": severities, "causes": causes, "remedies": remedies});
    Response::new(JSON, line(&body))
}

pub(super) fn releases(collector: &StatusCollector, cx: &Cx<'_>) -> Response {
    let mut releases = Map::new();
    for (release, hosts) in collector.releases(cx) {
        releases.insert(release.to_owned(), hosts.iter().map(|host| text(host)).collect());
    }
    Response::new(JSON, line(&json!({"releases": releases})))
}

pub(super) fn voters(voters: &Voters) -> Response {
    Response::new(JSON, line(&villein_model::render::voters::json(voters)))
}

pub(super) fn info(stats: Stats) -> Response {
    let sections = stats.into_iter().map(|(name, values)| {
        let values = serde_json::to_value(Object(&values)).expect("keys are texts");
        (name.to_string(), values)
    });
    Response::new(JSON, line(&Value::Object(sections.collect())))
}
