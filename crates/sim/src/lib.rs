//! Deterministic simulation of nodes on a simulated network.
//!
//! The nodes run production code, driven through their public interface. Everything around them (time, network,
//! disks, operators) is simulated and derived from one [seed](seed::Seed). A [`World`](world::World) is only a driver
//! and contains no policy: [deeds](world::Deed) change it, and [watchers](world::Watcher) observe it.
//!
//! ```
//! use villein_sim::{cluster::Cluster, seed::Seed};
//!
//! let cluster = Cluster::settled(&Seed::new("any text"), 10, |_| ());
//! assert_eq!(cluster.hosts.len(), 10);
//! ```

#[doc(hidden)]
pub mod agenda;
#[doc(hidden)]
mod agents;
mod alarms;
#[doc(hidden)]
pub mod bounds;
#[doc(hidden)]
pub mod checkers;
pub mod cluster;
mod compat;
mod connections;
#[doc(hidden)]
pub mod containers;
#[doc(hidden)]
pub mod digest;
#[doc(hidden)]
pub mod disk;
#[doc(hidden)]
pub mod fuzz;
pub mod host;
#[doc(hidden)]
pub mod internal;
#[doc(hidden)]
pub mod leases;
pub mod network;
#[doc(hidden)]
pub mod pages;
#[doc(hidden)]
pub mod past;
#[doc(hidden)]
pub mod progress;
#[doc(hidden)]
pub mod report;
#[doc(hidden)]
pub mod say;
#[doc(hidden)]
pub mod scenarios;
pub mod seed;
#[doc(hidden)]
pub mod statistics;
#[cfg(feature = "store")]
#[doc(hidden)]
mod store;
mod streams;
#[doc(hidden)]
pub mod swarm;
pub mod world;
