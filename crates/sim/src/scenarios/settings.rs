//! How a cluster that a user runs or plans would behave, compared with the same cluster with the default settings.

use std::collections::BTreeMap;

use super::arguments::{LATENCIES, PERCENT, within};
use super::{ClusterArguments, Request, Size};
use crate::bounds::Bounds;
use crate::cluster::Cluster;
use crate::network::{Chance, HostId, Latency, Network, Weather};
use crate::progress;
use crate::report::numbers::{count, number, percent, seconds};
use crate::report::{Report, Table};
use crate::seed::Seed;
use crate::statistics::{mean, median, quantile};
use crate::world::{Deed, Sight, Watcher, World};
use villein_core::config::Profile;
use villein_core::io::Action;
use villein_core::note::Note;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// The zones of a cluster, over which its nodes are spread evenly.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Zones {
    /// Number of zones, such as sites or regions
    #[arg(long = "zones", value_name = "N", default_value_t = Zones::ONE.count)]
    count: usize,
    /// One-way latency between two zones, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = Zones::ONE.zone_latency)]
    zone_latency: f64,
    /// Packet loss between two zones in percent, in addition to --loss
    #[arg(long, value_name = "PERCENT", default_value_t = Zones::ONE.zone_loss)]
    zone_loss: f64,
}

impl Zones {
    const ONE: Zones = Zones { count: 1, zone_latency: 20.0, zone_loss: 0.0 };

    /// The network has a latency for each pair of them.
    const MOST: usize = 100;

    /// Whether packets cross any link between zones.
    pub fn are_several(&self) -> bool {
        self.count > 1
    }

    /// `Err` says what is wrong with them, for a cluster of so many nodes.
    pub fn check(&self, nodes: usize) -> Result<(), String> {
        within("zones", &self.count, &(1..=nodes.min(Zones::MOST)))?;
        within("zone-latency", &self.zone_latency, &LATENCIES)?;
        within("zone-loss", &self.zone_loss, &PERCENT)
    }

    fn describe(&self) -> String {
        let (latency, loss) = (seconds(self.zone_latency / 1e3), percent(self.zone_loss / 100.0));
        format!(
            "The nodes are in {} zones, with {latency} latency and {loss} further loss between them.",
            self.count
        )
    }
}

/// Number of measurements for each profile.
struct Plan {
    /// Time without crashes, in which no member should be reported as failed.
    quiet: Duration,
    events: usize,
    crashes: usize,
}

/// Behaviour of a cluster. A time is infinite if the event or the detection was not complete in the end.
struct Figures {
    /// Seconds until all nodes had an event: the median, and the longest.
    event: (f64, f64),
    missed: f64,
    /// Seconds from the end of a process to its first and its last report; the medians.
    crash: (f64, f64),
    /// The same for a host that loses its power.
    silence: (f64, f64),
    /// Share of the processes that were frozen for so long, and called failed.
    frozen: [f64; FREEZES.len()],
    false_alarms: u64,
    packets: f64,
    bytes: f64,
}

/// Seconds for which processes are frozen: by a busy host, the move of a virtual machine, or a debugger.
const FREEZES: [u64; 5] = [1, 2, 4, 8, 16];

/// Counts datagrams and their bytes.
#[derive(Default)]
struct Traffic {
    packets: u64,
    bytes: u64,
}

impl Watcher for Traffic {
    fn see(&mut self, _: &World, sight: &Sight<'_>) {
        if let Sight::Action(_, Action::Send { bytes, .. }) = sight {
            self.packets += 1;
            self.bytes += bytes.len() as u64;
        }
    }
}

/// Members that are reported as failed, with the nodes that report it and the times.
#[derive(Default)]
struct FailureReports {
    tellers: BTreeMap<Text, BTreeMap<HostId, Instant>>,
    /// Members that were reported as failed while no other report was active.
    victims: u64,
}

impl Watcher for FailureReports {
    fn see(&mut self, world: &World, sight: &Sight<'_>) {
        match sight {
            Sight::Action(host, Action::Note(Note::MemberFailed { name, .. })) => {
                let tellers = self.tellers.entry(name.clone()).or_default();
                self.victims += u64::from(tellers.is_empty());
                tellers.insert(*host, world.now());
            }
            Sight::Action(host, Action::Note(Note::MemberJoined { name, .. })) => {
                self.tellers.get_mut(name).map(|tellers| tellers.remove(host));
            }
            Sight::Ended(host) => self.tellers.values_mut().for_each(|tellers| _ = tellers.remove(host)),
            _ => {}
        }
    }
}

