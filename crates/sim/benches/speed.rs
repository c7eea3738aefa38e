//! Speed of the simulator and memory for each member, compared with the `foca` crate on the same network.
//!
//! `cargo bench -p villein-sim [-- NODES]`

use foca::{Foca, NoCustomBroadcast, Notification, PostcardCodec, Runtime, Timer};
use nix::time::{ClockId, clock_gettime};
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng as _;
use serde::{Deserialize, Serialize};
use std::num::NonZeroU32;
use villein_core::command::Command;
use villein_core::time::{Duration, Instant};
use villein_sim::agenda::Agenda;
use villein_sim::cluster::Cluster;
use villein_sim::network::{HostId, Latency, Network};
use villein_sim::pages;
use villein_sim::report::numbers::{count, number};
use villein_sim::seed::Seed;
use villein_sim::world::World;

/// Virtual time that is measured.
const SPAN: Duration = Duration::from_secs(60);

/// Size from which a cluster is measured only once, without compression and without `foca`, because that takes long
/// enough.
const LARGE: usize = 2000;

fn main() {
    pages::enlarge();
    let argument = std::env::args().skip(1).find_map(|word| word.parse().ok());
    let nodes: usize = argument.unwrap_or(1000);
    println!("{} nodes that know each other, on one core\n", count(nodes as u64));
    println!("{:<38} {:>12} {:>12} {:>12} {:>14}", "", "× real time", "inputs/s", "µs/input", "bytes/member");
    let idle = villein(nodes, false);
    if nodes <= LARGE {
        villein(nodes, true);
        println!(
            "\nvillein / foca: {} of the time for a second of an idle cluster",
            number(idle / foca(nodes))
        );
    }
}

/// Measures a cluster that is idle, then one with more and more events, and then one with an event each second. Returns
/// the seconds that the idle part took.
fn villein(nodes: usize, compression: bool) -> f64 {
    let before = resident();
    let mut world =
        Cluster::settled(&Seed::new("speed"), nodes, |config| config.compression = compression).world;
    let bytes = (resident() - before) / (nodes * nodes) as f64;
    // In the first minutes nodes learn the distances to the others, and need more and more memory for that.
    if nodes <= LARGE {
        world.run_for(Duration::from_mins(5), &mut ());
    }
    let how = if compression { "with compression" } else { "no compression" };
    let run = |world: &mut World| {
        let inputs = world.inputs();
        world.run_for(SPAN, &mut ());
        world.inputs() - inputs
    };
    let idle = row(&format!("villein, {how}, idle"), bytes, || run(&mut world));
    // Their rate rises evenly from zero to one per second, so that their number grows with the square of the time.
    let seconds = SPAN.as_secs();
    fire(
        &mut world,
        (0..seconds / 2).map(|event| SPAN.mul_f64((2.0 * event as f64 / seconds as f64).sqrt())),
    );
    row(&format!("villein, {how}, idle to busy"), bytes, || run(&mut world));
    fire(&mut world, (0..seconds).map(Duration::from_secs));
    row(&format!("villein, {how}, busy"), bytes, || run(&mut world));
    idle
}

/// Plans an event after each of these times, each at a different node.
fn fire(world: &mut World, after: impl Iterator<Item = Duration>) {
    for (number, after) in after.enumerate() {
        let host = world.hosts().nth(number * 31 % world.hosts().len()).expect("there are so many").0;
        let command =
            Command::UserEvent { name: format!("event-{number}").into(), payload: None, coalesce: false };
        world.tell(world.now() + after, host, command);
    }
}

/// Measures an idle cluster of `foca`. Returns the seconds that it took.
fn foca(nodes: usize) -> f64 {
    let before = resident();
    let mut others = Others::settled(nodes);
    let bytes = (resident() - before) / (nodes * nodes) as f64;
    row("foca, idle", bytes, || others.run_for(SPAN))
}

/// Measures a run and prints the result. Returns the seconds that it took.
fn row(name: &str, bytes: f64, run: impl FnOnce() -> u64) -> f64 {
    let begin = computed();
    let inputs = run() as f64;
    let seconds = computed() - begin;
    let [factor, rate, each] = [SPAN.as_secs_f64() / seconds, inputs / seconds, seconds / inputs * 1e6];
    println!("{name:<38} {:>12} {:>12} {each:>12.2} {bytes:>14.0}", number(factor), count(rate as u64));
    seconds
}

