//! `villein exec`: decides on which hosts the command runs, and when.
//!
//! [`targets`] sorts the matching members, [`rollout`] paces them, [`reserve`] enforces `-keep`, and [`dispatcher`] is the
//! machine around the three. [`signing`] defines what a signature covers.

mod dispatcher;
mod reserve;
mod rollout;
mod signing;
mod targets;

pub use self::dispatcher::{Action, Dispatcher, HostResult, Input};
pub use self::signing::{Nonce, Proof, Selector, Statement, hash};
pub use self::targets::{Targets, hosts_of, natural_order};

use villein_core::time::Duration;

/// The flags that pace a command.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pace {
    /// Most hosts that run it at the same time.
    pub at_once: usize,
    /// Time from the end on one host to the start on the next.
    pub pause: Duration,
    /// Number of failures after which it starts on no other host.
    pub stop_after: Option<usize>,
    /// Number of other hosts that must be in service when it starts on one.
    pub keep: usize,
    /// Time after which it is stopped on a host.
    pub timeout: Option<Duration>,
}
