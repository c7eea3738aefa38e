//! The trial of one world. A cluster forms, faults strike, everything is repaired, and the cluster must be at peace
//! within a time that follows from its configuration.
//!
//! For thousands of nodes that time is more than an hour, so a large world goes on as soon as it is at peace.

use std::collections::BTreeSet;

use super::coverage::Coverage;
use super::faults::{Fault, Faults};
use super::options::Options;
use crate::bounds::Bounds;
use crate::checkers::{self, Court, Violation};
use crate::digest::Digest;
use crate::network::{Change, HostId, Weather};
use crate::seed::Seed;
use crate::world::{Deed, Return, Watcher, World};
use villein_core::command::{Command, KeyRequest, Outage, QueryParams};
use villein_core::member::Tags;
use villein_core::rng::Rng;
use villein_core::snapshot::Restored;
use villein_core::text::Secret;
use villein_core::time::{Duration, Instant};

/// Time in which a cluster forms before the first fault.
const FORMING: Duration = Duration::from_secs(15);

/// Time for which a large world must seem to be at peace before its rules are asked: two windows of the rule for quiet clusters.
const SEEMING_PEACE: Duration = Duration::from_secs(41);

/// Factor for the losses of a large world. With half of all packets lost, its nodes would suspect each other for hours.
const LARGE_SEVERITY: f64 = 0.04;

/// Result of a world.
#[derive(Debug)]
pub(super) struct Outcome {
    pub(super) violation: Option<Violation>,
    pub(super) coverage: Coverage,
    pub(super) virtual_time: Duration,
    pub(super) inputs: u64,
}

/// Change at the end of a phase.
type Step = fn(&mut Trial);

struct Trial {
    options: Options,
    world: World,
    hosts: Vec<HostId>,
    impostors: Vec<HostId>,
    crowd: Vec<HostId>,
    rng: Rng,
    events: u32,
    /// Whether some nodes may have the new key and others not.
    is_rekeyed: bool,
}

/// Runs the world of a seed, without the given faults.
pub(super) fn live(
    seed: &Seed,
    options: Options,
    without: &BTreeSet<Fault>,
    watch: &mut impl Watcher,
) -> Outcome {
    let mut court = Court::new(checkers::all());
    let (mut trial, struck, heal) = Trial::begin(seed, options, without, &mut court);
    let mut coverage = Coverage::default();
    coverage.plan(struck);
    let peace = Bounds::of(&trial.world).agreement();
    // Phases: the length, whether the cluster must be at peace at the end, and the change that follows.
    let parts: [(Duration, bool, Step); 6] = [
        (heal, false, Trial::mend),
        (peace, true, Trial::upkeep),
        (UPKEEP, false, Trial::lose_one),
        (peace, true, Trial::restart_some),
        (UPKEEP, false, Trial::start_lost),
        (if trial.options.is_large() { LONE_START } else { Duration::ZERO }, false, |_| {}),
    ];
    for (length, is_peace, next) in parts {
        trial.run_phase(length, is_peace, &mut court, &mut (&mut coverage, &mut *watch));
        if court.violation().is_some() {
            break;
        }
        next(&mut trial);
    }
    coverage.count_rules(&court);
    coverage.strike(trial.world.network().strikes());
    Outcome {
        violation: court.violation().cloned(),
        coverage,
        virtual_time: trial.world.now().since(Instant::ORIGIN),
        inputs: trial.world.inputs(),
    }
}

/// Digest of everything that the nodes of a seed do during the faults.
pub(super) fn digest(seed: &Seed) -> Digest {
    let (mut trial, _, heal) =
        Trial::begin(seed, Options::draw(seed, None), &BTreeSet::new(), &mut Court::default());
    let mut digest = Digest::default();
    trial.world.run_for(heal, &mut digest);
    digest
}

/// Length of the phase in which a healthy cluster is used.
const UPKEEP: Duration = Duration::from_secs(60);

/// Time for which nothing else happens after the lost process of a large world has started again. The rule for starts needs that.
const LONE_START: Duration = Duration::from_secs(15);

impl Trial {
    fn new(seed: &Seed, options: Options) -> Trial {
        let mut world = World::on(seed, options.network(seed));
        let mut rng = seed.rng("hosts");
        let mut add = |name: usize| {
            let zone = rng.below(options.latencies.len());
            world.add_host(zone, &format!("node-{name}"), |config| options.configure(config, &mut rng))
        };
        let hosts: Vec<HostId> = (0..options.nodes).map(&mut add).collect();
        // There are fewer impostors than nodes, so that another node can decide the vote on a name: with equal sides
        // both would win.
        let impostors: Vec<HostId> = (0..(options.nodes - 1).min(2)).map(&mut add).collect();
        let crowd = (options.nodes..options.size()).map(&mut add).collect();
        Trial {
            options,
            world,
            hosts,
            impostors,
            crowd,
            rng: seed.rng("operators"),
            events: 0,
            is_rekeyed: false,
        }
    }

