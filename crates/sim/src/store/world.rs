//! One world: its machines, its network and its agenda. It is determined by its seed.

use super::agent::{Agent, AgentEvent};
use super::clients::Clients;
use super::disk::Directory;
use super::faults::{Fault, PlantedBug};
use super::holder::Workload;
use super::operator::Operator;
use super::partial::Calls;
use super::replica::{Process, ReplicaEvent};
use super::rules::{Check, Oracle};
use crate::agenda::Agenda;
use crate::holders::guard::Guard;
use crate::host::Drift;
use crate::say;
use crate::seed::Seed;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use villein_core::lease::Grip;
use villein_core::rng::Rng;
use villein_core::store::{Config, Link};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

const START: Instant = Instant::from_nanos(1 << 40);

/// More events than this mean that something spins.
const EVENTS: u64 = 2_000_000;

/// Bytes of the longest datagram. A longer message takes a stream.
const DATAGRAM: usize = 1200;

/// What the command line or a test decides.
#[derive(Clone, Debug, Default)]
pub(super) struct Options {
    pub(super) without: Vec<Fault>,
    pub(super) bug: Option<PlantedBug>,
    /// Ends every world, instead of a random one.
    pub(super) partial_failure: Option<Fault>,
    /// The leases of every world, instead of random ones.
    pub(super) workload: Option<Workload>,
    pub(super) is_traced: bool,
}

#[derive(Debug, PartialEq)]
pub(super) struct Outcome {
    pub(super) broken: Option<String>,
    pub(super) hosts: usize,
    pub(super) struck: BTreeSet<Fault>,
    pub(super) checked: BTreeMap<Check, u64>,
    pub(super) time: Duration,
    pub(super) events: u64,
    /// A hash of all packets and their times.
    pub(super) digest: u64,
}

/// Events of a process name its machine and its process ID.
pub(super) enum Scheduled {
    Packet {
        from: usize,
        to: usize,
        is_lease: bool,
        bytes: Vec<u8>,
    },
    Agent(usize, u64, AgentEvent),
    Replica(usize, u64, ReplicaEvent),
    /// The guard of this machine may be due.
    Guard(usize),
    Boot(usize),
    Clients,
    Strike(Fault, usize),
}

#[derive(Clone, Default)]
pub(super) struct Files {
    pub(super) voter: Option<Vec<u8>>,
    pub(super) store: Directory,
    pub(super) bound: u64,
    pub(super) longest: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Service {
    /// It joins once there is a store.
    Planned,
    Active,
    /// It runs, although a twin has taken its name.
    Superseded,
    /// It stays off until a recovery is over.
    Fenced,
    Gone,
}

pub(super) struct Machine {
    pub(super) config: Config,
    pub(super) service: Service,
    pub(super) zone: usize,
    pub(super) is_ephemeral: bool,
    pub(super) is_drained: bool,
    pub(super) drift: Drift,
    pub(super) files: Files,
    pub(super) slow_until: Instant,
    pub(super) failing_until: Instant,
    /// No sync ends before this time.
    pub(super) hung_until: Instant,
    /// The time of every sync, if it is not random.
    pub(super) sync_time: Option<Duration>,
    pub(super) lacks_tcp_until: Instant,
    /// When the streams to it have delivered all that is under way.
    receives_until: Instant,
    /// What an agent leaves to the next one during the same boot.
    pub(super) memory: Vec<u8>,
    pub(super) grips: [Option<Grip>; 2],
    /// The guard of the floating address and its kernel, from the first agent of a boot on.
    pub(super) guard: Option<Guard>,
    /// The time for which it is on the agenda.
    pub(super) guard_due: Instant,
    pub(super) agent: Option<Agent>,
    pub(super) replica: Option<Process>,
}

/// No packet gets from one set of machines to the other. Each has one bit for a machine.
pub(super) struct Cut {
    pub(super) from: u64,
    pub(super) to: u64,
    pub(super) until: Instant,
}

pub(super) struct World {
    pub(super) options: Options,
    pub(super) now: Instant,
    /// End of the faults.
    pub(super) end: Instant,
    pub(super) rng: Rng,
    pub(super) agenda: Agenda<Scheduled>,
    pub(super) machines: Vec<Machine>,
    /// Whether only the voters change, so that no holder may have to stop.
    pub(super) is_gentle: bool,
    /// Whether the faults last long enough for sessions to expire.
    pub(super) is_long: bool,
    pub(super) clients: Clients,
    pub(super) faults: Vec<Fault>,
    pub(super) struck: BTreeSet<Fault>,
    pub(super) cuts: Vec<Cut>,
    /// Bytes per second that streams carry to each machine, if that is limited.
    pub(super) bandwidth: Option<u64>,
    pub(super) calls: Calls,
    pub(super) lease_time: Duration,
    pub(super) ends_in: Duration,
    pub(super) workload: Workload,
    pub(super) static_voters: usize,
    pub(super) operator: Operator,
    pub(super) oracle: Oracle,
    latency: Duration,
    last_id: u64,
    events: u64,
    digest: u64,
}

pub(super) fn simulate(seed: &Seed, options: &Options) -> Outcome {
    let mut world = World::new(seed, options.clone());
    if catch_unwind(AssertUnwindSafe(|| world.run())).is_err() {
        world.oracle.broken = Some("panic".to_owned());
    }
    let World { oracle, machines, struck, events, digest, now, .. } = world;
    let time = now.since(START);
    let broken = oracle.broken.map(|what| format!("after {:.3} s: {what}", time.as_secs_f64()));
    let lapse =
        oracle.lapse.map(|(at, what)| format!("after {:.3} s: {what}", at.since(START).as_secs_f64()));
    let broken = lapse.into_iter().chain(broken).reduce(|first, second| format!("{first}\n{second}"));
    Outcome { broken, hosts: machines.len(), struck, checked: oracle.checked, time, events, digest }
}

/// The port is the number of the machine.
pub(super) fn address(machine: usize) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, 1], machine as u16))
}

