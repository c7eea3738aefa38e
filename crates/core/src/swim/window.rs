//! The congestion window for bursts of events: how many packets a node may send in addition to its pace.
//!
//! Every node forwards every event, so a node hears its own packets again from its *senders* in the
//! [graph](super::graph). A packet is *confirmed* when all senders have reached its last Lamport time. As in TCP, the
//! window grows while packets are confirmed promptly, and is halved when one is late or a sender's events have a hole.
//! With a window of zero only the pace is left, and so it is wherever the senders are unknown.
//!
//! The invariant: the window never takes a node further than its lead beyond its slowest sender. Each node waits for its
//! senders in that way, so one slow member holds the whole cluster back before it falls so far behind that it would
//! ignore events.

use crate::broadcast::FullPacket;
use crate::limits;
use crate::time::{Duration, Instant};
use std::collections::VecDeque;
use std::net::SocketAddr;

/// Packets in the first window. A member that forwards only at its pace falls behind by as many.
const SIZE_FIRST: usize = 2;

/// Packets in the largest window. Those of all senders together fit into the receive buffer of a socket.
const SIZE_MAX: usize = 16;

/// Confirmations in a row that open a closed window. A single one is luck on a congested link.
const REOPENING: usize = 2;

/// Lamport times by which windows may put one node ahead of another, over all hops between them. The clock of the node that
/// fires is ahead by [`limits::EVENTS_UNDER_WAY`] more, and the rest of [`limits::EVENT_BUFFER`] is time for repairs.
const LEAD_TOTAL: u64 = limits::EVENTS_UNDER_WAY as u64 / 2;

/// Credit that one round of retransmissions takes. Every confirmation earns 1, so a congested link gets a quarter more.
const REPAIR_COST: u32 = 4;

/// Credit for a prompt confirmation while the window is open. More would let repairs crowd out new events.
const REPAIR_CREDIT_MAX: u32 = 2 * REPAIR_COST;

/// The window of one node.
#[derive(Debug)]
pub(super) struct Window {
    /// Time between two rounds at the pace.
    round: Duration,
    senders: Vec<Sender>,
    /// Lamport times by which this node may be ahead of its slowest sender.
    lead: u64,
    /// Full packets that are not confirmed, the oldest first. Those beyond [`SIZE_MAX`] are not followed.
    in_flight: VecDeque<InFlight>,
    size: usize,
    /// Prompt confirmations since the size last changed.
    confirmations: usize,
    /// Latest Lamport time that was sent in a full packet.
    newest_ltime: u64,
    /// Events up to this time were under way when the window was last halved, so they say nothing about the present size.
    recovery_ltime: u64,
    /// The confirmed packet whose events are the next to become overdue.
    checkpoint: Checkpoint,
    /// Events up to this serial number were confirmed a round ago. Those that are still queued need retransmissions.
    overdue_serial: u64,
    repair_credit: u32,
    /// See [`repairs_until`](Window::repairs_until).
    repairs_until: Instant,
}

#[derive(Clone, Copy, Debug)]
struct Sender {
    addr: SocketAddr,
    /// Latest Lamport time that it has sent to this node; 0 before the first.
    ltime: u64,
}

#[derive(Clone, Copy, Debug)]
struct InFlight {
    packet: FullPacket,
    sent_at: Instant,
}

#[derive(Clone, Copy, Debug, Default)]
struct Checkpoint {
    serial: u64,
    confirmed_at: Instant,
}

impl Window {
    /// A window without senders, for a pace of one packet in each `round`.
    pub(super) fn new(round: Duration) -> Window {
        Window {
            round,
            senders: Vec::new(),
            lead: 0,
            in_flight: VecDeque::new(),
            size: SIZE_FIRST,
            confirmations: 0,
            newest_ltime: 0,
            recovery_ltime: 0,
            checkpoint: Checkpoint::default(),
            overdue_serial: 0,
            repair_credit: 0,
            repairs_until: Instant::ORIGIN,
        }
    }

    /// Sets the senders, and the largest number of hops between two nodes.
    pub(super) fn set_senders(&mut self, addrs: impl Iterator<Item = SocketAddr>, hops: u32) {
        let before = std::mem::take(&mut self.senders);
        for addr in addrs {
            let known = before.iter().find(|sender| sender.addr == addr);
            self.senders.push(known.copied().unwrap_or(Sender { addr, ltime: 0 }));
        }
        self.lead = LEAD_TOTAL / u64::from(hops.max(1));
    }

    pub(super) fn senders(&self) -> impl Iterator<Item = SocketAddr> {
        self.senders.iter().map(|sender| sender.addr)
    }

    /// Whether this packet may be sent now.
    pub(super) fn admits(&self, packet: FullPacket) -> bool {
        let is_near = |slowest: u64| packet.ltime <= slowest.saturating_add(self.lead);
        self.in_flight.len() < self.size && self.slowest_ltime().is_some_and(is_near)
    }

    /// Records a full packet, whether the pace or the window has allowed it.
    pub(super) fn on_sent(&mut self, packet: FullPacket, now: Instant) {
        if self.senders.is_empty() {
            return;
        }
        self.newest_ltime = self.newest_ltime.max(packet.ltime);
        if self.in_flight.len() < SIZE_MAX {
            self.in_flight.push_back(InFlight { packet, sent_at: now });
        }

        // The senders may be ahead of this node.
        self.confirm(now);
    }

