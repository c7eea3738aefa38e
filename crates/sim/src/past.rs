//! History of a world, as far as rules need it: the time of the last fault, the hosts that have had each name, and the
//! configuration with which each process started.
//!
//! Many rules hold only without losses and paused processes, and some time after them; this module knows since when
//! that has been so. The invariant: a time that counts as calm was calm for all hosts and all links.

use crate::bounds::Bounds;
use crate::network::HostId;
use crate::world::{Deed, Sight, Watcher, World};
use std::collections::{BTreeMap, BTreeSet};
use villein_core::config::Config;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// History of one world.
#[derive(Debug, Default)]
pub struct Past {
    /// Last time at which a fault was at work.
    troubled: Instant,
    /// Last time at which all rules about the final state held, if that was asked before they had to.
    pub(crate) agreed: Option<Instant>,
    paused: BTreeSet<HostId>,
    /// Hosts that have ever run a node of this name.
    claimants: BTreeMap<Text, BTreeSet<HostId>>,
    /// Configuration with which the last process of each host started.
    configs: BTreeMap<HostId, Config>,
    bounds: Bounds,
}

impl Past {
    /// Last time at which the network could lose or delay anything, or a process was paused.
    pub fn troubled(&self) -> Instant {
        self.troubled
    }

    /// Whether no fault has been at work for the last `duration`.
    pub fn is_calm_for(&self, duration: Duration, now: Instant) -> bool {
        self.troubled + duration <= now
    }

    /// Whether the cluster has recovered from all that happened until `since`, and from the last fault.
    pub(crate) fn has_recovered(&self, since: Instant, now: Instant) -> bool {
        let since = since.max(self.troubled);
        self.agreed.is_some_and(|agreed| since < agreed) || since + self.bounds.agreement() <= now
    }

    /// Limits for the duration of each step of the protocol in this world.
    pub fn bounds(&self) -> &Bounds {
        &self.bounds
    }

    /// The host that runs or ran nodes of this name, if there has been only one.
    pub fn only(&self, name: &Text) -> Option<HostId> {
        self.claimants.get(name).filter(|hosts| hosts.len() == 1)?.first().copied()
    }

    /// All names, each with the hosts that have ever run a node of that name.
    pub fn claimants(&self) -> impl Iterator<Item = (&Text, &BTreeSet<HostId>)> {
        self.claimants.iter()
    }

    /// Configuration with which the process of this host started. The host may have been reconfigured since then.
    pub fn config(&self, host: HostId) -> Option<&Config> {
        self.configs.get(&host)
    }
}

impl Watcher for Past {
    fn see(&mut self, world: &World, sight: &Sight<'_>) {
        match sight {
            Sight::Deed(Deed::Pause(host)) if world.node(*host).is_some() => {
                self.paused.insert(*host);
            }
            Sight::Deed(Deed::Resume(host)) | Sight::Ended(host) if self.paused.remove(host) => {
                self.troubled = world.now();
            }
            Sight::Started(host) => {
                let config = world.host(*host).config();
                self.claimants.entry(config.name.clone()).or_default().insert(*host);
                self.configs.insert(*host, config.clone());
                self.bounds = Bounds::of(world);
            }
            _ => {}
        }
        if !self.paused.is_empty() || !world.network().is_calm(world.now()) {
            self.troubled = world.now();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::{Change, Latency, Weather};
    use crate::seed::Seed;

    #[test]
    fn network_and_process_faults_are_recorded() {
        let (mut world, mut past) = (World::new(&Seed::new("past"), Latency::LAN), Past::default());
        let hosts = ["a", "b", "a"].map(|name| world.add_host(0, name, |_| {}));
        for host in hosts {
            world.act(Deed::Start(host));
        }
        world.join(world.now(), hosts[1], &hosts[..1]);
        let second = Duration::from_secs(1);
        world.run_for(second, &mut past);
        assert_eq!((past.troubled(), past.only(&"b".into())), (Instant::ORIGIN, Some(hosts[1])));
        assert_eq!((past.only(&"a".into()), past.only(&"c".into())), (None, None));
        world.act(Deed::Pause(hosts[0]));
        world.run_for(5 * second, &mut past);
        assert!(!past.is_calm_for(second, world.now()));
        world.act(Deed::Resume(hosts[0]));
        let resumed = world.now();
        world.run_for(second, &mut past);
        assert_eq!(past.troubled(), resumed);
        let mtu = Weather { mtu: 500, ..Weather::CALM };
        world.act(Deed::Network(Change::Weather(mtu)));
        world.run_for(5 * second, &mut past);
        assert!(!past.is_calm_for(second, world.now()));
        world.act(Deed::Network(Change::Weather(Weather::CALM)));
        world.run_for(5 * second, &mut past);
        assert!(past.is_calm_for(4 * second, world.now()));
    }
}
