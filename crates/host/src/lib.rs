//! Everything that an agent needs from the operating system, except an event loop.
//!
//! The [`Driver`](driver::Driver) feeds inputs to an [`Agent`](villein_agent::Agent) and performs the actions that the
//! agent returns. All external events arrive through one bounded [`Inbox`](inbox::Inbox), filled by reader tasks and
//! plain threads (child processes, name resolution, signals). [`serve`] runs all tasks on the
//! [`EventLoop`](serve::EventLoop) of a runtime.
//!
//! Invariant: nothing here blocks the driver. Slow work runs on threads, and its result arrives in the inbox.
//!
//! ```
//! use villein_host::internal::os::machine;
//!
//! println!("this is {}, {:?}", machine::host_name(), machine::machine());
//! ```

mod children;
#[cfg(any(test, feature = "conformance"))]
pub mod conformance;
pub mod driver;
#[doc(hidden)]
pub mod event_loop;
mod fs;
pub mod inbox;
#[doc(hidden)]
pub mod internal;
#[doc(hidden)]
pub mod limits;
mod net;
mod os;
#[doc(hidden)]
pub mod port;
mod preflight;
mod run;

#[cfg(feature = "conformance")]
pub use conformance::links::connections;
pub use run::{boot, serve, start};
