//! Service instances, with the state that decides whether they get traffic: for `villein services`, HTTP and events.

use super::State;
use super::endpoint::{self, Endpoint, INSTANCE_TAG};
use crate::model::drain::is_drain;
use crate::model::problem::kind;
use crate::model::tags::UNAVAILABLE_TAG;
use crate::text::gojson::text;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use villein_core::internal::catalog::Lists;
use villein_core::member::Tags;
use villein_core::text::Text;
use villein_rpc::response::{Member, StatusFault};

/// Values of [`Instance::state`].
pub mod state {
    /// It is healthy, and gets traffic.
    pub const WELL: &str = "well";
    /// Its check fails.
    pub const ILL: &str = "ill";
    /// Its check has no result yet.
    pub const STARTING: &str = "starting";
    /// It or its host is drained.
    pub const DRAINED: &str = "drained";
    /// Its host is out of service for another reason.
    pub const OUT: &str = "out";
    /// Its host has failed.
    pub const FAILED: &str = "failed";
    /// Its host has left or offers it no longer. Only events have this state.
    pub const GONE: &str = "gone";
}

/// One instance of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instance {
    /// Name of the service.
    pub service: String,
    /// Name of the host.
    pub host: Text,
    /// Its address, which is usually that of the host, and its port.
    pub addr: SocketAddr,
    /// Tags of the host, with those of the service on top.
    pub tags: Tags,
    /// One of the words in [`state`].
    pub state: &'static str,
    /// Why it gets no traffic, as far as the member table says; empty if it is healthy.
    pub why: String,
}

/// The services in the tags of these members, sorted by their names. Hosts that have left have none.
pub fn of<'a>(members: impl IntoIterator<Item = &'a Member>) -> Vec<Instance> {
    let mut all = among(members, &Lists::default(), |_| true);
    for one in &mut all {
        one.tags.remove(INSTANCE_TAG.as_bytes());
    }
    all
}

/// All instances of the `wanted` services, sorted by service.
pub fn among<'a>(
    members: impl IntoIterator<Item = &'a Member>,
    lists: &Lists,
    wanted: impl Fn(&[u8]) -> bool,
) -> Vec<Instance> {
    let of_member = |member: &'a Member| {
        endpoint::of(member, lists, &wanted).into_iter().filter_map(|endpoint| on(member, &endpoint))
    };
    let mut all: Vec<Instance> = members.into_iter().flat_map(of_member).collect();
    all.sort_by(|one, other| one.service.cmp(&other.service));
    all
}

/// One instance of a member; `None` if that has left.
pub(crate) fn on(member: &Member, endpoint: &Endpoint) -> Option<Instance> {
    let (state, why) = effective_state(member, endpoint.service.state)?;
    let mut record = endpoint.on(member);
    let addr = SocketAddr::new(record.ip()?, record.port);
    record.tags.remove(UNAVAILABLE_TAG.as_bytes());
    Some(Instance {
        service: endpoint.service.name.clone(),
        host: record.name,
        addr,
        tags: record.tags,
        state,
        why,
    })
}

/// The [`state`] of an instance on this member, and the reason; `None` if the member has left.
pub(crate) fn effective_state(member: &Member, own: State) -> Option<(&'static str, String)> {
    let out = member.tags.get(UNAVAILABLE_TAG.as_bytes()).map(Text::to_string);
    Some(match (&out, own) {
        _ if member.status == "left" => return None,
        _ if member.status == "failed" => (state::FAILED, "the host has failed".to_owned()),
        (_, State::Drained) => (state::DRAINED, "drained".to_owned()),
        (Some(why), _) if is_drain(why) => (state::DRAINED, format!("the host is {why}")),
        (Some(why), _) if why == crate::model::tags::SHORT => {
            (state::OUT, "the host is out of service".to_owned())
        }
        (Some(why), _) => (state::OUT, format!("the host is out of service: {why}")),
        _ if member.status != "alive" => (state::OUT, "the host is leaving".to_owned()),
        (_, State::Ill) => (state::ILL, "check failed".to_owned()),
        (_, State::Unknown) => (state::STARTING, "its check has not passed yet".to_owned()),
        (_, State::Well) => (state::WELL, String::new()),
    })
}

/// The ID of an instance.
pub fn id(instance: &Instance) -> &str {
    endpoint::identity(&instance.tags).map_or(&instance.service, |(_, id)| id)
}

/// The [`label`](endpoint::label) of an instance, under which its host reports it.
pub fn label(instance: &Instance) -> String {
    endpoint::label(&instance.service, id(instance))
}

/// Adds to each unhealthy instance why its check fails, from the problems of the cluster's status.
pub fn add_reasons(all: &mut [Instance], problems: &[StatusFault]) {
    let mut reasons = BTreeMap::new();
    for problem in problems.iter().filter(|one| one.kind == *kind::SERVICE && !one.why.is_empty()) {
        reasons.extend(
            problem.hosts.iter().map(|host| ((host.clone(), problem.subject.to_string()), &problem.why)),
        );
    }
    for one in all.iter_mut().filter(|one| one.state == state::ILL) {
        if let Some(why) = reasons.get(&(one.host.clone(), format!("service {}", label(one)))) {
            one.why = format!("{}: {why}", one.why);
        }
    }
}

/// The list as JSON.
pub fn json<'a>(all: impl IntoIterator<Item = &'a Instance>) -> Value {
    let object = |one: &Instance| {
        let tags: Map<String, Value> = one
            .tags
            .iter()
            .filter(|(name, _)| **name != *INSTANCE_TAG)
            .map(|(name, value)| (name.to_string(), text(value)))
            .collect();
        json!({
            "service": one.service, "host": text(&one.host), "address": one.addr.ip(), "port": one.addr.port(),
            "state": one.state, "why": one.why, "tags": tags, "id": id(one),
        })
    };
    all.into_iter().map(object).collect()
}
