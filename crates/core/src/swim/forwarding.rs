//! Prompt sending: new messages are passed on at once, and not with the next gossip tick.
//!
//! A node that gets a message for the first time tells the next nodes in the [graph], and those tell the
//! next. So a message is everywhere after a few times the delay of one packet. Messages in quick succession share
//! packets. After a pause, rounds may follow each other at once; otherwise they are an eighth of a gossip interval
//! apart. At that pace a node sends at most eight times the packets of Serf's agent while there is something new to say, and
//! none otherwise. The remaining transmissions of a message go the ordinary way ([`gossip`](super::gossip)), unless the
//! message has come back from all sides. They also go out at this pace while clients wait until there is room for their
//! events.
//!
//! A burst of events gets further rounds, as far as the [window](super::window) shows that the cluster keeps up. Only full
//! packets get one, so an event costs no more bytes than at the pace.

use super::merge::Origin;
use super::{Swim, flush, graph, packet_room};
use crate::broadcast::Broadcasts;
use crate::cx::Cx;
use crate::limits;
use crate::metric::Metric;
use crate::time::{Duration, Instant};
use crate::wire::message::PushPull;
use crate::wire::{Dialect, Peer};
use std::net::SocketAddr;

/// Number of rounds in a gossip interval. As many may come at once after a pause.
pub(super) const ROUNDS: u32 = 8;

/// Members whose news fit into one packet beside a join intent. So few may have started together, and not know each other.
const FEW: usize = 8;

/// Times at which rounds are allowed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    /// The gossip interval.
    interval: Duration,
    /// End of the booked time. Each round books a further piece.
    booked: Instant,
    /// Time until which news of members wait for a newcomer's join intent.
    held: Instant,
}

impl Pace {
    pub(super) fn new(interval: Duration) -> Pace {
        Pace { interval, booked: Instant::ORIGIN, held: Instant::ORIGIN }
    }

    /// Earliest time of the next round: now, or later.
    fn next(&self, now: Instant) -> Instant {
        self.held.max(now + self.booked.since(now).saturating_sub(self.interval))
    }

    /// Lets the news of a node that joins here wait for its intent, one round at most. Further ones do not prolong that.
    fn await_intent(&mut self, now: Instant) {
        if self.held + self.interval / ROUNDS <= now {
            self.held = now + self.interval / ROUNDS;
        }
    }

    fn book(&mut self, now: Instant) {
        self.booked = self.booked.max(now) + self.interval / ROUNDS;
    }
}

/// A node that is told first.
#[derive(Clone, Copy, Debug)]
struct Listener {
    peer: Peer,
    /// Whether the node understands a CRC.
    crc: bool,
    /// Whether the node gets large events from others, and only their mentions from this one.
    is_spare: bool,
}

/// A round that the window allows beyond the pace.
#[derive(Clone, Copy, Debug)]
enum BurstRound {
    /// Retransmissions of the events up to this serial number.
    Repair(u64),
    /// A full packet of new events.
    Forward,
}

/// The nodes that this node tells first. They stay the same while no node comes, goes or moves.
#[derive(Debug, Default)]
pub(super) struct FirstTargets {
    all: Vec<Listener>,
    /// Number of nodes that tell this node first; 0 if unknown.
    senders: u32,
    /// Dialect that all of them understand.
    dialect: Dialect,
    /// Number of changes of the table when they were chosen. `None` if they must be chosen anew each time.
    as_of: Option<u64>,
}

impl Swim {
    /// Sends new messages, and those that clients wait for, as far as the pace and the window allow.
    pub(super) fn forward_new(&mut self, cx: &mut Cx<'_>) {
        if cx.broadcasts.is_empty() {
            return;
        }
        cx.broadcasts.holds_news = self.is_prompt();
        if !cx.broadcasts.holds_news {
            // A node that joins now does not want earlier events, and only the answer tells it which events are
            // earlier.
            cx.broadcasts.age_events();
        }
        if cx.broadcasts.has_unsent_serf() {
            self.pace.held = self.pace.held.min(cx.now);
        }
        while cx.broadcasts.holds_news && cx.broadcasts.is_urgent() && self.pace.next(cx.now) <= cx.now {
            if cx.broadcasts.has_unsent() {
                self.forward_packet(cx);
            } else {
                self.gossip(cx);
            }
            self.pace.book(cx.now);
        }

        while let Some(round) = self.burst_round(cx.broadcasts) {
            match round {
                BurstRound::Repair(serial) => self.repair(serial, cx),
                BurstRound::Forward => self.forward_packet(cx),
            }
        }
    }

    /// Takes note that a datagram has brought an event of this time, or its mention or offer.
    pub(crate) fn on_event_heard(&mut self, from: SocketAddr, ltime: u64, cx: &mut Cx<'_>) {
        // A time that the clock will refuse would confirm all packets for ever.
        if ltime <= cx.view.event_ltime.saturating_add(limits::EVENT_BUFFER as u64) {
            self.window.on_heard(from, ltime, cx.now);
            cx.broadcasts.events_paused_until = self.window.repairs_until();
        }
    }

    /// The round that the window allows now.
    fn burst_round(&self, broadcasts: &Broadcasts) -> Option<BurstRound> {
        // Otherwise the window's senders are outdated, or some members are Serf's agents, which confirm nothing.
        if self.first_targets.as_of != Some(self.table.changes()) || !self.is_prompt() {
            return None;
        }
        if let Some(serial) = self.window.repairable()
            && broadcasts.has_overdue(serial)
        {
            return Some(BurstRound::Repair(serial));
        }
        if broadcasts.is_throttled {
            return None;
        }
        self.window.admits(broadcasts.next_full_packet()?).then_some(BurstRound::Forward)
    }

