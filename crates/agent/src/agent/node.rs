//! The node inside the agent: its actions become those of the agent, and its events go to the parts that want them.

use std::collections::BTreeMap;

use super::Agent;
use crate::features::{cluster, duties, handlers, store};
use crate::io::Outbox;
use crate::records::service_events::Audience;
use villein_core::io::{self as node_io, StreamId, StreamOp};
use villein_core::member::{Event, MemberEventKind, Status};
use villein_core::note::Level;
use villein_model::io::{Conn, ConnOp, Socket};
use villein_model::text::escape;

impl Agent {
    /// Gives the node an input and carries out its actions.
    pub(super) fn drive_node(&mut self, input: node_io::Input<'_>, out: &mut Outbox) {
        self.send(cluster::Input::Gossip, out);
        self.member_cache.invalidate(matches!(input, node_io::Input::Tick));
        let mut node_out = std::mem::take(&mut self.node_out);
        self.node.set_date(u64::try_from(self.clock.unix_seconds).unwrap_or(0));
        self.node.handle(self.clock.now, input, &mut node_out);
        let is_plaintext = self.node.heard_plaintext();
        self.follow_members(out);
        for action in node_out.actions() {
            match action {
                node_io::Action::Send { to, bytes } => {
                    self.send(cluster::Input::Sent(to), out);
                    out.send(Socket::Gossip, to, bytes);
                }
                node_io::Action::Stream { id, op } => self.on_stream_op(id, op, out),
                node_io::Action::Store(op) => {
                    self.telemetry.on_store(op, self.clock);
                    out.store(op);
                }
                node_io::Action::Reply { id, reply } => {
                    if let Some(reply_to) = self.pending.remove(&id) {
                        self.on_reply(reply_to, reply, out);
                    }
                }
                node_io::Action::Event(event @ Event::User { .. }) => {
                    // The response to the client that has fired it needs its Lamport time.
                    if self.settings.answers_consul {
                        self.consul.on_event(event, self.clock.now);
                    }
                    self.undelivered_events.push_back(event.clone());
                }
                // Anybody could have sent it (store.md 6).
                node_io::Action::Event(Event::Told { body, .. })
                    if is_plaintext && body.starts_with(&store::STORE_MARK) => {}
                node_io::Action::Event(event) => {
                    self.deliver_events(out);
                    self.on_event(event, out);
                }
                node_io::Action::Note(note) => self.on_note(note, out),
            }
        }
        node_out.clear();
        self.node_out = node_out;
    }

    fn on_stream_op(&mut self, id: StreamId, op: StreamOp<'_>, out: &mut Outbox) {
        let conn = Conn::Gossip(id);
        match op {
            StreamOp::Connect { to } => {
                self.parts.doctor.on_dial(id, to, self.clock.now);
                out.on(conn, ConnOp::Connect { to });
            }
            StreamOp::Write(bytes) => out.write(conn, bytes),
            StreamOp::Close => {
                self.parts.doctor.on_dialed(id);
                out.on(conn, ConnOp::Close);
            }
            StreamOp::Abort => {
                self.parts.doctor.on_dialed(id);
                out.on(conn, ConnOp::Abort);
            }
        }
    }

    /// Delivers the user events that have arrived. They wait until the client that sent one has its response.
    pub(super) fn deliver_events(&mut self, out: &mut Outbox) {
        while let Some(event) = self.undelivered_events.pop_front() {
            self.on_event(&event, out);
            self.feed.push(event, self.clock.now);
            self.feed_streams(out);
        }
        // This input may have been a reader that has caught up, or the end of the wait for one.
        self.feed_streams(out);
    }

    /// Gives the streams their next user events, until one has a step to read.
    fn feed_streams(&mut self, out: &mut Outbox) {
        let now = self.clock.now;
        while !self.feed.is_empty() {
            let behind_since = self.rpc.behind_since(now).max(self.http.behind_since(now));
            let Some(event) = self.feed.pop(behind_since, now) else { return };
            self.send_to_clients(&event, out);
        }
    }