pub(super) fn name(machine: usize) -> Text {
    format!("h{machine}").into()
}

impl Machine {
    pub(super) fn link(&self) -> Option<&Link> {
        self.agent.as_ref().map(|agent| &agent.link)
    }

    pub(super) fn is_eligible(&self) -> bool {
        self.config.may_vote && self.agent.as_ref().is_some_and(|agent| agent.leaving_since.is_none())
    }
}

impl World {
    fn new(seed: &Seed, options: Options) -> World {
        let mut rng = seed.rng("world");
        let (is_gentle, is_long) = (rng.below(4) == 0, rng.below(6) == 0);
        let mut faults = Fault::draw(is_gentle, &mut rng);
        faults.retain(|fault| !options.without.contains(fault));
        World {
            workload: options.workload.unwrap_or_else(|| Workload::draw(&mut seed.rng("workload"))),
            options,
            now: START,
            end: START + Duration::from_secs(if is_long { 40 } else { 15 } + rng.below(20) as u64),
            agenda: Agenda::default(),
            machines: Vec::new(),
            is_gentle,
            is_long,
            clients: Clients::default(),
            faults,
            struck: BTreeSet::new(),
            cuts: Vec::new(),
            bandwidth: None,
            calls: Calls::new(),
            lease_time: Duration::from_secs([1, 2, 2, 3][rng.below(4)]),
            ends_in: Duration::from_secs([0, 0, 1, if is_gentle { 0 } else { 4 }][rng.below(4)]),
            static_voters: [0, 0, 0, 0, 1, 3, 3, 5][rng.below(8)],
            operator: Operator::default(),
            oracle: Oracle::default(),
            latency: Duration::from_micros([300, 2000, 15_000][rng.below(3)]),
            last_id: 0,
            events: 0,
            digest: 0,
            rng,
        }
    }

    fn run(&mut self) {
        let count = [1, 2, 3, 3, 4, 4, 4, 5, 5, 5, 6, 7][self.rng.below(12)].max(self.static_voters);
        let founders = [1, count, count][self.rng.below(3)].max(self.static_voters);
        for at in 0..count {
            self.add_machine(name(at));
            if at < founders {
                self.machines[at].service = Service::Active;
                self.machines[at].config.static_voters = (0..self.static_voters).map(name).collect();
                self.plan_within(300, Scheduled::Boot(at));
            }
        }
        self.trace(0, || format!("gentle: {}, {:?}, {:?}", self.is_gentle, self.workload, self.faults));
        self.trace(0, || {
            format!("T {:?}, E {:?}, {} static", self.lease_time, self.ends_in, self.static_voters)
        });
        self.plan_faults();
        self.act();
        self.advance(if self.static_voters > 0 { self.lease_time * 3 / 2 } else { Duration::ZERO });
        while self.now < self.end && self.advance(Duration::from_millis(500)) {
            self.operate();
        }
        self.settle();
        self.end_clients();
    }

    pub(super) fn add_machine(&mut self, name: Text) -> usize {
        let at = self.machines.len();
        let may_vote = at < self.static_voters.max(1) || !self.strikes(Fault::NonVoter, 4);
        let drift = [-100_000, 100_000, self.rng.below(200_000) as i32 - 100_000][self.rng.below(3)];
        let lease_time = self.lease_time;
        let machine = Machine {
            config: Config {
                name,
                may_vote,
                accepts_plaintext: false,
                token_store: None,
                static_voters: Vec::new(),
                lease_time,
            },
            service: Service::Planned,
            zone: if self.strikes(Fault::Zone, 1) { self.rng.below(3) } else { 0 },
            is_ephemeral: self.strikes(Fault::Ephemeral, 4),
            is_drained: false,
            drift: Drift(if self.strikes(Fault::Drift, 1) { drift } else { 0 }),
            files: Files::default(),
            slow_until: START,
            failing_until: START,
            hung_until: START,
            sync_time: None,
            lacks_tcp_until: START,
            receives_until: START,
            memory: Vec::new(),
            grips: [None; 2],
            guard: None,
            guard_due: Instant::NEVER,
            agent: None,
            replica: None,
        };
        self.machines.push(machine);
        at
    }

