//! User events while hundreds of nodes join: news of members and user events share the packets.

use super::{Request, Size};
use crate::cluster::Cluster;
use crate::network::HostId;
use crate::progress;
use crate::report::numbers::{count, number, seconds};
use crate::report::{Plot, Report, Table};
use crate::statistics::{median, quantile};
use crate::world::Deed;
use villein_core::time::Duration;

/// Events in each half of the run, one per second.
const EVENTS: usize = 20;

pub(super) fn run(request: &Request) -> Report {
    let (nodes, newcomers) = match request.size {
        Size::Quick => (30, 100),
        Size::Usual => (100, 500),
        Size::Full => (500, 2000),
    };
    let mut cluster = Cluster::settled(&request.seed, nodes, |_| {});
    let calm = fire(&mut cluster, "idle");
    let late: Vec<HostId> =
        (0..newcomers).map(|number| cluster.world.add_host(0, &format!("late{number}"), |_| {})).collect();
    let mut rng = request.seed.rng("newcomers");
    for host in late {
        let at = cluster.world.now() + rng.duration_below(Duration::from_secs(2));
        cluster.world.plan(at, Deed::Start(host));
        let friend = cluster.hosts[rng.below(nodes)];
        cluster.world.join(at, host, &[friend]);
    }
    progress::run("a storm", &mut cluster.world, Duration::from_secs(2), &mut ());
    let storm = fire(&mut cluster, "storm");
    let middle = |events: &[Vec<f64>], share| {
        median(&events.iter().map(|event| quantile(event, share)).collect::<Vec<f64>>())
    };
    let mut report = Report::new("starvation", "Are events delivered while hundreds of nodes join?");
    report.text(format!(
        "In a cluster of {nodes}, one event is sent per second, {EVENTS} times. Then {} more nodes join \
         within two seconds, and again one event is sent per second. The figures show when the original \
         {nodes} nodes receive it.",
        count(newcomers as u64)
    ));
    let (before, during) = (middle(&calm, 1.0), middle(&storm, 1.0));
    report.claim(
        during < 10.0 * before,
        format!("During a join storm an event takes {} times as long", number(during / before)),
    );
    report.table(
        Table::new("Median event propagation time", ["when", "50 % of members", "all members"])
            .row(["idle".to_owned(), seconds(middle(&calm, 0.5)), seconds(before)])
            .row(["while others join".to_owned(), seconds(middle(&storm, 0.5)), seconds(during)]),
    );
    let course = |events: &[Vec<f64>]| {
        events
            .iter()
            .enumerate()
            .map(|(number, event)| (number as f64, quantile(event, 1.0)))
            .collect::<Vec<(f64, f64)>>()
    };
    report.plot(
        Plot::new(
            "Time for an event to reach all original members",
            "seconds since the first event",
            "seconds",
        )
        .line("idle", course(&calm))
        .line("while others join", course(&storm))
        .log_y(),
    );
    report.note(
        "Membership updates go into each packet first, as in the reference. Events fill the remaining \
         space, and are also piggybacked on probes and acks.",
    );
    report
}

/// Fires events. Returns for each the seconds until it arrived at the first members.
fn fire(cluster: &mut Cluster, kind: &str) -> Vec<Vec<f64>> {
    let mut all = Vec::new();
    for number in 0..EVENTS {
        let host = cluster.hosts[number * 31 % cluster.hosts.len()];
        all.push(cluster.fire(host, &format!("{kind}-{number}")));
        progress::run("events", &mut cluster.world, Duration::from_secs(1), &mut all);
    }
    progress::run("events", &mut cluster.world, Duration::from_mins(2), &mut all);
    all.into_iter().map(|event| event.at(&cluster.hosts)).collect()
}
