//! Flags of `jobs`.

use clap::Args;
use villein_core::text::Text;

use super::{Kinds, RpcArgs};
use crate::help;

/// Flags and arguments of `jobs`.
#[derive(Args, Debug)]
#[command(after_help = help::JOBS_NOTES)]
pub(crate) struct JobsArgs {
    /// Output format: text or json [default: text]
    #[arg(long, text = "FORMAT", default_value = "text")]
    pub(crate) format: Text,
    /// Start a job now, on one of its hosts
    #[arg(long, text = "NAME")]
    pub(crate) run: Option<Text>,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "[NAME...]")]
    pub(crate) words: Vec<Text>,
}
