//! Flags of `expel`.

use clap::Args;
use villein_core::text::Text;

use super::{Kinds, RpcArgs};
use crate::help;

/// Flags and arguments of `expel`.
#[derive(Args, Debug)]
#[command(after_help = help::EXPEL_NOTES)]
pub(crate) struct ExpelArgs {
    /// Take the step without asking whether the other hosts are ready
    #[arg(long, switch = false)]
    pub(crate) force: bool,
    /// Leave these members behind; they are locked out until they get the new key
    #[arg(long, text = "NAME,...", default_value = "")]
    pub(crate) ignore: Text,
    /// For seal: go ahead although the other voters have no quorum
    #[arg(long, switch = false)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "[seal [HOST,...] | install | use | finish | cancel]")]
    pub(crate) words: Vec<Text>,
}
