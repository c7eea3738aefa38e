//! The cost of the catalog: its traffic at rest, and that of one instance whose health changes.

use super::catalogs::Catalogs;
use super::cost::{Meter, ROUND};
use super::{Request, Size};
use crate::cluster::Cluster;
use crate::containers::{self, Labels};
use crate::report::numbers::{count, number, percent, seconds};
use crate::report::{Report, Table};
use crate::statistics::{median, quantile};
use crate::world::World;
use villein_core::catalog::List;
use villein_core::time::Duration;
use villein_model::service::State;

/// Instances on each host.
const INSTANCES: usize = 20;

/// Number of changes, of which the median is shown.
const CHANGES: usize = 7;

/// Time over which idle traffic is counted: a whole number of the catalog's intervals.
const IDLE: Duration = Duration::from_mins(2);

/// Targets: bytes per member for a change, and the share by which idle traffic may grow.
const CHANGE_BYTES: f64 = 600.0;
const IDLE_GROWTH: f64 = 0.1;

fn list(host: usize, first: State) -> List {
    containers::list(host, INSTANCES, Labels::Shared, first)
}

/// Bytes that each member sends while `run` lets time pass.
fn bytes(world: &mut World, run: impl FnOnce(&mut World, &mut Meter)) -> f64 {
    let mut meter = Meter::new(world);
    run(world, &mut meter);
    meter.cost.bytes / world.hosts().len() as f64
}

pub(super) fn run(request: &Request) -> Report {
    let nodes = if request.size == Size::Quick { 60 } else { 1000 };
    let Cluster { mut world, hosts } = Cluster::settled(&request.seed, nodes, |_| {});
    // Coordinates, which probes carry, need a while to reach their usual length.
    world.run_for(IDLE, &mut ());
    let without = bytes(&mut world, |world, meter| world.run_for(IDLE, meter)) / IDLE.as_secs_f64();
    let lists: Vec<List> = (0..nodes).map(|host| list(host, State::Well)).collect();
    let mut catalogs = Catalogs::start(&mut world, &request.seed, &lists);
    catalogs.run(&mut world, ROUND, &mut ());
    let with = bytes(&mut world, |world, meter| catalogs.run(world, IDLE, meter)) / IDLE.as_secs_f64();
    let (mut costs, mut times, mut is_known, requests) = (Vec::new(), Vec::new(), true, catalogs.requests);
    for change in 0..CHANGES {
        let (at, began) = (change * 7919 % nodes, world.now());
        // In a small cluster, a host has several turns.
        let list = list(at, if (change / nodes).is_multiple_of(2) { State::Ill } else { State::Well });
        catalogs.publish(&mut world, hosts[at], list.clone());
        costs.push(
            bytes(&mut world, |world, meter| catalogs.run(world, ROUND, meter))
                - without * ROUND.as_secs_f64(),
        );
        times.push(catalogs.changed.since(began).as_secs_f64());
        is_known &= catalogs.agree_on(world.host(hosts[at]).name(), &list);
    }
    let (cost, growth) = (median(&costs), with / without - 1.0);
    let mut report = Report::new("instances", "What does the catalog of instances cost?");
    report.text(format!(
        "{} nodes, each with a catalog and {INSTANCES} instances; {CHANGES} changes. Bytes include packet headers. A change \
         costs all that is sent in the next {} beyond the traffic of a cluster without catalogs.",
        count(nodes as u64),
        seconds(ROUND.as_secs_f64())
    ));
    report.claim(is_known, "Every member learns of every change");
    report.claim(
        cost <= CHANGE_BYTES,
        format!(
            "A change of health costs {} bytes per member; the target is at most {CHANGE_BYTES}",
            number(cost)
        ),
    );
    report.claim(
        growth <= IDLE_GROWTH,
        format!("Idle traffic grows by {}; the target is at most {}", percent(growth), percent(IDLE_GROWTH)),
    );
    let rows = [
        ("bytes per member and idle second, without instances", number(without)),
        ("the same with instances", number(with)),
        ("bytes per member for a change, median", number(cost)),
        ("the same, maximum", number(quantile(&costs, 1.0))),
        ("time to reach all members, median", seconds(median(&times))),
        ("comparisons and fetches for all changes", count((catalogs.requests - requests) as u64)),
    ];
    let table = Table::new("Traffic", ["", "value"]);
    report.table(rows.into_iter().fold(table, |table, (name, value)| table.row([name.to_owned(), value])));
    report
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::seed::Seed;

    #[test]
    fn small_and_large_changes_reach_every_catalog() {
        let seed = Seed::new("catalogs");
        let Cluster { mut world, hosts } = Cluster::settled(&seed, 12, |_| {});
        let lists: Vec<List> = (0..hosts.len()).map(|host| list(host, State::Well)).collect();
        let mut catalogs = Catalogs::start(&mut world, &seed, &lists);
        catalogs.run(&mut world, ROUND, &mut ());
        // The second list differs in too much for a datagram, so it is fetched.
        for (new, is_fetched) in [(list(3, State::Ill), false), (list(40, State::Well), true)] {
            let requests = catalogs.requests;
            catalogs.publish(&mut world, hosts[3], new.clone());
            catalogs.run(&mut world, ROUND, &mut ());
            assert!(catalogs.agree_on(world.host(hosts[3]).name(), &new));
            assert_eq!(catalogs.requests > requests, is_fetched);
        }
    }
}
