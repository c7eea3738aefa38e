//! Checks the open connections again after a reload, and ends the access that it has withdrawn.
//!
//! A revoked connection is closed, unless work runs under one of its leases, it belongs to the guard of a duty, or it waits for
//! its reload. Invariant: such a connection gets nothing but refusals and the responses about those, and starts nothing else.

use std::collections::BTreeMap;

use super::Rpc;
use super::session::{Outcome, Session};
use crate::api::access::Need;
use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::cx::request::Response;
use crate::limits::RPC_LOOK_UP;
use villein_core::note::Level;
use villein_core::text::{Secret, Text};
use villein_model::io::conn::is_on_socket;
use villein_model::io::{Conn, ConnOp};
use villein_rpc::Request;
use villein_rpc::duties::GuardReport;
use villein_rpc::request::{Lock, LockState, Stop};
use villein_rpc::response::LeaseRecord;
use villein_rpc::response::refusal::{self, PERMISSION_DENIED};

/// What a connection may keep when it is revoked.
#[derive(Debug, Default)]
pub(super) struct Holdings {
    /// The leases that it holds or waits for, by their requests.
    leases: BTreeMap<u64, Lease>,
    /// The duty whose guard it is. A guard may request that lease again and again.
    duty: Option<Text>,
    /// Whether it is the guard of a job, which must still deliver its outcome.
    reports_job: bool,
    /// Its open `reload`, which may be what replaces its token. It still learns the result.
    reload: Option<u64>,
}

#[derive(Debug)]
struct Lease {
    name: Text,
    /// The fencing token, once work may run under it.
    number: Option<u64>,
}

impl Holdings {
    pub(super) fn is_empty(&self) -> bool {
        self.leases.is_empty() && self.duty.is_none() && self.reload.is_none()
    }

    pub(super) fn on_reload(&mut self, seq: u64) {
        self.reload = Some(seq);
    }

    pub(super) fn awaits_reload(&self) -> bool {
        self.reload.is_some()
    }

    pub(super) fn on_response(&mut self, seq: u64) {
        self.reload.take_if(|reload| *reload == seq);
    }

    pub(super) fn on_stop(&mut self, seq: u64) {
        self.leases.remove(&seq);
    }

    pub(super) fn on_record(&mut self, seq: u64, record: &LeaseRecord) {
        match (record, self.leases.get_mut(&seq)) {
            (LeaseRecord::Held(held), Some(lease)) => lease.number = Some(held.number),
            (LeaseRecord::Refused(_) | LeaseRecord::Taken { waits: false, .. }, _) => self.on_stop(seq),
            _ => {}
        }
    }

    /// Whether a record grants a new lease to a client that is not the guard of that duty.
    pub(super) fn is_new_lock(&self, seq: u64, record: &LeaseRecord) -> bool {
        let (LeaseRecord::Held(held), Some(lease)) = (record, self.leases.get(&seq)) else { return false };
        lease.number != Some(held.number) && !self.guards(&lease.name)
    }

    /// Whether a response is about them.
    pub(super) fn cover(&self, seq: u64, response: &Response) -> bool {
        match response {
            // These orders also follow a report of the client's state.
            Response::Lease(LeaseRecord::Quit(_) | LeaseRecord::Ended) => true,
            Response::Lease(_) => self.leases.contains_key(&seq),
            Response::GuardOrder(_) => self.duty.is_some() || self.reports_job,
            _ => self.reload == Some(seq),
        }
    }

    fn guards(&self, name: &Text) -> bool {
        self.duty.as_ref() == Some(name)
    }

    /// The requests for locks that have not been granted.
    fn waiting(&self) -> Vec<u64> {
        let waiting =
            self.leases.iter().filter(|(_, lease)| lease.number.is_none() && !self.guards(&lease.name));
        waiting.map(|(seq, _)| *seq).collect()
    }
}

impl Rpc {
    /// Checks all connections against the new settings. `last_token` was `rpc_auth` until now.
    pub(crate) fn on_reload(&mut self, last_token: &Secret, cx: &mut Cx<'_>) {
        let is_replaced = last_token.reveal() != cx.settings.dynamic.rpc_auth.reveal();
        for conn in self.sessions.keys().copied().collect::<Vec<_>>() {
            let Some(session) = self.sessions.get_mut(&conn) else { continue };
            let was_admitted = session.greeted && (session.authenticated || last_token.is_empty());
            if is_replaced && was_admitted && !is_on_socket(session.peer) {
                self.revoke(conn, cx);
            } else {
                session.check_kv_calls(cx);
                self.check_subscriptions(conn, cx);
            }
        }
    }

