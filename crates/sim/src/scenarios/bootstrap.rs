//! A new cluster in which all nodes join one seed at once.

use super::beliefs::Beliefs;
use super::{Request, Size};
use crate::network::{HostId, Latency};
use crate::report::numbers::{count, seconds};
use crate::report::{Plot, Report, Table};
use crate::seed::Seed;
use crate::world::{Deed, Sight, Watcher, World};
use villein_core::command::Reply;
use villein_core::io::Action;
use villein_core::time::Duration;

/// Time within which all processes start.
const STARTS: Duration = Duration::from_secs(1);

/// Time after which an agent repeats a failed join (`-retry-interval`).
const RETRY: Duration = Duration::from_secs(30);

/// Hosts whose join failed.
#[derive(Default)]
struct Refused(Vec<HostId>);

impl Watcher for Refused {
    fn see(&mut self, _: &World, sight: &Sight<'_>) {
        if let Sight::Action(host, Action::Reply { reply: Reply::Joined { contacted: 0, .. }, .. }) = sight {
            self.0.push(*host);
        }
    }
}

pub(super) fn run(request: &Request) -> Report {
    let nodes = match request.size {
        Size::Quick => 100,
        Size::Usual => 1000,
        Size::Full => 2000,
    };
    let (beliefs, retries, agrees) = join_at_once(&request.seed, nodes);
    let taken = beliefs.counts.last().map_or(f64::NAN, |(after, _)| *after);
    let mut report = Report::new(
        "bootstrap",
        "How long does a cluster take to converge when all nodes join one seed at once?",
    );
    report.text(format!(
        "{} processes start within {} and join the first one; a failed join is retried after {}. Each \
         node's member count is sampled every second.",
        count(nodes as u64),
        seconds(STARTS.as_secs_f64()),
        seconds(RETRY.as_secs_f64()),
    ));
    report.claim(agrees && taken < 95.0, format!("All nodes see all members after {}", seconds(taken)));
    report.table(
        Table::new("Cluster bootstrap", ["metric", "Villein", "memberlist, in the Rapid paper"])
            .row(["nodes".to_owned(), count(nodes as u64), count(2000)])
            .row(["time to convergence".to_owned(), seconds(taken), seconds(95.0)])
            .row([
                "distinct member counts observed".to_owned(),
                count(beliefs.distinct.len() as u64),
                count(1858),
            ])
            .row(["join retries".to_owned(), count(retries as u64), "–".to_owned()]),
    );
    report.plot(
        Plot::new("Member count per node: minimum, median, maximum", "seconds", "members")
            .band("Villein", beliefs.counts),
    );
    report.note(
        "The paper measured real processes, about twenty per machine. Computation takes no time in the \
         simulator, so this compares the protocol's propagation time, not the speed of the \
         implementation.",
    );
    report
}

fn join_at_once(seed: &Seed, nodes: usize) -> (Beliefs, usize, bool) {
    let mut world = World::new(seed, Latency::LAN);
    let mut rng = seed.rng("starts");
    let hosts: Vec<HostId> =
        (0..nodes).map(|number| world.add_host(0, &format!("n{number}"), |_| {})).collect();
    let begin = world.now();
    for host in &hosts {
        let at = if *host == hosts[0] { begin } else { begin + rng.duration_below(STARTS) };
        world.plan(at, Deed::Start(*host));
        if *host != hosts[0] {
            world.join(at, *host, &hosts[..1]);
        }
    }
    let mut beliefs = Beliefs::from(begin);
    let (mut refused, mut retries, mut agrees) = (Refused::default(), 0, false);
    while !agrees && world.now().since(begin) < Duration::from_mins(20) {
        let step = (Some(nodes), Duration::from_secs(1));
        agrees = beliefs.watch(("joining", &mut world), &hosts, step, &mut refused);
        for host in refused.0.drain(..) {
            retries += 1;
            world.join(world.now() + RETRY, host, &hosts[..1]);
        }
    }
    (beliefs, retries, agrees)
}
