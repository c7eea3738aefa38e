//! Flags of `duties`.

use clap::Args;
use villein_core::text::Text;

use super::{Kinds, RpcArgs};
use crate::help;

/// Flags and arguments of `duties`.
#[derive(Args, Debug)]
#[command(after_help = help::DUTIES_NOTES)]
pub struct DutiesArgs {
    /// Stop reporting that a duty has failed over repeatedly or has run on two hosts, as after a drill. Later failovers count anew
    #[arg(long, text = "NAME")]
    pub(crate) dismiss: Option<Text>,
    /// Release a stuck duty on this host. Confirms that you have stopped it by hand, so that a standby can take over
    #[arg(long, text = "NAME")]
    pub ended: Option<Text>,
    /// Move the duty although the new leader lacks one of its addresses
    #[arg(long, switch = false)]
    pub(crate) force: bool,
    /// Output format: text or json [default: text]
    #[arg(long, text = "FORMAT", default_value = "text")]
    pub format: Text,
    /// Move a duty to a standby, and wait until that host leads
    #[arg(long = "move", text = "NAME")]
    pub(crate) moved: Option<Text>,
    /// The standby that takes over in a move [default: the first one that has the leader's addresses]
    #[arg(long, text = "HOST")]
    pub(crate) to: Option<Text>,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "[NAME... | move NAME]")]
    pub(crate) words: Vec<Text>,
}
