//! Where each consumer on a host sends traffic.
//!
//! Files, handlers and readers hold lists of their own. DNS and the APIs must be asked, which is expensive, so they are asked
//! when the agent has counted a change or has lost or regained its view, and otherwise only every few seconds.

use super::listeners::{LOCAL, States, healthy, instance_of};
use super::machine::REGISTER_TOKEN;
use super::{SiteHost, SiteWorld};
use crate::agents::plan::{APP, BATCH, FIRST_STEP, Service, TWIN_PORTS, host_named};
use crate::agents::planted::Fault;
use crate::agents::truth::instances::{Instance, label};
use crate::network::HostId;
use serde_json::Value;
use simple_dns::rdata::{OPT, RData};
use simple_dns::{CLASS, Name, Packet, Question, RCODE, TYPE};
use std::collections::BTreeSet;
use std::net::IpAddr;
use villein_agent::api::consul::CONSUL_CONN;
use villein_agent::io::Input;
use villein_core::time::{Duration, Instant};
use villein_model::io::{Conn, ConnEvent, ConnOp, Socket};

/// Marks the number of a connection that carries one request.
pub(super) const SINGLE_REQUEST: u64 = 1 << 40;

/// Longest time between two DNS queries.
const POLL: Duration = Duration::from_secs(2);

/// Time after a change at which DNS is asked once more.
const RECHECK: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::agents) enum Consumer {
    Http,
    Dns,
    Files,
    Handlers,
    /// The client of `/v1/events`.
    Stream,
    /// The client of the Consul API with this index.
    Reader(usize),
}

/// The last answers of an agent. `None` is a refusal.
#[derive(Default)]
pub(in crate::agents) struct Answers {
    pub(in crate::agents) dns: Option<BTreeSet<Instance>>,
    pub(in crate::agents) http: Option<States>,
    pub(in crate::agents) has_consul: bool,
    /// The addresses that DNS gives for the duty.
    pub(in crate::agents) leaders: BTreeSet<IpAddr>,
    /// The last time at which the HTTP API gave no list, and the last at which it gave one.
    pub(in crate::agents) refused_at: Instant,
    pub(in crate::agents) answered_at: Instant,
    /// The agent's run, its counts of changes, and whether its view is stale.
    version: [u64; 4],
    next_query: Instant,
}

impl SiteHost {
    /// Each consumer that has a list, with the instances to which it sends traffic.
    pub(in crate::agents) fn consumers(&self) -> Vec<(Consumer, Vec<Instance>)> {
        let named = |(host, port): &(String, u16)| (host_named(host), *port);
        let mut all = Vec::new();
        all.extend(self.answers.http.iter().map(|states| (Consumer::Http, healthy(states))));
        all.extend(self.answers.dns.iter().map(|found| (Consumer::Dns, found.iter().copied().collect())));
        if self.role.is_proxy {
            let configured = self
                .loaded
                .iter()
                .flat_map(|(service, hosts)| hosts.iter().map(|host| (host_named(host), service.port())));
            all.push((Consumer::Files, configured.chain(self.loaded_instances.iter().map(named)).collect()));
        }
        if self.role.has_listeners {
            all.push((Consumer::Handlers, self.handled.healthy()));
            if self.watcher.run == self.run.number && !self.watcher.needs_list {
                all.push((Consumer::Stream, self.watcher.folded.healthy()));
            }
        }
        let readers = self.readers.iter().enumerate();
        all.extend(
            readers.map(|(at, reader)| (Consumer::Reader(at), reader.servers.iter().map(named).collect())),
        );
        all
    }
}

