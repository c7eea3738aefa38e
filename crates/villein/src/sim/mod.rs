//! Runs a program on several simulated hosts, with real agents, in an ordinary test.
//!
//! Time, the network and disks are simulated, so a minute takes milliseconds. Everything follows from a seed: a failure
//! repeats exactly, provided that the program is deterministic too.
//!
//! ```
//! use std::cell::RefCell;
//! use std::rc::Rc;
//! use std::time::Duration;
//! use villein::sim::Simulation;
//! use villein::{Builder, Cluster};
//!
//! let (mut sim, leaders) = (Simulation::new(7), Rc::new(RefCell::new(Vec::new())));
//! for name in ["a", "b", "c"] {
//!     let leaders = leaders.clone();
//!     sim.add_host(Builder::new(name).voters(["a", "b", "c"]), async move |cluster: Cluster| {
//!         while let Ok(lease) = cluster.lease("leader").acquire().await {
//!             leaders.borrow_mut().push(cluster.name());
//!             lease.must_stop().await;
//!         }
//!     });
//! }
//! assert!(sim.run_until(Duration::from_secs(60), || leaders.borrow().len() == 1));
//!
//! let first = leaders.borrow()[0].clone();
//! sim.partition(&[&first], Duration::from_secs(60));
//! assert!(sim.run_until(Duration::from_secs(30), || leaders.borrow().len() == 2));
//! assert_ne!(leaders.borrow()[1], first);
//! ```
//!
//! The program runs as one task, on the thread of the test. It may use its [`Cluster`], [`Cluster::sleep`], and whatever needs no
//! runtime: channels, `join` and `select`. The timers, sockets and `spawn` of an executor do not work here. Every health check of a
//! service passes while its host runs.

mod hosts;

use self::hosts::{Hosts, Program};
use crate::{Builder, Cluster};
use std::fmt;
use std::rc::Rc;
use std::time::Duration;
use villein_core::rng::Rng;
use villein_core::time::Instant;
use villein_sim::internal::agents::world::World;
use villein_sim::network::{Chance, Change, HostId, Weather};
use villein_sim::seed::Seed;

/// Time between two looks at the condition of [`Simulation::run_until`].
const STEP: Duration = Duration::from_millis(10);

/// Hosts on a simulated LAN, each with a program and its embedded agent. Time passes only in the `run` methods.
///
/// Every method that takes the name of a host panics if there is none.
pub struct Simulation {
    world: World<Hosts>,
    /// The test's own choices, which do not disturb those of the world.
    rng: Rng,
}

impl Simulation {
    /// A simulation without hosts.
    pub fn new(seed: u64) -> Simulation {
        let seed = Seed::new(seed.to_string());
        Simulation { world: World::new(Hosts::default(), &seed), rng: seed.rng("test") }
    }

    /// Adds a host and starts its program, which starts again with each [`restart`](Simulation::restart). When the program
    /// returns, its member leaves.
    ///
    /// The simulation replaces the addresses and seeds of the builder, so that all hosts form one cluster. Its state directory is on
    /// a simulated disk.
    ///
    /// # Panics
    ///
    /// If the builder is invalid, or its name is taken.
    pub fn add_host(&mut self, builder: Builder, program: impl AsyncFn(Cluster) + 'static) {
        assert!(self.find(&builder.name).is_none(), "there is a host '{}' already", builder.name);
        let program = Rc::new(program);
        let program: Program = Box::new(move |cluster| {
            let program = program.clone();
            Box::pin(async move { program(cluster).await })
        });
        hosts::add(&mut self.world, builder, program);
    }

    /// Lets this much time pass.
    pub fn run_for(&mut self, duration: Duration) {
        hosts::run_tasks(&mut self.world);
        self.world.run_until(self.world.now + duration);
    }

    /// Lets time pass until the condition holds, which is checked every 10 ms. Returns false if it does not within the limit.
    #[must_use = "assert that the condition came true"]
    pub fn run_until(&mut self, limit: Duration, mut condition: impl FnMut() -> bool) -> bool {
        let end = self.elapsed() + limit;
        while !condition() {
            if self.elapsed() >= end {
                return false;
            }
            self.run_for(STEP);
        }
        true
    }

    /// Simulated time since the beginning.
    pub fn elapsed(&self) -> Duration {
        self.world.now.since(Instant::ORIGIN)
    }

    /// A number from 0 to `bound - 1` that follows from the seed, for choosing faults.
    pub fn random(&mut self, bound: usize) -> usize {
        self.rng.below(bound)
    }

    /// Cuts these hosts off from all others for a time. They still reach each other.
    pub fn partition(&mut self, hosts: &[&str], duration: Duration) {
        let hosts = hosts.iter().map(|name| self.host(name)).collect();
        self.world.network.change(&Change::Part(hosts, self.world.now + duration));
    }

    /// Loses this share of all packets from now on, from 0 to 1.
    pub fn set_packet_loss(&mut self, share: f64) {
        let weather = Weather { loss: Chance::of(share), ..*self.world.network.weather() };
        self.world.network.change(&Change::Weather(weather));
    }

    /// Cuts the power of a host. Its program is dropped, and the others are not told.
    pub fn crash(&mut self, host: &str) {
        let host = self.host(host);
        hosts::crash(&mut self.world, host);
    }

    /// Boots a host and starts its program again. If it is running, it crashes first.
    pub fn restart(&mut self, host: &str) {
        self.crash(host);
        let host = self.host(host);
        hosts::boot(&mut self.world, host);
    }

    /// Makes the agent of a host hang for a time, while its program runs on.
    pub fn hang_agent(&mut self, host: &str, duration: Duration) {
        let host = self.host(host);
        self.world.freeze(host, duration);
    }

    /// Suspends a host's program and its agent for a time, as `SIGSTOP` does. A leader cannot stop meanwhile, so this tests fencing.
    pub fn pause(&mut self, host: &str, duration: Duration) {
        self.hang_agent(host, duration);
        let host = self.host(host);
        hosts::pause(&mut self.world, host, duration);
    }

    fn find(&self, name: &str) -> Option<HostId> {
        self.world.hosts.iter().position(|host| host.builder.name == name).map(|index| self.world.id(index))
    }

    fn host(&self, name: &str) -> HostId {
        self.find(name).unwrap_or_else(|| panic!("the simulation has no host '{name}'"))
    }
}

impl fmt::Debug for Simulation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Simulation").field("elapsed", &self.elapsed()).finish_non_exhaustive()
    }
}
