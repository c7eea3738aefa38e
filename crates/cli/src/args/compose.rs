//! Flags of `compose`.

use clap::Args;
use villein_core::text::Text;

use super::{Kinds, RpcArgs};
use crate::help;

/// Flags and arguments of `compose`.
#[derive(Args, Debug)]
#[command(after_help = help::COMPOSE_NOTES)]
pub(crate) struct ComposeArgs {
    /// Directory of the project [default: the current one]
    #[arg(long, text = "PATH", default_value = ".")]
    pub(crate) dir: Text,
    /// For publish: publish the ports even if the cluster's address is public
    #[arg(long, switch = false)]
    pub(crate) force: bool,
    /// For rollout: time to wait for the project's lock, and for new containers to become healthy [default: 2m]
    #[arg(long = "timeout", time = "DURATION", default_value = "2m")]
    pub(crate) timeout_ns: i64,
    /// For rollout: time for drained containers to finish their requests before they are stopped [default: 2s]
    #[arg(long = "grace", time = "DURATION", default_value = "2s")]
    pub(crate) grace_ns: i64,
    /// For rollout: let old and new containers write to the same volumes
    #[arg(long, switch = false)]
    pub(crate) shared_volumes: bool,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "publish | rollout [SERVICE...]")]
    pub(crate) words: Vec<Text>,
}
