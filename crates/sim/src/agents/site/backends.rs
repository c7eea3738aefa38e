//! The connections with which load balancers probe their backends, and the requests for such probes that precede a drain.

use super::SiteWorld;
use super::clients::decode;
use crate::agents::plan::{Scope, Service};
use crate::agents::planted::Fault;
use crate::agents::world::Message;
use crate::network::HostId;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use villein_core::time::{Duration, Instant};
use villein_model::io::probe::Probe;
use villein_model::io::{ChildId, ChildStatus, ProbeErrorKind};
use villein_rpc::Request;
use villein_rpc::request::StatusOf;
use villein_rpc::response::Status;

/// An agent probes only the backends whose addresses are in a file. The other templates have only names.
pub(super) const BACKENDS_TEMPLATE: (&str, &str) = (
    "/etc/villein/backends.j2",
    "{% for host in services['web'] %}server {{ host.addr }}:{{ host.port }}\n{% endfor %}",
);

#[derive(Default)]
pub(in crate::agents) struct BackendProbes {
    /// When each request that waits was sent, by the number of its connection.
    requests: BTreeMap<u64, Instant>,
    /// When the last failed connection from a load balancer to a backend has ended, or will end.
    pub(in crate::agents) failures: BTreeMap<(HostId, SocketAddr), Instant>,
}

pub(super) fn file_entry() -> Value {
    json!({"path": "/etc/lb/backends.cfg", "template": BACKENDS_TEMPLATE.0, "at_least": 0, "probe_backends": true})
}

impl SiteWorld<'_> {
    pub(super) fn request_probes(&mut self, id: HostId) {
        let backends = self.hosts.iter().map(|host| SocketAddr::new(host.addr.ip(), Service::Web.port()));
        let probe = backends.map(|backend| backend.to_string().into()).collect();
        if let Some(conn) = self.await_answer(id, &Request::Status(StatusOf { probe, ..StatusOf::default() }))
        {
            self.env.backend_probes.requests.insert(conn, self.now);
        }
    }

    pub(super) fn connect_to_backend(&mut self, id: HostId, child: ChildId, probe: &Probe) {
        let Probe::Connect { host, port, longest, .. } = probe;
        let addr =
            SocketAddr::new(host.parse().expect("only backends are probed, by their addresses"), *port);
        let backend = self.hosts.iter().find(|host| host.addr.ip() == addr.ip());
        let reached = backend.filter(|backend| self.reaches_over_tcp(id, backend.id));
        let is_down = reached.map(|host| host.down_since(Scope::Service(Service::Web), self.now).is_some());

        let (delay, kind, why) = match is_down {
            None => (*longest, ProbeErrorKind::TimedOut, "timed out"),
            Some(true) => (self.quick(), ProbeErrorKind::Refused, "connection refused"),
            Some(false) => {
                let delay =
                    if self.has(Fault::LateProbeResults) { Duration::from_secs(2) } else { self.quick() };
                return self.post(id, delay, Message::Exited(child, ChildStatus::Exited(0), Vec::new()));
            }
        };

        let last = self.env.backend_probes.failures.entry((id, addr)).or_default();
        *last = (*last).max(self.now + delay);
        self.post(id, delay, Message::Exited(child, ChildStatus::ProbeFailed(kind), why.into()));
    }

    /// Takes the answers that have arrived, each with the time of its request.
    pub(in crate::agents) fn follow_probes(&mut self) -> Vec<(Instant, Status)> {
        let mut answers = Vec::new();
        for (conn, sent) in std::mem::take(&mut self.env.backend_probes.requests) {
            if self.is_waiting(conn) {
                self.env.backend_probes.requests.insert(conn, sent);
            } else if let Some(Ok(body)) = self.env.replies.remove(&conn) {
                answers.push((sent, decode(&body)));
            }
        }
        answers
    }
}
