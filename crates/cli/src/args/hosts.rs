//! Flags of the commands about the work of hosts: `drain` and `exec`.

use clap::Args;
use villein_core::text::Text;

use super::{Kinds, RpcArgs};
use crate::help;

/// Flags of `drain`.
#[derive(Args, Debug)]
pub struct DrainArgs {
    /// Only this service, not the whole host; may be repeated
    #[arg(long, text = "NAME")]
    pub service: Option<Text>,
    /// All values of `-service`. The released field has only the last one.
    #[arg(skip)]
    pub(crate) services: Vec<Text>,
    /// Let the host take work again
    #[arg(long, switch = false)]
    pub off: bool,
    /// Time after which the host takes work again by itself, like 30m; 0 for never [default: 0]
    #[arg(long = "for", time = "DURATION", default_value = "0")]
    pub time_ns: i64,
    /// How long to wait until all others have followed [default: 1m]
    #[arg(long = "timeout", time = "DURATION", default_value = "1m")]
    pub timeout_ns: i64,
    /// Only if the machine shuts down, and until its next boot
    #[arg(long, switch = false)]
    pub shutdown: bool,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "")]
    pub(crate) words: Vec<Text>,
}

/// Flags and words of `exec`.
#[derive(Args, Debug)]
#[command(after_help = help::EXEC_NOTES)]
pub struct ExecArgs {
    /// Only the node with this name; can be given several times
    #[arg(long = "node", text = "NAME")]
    pub nodes: Vec<Text>,
    /// Only nodes whose tag matches this expression as a whole; can be given several times, then all must
    #[arg(long = "tag", text = "KEY=REGEX")]
    pub tags: Vec<Text>,
    /// Only nodes whose whole name matches this expression
    #[arg(long, text = "REGEX", default_value = "")]
    pub name: Text,
    /// Only hosts with this service, whether it is healthy or not; may be repeated
    #[arg(long, text = "NAME")]
    pub service: Option<Text>,
    /// All values of `-service`. The released field has only the last one.
    #[arg(skip)]
    pub(crate) services: Vec<Text>,
    /// Also on hosts that are drained
    #[arg(long, switch = false)]
    pub all: bool,
    /// Give the command the standard input of this one, up to 1 MiB
    #[arg(long, switch = false)]
    pub stdin: bool,
    /// How many hosts at once, like 2 or 10% [default: all]
    #[arg(long, text = "NUMBER")]
    pub at_once: Option<Text>,
    /// Begin on a host only while so many of the others take work [default: 0]
    #[arg(long, number = "NUMBER", default_value = "0")]
    pub keep: i64,
    /// Pause after each host, before the next one takes its place, like 5s [default: 0]
    #[arg(long = "pause", time = "DURATION", default_value = "0")]
    pub pause_ns: i64,
    /// Ask no other host after so many failures
    #[arg(long, number = "NUMBER")]
    pub stop_after: Option<i64>,
    /// End the command on a host where it takes longer, like 30s; 0 is without limit [default: 0]
    #[arg(long = "timeout", time = "DURATION", default_value = "0")]
    pub timeout_ns: i64,
    /// Print the result of each host when it comes, instead of equal ones together
    #[arg(long, switch = false)]
    pub each: bool,
    /// Output format: text or json, with a line for each host [default: text]
    #[arg(long, text = "FORMAT", default_value = "text")]
    pub format: Text,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "-- COMMAND [ARGUMENT...]")]
    pub(crate) words: Vec<Text>,
}
