//! Everything that an agent needs from the operating system, except an event loop.
//!
//! The [`Driver`](driver::Driver) gives inputs to an [`Agent`](villein_agent::Agent) and performs the actions that the
//! agent asks for. Everything that happens outside arrives through one bounded [`Inbox`](inbox::Inbox), which reader
//! tasks and plain threads (children, names, signals) fill. [`serve`] runs all tasks on the
//! [`EventLoop`](serve::EventLoop) of a runtime.
//!
//! Invariant: nothing here makes the driver wait. Slow work happens on threads, and its result arrives in the inbox.
//!
//! ```
//! use villein_host::machine;
//!
//! println!("this is {}, {:?}", machine::host_name(), machine::machine());
//! ```

mod accounts;
pub mod address;
#[cfg(test)]
mod alone;
mod attributes;
pub mod bind;
pub mod boot;
mod caller;
pub mod child;
pub mod clock;
mod compat;
#[cfg(any(test, feature = "conformance"))]
pub mod conformance;
pub mod console;
mod datagrams;
mod draft;
pub mod driver;
pub mod event_loop;
pub mod events;
pub mod files;
mod hosts;
pub mod inbox;
mod late;
pub mod limits;
mod links;
pub mod listener;
mod listing;
pub mod machine;
mod memory;
pub mod multicast;
pub mod notify;
mod orphans;
pub mod outlets;
mod output;
pub mod port;
mod probe;
pub mod process;
mod program;
pub mod recorder;
pub mod resolve;
mod routes;
pub mod serve;
mod service;
mod shell;
pub mod signals;
pub mod sinks;
pub mod snapshot;
pub mod start;
mod surroundings;
mod users;
mod worker;
mod zone;

/// Whether the C library is linked into this program. It cannot look up hosts, users and groups then.
pub const IS_STATIC: bool = cfg!(target_feature = "crt-static");

pub use address::{announced, interface, moves, place};
#[cfg(feature = "conformance")]
pub use links::checks::connections;
pub use process::boot as boot_id;
pub use villein_rpc::system::os_words;
