//! Flags of the commands about the work of hosts: `drain` and `exec`.

use clap::{ArgAction, Args};
use villein_core::text::Text;

use super::RpcArgs;
use crate::govalue::{boolean, duration, integer, text};
use crate::help;

/// Flags of `drain`.
#[derive(Args, Debug)]
pub struct DrainArgs {
    /// Only this service, not the whole host
    #[arg(long, value_name = "NAME", value_parser = text::<Text>())]
    pub service: Option<Text>,
    /// Let the host take work again
    #[arg(long, require_equals = true, action = ArgAction::Set)]
    #[arg(default_value = "false", value_parser = boolean())]
    pub off: bool,
    /// Time after which the host takes work again by itself, like 30m; 0 for never [default: 0]
    #[arg(long = "for", value_name = "DURATION", default_value = "0")]
    #[arg(value_parser = duration())]
    pub time_ns: i64,
    /// How long to wait until all others have followed [default: 1m]
    #[arg(long = "timeout", value_name = "DURATION", default_value = "1m")]
    #[arg(value_parser = duration())]
    pub timeout_ns: i64,
    /// Only if the machine shuts down, and until its next boot
    #[arg(long, require_equals = true, action = ArgAction::Set)]
    #[arg(default_value = "false", value_parser = boolean())]
    pub shutdown: bool,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(hide = true, value_name = "", value_parser = text::<Text>())]
    pub(crate) words: Vec<Text>,
}

/// Flags and words of `exec`.
#[derive(Args, Debug)]
#[command(after_help = help::EXEC_NOTES)]
pub struct ExecArgs {
    /// Only the node with this name; can be given several times
    #[arg(long = "node", value_name = "NAME", value_parser = text::<Text>())]
    pub nodes: Vec<Text>,
    /// Only nodes whose tag matches this expression as a whole; can be given several times, then all must
    #[arg(long = "tag", value_name = "KEY=REGEX", value_parser = text::<Text>())]
    pub tags: Vec<Text>,
    /// Only nodes whose whole name matches this expression
    #[arg(long, value_name = "REGEX", default_value = "", value_parser = text::<Text>())]
    pub name: Text,
    /// Only hosts with this service, whether it is well or not
    #[arg(long, value_name = "NAME", value_parser = text::<Text>())]
    pub service: Option<Text>,
    /// Also on hosts that are drained
    #[arg(long, require_equals = true, action = ArgAction::Set)]
    #[arg(default_value = "false", value_parser = boolean())]
    pub all: bool,
    /// Give the command the standard input of this one, up to 1 MiB
    #[arg(long, require_equals = true, action = ArgAction::Set)]
    #[arg(default_value = "false", value_parser = boolean())]
    pub stdin: bool,
    /// How many hosts at once, like 2 or 10% [default: all]
    #[arg(long, value_name = "NUMBER", value_parser = text::<Text>())]
    pub at_once: Option<Text>,
    /// Begin on a host only while so many of the others take work [default: 0]
    #[arg(long, value_name = "NUMBER", default_value = "0", value_parser = integer())]
    pub keep: i64,
    /// Pause after each host, before the next one takes its place, like 5s [default: 0]
    #[arg(long = "pause", value_name = "DURATION", default_value = "0")]
    #[arg(value_parser = duration())]
    pub pause_ns: i64,
    /// Ask no other host after so many failures
    #[arg(long, value_name = "NUMBER", value_parser = integer())]
    pub stop_after: Option<i64>,
    /// End the command on a host where it takes longer, like 30s; 0 is without limit [default: 0]
    #[arg(long = "timeout", value_name = "DURATION", default_value = "0")]
    #[arg(value_parser = duration())]
    pub timeout_ns: i64,
    /// Print the result of each host when it comes, instead of equal ones together
    #[arg(long, require_equals = true, action = ArgAction::Set)]
    #[arg(default_value = "false", value_parser = boolean())]
    pub each: bool,
    /// Output format: text or json, with a line for each host [default: text]
    #[arg(long, default_value = "text", value_parser = text::<Text>())]
    pub format: Text,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(hide = true, value_name = "-- COMMAND [ARGUMENT...]", value_parser = text::<Text>())]
    pub(crate) words: Vec<Text>,
}
