//! A DNS server for the member list (`dns_addr` in the configuration).
//!
//! This file holds the index of the members and the connections of resolvers. [`index`] decides what a name means,
//! [`answer`] picks its records, [`rotation`] orders them, and [`message`] encodes them. [`updates`] keeps the index current,
//! and [`targets`] has the addresses of external names.
//!
//! Invariant: while the member list is incomplete, no answer says that a member exists or does not exist.

mod answer;
mod held;
mod index;
pub(crate) mod message;
mod name;
mod rotation;
mod stream;
mod targets;
mod updates;

pub(crate) use self::targets::is_target_lookup;

use self::answer::Zone;
use self::held::Held;
use self::index::Index;
use self::message::{Question, Transport};
use self::rotation::Turns;
use self::stream::{Served, Stream};
use self::targets::Targets;
use self::updates::Updates;
use crate::cx::Cx;
use crate::io::Outbox;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use crate::limits::{DNS_CONNECTIONS, DNS_IDLE};
use villein_config::Settings;
use villein_core::member::MemberHead;
use villein_core::note::Level;
use villein_core::text::Text;
use villein_core::time::Instant;
use villein_model::io::{ConnEvent, ResolveId, Socket};
use villein_model::text::escape;

/// Everything that answers questions for names; it does nothing without a domain.
#[derive(Debug)]
pub(crate) struct Dns {
    zone: Option<Zone>,
    index: Index,
    updates: Updates,
    /// Whether the agent is about to restart. Its leave must not take the instances of this host out of the index.
    is_frozen: bool,
    /// Address of this member.
    own_ip: Option<IpAddr>,
    turns: Turns,
    /// The last answer. Its memory serves the next one.
    buffer: Vec<u8>,
    streams: BTreeMap<u64, Stream>,
    held: Held,
    targets: Targets,
}

