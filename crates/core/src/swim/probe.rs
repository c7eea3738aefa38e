//! Failure detection with one probe at a time: a ping, then relays and TCP, then a suspicion (gossip.md 8.2 to 8.6).
//!
//! A probe is a small state machine. It is direct until the probe timeout, then indirect until the scaled interval is
//! over. The invariant: one of its two timers is set exactly while it runs. A failed probe accuses the target at the
//! incarnation that it had at the beginning, so a refutation in the meantime makes the accusation void.

use super::check::{accusation, is_refused};
use super::gossip::next_on_grid;
use super::rules::State;
use super::table::{Entry, MemberIdx};
use super::{Swim, Timer};
use crate::cx::Cx;
use crate::exchange_error::ExchangeError;
use crate::limits;
use crate::member::WireAddr;
use crate::metric::{Metric, milliseconds};
use crate::note::Note;
use crate::text::Text;
use crate::time::{Duration, Instant};
use crate::wire::message::{Accusation, Ack, IndirectPing, Message, Nack, Ping, Source};
use crate::wire::{Dialect, Peer, decode_coordinate, encode_coordinate};
use std::net::SocketAddr;

/// A running probe.
#[derive(Debug)]
pub(super) struct Probe {
    /// The target stays in the table until the probe ends, because nodes are forgotten only when the next probe begins.
    target: MemberIdx,
    addr: SocketAddr,
    incarnation: u32,
    sequence: u32,
    sent: Instant,
    end: Instant,
    nacks_expected: u32,
    nacks: u32,
    /// The target answered over TCP.
    reached_by_tcp: bool,
    /// The target's host answered that nothing listens at the address: to the ping, and to the connection.
    refused: [bool; 2],
}

impl Swim {
    /// Starts the periodic probes if another node is known; must be called after a node was added. A node that is alone
    /// has nothing to probe, and sleeps.
    pub(super) fn watch(&mut self, now: Instant) {
        if self.has_company() && !self.timers.contains(Timer::Probe) {
            self.await_probe(now);
        }
    }

    /// Sets the next probe to a time after `now`, on the grid of the previous one, however late the tick is. Nodes that
    /// count rounds together have one probe in each round.
    fn await_probe(&mut self, now: Instant) {
        let interval = self.profile.probe_interval;
        self.probe_turn = self.probe_due;
        if self.versions.are_native() {
            self.probe_due = next_on_grid(self.rounds.start() + self.probe_phase, interval, now);
            if self.rounds.at(self.probe_due) == self.rounds.at(self.probe_turn) {
                self.probe_due = self.probe_due + interval;
            }
        } else {
            self.probe_due = next_on_grid(self.probe_due, interval, now);
        }
        self.timers.set(Timer::Probe, self.probe_due);
    }

    /// Starts the next probe, or remembers that one was due while another ran.
    pub(super) fn on_probe_due(&mut self, cx: &mut Cx<'_>) {
        self.watch(cx.now.max(self.probe_due));
        if self.probe.is_some() {
            self.probe_missed = true;
        } else {
            self.probe_next(cx);
        }
    }

    /// Starts the next probe early, because the agent is awake for another reason. A probe is due at the end of its
    /// interval, and a sleeping machine then need not wake up for it. An overdue probe is left to the tick, which
    /// checks the clock first.
    fn probe_while_awake(&mut self, cx: &mut Cx<'_>) {
        let ahead = self.probe_due.since(cx.now);
        let is_of_now = !ahead.is_zero()
            && ahead <= self.profile.probe_interval
            && (!self.versions.are_native() || self.rounds.at(cx.now) == self.rounds.at(self.probe_due));
        if is_of_now && self.probe.is_none() && self.timers.contains(Timer::Probe) {
            self.await_probe(self.probe_due);
            self.probe_next(cx);
        }
    }

