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
    /// Compose file, as for docker compose. May be repeated
    #[arg(long = "f", alias = "file", text = "PATH")]
    pub(crate) files: Vec<Text>,
    /// File of variables, as for docker compose. May be repeated
    #[arg(long = "env-file", text = "PATH")]
    pub(crate) env_files: Vec<Text>,
    /// Name of the project, as for docker compose
    #[arg(long = "p", alias = "project-name", text = "NAME")]
    pub(crate) name: Option<Text>,
    /// Base of the relative paths in the Compose files, as for docker compose
    #[arg(long = "project-directory", text = "PATH")]
    pub(crate) project_directory: Option<Text>,
    /// Profile to enable, as for docker compose. May be repeated
    #[arg(long = "profile", text = "NAME")]
    pub(crate) profiles: Vec<Text>,
    /// Publish the ports even if the cluster's address is public; recreate a container even if it could not be restored
    #[arg(long, switch = false)]
    pub(crate) force: bool,
    /// Time to wait for the project's lock, for a restarting agent, for a job, and for new containers to become healthy [default: 2m]
    #[arg(long = "timeout", time = "DURATION", default_value = "2m")]
    pub(crate) timeout_ns: i64,
    /// For rollout: time for drained containers to finish their requests before they are stopped [default: 2s]
    #[arg(long = "grace", time = "DURATION", default_value = "2s")]
    pub(crate) grace_ns: i64,
    /// For rollout: also update workers and services that cannot run twice, by recreating them in place
    #[arg(long, switch = false)]
    pub(crate) recreate: bool,
    /// For rollout: let old and new containers write to the same volumes
    #[arg(long, switch = false)]
    pub(crate) shared_volumes: bool,
    /// For rollout: replace containers even if their definition and image are unchanged
    #[arg(long, switch = false)]
    pub(crate) force_recreate: bool,
    /// For rollout: drain and remove the containers of services that the project no longer has
    #[arg(long, switch = false)]
    pub(crate) remove_orphans: bool,
    /// For rollout: build the images first
    #[arg(long, switch = false)]
    pub(crate) build: bool,
    /// For rollout: change nothing if Compose prints any warning
    #[arg(long, switch = false)]
    pub(crate) strict: bool,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "publish | rollout [SERVICE...]")]
    pub(crate) words: Vec<Text>,
}