/// Inputs of [`Dns`]. Questions come with `is_complete`, which says that no member is missing from the member list.
#[derive(Clone, Copy)]
pub(crate) enum Input<'a> {
    Start,
    Reload,
    Stop,
    Tick,
    Datagram {
        from: SocketAddr,
        bytes: &'a [u8],
        is_complete: bool,
    },
    Conn {
        conn: u64,
        event: ConnEvent<'a>,
        is_complete: bool,
    },
    SendFailed(SocketAddr, &'a str),
    /// The lookup of an external name has found these addresses, or has failed.
    Resolved(ResolveId, Option<&'a [SocketAddr]>),
    /// This member or its instances have changed.
    HostChanged(&'a Text),
    /// Answer from the current member list from now on, even during a restart.
    Refresh,
    /// Whether the members or the instances are known has changed.
    Knowledge {
        is_complete: bool,
    },
    /// The agent begins to exit, and another one will follow.
    Restart,
}

/// State of the DNS feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Report {
    /// Open TCP connections of resolvers.
    pub(crate) connections: usize,
}

impl Dns {
    pub(crate) fn new(settings: &Settings, now: Instant) -> Dns {
        let name = &settings.node.name;
        Dns {
            zone: settings
                .dns_zone
                .as_ref()
                .map(|domain| Zone::new(domain, &settings.consul_datacenter, name)),
            index: Index::default(),
            updates: Updates::default(),
            is_frozen: false,
            own_ip: None,
            turns: Turns::new(name),
            buffer: Vec::new(),
            streams: BTreeMap::new(),
            held: Held::new(now),
            targets: Targets::default(),
        }
    }

    pub(crate) fn handle(&mut self, input: Input<'_>, cx: &mut Cx<'_>) {
        match input {
            Input::Start | Input::Reload => {}
            Input::Stop => self.release(cx),
            Input::Knowledge { is_complete } => self.on_knowledge(is_complete, cx),
            Input::Restart if self.zone.is_some() => {
                self.updates.finish(&mut self.index, cx);
                self.updates.deadline = None;
                self.is_frozen = true;
            }
            Input::Refresh if self.is_frozen => self.updates.finish(&mut self.index, cx),
            Input::Restart | Input::Refresh => {}
            Input::Tick => self.on_tick(cx),
            Input::Datagram { from, bytes, is_complete } => self.on_datagram(from, bytes, is_complete, cx),
            Input::Conn { conn, event, is_complete } => self.on_conn(conn, event, is_complete, cx),
            Input::SendFailed(to, why) => Dns::on_send_failed(to, why, cx),
            Input::Resolved(id, found) => {
                self.targets.on_resolved(id, found, cx.clock.now);
                self.on_target_known(cx);
            }
            Input::HostChanged(name) => self.on_host_changed(name, cx),
        }
    }

    #[cfg_attr(not(test), expect(dead_code, reason = "neither status nor the metrics show DNS"))]
    pub(crate) fn report(&self) -> Report {
        Report { connections: self.streams.len() }
    }

    fn on_datagram(&mut self, from: SocketAddr, bytes: &[u8], is_complete: bool, cx: &mut Cx<'_>) {
        self.refresh(cx);
        let index = is_complete.then_some(&mut self.index);
        let Some(zone) = &self.zone else { return };
        if let Some(question) = Question::read(bytes) {
            let ip = from.ip().to_canonical();
            let is_local = ip.is_loopback() || Some(ip) == self.own_ip;
            let transport = if is_local { Transport::LocalDatagram } else { Transport::Datagram };
            zone.answer(
                &question,
                index,
                &mut self.targets,
                (transport, self.turns.draw()),
                &mut self.buffer,
            );

            let is_deferred = self.targets.must_wait(cx.clock.now, cx.out) && self.held.hold(from, bytes);
            if !is_deferred && !self.held.holds(from, bytes, &self.buffer, cx.clock.now) {
                cx.out.send(Socket::Dns, from, &self.buffer);
            }
        }
    }

    fn on_send_failed(to: SocketAddr, why: &str, cx: &mut Cx<'_>) {
        let text = format!("Failed to send a DNS response to {to}: {}", escape::line(why.as_bytes()));
        cx.log_sparingly("dns answer", (Level::Warn, "agent.dns"), &text);
    }

    /// Handles an event of a connection.
    fn on_conn(&mut self, conn: u64, event: ConnEvent<'_>, is_complete: bool, cx: &mut Cx<'_>) {
        let now = cx.clock.now;
        if let ConnEvent::Accepted { from } = event {
            self.make_room(cx);
            self.streams.insert(conn, Stream::new(conn, from, now));
            return;
        }
        let Some(stream) = self.streams.get_mut(&conn) else { return };
        stream.active_at = now;
        match event {
            ConnEvent::Data(bytes) => stream.receive(bytes),
            ConnEvent::End => stream.end_input(),
            ConnEvent::Drained => stream.on_drained(cx.out),
            ConnEvent::Failed(_) => {
                self.streams.remove(&conn);
                return;
            }
            ConnEvent::Accepted { .. }
            | ConnEvent::Client { .. }
            | ConnEvent::Identified { .. }
            | ConnEvent::Connected => return,
        }
        if !self.held.holds_conn(conn, now, cx.out) {
            self.serve(conn, is_complete, cx);
        }
    }

    fn serve(&mut self, conn: u64, is_complete: bool, cx: &mut Cx<'_>) {
        self.refresh(cx);
        let (Some(zone), Some(stream)) = (&self.zone, self.streams.get_mut(&conn)) else { return };
        let mut too_large = None;
        let now = cx.clock.now;
        let answer = |bytes: &[u8], buffer: &mut Vec<u8>, out: &mut Outbox| {
            let Some(question) = Question::read(bytes) else { return Served::NoQuestion };
            let index = is_complete.then_some(&mut self.index);
            if !zone.answer(
                &question,
                index,
                &mut self.targets,
                (Transport::Stream, self.turns.draw()),
                buffer,
            ) {
                too_large = Some(name::labels(question.name).collect::<Vec<_>>().join(&b'.'));
            }
            if self.targets.must_wait(now, out) { Served::Deferred } else { Served::Answered }
        };
        if !stream.serve(answer, &mut self.buffer, cx.out) {
            self.close(conn, cx);
        }
        // Nothing in the answer tells the resolver.
        if let Some(name) = too_large {
            let text = format!(
                "The DNS response for {} lacks instances, because a message holds only 64 KiB: \
                 select fewer with a tag, or use the HTTP API",
                escape::line(&name)
            );
            cx.log_sparingly("dns size", (Level::Warn, "agent.dns"), &text);
        }
    }

    /// Closes the connection that has been silent for the longest time, if there is no room for another one.
    fn make_room(&mut self, cx: &mut Cx<'_>) {
        if self.streams.len() < DNS_CONNECTIONS {
            return;
        }
        let silent = self.streams.iter().min_by_key(|(_, stream)| stream.active_at);
        if let Some((&conn, stream)) = silent {
            let text = format!("Too many DNS connections: closed the connection from {}", stream.peer);
            cx.log_sparingly("dns connections", (Level::Warn, "agent.dns"), &text);
            self.close(conn, cx);
        }
    }

    fn close(&mut self, conn: u64, cx: &mut Cx<'_>) {
        if let Some(stream) = self.streams.remove(&conn) {
            stream.close(cx.out);
        }
    }

    /// Updates the index, and closes connections that nobody uses.
    fn on_tick(&mut self, cx: &mut Cx<'_>) {
        if !self.is_frozen {
            self.updates.on_tick(&mut self.index, cx);
        }
        self.expire_held(cx);
        let now = cx.clock.now;
        if self.targets.expire(now) {
            self.on_target_known(cx);
        }
        while let Some((&conn, _)) =
            self.streams.iter().find(|(_, stream)| stream.active_at + DNS_IDLE <= now)
        {
            self.close(conn, cx);
        }
    }

    /// Time at which the next connection is closed, held queries are answered, or the index is updated.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.streams
            .values()
            .map(|stream| stream.active_at + DNS_IDLE)
            .chain(self.held.deadline())
            .chain(self.targets.deadline())
            .chain(self.updates.deadline)
            .min()
    }

    fn on_host_changed(&mut self, name: &Text, cx: &Cx<'_>) {
        self.updates.on_change(name);
        if **name == *cx.node.name() {
            self.own_ip = MemberHead::named(cx.node, name).map(|own| own.addr.ip().to_canonical());
        }
    }

    fn refresh(&mut self, cx: &Cx<'_>) {
        let has_loaded = || self.index.lacks_instances && cx.stale_services().is_none();
        if self.zone.is_some() && (!self.is_frozen || has_loaded()) {
            self.updates.finish(&mut self.index, cx);
        }
    }
}

#[cfg(test)]
mod tests;
