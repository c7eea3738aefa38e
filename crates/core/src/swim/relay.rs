//! Probes for other nodes: an indirect ping makes this node ping the target and pass the answer on (gossip.md 8.4,
//! 8.5).
//!
//! The nack is sent before this node's own probe timeout is over, because the asking node's time may end at that
//! moment. An ack that comes after the nack is still passed on. The invariant: each relayed probe has a timer.

use super::probe::answer_to;
use super::{Swim, Timer};
use crate::cx::Cx;
use crate::limits;
use crate::member::WireAddr;
use crate::note::Note;
use crate::time::Instant;
use crate::wire::message::{Ack, IndirectPing, Message, Nack, Ping};
use crate::wire::{Dialect, Peer};
use std::net::SocketAddr;

/// A running probe for another node.
#[derive(Clone, Copy, Debug)]
pub(super) struct Relay {
    /// Sequence number of this node's ping. No two running probes share one.
    ping: u32,
    target: SocketAddr,
    asker: Peer,
    /// Sequence number of the asking node.
    sequence: u32,
    /// The asking node still wants a nack if no answer comes.
    nack_wanted: bool,
    end: Instant,
}

impl Swim {
    /// Pings a node for another one.
    pub(super) fn on_indirect_ping(&mut self, from: Peer, request: &IndirectPing<'_>, cx: &mut Cx<'_>) {
        let Some(target) = WireAddr::from_bytes(request.target) else {
            let why = "the target address has an invalid length".into();
            return cx.note(Note::MessageMalformed { from: from.addr, why });
        };
        if self.relays.len() >= limits::RELAYED_PROBES {
            return cx.note(Note::RelayLimit { from: from.addr });
        }
        let port = if request.port == 0 { self.port } else { request.port };
        let timeout = self.profile.probe_timeout;
        let ping = self.next_sequence();
        let relay = Relay {
            ping,
            target: SocketAddr::new(target.ip(), port),
            asker: answer_to(from, &request.source),
            sequence: request.seq,
            nack_wanted: request.nack,
            end: cx.now + timeout,
        };
        let due = if request.nack { cx.now + timeout.saturating_mul(4) / 5 } else { relay.end };
        self.timers.set(Timer::Relay(ping), due);
        self.relays.push(relay);
        let addr = SocketAddr::new(target.ip(), port);
        let known = self.table.find(request.node).map(|idx| self.peer(&self.table.get(idx).identity));
        let to = known.filter(|peer| peer.addr == addr).unwrap_or(Peer { addr, dialect: Dialect::Serf });
        let ping = Ping { seq: ping, node: request.node, source: self.source(to.dialect), ..Ping::default() };
        self.send(to, &Message::Ping(ping), cx);
    }

    /// Passes an ack on, if it answers a relayed probe.
    pub(super) fn on_relayed_ack(&mut self, from: SocketAddr, sequence: u32, cx: &mut Cx<'_>) {
        let Some(place) = self.relays.iter().position(|relay| relay.ping == sequence) else {
            return cx.note(Note::AckUnexpected { from, seq: sequence });
        };
        let relay = self.relays.swap_remove(place);
        self.timers.cancel(Timer::Relay(sequence));
        self.send(
            relay.asker,
            &Message::Ack(Ack { seq: relay.sequence, payload: None, ..Ack::default() }),
            cx,
        );
    }

    /// Sends the nacks at once for an address at which nothing listens.
    pub(super) fn on_relay_refused(&mut self, by: SocketAddr, cx: &mut Cx<'_>) {
        let is_hopeless = |relay: &&Relay| relay.target == by && relay.nack_wanted;
        while let Some(Relay { ping, .. }) = self.relays.iter().find(is_hopeless) {
            self.on_relay_due(*ping, cx);
        }
    }

    /// Handles a relayed probe without an answer: first sends the nack, then ends the probe.
    pub(super) fn on_relay_due(&mut self, ping: u32, cx: &mut Cx<'_>) {
        let Some(place) = self.relays.iter().position(|relay| relay.ping == ping) else { return };
        let relay = &mut self.relays[place];
        if !std::mem::take(&mut relay.nack_wanted) {
            self.relays.swap_remove(place);
            return;
        }
        let Relay { asker, sequence: seq, end, .. } = *relay;
        self.timers.set(Timer::Relay(ping), end);
        self.send(asker, &Message::Nack(Nack { seq }), cx);
    }
}
