//! The node inside the agent: its actions become those of the agent, and its events go to the parts that want them.

use super::Agent;
use crate::cx::Cx;
use crate::io::{Conn, ConnOp, Outbox, Socket};
use crate::text::escape;
use villein_core::io::{self as node_io, StreamOp};
use villein_core::member::Event;
use villein_core::note::Level;

impl Agent {
    /// Gives the node an input and carries out its actions.
    pub(super) fn tell_node(&mut self, input: node_io::Input<'_>, out: &mut Outbox) {
        self.roster.invalidate(matches!(input, node_io::Input::Tick));
        let mut node_out = std::mem::take(&mut self.node_out);
        self.node.set_date(u64::try_from(self.clock.unix_seconds).unwrap_or(0));
        self.node.handle(self.clock.now, input, &mut node_out);
        for action in node_out.actions() {
            match action {
                node_io::Action::Send { to, bytes } => {
                    self.send_failures.on_sent(self.clock.now, to);
                    out.send(Socket::Gossip, to, bytes);
                }
                node_io::Action::Stream { id, op } => {
                    let conn = Conn::Gossip(id);
                    match op {
                        StreamOp::Connect { to } => {
                            self.doctor.on_dial(id, to, self.clock.now);
                            out.on(conn, ConnOp::Connect { to });
                        }
                        StreamOp::Write(bytes) => out.write(conn, bytes),
                        StreamOp::Close => {
                            self.doctor.on_dialed(id);
                            out.on(conn, ConnOp::Close);
                        }
                        StreamOp::Abort => {
                            self.doctor.on_dialed(id);
                            out.on(conn, ConnOp::Abort);
                        }
                    }
                }
                node_io::Action::Store(op) => {
                    self.telemetry.on_store(op, self.clock);
                    out.store(op);
                }
                node_io::Action::Reply { id, reply } => self.on_reply(id, reply, out),
                node_io::Action::Event(event @ Event::User { .. }) => {
                    self.unreported_events.push_back(event.clone());
                }
                node_io::Action::Event(event) => {
                    self.tell_events(out);
                    self.on_event(event, out);
                }
                node_io::Action::Note(note) => self.on_note(note, out),
            }
        }
        node_out.clear();
        self.node_out = node_out;
    }

    /// Reports the user events that have arrived.
    pub(super) fn tell_events(&mut self, out: &mut Outbox) {
        while let Some(event) = self.unreported_events.pop_front() {
            self.on_event(&event, out);
        }
    }

    pub(super) fn on_event(&mut self, event: &Event, out: &mut Outbox) {
        let received = match event {
            Event::Members { kind, .. } => Some(kind.name().to_owned()),
            Event::User { name, .. } => Some(format!("user-event: {}", escape::line(name))),
            Event::Query { name, .. } => Some(format!("query: {}", escape::line(name))),
            Event::NameLost { matching, responses } => {
                let votes = (*matching, *responses);
                with_cx!(self, out, |cx| self.lifecycle.on_name_lost(votes, cx));
                return;
            }
            Event::Call { call, news } => return self.on_call(*call, news, out),
            Event::Told { from, body } => return self.on_told(*from, body, out),
            Event::KeyringChanged { token, keys } => {
                with_cx!(self, out, |cx| {
                    self.keeping.save_keyring(*token, keys, cx);
                    crate::ops::status::local::tell_old_key(cx);
                });
                return;
            }
            Event::QueryAck { .. }
            | Event::QueryResponse { .. }
            | Event::QueryFailed { .. }
            | Event::QueryDone { .. } => None,
        };
        match event {
            Event::User { name, .. } => self.telemetry.count(&format!("serf.events.{name}"), self.clock),
            Event::Query { name, .. } => self.telemetry.count(&format!("serf.queries.{name}"), self.clock),
            _ => {}
        }
        with_cx!(self, out, |cx| {
            self.overseer.history.on_event(event, cx);
            if let Event::Members { kind, members } = event {
                self.duties.on_members(*kind, members, cx);
            }
            if let Some(received) = received {
                // The last line of an agent says that its shutdown is complete.
                if !self.lifecycle.is_done() {
                    cx.log(Level::Info, "agent", &format!("Received event: {received}"));
                }
                self.invoker.on_event(event, cx);
            }
            if let Some(witness) = &mut self.witness {
                witness.on_event(event, cx.log);
            }
            // On one connection, the log lines that led to an event come before the event.
            self.rpc.pump_monitors(cx);
            self.rpc.on_event(event, cx);
            self.http.on_event(event, self.certainty.readiness(), cx);
        });
        if let Event::Members { kind, members } = event
            && let changes @ [_, ..] = &self.service_changes.on_members(*kind, members)[..]
            && !self.lifecycle.is_done()
        {
            with_cx!(self, out, |cx| {
                self.invoker.on_services(changes, cx);
                self.http.publish(|cx| Some(crate::api::http::records::services(changes, cx.clock)), cx);
            });
        }
    }
}
