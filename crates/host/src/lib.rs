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

pub mod address;
pub mod announced;
mod attributes;
pub mod bind;
pub mod boot;
mod caller;
pub mod child;
pub mod clock;
#[cfg(any(test, feature = "conformance"))]
pub mod conformance;
pub mod console;
mod datagrams;
mod draft;
pub mod driver;
pub mod event_loop;
pub mod events;
pub mod files;
pub mod inbox;
pub mod interface;
pub mod limits;
mod links;
pub mod listener;
mod listing;
pub mod machine;
pub mod moves;
pub mod multicast;
pub mod notify;
mod orphans;
pub mod outlets;
pub mod place;
pub mod port;
mod process;
mod program;
pub mod recorder;
pub mod resolve;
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

#[cfg(feature = "conformance")]
pub use links::checks::connections;
pub use process::boot as boot_id;
pub use villein_rpc::system::os_words;
