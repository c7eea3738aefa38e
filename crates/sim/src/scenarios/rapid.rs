//! Members with unstable connections: two experiments of the Rapid paper, in which memberlist never became stable.

use super::beliefs::Beliefs;
use super::{Request, Size};
use crate::cluster::Cluster;
use crate::network::{Chance, Change, Loss};
use crate::report::numbers::{count, number};
use crate::report::{Plot, Report, Table};
use crate::world::Deed;
use villein_core::time::{Duration, Instant};

/// Start of the faults, their length, and the time for which the cluster is observed afterwards.
const BEGIN: Duration = Duration::from_secs(20);
const FAULT_TIME: Duration = Duration::from_secs(200);
const AFTERWARDS: Duration = Duration::from_secs(200);

/// Length of each period in which members receive nothing, and of each period in which they receive everything.
const PHASE: Duration = Duration::from_secs(20);

/// Ten of a thousand members receive nothing for 20 s, then everything for 20 s, and so on.
pub(super) fn flipflop(request: &Request) -> Report {
    let mut report = Report::new(
        "flipflop",
        "How stable is membership while some members receive nothing half of the time?",
    );
    let deaf = Loss { incoming: Chance::of(1.0), ..Loss::default() };
    let phases = |begin: Instant| {
        let mut phases = Vec::new();
        let mut at = begin;
        while at < begin + FAULT_TIME {
            phases.push((at, deaf, at + PHASE));
            at = at + PHASE + PHASE;
        }
        phases
    };
    observe(
        request,
        &mut report,
        "alternate between receiving nothing for 20 s and everything for 20 s",
        phases,
    );
    report
}

/// Ten of a thousand members lose 80 % of what they send and receive.
pub(super) fn loss(request: &Request) -> Report {
    let mut report =
        Report::new("loss80", "How stable is membership while some members lose 80 % of their packets?");
    let loss = Loss { incoming: Chance::of(0.8), outgoing: Chance::of(0.8) };
    observe(request, &mut report, "lose 80 % of what they send and receive", |begin| {
        vec![(begin, loss, begin + FAULT_TIME)]
    });
    report
}

fn observe(
    request: &Request,
    report: &mut Report,
    what: &str,
    phases: impl Fn(Instant) -> Vec<(Instant, Loss, Instant)>,
) {
    let nodes = match request.size {
        Size::Quick => 100,
        Size::Usual | Size::Full => 1000,
    };
    let mut cluster = Cluster::settled(&request.seed, nodes, |_| {});
    let begin = cluster.world.now();
    let (faulty, healthy) = cluster.hosts.split_at(nodes / 100);
    for (at, loss, until) in phases(begin + BEGIN) {
        for host in faulty {
            cluster.world.plan(at, Deed::Network(Change::Lossy(*host, loss, until)));
        }
    }
    let mut beliefs = Beliefs::from(begin);
    let stage = "trouble";
    beliefs.watch((stage, &mut cluster.world), healthy, (None, BEGIN + FAULT_TIME), &mut ());
    let during_faults = beliefs.distinct.len();
    let agrees =
        beliefs.watch((stage, &mut cluster.world), &cluster.hosts, (Some(nodes), AFTERWARDS), &mut ());
    let recovered = cluster.world.now().since(begin + BEGIN + FAULT_TIME).as_secs_f64();
    report.text(format!(
        "{} nodes; {} of them {what}, from second {} to {}. The figures show the member counts of the {} \
         healthy nodes.",
        count(nodes as u64),
        faulty.len(),
        BEGIN.as_secs(),
        (BEGIN + FAULT_TIME).as_secs(),
        count(healthy.len() as u64)
    ));
    let lowest = beliefs.counts.iter().map(|(_, [low, ..])| *low).fold(f64::INFINITY, f64::min);
    report.claim(
        agrees,
        format!("All nodes see all members again {} s after the fault ends", number(recovered)),
    );
    report.table(
        Table::new("Member count on healthy nodes", ["when", "members"])
            .row(["before".to_owned(), count(nodes as u64)])
            .row(["minimum during the fault".to_owned(), number(lowest)])
            .row([
                "healthy members missing at that point".to_owned(),
                number((healthy.len() as f64 - lowest).max(0.0)),
            ])
            .row(["distinct counts during the fault".to_owned(), count(during_faults as u64)]),
    );
    report.plot(
        Plot::new("Member count per node: minimum, median, maximum", "seconds", "members")
            .band("Villein", beliefs.counts),
    );
    report.note(
        "In the paper, memberlist flaps for as long as the fault lasts: faulty members are removed, \
         refute, and return. Villein uses the same protocol and behaves the same way. Stable removal, as \
         in Rapid, requires consensus, which gossip does not provide.",
    );
}
