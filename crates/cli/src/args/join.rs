//! Flags of `join` and `token`.

use super::RpcArgs;
use super::kinds::Kinds;
use clap::Args;
use std::path::PathBuf;
use villein_core::text::Text;

/// Flags and arguments of `join`.
#[derive(Args, Debug)]
pub struct JoinArgs {
    /// Also deliver custom events that were sent before the join
    #[arg(long, switch = false)]
    pub replay: bool,
    /// Join with the token in this file, and any further addresses; - is standard input
    #[arg(long, path = "PATH")]
    pub(crate) token_file: Option<PathBuf>,
    /// Exit with 2 if anything has changed, and with 0 if not
    #[arg(long, switch = false)]
    pub(crate) detailed_exitcode: bool,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "ADDRESS...")]
    pub(crate) words: Vec<Text>,
}

/// Flags of `token`.
#[derive(Args, Debug)]
pub(crate) struct TokenArgs {
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "")]
    ignored: Vec<Text>,
}
