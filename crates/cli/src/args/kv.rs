//! Flags of `kv`.

use clap::Args;
use villein_core::text::Text;

use super::{Kinds, RpcArgs};
use crate::help;

/// Flags and arguments of `kv`.
#[derive(Args, Debug)]
#[command(after_help = help::KV_NOTES)]
pub(crate) struct KvArgs {
    /// For get, watch and delete: all keys that begin with KEY
    #[arg(long, switch = false)]
    pub(crate) recurse: bool,
    /// For delete -recurse: also keys that only begin with the same letters, or with the prefix / all keys
    #[arg(long, switch = false)]
    pub(crate) all: bool,
    /// For import: replace the values that differ from those in the file
    #[arg(long, switch = false)]
    pub(crate) overwrite: bool,
    /// For import: store only the keys that do not exist
    #[arg(long, switch = false)]
    pub(crate) missing: bool,
    /// For put and delete: only if the key has this index, or with 0 if it does not exist; otherwise exit with 2
    #[arg(long, text = "INDEX")]
    pub(crate) cas: Option<Text>,
    /// For put: a number to store with the value
    #[arg(long, text = "NUMBER")]
    pub(crate) flags: Option<Text>,
    /// For put, delete and import: below an encrypted prefix, store as it is what this host cannot encrypt or verify
    #[arg(long, switch = false)]
    pub(crate) force: bool,
    /// Read without a quorum; the result may be outdated
    #[arg(long, switch = false)]
    pub(crate) stale: bool,
    /// For export: read this log of the store, without an agent
    #[arg(long, text = "FILE")]
    pub(crate) log: Option<Text>,
    /// Output format: text, or json, which has the index [default: text]
    #[arg(long, text = "FORMAT", default_value = "text")]
    pub(crate) format: Text,
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[arg(words = "ACTION [KEY [VALUE]]")]
    pub(crate) words: Vec<Text>,
}
