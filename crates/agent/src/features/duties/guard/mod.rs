//! The state machine of a guard: the process that supervises a job while this host holds a lease. `villein lock` has one,
//! and so does each duty of the configuration.
//!
//! [`GuardMachine`] decides when the guard asks for the lease, what it starts, stops and prints, and when it releases the
//! lease. It reads no clock and starts no process.
//!
//! | file | decides |
//! |---|---|
//! | `phase`, `transitions` | Which phases there are, and what each change of phase does. Read these first. |
//! | `state` | Where an input goes, and which timer is due. |
//! | `lease`, `agent_link` | How the guard reacts to its agent. |
//! | `eligibility`, `checks`, `retry` | Whether this host can run the job, and when it tries again. |
//! | `jobs` | What follows each step of the work. |
//! | `stopping`, `termination` | How the work is stopped. |
//! | `addresses` | What the kernel holds. |
//! | `reachability` | Whether the addresses of another leader answer. |
//! | `overlaps` | Whether `start` must run again. |
//!
//! Invariants, provided that it is called on time: nothing starts unless the lease has time left, and a lease is released
//! only when no process, address or route remains and `-stop` has succeeded. Debug builds assert both.

mod addresses;
mod agent_link;
mod checks;
mod conversation;
mod eligibility;
mod jobs;
mod lease;
mod log;
mod machine;
mod overlaps;
mod phase;
pub mod protocol;
mod reachability;
mod retry;
mod spec;
mod state;
mod stopping;
mod termination;
mod transitions;

#[cfg(test)]
mod tests;

pub use self::addresses::{AddressHolder, Obstacle};
pub(crate) use self::checks::is_check_failure;
pub use self::conversation::{Conversation, Place};
pub use self::machine::{GuardAction, GuardInput, GuardMachine};
pub use self::spec::{GUARD, GuardSpec, ORDER};
pub use self::state::GuardState;
use villein_rpc::request::Ability;
use villein_rpc::response::{Held, LeaseRecord, Parting};

/// Nanoseconds of `CLOCK_BOOTTIME`, or between two of its readings.
pub type Nanos = u64;

const MILLISECOND: Nanos = 1_000_000;
const SECOND: Nanos = 1_000_000_000;

/// Exit status if the lease is not available now: `EX_TEMPFAIL` of sysexits.h.
pub const NOT_NOW: u8 = 75;
/// Exit status if the lease was lost and the command has left no failure of its own, or if something may still run.
pub const LOST: u8 = 1;

/// A command that the guard runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Job {
    /// `-check`
    Check,
    /// `-fence`
    Fence,
    /// The command, or `-start`.
    Main,
    /// `-stop`
    Stop,
}

/// The options of a guard that cannot change while it runs.
#[derive(Clone, Debug, Default)]
pub struct Wishes {
    /// Whether this is a duty of the configuration. Its guard stays until it is asked to exit.
    pub is_duty: bool,
    /// Whether the guard only stops what a dead one has left, and requests no new lease.
    pub only_clears: bool,
    /// Whether to wait until the lease is available.
    pub waits: bool,
    /// Whether nothing is logged when another host has the lease.
    pub is_quiet: bool,
    /// Whether a holder of lower priority is preempted.
    pub takes_back: bool,
    /// Whether there is a `-stop`.
    pub has_stop: bool,
    /// Whether there is a `-fence`.
    pub has_fence: bool,
    /// Whether the lease is kept after the command has succeeded, as with `-start`.
    pub serves: bool,
    /// Time between two runs of `-check`, and the longest time for each.
    pub check: Option<Nanos>,
    /// Time between SIGTERM and SIGKILL.
    pub grace: Nanos,
    /// Time by which the lease is longer, because what runs under it needs that to stop.
    pub ends_in: Nanos,
    /// Shortest time for which the lease is kept from the start of the command on.
    pub at_least: Nanos,
}

/// An input of the guard.
#[derive(Clone, Debug)]
pub enum Input {
    /// It is this time, and all that the agent had sent by then has been delivered.
    Time,
    /// A dead guard had this lease, and something may still run under it.
    Inherited(Held),
    /// Nothing is left of the processes of earlier guards. Whether something else may run, which only `-stop` ends.
    Cleared(bool),
    /// All is ready for a start under the lease.
    Ready,
    /// A record of the agent about the lease.
    Lease(LeaseRecord),
    /// The agent confirms that the lease is released.
    Returned,
    /// The connection to the agent is gone, for this reason. The flag says whether the work may go on without it.
    Gone(String, bool),
    /// There is an agent again.
    Connected,
    /// The process of a job has exited, with this status as a shell shows it.
    Ended(Job, u8),
    /// No process is left, except that of `-stop` if it runs.
    Alone,
    /// The guard must exit. The status is for a command that never ran.
    Told(u8),
    /// Ctrl-C was typed, which the command has got too if it runs.
    Typed(u8),
}

/// An action of the guard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Stop what earlier guards have left, and answer with [`Input::Cleared`].
    Clear,
    /// Record that something runs under the lease from now on, so that a later guard can stop it. The answer is
    /// [`Input::Ready`].
    Prepare,
    /// Record that nothing runs any more.
    Settle,
    /// Ask the agent for the lease.
    Ask {
        /// Whether a holder of lower priority is preempted.
        takes_back: bool,
    },
    /// Ask the agent to continue the lease that an earlier agent has acquired.
    Resume,
    /// Release the lease, or withdraw the request for it.
    GiveBack,
    /// Send these packets to release the lease, because the agent cannot.
    Farewell(Vec<Parting>),
    /// Run a command.
    Run(Job),
    /// Send SIGTERM to all that runs, except `-stop`.
    Terminate,
    /// Kill all that runs, except `-stop`.
    Kill,
    /// Kill the check.
    KillCheck,
    /// Kill `-stop`.
    KillStop,
    /// Report to the agent what this host can do, and why not.
    State(Ability, String),
    /// Print a message for the user.
    Say(String),
    /// Exit with this status.
    Exit(u8),
}

/// Part of a file's name that is the same for all guards of this lease, and of no other one.
pub fn file_name(lease: &[u8]) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_".contains(byte);
    let plain = lease.iter().take(40).map(|byte| if is_plain(byte) { char::from(*byte) } else { '_' });
    format!("{}-{:08x}", plain.collect::<String>(), crc32fast::hash(lease))
}