pub(super) fn run(request: &Request) -> Report {
    run_in_zones(request, &Zones::ONE)
}

/// Answers the question for a cluster in these zones.
pub fn run_in_zones(request: &Request, zones: &Zones) -> Report {
    let arguments = &request.cluster;
    let profile = request.profile;
    let mut plan = match request.size {
        Size::Quick => Plan { quiet: Duration::from_mins(5), events: 15, crashes: 5 },
        Size::Usual => Plan { quiet: Duration::from_mins(20), events: 50, crashes: 10 },
        Size::Full => Plan { quiet: Duration::from_hours(1), events: 200, crashes: 40 },
    };
    // The first node stays, so that the others can join it again.
    plan.crashes = plan.crashes.min(arguments.nodes - 1);
    let yours = measure(request, zones, &plan, profile);
    let others: Vec<(&str, Figures)> =
        [("lan", Profile::LAN), ("wan", Profile::WAN), ("local", Profile::LOCAL)]
            .into_iter()
            .filter(|(_, other)| *other != profile)
            .map(|(name, other)| (name, measure(request, zones, &plan, other)))
            .collect();
    let mut report = Report::new("settings", "How would this cluster perform?");
    report.text(describe(arguments));
    if zones.are_several() {
        report.text(zones.describe());
    }
    report.table(table(&yours, &others, &plan));
    report.note(format!(
        "For each timing profile, {} events are sent and the cluster idles for {}. Then {} processes are \
         killed one at a time, as many hosts lose power, and as many processes are frozen for each \
         duration in the table. A member wrongly marked as failed counts once, however many nodes report \
         it, until all see it as alive again.",
        count(plan.events as u64),
        seconds(plan.quiet.as_secs_f64()),
        count(plan.crashes as u64),
    ));
    report.note(
        "An agent accepts one of the three timing profiles (`-profile`), the time before an unreachable \
         member is marked as failed (`-failure-after`) and Serf's dialect (`-dialect=serf`). The other \
         `--set` settings are for experiments and for programs built on `crates/core`.",
    );
    report
}

fn describe(arguments: &ClusterArguments) -> String {
    format!(
        "{} nodes, {} of them using Serf's dialect, {} latency between nodes, {} packet loss; profile `{}`{}{}.",
        count(arguments.nodes as u64),
        percent(arguments.serf / 100.0),
        seconds(arguments.latency / 1e3),
        percent(arguments.loss / 100.0),
        arguments.profile,
        if arguments.set.is_empty() { "" } else { " with " },
        arguments.set.join(", "),
    )
}

fn table(yours: &Figures, others: &[(&str, Figures)], plan: &Plan) -> Table {
    let names = others.iter().map(|(name, _)| format!("default {name}"));
    let head: Vec<String> = ["metric", "your settings"].into_iter().map(str::to_owned).chain(names).collect();
    let mut table = Table::new("Expected behaviour", head);
    let mut row = |name: &str, value: &dyn Fn(&Figures) -> String| {
        let values = std::iter::once(yours).chain(others.iter().map(|(_, figures)| figures)).map(value);
        table = table.clone().row(std::iter::once(name.to_owned()).chain(values));
    };
    let unless_never =
        |after: f64, never: &str| if after.is_infinite() { never.to_owned() } else { seconds(after) };
    let by_all = |after| unless_never(after, "not on all nodes");
    row("event reaches all nodes, median", &|figures| by_all(figures.event.0));
    row("event reaches all nodes, maximum", &|figures| by_all(figures.event.1));
    row("nodes missed by gossip", &|figures| percent(figures.missed));
    row("killed process, first report", &|figures| unless_never(figures.crash.0, "never reported"));
    row("killed process, last report", &|figures| by_all(figures.crash.1));
    row("unreachable host, first report", &|figures| unless_never(figures.silence.0, "never reported"));
    row("unreachable host, last report", &|figures| by_all(figures.silence.1));
    for (place, length) in FREEZES.iter().enumerate() {
        row(&format!("marked as failed when frozen for {length} s"), &|figures| {
            percent(figures.frozen[place])
        });
    }
    let quiet = seconds(plan.quiet.as_secs_f64());
    row(&format!("false positives in {quiet}"), &|figures| count(figures.false_alarms));
    row("packets per second, idle node", &|figures| number(figures.packets));
    row("bytes per second, idle node", &|figures| number(figures.bytes));
    table
}

