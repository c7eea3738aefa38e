//! A cluster at peace, with which most scenarios begin.
//!
//! Its nodes know each other, and none has anything left to gossip.

use crate::bounds::push_pull_interval;
use crate::network::{Change, HostId, Latency, Weather};
use crate::progress;
use crate::seed::Seed;
use crate::world::{Deed, Sight, Watcher, World};
use villein_core::Node;
use villein_core::command::Command;
use villein_core::config::{Config, Profile};
use villein_core::io::Action;
use villein_core::member::Event;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// Inputs for each probe of an idle node: its tick, the ack, and the ping of another node. One more is for rare inputs.
const IDLE: f64 = 4.0;

/// Inputs for each push/pull, at both ends.
const EXCHANGE: f64 = 12.0;

/// Longest time until all nodes know each other. If half of all packets are lost, a thousand nodes need a quarter of an
/// hour.
const MEETING: Duration = Duration::from_hours(1);

/// Longest time after that until no gossip waits. Some clusters never become quiet, for example if the probe timeout is
/// shorter than a round trip.
const SETTLING: Duration = Duration::from_mins(10);

/// World whose hosts are all in one cluster.
#[derive(Debug)]
pub struct Cluster {
    /// World in which the hosts are.
    pub world: World,
    /// Hosts in the order in which they joined.
    pub hosts: Vec<HostId>,
}

impl Cluster {
    /// Starts `count` nodes on a local network that know each other and have nothing left to gossip; `change` may alter
    /// the agent's defaults.
    pub fn settled(seed: &Seed, count: usize, change: impl FnMut(&mut Config)) -> Cluster {
        Cluster::settle(World::new(seed, Latency::LAN), count, |_| 0, change)
    }

    /// Does the same in a given world; `zone` is the zone of each host.
    pub fn settle(
        world: World,
        count: usize,
        zone: impl Fn(usize) -> usize,
        change: impl FnMut(&mut Config),
    ) -> Cluster {
        let mut cluster = Cluster::strangers(world, count, zone, change);
        cluster.meet();
        cluster
    }

    /// Starts nodes that do not know each other until they [`meet`](Cluster::meet).
    pub fn strangers(
        mut world: World,
        count: usize,
        zone: impl Fn(usize) -> usize,
        mut change: impl FnMut(&mut Config),
    ) -> Cluster {
        let hosts: Vec<HostId> = (0..count)
            .map(|number| world.add_host(zone(number), &format!("n{number}"), &mut change))
            .collect();
        for host in &hosts {
            world.act(Deed::Start(*host));
        }
        world.run(world.now(), &mut ());
        Cluster { world, hosts }
    }

    /// Makes all nodes know each other, and waits until no gossip is left.
    pub fn meet(&mut self) {
        self.world.acquaint();
        self.rest();
    }

    /// Lets time pass until all nodes know each other and no gossip is left. The wait is bounded.
    pub fn rest(&mut self) {
        let count = self.hosts.len();
        let is_settled =
            |world: &World| world.hosts().filter_map(|(_, host)| host.node()).all(|node| knows(node, count));
        progress::run_while("settling", &mut self.world, MEETING, &mut (), |world, ()| !is_settled(world));
        let idle: f64 = self.hosts.iter().map(|host| idle(self.world.host(*host).config(), count)).sum();
        let (mut before, end) = (self.world.inputs(), self.world.now() + SETTLING);
        while self.world.now() < end {
            progress::run("settling", &mut self.world, Duration::from_secs(1), &mut ());
            let inputs = self.world.inputs() - before;
            before += inputs;
            if (inputs as f64) < idle {
                return;
            }
        }
    }

    /// Changes the faults that can strike all packets.
    pub fn set_weather(&mut self, weather: Weather) {
        self.world.act(Deed::Network(Change::Weather(weather)));
    }

    /// Fires an event with a name that must be unique, and returns the watcher that records its arrivals.
    pub fn fire(&mut self, host: HostId, name: &str) -> Arrivals {
        let command = Command::UserEvent { name: name.into(), payload: None, coalesce: false };
        self.world.tell(self.world.now(), host, command);
        Arrivals { name: name.into(), fired: self.world.now(), hosts: Vec::new(), after: Vec::new() }
    }
}

fn knows(node: &Node, count: usize) -> bool {
    let stats = node.stats();
    stats.members == count && stats.failed == 0
}

/// Inputs per second of an idle node in a cluster of `count` nodes.
fn idle(config: &Config, count: usize) -> f64 {
    let often = |inputs: f64, interval: Duration| {
        if interval.is_zero() { 0.0 } else { inputs / interval.as_secs_f64() }
    };
    let Profile { probe_interval, push_pull_interval: base, .. } = config.profile;
    often(IDLE, probe_interval) + often(EXCHANGE, push_pull_interval(base, count))
}

/// Times at which an event was delivered to each node.
#[derive(Debug)]
pub struct Arrivals {
    name: Text,
    fired: Instant,
    hosts: Vec<HostId>,
    /// Seconds since the event was fired, in ascending order.
    pub after: Vec<f64>,
}

impl Arrivals {
    /// Arrivals at these hosts only.
    pub fn at(&self, hosts: &[HostId]) -> Vec<f64> {
        let at = self.hosts.iter().zip(&self.after);
        at.filter(|(host, _)| hosts.contains(host)).map(|(_, after)| *after).collect()
    }
}

impl Watcher for Arrivals {
    fn see(&mut self, world: &World, sight: &Sight<'_>) {
        if let Sight::Action(host, Action::Event(Event::User { name, .. })) = sight
            && *name == self.name
        {
            self.hosts.push(*host);
            self.after.push(world.now().since(self.fired).as_secs_f64());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settled_cluster_agrees_and_is_idle() {
        let Cluster { world, hosts } = Cluster::settled(&Seed::new("peace"), 30, |_| {});
        assert!(world.now() < Instant::ORIGIN + Duration::from_secs(5), "nobody had to tell anything");
        let members = |host: &HostId| world.node(*host).map(|node| node.members().collect::<Vec<_>>());
        let first = members(&hosts[0]).expect("it runs");
        assert_eq!(first.len(), 30);
        assert!(hosts.iter().all(|host| members(host).as_ref() == Some(&first)));
    }

    #[test]
    fn cluster_settles_at_any_interval() {
        for millis in [100, 350, 5000] {
            let interval = Duration::from_millis(millis);
            let Cluster { world, .. } = Cluster::settled(&Seed::new("rhythm"), 10, |config| {
                (config.profile.probe_interval, config.profile.push_pull_interval) = (interval, interval);
            });
            assert!(
                world.now() < Instant::ORIGIN + Duration::from_secs(20),
                "{interval:?}: {:?}",
                world.now()
            );
        }
    }
}