    /// Records that a node has sent an event of this time, or its mention or offer.
    pub(super) fn on_heard(&mut self, from: SocketAddr, ltime: u64, now: Instant) {
        let Some(sender) = self.senders.iter_mut().find(|sender| sender.addr == from) else { return };
        let before = sender.ltime;
        if ltime <= before {
            return;
        }
        sender.ltime = ltime;

        // Events are forwarded in order, so a hole is a packet that was lost, on this hop or an earlier one.
        let has_hole = before > 0 && ltime - before > 1;
        if has_hole && before >= self.recovery_ltime {
            self.halve(ltime);
        }
        self.confirm(now);
    }

    /// The serial number up to which queued events are to be sent again now, if confirmations have paid for that.
    pub(super) fn repairable(&self) -> Option<u64> {
        (self.repair_credit >= REPAIR_COST).then_some(self.overdue_serial)
    }

    /// Time until which the window sees to the retransmissions of events, because confirmations keep coming. Ordinary gossip
    /// would send the newest ones to random nodes. There they would overtake the burst, and look like a loss.
    pub(super) fn repairs_until(&self) -> Instant {
        self.repairs_until
    }

    pub(super) fn on_repaired(&mut self) {
        self.repair_credit -= REPAIR_COST;
    }

    fn slowest_ltime(&self) -> Option<u64> {
        self.senders.iter().map(|sender| sender.ltime).min()
    }

    /// Ends the flight of the packets that all senders have reached.
    fn confirm(&mut self, now: Instant) {
        let slowest = self.slowest_ltime().unwrap_or(0);
        while let Some(&InFlight { packet, sent_at }) = self.in_flight.front()
            && packet.ltime <= slowest
        {
            self.in_flight.pop_front();

            // A longer time means a queue, in which probes and leases wait too, or a member that only keeps to its pace.
            let is_prompt = now.since(sent_at) <= self.round.saturating_mul(2);
            if packet.ltime > self.recovery_ltime {
                if is_prompt { self.grow() } else { self.halve(packet.ltime) }
            }

            // Even a closed window must repair, or a lost event would be too old before the burst ends.
            self.repairs_until = now + self.round.saturating_mul(2);
            let earned = if is_prompt && self.size > 0 { REPAIR_CREDIT_MAX } else { 1 };
            self.repair_credit = REPAIR_CREDIT_MAX.min(self.repair_credit + earned);
            self.advance_checkpoint(packet, now);
        }
    }

    fn grow(&mut self) {
        self.confirmations += 1;
        if self.confirmations >= self.size.max(REOPENING) {
            self.size = SIZE_MAX.min(self.size + 1);
            self.confirmations = 0;
        }
    }

    fn halve(&mut self, ltime: u64) {
        self.size /= 2;
        self.confirmations = 0;
        self.recovery_ltime = self.newest_ltime.max(ltime);
    }

    /// If several nodes fire at once, an event may come back after those of later times. So it gets one more round for that.
    fn advance_checkpoint(&mut self, confirmed: FullPacket, now: Instant) {
        let Checkpoint { serial, confirmed_at } = self.checkpoint;
        if now.since(confirmed_at) >= self.round {
            self.overdue_serial = serial;
            self.checkpoint = Checkpoint { serial: confirmed.serial, confirmed_at: now };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROUND: Duration = Duration::from_millis(25);
    const NOW: Instant = Instant::from_nanos(1_000_000_000);

    fn addr(port: u16) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], port))
    }

    fn packet(ltime: u64) -> FullPacket {
        FullPacket { ltime, serial: ltime }
    }

    /// A window with the senders 1 and 2, which have confirmed one packet for each time up to 1,000.
    fn open_window() -> Window {
        let mut window = Window::new(ROUND);
        window.set_senders([addr(1), addr(2)].into_iter(), 4);
        for ltime in 1..=1000 {
            window.on_sent(packet(ltime), NOW);
            window.on_heard(addr(1), ltime, NOW);
            window.on_heard(addr(2), ltime, NOW);
        }
        assert_eq!(window.size, SIZE_MAX);
        window
    }

    #[test]
    fn window_without_senders_admits_nothing() {
        assert!(!Window::new(ROUND).admits(packet(1)));
    }

    #[test]
    fn slowest_sender_bounds_the_lead() {
        let mut window = open_window();
        for ltime in 1001..=1100 {
            window.on_heard(addr(1), ltime, NOW);
            window.on_heard(addr(3), ltime, NOW);
        }
        assert!(window.admits(packet(1000 + LEAD_TOTAL / 4)));
        assert!(!window.admits(packet(1001 + LEAD_TOTAL / 4)));
    }

    #[test]
    fn loss_that_two_senders_show_halves_the_window_once() {
        let mut window = open_window();
        window.on_heard(addr(1), 1002, NOW);
        window.on_heard(addr(2), 1002, NOW);
        assert_eq!(window.size, SIZE_MAX / 2);
    }

    #[test]
    fn late_confirmations_close_the_window() {
        let mut window = open_window();
        let late = NOW + ROUND * 3;
        for ltime in 1001..=1005 {
            window.on_sent(packet(ltime), NOW);
            window.on_heard(addr(1), ltime, late);
            window.on_heard(addr(2), ltime, late);
        }
        assert!(!window.admits(packet(1006)));
    }
}