    /// Revokes a client that reads the log or waits for a lock, if `rpc_changes` no longer allows that.
    pub(super) fn check_subscriptions(&mut self, conn: u64, cx: &mut Cx<'_>) {
        let Some(session) = self.sessions.get(&conn) else { return };
        let needs_permission = session.monitor.is_some() || !session.holdings.waiting().is_empty();
        if !needs_permission || session.may(Need::Change, cx.settings) {
            return;
        }

        match session.who(cx.settings) {
            Ok(_) => self.revoke(conn, cx),
            Err(_) if self.unknown.iter().any(|(_, unknown)| *unknown == conn) => {}
            // The user's groups have not mattered so far. The end of the lookup repeats this check.
            Err(user) => {
                cx.out.on(Conn::Rpc(conn), ConnOp::Identify { user });
                self.unknown.push_back((cx.clock.now + RPC_LOOK_UP, conn));
            }
        }
    }

    fn revoke(&mut self, conn: u64, cx: &mut Cx<'_>) {
        if let Some(session) = self.sessions.get_mut(&conn).filter(|session| !session.is_revoked) {
            session.revoke(cx);
            self.run(conn, cx);
        }
    }
}

impl Session {
    /// Takes note of an accepted request that may be about a lease.
    pub(super) fn note_holdings(&mut self, seq: u64, request: &Request, cx: &Cx<'_>) {
        if let Request::Lock(Lock { name, resume, .. }) = request {
            // A request that resumes a lease replaces the earlier one.
            let number = resume.as_ref().map(|lease| lease.number);
            let leases = &mut self.holdings.leases;
            leases.retain(|_, lease| number.is_none() || lease.number != number || lease.name != *name);
            leases.insert(seq, Lease { name: name.clone(), number });
        }

        self.holdings.reports_job |= matches!(request, Request::JobReport(_));

        let duty = match request {
            Request::Lock(Lock { name, duty: 1.., .. })
            | Request::LockState(LockState { name, duty: 1.., .. }) => name,
            Request::GuardReport(GuardReport { name, .. }) if cx.is_duty(name) => name,
            _ => return,
        };
        if self.holdings.duty.is_none() && !self.is_revoked && self.can_be_guard() {
            self.holdings.duty = Some(duty.clone());
        }
    }

    /// Handles a request of a revoked connection.
    pub(super) fn evaluate_revoked(&mut self, seq: u64, request: Request, cx: &mut Cx<'_>) -> Outcome {
        let holdings = &self.holdings;
        let is_allowed = match &request {
            Request::Stop(_) | Request::Ack => true,
            Request::Lock(lock) => holdings.guards(&lock.name),
            Request::LockState(LockState { name, .. }) | Request::GuardReport(GuardReport { name, .. }) => {
                holdings.guards(name) || holdings.leases.values().any(|lease| lease.name == *name)
            }
            Request::JobReport(report) => {
                holdings.reports_job && holdings.leases.values().any(|lease| lease.name == report.name)
            }
            // Its state never changes again. After a refusal, the library would drop the connection and lose its leases.
            Request::State(_) => return Outcome::Answered,
            _ => false,
        };
        if is_allowed {
            self.decide(seq, request, cx)
        } else {
            self.refuse(seq, refusal::AUTHENTICATION_REQUIRED, cx)
        }
    }

    fn revoke(&mut self, cx: &mut Cx<'_>) {
        self.is_revoked = true;
        self.end_subscriptions();
        cx.emit(Effect::Revoked(Conn::Rpc(self.conn)));
        if self.holdings.duty.is_none() {
            let text = format!("The reload has revoked an open connection of {}", self.describe_client());
            cx.log_sparingly("revoked clients", (Level::Info, "agent.ipc"), &text);
        }

        self.end_kv_calls(cx);
        for seq in self.holdings.waiting() {
            self.holdings.on_stop(seq);
            self.forward(seq, Request::Stop(Stop { stop: seq }), cx);
            let why = format!("{PERMISSION_DENIED}the agent's rpc_auth or rpc_changes has changed");
            self.put_lease(seq, LeaseRecord::Quit(why.into()), cx);
        }
        if self.holdings.leases.is_empty() && self.holdings.duty.is_none() {
            return;
        }

        // The connection stays, and the release of a lease must not wait behind a request that gets no answer.
        self.user.held = None;
        self.holdings.reload = None;
        let awaited = std::mem::take(&mut self.waiting).then_some(self.awaited);
        for seq in std::mem::take(&mut self.program.overtaken).into_iter().chain(awaited) {
            self.refuse(seq, refusal::AUTHENTICATION_REQUIRED, cx);
        }
        self.end_state(cx);
    }
}