fn measure(request: &Request, zones: &Zones, plan: &Plan, profile: Profile) -> Figures {
    let arguments = &request.cluster;
    let mut cluster = build(&request.seed, arguments, zones, profile);
    let weather = Weather { loss: Chance::of(arguments.loss / 100.0), ..Weather::CALM };
    cluster.set_weather(weather);
    cluster.world.network.set_zone_loss(Chance::of(zones.zone_loss / 100.0));
    let (mut traffic, mut obituaries) = (Traffic::default(), FailureReports::default());
    progress::run("idle", &mut cluster.world, plan.quiet, &mut (&mut traffic, &mut obituaries));
    let false_alarms = obituaries.victims;
    let (events, missed): (Vec<f64>, Vec<f64>) =
        (0..plan.events).map(|number| fire(&mut cluster, number, &mut obituaries)).unzip();
    let frozen = FREEZES.map(|length| {
        let failed =
            (1..=plan.crashes).filter(|number| freeze(&mut cluster, *number, length, &mut obituaries));
        failed.count() as f64 / plan.crashes as f64
    });
    let mut crashes = |deed: fn(HostId) -> Deed| {
        let all = (1..=plan.crashes).filter_map(|number| crash(&mut cluster, number, deed, &mut obituaries));
        let (first, last): (Vec<f64>, Vec<f64>) = all.unzip();
        (median(&first), median(&last))
    };
    let killed = crashes(Deed::Kill);
    let silent = crashes(|host| Deed::Unplug(host, 0));
    let node_seconds = plan.quiet.as_secs_f64() * arguments.nodes as f64;
    Figures {
        event: (median(&events), quantile(&events, 1.0)),
        missed: mean(&missed),
        crash: killed,
        silence: silent,
        frozen,
        false_alarms,
        packets: traffic.packets as f64 / node_seconds,
        bytes: traffic.bytes as f64 / node_seconds,
    }
}

fn build(seed: &Seed, arguments: &ClusterArguments, zones: &Zones, profile: Profile) -> Cluster {
    let latency = |from: usize, to: usize| {
        let base =
            Duration::from_secs_f64(if from == to { arguments.latency } else { zones.zone_latency } / 1e3);
        Latency { base, jitter: base / 10 }
    };
    let latencies: Vec<Vec<Latency>> =
        (0..zones.count).map(|from| (0..zones.count).map(|to| latency(from, to)).collect()).collect();
    let world = World::on(seed, Network::with_zones(seed, &latencies));
    let (mut number, foreign) = (0, |nodes: u32| (f64::from(nodes) * arguments.serf / 100.0).floor());
    Cluster::settle(
        world,
        arguments.nodes,
        |node| node % zones.count,
        |config| {
            config.profile = profile;
            number += 1;
            // Nodes with Serf's dialect are spread evenly, whatever their share is.
            config.native = foreign(number) == foreign(number - 1);
        },
    )
}

/// Fires an event. Returns the seconds until all nodes had it, and the share of nodes that gossip missed.
fn fire(cluster: &mut Cluster, number: usize, obituaries: &mut FailureReports) -> (f64, f64) {
    let host = cluster.hosts[number * 31 % cluster.hosts.len()];
    let (nodes, bounds) = (cluster.hosts.len(), Bounds::of(&cluster.world));
    let mut event = cluster.fire(host, &format!("event-{number}"));
    let gossip = bounds.gossip().clamp(Duration::from_secs(1), Duration::from_mins(1));
    progress::run("events", &mut cluster.world, gossip, &mut (&mut event, &mut *obituaries));
    let missed = 1.0 - event.after.len() as f64 / nodes as f64;
    let rest = bounds.event().min(Duration::from_mins(10));
    let mut watch = (event, obituaries);
    progress::run_while("events", &mut cluster.world, rest, &mut watch, |_, (event, _)| {
        event.after.len() < nodes
    });
    (if watch.0.after.len() < nodes { f64::INFINITY } else { quantile(&watch.0.after, 1.0) }, missed)
}

