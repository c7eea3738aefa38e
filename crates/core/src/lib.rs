//! The gossip protocol as a pure state machine: packets, ticks and commands in, actions out.
//!
//! This crate uses no sockets, clocks, threads or entropy; [`Node`] describes the contract. It implements the
//! protocol only. The crates above it provide the operator's interfaces and the I/O.
//!
//! The names that the example below and `examples/node.rs` use stay from release to release. All others are implementation
//! details.
//!
//! # A node on a socket
//!
//! A driver feeds inputs to the node and performs the actions that it returns. This outline has only the datagrams, and ends at its
//! first event. To join a cluster, a driver also needs streams: `examples/node.rs` is a complete one.
//!
//! ```
//! use std::net::UdpSocket;
//! use villein_core::io::{Action, Input, Outbox};
//! use villein_core::time::{Duration, Instant};
//! use villein_core::{Node, config::Config, member::WireAddr, snapshot::Restored};
//!
//! fn main() -> std::io::Result<()> {
//!     let socket = UdpSocket::bind("127.0.0.1:0")?;
//!     let here = socket.local_addr()?;
//!     let mut config = Config::new("web1".into(), WireAddr::from_ip(here.ip()), here.port());
//!     config.coalesce = None; // report each event at once
//!     let start = std::time::Instant::now();
//!     let now = || Instant::ORIGIN + start.elapsed();
//!     let seed = [7; 32]; // a real node draws its seed from the system
//!     let mut node = Node::new(config, seed, Restored::default(), now());
//!     let (mut outbox, mut buffer, mut input) = (Outbox::new(), [0; 65_536], Input::Tick);
//!     loop {
//!         node.handle(now(), input, &mut outbox);
//!         for action in outbox.actions() {
//!             match action {
//!                 Action::Send { to, bytes } => drop(socket.send_to(bytes, to)),
//!                 Action::Event(event) => {
//!                     println!("{event:?}"); // web1 has joined its own cluster
//!                     return Ok(());
//!                 }
//!                 _ => {} // TCP streams, the snapshot file, answers to commands, notes for the log
//!             }
//!         }
//!         outbox.clear();
//!         let time = node.deadline().map_or(Duration::from_secs(60), |due| due.since(now()));
//!         socket.set_read_timeout(Some(time.max(Duration::from_millis(1))))?;
//!         input = match socket.recv_from(&mut buffer) {
//!             Ok((length, from)) => Input::Datagram { from, bytes: &buffer[..length] },
//!             Err(_) => Input::Tick,
//!         };
//!     }
//! }
//! ```

pub mod backoff;
mod broadcast;
pub mod catalog;
pub mod command;
pub mod config;
pub mod coordinate;
pub mod crypto;
mod cx;
pub mod election;
pub mod excerpt;
pub mod exchange_error;
pub mod expression;
pub mod gotext;
mod identity;
pub mod io;
pub mod lease;
pub mod limits;
pub mod mdns;
pub mod member;
pub mod metric;
#[cfg(test)]
#[expect(dead_code, reason = "only the tests of behaviour use lossy and slow links")]
#[path = "../tests/behaviour/network.rs"]
mod network;
mod node;
pub mod note;
pub mod rng;
mod scale;
mod serf;
pub mod snapshot;
#[expect(missing_docs, reason = "docs/protocol/store.md specifies these types")]
pub mod store;
mod swim;
pub mod text;
pub mod time;
mod timers;
pub mod wire;

pub use node::{Node, Stats};
pub use villein_text::character;

// The tests in `tests/` use the crate by this name, and the unit tests share their network.
#[cfg(test)]
extern crate self as villein_core;
