//! Flags of `drain` and `exec`.

use clap::Args;
use std::path::PathBuf;
use villein_core::text::Text;

use super::{Kinds, RpcArgs};
use crate::help;

/// Flags of `drain`.
#[derive(Args, Debug)]
#[command(after_help = help::DRAIN_NOTES)]
pub struct DrainArgs {
    /// Drain only this service instead of the whole host. May be repeated
    #[arg(long = "service", text = "NAME")]
    pub(crate) services: Vec<Text>,
    /// Drain only the instance with this ID, such as the name of a container. May be repeated
    #[arg(long = "instance", text = "ID")]
    pub(crate) instances: Vec<Text>,
    /// End the drain and go back into service
    #[arg(long, switch = false)]
    pub off: bool,
    /// End the drain automatically after this time, such as 30m; 0 means never [default: 0]
    #[arg(long = "for", time = "DURATION", default_value = "0")]
    pub time_ns: i64,
    /// Why it is drained. 'status' shows this on every host
    #[arg(long, text = "TEXT", default_value = "")]
    pub(crate) reason: Text,
    /// How long to wait for all members to apply the change [default: 1m]
    #[arg(long = "timeout", time = "DURATION", default_value = "1m")]
    pub timeout_ns: i64,
    /// Drain even if this takes a service's last instance, a duty's last host, or a vote that the quorum needs
    #[arg(long, switch = false)]
    pub(crate) force: bool,
    /// Has no effect, because it is the default
    #[arg(long, switch = false)]
    safe: bool,
    /// Drain until the next boot, but only if the machine is shutting down
    #[arg(long, switch = false)]
    pub shutdown: bool,
    /// Exit with 2 if a drain has begun or ended, 0 if not, and 1 on failure. An earlier drain keeps its reason and expiry
    #[arg(long, switch = false)]
    pub(crate) detailed_exitcode: bool,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "")]
    pub(crate) words: Vec<Text>,
}

/// Flags and arguments of `exec`.
#[derive(Args, Debug)]
#[command(after_help = help::EXEC_NOTES)]
pub struct ExecArgs {
    /// Only run on the host with this name. May be repeated
    #[arg(long = "node", text = "NAME")]
    pub nodes: Vec<Text>,
    /// Only run on hosts whose tag KEY matches REGEX in full. May be repeated; all must match
    #[arg(long = "tag", text = "KEY=REGEX")]
    pub tags: Vec<Text>,
    /// Only run on hosts whose whole name matches REGEX
    #[arg(long, text = "REGEX", default_value = "")]
    pub name: Text,
    /// Only run on hosts that have this service, healthy or not. May be repeated
    #[arg(long = "service", text = "NAME")]
    pub(crate) services: Vec<Text>,
    /// Include drained hosts
    #[arg(long, switch = false)]
    pub all: bool,
    /// Forward standard input to the command, up to 1 MiB
    #[arg(long, switch = false)]
    pub stdin: bool,
    /// Sign the requests with this private Ed25519 key, or through ssh-agent if it is a public key
    #[arg(long, path = "PATH")]
    pub(crate) signing_key: Option<PathBuf>,
    /// Number of hosts to run on concurrently, such as 2 or 10% [default: all]
    #[arg(long, text = "NUMBER")]
    pub at_once: Option<Text>,
    /// Start on a host only while at least this many of the other selected hosts are in service [default: 0]
    #[arg(long, number = "NUMBER", default_value = "0")]
    pub keep: i64,
    /// Wait this long after a host finishes before starting the next, such as 5s [default: 0]
    #[arg(long = "pause", time = "DURATION", default_value = "0")]
    pub pause_ns: i64,
    /// Do not start on further hosts after this many failures; 0 means no limit [default: 1 with -at-once, or else 0]
    #[arg(long, number = "NUMBER")]
    pub stop_after: Option<i64>,
    /// Stop the command on a host after this time, such as 30s; 0 means no limit [default: 0]
    #[arg(long = "timeout", time = "DURATION", default_value = "0")]
    pub timeout_ns: i64,
    /// Print each host's result as it arrives instead of grouping identical results
    #[arg(long, switch = false)]
    pub each: bool,
    /// Output format: text or json (one line per host) [default: text]
    #[arg(long, text = "FORMAT", default_value = "text")]
    pub format: Text,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "-- COMMAND [ARGUMENT...]")]
    pub(crate) words: Vec<Text>,
}
