//! An implementation detail of Villein: everything that an operator sees of a node, such as the log, handlers, joins and the RPC port.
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

#![expect(
    clippy::inline_always,
    reason = "each input ticks every part, and the compiler leaves those calls in"
)]

pub mod agent;
pub mod api;
pub mod client;
pub mod cx;
pub mod features;
pub mod io;
pub mod limits;
pub mod monitor;
pub mod ops;
mod problems;
pub mod recording;
pub mod records;
mod view;

pub use agent::Agent;
pub use agent::observer::Heard;
pub use features::cluster::EXIT_MISCONFIGURED;
pub use recording::replay;
