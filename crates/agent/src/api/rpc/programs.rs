//! What programs need beside `watch`: whether the agent's view is complete, what is certain while it is not, and the end of a
//! lease whose holder is stopped.

use std::collections::BTreeSet;

use super::Rpc;
use super::lists::{self, Wanted};
use super::session::{Outcome, Session};
use crate::cx::Cx;
use crate::cx::request::RequestId;
use crate::limits::RPC_STREAMS;
use crate::view::View;
use villein_core::text::Text;
use villein_model::contact::StaleReason;
use villein_model::io::Conn;
use villein_rpc::response::{Held, LeaseRecord};
use villein_rpc::watch::{AgentState, state};
use villein_rpc::{Reply, Request, ResponseHeader};

/// The part of a session that only programs on the library use.
#[derive(Debug, Default)]
pub(super) struct Program {
    /// Whether it has sent `state`; and the one that waits, with the state that the client knows.
    is_current: bool,
    awaits: Option<(u64, Text)>,
    /// The open requests that later ones do not wait for.
    pub(super) overtaken: BTreeSet<u64>,
    pub(super) acknowledges: bool,
    /// On the clock of leases: when the work must stop under the first renewal since the client's last byte.
    silent_until: Option<u64>,
    /// The same under the last renewal.
    renewed_until: u64,
}

impl Program {
    /// Any byte counts, because an `ack` may have to wait behind another request.
    pub(super) fn on_data(&mut self) {
        self.silent_until = None;
    }

    /// Takes note of a renewal, and returns whether the client has ignored the earlier ones for too long.
    fn is_stopped(&mut self, held: &Held) -> bool {
        // A renewal that comes too late may follow a stall of this agent, which then has not read the client's answer yet.
        if std::mem::replace(&mut self.renewed_until, held.stop) <= held.clock {
            self.silent_until = None;
        }
        self.acknowledges && *self.silent_until.get_or_insert(held.stop) <= held.clock
    }

    /// These requests wait for other hosts, and the program's view must not freeze meanwhile.
    pub(super) fn may_overtake(&mut self, seq: u64, request: &Request) -> bool {
        let is_slow = matches!(request, Request::Duties | Request::AwaitDrain(_) | Request::Join(_));
        self.is_current && is_slow && self.overtaken.len() < RPC_STREAMS && self.overtaken.insert(seq)
    }
}

impl Session {
    pub(super) fn await_state(&mut self, seq: u64, known: Text, cx: &mut Cx<'_>) -> Outcome {
        (self.program.is_current, self.program.awaits) = (true, Some((seq, known)));
        self.put_state(word(cx.stale_services()), cx);
        Outcome::Answered
    }

    /// Tells the program that its view is no longer kept up to date.
    pub(super) fn end_state(&mut self, cx: &mut Cx<'_>) {
        self.put_state(state::PARTITIONED, cx);
        self.program.awaits = None;
    }

    fn put_state(&mut self, state: &str, cx: &mut Cx<'_>) {
        if let Some((seq, _)) = self.program.awaits.take_if(|(_, known)| *known != state) {
            self.respond(
                &ResponseHeader::ok(seq),
                Some(&Reply::State(AgentState { state: state.into() })),
                cx,
            );
        }
    }
}

impl Rpc {
    pub(super) fn report_state(&mut self, cx: &mut Cx<'_>) {
        if std::mem::replace(&mut self.stale, cx.stale_services()) != self.stale {
            self.sessions.values_mut().for_each(|session| session.put_state(word(self.stale), cx));
        }
    }

    /// Answers `resolve`. While the view is stale, the reply has only this host's instances and those of programs that have exited.
    pub(crate) fn resolve(&mut self, id: RequestId, services: Vec<Text>, view: View<'_>, cx: &mut Cx<'_>) {
        let Conn::Rpc(conn) = id.conn else { unreachable!("only RPC has this request") };
        let Some(session) = self.sessions.get_mut(&conn).filter(|session| !session.is_revoked) else {
            return;
        };
        session.end_wait(id.seq, cx.clock.now);

        let (stale, exited) = (cx.stale_services(), view.features.cluster.report().exited);
        let is_certain = |host: &Text| {
            stale.is_none() || **host == *cx.node.name() || exited.contains_key(host) && cx.node.is_gone(host)
        };
        let mut hosts = lists::providers(&services, cx);
        hosts.retain(|host| is_certain(&host.member.name));

        let incomplete = stale.map_or("", StaleReason::text);
        self.list(conn, id.seq, Wanted::Resolved { services, hosts, incomplete }, cx);
        self.run(conn, cx);
    }

    pub(crate) fn on_name_lost(&mut self, cx: &mut Cx<'_>) {
        self.sessions.values_mut().for_each(|session| session.put_state(state::NAME_TAKEN, cx));
    }

    /// The leases of a closed connection expire. A client that runs again connects anew.
    pub(super) fn put_lease(&mut self, conn: u64, seq: u64, record: LeaseRecord, cx: &mut Cx<'_>) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        if let LeaseRecord::Held(held) = &record
            && session.program.is_stopped(held)
        {
            return self.close_with_reason(
                conn,
                "Closed a connection: the client has not acknowledged the renewal of its lease",
                cx,
            );
        }
        if session.is_revoked && session.holdings.is_new_lock(seq, &record) {
            return self.close(conn, cx);
        }
        session.holdings.on_record(seq, &record);
        session.put_lease(seq, record, cx);
    }
}

fn word(stale: Option<StaleReason>) -> &'static str {
    match stale {
        None => state::CONNECTED,
        Some(StaleReason::NotJoined | StaleReason::AwaitingMembers | StaleReason::AwaitingInstances) => {
            state::JOINING
        }
        Some(_) => state::PARTITIONED,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first of these renewals at which a silent client counts as stopped. Each lets it work for 3 more seconds.
    fn stopped_at(renewals: &[u64]) -> Option<u64> {
        let mut program = Program { acknowledges: true, ..Program::default() };
        renewals
            .iter()
            .copied()
            .find(|&clock| program.is_stopped(&Held { clock, stop: clock + 3, ..Held::default() }))
    }

    #[test]
    fn client_is_not_blamed_for_a_stall_of_the_agent() {
        assert_eq!(stopped_at(&[1, 2, 3, 4, 5]), Some(4));
        assert_eq!(stopped_at(&[1, 9]), None);
        assert_eq!(stopped_at(&[1, 9, 10, 11, 12, 13]), Some(12));
    }
}
