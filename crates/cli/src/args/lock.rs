//! Flags of `lock`.

use clap::Args;
use villein_core::text::Text;

use super::{Kinds, RpcArgs};
use crate::help;

/// Flags and arguments of `lock`.
#[derive(Args, Debug)]
#[command(after_help = help::LOCK_NOTES)]
pub struct LockArgs {
    /// Exit with status 75 instead of waiting if the lock is not available
    #[arg(long = "try", switch = false)]
    pub once: bool,
    /// Exit with status 75 if the lock is not acquired in this time, such as 30s; 0 waits forever [default: 0]
    #[arg(long = "timeout", time = "DURATION", default_value = "0")]
    pub(crate) timeout_ns: i64,
    /// Print nothing when another host holds the lock
    #[arg(long, switch = false)]
    pub quiet: bool,
    /// Number of hosts that may hold the lock at the same time [default: 1]
    #[arg(long, number = "NUMBER", default_value = "1")]
    pub at_most: i64,
    /// Priority among waiting hosts; the highest goes first [default: 0]
    #[arg(long, number = "NUMBER", default_value = "0")]
    pub priority: i64,
    /// Preempt a holder with a lower priority
    #[arg(long, switch = false)]
    pub take_back: bool,
    /// Fencing command. Runs once the lock is acquired, and must succeed before COMMAND starts
    #[arg(long, text = "COMMAND")]
    pub fence: Option<Text>,
    /// Cleanup command. Runs after COMMAND, before the lock is released
    #[arg(long, text = "COMMAND")]
    pub stop: Option<Text>,
    /// Health check command. While it fails, this host does not hold the lock
    #[arg(long, text = "COMMAND")]
    pub check: Option<Text>,
    /// Interval and timeout of -check [default: 5s]
    #[arg(long = "check-interval", time = "DURATION", default_value = "5s")]
    pub check_interval_ns: i64,
    /// Time for processes to finish after COMMAND exits, and between SIGTERM and SIGKILL; shorter if the lease expires first [default: 10s]
    #[arg(long = "grace", time = "DURATION", default_value = "10s")]
    pub grace_ns: i64,
    /// Time that COMMAND and -stop need to shut down. Delays failover by this much if this host is partitioned
    /// [default: 0]
    #[arg(long = "ends-in", time = "DURATION", default_value = "0")]
    pub ends_in_ns: i64,
    /// Hold the lock for at least this long, even if COMMAND exits sooner [default: 0]
    #[arg(long = "at-least", time = "DURATION", default_value = "0")]
    pub at_least_ns: i64,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "NAME -- COMMAND [ARGUMENT...]")]
    pub(crate) words: Vec<Text>,
}