/// Suspends a process for so many seconds. Returns whether any other node called it failed.
fn freeze(cluster: &mut Cluster, number: usize, seconds: u64, obituaries: &mut FailureReports) -> bool {
    let (host, begin) = (cluster.hosts[number], cluster.world.now());
    let name = cluster.world.host(host).name().clone();
    // Each freeze begins at another moment within the probe interval.
    let phase = Duration::from_millis(number as u64 * 137 % 1000);
    cluster.world.plan(begin + phase, Deed::Pause(host));
    cluster.world.plan(begin + phase + Duration::from_secs(seconds), Deed::Resume(host));
    let victims = obituaries.victims;
    progress::run("freezes", &mut cluster.world, phase + Duration::from_secs(seconds + 10), obituaries);
    cluster.rest();
    // The other reports have been refuted while nobody watched.
    obituaries.tellers.remove(&name);
    obituaries.victims > victims
}

/// Ends a node, and starts it again. Returns the seconds until the first and until the last of the others reported it as
/// failed; `None` if some of them did so before.
fn crash(
    cluster: &mut Cluster,
    number: usize,
    deed: fn(HostId) -> Deed,
    obituaries: &mut FailureReports,
) -> Option<(f64, f64)> {
    let (host, begin) = (cluster.hosts[number], cluster.world.now());
    let name = cluster.world.host(host).name().clone();
    let reporter_count = |obituaries: &FailureReports| obituaries.tellers.get(&name).map_or(0, BTreeMap::len);
    if reporter_count(obituaries) > 0 {
        return None;
    }
    cluster.world.act(deed(host));
    cluster.world.run(begin, obituaries);
    let survivors = cluster.world.hosts().filter(|(_, host)| host.node().is_some()).count();
    let limit = Duration::from_mins(10);
    progress::run_while("a crash", &mut cluster.world, limit, obituaries, |_, obituaries| {
        reporter_count(obituaries) < survivors
    });
    let tellers = obituaries.tellers.get(&name).into_iter().flat_map(BTreeMap::values);
    let mut after: Vec<f64> = tellers.map(|at| at.since(begin).as_secs_f64()).collect();
    after.resize(survivors, f64::INFINITY);
    cluster.world.act(Deed::Start(host));
    cluster.world.join(cluster.world.now(), host, &cluster.hosts[..1]);
    cluster.rest();
    obituaries.tellers.remove(&name);
    Some((quantile(&after, 0.0), quantile(&after, 1.0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partial_delivery_is_not_convergence() {
        let mut cluster = Cluster::settled(&Seed::new("silence"), 4, |_| {});
        let mut obituaries = FailureReports::default();
        let (after, missed) = fire(&mut cluster, 0, &mut obituaries);
        assert!(after < 1.0 && missed == 0.0, "{after} {missed}");
        cluster.set_weather(Weather { loss: Chance::of(1.0), ..Weather::CALM });
        assert_eq!(fire(&mut cluster, 1, &mut obituaries), (f64::INFINITY, 0.75));
        cluster.set_weather(Weather::CALM);
        cluster.rest();
        let (first, last) = crash(&mut cluster, 1, Deed::Kill, &mut FailureReports::default())
            .expect("nobody calls it failed");
        assert!(first >= 1.0 && last < 60.0, "{first} {last}");
    }

    #[test]
    fn false_failure_counts_once_until_refuted() {
        let Cluster { world, hosts } = Cluster::settled(&Seed::new("rumours"), 3, |_| {});
        let mut obituaries = FailureReports::default();
        let (name, ip) = (Text::from("n2"), crate::host::addr(hosts[2]).ip());
        let (failed, joined) =
            (Note::MemberFailed { name: name.clone(), ip }, Note::MemberJoined { name, ip });
        for (host, note, victims) in [
            (0, &failed, 1),
            (1, &failed, 1),
            (0, &joined, 1),
            (0, &failed, 1),
            (0, &joined, 1),
            (1, &joined, 1),
            (1, &failed, 2),
        ] {
            obituaries.see(&world, &Sight::Action(hosts[host], &Action::Note(note)));
            assert_eq!(obituaries.victims, victims);
        }
    }
}
