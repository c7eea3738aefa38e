//! One cluster at one moment. It draws no random numbers, so a copy can go on with another fault.

use super::agent::{Agent, AgentInput};
use super::log::Log;
use super::network::Network;
use super::rules::Oracle;
use super::setups::{LEASE_TIME, NAMES, Setup, Voters};
use crate::holders::Claim;
use crate::holders::guard::{self, Duty, Guard, Request};
use crate::host::Drift;
use crate::say;
use std::sync::Arc;
use villein_core::store::{Phase, ReplicaId, VoterList};
use villein_core::time::{Duration, Instant};

const START: Instant = Instant::from_nanos(1 << 40);

/// More steps than this at one moment mean that something spins.
const STEPS: usize = 10_000;

/// All that outlasts a loss of power.
#[derive(Clone, Default)]
pub(super) struct Disk {
    pub(super) bound: u64,
    pub(super) longest: Duration,
    pub(super) replica: Option<ReplicaId>,
    pub(super) list: Option<Arc<VoterList>>,
}

/// All that does not.
#[derive(Clone)]
pub(super) struct Boot {
    pub(super) id: u64,
    /// `None` while a host with managed voters has no list.
    pub(super) agent: Option<Agent>,
    /// Set while the agent is frozen.
    pub(super) frozen_since: Option<Instant>,
    /// What waits for the agent meanwhile.
    pub(super) backlog: Vec<AgentInput>,
    /// The grants that the last agent has handed over.
    pub(super) memory: Vec<u8>,
    pub(super) guard: Guard,
}

impl Boot {
    pub(super) fn new(id: u64, duty: &Arc<Duty>, drift: Drift) -> Boot {
        Boot {
            id,
            agent: None,
            frozen_since: None,
            backlog: Vec::new(),
            memory: Vec::new(),
            guard: Guard::new(duty.clone(), drift),
        }
    }
}

/// A machine. It has no other state, so a fault that replaces it, or its boot, cannot keep a field by mistake.
#[derive(Clone)]
pub(super) struct Host {
    pub(super) disk: Disk,
    pub(super) boot: Boot,
}

impl Host {
    pub(super) fn new(boot_id: u64, duty: &Arc<Duty>, drift: Drift) -> Host {
        Host { disk: Disk::default(), boot: Boot::new(boot_id, duty, drift) }
    }
}

#[derive(Clone)]
pub(super) struct World {
    pub(super) setup: &'static Setup,
    pub(super) duty: Arc<Duty>,
    pub(super) now: Instant,
    /// The first instant at which a fault can strike.
    pub(super) origin: Instant,
    pub(super) hosts: Vec<Host>,
    pub(super) network: Network,
    /// `None` unless the voters are managed.
    pub(super) log: Option<Log>,
    pub(super) oracle: Oracle,
    pub(super) is_traced: bool,
    last_id: u64,
}

impl World {
    /// A cluster at its first instant: `a` holds the duty, and all other hosts hold a further slot or wait.
    pub(super) fn new(setup: &'static Setup) -> World {
        let duty = Arc::new(Duty::new(setup.work, LEASE_TIME, setup.ends_in, setup.has_quorum()));
        let mut world = World {
            setup,
            now: START,
            origin: START,
            hosts: setup.clocks.iter().map(|drift| Host::new(0, &duty, *drift)).collect(),
            network: Network::default(),
            log: None,
            oracle: Oracle::default(),
            is_traced: false,
            last_id: 0,
            duty,
        };
        match setup.voters {
            Voters::Managed => world.found_store(&setup.hosts().collect::<Vec<_>>()),
            Voters::Changing { from, .. } => world.found_store(from),
            Voters::Static | Voters::None => {}
        }

        // The hosts start in the order of their names, and so they are queued.
        for at in setup.hosts() {
            world.replace_agent(at);
            world.run_until(world.now + LEASE_TIME / 2);
        }
        world.run_until(world.now + setup.failover_time());
        if let Voters::Changing { to, .. } = setup.voters {
            world.pin(to);
            world.run_until_before_joint_list();
        }

        assert!(world.claim(0).is_some() || world.oracle.violation().is_some(), "a holds the duty first");
        world.origin = world.now;
        world
    }

