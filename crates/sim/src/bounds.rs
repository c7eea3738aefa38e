//! Upper bounds for the duration of each step of the protocol, derived from the settings of all nodes of a world.
//!
//! The protocol promises no times, but they follow from its settings: the length of a probe and of a suspicion, and the
//! number of gossip rounds. Where chance decides, the bound is so long that it is exceeded once in a billion times. All
//! bounds hold only without losses and paused processes. After a world has been repaired, [`Bounds::agreement`] must
//! pass before anything is expected of it, and again after the last deed before the cluster must be quiet.
//!
//! The invariant: no bound is shorter for more nodes, or for slower settings.

use crate::world::World;
use villein_core::config::Profile;
use villein_core::time::Duration;

/// Probe intervals after which some node has probed a given node, except once in a billion times. In each interval each
/// of n nodes probes one of the others, so the probability that none chooses it is 1/e.
const PROBE_ROUNDS: u32 = 24;

/// Gossip rounds in which news that half of the cluster knows reaches the rest. Nodes that are still missing then get
/// it only by other means, such as a push/pull.
const LAST_ROUNDS: u32 = 8;

/// Reconnect attempts until the partitions of a cluster have found each other. In any partition but the largest, each
/// node makes one attempt in each interval, and in all partitions together at least one node does.
const RECONNECTS: u32 = 4;

/// Push/pulls of each node until it knows what half of the others know. Each one halves the probability to miss it, and
/// the others learn at the same time.
const EXCHANGES: u32 = 3;

/// Parameters from which the bounds of a world follow.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    nodes: u32,
    /// For each setting the slowest value that any node has.
    slowest: Profile,
    reconnect_interval: Duration,
    /// Longest time for which events are held back to be coalesced.
    coalescing: Duration,
    /// Longest time that a packet takes between two hosts.
    way: Duration,
    /// Greatest deviation of a clock, in parts of a million.
    drift: u32,
}

impl Default for Bounds {
    fn default() -> Bounds {
        Bounds {
            nodes: 0,
            slowest: Profile { push_pull_interval: Duration::ZERO, ..Profile::LOCAL },
            reconnect_interval: Duration::ZERO,
            coalescing: Duration::ZERO,
            way: Duration::ZERO,
            drift: 0,
        }
    }
}

impl Bounds {
    /// Computes the bounds for the present hosts and their present configuration. Push/pull must not be disabled.
    pub fn of(world: &World) -> Bounds {
        let mut bounds = Bounds { way: world.network().longest_way(), ..Bounds::default() };
        for (_, host) in world.hosts() {
            let config = host.config();
            bounds.nodes += 1;
            bounds.slowest = slower(bounds.slowest, config.profile);
            bounds.reconnect_interval = bounds.reconnect_interval.max(config.reconnect_interval);
            let coalescing = config.coalesce.map_or(Duration::ZERO, |coalesce| coalesce.period);
            bounds.coalescing = bounds.coalescing.max(coalescing);
            bounds.drift = bounds.drift.max(host.drift.0.unsigned_abs());
        }
        bounds
    }

    /// Longest probe. A node with a bad health score extends it to several intervals.
    pub fn probe(&self) -> Duration {
        self.by_slow_clock(self.slowest.probe_interval * self.slowest.awareness_max_multiplier)
    }

    /// Time until gossip has reached all nodes that it reaches. The number of nodes that know the news at least doubles
    /// in each round.
    pub fn gossip(&self) -> Duration {
        let rounds = self.nodes.next_power_of_two().ilog2() + LAST_ROUNDS;
        self.by_slow_clock((self.slowest.gossip_interval + self.way) * rounds)
    }

    /// Time until each node has done a push/pull.
    pub fn exchange(&self) -> Duration {
        self.by_slow_clock(push_pull_interval(self.slowest.push_pull_interval, self.nodes as usize))
    }

    /// Longest suspicion.
    pub fn suspicion(&self) -> Duration {
        self.by_slow_clock(longest_suspicion(&self.slowest, self.nodes as usize))
    }

    /// Time from the end of a process until most nodes count it as gone: some node probes it, the suspicion gets no
    /// confirmation, and the news spreads.
    pub fn detection(&self) -> Duration {
        let rounds = PROBE_ROUNDS.min(2 * self.nodes);
        self.by_slow_clock(self.slowest.probe_interval * rounds)
            + self.probe()
            + self.suspicion()
            + self.gossip()
    }

