//! The states that this host's guards report: whether each can run its job, and why not.
//!
//! Invariant: a guard's report counts for as long as its connection is open.

use super::Duties;
use crate::cx::Cx;
use crate::cx::request::{RequestId, Response};
use crate::io::Conn;
use crate::text::escape;
use std::collections::BTreeMap;
use villein_core::note::Level;
use villein_core::text::Text;
use villein_rpc::request::{Ability, LockState};
use villein_rpc::response::LeaseRecord;

/// Last words of each guard, by its connection.
#[derive(Debug, Default)]
pub(super) struct Guards(BTreeMap<Conn, (RequestId, LockState)>);

impl Guards {
    fn record(&mut self, client: RequestId, reported: LockState, cx: &mut Cx<'_>) {
        let before = self.0.get(&client.conn).map_or(Ability::Able, |(_, reported)| reported.state);
        let name = escape::line(&reported.name).into_owned();
        if before != reported.state {
            let why = escape::line(&reported.why);
            let (level, text) = match reported.state {
                Ability::Able => (Level::Info, format!("this host can run {name} again")),
                Ability::Unable => (Level::Warn, format!("this host cannot run {name}: {why}")),
                Ability::Idle => {
                    (Level::Warn, format!("this host holds {name}, but is running nothing: {why}"))
                }
                Ability::Stuck => {
                    (Level::Err, format!("this host cannot stop {name}, so it keeps the lease: {why}"))
                }
            };
            cx.log(level, "agent", &text);
        }
        self.0.insert(client.conn, (client, reported));
    }

    pub(super) fn forget(&mut self, conn: Conn) {
        self.0.remove(&conn);
    }

    /// The last report of each guard.
    pub(super) fn states(&self) -> impl Iterator<Item = &LockState> {
        self.0.values().map(|(_, state)| state)
    }

    /// The worst that a guard of this lease has told, and whether it keeps the lease because of that.
    pub(super) fn blocker(&self, name: &Text) -> Option<(&[u8], bool)> {
        let all = self.0.values().map(|(_, reported)| reported).filter(|reported| reported.name == *name);
        let worst =
            all.max_by_key(|reported| reported.state).filter(|reported| reported.state != Ability::Able)?;
        Some((&worst.why, worst.state != Ability::Unable))
    }

    /// Names of the leases under which something runs that its guard cannot end.
    pub(super) fn stuck(&self) -> impl Iterator<Item = &Text> {
        self.0
            .values()
            .filter(|(_, reported)| reported.state == Ability::Stuck)
            .map(|(_, reported)| &reported.name)
    }

    /// Names of the leases whose guards run nothing because a command has ended at once.
    pub(super) fn idle(&self) -> impl Iterator<Item = &Text> {
        self.0
            .values()
            .filter(|(_, reported)| reported.state == Ability::Idle)
            .map(|(_, reported)| &reported.name)
    }
}

impl Duties {
    /// Takes note of what a guard says of itself.
    pub(super) fn on_state(&mut self, client: RequestId, reported: LockState, cx: &mut Cx<'_>) {
        if reported.duty != 0 {
            self.supervisor.on_guard_request(client, (&reported.name, reported.duty), cx);
        }
        self.guards.record(client, reported, cx);
    }

    /// Passes on to the guards of this lease that an operator has confirmed its end. It fails if no guard waits for that.
    pub(super) fn confirm_ended(&self, operator: RequestId, name: &Text, cx: &mut Cx<'_>) {
        let is_meant = |(_, reported): &&(RequestId, LockState)| {
            reported.name == *name && matches!(reported.state, Ability::Idle | Ability::Stuck)
        };
        let guards: Vec<RequestId> =
            self.guards.0.values().filter(is_meant).map(|(client, _)| *client).collect();
        let shown = escape::line(name);
        if guards.is_empty() {
            let why = format!("'{shown}' is not stuck on this host, so there is nothing to confirm");
            return cx.respond(operator, Response::Done(Err(why)));
        }
        cx.log(Level::Warn, "agent", &format!("an operator confirmed that {shown} has stopped on this host"));
        cx.respond(operator, Response::Done(Ok(())));
        for client in guards {
            cx.respond(client, Response::Lease(LeaseRecord::Ended));
        }
    }
}
