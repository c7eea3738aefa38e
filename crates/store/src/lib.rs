//! An implementation detail of Villein: the replicated log of a cluster, on TiKV's `raft`.
//!
//! `Replica` is a pure machine. `log` and `wire` are what the engine stores and sends, `file` is the format on the disk,
//! `voters` is what the leader decides, and `kv` has keys and sessions. `docs/protocol/store.md` specifies them.

#![expect(missing_docs, reason = "docs/protocol/store.md specifies these types")]

mod digest;
mod file;
mod kv;
mod log;
mod replica;
mod state;
mod transfer;
mod voters;
mod wire;

pub use self::file::{DiskOp, Header, Salvage, Unreadable, read, salvage};
pub use self::log::Log;
pub use self::replica::{Action, Input, Replica};
pub use self::voters::{Decision, Hosts, Reconfiguration, View};
pub use self::wire::Packet;

#[cfg(test)]
mod tests;
