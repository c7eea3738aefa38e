//! How fast an event reaches all nodes, with and without losses, compared with the formula in Serf's documentation.

use super::{Request, Size};
use crate::cluster::Cluster;
use crate::network::{Chance, Weather};
use crate::progress;
use crate::report::numbers::{count, number, percent, seconds};
use crate::report::{Plot, Report, Table};
use crate::statistics::median;
use villein_core::time::Duration;

/// Shares of all packets that are lost.
const LOSSES: [f64; 3] = [0.0, 0.25, 0.5];

/// Size from which clusters are measured without losses, because their nodes would suspect each other for hours.
const LARGE: usize = 1000;

/// Number of events, of which the median is shown.
const EVENTS: usize = 15;

/// Time after which only push/pulls still spread an event.
const GOSSIP: Duration = Duration::from_secs(5);

/// Time in which a cluster recovers from its losses.
const REST: Duration = Duration::from_secs(15);

/// Difference between equal shares that is still chance: it depends on luck whether one event of fifteen is lost at its
/// first steps.
const CHANCE: f64 = 0.05;

/// Share of the nodes that counts as all.
const ALL: f64 = 0.9999;

/// Parameters of the formula: gossip to three nodes every 200 ms.
const FANOUT: f64 = 3.0;
const ROUND: f64 = 0.2;

/// Share of `nodes` that have the event `after` seconds, as in Serf's convergence simulator: the logistic curve of an
/// epidemic in which half of all contacts are wasted.
fn formula(nodes: f64, loss: f64, after: f64) -> f64 {
    let contact = FANOUT / nodes * (1.0 - loss) * 0.5;
    let rounds = after / ROUND;
    1.0 / (1.0 + (nodes + 1.0) * (-contact * nodes * rounds).exp())
}

/// Seconds after which this share of the nodes has the event, according to the formula.
fn formula_time(nodes: f64, loss: f64, share: f64) -> f64 {
    (1..1000)
        .map(|round| f64::from(round) * ROUND)
        .find(|after| formula(nodes, loss, *after) >= share)
        .unwrap_or(f64::NAN)
}

/// Events of one cluster at one rate of losses: for each, the seconds after which it arrived at each node.
struct Measured {
    /// Whether the nodes gossip as Serf's agents do: they pass on news only with the next gossip tick.
    is_ordinary: bool,
    nodes: usize,
    loss: f64,
    events: Vec<Vec<f64>>,
}

pub(super) fn run(request: &Request) -> Report {
    let sizes: &[usize] = match request.size {
        Size::Quick => &[30, 100],
        // With half of all packets lost, a thousand nodes suspect each other for a quarter of an hour.
        Size::Usual => &[30, 100, 300],
        Size::Full => &[30, 100, 1000, 10_000],
    };
    let mut all = Vec::new();
    for &nodes in sizes {
        for is_ordinary in [false, true] {
            let mut cluster = Cluster::settled(&request.seed, nodes, |config| config.native = !is_ordinary);
            for loss in LOSSES.into_iter().filter(|loss| nodes <= LARGE || *loss == 0.0) {
                all.push(Measured { is_ordinary, nodes, loss, events: measure(&mut cluster, loss) });
            }
        }
    }
    let (ordinary, all): (Vec<Measured>, Vec<Measured>) =
        all.into_iter().partition(|measured| measured.is_ordinary);
    let mut report = Report::new("convergence", "How fast does an event reach all nodes?");
    report.text(format!(
        "Clusters use the LAN defaults. Each gets {EVENTS} events, sent one at a time from random nodes. \
         The figures are medians over the events."
    ));
    report.claim(
        all.iter()
            .all(|measured| measured.after(ALL) <= formula_time(measured.nodes as f64, measured.loss, ALL)),
        "An event reaches 99.99 % of nodes no later than Serf's formula predicts, with and without packet loss",
    );
    let missed = |all: &[Measured]| all.iter().map(Measured::missed).sum::<f64>() / all.len() as f64;
    let (ours, theirs) = (missed(&all), missed(&ordinary));
    let is_no_later =
        |(ours, theirs): (&Measured, &Measured)| ours.after(ALL) <= theirs.after(ALL) * (1.0 + CHANCE);
    report.claim(
        ours <= theirs + CHANCE && all.iter().zip(&ordinary).all(is_no_later),
        format!(
            "Immediate forwarding reaches as many nodes as gossip on ticks ({} and {} missed), and is never slower",
            percent(ours),
            percent(theirs)
        ),
    );
    report.table(table("Event propagation time", &all));
    report.table(table(
        "Event propagation time when nodes wait for the next gossip tick, as Serf agents do",
        &ordinary,
    ));
    let without = all.iter().filter(|measured| measured.loss == 0.0);
    report.plot(plot("without packet loss", without, |measured| {
        format!("{} nodes", count(measured.nodes as u64))
    }));
    let largest = sizes.iter().copied().filter(|nodes| *nodes <= LARGE).max().unwrap_or_default();
    let with = all.iter().filter(|measured| measured.nodes == largest);
    let title = format!("in a cluster of {}", count(largest as u64));
    report.plot(plot(&title, with, |measured| format!("{} lost", percent(measured.loss))));
    explain(&mut report);
    report
}

