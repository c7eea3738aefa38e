//! Flags of `register` and `deregister`. The agent validates the values, so that HTTP clients get the same errors.

use clap::Args;
use villein_core::text::Text;

use super::{Kinds, RpcArgs};
use crate::help;

/// Flags of `register`.
#[derive(Args, Debug)]
#[command(after_help = help::REGISTER_NOTES)]
pub(crate) struct RegisterArgs {
    /// Name of the service
    #[arg(long, text = "NAME", default_value = "")]
    pub(crate) service: Text,
    /// Port that clients connect to
    #[arg(long, number = "PORT")]
    pub(crate) port: Option<i64>,
    /// ID of the instance, unique on this host [default: the name of the service]
    #[arg(long, text = "ID", default_value = "")]
    pub(crate) id: Text,
    /// IP address that clients connect to [default: this host's]
    #[arg(long, text = "ADDRESS", default_value = "")]
    pub(crate) address: Text,
    /// Tag of the instance. May be repeated
    #[arg(long = "tag", text = "KEY=VALUE")]
    pub(crate) tags: Vec<Text>,
    /// Remove the instance after this time, such as 30s, unless it is registered again
    #[arg(long, text = "DURATION", default_value = "")]
    pub(crate) ttl: Text,
    /// Health check: an HTTP path such as /health, tcp, or none [default: something listens on the port]
    #[arg(long, text = "CHECK", default_value = "")]
    pub(crate) check: Text,
    /// Interval of the check [default: 5s]
    #[arg(long, text = "DURATION", default_value = "")]
    pub(crate) every: Text,
    /// Time limit of the check [default: 3s]
    #[arg(long, text = "DURATION", default_value = "")]
    pub(crate) timeout: Text,
    /// Consecutive failures before the instance is marked unhealthy [default: 3]
    #[arg(long, number = "NUMBER")]
    pub(crate) failures: Option<i64>,
    /// Consecutive successes before it is marked healthy [default: 1]
    #[arg(long, number = "NUMBER")]
    pub(crate) successes: Option<i64>,
    /// Request header for an HTTP check. May be repeated
    #[arg(long = "header", text = "NAME=VALUE")]
    pub(crate) headers: Vec<Text>,
    /// Status codes that an HTTP check accepts, such as 200-399,401 [default: 200-299]
    #[arg(long, text = "CODES", default_value = "")]
    pub(crate) statuses: Text,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "")]
    pub(crate) words: Vec<Text>,
}

/// Flags and arguments of `deregister`.
#[derive(Args, Debug)]
pub(crate) struct DeregisterArgs {
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "ID")]
    pub(crate) words: Vec<Text>,
}
