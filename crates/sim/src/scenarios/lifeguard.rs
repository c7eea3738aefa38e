//! Healthy members that are reported as failed because other members are slow: the experiment of the Lifeguard paper.

use std::collections::BTreeSet;

use super::{Request, Size};
use crate::cluster::Cluster;
use crate::network::{Change, HostId};
use crate::progress;
use crate::report::numbers::{count, percent};
use crate::report::{Bars, Report, Table};
use crate::world::{Deed, Sight, Watcher, World};
use villein_core::config::Profile;
use villein_core::io::Action;
use villein_core::note::Note;
use villein_core::text::Text;
use villein_core::time::Duration;

/// Length of the time with slow members in one run.
const RUN: Duration = Duration::from_secs(120);

/// Results of one or more runs.
#[derive(Clone, Debug, Default)]
struct Outcome {
    slow: BTreeSet<HostId>,
    slow_names: BTreeSet<Text>,
    /// Number of times that any member reported a healthy one as failed.
    false_positives: u64,
    /// Number of times that a healthy member did so.
    at_healthy: u64,
    packets: u64,
    bytes: u64,
}

impl Watcher for Outcome {
    fn see(&mut self, _: &World, sight: &Sight<'_>) {
        match sight {
            Sight::Action(_, Action::Send { bytes, .. }) => {
                self.packets += 1;
                self.bytes += bytes.len() as u64;
            }
            Sight::Action(host, Action::Note(Note::MemberFailed { name, .. }))
                if !self.slow_names.contains(name) =>
            {
                self.false_positives += 1;
                self.at_healthy += u64::from(!self.slow.contains(host));
            }
            _ => {}
        }
    }
}

/// Profile with the given extensions of SWIM: the health score for probes, the dynamic timeout of suspicions, the buddy
/// system, and tests of suspects.
fn profile([probes, suspicions, buddy, tests]: [bool; 4], alpha: u32) -> Profile {
    Profile {
        failure_after: if tests { Profile::LAN.failure_after } else { Duration::ZERO },
        suspicion_mult: alpha,
        awareness_max_multiplier: if probes { 8 } else { 1 },
        suspicion_max_timeout_mult: if suspicions { 6 } else { 1 },
        buddy_system: buddy,
        ..Profile::LAN
    }
}

struct Plan {
    nodes: usize,
    slow: &'static [usize],
    /// Milliseconds for which members are slow, and milliseconds for which they are healthy in between.
    rhythms: &'static [(u64, u64)],
}

/// One combination of extensions.
struct Row {
    name: &'static str,
    extensions: [bool; 4],
    /// Multiplier of the shortest suspicion.
    alpha: u32,
    /// False positives in the paper, at all members and at healthy ones; NaN if the paper has none.
    paper: (f64, f64),
}

const fn row(name: &'static str, extensions: [bool; 4], alpha: u32, paper: (f64, f64)) -> Row {
    Row { name, extensions, alpha, paper }
}

const UNKNOWN: (f64, f64) = (f64::NAN, f64::NAN);

const ROWS: [Row; 8] = [
    row("SWIM", [false, false, false, false], 5, (339_002.0, 1326.0)),
    row("with local health aware probes", [true, false, false, false], 5, UNKNOWN),
    row("with local health aware suspicion", [false, true, false, false], 5, UNKNOWN),
    row("with buddy system", [false, false, true, false], 5, UNKNOWN),
    row("with all three", [true, true, true, false], 5, (5193.0, 25.0)),
    row("with all three, α = 4 (Serf)", [true, true, true, false], 4, UNKNOWN),
    row("with all three, α = 2", [true, true, true, false], 2, UNKNOWN),
    row("with all three, α = 4, and probing of suspects (Villein)", [true, true, true, true], 4, UNKNOWN),
];

