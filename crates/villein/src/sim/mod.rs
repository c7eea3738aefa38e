//! Runs a program on several simulated hosts, with real agents, in an ordinary test.
//!
//! Time, the network and disks are simulated. Everything follows from a seed: with the same release of this crate, a failure
//! repeats exactly, provided that the program is deterministic too.
//!
//! # Random faults
//!
//! [`check`] runs a test over many seeds. A failure prints its seed, how to rerun it, and a [`Timeline`].
//!
//! ```
//! use std::time::Duration;
//! use villein::sim::{self, Fault};
//! use villein::{Builder, Cluster};
//!
//! sim::check(0..3, |sim| {
//!     let storage = sim.storage();
//!     for name in ["a", "b", "c"] {
//!         let storage = storage.clone();
//!         let builder = Builder::new(name).voters(["a", "b", "c"]).state_dir("/var/lib/app");
//!         sim.add_host(builder, async move |cluster: Cluster| {
//!             while let Ok(lease) = cluster.lease("leader").acquire().await {
//!                 let token = lease.token();
//!                 let work = async {
//!                     while storage.write_fenced(token, token).await.is_ok() {
//!                         cluster.sleep(Duration::from_secs(1)).await;
//!                     }
//!                 };
//!                 let _ = lease.run(work).await;
//!             }
//!         });
//!     }
//!     sim.invariant("no old leader overwrites a new one", move || storage.history().is_sorted());
//!     sim.run_with_faults(Fault::ALL, Duration::from_secs(60));
//! });
//! ```
//!
//! # Scripted faults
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
//! # Limits
//!
//! The program runs as one task, on the thread of the test. It may use its [`Cluster`], [`Cluster::sleep`], and whatever needs no
//! runtime: channels, `join` and `select`. The timers, sockets and `spawn` of an executor do not work here. Every health check of a
//! service passes while its host runs.
//!
//! Without optimisation, a simulated minute of three hosts takes about 0.3 s of CPU time. For many seeds, add this to your
//! workspace's `Cargo.toml`:
//!
//! ```toml
//! [profile.dev.package."*"]
//! opt-level = 2
//! ```

mod faults;
mod hosts;
mod seeds;
mod storage;
mod timeline;

pub use self::faults::Fault;
pub use self::seeds::{Failure, check, try_check};
pub use self::storage::{StaleToken, Storage};
pub use self::timeline::Timeline;

use self::hosts::{Hosts, Program};
use self::timeline::Seconds;
use crate::{Builder, Cluster};
use std::fmt;
use std::rc::Rc;
use std::time::Duration;
use villein_core::rng::Rng;
use villein_core::time::Instant;
use villein_sim::agents::world::World;
use villein_sim::network::{Chance, Change, HostId, Weather};
use villein_sim::seed::Seed;

/// Time between two looks at the condition of [`Simulation::run_until`].
const STEP: Duration = Duration::from_millis(10);

/// Hosts on a simulated LAN, each with a program and its embedded agent. Time passes only in the `run` methods.
///
/// Every method that takes the name of a host panics if there is none.
pub struct Simulation {
    seed: u64,
    world: World<Hosts>,
    /// The test's own choices, which do not disturb those of the world.
    rng: Rng,
}

impl Simulation {
    /// A simulation without hosts.
    pub fn new(seed: u64) -> Simulation {
        let source = Seed::new(seed.to_string());
        Simulation { seed, world: World::new(Hosts::new(), &source), rng: source.rng("test") }
    }

    /// The seed from which everything follows.
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// The record of this simulation, to print it or to add notes.
    pub fn timeline(&self) -> Timeline {
        self.world.env.timeline.clone()
    }

