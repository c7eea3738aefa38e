//! Service instances, with the state that decides whether they get traffic: for `villein services`, HTTP and events.

use super::State;
use crate::model::drain::is_drain;
use crate::model::tags::UNAVAILABLE_TAG;
use crate::text::gojson::text;
use serde_json::{Map, Value, json};
use std::net::SocketAddr;
use villein_core::member::Tags;
use villein_core::text::Text;
use villein_rpc::response::Member;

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

/// One service on one host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instance {
    /// Name of the service.
    pub service: String,
    /// Name of the host.
    pub host: Text,
    /// Address of the host, and port of the service.
    pub addr: SocketAddr,
    /// Tags of the host, with those of the service on top.
    pub tags: Tags,
    /// One of the words in [`state`].
    pub state: &'static str,
    /// Why it gets no traffic, as far as the member table says; empty if it is healthy.
    pub why: String,
}

/// The services of these members, sorted by their names. Hosts that have left have none.
pub fn of<'a>(members: impl IntoIterator<Item = &'a Member>) -> Vec<Instance> {
    let mut all = Vec::new();
    for member in members.into_iter().filter(|member| member.status != "left") {
        let (Some(ip), out) = (member.ip(), member.tags.get(UNAVAILABLE_TAG.as_bytes()).map(Text::to_string))
        else {
            continue;
        };
        for service in super::of(&member.tags) {
            let (state, why) = match (&out, service.state) {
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
            };
            let mut tags = service.on(member).tags;
            tags.remove(UNAVAILABLE_TAG.as_bytes());
            let (host, addr) = (member.name.clone(), SocketAddr::new(ip, service.port));
            all.push(Instance { service: service.name, host, addr, tags, state, why });
        }
    }
    all.sort_by(|one, other| one.service.cmp(&other.service));
    all
}

/// The list as JSON.
pub fn json<'a>(all: impl IntoIterator<Item = &'a Instance>) -> Value {
    let object = |one: &Instance| {
        let tags: Map<String, Value> =
            one.tags.iter().map(|(name, value)| (name.to_string(), text(value))).collect();
        json!({
            "service": one.service, "host": text(&one.host), "address": one.addr.ip(), "port": one.addr.port(),
            "state": one.state, "why": one.why, "tags": tags,
        })
    };
    all.into_iter().map(object).collect()
}
