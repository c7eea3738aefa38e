//! Round trips estimated from coordinates, compared with the true distances in the simulated world.

use super::{Request, Size};
use crate::cluster::Cluster;
use crate::network::{HostId, Latency, Network};
use crate::progress;
use crate::report::numbers::percent;
use crate::report::{Plot, Report, Table};
use crate::seed::Seed;
use crate::world::World;
use villein_core::time::Duration;

/// Distances between all nodes.
struct Map {
    name: &'static str,
    /// Round trip between any two nodes, in milliseconds.
    round_trips: Vec<Vec<f64>>,
    /// Average and largest relative error that Serf's tests allow.
    allowed: (f64, f64),
}

fn map(
    name: &'static str,
    nodes: usize,
    allowed: (f64, f64),
    round_trip: impl Fn(usize, usize) -> f64,
) -> Map {
    let row = |a| (0..nodes).map(|b| if a == b { 0.0 } else { round_trip(a, b) }).collect();
    Map { name, round_trips: (0..nodes).map(row).collect(), allowed }
}

/// The five maps of Serf's tests.
fn maps(seed: &Seed) -> [Map; 5] {
    let square = |number: usize| ((number / 5) as f64, (number % 5) as f64);
    let round = |number: usize| {
        let angle = 2.0 * std::f64::consts::PI * (number as f64) / 24.0;
        (angle.cos(), angle.sin())
    };
    let apart =
        |(ax, ay): (f64, f64), (bx, by): (f64, f64)| ((ax - bx) * (ax - bx) + (ay - by) * (ay - by)).sqrt();
    let mut rng = seed.rng("random map");
    // Approximately normal around 100 ms with a standard deviation of 10 ms: the sum of twelve uniform numbers.
    let random: Vec<f64> =
        (0..25 * 25).map(|_| 100.0 + 10.0 * ((0..12).map(|_| rng.unit()).sum::<f64>() - 6.0)).collect();
    [
        map("line", 10, (0.0031, 0.013), |a, b| 10.0 * a.abs_diff(b) as f64),
        map("grid", 25, (0.0016, 0.023), |a, b| 10.0 * apart(square(a), square(b))),
        map("split", 25, (0.000_06, 0.000_48), |a, b| if (a < 12) == (b < 12) { 1.0 } else { 10.0 }),
        map("circle", 25, (0.0028, 0.064), |a, b| {
            // The first node is in the centre.
            let place = |number: usize| if number == 0 { (0.0, 0.0) } else { round(number) };
            100.0 * apart(place(a), place(b)) * if a == 0 || b == 0 { 2.0 } else { 1.0 }
        }),
        map("random", 25, (0.075, 0.33), move |a, b| random[a.min(b) * 25 + a.max(b)]),
    ]
}

/// Number of round trips that each node has measured when its estimates are judged, as in Serf's tests.
const PROBES: u64 = 1000;

/// Average and largest relative error of the estimates.
type Errors = (f64, f64);

pub(super) fn run(request: &Request) -> Report {
    let hours = match request.size {
        Size::Quick => 1,
        Size::Usual => 4,
        Size::Full => 24,
    };
    let mut report =
        Report::new("coordinates", "How accurately do network coordinates estimate round-trip times?");
    report.text(format!(
        "Five topologies with known distances are evaluated after {PROBES} probes per node, as in the \
         reference's tests, and again after {hours} h. For each pair of nodes, the estimate is compared \
         with the true round-trip time."
    ));
    let mut table = Table::new(
        "Relative error of the estimates",
        [
            "world",
            "average",
            "reference limit",
            "largest",
            "reference limit",
            "average later",
            "largest later",
        ],
    );
    let mut plot = Plot::new("Average relative error over time", "minutes", "relative error").log_x().log_y();
    let mut holds = true;
    for map in maps(&request.seed) {
        let (course, judged, later) = settle(&request.seed, &map, hours);
        holds &= judged.0 <= map.allowed.0 && judged.1 <= map.allowed.1;
        let errors = [judged.0, map.allowed.0, judged.1, map.allowed.1, later.0, later.1].map(percent);
        table = table.row(std::iter::once(map.name.to_owned()).chain(errors));
        plot = plot.line(map.name, course);
    }
    report.claim(holds, "All errors are within the limits of the reference's own tests");
    report.table(table);
    report.plot(plot);
    report.note(
        "The reference's tests feed the algorithm exact round-trip times. Here the samples come from the \
         probes of a running cluster, one per second.",
    );
    report.note(
        "In the random topology the distances are unrelated, so no coordinates can fit them and the \
         estimates get worse again over time. This is a property of the algorithm: it behaves the same \
         when fed directly.",
    );
    report
}

/// Runs a cluster on a map. Returns its average error by minute, its errors when they are judged, and its errors at the
/// end.
fn settle(seed: &Seed, map: &Map, hours: u64) -> (Vec<(f64, f64)>, Errors, Errors) {
    let way = |round_trip: &f64| Latency::exactly(Duration::from_nanos((round_trip * 5e5) as u64));
    let latencies: Vec<Vec<Latency>> =
        map.round_trips.iter().map(|row| row.iter().map(way).collect()).collect();
    let world = World::on(seed, Network::with_zones(seed, &latencies));
    let mut cluster = Cluster::settle(world, map.round_trips.len(), |number| number, |_| {});
    progress::run(map.name, &mut cluster.world, Duration::from_secs(PROBES), &mut ());
    let judged = errors(&cluster, map);
    let mut course = vec![(PROBES as f64 / 60.0, judged.0)];
    while cluster.world.now().as_nanos() < hours * 3600 * 1_000_000_000 {
        progress::run(map.name, &mut cluster.world, Duration::from_mins(2), &mut ());
        course.push((cluster.world.now().as_nanos() as f64 / 60e9, errors(&cluster, map).0));
    }
    let later = errors(&cluster, map);
    (course, judged, later)
}

/// Average and largest relative error of all estimates.
fn errors(cluster: &Cluster, map: &Map) -> (f64, f64) {
    let coordinate = |host: HostId| {
        let node = cluster.world.node(host).expect("nobody is killed here");
        node.coordinate(cluster.world.host(host).name()).expect("coordinates are on by default")
    };
    let mut errors = Vec::new();
    for (a, row) in map.round_trips.iter().enumerate() {
        for (b, truth) in row.iter().enumerate().filter(|(b, _)| *b != a) {
            let estimate =
                coordinate(cluster.hosts[a]).distance(coordinate(cluster.hosts[b])).as_secs_f64() * 1e3;
            errors.push((estimate - truth).abs() / truth);
        }
    }
    (crate::statistics::mean(&errors), errors.into_iter().fold(0.0, f64::max))
}