    /// Creates an empty storage outside the cluster, to which writes can arrive late. Use it to test fencing.
    pub fn storage<T: Clone + fmt::Debug + 'static>(&mut self) -> Storage<T> {
        Storage::new(&self.world.env.outbox, self.timeline())
    }

    /// Adds a condition that must hold from now on. It is checked after each step of a program or a storage, and the `run` methods
    /// panic as soon as it is false. The timeline therefore ends with the cause.
    pub fn invariant(&mut self, name: &str, holds: impl FnMut() -> bool + 'static) {
        self.world.env.invariants.push((name.to_owned(), Box::new(holds)));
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
        self.timeline().record(&builder.name, "program: started");
        hosts::add(&mut self.world, builder, program);
    }

    /// Lets this much time pass.
    pub fn run_for(&mut self, duration: Duration) {
        hosts::run_tasks(&mut self.world);
        self.world.run_until(self.world.now + duration);
        hosts::update_timeline(&self.world);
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

    /// Cuts these hosts off from all others and from every [`Storage`] for a time. They still reach each other.
    pub fn partition(&mut self, hosts: &[&str], duration: Duration) {
        let side =
            if hosts.len() > 1 { format!(" in the group {}", hosts.join(", ")) } else { String::new() };
        for name in hosts {
            let host = self.record_fault(name, &format!("partitioned{side}"), Some(duration));
            self.world.hosts[host.index()].partitioned_until = self.world.now + duration;
        }
        let hosts = hosts.iter().map(|name| self.host(name)).collect();
        self.world.network.change(&Change::Part(hosts, self.world.now + duration));
    }

    /// Loses this share of all packets from now on, from 0 to 1.
    pub fn set_packet_loss(&mut self, share: f64) {
        let source = if share > 0.0 { "FAULT" } else { "network" };
        self.timeline().record("", format_args!("{source}: {:.1} % packet loss", share * 100.0));
        let weather = Weather { loss: Chance::of(share), ..*self.world.network.weather() };
        self.world.network.change(&Change::Weather(weather));
    }

    /// Cuts the power of a host. It no longer answers, and may lose what its agent has not synced to disk.
    ///
    /// The program's destructors do not run, so whatever it owns is leaked. A lock that it shares with the test stays locked.
    pub fn crash(&mut self, host: &str) {
        let host = self.record_fault(host, "crashed", None);
        hosts::crash(&mut self.world, host);
    }

    /// Ends a host's program and its agent, as `SIGKILL` does. As in a [`crash`](Simulation::crash), no destructor runs. But the
    /// machine stays up, so its port refuses packets and connections.
    pub fn kill(&mut self, host: &str) {
        let host = self.record_fault(host, "killed", None);
        hosts::kill(&mut self.world, host);
    }

    /// Starts the program of a host again, after a crash or a kill. If it is running, the host crashes first.
    pub fn restart(&mut self, host: &str) {
        let id = self.host(host);
        if self.world.hosts[id.index()].is_running() {
            self.crash(host);
        }
        self.timeline().record(host, "program: restarted");
        hosts::boot(&mut self.world, id);
    }

    /// Makes the agent of a host hang for a time, while its program runs on.
    pub fn hang_agent(&mut self, host: &str, duration: Duration) {
        let host = self.record_fault(host, "the agent hangs", Some(duration));
        self.world.freeze(host, duration);
    }

    /// Suspends a host's program and its agent for a time, as `SIGSTOP` does.
    ///
    /// The program stops only where it awaits, and [`Lease::run`](crate::Lease::run) cancels expired work before it resumes. To test
    /// fencing, use a [`Storage`].
    pub fn pause(&mut self, host: &str, duration: Duration) {
        let host = self.record_fault(host, "paused", Some(duration));
        self.world.freeze(host, duration);
        hosts::pause(&mut self.world, host, duration);
    }

    /// Adds a fault to the timeline, and returns its host.
    fn record_fault(&self, name: &str, fault: &str, duration: Option<Duration>) -> HostId {
        let host = self.host(name);
        let end = duration.map(|time| format!(" until {}", Seconds(self.elapsed().saturating_add(time))));
        self.timeline().record(name, format_args!("FAULT: {fault}{}", end.unwrap_or_default()));
        host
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
