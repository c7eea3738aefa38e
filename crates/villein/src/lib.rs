//! Cluster membership, service discovery and leader election for programs on Linux, with no servers to run.
//!
//! A program either embeds a Villein agent ([`Builder`]) or connects to the one on its host ([`Connector`]). Both give
//! it the same [`Cluster`]. Its other members may be such programs, Villein agents or Serf agents.
//!
//! ```no_run
//! # #[cfg(feature = "embedded")]
//! # async fn example() -> Result<(), villein::Error> {
//! let cluster = villein::Builder::new("app1").seeds(["10.0.0.11"]).tag("role", "app").start().await?;
//!
//! let mut changes = cluster.member_changes();
//! while let Some(change) = changes.next().await {
//!     println!("{} is {:?}", change.member().name, change.member().status);
//! }
//! # Ok(())
//! # }
//! ```
//!
//! | To | Use |
//! |---|---|
//! | know who is there | [`Cluster::members`], [`Cluster::member_changes`] |
//! | know whether that view is complete | [`Cluster::joined`], [`Cluster::watch_state`] |
//! | describe this member | [`Cluster::set_tag`] |
//! | tell all members something | [`Cluster::send_event`], [`Cluster::events`] |
//! | ask them something | [`Cluster::query`], [`Cluster::queries`] |
//! | offer and find services | [`Cluster::register`], [`Cluster::instances`], [`Cluster::watch_service`] |
//! | elect a leader, and find it | [`Cluster::lease`], [`Cluster::leader`], [`Cluster::watch_leader`] |
//! | share settings | [`Cluster::kv`] |
//! | test all of that under partitions and crashes | the module `sim` |
//!
//! # Executors
//!
//! The futures and streams work under tokio, smol or any other executor, because a thread of this crate does the I/O. Each
//! stream implements [`Stream`](futures_core::Stream), and has a method `next` that is safe to cancel. A slow reader never stalls
//! the agent: it gets the net changes of members and services, and is told when it has [`Missed`] events or queries.
//!
//! # A guest in your process
//!
//! The crate installs no signal handler, starts and reaps no child process, changes no limit, and prints nothing. It logs through
//! [`tracing`]. An embedded agent opens only the gossip port. Its threads and descriptors end with it, except for one reactor
//! thread that all agents of a process share.
//!
//! # Features
//!
//! - `embedded` (default): [`Builder`]. Without it, the crate is a small client of the host's agent.
//! - `tls`: HTTPS checks in the embedded agent.
//! - `sim`: the simulator. Enable it in `[dev-dependencies]`.
//!
//! All features pass `cargo check` for macOS, but have not been run there. An embedded agent starts only on Linux.

// Labels each item with the feature that it needs.
#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(feature = "embedded")]
mod builder;
mod client;
mod cluster;
mod connector;
#[cfg(all(feature = "embedded", target_os = "linux"))]
mod embedded;
mod error;
mod event;
mod kv;
mod leader;
mod lease;
mod link;
#[cfg(any(all(feature = "embedded", target_os = "linux"), feature = "sim"))]
mod log;
mod member;
mod poller;
mod query;
mod service;
#[cfg(any(all(feature = "embedded", target_os = "linux"), feature = "sim"))]
mod settings;
mod shared;
#[cfg(feature = "sim")]
pub mod sim;
mod state;

#[cfg(feature = "embedded")]
pub use builder::{Builder, Profile};
pub use cluster::Cluster;
pub use connector::Connector;
pub use error::{Error, Missed};
pub use event::{Event, Events};
pub use kv::{Entry, KeyWatch, Kv, PrefixWatch};
pub use leader::{Leader, LeaderWatch};
pub use lease::{Lease, LeaseRequest, StopReason};
pub use member::{Member, MemberChange, MemberChanges, MemberStatus};
pub use query::{IncomingQuery, Queries, Query, Response, Responses};
pub use service::{Health, Instance, Registration, Service, ServiceWatch};
pub use state::{CloseReason, ConnectionState, StateWatch};
