//! Flags of `lock`.

use clap::Args;
use villein_core::text::Text;

use super::{Kinds, RpcArgs};
use crate::help;

/// Flags and words of `lock`.
#[derive(Args, Debug)]
#[command(after_help = help::LOCK_NOTES)]
pub struct LockArgs {
    /// Do not wait: end with status 75 if the lease cannot be had now
    #[arg(long = "try", switch = false)]
    pub once: bool,
    /// Say nothing when another host has the lease
    #[arg(long, switch = false)]
    pub quiet: bool,
    /// Number of hosts that may hold the lease at a time [default: 1]
    #[arg(long, number = "NUMBER", default_value = "1")]
    pub at_most: i64,
    /// Of the hosts that wait, those with the highest number come first [default: 0]
    #[arg(long, number = "NUMBER", default_value = "0")]
    pub priority: i64,
    /// Have a holder of lower priority give way
    #[arg(long, switch = false)]
    pub take_back: bool,
    /// Command that must succeed after the lease was got and before COMMAND starts
    #[arg(long, text = "COMMAND")]
    pub fence: Option<Text>,
    /// Command that cleans up after COMMAND, before another host gets the lease
    #[arg(long, text = "COMMAND")]
    pub stop: Option<Text>,
    /// Command that fails where this host must not hold the lease
    #[arg(long, text = "COMMAND")]
    pub check: Option<Text>,
    /// Time between two runs of -check, and the longest time for one [default: 5s]
    #[arg(long = "check-interval", time = "DURATION", default_value = "5s")]
    pub check_interval_ns: i64,
    /// Time between SIGTERM and SIGKILL, if the lease leaves so much [default: 10s]
    #[arg(long = "grace", time = "DURATION", default_value = "10s")]
    pub grace_ns: i64,
    /// Time that COMMAND and -stop need to end. If this host is cut off, the next one begins so much later [default: 0]
    #[arg(long = "ends-in", time = "DURATION", default_value = "0")]
    pub ends_in_ns: i64,
    /// Shortest time for which this host keeps the lease, also when COMMAND ends sooner [default: 0]
    #[arg(long = "at-least", time = "DURATION", default_value = "0")]
    pub at_least_ns: i64,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "NAME -- COMMAND [ARGUMENT...]")]
    pub(crate) words: Vec<Text>,
}
