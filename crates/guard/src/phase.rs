//! The phases of a guard, each with the data that has a meaning only there.
//!
//! ```text
//! New -> Clearing ------------------------------+
//!                                               v
//!        Standby <-> Requesting -> Active -> Stopping -> Lingering -> Releasing -> Standby or Exited
//! ```
//!
//! `Standby` and `Requesting` can also go straight to `Stopping`, and `Lingering` and `Releasing` can be skipped. This file
//! decides which transitions are legal, and `transitions` performs them.
//!
//! Invariant: work starts only in [`Phase::Active`], which always has a lease and ends only through [`Phase::Stopping`].

use super::termination::Termination;
use villein_config::guard::Nanos;
use villein_rpc::response::Held;

/// Where a guard is between one lease and the next. Each `lease` has the deadlines that the agent sent last, and may have
/// expired.
#[derive(Clone, Debug)]
pub(super) enum Phase {
    /// The guard has had no input yet.
    New,
    /// The driver is stopping the processes that earlier guards have left. The lease is that of a dead guard.
    Clearing { lease: Option<Held>, next: NextStep },
    /// The guard requests the lease at `until`, or later when this host is eligible.
    Standby { until: Nanos },
    /// The guard waits for the lease. It has one only if that arrived with no time left, so that it needs an extension.
    Requesting { lease: Option<Held>, logged_reason: String },
    /// The work runs under the lease, or is being started.
    Active { lease: Held, step: Step },
    /// The guard stops all processes, and removes its addresses and routes.
    Stopping(Stopping),
    /// Nothing runs any more, but `-at-least` keeps the lease until this time. So does a job whose outcome is not stored yet.
    Lingering { lease: Held, until: Nanos, next: NextStep },
    /// The guard has released the lease, or withdrawn its request, and waits for the agent's confirmation.
    Releasing { lease: Option<Held>, since: Nanos, next: NextStep },
    /// The guard has exited. It still has a lease if it has left that to expire.
    Exited { lease: Option<Held> },
}

impl Phase {
    /// Whether a guard may go from this phase directly to `next`.
    pub(super) fn may_precede(&self, next: &Phase) -> bool {
        use Phase::{Active, Clearing, Exited, Lingering, New, Releasing, Requesting, Standby, Stopping};
        match self {
            New => matches!(next, Clearing { .. }),
            Clearing { .. } | Active { .. } => matches!(next, Stopping(_)),
            Standby { .. } => matches!(next, Standby { .. } | Requesting { .. } | Stopping(_)),
            Requesting { .. } => matches!(next, Standby { .. } | Active { .. } | Stopping(_)),
            Stopping(_) => {
                matches!(next, Lingering { .. } | Releasing { .. } | Standby { .. } | Exited { .. })
            }
            Lingering { .. } => matches!(next, Releasing { .. } | Standby { .. } | Exited { .. }),
            Releasing { .. } => matches!(next, Standby { .. } | Exited { .. }),
            Exited { .. } => false,
        }
    }

    pub(super) fn lease(&self) -> Option<&Held> {
        match self {
            Phase::New | Phase::Standby { .. } => None,
            Phase::Active { lease, .. } | Phase::Lingering { lease, .. } => Some(lease),
            Phase::Clearing { lease, .. }
            | Phase::Requesting { lease, .. }
            | Phase::Stopping(Stopping { lease, .. })
            | Phase::Releasing { lease, .. }
            | Phase::Exited { lease } => lease.as_ref(),
        }
    }

    /// Stores a lease that was granted or extended.
    pub(super) fn set_lease(&mut self, held: Held) {
        match self {
            // No request is open in these phases, so nothing can be granted.
            Phase::New | Phase::Standby { .. } => {}
            Phase::Active { lease, .. } | Phase::Lingering { lease, .. } => *lease = held,
            Phase::Clearing { lease, .. }
            | Phase::Requesting { lease, .. }
            | Phase::Stopping(Stopping { lease, .. })
            | Phase::Releasing { lease, .. }
            | Phase::Exited { lease } => *lease = Some(held),
        }
    }

    /// Whether something runs, or may start, under the lease.
    pub(super) fn is_active(&self) -> bool {
        matches!(self, Phase::Active { .. })
    }

    pub(super) fn is_requesting(&self) -> bool {
        matches!(self, Phase::Requesting { .. })
    }

    /// Whether the guard wants a lease, and has none that it can use.
    pub(super) fn is_waiting(&self) -> bool {
        matches!(self, Phase::Standby { .. } | Phase::Requesting { .. })
    }

    pub(super) fn has_exited(&self) -> bool {
        matches!(self, Phase::Exited { .. })
    }

    pub(super) fn step(&self) -> Option<Step> {
        match self {
            Phase::Active { step, .. } => Some(*step),
            _ => None,
        }
    }

    /// The work, from its start until the guard begins to stop it.
    pub(super) fn work(&self) -> Option<Work> {
        match self.step()? {
            Step::Started(work) => Some(work),
            _ => None,
        }
    }

    /// The end of the time in which the processes of a command that has exited may finish.
    pub(super) fn finish_deadline(&self) -> Option<Nanos> {
        match self.command()? {
            Command::Exited { until, .. } => Some(until),
            Command::Running | Command::Serving | Command::Detached => None,
        }
    }

    /// The state of the command of [`work`](Phase::work).
    pub(super) fn command(&self) -> Option<Command> {
        self.work().map(|work| work.command)
    }
}

/// How far the start under a lease has come. The steps follow in this order, and those that are not needed are skipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// The driver records the lease, so that a later guard can stop the work if this one dies.
    Preparing,
    /// The lease is recorded. The guard stays here only while the lease has no time left.
    Prepared,
    /// The agent claims the run of a scheduled job.
    Claiming {
        since: Nanos,
    },
    /// The claim is stored. The guard stays here only while the lease has no time left.
    Claimed,
    /// `-fence` runs.
    Fencing,
    /// `-fence` has succeeded. The guard stays here only while the lease has no time left.
    Fenced,
    /// The kernel has not confirmed all addresses and routes yet.
    Placing {
        since: Nanos,
    },
    Started(Work),
}

/// Work that has started under the current lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Work {
    pub(super) since: Nanos,
    pub(super) command: Command,
    /// Whether `-stop` must succeed before the lease is released.
    pub(super) needs_stop: bool,
}

/// The state of the command, or of `-start`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Command {
    Running,
    /// `-start` has succeeded, or there is no command.
    Serving,
    /// The `run` command of a duty has exited at once with status 0. It has probably started a daemon.
    Detached,
    /// The command of `villein lock` has exited by itself. What it has left running may finish until this time.
    Exited {
        status: u8,
        until: Nanos,
    },
}

/// The data of [`Phase::Stopping`].
#[derive(Clone, Debug)]
pub(super) struct Stopping {
    /// `None` if the guard was waiting, or had no lease to inherit.
    pub(super) lease: Option<Held>,
    pub(super) next: NextStep,
    pub(super) termination: Termination,
    /// Whether the driver has a record that something runs, which must be cleared afterwards.
    pub(super) is_recorded: bool,
    /// Whether the user must still be warned if the lease expires before the work has stopped.
    pub(super) warns_of_expiry: bool,
    /// How `-stop` has failed last, for the agent.
    pub(super) stop_failure: String,
}

/// What follows when everything has stopped and the lease is released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NextStep {
    /// The guard exits, with the status of the command if it has one, and otherwise with this one.
    Exit(u8),
    /// The guard requests the lease again after this delay.
    Retry(Nanos),
}
