//! Flags of `services`, `register`, `deregister` and `from-consul`.
//!
//! The agent validates the values, so that HTTP clients get the same errors.

use clap::Args;
use villein_core::text::Text;

use super::{Kinds, RpcArgs};
use crate::help;

/// Flags and arguments of `services`.
#[derive(Args, Debug)]
pub struct ServicesArgs {
    /// Only instances on this host. May be repeated
    #[arg(long = "node", text = "NAME")]
    pub(crate) nodes: Vec<Text>,
    /// Only instances with the tag KEY, or whose tag matches REGEX. Tags of the host count too. May be repeated; all must match
    #[arg(long = "tag", text = "KEY[=REGEX]")]
    pub(crate) tags: Vec<Text>,
    /// Only instances in this state: healthy, unhealthy, starting, drained, out, failed, or unavailable for all but healthy. May be repeated
    #[arg(long = "state", text = "STATE")]
    pub(crate) states: Vec<Text>,
    /// Stop reporting a service that has vanished, because it was removed on purpose
    #[arg(long, text = "NAME")]
    pub(crate) dismiss: Option<Text>,
    /// Output format: text or json [default: text]
    #[arg(long, text = "FORMAT", default_value = "text")]
    pub format: Text,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "[NAME...]")]
    pub(crate) words: Vec<Text>,
}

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
    /// The instance has no port, as a worker has none
    #[arg(long, switch = false)]
    pub(crate) portless: bool,
    /// ID of the instance, unique on this host [default: the name of the service]
    #[arg(long, text = "ID", default_value = "")]
    pub(crate) id: Text,
    /// IP address that clients connect to, or the name of an external host [default: this host's]
    #[arg(long, text = "ADDRESS", default_value = "")]
    pub(crate) address: Text,
    /// Tag of the instance. May be repeated
    #[arg(long = "tag", text = "KEY[=VALUE]")]
    pub(crate) tags: Vec<Text>,
    /// Remove the instance after this time, such as 30s, unless it is registered again
    #[arg(long, text = "DURATION", default_value = "")]
    pub(crate) ttl: Text,
    /// Health check: an HTTP path such as /health, a URL such as https://:8443/health, tcp, grpc, or none. May be repeated, and all must pass [default: something listens on the port]
    #[arg(long = "check", text = "CHECK")]
    pub(crate) checks: Vec<Text>,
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
    /// Accept any certificate in an HTTPS check
    #[arg(long, switch = false)]
    pub(crate) tls_skip_verify: bool,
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

/// Arguments of `from-consul`.
#[derive(Args, Debug)]
#[command(after_help = help::FROM_CONSUL_NOTES)]
pub(crate) struct FromConsulArgs {
    #[arg(words = "PATH ...")]
    pub(crate) words: Vec<Text>,
}