    /// Creates a world and plans its faults. Returns their kinds, and the time until they end.
    fn begin(
        seed: &Seed,
        options: Options,
        without: &BTreeSet<Fault>,
        court: &mut Court,
    ) -> (Trial, BTreeSet<Fault>, Duration) {
        let mut trial = Trial::new(seed, options);
        if trial.options.is_large() {
            trial.start_crowd(court);
        }
        let (from, length) = (trial.world.now() + FORMING, FORMING + trial.options.fault_time);
        let until = trial.world.now() + length;
        let faults = Faults {
            seed,
            without,
            hosts: &trial.hosts,
            impostors: &trial.impostors,
            keys: &trial.options.keys,
            severity: if trial.options.is_large() { LARGE_SEVERITY } else { 1.0 },
            from,
            until,
        };
        let struck = faults.plan(&mut trial.world);
        trial.is_rekeyed = struck.contains(&Fault::Rekey);
        trial.form();
        trial.plan_commands(from, until);
        (trial, struck, length)
    }

    fn start_crowd(&mut self, court: &mut Court) {
        for host in &self.crowd {
            self.world.act(Deed::Start(*host));
        }
        self.world.run(self.world.now(), court);
        self.world.acquaint();
        court.on_acquainted(&self.world);
    }

    /// Runs the world for this time, or until a rule is broken. With `is_peace`, the rules about the final state must hold then.
    fn run_phase(&mut self, length: Duration, is_peace: bool, court: &mut Court, watch: &mut impl Watcher) {
        let begin = self.world.now();
        // The rule for the detection of failures is applied only after this time.
        let shortest = Bounds::of(&self.world).detection() + Duration::from_secs(1);
        let mut troubled = begin;

        // The steps are short, so that a broken rule ends the world soon.
        while self.world.now() < begin + length && court.violation().is_none() {
            let now = (self.world.now() + Duration::from_secs(1)).min(begin + length);
            self.world.run(now, &mut (&mut *court, &mut *watch));
            let is_failure_awaited = self.crowd.last().is_some_and(|lost| self.world.node(*lost).is_none());
            if !(is_peace && self.options.is_large() && self.seems_at_peace()) {
                troubled = now;
            } else if now.since(troubled) >= SEEMING_PEACE
                && !(is_failure_awaited && now.since(begin) < shortest)
            {
                if court.conclude_early(&self.world) {
                    return;
                }
                troubled = now;
            }
        }
        if is_peace && court.violation().is_none() {
            court.conclude(&self.world);
        }
    }

    /// Whether all nodes know the same live members, and have nothing to tell. It is much cheaper than the rules.
    fn seems_at_peace(&self) -> bool {
        let nodes = || self.world.hosts().filter_map(|(_, host)| host.node());
        let first = nodes().next().map(villein_core::Node::live_fingerprint);
        nodes().all(|node| {
            let stats = node.stats();
            Some(node.live_fingerprint()) == first
                && stats.intent_queue + stats.event_queue + stats.query_queue == 0
        })
    }

    /// Starts all hosts within a second. Each joins the crowd, or else one that started earlier.
    fn form(&mut self) {
        for (number, host) in self.hosts.iter().enumerate() {
            let at = self.world.now() + self.rng.duration_below(Duration::from_secs(1));
            self.world.plan(at, Deed::Start(*host));
            if let Some(member) = self.crowd.get(number) {
                self.world.join(at + Duration::from_secs(1), *host, &[*member]);
            } else if number > 0 {
                let friend = self.hosts[self.rng.below(number)];
                self.world.join(at + Duration::from_secs(1), *host, &[friend]);
            }
        }
    }

    /// Plans the commands of operators and applications, which go on during the faults.
    fn plan_commands(&mut self, from: Instant, until: Instant) {
        let mut at = from;
        while at < until {
            at = at + self.rng.duration_below(Duration::from_secs(4));
            self.send_user_message(at);
        }
    }

    fn send_user_message(&mut self, at: Instant) {
        let [host, other] = [(); 2].map(|()| self.hosts[self.rng.below(self.hosts.len())]);
        let name = self.world.host(other).name().clone();
        let command = match self.rng.below(8) {
            0 => Command::SetTags(Tags::from([("version".into(), self.rng.below(9).to_string().into())])),
            1 => Command::ForceLeave { name, prune: self.rng.below(2) == 0 },
            2 => Command::Keys(KeyRequest::List),
            3 | 4 => Command::Query(QueryParams {
                name: "who".into(),
                nodes: if self.rng.below(2) == 0 { vec![name] } else { Vec::new() },
                ack: self.rng.below(2) == 0,
                relay_factor: self.rng.below(3) as u8,
                ..QueryParams::default()
            }),
            _ => self.event(),
        };
        self.world.tell(at, host, command);
    }