    /// Handles a ping without an answer: asks other nodes to ping the target, and tries TCP.
    pub(super) fn on_probe_timeout(&mut self, cx: &mut Cx<'_>) {
        let Some(probe) = &self.probe else { return };
        let Probe { target, addr, sequence, end, .. } = *probe;
        self.timers.set(Timer::ProbeEnd, end);
        let identity = self.table.get(target).identity.clone();
        let me = &self.name;
        self.table.choose(self.profile.indirect_checks, cx.rng, &mut self.chosen, |entry| {
            entry.state == State::Alive
                && entry.identity.name() != me.as_bytes()
                && entry.identity != identity
        });
        let mut nacks_expected = 0;
        for idx in &self.chosen {
            let relay = &self.table.get(*idx).identity;
            let to = self.peer(relay);
            let nack = relay.versions().memberlist_max() >= 4;
            nacks_expected += u32::from(nack);
            let request = IndirectPing {
                seq: sequence,
                target: identity.addr_bytes(),
                port: addr.port(),
                node: identity.name(),
                nack,
                source: self.source(to.dialect),
            };
            self.send(to, &Message::IndirectPing(request), cx);
        }
        if let Some(probe) = &mut self.probe {
            probe.nacks_expected = nacks_expected;
        }
        if identity.versions().memberlist_max() >= 3 {
            self.ping_by_stream(addr, identity.name().into(), sequence, end, cx);
        }
    }

    /// Handles the news that the target's host refused the ping: asks relays and TCP at once.
    pub(super) fn on_probe_refused(&mut self, by: SocketAddr, cx: &mut Cx<'_>) {
        let Some(probe) = self.probe.as_mut().filter(|probe| probe.addr == by) else { return };
        probe.refused[0] = true;
        if self.timers.contains(Timer::ProbeTimeout) {
            self.timers.cancel(Timer::ProbeTimeout);
            self.on_probe_timeout(cx);
        }
        self.end_hopeless_probe(cx);
    }

    /// Ends a probe early if its target's host refuses everything, and no relay reaches the target either.
    fn end_hopeless_probe(&mut self, cx: &mut Cx<'_>) {
        let is_hopeless = |probe: &Probe| probe.refused == [true; 2] && probe.nacks >= probe.nacks_expected;
        if self.probe.as_ref().is_some_and(is_hopeless) {
            self.timers.cancel(Timer::ProbeEnd);
            self.on_probe_end(cx);
        }
    }

    /// Ends a probe whose time is over.
    pub(super) fn on_probe_end(&mut self, cx: &mut Cx<'_>) {
        let Some(probe) = self.probe.take() else { return };
        cx.count(Metric::ProbeNode, milliseconds(cx.now.since(probe.sent)));
        let identity = self.table.get(probe.target).identity.clone();
        let node = identity.name();
        if probe.reached_by_tcp {
            cx.note(Note::ProbeOnlyTcp { node: node.into() });
            self.adjust_health(-1, cx);
            // The node may not understand the pings of this one, because its program was replaced. Then an exchange
            // tells both.
            if let Peer { addr, dialect: Dialect::Native } = self.peer(&identity) {
                self.compare_with(addr, cx);
            }
        } else {
            cx.note(Note::ProbeFailed { node: node.into() });
            cx.note(accusation(node.into(), probe.refused == [true; 2]));
            let lost = probe.nacks_expected.saturating_sub(probe.nacks);
            // If all relays answered with a nack, or the target's host did, this node receives packets well.
            let delta = if probe.refused[0] {
                0
            } else if probe.nacks_expected == 0 {
                1
            } else {
                lost
            };
            self.adjust_health(i32::try_from(delta).unwrap_or(i32::MAX), cx);
            let me = self.name.clone();
            let claim = Accusation { incarnation: probe.incarnation, node, from: &me };
            self.suspect(&claim, cx);
            self.call_the_roll(cx);
        }
        self.probe_remembered(cx);
    }

    /// Ends the running probe without a result.
    pub(super) fn drop_probe(&mut self) {
        self.probe = None;
        self.probe_missed = false;
        self.timers.cancel(Timer::ProbeTimeout);
        self.timers.cancel(Timer::ProbeEnd);
    }

