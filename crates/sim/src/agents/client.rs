//! The operator's commands, as clients of the RPC port.

use super::plan::Scope;
use super::truth::Outcome;
use super::world::{Message, World};
use crate::network::HostId;
use std::net::SocketAddr;
use villein_agent::io::{Caller, Conn, ConnEvent, ConnOp, Input};
use villein_core::time::Duration;
use villein_rpc::internal::drain::{DrainOrder, Target};
use villein_rpc::request::{Handshake, TagChange, VERSION};
use villein_rpc::response::{Finding, FromReply};
use villein_rpc::{Request, Response, Session};

/// `-timeout` of all drains.
pub(super) const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// Numbers of the requests of a drain. The handshake comes before them.
const CHANGE: u64 = 2;
const BARRIER: u64 = 3;

/// A `villein drain` that waits.
pub(super) struct Client {
    host: HostId,
    session: Session,
    order: DrainOrder,
}

impl World<'_> {
    /// Drains for so many seconds, or ends the drain.
    pub(super) fn drain(&mut self, host: HostId, scope: Scope, seconds: Option<u64>) {
        if self.hosts[host.index()].role.speaks_serf {
            return;
        }
        let order = DrainOrder {
            target: match scope {
                Scope::Host => Target::Host,
                Scope::Service(service) => Target::Service(service.name().into()),
            },
            off: seconds.is_none(),
            seconds: seconds.unwrap_or(0),
            timeout_ns: DRAIN_TIMEOUT.as_nanos() as u64,
        };
        let Some((conn, session, bytes)) = self.connect(host, &order.change()) else { return };
        self.truth.on_command(conn, (host, scope), seconds, self.now);
        self.clients.insert(conn, Client { host, session, order });
        self.deliver(host, Message::Data(Conn::Rpc(conn), bytes));
    }

    /// Sets a tag, and ignores the response.
    pub(super) fn set_tag(&mut self, host: HostId, value: u8) {
        let change =
            TagChange { tags: [("version".into(), value.to_string().into())].into(), ..TagChange::default() };
        if let Some((conn, _, bytes)) = self.connect(host, &Request::Tags(change)) {
            self.deliver(host, Message::Data(Conn::Rpc(conn), bytes));
        }
    }

    /// Opens a connection, if an agent answers. Returns its number, and the bytes of the handshake and the request.
    fn connect(&mut self, host: HostId, request: &Request) -> Option<(u64, Session, Vec<u8>)> {
        self.process(host).filter(|process| process.frozen_until <= self.now)?;
        let (conn, mut session, mut bytes) = (self.new_number(), Session::default(), Vec::new());
        session.ask(&Request::Handshake(Handshake { version: VERSION }), &mut bytes);
        session.ask(request, &mut bytes);
        let event =
            ConnEvent::Client { from: SocketAddr::from(([127, 0, 0, 1], 40_000)), caller: Caller::Owner };
        self.give(host, Input::Conn { conn: Conn::Rpc(conn), event });
        Some((conn, session, bytes))
    }

    pub(super) fn on_client(&mut self, host: HostId, conn: u64, op: ConnOp<'_>) {
        match op {
            ConnOp::Write(bytes) => self.on_response(host, conn, bytes),
            ConnOp::Drain => {
                self.post(
                    host,
                    Duration::ZERO,
                    Input::Conn { conn: Conn::Rpc(conn), event: ConnEvent::Drained },
                );
            }
            ConnOp::Close | ConnOp::Abort => self.finish(conn, Outcome::Disconnected),
            _ => {}
        }
    }

    fn on_response(&mut self, host: HostId, conn: u64, bytes: &[u8]) {
        let Some(Client { session, order, .. }) = self.clients.get_mut(&conn) else { return };
        session.push(bytes);
        while let Some((seq, Response::Answer(error))) = session.response().expect("the agent speaks RPC") {
            match seq {
                CHANGE if error.is_empty() => {
                    let mut bytes = Vec::new();
                    session.ask(&Request::Heed(order.barrier()), &mut bytes);
                    return self.post(host, Duration::from_millis(1), Message::Data(Conn::Rpc(conn), bytes));
                }
                CHANGE => return self.finish(conn, Outcome::Refused(error.to_string())),
                BARRIER => {
                    let body = session.body().expect("the barrier refuses no request");
                    let blockers = Vec::<Finding>::from_reply(body).expect("the agent speaks RPC");
                    let first = blockers.first().map(|blocker| format!("{}: {}", blocker.node, blocker.what));
                    return self.finish(conn, first.map_or(Outcome::Confirmed, Outcome::Unconfirmed));
                }
                _ => {}
            }
        }
    }

    pub(super) fn disconnect_clients(&mut self, host: HostId) {
        let own = self.clients.iter().filter(|(_, client)| client.host == host);
        for conn in own.map(|(conn, _)| *conn).collect::<Vec<_>>() {
            self.finish(conn, Outcome::Disconnected);
        }
    }

    fn finish(&mut self, conn: u64, outcome: Outcome) {
        let Some(Client { host, order, .. }) = self.clients.remove(&conn) else { return };
        self.trace(host, format_args!("RESULT {:?} off={}: {outcome:?}", order.target, order.off));
        self.count(format!("drain {}", outcome.name()));
        self.truth.on_outcome(conn, outcome, self.live_balancers(host));
        self.post(host, Duration::ZERO, Input::Conn { conn: Conn::Rpc(conn), event: ConnEvent::End });
    }
}
