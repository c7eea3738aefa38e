//! Everything that an agent needs from the operating system, except an event loop.
//!
//! The [`Driver`](driver::Driver) feeds inputs to an [`Agent`](villein_agent::Agent) and performs the actions that the
//! agent returns. All external events arrive through one bounded [`Inbox`](inbox::Inbox), filled by reader tasks and
//! plain threads (child processes, name resolution, signals). [`serve`] runs all tasks on the
//! [`EventLoop`](serve::EventLoop) of a runtime.
//!
//! Invariant: nothing here blocks the driver. Slow work runs on threads, and its result arrives in the inbox.
//!
//! The contract with a runtime stays from release to release: [`serve`], [`start`], [`Boot`](boot::Boot) and the conformance
//! suite. All other names are implementation details.

pub mod children;
#[cfg(any(test, feature = "conformance"))]
pub mod conformance;
pub mod driver;
pub mod event_loop;
pub mod fs;
pub mod inbox;
pub mod limits;
pub mod net;
pub mod os;
pub mod port;
pub mod preflight;
pub mod run;

#[cfg(feature = "conformance")]
pub use conformance::links::connections;
pub use run::{boot, serve, start};
pub use villein_rpc::system::os_words;
