//! Flags of `config`.

use clap::Args;
use std::path::PathBuf;
use villein_core::text::Text;

use super::RpcArgs;
use super::kinds::Kinds;

const NOTES: &str = "\
Without a PATH, the running agent reports its settings, and the changes that
wait for a restart. If no agent runs, the files in /etc/villein are shown.
With files or directories, no agent is asked.

Keys and tokens are hidden. Commands and URLs can still hold secrets, so review
the output before you share it.

  villein config | grep dns
  villein config /etc/villein new.json";

/// Flags and arguments of `config`.
#[derive(Args, Debug)]
#[command(after_help = NOTES)]
pub(crate) struct ConfigArgs {
    /// Output format: text or json [default: text]
    #[arg(long, text = "FORMAT", default_value = "text")]
    pub(crate) format: Text,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(hide = true, path = "[PATH...]")]
    pub(crate) paths: Vec<PathBuf>,
}
