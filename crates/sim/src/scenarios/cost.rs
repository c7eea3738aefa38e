//! Measures what a change costs: the traffic beyond that of an idle cluster, and the time until the last node knows.

use crate::progress;
use crate::statistics::median;
use crate::world::{Sight, Watcher, World};
use villein_core::Node;
use villein_core::io::{Action, StreamOp};
use villein_core::member::Event;
use villein_core::time::{Duration, Instant};

/// Bytes of the headers of IP and UDP.
const HEADERS: usize = 28;

/// Time for one change.
pub(super) const ROUND: Duration = Duration::from_secs(6);

/// Cost of a change for each node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Cost {
    pub(super) packets: f64,
    /// Bytes of streams, and of datagrams with their headers.
    pub(super) bytes: f64,
    /// Seconds until the last node got an event, or its member table changed.
    pub(super) time: f64,
}

/// Adds up the cost for all nodes.
pub(super) struct Meter {
    pub(super) cost: Cost,
    changes: Vec<u64>,
    began: Instant,
}

impl Meter {
    pub(super) fn new(world: &World) -> Meter {
        let changes = world.hosts().map(|(_, host)| host.node().map_or(0, Node::changes)).collect();
        Meter { cost: Cost::default(), changes, began: world.now() }
    }
}

impl Watcher for Meter {
    fn see(&mut self, world: &World, sight: &Sight<'_>) {
        let is_news = match sight {
            Sight::Action(_, Action::Send { bytes, .. }) => {
                self.cost.packets += 1.0;
                self.cost.bytes += (bytes.len() + HEADERS) as f64;
                false
            }
            Sight::Action(_, Action::Stream { op: StreamOp::Write(bytes), .. }) => {
                self.cost.bytes += bytes.len() as f64;
                false
            }
            Sight::Action(_, Action::Event(Event::User { .. })) => true,
            Sight::Handled(host) => {
                let now = world.node(*host).map_or(0, Node::changes);
                self.changes.get_mut(host.index()).is_some_and(|seen| std::mem::replace(seen, now) != now)
            }
            _ => false,
        };
        if is_news {
            self.cost.time = world.now().since(self.began).as_secs_f64();
        }
    }
}

impl Cost {
    /// The cost of one second in which nothing changes.
    pub(super) fn idle(world: &mut World) -> Cost {
        let Cost { packets, bytes, .. } = Cost::median(world, 3, |_, _| {});
        Cost { packets: packets / ROUND.as_secs_f64(), bytes: bytes / ROUND.as_secs_f64(), time: 0.0 }
    }

    /// The median cost of so many changes; `change` gets the number of each.
    pub(super) fn of(world: &mut World, count: usize, change: impl FnMut(&mut World, usize)) -> Cost {
        let (idle, all) = (Cost::median(world, 3, |_, _| {}), Cost::median(world, count, change));
        Cost { packets: all.packets - idle.packets, bytes: all.bytes - idle.bytes, time: all.time }
    }

    fn median(world: &mut World, count: usize, mut change: impl FnMut(&mut World, usize)) -> Cost {
        let round = |number| {
            let nodes = world.hosts().filter_map(|(_, host)| host.node()).count() as f64;
            let mut meter = Meter::new(world);
            change(world, number);
            progress::run("a change", world, ROUND, &mut meter);
            [meter.cost.packets / nodes, meter.cost.bytes / nodes, meter.cost.time]
        };
        let rounds: Vec<[f64; 3]> = (0..count).map(round).collect();
        let [packets, bytes, time] =
            [0, 1, 2].map(|figure| median(&rounds.iter().map(|round| round[figure]).collect::<Vec<f64>>()));
        Cost { packets, bytes, time }
    }
}
