//! Registrations of the Consul API that may share a port, and the commands that name them by their IDs.
//!
//! They have a service of their own, which only their rule looks at. A host runs one such command at a time.

use super::SiteWorld;
use super::listeners::LOCAL;
use super::machine::REGISTER_TOKEN;
use crate::agents::plan::{Operation, TWIN_PORTS, TWINS};
use crate::agents::planted::Fault;
use crate::agents::world::Message;
use crate::network::HostId;
use serde_json::{Value, json};
use villein_agent::api::consul::CONSUL_CONN;
use villein_agent::client::drain::{DrainClient, Order, Step, Target};
use villein_agent::io::Input;
use villein_core::time::{Duration, Instant};
use villein_model::drain::DrainReason;
use villein_model::io::{Conn, ConnEvent, ConnOp};
use villein_rpc::Request;
use villein_rpc::instances::Deregister;

pub(in crate::agents) const POOL: &str = "pool";

/// Marks the number of a connection of such a client.
pub(super) const TWIN_CLIENT: u64 = 1 << 43;

/// Time in which an agent begins to write a change to its disk.
const STORING: Duration = Duration::from_secs(2);

/// A command that waits for its agent.
pub(super) struct TwinCall {
    operation: Operation,
    conn: u64,
    /// The run of the agent that has it.
    run: u64,
    /// What the Consul API has answered, and whether that is all.
    response: (Vec<u8>, bool),
}

fn twin_id(twin: u8) -> String {
    format!("t{twin}")
}

impl SiteWorld<'_> {
    pub(super) fn operate_on_twins(&mut self, id: HostId, operation: Operation) {
        let is_ready = self.working(id).is_some_and(|host| host.role.has_apis && host.twin_call.is_none());
        if !self.env.plan.features.has_twins || !is_ready {
            return;
        }

        let conn = match operation {
            Operation::RegisterTwin(twin, at) => {
                let body = json!({"Name": POOL, "ID": twin_id(twin), "Port": TWIN_PORTS[usize::from(at)]});
                Some(self.put(id, "register", &body.to_string()))
            }
            Operation::DeregisterTwin(twin, false) => {
                Some(self.put(id, &format!("deregister/{}", twin_id(twin)), ""))
            }
            Operation::DeregisterTwin(twin, true) => {
                self.send_plain(id, &Request::Deregister(Deregister { id: twin_id(twin).into() }))
            }
            Operation::DrainTwin(twin, is_on) => self.drain_twin(id, twin, is_on),
            _ => unreachable!("{operation:?} is not about twins"),
        };
        let host = &mut self.hosts[id.index()];
        let run = host.run.number;
        host.twins.unstored_since = Some(self.now);
        host.twin_call = conn.map(|conn| TwinCall { operation, conn, run, response: Default::default() });
    }

    /// Sends only the change, because no load balancer has these instances.
    fn drain_twin(&mut self, id: HostId, twin: u8, is_on: bool) -> Option<u64> {
        let twin = if self.has(Fault::WrongTwin) { (twin + 1) % TWINS } else { twin };
        let target = Target::Instance(twin_id(twin).into());
        let order = Order { target, off: !is_on, seconds: 0, reason: DrainReason::default(), timeout_ns: 0 };
        let (_, Step::Change(request)) = DrainClient::start(order) else {
            unreachable!("the change comes first")
        };
        self.send_plain(id, &request)
    }

    fn put(&mut self, id: HostId, route: &str, body: &str) -> u64 {
        let number = CONSUL_CONN | TWIN_CLIENT | self.new_number();
        let text = format!(
            "PUT /v1/agent/service/{route} HTTP/1.0\r\nX-Consul-Token: {REGISTER_TOKEN}\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let conn = Conn::Http(number);
        self.post(id, Duration::ZERO, Input::Conn { conn, event: ConnEvent::Accepted { from: LOCAL } });
        self.post(id, Duration::ZERO, Message::Data(conn, text.into_bytes()));
        number
    }

    pub(super) fn on_twin_response(&mut self, id: HostId, conn: u64, op: ConnOp<'_>) {
        match (op, self.hosts[id.index()].twin_call.as_mut().filter(|call| call.conn == conn)) {
            (ConnOp::Drain, _) => {
                self.post(
                    id,
                    Duration::ZERO,
                    Input::Conn { conn: Conn::Http(conn), event: ConnEvent::Drained },
                );
            }
            (ConnOp::Write(bytes), Some(call)) => call.response.0.extend(bytes),
            (ConnOp::Close | ConnOp::Abort, Some(call)) => call.response.1 = true,
            _ => {}
        }
    }

    /// Records the outcome of a host's command if it has ended. Returns the command if it has succeeded.
    pub(in crate::agents) fn follow_twins(&mut self, id: HostId) -> Option<Operation> {
        if self.has_stored_twins(id) {
            self.hosts[id.index()].twins.on_stored();
        }

        let host = &self.hosts[id.index()];
        let call = host.twin_call.as_ref()?;
        let is_same_agent = host.exit.is_none() && host.run.number == call.run;
        let is_http = call.conn & TWIN_CLIENT != 0;
        if if is_http { is_same_agent && !call.response.1 } else { self.is_waiting(call.conn) } {
            return None;
        }

        let TwinCall { operation, conn, response, .. } = self.hosts[id.index()].twin_call.take()?;
        let response = String::from_utf8_lossy(&response.0);
        let reply = self.env.replies.remove(&conn);
        self.trace(id, format_args!("RESULT of {operation:?}: {reply:?} {:?}", response.lines().next()));
        let has_succeeded =
            is_same_agent && (response.split(' ').nth(1) == Some("200") || matches!(reply, Some(Ok(_))));
        self.hosts[id.index()].twins.on_command(operation, has_succeeded);
        has_succeeded.then_some(operation)
    }

    /// Whether the agent has had the time and the disk to store what the last command has changed.
    fn has_stored_twins(&self, id: HostId) -> bool {
        self.working(id).is_some_and(|host| {
            let has_had_time = |since: Instant| since.max(host.run.frozen_until) + STORING < self.now;
            host.twin_call.is_none()
                && host.twins.unstored_since.is_some_and(has_had_time)
                && !host.is_behind_with_writes(self.now)
                && !host.has_disk_jobs()
        })
    }

    /// The port of each ID, as the agent lists it; `None` if it refuses.
    pub(in crate::agents) fn list_twins(&mut self, id: HostId) -> Option<[Option<u16>; TWINS as usize]> {
        let (200, body) = self.request(id, CONSUL_CONN, "GET /v1/agent/services", "")? else { return None };
        let services: Value = serde_json::from_str(&body).expect("the agent answers in JSON");
        Some(std::array::from_fn(|twin| {
            services[twin_id(twin as u8)]["Port"].as_u64().map(|port| port as u16)
        }))
    }
}
