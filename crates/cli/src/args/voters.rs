//! Flags of `init` and `voters`.

use clap::Args;
use villein_core::text::Text;

use super::{Kinds, RpcArgs};
use crate::help;

/// Flags of `init`.
#[derive(Args, Debug)]
#[command(after_help = help::INIT_NOTES)]
pub(crate) struct InitArgs {
    /// Exit with 2 if anything has changed, and with 0 if not
    #[arg(long, switch = false)]
    pub(crate) detailed_exitcode: bool,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "")]
    ignored: Vec<Text>,
}

/// Flags and arguments of `voters`.
#[derive(Args, Debug)]
#[command(after_help = help::VOTERS_NOTES)]
pub(crate) struct VotersArgs {
    /// Output format: text or json [default: text]
    #[arg(long, text = "FORMAT", default_value = "text")]
    pub(crate) format: Text,
    /// For recover: the host whose log the store continues from
    #[arg(long, text = "NAME")]
    pub(crate) from: Option<Text>,
    /// For recover and reset: do not ask for confirmation
    #[arg(long, switch = false)]
    pub(crate) yes: bool,
    /// For set and auto: exit with 2 if anything has changed, and with 0 if not
    #[arg(long, switch = false)]
    pub(crate) detailed_exitcode: bool,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "[set NAME,... | auto | dismiss | recover | reset]")]
    pub(crate) words: Vec<Text>,
}
