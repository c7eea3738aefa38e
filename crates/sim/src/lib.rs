//! A seeded world of nodes on a simulated network.
//!
//! The nodes are those of production, driven through their public interface. Everything around them (time, network,
//! disks, operators) is simulated and follows from one [seed](seed::Seed). A [`World`](world::World) is only a driver
//! and decides nothing: [deeds](world::Deed) change it, and [watchers](world::Watcher) observe it.
//!
//! ```
//! use villein_sim::{cluster::Cluster, seed::Seed};
//!
//! let cluster = Cluster::settled(&Seed::new("any text"), 10, |_| ());
//! assert_eq!(cluster.hosts.len(), 10);
//! ```

pub mod agenda;
mod alarms;
pub mod bounds;
pub mod checkers;
pub mod cluster;
mod compat;
mod connections;
pub mod digest;
pub mod disk;
pub mod fuzz;
pub mod host;
pub mod leases;
pub mod network;
pub mod pages;
pub mod past;
pub mod progress;
pub mod report;
pub mod say;
pub mod scenarios;
pub mod seed;
pub mod statistics;
mod streams;
pub mod swarm;
pub mod world;