/// Processor time of this process in seconds. It does not depend on what else the machine does.
fn computed() -> f64 {
    let time = clock_gettime(ClockId::CLOCK_PROCESS_CPUTIME_ID).expect("Linux has this clock");
    time.tv_sec() as f64 + time.tv_nsec() as f64 / 1e9
}

/// Bytes of memory that this process uses.
fn resident() -> f64 {
    let pages = std::fs::read_to_string("/proc/self/statm").expect("Linux tells what a process uses");
    pages
        .split(' ')
        .nth(1)
        .and_then(|pages| pages.parse::<f64>().ok())
        .expect("the second number is that of pages")
        * 4096.0
}

/// Identity of a `foca` node: its number, and the count of its starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Other(u32, u16);

impl foca::Identity for Other {
    type Addr = u32;

    fn renew(&self) -> Option<Other> {
        Some(Other(self.0, self.1 + 1))
    }

    fn addr(&self) -> u32 {
        self.0
    }

    fn win_addr_conflict(&self, adversary: &Other) -> bool {
        self.1 > adversary.1
    }
}

enum Scheduled {
    Packet(u32, Vec<u8>),
    Timer(u32, Timer<Other>),
}

/// Runtime of a `foca` node, which carries out its requests.
struct Outside<'a> {
    now: Instant,
    from: u32,
    agenda: &'a mut Agenda<Scheduled>,
    network: &'a mut Network,
    hosts: &'a [HostId],
}

impl Runtime<Other> for Outside<'_> {
    fn notify(&mut self, _: Notification<'_, Other>) {}

    fn send_to(&mut self, to: Other, data: &[u8]) {
        let [from, host] = [self.from, to.0].map(|number| self.hosts[number as usize]);
        for arrival in self.network.send(self.now, from, host, data.len()).arrivals.into_iter().flatten() {
            self.agenda.plan(arrival, Scheduled::Packet(to.0, data.to_vec()));
        }
    }

    fn submit_after(&mut self, event: Timer<Other>, after: Duration) {
        self.agenda.plan(self.now + after, Scheduled::Timer(self.from, event));
    }
}

/// Cluster of `foca` nodes on the same network.
struct Others {
    now: Instant,
    nodes: Vec<Foca<Other, PostcardCodec, ChaCha8Rng, NoCustomBroadcast>>,
    agenda: Agenda<Scheduled>,
    network: Network,
    hosts: Vec<HostId>,
}

impl Others {
    fn settled(count: usize) -> Others {
        let mut network = Network::new(&Seed::new("speed"), Latency::LAN);
        let hosts = (0..count).map(|_| network.add(0)).collect();
        let size = NonZeroU32::new(count as u32).expect("a cluster has nodes");
        let node = |number: u32| {
            let rng = ChaCha8Rng::seed_from_u64(u64::from(number));
            Foca::new(Other(number, 0), foca::Config::new_lan(size), rng, PostcardCodec)
        };
        let nodes = (0..count as u32).map(node).collect();
        let mut others = Others { now: Instant::ORIGIN, nodes, agenda: Agenda::default(), network, hosts };
        for number in 1..count as u32 {
            others.run_for(Duration::from_millis(1));
            others.with(number, |node, outside| node.announce(Other(number / 8, 0), outside));
        }
        // `foca` keeps asking for members, so its backlog never becomes empty, and there is no use in waiting for that.
        while others.nodes.iter().any(|node| node.num_members() + 1 < count) {
            others.run_for(Duration::from_secs(1));
        }
        others.run_for(Duration::from_mins(2));
        others
    }

    fn with<T>(
        &mut self,
        number: u32,
        act: impl FnOnce(
            &mut Foca<Other, PostcardCodec, ChaCha8Rng, NoCustomBroadcast>,
            Outside<'_>,
        ) -> Result<T, foca::Error>,
    ) {
        let Others { now, nodes, agenda, network, hosts } = self;
        let outside = Outside { now: *now, from: number, agenda, network, hosts };
        // `foca` returns an error for packets that are out of date.
        drop(act(&mut nodes[number as usize], outside));
    }

    /// Runs the cluster, and returns the number of inputs that were handled.
    fn run_for(&mut self, span: Duration) -> u64 {
        let end = self.now + span;
        let mut inputs = 0;
        while let Some((at, scheduled)) = self.agenda.take(end) {
            self.now = at;
            inputs += 1;
            match scheduled {
                Scheduled::Packet(to, data) => {
                    self.with(to, |node, outside| node.handle_data(&data, outside));
                }
                Scheduled::Timer(of, timer) => {
                    self.with(of, |node, outside| node.handle_timer(timer, outside));
                }
            }
        }
        self.now = end;
        inputs
    }
}
