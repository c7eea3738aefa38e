//! Nearly all processes of a cluster restart at once, while the remaining ones remember them as dead.

use super::beliefs::Beliefs;
use super::{Request, Size};
use crate::bounds::Bounds;
use crate::cluster::Cluster;
use crate::network::{HostId, Latency};
use crate::progress;
use crate::report::numbers::{count, percent, seconds};
use crate::report::{Plot, Report, Table};
use crate::world::{Deed, Sight, Watcher, World};
use villein_core::Node;
use villein_core::command::Command;
use villein_core::io::Action;
use villein_core::member::{Standing, State, Tags};
use villein_core::note::Note;
use villein_core::time::Duration;

/// One node in this many keeps running. With fewer, the failures would not be detected in time, because the health
/// score of a node that reaches no other gets worse.
const STAYING: usize = 10;

/// The others return when all remaining nodes count this share of them as dead. Soon after that, dead members are
/// forgotten.
const HELD_DEAD: f64 = 0.9;

/// Longest absence of the others.
const ABSENCE: Duration = Duration::from_hours(1);

/// Number of times that any node reported a member as failed.
#[derive(Default)]
struct Alarms(u64);

impl Watcher for Alarms {
    fn see(&mut self, _: &World, sight: &Sight<'_>) {
        self.0 += u64::from(matches!(sight, Sight::Action(_, Action::Note(Note::MemberFailed { .. }))));
    }
}

/// Lowest numbers that any remaining node remembers of the others.
struct Memory {
    failed: usize,
    /// Members that are dead at a higher incarnation than the one with which they return.
    outdated: usize,
}

impl Memory {
    fn of(world: &World, survivors: &[HostId]) -> Memory {
        let nodes = || survivors.iter().filter_map(|host| world.node(*host));
        let is_outdated = |standing: &Standing<'_>| standing.state == State::Dead && standing.incarnation > 1;
        let outdated = |node: &Node| node.standings().filter(is_outdated).count();
        Memory {
            failed: nodes().map(|node| node.stats().failed).min().unwrap_or_default(),
            outdated: nodes().map(outdated).min().unwrap_or_default(),
        }
    }
}

/// Kills these hosts, and waits until all remaining nodes count nearly all of them as failed. Returns the time that
/// this takes.
fn lose(cluster: &mut Cluster, others: &[HostId], survivors: &[HostId]) -> Duration {
    let begin = cluster.world.now();
    for host in others {
        cluster.world.act(Deed::Kill(*host));
    }
    let enough = (others.len() as f64 * HELD_DEAD) as usize;
    progress::run_while("absence", &mut cluster.world, ABSENCE, &mut (), |world, ()| {
        survivors.iter().filter_map(|host| world.node(*host)).any(|node| node.stats().failed < enough)
    });
    cluster.world.now().since(begin)
}

pub(super) fn run(request: &Request) -> Report {
    let nodes = match request.size {
        Size::Quick => 60,
        Size::Usual => 500,
        // The size is limited because each node has news of all others to gossip, so that memory grows with the square
        // of their number.
        Size::Full => 4500,
    };
    let mut cluster = Cluster::strangers(World::new(&request.seed, Latency::LAN), nodes, |_| 0, |_| {});
    raise_incarnations(&mut cluster);
    cluster.meet();
    let (survivors, others): (Vec<HostId>, Vec<HostId>) =
        cluster.hosts.iter().partition(|host| host.index() < nodes / STAYING);
    let absence = lose(&mut cluster, &others, &survivors);
    let memory = Memory::of(&cluster.world, &survivors);
    let begin = cluster.world.now();
    for (number, host) in others.iter().enumerate() {
        let (at, friend) = (begin + Duration::from_millis(number as u64 % 1000), number % survivors.len());
        cluster.world.plan(at, Deed::Start(*host));
        cluster.world.join(at, *host, &survivors[friend..=friend]);
    }
    let (mut beliefs, mut alarms) = (Beliefs::from(begin), Alarms::default());
    let limit = (Some(nodes), Duration::from_mins(10));
    let agrees = beliefs.watch(("returning", &mut cluster.world), &cluster.hosts, limit, &mut alarms);
    let taken = cluster.world.now().since(begin).as_secs_f64();
    let longest = Bounds::of(&cluster.world).agreement().as_secs_f64();
    let mut report = Report::new(
        "mass-restart",
        "How long does a cluster take to converge when nearly all nodes restart at once?",
    );
    report.text(format!(
        "Of {} nodes, {} are killed. They restart once the survivors have marked {} of them as dead. Each \
         restarts with incarnation 1, while its failure is recorded at a higher one, and joins a \
         survivor.",
        count(nodes as u64),
        count(others.len() as u64),
        percent(HELD_DEAD),
    ));
    report.claim(agrees && taken < longest, format!("All nodes see all members after {}", seconds(taken)));
    report.claim(
        memory.outdated * 2 > others.len(),
        "Every survivor has most other nodes recorded as dead at a higher incarnation",
    );
    report.table(
        Table::new("A mass restart", ["metric", "value"])
            .row(["downtime".to_owned(), seconds(absence.as_secs_f64())])
            .row(["marked as dead by each survivor, minimum".to_owned(), count(memory.failed as u64)])
            .row(["of those, at a higher incarnation, minimum".to_owned(), count(memory.outdated as u64)])
            .row(["time to convergence".to_owned(), seconds(taken)])
            .row(["members marked as failed by any node during recovery".to_owned(), count(alarms.0)]),
    );
    report.plot(
        Plot::new("Member count per node: minimum, median, maximum", "seconds", "members")
            .band("Villein", beliefs.counts),
    );
    report
}

/// Gives the nodes different incarnations, as nodes that have run for a long time have. This happens before they meet,
/// so that the changes need no gossip.
fn raise_incarnations(cluster: &mut Cluster) {
    for round in 0..3 {
        for host in cluster.hosts.iter().filter(|host| host.index() % 3 >= round) {
            let tags = Tags::from([("round".into(), round.to_string().into())]);
            cluster.world.tell(cluster.world.now(), *host, Command::SetTags(tags));
        }
        cluster.world.run(cluster.world.now(), &mut ());
    }
}
