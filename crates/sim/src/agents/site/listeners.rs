//! Programs that follow the cluster through an agent: handlers, and a client of `/v1/events`.
//!
//! Both keep lists as the manual tells them to, also over restarts of their agent.

use super::SiteWorld;
use crate::agents::plan::{TWIN_PORTS, host_named};
use crate::agents::truth::instances::Instance;
use crate::agents::world::Message;
use crate::network::HostId;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use villein_agent::Agent;
use villein_agent::io::Input;
use villein_core::time::Duration;
use villein_model::io::{Conn, ConnEvent, ConnOp};

pub(super) const LOCAL: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 40_000);

/// The `state` of each instance.
pub(in crate::agents) type States = BTreeMap<Instance, String>;

pub(super) fn healthy(states: &States) -> Vec<Instance> {
    states.iter().filter(|(_, state)| *state == "well").map(|(instance, _)| *instance).collect()
}

/// Reads an instance of the HTTP API.
pub(super) fn instance_of(object: &Value) -> (Instance, String) {
    let text = |key: &str| object[key].as_str().expect("an instance has a host and a state");
    let port = object["port"].as_u64().expect("an instance has a port");
    ((host_named(text("host")), port as u16), text("state").to_owned())
}

/// The result of applying a stream of events in order.
#[derive(Debug, Default)]
pub(in crate::agents) struct Folded {
    /// Names of the members that are alive.
    pub(super) members: BTreeSet<String>,
    services: States,
    /// Instances whose `gone` a power failure may have cut from the queue of events, after an earlier event about them.
    doubtful: BTreeSet<Instance>,
}

/// A client of `/v1/events`, which resumes its stream after each start of its agent.
#[derive(Default)]
pub(in crate::agents) struct Watcher {
    pub(in crate::agents) folded: Folded,
    /// The run of the agent to which it has last connected.
    pub(super) run: u64,
    /// Whether it has yet to fetch `/v1/services`.
    pub(super) needs_list: bool,
    /// Whether that run has sent it a record. Only then does the stream cover what follows a list of that run.
    is_streaming: bool,
    last_id: Option<String>,
    /// The beginning of a line.
    partial: Vec<u8>,
}

impl Folded {
    /// The members of an agent, with these instances.
    pub(in crate::agents) fn of(agent: &Agent, services: States) -> Folded {
        // A member that is leaving may stay after all. It goes only with an event.
        let alive = agent
            .members()
            .into_iter()
            .filter(|member| member.status == "alive" || member.status == "leaving");
        Folded {
            doubtful: BTreeSet::new(),
            members: alive.map(|member| member.name.to_string()).collect(),
            services,
        }
    }

    pub(super) fn healthy(&self) -> Vec<Instance> {
        healthy(&self.services).into_iter().filter(|instance| !self.doubtful.contains(instance)).collect()
    }

    pub(in crate::agents) fn doubts(&self, instance: Instance) -> bool {
        self.doubtful.contains(&instance)
    }

    /// The list that handlers begin anew after a power failure, as the manual demands. What is left of their queue still runs.
    pub(super) fn after_torn_queue(self) -> Folded {
        Folded { doubtful: self.services.into_keys().chain(self.doubtful).collect(), ..Folded::default() }
    }

    /// Whether this is what an agent knows. A list that was begun after a host had failed lacks its instances.
    pub(in crate::agents) fn matches(&self, known: &Folded) -> bool {
        let is_told =
            |(key, state): (&Instance, &String)| state == "failed" || self.services.contains_key(key);
        self.members == known.members
            && self.services.iter().all(|(key, state)| {
                known.services.get(key).map_or(self.doubtful.contains(key), |now| now == state)
            })
            && known.services.iter().all(is_told)
    }

    pub(super) fn on_member_lines(&mut self, event: &str, lines: &str) {
        for name in lines.lines().filter_map(|line| line.split('\t').next()) {
            self.on_member(event, name);
        }
    }

    pub(super) fn on_service_lines(&mut self, lines: &str) {
        for line in lines.lines() {
            let columns: Vec<&str> = line.split('\t').collect();
            let [host, _, _, port, state] = columns[..] else { panic!("five columns: {line:?}") };
            self.on_service((host_named(host), port.parse().expect("the column has a port")), state);
        }
    }

    fn on_member(&mut self, event: &str, name: &str) {
        match event {
            "member-join" | "member-update" => self.members.insert(name.to_owned()),
            _ => self.members.remove(name),
        };
    }

    fn on_service(&mut self, key: Instance, new: &str) {
        match new {
            _ if TWIN_PORTS.contains(&key.1) => None,
            "gone" => self.services.remove(&key),
            _ => self.services.insert(key, new.to_owned()),
        };
    }
}

impl Watcher {
    /// `/v1/services` has answered.
    pub(super) fn on_list(&mut self, run: u64, states: &States) {
        if self.is_streaming && self.run == run && std::mem::take(&mut self.needs_list) {
            self.folded.services = states.clone();
        }
    }

    fn on_record(&mut self, record: &Value, agent: &Agent) {
        let text = |value: &Value, key: &str| value[key].as_str().unwrap_or_default().to_owned();
        let list = |key: &str| record[key].as_array().into_iter().flatten();
        (self.last_id, self.is_streaming) = (Some(text(record, "id")), true);
        match &*text(record, "type") {
            "members" => (self.folded, self.needs_list) = (Folded::of(agent, States::new()), true),
            "service-change" => {
                for (instance, state) in list("services").map(instance_of) {
                    self.folded.on_service(instance, &state);
                }
            }
            event => list("members").for_each(|member| self.folded.on_member(event, &text(member, "name"))),
        }
    }
}

impl SiteWorld<'_> {
    pub(super) fn watch(&mut self, id: HostId, run: u64) {
        if self.hosts[id.index()].run.number != run {
            return;
        }
        let conn = Conn::Http(self.new_number());
        let watcher = &mut self.hosts[id.index()].watcher;
        watcher.partial.clear();
        (watcher.run, watcher.is_streaming) = (run, false);
        let since = watcher.last_id.as_ref().map_or_default(|id| format!("?since={id}"));
        let request = format!("GET /v1/events{since} HTTP/1.0\r\nHost: localhost\r\n\r\n");
        self.deliver(id, Input::Conn { conn, event: ConnEvent::Accepted { from: LOCAL } }.into());
        self.deliver(id, Message::Data(conn, request.into_bytes()));
    }

    pub(super) fn on_watcher(&mut self, id: HostId, conn: u64, op: ConnOp<'_>) {
        match op {
            ConnOp::Write(bytes) => self.hosts[id.index()].watcher.partial.extend(bytes),
            ConnOp::Drain => {
                self.post(
                    id,
                    Duration::ZERO,
                    Input::Conn { conn: Conn::Http(conn), event: ConnEvent::Drained },
                );
            }
            _ => {}
        }
        let mut watcher = std::mem::take(&mut self.hosts[id.index()].watcher);
        while let Some(end) = watcher.partial.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = watcher.partial.drain(..=end).collect();
            if line.starts_with(b"{") {
                let record = serde_json::from_slice(&line).expect("a record is JSON");
                watcher.on_record(&record, &self.hosts[id.index()].agent);
                self.trace(
                    id,
                    format_args!("WATCHER {} {}: {:?}", record["type"], record["missed"], watcher.folded),
                );
            }
        }
        self.hosts[id.index()].watcher = watcher;
    }
}