    pub(super) fn send_to_clients(&mut self, event: &Event, out: &mut Outbox) {
        with_cx!(self, out, |cx| {
            // On one connection, the log lines that led to an event come before the event.
            self.rpc.pump_monitors(cx);
            self.rpc.on_event(event, cx);
            self.http.on_event(event, view!(self), cx);
        });
    }

    pub(super) fn on_event(&mut self, event: &Event, out: &mut Outbox) {
        let received = match event {
            Event::Members { kind, .. } => Some(kind.name().to_owned()),
            Event::User { name, .. } => {
                self.telemetry.count(&format!("serf.events.{name}"), self.clock);
                Some(format!("user-event: {}", escape::line(name)))
            }
            Event::Query { name, .. } => {
                self.telemetry.count(&format!("serf.queries.{name}"), self.clock);
                Some(format!("query: {}", escape::line(name)))
            }
            &Event::NameLost { matching, responses } => {
                with_cx!(self, out, |cx| self.rpc.on_name_lost(cx));
                return self.send(cluster::Input::NameLost { matching, responses }, out);
            }
            Event::Call { call, news } => return self.on_call(*call, news, out),
            Event::Told { from, body } => return self.on_peer_datagram(*from, body, out),
            Event::KeyringChanged { token, keys } => {
                self.send(cluster::Input::KeyringChanged { token: *token, keys }, out);
                return with_cx!(self, out, |cx| self.parts.local.on_keyring_changed(cx));
            }
            Event::QueryAck { .. }
            | Event::QueryResponse { .. }
            | Event::QueryFailed { .. }
            | Event::QueryDone { .. } => None,
        };
        with_cx!(self, out, |cx| self.parts.history.changes.on_event(event, cx));
        with_cx!(self, out, |cx| self.parts.departures.on_event(event, cx));
        if let Event::Members { kind, members } = event {
            self.send(duties::Input::Members(*kind, members), out);
        }
        if let Some(received) = received {
            // The last line of an agent says that its shutdown is complete.
            if !self.is_done() {
                self.log(Level::Info, "agent", &format!("Received event: {received}"), out);
            }
            self.send(handlers::Input::Event(event), out);
        }
        if let Some(observer) = &mut self.observer {
            observer.on_event(event, &self.log);
        }
        // User events reach the clients through the feed.
        if !matches!(event, Event::User { .. }) {
            self.send_to_clients(event, out);
        }
        if let Event::Members { kind, members } = event
            && !self.is_done()
        {
            self.parts.catch_up.on_reported(*kind, members);
        }
    }

    /// Reports the members that have changed to watches, without waiting for Serf's coalescing.
    pub(super) fn report_members(&mut self, out: &mut Outbox) {
        if !self.node.has_unmerged_events() {
            return;
        }
        // Listeners need only the last state of each member.
        let last: BTreeMap<_, _> = self
            .node
            .take_unmerged_events()
            .into_iter()
            .map(|(kind, member)| (member.name.clone(), (kind, member)))
            .collect();
        for (kind, mut member) in last.into_values() {
            // An old intent can make a member join as leaving, and no event says that it has been refuted.
            if member.status == Status::Leaving {
                member.status = Status::Alive;
            }
            if kind == MemberEventKind::Join && self.voters.store().is_some() {
                self.send(store::Input::Joined(&member.name), out);
            }
            with_cx!(self, out, |cx| self.rpc.watch_member(kind, &member, cx));
            self.parts.catch_up.on_changed(member);
        }
    }

    /// Reports the member events that listeners have missed while no agent was running.
    pub(super) fn report_missed(&mut self, out: &mut Outbox) {
        for (event, audience) in self.parts.catch_up.missed(&self.node) {
            if audience == Audience::All {
                self.send(handlers::Input::Event(&event), out);
            }
            with_cx!(self, out, |cx| self.http.on_event(&event, view!(self), cx));
        }
    }
}