    /// Time from the end of a process until every node counts it as gone. A node that gossip has missed finds out by
    /// its own probe. Each node probes all others in turn, in an order that is shuffled after each turn, so two turns
    /// may pass.
    pub fn failure(&self) -> Duration {
        self.detection().max(
            self.by_slow_clock(self.slowest.probe_interval * 2 * self.nodes)
                + self.probe()
                + self.suspicion(),
        )
    }

    /// Time from a user event until every node has it, including nodes that gossip missed. Such a node gets it by a
    /// push/pull with a node that has it, in the first or in the second exchange.
    pub fn event(&self) -> Duration {
        self.gossip() + 2 * self.exchange() + self.by_slow_clock(self.coalescing)
    }

    /// Time from the end of all faults until all nodes agree and send nothing but probes. First, nodes that are wrongly
    /// suspected or dead refute it, and processes that ended are detected. Then the partitions of a divided cluster,
    /// which have declared each other dead, try to reach their failed members. At last push/pulls spread what some
    /// nodes still miss.
    pub fn agreement(&self) -> Duration {
        self.failure()
            + self.by_slow_clock(self.slowest.tcp_timeout + RECONNECTS * self.reconnect_interval)
            + EXCHANGES * self.exchange()
            + self.event()
    }

    /// Whether answers arrive long before a probe times out.
    pub fn is_swift(&self) -> bool {
        4 * self.way <= self.slowest.probe_timeout
    }

    /// Time of the world that passes during `duration` on the slowest clock.
    fn by_slow_clock(&self, duration: Duration) -> Duration {
        duration + duration * self.drift / (1_000_000 - self.drift.min(900_000))
    }
}

fn slower(one: Profile, other: Profile) -> Profile {
    Profile {
        tcp_timeout: one.tcp_timeout.max(other.tcp_timeout),
        failure_after: one.failure_after.max(other.failure_after),
        suspicion_mult: one.suspicion_mult.max(other.suspicion_mult),
        suspicion_max_timeout_mult: one.suspicion_max_timeout_mult.max(other.suspicion_max_timeout_mult),
        push_pull_interval: one.push_pull_interval.max(other.push_pull_interval),
        // A short timeout is the worst case here: the value only decides whether answers come in time.
        probe_timeout: one.probe_timeout.min(other.probe_timeout),
        probe_interval: one.probe_interval.max(other.probe_interval),
        awareness_max_multiplier: one.awareness_max_multiplier.max(other.awareness_max_multiplier),
        gossip_interval: one.gossip_interval.max(other.gossip_interval),
        ..one
    }
}

/// Time between two push/pulls of a node that knows `nodes` members (gossip.md 11.1): it grows by `base` with each
/// doubling from 32 on.
pub fn push_pull_interval(base: Duration, nodes: usize) -> Duration {
    base * (nodes.div_ceil(32).next_power_of_two().ilog2() + 1)
}

/// Lower bound of the shortest suspicion of a node that knows `nodes` members (gossip.md 8.7).
pub fn least_suspicion(profile: &Profile, nodes: usize) -> Duration {
    profile.probe_interval * profile.suspicion_mult * eighths_of_log10(nodes).max(8) / 8
}

/// Upper bound of the longest suspicion of such a node.
pub fn longest_suspicion(profile: &Profile, nodes: usize) -> Duration {
    let eighths = (eighths_of_log10(nodes) + 1).max(8);
    let least = (profile.probe_interval * profile.suspicion_mult * eighths / 8).max(profile.failure_after);
    least * profile.suspicion_max_timeout_mult
}

/// ⌊8 × log10(n)⌋ in integers, so that it is the same on every machine.
fn eighths_of_log10(nodes: usize) -> u32 {
    (nodes.clamp(1, 65_535) as u128).pow(8).ilog10()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suspicion_timeouts_match_specification() {
        // (nodes, the least time in milliseconds): gossip.md 8.7, at least four probe intervals.
        for (nodes, least) in [(1, 4000), (10, 4000), (50, 6792), (100, 8000), (1000, 12_000)] {
            let least = Duration::from_millis(least);
            let (low, high) =
                (least_suspicion(&Profile::LAN, nodes), longest_suspicion(&Profile::LAN, nodes));
            assert!(low <= least && least * 7 / 8 <= low, "{nodes}: {low:?}");
            assert!(high >= least * 6 && high <= least * 6 * 9 / 8, "{nodes}: {high:?}");
        }
    }

    #[test]
    fn push_pull_interval_grows_with_each_doubling() {
        let seconds = |nodes| push_pull_interval(Duration::from_secs(30), nodes).as_secs();
        assert_eq!([1, 32, 33, 64, 65, 128, 129].map(seconds), [30, 30, 60, 60, 90, 90, 120]);
    }
}