    /// Handles the answer to a ping of this node: of its own probe, or of one that it relays.
    pub(super) fn on_ack(&mut self, from: Peer, ack: &Ack<'_>, cx: &mut Cx<'_>) {
        let Some(probe) = self.probe.take_if(|probe| probe.sequence == ack.seq) else {
            if !self.on_check_ack(ack.seq)
                && !self.minority_check.hear(ack.seq)
                && !self.on_conflict_ack(ack.seq, cx)
                && !self.on_view_check_ack(ack, cx)
            {
                self.on_relayed_ack(from.addr, ack.seq, cx);
            }
            return;
        };
        self.on_view(Some(probe.addr), &ack.view, cx);
        self.timers.cancel(Timer::ProbeTimeout);
        self.timers.cancel(Timer::ProbeEnd);
        let round_trip = cx.now.since(probe.sent);
        cx.count(Metric::ProbeNode, milliseconds(round_trip));
        // A later ack may have come through a relay, so it says nothing about the distance. If the target is gone by
        // now, the layer above may have forgotten it, and then nothing would ever remove its coordinate.
        let target = self.table.get(probe.target);
        if round_trip <= self.profile.probe_timeout && target.state.is_live() {
            locate(target.identity.name(), ack.payload.unwrap_or_default(), round_trip, cx);
        }
        // The target itself may answer from another address than it announces.
        if from.addr != probe.addr
            && self.table.iter().any(|(_, entry)| entry.identity.socket_addr() == from.addr)
        {
            cx.note(Note::ProbeRelayed { node: target.identity.name().into() });
        }
        self.adjust_health(-1, cx);
        self.probe_remembered(cx);
        self.probe_while_awake(cx);
    }

    /// Handles a nack: a relay could not reach the target either.
    pub(super) fn on_nack(&mut self, from: SocketAddr, nack: Nack, cx: &mut Cx<'_>) {
        match &mut self.probe {
            Some(probe) if probe.sequence == nack.seq => {
                probe.nacks += 1;
                self.end_hopeless_probe(cx);
            }
            _ => cx.note(Note::AckUnexpected { from, seq: nack.seq }),
        }
    }

    /// Handles the result of the probe over TCP.
    pub(super) fn on_stream_ping_done(
        &mut self,
        node: Text,
        sequence: u32,
        result: Result<(), ExchangeError>,
        cx: &mut Cx<'_>,
    ) {
        self.on_check_connected(sequence, &result, cx);
        if let Some(probe) = self.probe.as_mut().filter(|probe| probe.sequence == sequence) {
            probe.refused[1] = is_refused(&result);
            self.end_hopeless_probe(cx);
        }
        match (result, &mut self.probe) {
            (Ok(()), Some(probe)) if probe.sequence == sequence => probe.reached_by_tcp = true,
            // An ack came first.
            (Ok(()), _) => {}
            // A dead node is expected not to answer. The end of the probe reports the result.
            (Err(why @ (ExchangeError::Connect(_) | ExchangeError::ConnectTimedOut)), _) => {
                cx.note(Note::ProbeTcpUnreachable { node, why });
            }
            (Err(why), _) => cx.note(Note::ProbeTcpFailed { node, why }),
        }
    }

    /// Answers another node's probe (gossip.md 8.4).
    pub(super) fn on_ping(&mut self, from: Peer, ping: &Ping<'_>, cx: &mut Cx<'_>) {
        if !self.is_meant(ping) {
            return cx.note(Note::PingMisdirected { from: from.addr, node: ping.node.into() });
        }
        if !ping.source.node.is_empty() && ping.source == self.source(Dialect::Serf) {
            return self.on_own_ping(ping.seq, cx);
        }
        if from.dialect == Dialect::Native && ping.source.addr.is_empty() && ping.source.port != 0 {
            self.rounds.hear(ping.source.port, cx.now);
        }
        if self.knows_no_member() && from.dialect == Dialect::Native && !ping.node.is_empty() {
            // This node has lost its state, and the prober, which knows its name, is of its cluster.
            self.doubt(Some(from.addr), cx);
        } else {
            self.on_view(None, &ping.view, cx);
        }
        self.scratch.clear();
        let locates = cx.coordinates.is_enabled();
        if locates {
            encode_coordinate(cx.coordinates.own(), from.dialect, &mut self.scratch);
        }
        let ack = Ack { seq: ping.seq, payload: locates.then_some(&self.scratch[..]), view: cx.view };
        self.send(answer_to(from, &ping.source), &Message::Ack(ack), cx);
        self.send_suspicions(from, cx);
        self.probe_while_awake(cx);
    }

