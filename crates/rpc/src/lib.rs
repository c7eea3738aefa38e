//! An implementation detail of Villein: the messages between a client and an agent.
//!
//! [`request`] and [`response`] are the typed messages and their encoding; [`framing`] finds the messages in a byte
//! stream, and [`session`] tells answers from records. These modules do no input or output, so the agent can use them as a pure state machine. [`client`] is the
//! client for programs that may block, such as the command line and tests. The agent decides what a message does, and
//! the command line how an answer is shown.
//!
//! A new request is a row of `requests!` in [`request`], and a new reply is a row of `replies!` in [`response`]. Their
//! bodies are declared with `records!`, in the module of their subject.
//!
//! Invariant: received bytes cost at most what [`framing::Limits`] allows, and text that is not UTF-8 passes through
//! unchanged in both directions.
//!
//! ```no_run
//! use villein_rpc::Client;
//!
//! let mut agent = Client::connect("127.0.0.1:7373", None)?;
//! for member in agent.members()? {
//!     println!("{} is {}", member.name, member.status);
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod client;
pub mod config;
pub mod drain;
pub mod duties;
pub mod enrollment;
pub mod expel;
pub mod framing;
pub mod instances;
pub mod jobs;
pub mod kv;
pub mod listener;
pub mod outline;
pub mod reload;
pub mod request;
pub mod response;
pub mod session;
#[cfg(target_os = "linux")]
pub mod sockets;
pub mod system;
pub mod voters;
pub mod watch;

mod agent_kind;
mod decode;
mod dial;
mod doctor;
mod encode;
mod exec;
mod lease;
mod status;
mod table;
mod why;

pub use agent_kind::AgentKind;
pub use client::{Client, QueryAnswers, RpcError};
pub use dial::ConnectError;
pub use framing::{Decoder, FrameError, Limits, Objects};
pub use request::{Request, RequestHeader};
pub use response::{Record, Reply, ResponseHeader};
pub use session::{Response, Session};
pub use text::Text;

/// Text that people read, such as names.
pub mod text {
    pub use villein_text::Text;
}
