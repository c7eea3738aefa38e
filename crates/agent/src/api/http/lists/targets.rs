//! `GET /v1/targets`: what Prometheus scrapes. The bytes are those of a generated file in that format.

use super::{Contents, Key, Lists, filter};
use crate::api::http::request::Request;
use crate::api::http::response::refuse;
use crate::api::http::transfer::Transfer;
use crate::api::listing::{Frame, Step};
use crate::cx::Cx;
use std::sync::Arc;
use villein_core::text::Text;
use villein_model::host::Host;
use villein_model::render::OWN_PORT;
use villein_model::render::prometheus::{self, HttpsTargets};
use villein_model::render::selector::{Choice, LiveAddresses};
use villein_model::service::Provider;
use villein_model::{https, records};
use villein_rpc::response::Member;

#[derive(Debug)]
pub(super) struct Targets {
    choice: Choice,
    port: u16,
    members: Arc<[Member]>,
    /// The instances of each of them.
    hosts: Vec<Option<Arc<Provider>>>,
    live: LiveAddresses,
    https: HttpsTargets,
    /// Prometheus sends its token to each target, so these are none.
    expelled: Vec<Text>,
}

/// `Err` says what is wrong with the request.
pub(in crate::api::http) fn respond(
    request: &Request,
    lists: &mut Lists,
    cx: &mut Cx<'_>,
) -> Result<Transfer, String> {
    let service = request.parameter("service");
    let port = match request.parameter("port") {
        None if service.is_some() => Some(OWN_PORT),
        port => port.and_then(|port| port.to_string().parse().ok()).filter(|port| *port > 0),
    };
    let port = port.ok_or("the port to scrape is missing or invalid: add port=9100 or service=NAME")?;
    let choice =
        Choice::with(filter(request, "alive|failed")?, service).map_err(|why| format!("service {why}"))?;
    if let Some(reason) = cx.stale_services() {
        // After an error Prometheus keeps its targets. A shorter list would resolve alerts.
        return Ok(refuse(503, reason.text()).into());
    }

    let (key, version) = (Key::of(request), [cx.member_cache.node_inputs(), cx.services.revision()]);
    let reader = lists.open(key.clone(), version, || {
        let members = cx.member_cache.records(cx.node);
        key.list(Contents::Targets(Targets {
            choice,
            port,
            hosts: members.iter().map(|member| cx.services.provider(&member.name).cloned()).collect(),
            live: LiveAddresses::of(&members),
            https: HttpsTargets::of(&https::listeners(cx.services)),
            expelled: cx.node.barred().cloned().collect(),
            members,
        }))
    });
    Ok(reader.into())
}

impl Targets {
    pub(super) fn step(&self, step: &mut Step) -> bool {
        step.json(Frame::array(true), self.members.len(), |unit, step| {
            let (member, host) = (&self.members[unit], self.hosts[unit].as_deref());
            if self.expelled.contains(&member.name) {
                return;
            }

            let records = self.choice.records_on(member, host);
            step.scan(host.map_or(0, Provider::len));
            step.spend(records.len().max(1));
            for member in records.into_iter().filter(|record| !self.live.displace(record)) {
                if let Some(group) = prometheus::group(&Host { member, rtt_ms: None }, self.port, &self.https)
                {
                    step.element(&group);
                }
            }
        })
    }

    pub(super) fn weight(&self) -> usize {
        self.members.iter().map(|member| records::weight(&member.tags)).sum()
    }
}