    /// A user event with a unique name.
    fn event(&mut self) -> Command {
        self.events += 1;
        // One event in ten may be too long for any packet.
        let longest = if self.rng.below(10) == 0 { 20_000 } else { 300 };
        Command::UserEvent {
            name: format!("event-{}", self.events).into(),
            payload: Some(vec![b'.'; self.rng.below(longest)].into()),
            coalesce: false,
        }
    }

    /// Repairs everything: starts or resumes all processes, and ends all faults.
    fn mend(&mut self) {
        let now = self.world.now();
        self.world.act(Deed::Network(Change::Weather(Weather::CALM)));
        for host in self.hosts.clone() {
            self.world.act(Deed::Resume(host));
            self.world.act(Deed::FillDisk(host, false));
            let is_alone = self.world.node(host).is_none_or(|node| !node.others_live());
            let is_lost = 2 * self.known(host) <= self.options.size();
            self.world.act(Deed::Start(host));
            // A node that knows no live member, or at most half of the hosts, is told by its operator where to join.
            // Any two others know a host in common, so they must find together by themselves.
            if is_alone || is_lost {
                let friends: Vec<HostId> = self
                    .crowd
                    .iter()
                    .chain(&self.hosts)
                    .copied()
                    .filter(|friend| *friend != host)
                    .take(3)
                    .collect();
                self.world.join(now + Duration::from_secs(1), host, &friends);
            }
        }
        self.complete_keys();
        // Impostors may have met only each other. They must meet the others, so that one of two nodes with the same
        // name gives way.
        for host in self.impostors.clone() {
            self.world.act(Deed::Resume(host));
            if self.world.node(host).is_some() {
                self.world.join(now + Duration::from_secs(1), host, &self.hosts);
            }
        }
    }

    /// Installs the new key on each node by a command of its own, because no command reaches all nodes while some
    /// cannot read each other.
    fn complete_keys(&mut self) {
        let Some(new) = self.options.keys.get(1).filter(|_| self.is_rekeyed) else { return };
        let request = KeyRequest::Install(Secret::from(new.as_bytes().to_vec()));
        for host in self.hosts.iter().chain(&self.impostors) {
            self.world.tell(self.world.now(), *host, Command::Keys(request.clone()));
        }
    }

    /// Number of nodes that a host is connected to or looks for, according to its snapshot.
    fn known(&self, host: HostId) -> usize {
        let kept = Restored::parse(self.world.host(host).disk().bytes(), false);
        kept.alive.len() + kept.failed.len()
    }

    /// Plans commands for the healthy cluster, and a replacement of its keys.
    fn upkeep(&mut self) {
        let now = self.world.now();
        for second in 0..20 {
            self.send_user_message(now + Duration::from_secs(second));
        }
        if let [old, new] = &self.options.keys[..] {
            let secret = |key: &villein_core::crypto::Key| Secret::from(key.as_bytes().to_vec());
            let steps = [
                KeyRequest::Install(secret(new)),
                KeyRequest::Use(secret(new)),
                KeyRequest::Remove(secret(old)),
            ];
            // Gossip misses some nodes, most often with few retransmissions. A careful operator repeats each step until
            // all nodes have done it.
            for (number, request) in steps.iter().flat_map(|request| [request; 10]).enumerate() {
                let host = self.hosts[self.rng.below(self.hosts.len())];
                let at = now + Duration::from_secs(2 * number as u64);
                self.world.tell(at, host, Command::Keys(request.clone()));
            }
        }
    }

    /// Kills one process of a quiet cluster for good.
    fn lose_one(&mut self) {
        let drawn = self.hosts[self.rng.below(self.hosts.len())];
        // A large world must test the detection by itself, and the drawn process may have ended already.
        self.world.act(Deed::Kill(self.crowd.last().copied().unwrap_or(drawn)));
    }

    /// Starts the lost process of a large world again.
    fn start_lost(&mut self) {
        if let Some(lost) = self.crowd.last() {
            self.world.act(Deed::Start(*lost));
        }
    }

    /// Restarts some or all processes of a quiet cluster: at the same moment, or within some seconds.
    fn restart_some(&mut self) {
        let one_of = [1, 2, self.hosts.len()][self.rng.below(3)];
        let within = Duration::from_millis([1, 1000, 20_000][self.rng.below(3)]);
        for host in self.hosts.clone() {
            let longest = Duration::from_millis(100 << self.rng.below(7));
            let pause = self.rng.duration_below(longest);
            let course = Return { outage: Outage::Restart, leaves: self.rng.below(2) == 0, pause };
            let at = self.world.now() + self.rng.duration_below(within);
            if self.rng.below(one_of) == 0 {
                self.world.plan(at, Deed::Return(host, course));
            }
        }
    }
}
