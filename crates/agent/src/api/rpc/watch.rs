//! The request `watch`: one subscription to the members, to changes of services, and to events and queries.
//!
//! It is for programs that keep a copy of the state. Changes of members are not coalesced. Invariant: no record is dropped. A
//! client that falls too far behind loses its connection instead, so it knows that it has to begin anew.

use std::collections::BTreeSet;

use super::Rpc;
use super::lists::Wanted;
use super::session::{Outcome, Session, encoded};
use crate::cx::Cx;
use crate::limits::STREAM_BACKLOG_BYTES;
use villein_core::member::{Event, Member, MemberEventKind};
use villein_model::account::Account;
use villein_model::records;
use villein_model::service::Instance;
use villein_rpc::Record;
use villein_rpc::response::{self, MemberEvent};
use villein_rpc::watch::SERVICE_CHANGED;

#[derive(Debug)]
pub(super) struct Watch {
    pub(super) seq: u64,
    /// Whether its list has members from the snapshot. Those that are never found cause no event.
    is_provisional: bool,
}

impl Session {
    /// Whether the client has a watch, and is not too far behind. No record of any of its requests is dropped then.
    pub(super) fn keeps_up(&self) -> bool {
        self.watch.is_some() && self.output.unread() <= STREAM_BACKLOG_BYTES
    }

    /// Begins with all members.
    pub(super) fn begin_watch(&mut self, seq: u64, cx: &Cx<'_>) -> Outcome {
        self.watch = Some(Watch { seq, is_provisional: cx.node.awaited() > 0 });
        Outcome::Lists(seq, Wanted::Watch)
    }
}

impl Rpc {
    pub(crate) fn watch_member(&mut self, kind: MemberEventKind, member: &Member, cx: &mut Cx<'_>) {
        self.send_to_watchers(
            |_, _| records::of_event(&Event::Members { kind, members: vec![member.clone()] }, 0),
            cx,
        );
    }

    pub(crate) fn watch_services(&mut self, changes: &[Instance<'_>], cx: &mut Cx<'_>) {
        let record = |_: &mut Session, _: &Cx<'_>| {
            let names: BTreeSet<&str> = changes.iter().map(|change| change.service().0).collect();
            let members = names
                .into_iter()
                .map(|name| response::Member { name: name.into(), ..response::Member::default() });
            Some(Record::Members(MemberEvent { event: SERVICE_CHANGED.into(), members: members.collect() }))
        };
        self.send_to_watchers(record, cx);
    }

    pub(super) fn watch_event(&mut self, event: &Event, cx: &mut Cx<'_>) {
        let record = |session: &mut Session, cx: &Cx<'_>| match event {
            Event::User { .. } => records::of_event(event, 0),
            Event::Query { key, deadline, .. } => {
                records::of_event(event, session.remember_query(*key, *deadline, cx.clock.now))
            }
            _ => None,
        };
        self.send_to_watchers(record, cx);
    }

    /// Repeats the list to those who have got it before the agent knew who is still there.
    pub(super) fn confirm_lists(&mut self, cx: &mut Cx<'_>) {
        if cx.node.awaited() > 0 || !std::mem::take(&mut self.has_awaited) {
            self.has_awaited |= cx.node.awaited() > 0;
            return;
        }
        for conn in self.sessions.keys().copied().collect::<Vec<_>>() {
            if let Some(session) = self.sessions.get_mut(&conn)
                && let Some(Watch { seq, is_provisional: true }) = session.watch
            {
                let outcome = session.begin_watch(seq, cx);
                self.settle(conn, outcome, cx);
            }
        }
    }

    fn send_to_watchers(
        &mut self,
        record: impl Fn(&mut Session, &Cx<'_>) -> Option<Record>,
        cx: &mut Cx<'_>,
    ) {
        let mut overrun = Vec::new();
        for session in self.sessions.values_mut() {
            let Some(Watch { seq, .. }) = session.watch else { continue };
            let (account, before) = (session.account(cx.settings), session.output.unread());
            // An operator's program may hold leases, which its exports must not end.
            let lacks_room =
                account == Account::Anonymous && !session.has_room() && cx.buffers.is_full(account);
            if !session.keeps_up() || lacks_room {
                overrun.push(session.conn);
            } else if let Some(record) = record(session, cx) {
                session.write(&encoded(seq, &record), cx);
                session.charge(account, before, cx);
            }
        }
        for conn in overrun {
            self.close_with_reason(conn, "Closed a connection: the client is not reading its watch", cx);
        }
    }
}
