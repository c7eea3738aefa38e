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
//!
//! All modules but [`network`] and [`seed`] need the default feature `tools`.

#[doc(hidden)]
pub mod agenda;
#[cfg(feature = "tools")]
#[doc(hidden)]
mod agents;
#[cfg(not(feature = "tools"))]
#[expect(dead_code, reason = "only the random worlds inspect and disturb hosts in these ways")]
mod agents {
    pub(crate) mod world;
}
#[cfg(feature = "tools")]
mod alarms;
#[cfg(feature = "tools")]
#[doc(hidden)]
pub mod bounds;
#[cfg(feature = "tools")]
mod campaign;
#[cfg(feature = "tools")]
#[doc(hidden)]
pub mod checkers;
#[cfg(feature = "tools")]
pub mod cluster;
#[cfg(feature = "tools")]
#[cfg(feature = "tools")]
mod connections;
#[cfg(feature = "tools")]
#[doc(hidden)]
pub mod containers;
#[cfg(feature = "tools")]
#[doc(hidden)]
pub mod digest;
#[doc(hidden)]
pub mod disk;
#[cfg(feature = "tools")]
#[doc(hidden)]
pub mod fuzz;
#[cfg(feature = "tools")]
mod holders;
#[cfg(feature = "tools")]
pub mod host;
#[doc(hidden)]
pub mod internal;
#[cfg(feature = "tools")]
#[doc(hidden)]
pub mod leases;
pub mod network;
#[cfg(feature = "tools")]
#[doc(hidden)]
pub mod pages;
#[cfg(feature = "tools")]
#[doc(hidden)]
pub mod past;
#[cfg(feature = "tools")]
#[doc(hidden)]
pub mod progress;
#[cfg(feature = "tools")]
#[doc(hidden)]
pub mod report;
#[cfg(feature = "tools")]
#[doc(hidden)]
pub mod say;
#[cfg(feature = "tools")]
#[doc(hidden)]
pub mod scenarios;
#[cfg(feature = "store")]
#[doc(hidden)]
mod search;
pub mod seed;
#[cfg(feature = "tools")]
#[doc(hidden)]
pub mod statistics;
#[cfg(feature = "store")]
#[doc(hidden)]
mod store;
#[cfg(feature = "tools")]
mod streams;
#[cfg(feature = "tools")]
#[doc(hidden)]
pub mod swarm;
#[cfg(feature = "tools")]
pub mod world;
