//! The state machine of a guard: the process that supervises a job while this host holds a lease. `villein lock` has one,
//! and so does each duty of the configuration.
//!
//! [`GuardMachine`] decides when the guard asks for the lease, what it starts, stops and prints, and when it releases the
//! lease. It reads no clock and starts no process. `checks` and `eligibility` decide whether this host can run the job, `jobs`
//! what runs under the lease, `addresses` what the kernel holds, `termination` how processes are stopped, and `lease` how the
//! guard reacts to its agent.
//!
//! Invariants, provided that it is called on time: nothing starts unless the lease has time left, and a lease is released
//! only when no process, address or route remains and `-stop` has succeeded.

mod addresses;
mod checks;
mod conversation;
mod eligibility;
mod jobs;
mod lease;
mod machine;
pub mod protocol;
mod spec;
mod state;
mod termination;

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

/// Exit status if the lease cannot be had now: `EX_TEMPFAIL` of sysexits.h.
pub const NOT_NOW: u8 = 75;
/// Exit status if the lease was lost and the command has left none, or if something may still run.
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

/// The wishes of the user.
#[derive(Clone, Debug, Default)]
pub struct Wishes {
    /// Whether this is a duty of the configuration. Its guard stays until it is told to end.
    pub is_duty: bool,
    /// Whether the guard only ends what a dead one has left, and asks for no new lease.
    pub only_clears: bool,
    /// Whether to wait until the lease can be had.
    pub waits: bool,
    /// Whether nothing is said when another host has the lease.
    pub is_quiet: bool,
    /// Whether a holder of lower priority shall give way.
    pub takes_back: bool,
    /// Whether there is a `-stop`.
    pub has_stop: bool,
    /// Whether there is a `-fence`.
    pub has_fence: bool,
    /// Whether the lease is held on after the command has succeeded, as with `-start`.
    pub serves: bool,
    /// Time between two runs of `-check`, and the longest time for each.
    pub check: Option<Nanos>,
    /// Time between SIGTERM and SIGKILL.
    pub grace: Nanos,
    /// Time by which the lease is longer, because what runs under it needs that to end.
    pub ends_in: Nanos,
    /// Shortest time for which the lease is kept from the start of the command on.
    pub at_least: Nanos,
}

/// Something that the guard learns.
#[derive(Clone, Debug)]
pub enum Input {
    /// It is this time, and all that the agent had said by then was handed over.
    Time,
    /// A dead guard had this lease, and something may still run under it.
    Inherited(Held),
    /// Nothing is left of the processes of earlier guards. Whether something else may run, which only `-stop` ends.
    Cleared(bool),
    /// All is ready for a start under the lease.
    Ready,
    /// The agent tells about the lease.
    Lease(LeaseRecord),
    /// The agent confirms that the lease is given back.
    Returned,
    /// The connection to the agent is gone, for this reason. The flag says whether the work may go on without it.
    Gone(String, bool),
    /// There is an agent again.
    Connected,
    /// The process of a job has ended, with this status as a shell shows it.
    Ended(Job, u8),
    /// Of all that was run, no process is left, but for that of `-stop` if it runs.
    Alone,
    /// The guard shall end. The status is for a command that never ran.
    Told(u8),
    /// Ctrl-C was typed, which the command has got too if it runs.
    Typed(u8),
}

/// Something that the guard does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// End what earlier guards have left, and answer with [`Input::Cleared`].
    Clear,
    /// Note that something runs under the lease from now on, so that a later guard can end it. The answer is
    /// [`Input::Ready`].
    Prepare,
    /// Note that nothing runs any more.
    Settle,
    /// Ask the agent for the lease.
    Ask {
        /// Whether a holder of lower priority shall give way.
        takes_back: bool,
    },
    /// Ask the agent to go on with the lease that another one has got.
    Resume,
    /// Tell the agent that the lease is not used or wanted any more.
    GiveBack,
    /// Send these packets, because the agent cannot.
    Farewell(Vec<Parting>),
    /// Run a command.
    Run(Job),
    /// Ask all that runs to end, but for `-stop`.
    Terminate,
    /// Kill all that runs, but for `-stop`.
    Kill,
    /// Kill the check.
    KillCheck,
    /// Kill `-stop`.
    KillStop,
    /// Tell the agent what this host can do, and why not.
    State(Ability, String),
    /// Tell the user.
    Say(String),
    /// End the guard.
    Exit(u8),
}

/// Part of a file's name that is the same for all guards of this lease, and of no other one.
pub fn file_name(lease: &[u8]) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_".contains(byte);
    let plain = lease.iter().take(40).map(|byte| if is_plain(byte) { char::from(*byte) } else { '_' });
    format!("{}-{:08x}", plain.collect::<String>(), crc32fast::hash(lease))
}
