//! An implementation detail of Villein: deterministic simulation of nodes on a simulated network. Applications use `villein::sim`.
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
//!
//! All modules but [`network`] and [`seed`] need the default feature `tools`.

pub mod agenda;
#[cfg(feature = "tools")]
#[expect(missing_docs, reason = "only the tests and the command line of this crate use the plans")]
pub mod agents;
#[cfg(not(feature = "tools"))]
#[expect(dead_code, reason = "only the random worlds inspect and disturb hosts in these ways")]
pub mod agents {
    //! Whole agents in a simulated world.

    pub mod world;
}
#[cfg(feature = "tools")]
mod alarms;
#[cfg(feature = "tools")]
pub mod bounds;
#[cfg(feature = "tools")]
mod campaign;
#[cfg(feature = "tools")]
pub mod checkers;
#[cfg(feature = "tools")]
pub mod cluster;
#[cfg(feature = "tools")]
mod connections;
#[cfg(feature = "tools")]
pub mod containers;
#[cfg(feature = "tools")]
pub mod digest;
pub mod disk;
#[cfg(feature = "tools")]
pub mod fuzz;
#[cfg(feature = "tools")]
mod holders;
#[cfg(feature = "tools")]
pub mod host;
#[cfg(feature = "tools")]
pub mod leases;
pub mod network;
#[cfg(feature = "tools")]
pub mod pages;
#[cfg(feature = "tools")]
pub mod past;
#[cfg(feature = "tools")]
pub mod progress;
#[cfg(feature = "tools")]
pub mod report;
#[cfg(feature = "tools")]
pub mod say;
#[cfg(feature = "tools")]
pub mod scenarios;
#[cfg(feature = "store")]
pub mod search;
pub mod seed;
#[cfg(feature = "tools")]
pub mod statistics;
#[cfg(feature = "store")]
pub mod store;
#[cfg(feature = "tools")]
mod streams;
#[cfg(feature = "tools")]
pub mod swarm;
#[cfg(feature = "tools")]
pub mod world;
