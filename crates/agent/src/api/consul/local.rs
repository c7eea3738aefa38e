//! The routes below `agent/` and `status/` that read: what this agent knows first hand. None of them blocks.

use super::json::{Context, VERSION, encode, node_id};
use super::{refuse, tags};
use crate::api::http::response::{JSON, Response};
use crate::cx::Cx;
use crate::model::contact::StaleReason;
use crate::model::service::endpoint::Endpoint;
use crate::ops::View;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use villein_core::member::Member;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Local {
    Agent,
    Members,
    Services,
    Service(String),
    Checks,
    Leader,
    Peers,
    Datacenters,
}

/// `Err` is a refusal.
pub(super) fn respond(
    what: &Local,
    is_pretty: bool,
    view: View<'_>,
    cx: &mut Cx<'_>,
) -> Result<Response, Response> {
    let (context, own) =
        (Context { datacenter: &cx.settings.consul_datacenter, index: 1 }, cx.node.local_member());
    let is_known = || cx.stale_services().map_or(Ok(()), |reason| Err(refuse(503, reason.text())));
    let body = match what {
        Local::Agent => agent(&own, context, cx),
        Local::Datacenters => json!([context.datacenter]),
        Local::Leader => is_known().map(|()| json!(cx.settings.advertised()))?,
        Local::Peers => is_known().map(|()| json!([cx.settings.advertised()]))?,
        Local::Members => {
            is_known()?;
            cx.node.members().map(|member| context.member(&member)).collect()
        }
        Local::Services => json!(
            endpoints(view)?
                .iter()
                .map(|one| (tags::id(one), context.service(&own, one)))
                .collect::<BTreeMap<_, _>>()
        ),
        Local::Service(id) => {
            let found = endpoints(view)?.into_iter().find(|one| one.id == tags::native_id(id));
            json!(context.service(&own, &found.ok_or_else(|| unknown(id))?))
        }
        Local::Checks => {
            let endpoints = endpoints(view)?;
            let all = endpoints
                .iter()
                .flat_map(|one| context.service_checks(&own, one))
                .chain(context.node_maintenance(&own));
            json!(all.map(|check| (check.id.clone(), check)).collect::<BTreeMap<_, _>>())
        }
    };
    Ok(Response::new(JSON, encode(&body, is_pretty)))
}

/// The instances of this host. The catalog may have a new one a moment later, and a client reads what it has just written.
fn endpoints(view: View<'_>) -> Result<Vec<Endpoint>, Response> {
    let all = view.features.health.report().instances().ok_or_else(starting)?;
    Ok(all.map(|(endpoint, _)| endpoint).collect())
}

pub(super) fn starting() -> Response {
    refuse(503, StaleReason::AwaitingInstances.text())
}

pub(super) fn unknown(id: &str) -> Response {
    refuse(404, &format!("this host has no instance with the ID '{id}'"))
}

fn agent(own: &Member, context: Context<'_>, cx: &Cx<'_>) -> Value {
    let stats = json!({
        "build": {"version": VERSION, "villein": env!("CARGO_PKG_VERSION")},
        "consul": {"acl": "disabled", "server": "false"},
        "serf_lan": {"members": cx.node.members().count().to_string()},
    });
    json!({
        "Config": {
            "Datacenter": context.datacenter, "PrimaryDatacenter": context.datacenter, "NodeName": own.name.to_string(),
            "NodeID": node_id(cx.node.name()), "Revision": "", "Server": false, "Version": VERSION,
        },
        "DebugConfig": {},
        "Member": context.member(own),
        "Stats": stats,
        "Meta": context.node(own).meta,
    })
}