pub(super) fn run(request: &Request) -> Report {
    let plan = match request.size {
        Size::Quick => Plan { nodes: 32, slow: &[4], rhythms: &[(8192, 64)] },
        Size::Usual => {
            Plan { nodes: 128, slow: &[1, 8, 32], rhythms: &[(2048, 64), (8192, 1024), (16_384, 4)] }
        }
        Size::Full => Plan {
            nodes: 128,
            slow: &[1, 4, 8, 16, 24, 32],
            rhythms: &[
                (512, 4),
                (2048, 4),
                (2048, 256),
                (8192, 4),
                (8192, 1024),
                (16_384, 4),
                (16_384, 1024),
                (32_768, 4),
            ],
        },
    };
    let outcomes = ROWS.map(|row| measure(request, &plan, profile(row.extensions, row.alpha)));
    let mut report = Report::new("lifeguard", "How often do slow members cause false positives?");
    report.text(format!(
        "A cluster of {}. Each row covers runs of {} s in which some members (up to {}) are repeatedly \
         slow: their packets are delayed in both directions while their timers keep running. A false \
         positive is a member that was never slow being marked as failed.",
        plan.nodes,
        RUN.as_secs(),
        plan.slow.iter().max().expect("there are runs"),
    ));
    report.claim(
        outcomes[4].false_positives * 10 < outcomes[0].false_positives,
        "Together, the extensions eliminate more than 90 % of false positives",
    );
    report.claim(
        outcomes[7].false_positives <= outcomes[5].false_positives,
        "Probing suspects detects failures sooner and adds no false positives",
    );
    report.table(table(&outcomes));
    report.plot(
        Bars::new("Healthy members marked as failed", "times", ROWS.map(|row| row.name))
            .series("by any member", outcomes.iter().map(|outcome| outcome.false_positives as f64))
            .reference("in the paper", ROWS.map(|row| row.paper.0))
            .series("by healthy members", outcomes.iter().map(|outcome| outcome.at_healthy as f64))
            .reference("in the paper", ROWS.map(|row| row.paper.1))
            .log(),
    );
    report.note(
        "The paper sums many more runs, so its percentages are comparable with ours, but its absolute \
         numbers are not.",
    );
    report.note(
        "With all extensions, the paper reports 110.6 % of SWIM's messages and 98.0 % of its bytes; the \
         savings here are much larger. Members with poor local health probe less often, so fewer probes \
         fail and there are fewer suspicions to gossip. This saves most when members are slow for long \
         periods, as here, and nothing when they are slow for a second or two, as in many of the paper's \
         runs. The paper's SWIM also has no nacks (replies to an indirect ping that got no ack); here all \
         rows send them.",
    );
    report.note(
        "When a whole process is suspended, including its timers, that time does not count towards \
         failure detection. This safeguard is specific to Villein and is not measured here.",
    );
    report
}

fn table(outcomes: &[Outcome]) -> Table {
    let head = [
        "SWIM extensions",
        "by any member",
        "relative to SWIM",
        "in the paper",
        "by healthy members",
        "relative to SWIM",
        "in the paper",
        "packets",
        "bytes",
    ];
    let share = |ours: f64, all: f64| {
        if ours.is_nan() || all == 0.0 { "–".to_owned() } else { percent(ours / all) }
    };
    let (swim, paper) = (&outcomes[0], ROWS[0].paper);
    ROWS.iter().zip(outcomes).fold(
        Table::new("Healthy members marked as failed", head),
        |table, (row, outcome)| {
            table.row([
                row.name.to_owned(),
                count(outcome.false_positives),
                share(outcome.false_positives as f64, swim.false_positives as f64),
                share(row.paper.0, paper.0),
                count(outcome.at_healthy),
                share(outcome.at_healthy as f64, swim.at_healthy as f64),
                share(row.paper.1, paper.1),
                share(outcome.packets as f64, swim.packets as f64),
                share(outcome.bytes as f64, swim.bytes as f64),
            ])
        },
    )
}

/// Performs all runs of one cluster, one after the other.
fn measure(request: &Request, plan: &Plan, profile: Profile) -> Outcome {
    let mut cluster = Cluster::settled(&request.seed, plan.nodes, |config| config.profile = profile);
    let mut rng = request.seed.rng("slow members");
    let mut total = Outcome::default();
    for slow in plan.slow {
        for (ill, well) in plan.rhythms {
            let mut hosts = cluster.hosts.clone();
            rng.shuffle(&mut hosts);
            hosts.truncate(*slow);
            let end = cluster.world.now() + RUN;
            let mut at = cluster.world.now();
            while at < end {
                let until = at + Duration::from_millis(*ill);
                for host in &hosts {
                    cluster.world.plan(at, Deed::Network(Change::Stall(*host, until)));
                }
                at = until + Duration::from_millis(*well);
            }
            total.slow_names = hosts.iter().map(|host| cluster.world.host(*host).name().clone()).collect();
            total.slow = hosts.into_iter().collect();
            // Until the last of them has caught up, what is said of them is not wrong.
            let length = at.since(cluster.world.now()) + Duration::from_secs(1);
            progress::run("slow members", &mut cluster.world, length, &mut total);
            cluster.rest();
        }
    }
    total
}