    /// Sees to it that the news of a node that joins goes round once: from that node, in one packet with its join intent.
    pub(super) fn on_state_merged(
        &mut self,
        theirs: &PushPull<'_>,
        (origin, was_alone): (Origin, bool),
        cx: &mut Cx<'_>,
    ) {
        if !self.is_prompt() || !self.table.is_prompt() {
            return;
        }
        match origin {
            Origin::Peer if theirs.join && theirs.nodes.len() == 1 => self.pace.await_intent(cx.now),
            // The members of a cluster know each other, and news of them would push the intent into a later packet.
            Origin::Asked(_) if was_alone && theirs.nodes.len() > FEW => {
                cx.broadcasts.age_members(&self.name);
            }
            _ => {}
        }
    }

    /// Time at which [`forward_new`](Swim::forward_new) must be called.
    pub(super) fn forward_deadline(&self, now: Instant, broadcasts: &Broadcasts) -> Option<Instant> {
        if self.burst_round(broadcasts).is_some() {
            return Some(now);
        }
        if !broadcasts.is_urgent() {
            return None;
        }
        let pace = if broadcasts.has_unsent_serf() { Pace { held: now, ..self.pace } } else { self.pace };
        self.is_prompt().then(|| pace.next(now))
    }

    /// Whether this node sends new messages at once. Another node must be there to get them, and this node must not be
    /// configured to behave like Serf's agent.
    fn is_prompt(&self) -> bool {
        self.versions.are_native() && self.profile.gossip_nodes > 0 && self.others_live()
    }

    /// Sends as many new messages as fit into one packet.
    fn forward_packet(&mut self, cx: &mut Cx<'_>) {
        if self.first_targets.as_of != Some(self.table.changes()) {
            self.first_targets = self.choose_first_targets(cx);
        }
        if let Some(packet) = cx.broadcasts.next_full_packet() {
            self.window.on_sent(packet, cx.now);
            cx.broadcasts.events_paused_until = self.window.repairs_until();
        }
        let FirstTargets { all, senders, dialect, .. } = &self.first_targets;
        cx.broadcasts.expect(*senders);
        cx.broadcasts.take_unsent(packet_room(self.udp_buffer_size, cx.codec), *dialect);
        // Nodes that understand the same get the same packet, which is sealed and encrypted once.
        let mut sealed = None;
        let can_be_brief = cx.broadcasts.can_be_brief();
        for Listener { peer, crc, is_spare } in all {
            let brief = can_be_brief && *is_spare;
            let kind = (peer.dialect, *crc, brief);
            cx.count_forwarded(peer.dialect);
            if sealed == Some(kind) {
                let length = cx.out.send_again(peer.addr);
                cx.count(Metric::UdpSent, length as f64);
                continue;
            }
            cx.out.batch.speak(peer.dialect);
            cx.broadcasts.add_taken(&mut cx.out.batch, brief);
            sealed = (flush(peer.addr, *crc, cx) > 0).then_some(kind);
        }
        cx.broadcasts.put_back(all.len() as u32);
        cx.count(Metric::Gossip, 0.0);
    }

    /// Sends overdue events back to the senders. One that has not forwarded an event may never have got it.
    fn repair(&mut self, serial: u64, cx: &mut Cx<'_>) {
        self.window.on_repaired();
        cx.broadcasts.take_overdue(serial, packet_room(self.udp_buffer_size, cx.codec));
        if cx.broadcasts.taken(Dialect::Native).next().is_none() {
            // Encryption has been enabled since the event was queued, and leaves too little room for it.
            return;
        }

        let mut times = 0;
        for addr in self.window.senders() {
            cx.count_forwarded(Dialect::Native);
            cx.out.batch.speak(Dialect::Native);
            cx.broadcasts.add_taken(&mut cx.out.batch, false);
            flush(addr, true, cx);
            times += 1;
        }
        cx.broadcasts.put_back(times);
    }

    fn choose_first_targets(&mut self, cx: &mut Cx<'_>) -> FirstTargets {
        let degree = self.profile.gossip_nodes.max(2);
        let senders = self.table.first_targets(&self.name, degree, cx.rng, &mut self.chosen) as u32;
        let spare = self.table.spare(&self.name, degree).filter(|_| self.table.is_prompt());
        let mut all = std::mem::take(&mut self.first_targets.all);
        all.clear();
        all.extend(self.chosen.iter().map(|idx| {
            let identity = &self.table.get(*idx).identity;
            let is_spare =
                spare == Some(*idx) && identity.versions().know_mentions() && self.versions.know_mentions();
            Listener { peer: self.peer(identity), crc: identity.versions().memberlist_max() >= 5, is_spare }
        }));
        if self.table.is_prompt() {
            let members = self.table.senders(&self.name, degree);
            let addrs = members.iter().map(|idx| self.table.get(*idx).identity.socket_addr());
            self.window.set_senders(addrs, graph::diameter(self.table.live(), degree));
            return FirstTargets {
                all,
                senders,
                dialect: Dialect::Native,
                as_of: Some(self.table.changes()),
            };
        }
        // Serf's agents must be told at random, and more often.
        self.window.set_senders(std::iter::empty(), 0);
        FirstTargets { all, senders: 0, dialect: Dialect::Serf, as_of: None }
    }
}
