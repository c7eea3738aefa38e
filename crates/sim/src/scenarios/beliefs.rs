//! Number of members that each node counts as live, over time.

use std::collections::BTreeSet;

use crate::network::HostId;
use crate::progress;
use crate::statistics::quantile;
use crate::world::{Watcher, World};
use villein_core::time::{Duration, Instant};

/// Counts of some nodes, taken once a second.
#[derive(Debug)]
pub(super) struct Beliefs {
    begin: Instant,
    /// Seconds since the start, each with the lowest, the median and the highest count.
    pub(super) counts: Vec<(f64, [f64; 3])>,
    /// All counts that any node had.
    pub(super) distinct: BTreeSet<usize>,
}

impl Beliefs {
    pub(super) fn from(now: Instant) -> Beliefs {
        Beliefs { begin: now, counts: Vec::new(), distinct: BTreeSet::new() }
    }

    /// Runs the world and asks these hosts every second, until all of them count `wanted` members or `limit` is over.
    /// Returns whether they do.
    pub(super) fn watch(
        &mut self,
        (stage, world): (&str, &mut World),
        hosts: &[HostId],
        (wanted, limit): (Option<usize>, Duration),
        watcher: &mut impl Watcher,
    ) -> bool {
        let end = world.now() + limit;
        while world.now() < end {
            progress::run(stage, world, Duration::from_secs(1), watcher);
            let counts: Vec<usize> = hosts.iter().filter_map(|host| live_members(world, *host)).collect();
            self.distinct.extend(&counts);
            let shares = counts.iter().map(|count| *count as f64).collect::<Vec<f64>>();
            let after = world.now().since(self.begin).as_secs_f64();
            self.counts.push((after, [0.0, 0.5, 1.0].map(|share| quantile(&shares, share))));
            if counts.len() == hosts.len() && counts.iter().all(|count| Some(*count) == wanted) {
                return true;
            }
        }
        false
    }
}

/// Number of members that the node of a host counts as live.
pub(super) fn live_members(world: &World, host: HostId) -> Option<usize> {
    let stats = world.node(host)?.stats();
    Some(stats.members - stats.failed - stats.left)
}
