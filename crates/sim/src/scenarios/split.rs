//! Two halves of a cluster that were separated for so long that they have forgotten each other.

use super::beliefs::{Beliefs, live_members};
use super::{Request, Size};
use crate::cluster::Cluster;
use crate::network::{Change, HostId};
use crate::progress;
use crate::report::numbers::{count, seconds};
use crate::report::{Plot, Report, Table};
use crate::seed::Seed;
use crate::world::Deed;
use villein_core::time::Duration;

/// Interval at which an agent with live members checks its seeds: every 5 to 10 minutes with the default retry
/// interval.
const HEALING: Duration = Duration::from_mins(10);

/// Longest time that the halves have to find each other.
const PATIENCE: Duration = Duration::from_mins(30);

pub(super) fn run(request: &Request) -> Report {
    let (nodes, memory) = match request.size {
        Size::Quick => (10, Duration::from_mins(10)),
        Size::Usual => (40, Duration::from_hours(2)),
        Size::Full => (100, Duration::from_hours(24)),
    };
    let lengths = [("shorter than the reap timeout", memory / 2), ("longer", memory + memory / 4)];
    let mut report = Report::new("split", "Does a partition heal after both sides have reaped each other?");
    report.text(format!(
        "A cluster of {nodes} nodes is partitioned into halves; failed members are reaped after {}. A \
         Villein agent rechecks its join addresses every 5 to 10 minutes; a Serf agent does not.",
        seconds(memory.as_secs_f64())
    ));
    let mut table = Table::new(
        "Time until all nodes see all members again",
        ["partition length", "with seeds (Villein)", "without (Serf)"],
    );
    let mut plot = Plot::new("Member count after the network recovers (median)", "seconds", "members");
    let mut heals = true;
    for (name, length) in lengths {
        let mut row = vec![format!("{name} ({})", seconds(length.as_secs_f64()))];
        for has_seeds in [true, false] {
            let (beliefs, taken) = split(&request.seed, nodes, (length, memory), has_seeds);
            heals &= taken.is_some() || !has_seeds;
            row.push(taken.map_or("never".to_owned(), seconds));
            let kind = if has_seeds { "with seeds" } else { "without" };
            plot = plot.line(
                &format!("{name}, {kind}"),
                beliefs.counts.iter().map(|(at, [_, median, _])| (*at, *median)),
            );
        }
        table = table.row(row);
    }
    report.claim(heals, "With seeds, the partition heals however long it lasted");
    report.table(table);
    report.plot(plot);
    report.note(format!(
        "Each run waited at most {} after the network recovered.",
        count(PATIENCE.as_secs()) + " s"
    ));
    report
}

/// Splits a cluster and heals the network. Returns the numbers of members that the nodes count afterwards, and the
/// seconds until all nodes counted all members.
fn split(
    seed: &Seed,
    nodes: usize,
    (length, memory): (Duration, Duration),
    has_seeds: bool,
) -> (Beliefs, Option<f64>) {
    let mut cluster = Cluster::settled(seed, nodes, |config| config.reconnect_timeout = memory);
    let until = cluster.world.now() + length;
    let half = cluster.hosts[nodes / 2..].to_vec();
    cluster.world.act(Deed::Network(Change::Part(half, until)));
    progress::run("split", &mut cluster.world, length, &mut ());
    if has_seeds {
        plan_healing(&mut cluster, seed);
    }
    let mut beliefs = Beliefs::from(cluster.world.now());
    let agrees =
        beliefs.watch(("healing", &mut cluster.world), &cluster.hosts, (Some(nodes), PATIENCE), &mut ());
    (beliefs, agrees.then(|| cluster.world.now().since(until).as_secs_f64()))
}

/// Plans that each node contacts its seeds as an agent does. There is one seed in each half, and a node contacts only
/// seeds that are not live members.
fn plan_healing(cluster: &mut Cluster, seed: &Seed) {
    let mut rng = seed.rng("healing");
    let nodes = cluster.hosts.len();
    let seeds: [HostId; 2] = [cluster.hosts[0], cluster.hosts[nodes / 2]];
    for host in cluster.hosts.clone() {
        let is_apart = live_members(&cluster.world, host) < Some(nodes);
        let at = cluster.world.now() + rng.duration_below(HEALING);
        if is_apart {
            let other = if host.index() < nodes / 2 { seeds[1] } else { seeds[0] };
            cluster.world.join(at, host, &[other]);
        }
    }
}
