//! Programs that follow the cluster through an agent: handlers, a client of `/v1/events`, and a resolver.
//!
//! The first two keep lists as the manual tells them to, also over restarts of their agent.

use super::SiteWorld;
use crate::agents::world::Message;
use crate::network::HostId;
use serde_json::Value;
use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, Question, TYPE};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use villein_agent::Agent;
use villein_agent::internal::agent::{knows_instances, lists};
use villein_agent::internal::io::Input;
use villein_agent::internal::model::service::instance::{self, state};
use villein_agent::io::{Conn, ConnEvent, ConnOp, Socket};
use villein_core::internal::catalog::Lists;
use villein_core::time::Duration;

const LOCAL: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 40_000);

/// The result of applying a stream of events in order.
#[derive(Debug, Default)]
pub(in crate::agents) struct Folded {
    /// Names of the members that are alive.
    members: BTreeSet<String>,
    /// States of instances, by host, and service with port.
    services: BTreeMap<(String, String), String>,
    /// Instances whose `gone` a power failure may have cut from the queue of events, after an earlier event about them.
    doubtful: BTreeSet<(String, String)>,
}

/// A client of `/v1/events`, which resumes its stream after each start of its agent.
#[derive(Default)]
pub(in crate::agents) struct Watcher {
    pub(in crate::agents) folded: Folded,
    last_id: Option<String>,
    /// The beginning of a line.
    partial: Vec<u8>,
}

impl Folded {
    /// What a client can read from an agent now. `/v1/services` answers 503 until the catalog has caught up.
    pub(in crate::agents) fn of(agent: &Agent) -> Folded {
        let members = agent.members();
        let alive = members.iter().filter(|member| member.status == "alive");
        let none = Lists::default();
        let instances =
            instance::among(&members, if knows_instances(agent) { lists(agent) } else { &none }, |_| true)
                .into_iter();
        Folded {
            doubtful: BTreeSet::new(),
            members: alive.map(|member| member.name.to_string()).collect(),
            services: instances
                .map(|one| {
                    (
                        (one.host.to_string(), format!("{}:{}", one.service, one.addr.port())),
                        one.state.to_owned(),
                    )
                })
                .collect(),
        }
    }

    /// The list that handlers begin anew after a power failure, as the manual demands. What is left of their queue still runs.
    pub(super) fn after_torn_queue(self) -> Folded {
        Folded { doubtful: self.services.into_keys().chain(self.doubtful).collect(), ..Folded::default() }
    }

    /// Whether this is what an agent knows. A list that was begun after a host had failed lacks its instances.
    pub(in crate::agents) fn matches(&self, known: &Folded) -> bool {
        let is_told = |(key, state): (&(String, String), &String)| {
            state == state::FAILED || self.services.contains_key(key)
        };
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
            let [host, _, service, port, state] = columns[..] else { panic!("five columns: {line:?}") };
            self.on_service(host, &format!("{service}:{port}"), state);
        }
    }

    fn on_member(&mut self, event: &str, name: &str) {
        match event {
            "member-join" | "member-update" => self.members.insert(name.to_owned()),
            _ => self.members.remove(name),
        };
    }

    fn on_service(&mut self, host: &str, service: &str, new: &str) {
        let key = (host.to_owned(), service.to_owned());
        match new {
            state::GONE => self.services.remove(&key),
            _ => self.services.insert(key, new.to_owned()),
        };
    }
}

impl Watcher {
    fn on_record(&mut self, record: &Value, agent: &Agent) {
        let text = |value: &Value, key: &str| value[key].as_str().unwrap_or_default().to_owned();
        let list = |key: &str| record[key].as_array().into_iter().flatten();
        self.last_id = Some(text(record, "id"));
        match &*text(record, "type") {
            // The client also fetches `/v1/services` then.
            "members" => self.folded = Folded::of(agent),
            "service-change" => {
                for one in list("services") {
                    let service = format!("{}:{}", text(one, "service"), one["port"]);
                    self.folded.on_service(&text(one, "host"), &service, &text(one, "state"));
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
        let since = watcher.last_id.as_ref().map(|id| format!("?since={id}")).unwrap_or_default();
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

    /// The addresses that the agent of a host gives for a service.
    pub(in crate::agents) fn look_up(&mut self, id: HostId, service: &str) -> BTreeSet<IpAddr> {
        let name = format!("{service}.service.cluster.internal");
        let mut query = Packet::new_query(1);
        query.questions.push(Question::new(
            Name::new_unchecked(&name),
            TYPE::A.into(),
            CLASS::IN.into(),
            false,
        ));
        let bytes = query.build_bytes_vec().expect("the name is valid");
        self.give(id, Input::Datagram { socket: Socket::Dns, from: LOCAL, bytes: &bytes });
        let bytes = std::mem::take(&mut self.hosts[id.index()].dns_answer);
        let answers = Packet::parse(&bytes).expect("the agent answers in DNS").answers;
        let address = |data: &RData<'_>| match data {
            RData::A(record) => Some(IpAddr::V4(record.address.into())),
            _ => None,
        };
        answers.iter().filter_map(|answer| address(&answer.rdata)).collect()
    }
}