    /// Tells a prober at an unknown address who is suspected. It may be one of them, behind a router that lets only answers
    /// in, and has no other way to hear that it must refute.
    fn send_suspicions(&self, prober: Peer, cx: &mut Cx<'_>) {
        if self.suspicions.is_empty()
            || !self.checks_suspects()
            || self.table.iter().any(|(_, entry)| entry.identity.socket_addr() == prober.addr)
        {
            return;
        }
        for (idx, suspicion) in self.suspicions.iter().take(limits::SUSPECTS_TOLD) {
            let Entry { identity, incarnation, .. } = self.table.get(*idx);
            let claim =
                Accusation { incarnation: *incarnation, node: identity.name(), from: suspicion.accuser() };
            self.send(prober, &Message::Suspect(claim), cx);
        }
    }

    /// Whether a ping is for this node, and not for an earlier node at the same address.
    pub(super) fn is_meant(&self, ping: &Ping<'_>) -> bool {
        ping.node.is_empty() || ping.node == self.name.as_bytes()
    }

    fn probe_remembered(&mut self, cx: &mut Cx<'_>) {
        if std::mem::take(&mut self.probe_missed) {
            self.probe_next(cx);
        }
    }

    fn probe_next(&mut self, cx: &mut Cx<'_>) {
        let keep = self.profile.gossip_to_the_dead_time;
        let round = self.versions.are_native().then(|| self.rounds.at(self.probe_turn));
        let target = self.table.next_target(&self.name, round, (cx.now, keep), cx.rng);
        cx.broadcasts.nodes = self.table.len();
        let Some(target) = target else { return };
        let sequence = self.next_sequence();
        let end = cx.now + self.awareness.stretch(self.profile.probe_interval);
        if self.awareness.score() > 0 {
            cx.count(Metric::DegradedProbe, 1.0);
        }
        self.timers.set(Timer::ProbeTimeout, end.min(cx.now + self.profile.probe_timeout));
        let Entry { identity, incarnation, state, .. } = self.table.get(target);
        let (node, to) = (identity.name(), self.peer(identity));
        self.probe = Some(Probe {
            target,
            addr: to.addr,
            incarnation: *incarnation,
            sequence,
            sent: cx.now,
            end,
            nacks_expected: 0,
            nacks: 0,
            reached_by_tcp: false,
            refused: [false; 2],
        });
        if *state != State::Alive && self.profile.buddy_system {
            return self.ping_suspect(target, sequence, cx);
        }
        let mut source = self.source(to.dialect);
        if to.dialect == Dialect::Native {
            // Without an address, the port says in which round this node is.
            source.port = self.rounds.announced(cx.now);
        }
        let ping = Ping { seq: sequence, node, source, view: cx.view };
        self.send(to, &Message::Ping(ping), cx);
    }
}

/// Address for the answer to a probe: the one that the prober names, if it names one.
pub(super) fn answer_to(from: Peer, source: &Source<'_>) -> Peer {
    match WireAddr::from_bytes(source.addr) {
        Some(addr) if source.port != 0 => Peer { addr: SocketAddr::new(addr.ip(), source.port), ..from },
        _ => from,
    }
}

/// Updates the coordinates from those in a direct ack (gossip.md 14.5).
fn locate(name: &[u8], payload: &[u8], round_trip: Duration, cx: &mut Cx<'_>) {
    if payload.is_empty() || !cx.coordinates.is_enabled() {
        return;
    }
    let before = *cx.coordinates.own();
    let refused = match decode_coordinate(payload) {
        Ok(coordinate) => match cx.coordinates.update(name, &coordinate, round_trip, cx.rng) {
            Ok(()) => {
                let moved = before.distance(cx.coordinates.own());
                return cx.count(Metric::CoordinateAdjustment, milliseconds(moved));
            }
            Err(rejected) => rejected.to_string(),
        },
        Err(error) => error.to_string(),
    };
    cx.note(Note::CoordinateRefused { name: name.into(), why: refused });
}