impl SiteWorld<'_> {
    /// The names of all services of this world.
    pub(in crate::agents) fn services(&self) -> Vec<&'static str> {
        let registered = [APP, BATCH].into_iter().filter(|_| self.env.plan.has_instances);
        Service::ALL.into_iter().map(Service::name).chain(registered).collect()
    }

    /// Updates the answers of all agents; with `is_forced`, even if nothing seems to have changed.
    pub(in crate::agents) fn ask_agents(&mut self, is_forced: bool) {
        for id in (0..self.hosts.len() as u32).map(HostId) {
            if self.working(id).is_some_and(|host| host.role.has_apis || host.role.has_listeners) {
                self.ask_agent(id, is_forced);
                self.ask_about_denied_write(id);
            } else {
                let answers = &mut self.hosts[id.index()].answers;
                (answers.dns, answers.http, answers.answered_at) = (None, None, self.now);
            }
            let answers = &mut self.hosts[id.index()].answers;
            *(if answers.http.is_some() { &mut answers.answered_at } else { &mut answers.refused_at }) =
                self.now;
        }
    }

    /// An agent can be ready for only a moment between two steps, and begin to update its files then.
    pub(super) fn sample_readiness(&mut self, id: HostId) {
        if self.working(id).is_some_and(|host| host.role.has_apis)
            && self.get(id, 0, "/v1/services").is_some()
        {
            self.hosts[id.index()].answers.answered_at = self.now;
        }
    }

    fn ask_agent(&mut self, id: HostId, is_forced: bool) {
        let (now, host) = (self.now, &self.hosts[id.index()]);
        let is_stale = host.agent.has_stale_services();
        let version =
            [host.run.number, host.agent.node().changes(), host.agent.lists().changes(), is_stale.into()];
        let lacks_list = host.answers.http.is_none() || host.watcher.needs_list;
        let is_due = is_forced || version != host.answers.version || lacks_list && !is_stale;
        if !is_due && now < host.answers.next_query {
            return;
        }
        let has_apis = host.role.has_apis;
        let dns = self.resolve_all(id);
        let is_cached = self.has(Fault::CachedLeader) && !self.hosts[id.index()].answers.leaders.is_empty();
        if self.env.plan.has_duty && !is_cached {
            self.hosts[id.index()].answers.leaders =
                self.look_up(id, &format!("{}.duty", super::machine::DUTY));
        }
        let answers = &mut self.hosts[id.index()].answers;
        answers.version = version;
        answers.next_query = now + if is_due { RECHECK } else { POLL };
        if !is_due && dns == answers.dns {
            return;
        }
        let http = self.get(id, 0, "/v1/services").map(|body| {
            let body: Value = serde_json::from_str(&body).expect("the agent answers in JSON");
            let all = body["services"].as_array().into_iter().flatten().map(instance_of);
            all.filter(|((_, port), _)| !TWIN_PORTS.contains(port)).collect()
        });
        // A drain does not wait for a client of this route.
        let has_consul = has_apis
            && self.get(id, CONSUL_CONN, "/v1/catalog/services").is_some()
            && !(self.has(Fault::LateConsulApi) && self.hosts[id.index()].run.started > FIRST_STEP);
        if http != self.hosts[id.index()].answers.http {
            self.trace(
                id,
                format_args!(
                    "HTTP {:?}",
                    http.as_ref().map(|states| healthy(states)
                        .iter()
                        .copied()
                        .map(label)
                        .collect::<Vec<_>>()
                        .join(" "))
                ),
            );
        }
        let run = self.hosts[id.index()].run.number;
        let host = &mut *self.hosts[id.index()];
        if let Some(states) = &http {
            host.watcher.on_list(run, states);
        }
        (host.answers.dns, host.answers.http, host.answers.has_consul) = (dns, http, has_consul);
    }

    /// The passing instances of all services in the Consul API.
    pub(in crate::agents) fn ask_consul(&mut self, id: HostId) -> Option<BTreeSet<Instance>> {
        let mut all = BTreeSet::new();
        for service in self.services() {
            let body = self.get(id, CONSUL_CONN, &format!("/v1/health/service/{service}?passing"))?;
            for entry in serde_json::from_str::<Vec<Value>>(&body).ok()? {
                all.insert((
                    host_named(entry["Node"]["Node"].as_str()?),
                    entry["Service"]["Port"].as_u64()? as u16,
                ));
            }
        }
        Some(all)
    }

    fn get(&mut self, id: HostId, api: u64, path: &str) -> Option<String> {
        let (status, body) = self.request(id, api, &format!("GET {path}"), "")?;
        assert!(matches!(status, 200 | 503), "{path} answers {status}: {body}");
        (status == 200).then_some(body)
    }

    /// Sends a request to the HTTP API, or with [`CONSUL_CONN`] to the Consul API. Returns the status and the body if the agent
    /// responds at once.
    pub(super) fn request(&mut self, id: HostId, api: u64, line: &str, body: &str) -> Option<(u16, String)> {
        let number = api | SINGLE_REQUEST | self.inputs;
        let token = if api == 0 { String::new() } else { format!("X-Consul-Token: {REGISTER_TOKEN}\r\n") };
        let request = format!(
            "{line} HTTP/1.0\r\n{token}User-Agent: {number}\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        self.hosts[id.index()].http_response = (number, Vec::new());
        for event in
            [ConnEvent::Accepted { from: LOCAL }, ConnEvent::Data(request.as_bytes()), ConnEvent::End]
        {
            self.give(id, Input::Conn { conn: Conn::Http(number), event });
        }
        let response = String::from_utf8(std::mem::take(&mut self.hosts[id.index()].http_response).1).ok()?;
        let (head, body) = response.split_once("\r\n\r\n")?;
        Some((head.split(' ').nth(1)?.parse().ok()?, body.to_owned()))
    }

    pub(super) fn on_single_response(&mut self, id: HostId, conn: u64, op: ConnOp<'_>) {
        let (awaited, response) = &mut self.hosts[id.index()].http_response;
        match op {
            ConnOp::Write(bytes) if conn == *awaited => response.extend(bytes),
            ConnOp::Drain => self.post(
                id,
                Duration::ZERO,
                Input::Conn { conn: Conn::Http(conn), event: ConnEvent::Drained },
            ),
            _ => {}
        }
    }

    /// The instances in the SRV records of all services.
    fn resolve_all(&mut self, id: HostId) -> Option<BTreeSet<Instance>> {
        let mut all = BTreeSet::new();
        for service in self.services() {
            all.extend(self.resolve(id, &format!("{service}.service"), TYPE::SRV, |data| match data {
                RData::SRV(record) => {
                    Some((host_named(&record.target.get_labels()[0].to_string()), record.port))
                }
                _ => None,
            })?);
        }
        if self.has(Fault::CachedDns) {
            all.extend(self.hosts[id.index()].answers.dns.iter().flatten());
        }
        Some(all)
    }

    /// The addresses that the agent of a host gives for a name below the domain.
    pub(in crate::agents) fn look_up(&mut self, id: HostId, name: &str) -> BTreeSet<IpAddr> {
        let address = |data: &RData<'_>| match data {
            RData::A(record) => Some(IpAddr::V4(record.address.into())),
            _ => None,
        };
        self.resolve(id, name, TYPE::A, address).into_iter().flatten().collect()
    }

    /// Returns `None` if the query fails or is held.
    fn resolve<T>(
        &mut self,
        id: HostId,
        name: &str,
        kind: TYPE,
        read: fn(&RData<'_>) -> Option<T>,
    ) -> Option<Vec<T>> {
        let name = format!("{name}.cluster.internal");
        let mut query = Packet::new_query(1);
        query.questions.push(Question::new(Name::new_unchecked(&name), kind.into(), CLASS::IN.into(), false));
        *query.opt_mut() = Some(OPT { flags: 0, opt_codes: Vec::new(), udp_packet_size: 8192, version: 0 });
        let bytes = query.build_bytes_vec().expect("the name is valid");
        self.hosts[id.index()].dns_answer.clear();
        self.give(id, Input::Datagram { socket: Socket::Dns, from: LOCAL, bytes: &bytes });
        let bytes = Some(&self.hosts[id.index()].dns_answer).filter(|bytes| !bytes.is_empty())?;
        let response = Packet::parse(bytes).expect("the agent answers in DNS");
        (response.rcode() != RCODE::ServerFailure)
            .then(|| response.answers.iter().filter_map(|answer| read(&answer.rdata)).collect())
    }
}
