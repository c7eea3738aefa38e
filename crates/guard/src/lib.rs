//! An implementation detail of Villein: the guard, the process that supervises a job while this host holds a lease.
//! `villein lock` has one, and so does each duty of the configuration, and each run of a scheduled job.
//!
//! [`GuardMachine`] decides when the guard asks for the lease, what it starts, stops and prints, and when it releases the
//! lease. It reads no clock and starts no process; `driver` and the simulator perform its actions.
//!
//! | file | decides |
//! |---|---|
//! | `phase`, `transitions` | Which phases there are, and what each change of phase does. Read these first. |
//! | `state` | Where an input goes, and which timer is due. |
//! | `lease`, `agent_link` | How the guard reacts to its agent. |
//! | `eligibility`, `checks`, `retry` | Whether this host can run the job, and when it tries again. |
//! | `jobs` | What follows each step of the work. |
//! | `run` | When the command of a scheduled job may start, and what its outcome is. |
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
#[cfg(feature = "driver")]
pub mod driver;
mod eligibility;
mod jobs;
mod lease;
mod log;
mod machine;
mod overlaps;
mod phase;
mod reachability;
mod retry;
mod run;
mod state;
mod stopping;
mod termination;
mod transitions;

#[cfg(test)]
mod tests;

pub use self::addresses::AddressHolder;
pub use self::conversation::{Conversation, Place};
pub use self::machine::{GuardAction, GuardInput, GuardMachine};
pub use self::state::GuardState;
use villein_config::guard::Nanos;
use villein_rpc::request::Ability;
use villein_rpc::response::{Held, LeaseRecord, Parting};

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
