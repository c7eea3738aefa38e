//! Everything that an operator sees of a node: log, event handlers, joins, signals, and the RPC port.
//!
//! An [`Agent`] is a pure state machine around a [`Node`](villein_core::Node). Each event reaches it as an
//! [`io::Input`], and each thing to do leaves it as an [`io::Action`]. Sockets, clocks, processes and name resolution
//! belong to the driver. So the same inputs, recorded and given again, make the agent do the same.
//!
//! This example replays a recorded agent:
//!
//! ```
//! use villein_agent::{recording::Reader, replay::Replay};
//!
//! let recording = include_bytes!("../tests/golden/recording");
//! let (header, inputs) = Reader::open(recording)?;
//! let mut replay = Replay::new(header, inputs)?;
//! while let Ok(step) = replay.step() {
//!     println!("{}: {:?}", step.number, step.input);
//! }
//! # Ok::<(), String>(())
//! ```

mod access;
mod agent;
mod cluster;
mod compat;
pub mod config;
mod counters;
mod cx;
mod doctor;
mod duties;
mod encoding;
mod errand;
pub mod escape;
pub mod exec;
pub mod follow;
pub mod gojson;
pub mod guard;
mod handlers;
mod heed;
mod http;
pub mod io;
mod json;
pub mod judge;
pub mod limits;
mod names;
mod owners;
pub mod recording;
mod report;
mod rpc;
pub mod services;
pub mod status;
mod survey;
mod why;
mod words;
pub mod work;

pub use agent::Agent;
pub use cluster::address;
pub use cluster::lifecycle::EXIT_MISCONFIGURED;
pub use duties::offered::guard_file;
pub use handlers::{ending, handler, kept, shebang};
pub use recording::replay;
pub use recording::witness::Heard;
pub use report::log::{iso_time, time_text};