    /// Lets time pass. Returns `false` once the world is over.
    pub(super) fn advance(&mut self, time: Duration) -> bool {
        let end = self.now + time;
        while self.oracle.broken.is_none() && !self.operator.is_beyond_limits {
            let Some((at, scheduled)) = self.agenda.take(end) else {
                self.now = end;
                return true;
            };
            (self.now, self.events) = (at.max(self.now), self.events + 1);
            if self.events > EVENTS {
                self.oracle.broken = Some("events do not end".to_owned());
            }
            match scheduled {
                Scheduled::Packet { from, to, is_lease, bytes } => {
                    if let Some(agent) = &self.machines[to].agent {
                        self.on_agent_event(to, agent.pid, AgentEvent::Packet { from, is_lease, bytes });
                    }
                }
                Scheduled::Agent(at, pid, event) => self.on_agent_event(at, pid, event),
                Scheduled::Replica(at, pid, event) => self.on_replica_event(at, pid, event),
                Scheduled::Guard(at) => self.on_guard_timer(at),
                Scheduled::Boot(at) => self.boot(at),
                Scheduled::Clients => self.act(),
                Scheduled::Strike(fault, at) => self.strike(fault, at),
            }
        }
        false
    }

    pub(super) fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// A random time within so many milliseconds.
    pub(super) fn within(&mut self, millis: u64) -> Instant {
        self.now + self.rng.duration_below(Duration::from_millis(millis))
    }

    pub(super) fn plan_within(&mut self, millis: u64, scheduled: Scheduled) {
        let due = self.within(millis);
        self.agenda.plan(due, scheduled);
    }

    pub(super) fn clock(&self, at: usize) -> Instant {
        self.machines[at].drift.local(self.now)
    }

    /// The time of day, which is right on all machines.
    pub(super) fn unix_time(&self) -> Duration {
        Duration::from_secs(1_800_000_000) + self.now.since(START)
    }

    /// When a sync that begins now ends.
    pub(super) fn sync_end(&mut self, at: usize) -> Instant {
        let end = match self.machines[at].sync_time {
            Some(time) => self.now + time,
            None => self.within(if self.now < self.machines[at].slow_until { 4000 } else { 10 }),
        };
        end.max(self.machines[at].hung_until)
    }

    pub(super) fn write_fails(&mut self, at: usize) -> bool {
        self.now < self.machines[at].failing_until && self.rng.below(3) == 0
    }

    pub(super) fn reaches(&self, from: usize, to: usize) -> bool {
        !self.cuts.iter().any(|cut| self.now < cut.until && cut.from >> from & cut.to >> to & 1 == 1)
    }

    pub(super) fn transmit(&mut self, from: usize, to: usize, is_lease: bool, bytes: Vec<u8>) {
        let mix = |sum: u64, byte: &u8| sum.wrapping_mul(31).wrapping_add(u64::from(*byte));
        self.digest = bytes.iter().fold(self.digest ^ self.now.as_nanos(), mix);
        let is_stream = !is_lease && bytes.len() > DATAGRAM;
        let lacks_tcp = [from, to].iter().any(|at| self.now < self.machines[*at].lacks_tcp_until);
        if !self.reaches(from, to) || (is_stream && lacks_tcp) || self.strikes(Fault::Loss, 10) {
            return;
        }
        if self.strikes(Fault::Duplication, 20) {
            self.plan_within(5000, Scheduled::Packet { from, to, is_lease, bytes: bytes.clone() });
        }
        let mut sent = if self.strikes(Fault::Reordering, 10) { self.within(1500) } else { self.now };
        if is_stream && let Some(bandwidth) = self.bandwidth {
            let transmission = Duration::from_micros(bytes.len() as u64 * 1_000_000 / bandwidth);
            sent = sent.max(self.machines[to].receives_until) + transmission;
            self.machines[to].receives_until = sent;
        }
        let due = sent + self.latency / 2 + self.rng.duration_below(self.latency / 2);
        self.agenda.plan(due, Scheduled::Packet { from, to, is_lease, bytes });
    }

    /// The machines that meet a condition, in random order.
    pub(super) fn choose(&mut self, is_meant: impl Fn(&Machine) -> bool) -> Vec<usize> {
        let mut all: Vec<usize> =
            (0..self.machines.len()).filter(|at| is_meant(&self.machines[*at])).collect();
        self.rng.shuffle(&mut all);
        all
    }

    pub(super) fn trace(&self, at: usize, what: impl FnOnce() -> String) {
        if self.options.is_traced {
            let (time, name) = (self.now.since(START).as_secs_f64(), &self.machines[at].config.name);
            say::line(format_args!("{time:8.4} {name}@{at} {}", what()));
        }
    }
}
