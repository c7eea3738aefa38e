//! Flags of `reload`.

use clap::Args;
use villein_core::text::Text;

use super::{Kinds, RpcArgs};

const NOTES: &str = "\
The agent compares its configuration files with what runs, tries new health
checks, and renders the generated files against the live cluster. If the change
would do harm, such as emptying a load balancer, nothing is applied. Otherwise
it reloads, and waits until the files are written and their services reloaded.

  villein reload -dry-run
  villein reload";

/// Flags of `reload`.
#[derive(Args, Debug)]
#[command(after_help = NOTES)]
pub(crate) struct ReloadArgs {
    /// Exit with status 2 if something changes, or would change
    #[arg(long, switch = false)]
    pub(crate) detailed_exitcode: bool,
    /// Show the effect, and change nothing
    #[arg(long, switch = false)]
    pub(crate) dry_run: bool,
    /// Reload although the change does harm
    #[arg(long, switch = false)]
    pub(crate) force: bool,
    /// Output format: text or json [default: text]
    #[arg(long, text = "FORMAT", default_value = "text")]
    pub(crate) format: Text,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "")]
    pub(crate) words: Vec<Text>,
}