/// Explains why our figures differ from the formula's.
fn explain(report: &mut Report) {
    report.note(
        "The formula comes from Serf's published convergence simulator and counts gossip rounds, one \
         every 200 ms. Villein forwards a new message immediately, so propagation takes a few network hops \
         instead of rounds. The second table shows nodes that wait for rounds.",
    );
    report.note(
        "Even in rounds, nodes beat the formula, which picks peers at random in each round and assumes \
         that half of all contacts are redundant. Villein takes its peers from a shuffled list, which \
         wastes fewer contacts.",
    );
    report.note(
        "At 50 % packet loss, the last of several hundred nodes may receive an event later than the \
         formula predicts: a node retransmits a message a limited number of times, while the formula \
         assumes no limit. A node that missed an event requests it when a probe shows that it is behind, \
         or gets it in the next push/pull.",
    );
}

fn table(title: &str, all: &[Measured]) -> Table {
    let head = [
        "nodes",
        "packet loss",
        "50 % of nodes",
        "99.99 % of nodes",
        "Serf's formula",
        "ours / formula",
        "missed by gossip",
    ];
    all.iter().fold(Table::new(title, head), |table, measured| {
        let (ours, published) =
            (measured.after(ALL), formula_time(measured.nodes as f64, measured.loss, ALL));
        table.row([
            count(measured.nodes as u64),
            percent(measured.loss),
            seconds(measured.after(0.5)),
            seconds(ours),
            seconds(published),
            number(ours / published),
            percent(measured.missed()),
        ])
    })
}

/// Plot of the share of nodes that have an event, with the formula.
fn plot<'a>(
    title: &str,
    all: impl Iterator<Item = &'a Measured>,
    name: impl Fn(&Measured) -> String,
) -> Plot {
    let plot = Plot::new(&format!("Share of nodes that have received an event, {title}"), "seconds", "share");
    // Our times and the formula's differ a thousandfold. The points are evenly spaced from 0.1 ms to 5 s.
    all.fold(plot.log_x(), |plot, measured| {
        let times = (0..=188).map(|step| 1e-4 * 10_f64.powf(f64::from(step) / 40.0));
        let published = times.clone().map(|time| (time, formula(measured.nodes as f64, measured.loss, time)));
        plot.line(&name(measured), times.map(|time| (time, measured.share(time))))
            .reference(&format!("formula, {}", name(measured)), published)
    })
}

impl Measured {
    /// Share of deliveries that came later than gossip.
    fn missed(&self) -> f64 {
        let in_time = self.events.iter().flatten().filter(|after| **after <= GOSSIP.as_secs_f64()).count();
        1.0 - in_time as f64 / (self.nodes * EVENTS) as f64
    }

    /// Seconds after which this share of the nodes had the event; the median of all events.
    fn after(&self, share: f64) -> f64 {
        let wanted = (share * self.nodes as f64).ceil() as usize;
        let time = |event: &Vec<f64>| event.get(wanted - 1).copied().unwrap_or(f64::INFINITY);
        median(&self.events.iter().map(time).collect::<Vec<f64>>())
    }

    /// Share of the nodes that had the event by this time; the median of all events.
    fn share(&self, time: f64) -> f64 {
        let share =
            |event: &Vec<f64>| event.partition_point(|after| *after <= time) as f64 / self.nodes as f64;
        median(&self.events.iter().map(share).collect::<Vec<f64>>())
    }
}

/// Measures events one after the other: the seconds after which each arrived at each node.
fn measure(cluster: &mut Cluster, loss: f64) -> Vec<Vec<f64>> {
    let measured = (0..EVENTS)
        .map(|number| {
            cluster.set_weather(Weather { loss: Chance::of(loss), ..Weather::CALM });
            let host = cluster.hosts[number * 7919 % cluster.hosts.len()];
            let mut arrivals = cluster.fire(host, &format!("event-{loss}-{number}"));
            progress::run("an event", &mut cluster.world, GOSSIP, &mut arrivals);
            // Suspicions from the losses must not add up, and the next event must find an idle cluster.
            cluster.set_weather(Weather::CALM);
            progress::run("an event", &mut cluster.world, REST, &mut arrivals);
            arrivals.after
        })
        .collect();
    cluster.rest();
    measured
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formula_matches_published_points() {
        for (nodes, loss, published) in
            [(30.0, 0.0, 1.8), (1000.0, 0.0, 2.2), (10_000.0, 0.0, 2.6), (1000.0, 0.5, 4.4)]
        {
            let ours = formula_time(nodes, loss, ALL);
            assert!((ours - published).abs() < 1e-9, "{nodes} nodes, loss {loss}: {ours}");
        }
    }
}
