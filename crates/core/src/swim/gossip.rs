//! Periodic gossip: at each tick, a few random nodes get the queued messages (gossip.md 10.5).
//!
//! This file decides when messages are sent, and to which nodes. The queues decide which messages go first. The ticks
//! lie on a grid with a random phase, so that the nodes of a cluster do not all send at the same moment. The invariant:
//! a tick is due only while there is something to gossip, and lies on the grid.

use super::rules::State;
use super::{Swim, flush, packet_room};
use crate::cx::Cx;
use crate::metric::Metric;
use crate::time::{Duration, Instant};

/// Times of the gossip ticks.
#[derive(Clone, Copy, Debug)]
pub(super) struct GossipTimer {
    phase: Instant,
    interval: Duration,
    due: Option<Instant>,
}

impl GossipTimer {
    pub(super) fn new(interval: Duration) -> GossipTimer {
        GossipTimer { phase: Instant::ORIGIN, interval, due: None }
    }

    /// Sets the phase of the grid.
    pub(super) fn start(&mut self, phase: Instant) {
        self.phase = phase;
    }

    /// Time of the expected tick, if any.
    pub(super) fn due(&self) -> Option<Instant> {
        self.due
    }

    /// Stops expecting a tick.
    fn disarm(&mut self) {
        self.due = None;
    }

    /// Whether a tick is due. If so, it is used up.
    fn strikes(&mut self, now: Instant) -> bool {
        let due = self.due.is_some_and(|due| due <= now);
        if due {
            self.due = None;
        }
        due
    }

    /// Expects the next tick after `now`, unless one is expected already.
    fn arm(&mut self, now: Instant) {
        self.due = self.due.or_else(|| Some(next_on_grid(self.phase, self.interval, now)));
    }
}

/// The first time after `now` that lies whole intervals after `phase`.
pub(super) fn next_on_grid(phase: Instant, interval: Duration, now: Instant) -> Instant {
    if now < phase {
        return phase;
    }
    let interval = u64::try_from(interval.as_nanos()).unwrap_or(u64::MAX).max(1);
    let passed = now.as_nanos() - phase.as_nanos();
    phase + Duration::from_nanos((passed / interval + 1).saturating_mul(interval))
}

impl Swim {
    /// Gossips if a tick is due, and sets the next tick.
    pub(super) fn on_gossip_tick(&mut self, cx: &mut Cx<'_>) {
        if cx.broadcasts.is_empty() || !self.has_company() {
            return self.gossip_timer.disarm();
        }
        if cx.broadcasts.was_empty() {
            // The expected tick belonged to earlier messages.
            self.gossip_timer.disarm();
        }
        if self.gossip_timer.strikes(cx.now) {
            self.gossip(cx);
            // A tick takes no time on the node's clock.
            cx.count(Metric::Gossip, 0.0);
        }
        self.gossip_timer.arm(cx.now);
    }

    /// Sends the queued messages to a few random nodes.
    pub(super) fn gossip(&mut self, cx: &mut Cx<'_>) {
        let Swim { table, deck, chosen, name, profile, .. } = self;
        let now = cx.now;
        deck.deal(table, profile.gossip_nodes, cx.rng, chosen, |entry| match entry.state {
            State::Alive | State::Suspect => entry.identity.name() != name.as_bytes(),
            // A node that was wrongly declared dead can then refute.
            State::Dead => now.since(entry.changed) <= profile.gossip_to_the_dead_time,
            State::Left => false,
        });
        for idx in &self.chosen {
            cx.out.batch.speak(self.peer(&self.table.get(*idx).identity).dialect);
            cx.fill(packet_room(self.udp_buffer_size, cx.codec));
            if cx.out.batch.is_empty() {
                return cx.out.batch.clear();
            }
            let identity = &self.table.get(*idx).identity;
            flush(identity.socket_addr(), identity.versions().memberlist_max() >= 5, cx);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(nanoseconds: u64) -> Instant {
        Instant::from_nanos(nanoseconds)
    }

    #[test]
    fn ticks_lie_on_the_grid() {
        let interval = Duration::from_nanos(10);
        for (now, next) in [(0, 3), (2, 3), (3, 13), (12, 13), (13, 23), (99, 103)] {
            assert_eq!(next_on_grid(at(3), interval, at(now)), at(next), "{now}");
        }
        assert_eq!(next_on_grid(at(3), Duration::ZERO, at(5)), at(6));
        assert_eq!(next_on_grid(at(3), Duration::MAX, Instant::NEVER), Instant::NEVER);
    }

    #[test]
    fn a_late_tick_is_taken_once_and_the_grid_stays() {
        let mut gossip_timer = GossipTimer::new(Duration::from_nanos(10));
        gossip_timer.start(at(3));
        assert!(!gossip_timer.strikes(at(50)), "nothing is waited for");
        gossip_timer.arm(at(50));
        gossip_timer.arm(at(52));
        assert_eq!(gossip_timer.due(), Some(at(53)));
        assert!(!gossip_timer.strikes(at(52)));
        assert!(gossip_timer.strikes(at(88)));
        assert!(!gossip_timer.strikes(at(88)));
        gossip_timer.arm(at(88));
        assert_eq!(gossip_timer.due(), Some(at(93)));
    }
}