    /// Most of a change is the new voters' abstention, in which nothing happens to a lease.
    fn run_until_before_joint_list(&mut self) {
        let step = LEASE_TIME / 30;
        let mut ahead = self.clone();
        ahead.run_until(self.now + step * 2);
        while ahead.newest_list().is_some_and(|list| list.phase != Phase::Joint)
            && ahead.oracle.broken.is_none()
        {
            assert!(self.now < START + Duration::from_mins(1), "the change begins without faults");
            self.run_until(self.now + step);
            ahead.run_until(ahead.now + step);
        }
    }

    /// Lets time pass. Nothing more happens once a rule has broken.
    pub(super) fn run_until(&mut self, end: Instant) {
        self.settle();
        while self.now < end && self.oracle.broken.is_none() {
            self.now = self.deadline().min(end);
            self.settle();
        }
        self.now = self.now.max(end);
    }

    fn deadline(&self) -> Instant {
        let mut deadline = self.network.deadline().min(self.log_deadline());
        for at in self.setup.hosts() {
            deadline = deadline.min(self.agent_deadline(at)).min(self.hosts[at].boot.guard.deadline());
        }
        deadline
    }

    /// Does all that is due now, and applies the rules to the result.
    pub(super) fn settle(&mut self) {
        if (0..STEPS).all(|_| self.step()) {
            self.oracle.broken.get_or_insert_with(|| "events do not end".to_owned());
        }
        self.check();
    }

    /// Does one thing that is due. Returns `false` if there is none.
    fn step(&mut self) -> bool {
        if let Some(packet) = self.network.receive(self.now) {
            self.give_agent(packet.to, AgentInput::Packet(packet));
            return true;
        }
        for at in self.setup.hosts() {
            if self.hosts[at].boot.guard.deadline() <= self.now {
                for request in self.hosts[at].boot.guard.run(self.now) {
                    self.on_request(at, request);
                }
                return true;
            }
            if self.agent_deadline(at) <= self.now {
                self.give_agent(at, AgentInput::Tick);
                return true;
            }
        }
        let is_log_due = self.log_deadline() <= self.now;
        if is_log_due {
            self.tick_log();
        }
        is_log_due
    }

    pub(super) fn on_request(&mut self, at: usize, request: Request) {
        self.trace(|| match &request {
            Request::Farewell(_) => format!("the guard on {} sends its own release", NAMES[at]),
            request => format!("the guard on {}: {request:?}", NAMES[at]),
        });
        match request {
            Request::Farewell(partings) => {
                for parting in partings {
                    self.send(at, &parting.to, parting.packet);
                }
            }
            request => self.give_agent(at, AgentInput::Guard(request)),
        }
    }

    /// The lease that a host relies on now.
    pub(super) fn claim(&self, at: usize) -> Option<Claim<'static>> {
        let lease = self.hosts[at].boot.guard.lease()?;
        let (name, holder) = (guard::NAME.as_bytes(), NAMES[at].as_bytes());
        let claim = Claim { name, holder, token: lease.token, until: lease.until };
        claim.is_live(self.now).then_some(claim)
    }

    pub(super) fn others(&self, at: usize) -> impl Iterator<Item = usize> + use<> {
        self.setup.hosts().filter(move |other| *other != at)
    }

    pub(super) fn is_frozen(&self, at: usize) -> bool {
        self.hosts[at].boot.frozen_since.is_some()
    }

    pub(super) fn clock(&self, at: usize) -> Instant {
        self.setup.clocks[at].local(self.now)
    }

    /// Microseconds since 1970. The time of day is right on all hosts, and an agent reads it in whole seconds.
    pub(super) fn time_of_day(&self) -> u64 {
        (1_800_000_000 + self.now.since(START).as_secs()) * 1_000_000
    }

    pub(super) fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub(super) fn trace(&self, what: impl FnOnce() -> String) {
        if self.is_traced {
            say::line(format_args!("{:8.4} {}", self.now.since(self.origin).as_secs_f64(), what()));
        }
    }
}
