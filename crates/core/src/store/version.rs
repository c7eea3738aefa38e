//! The version of the log, which says what its entries may contain and how they apply (store.md 8).
//!
//! Invariant: the meaning of a released version never changes. A new command, or another limit of the replicated state, needs a
//! new version, or replicas of two releases would apply the same entry differently.

use super::kv::limits;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogVersion(pub u8);

impl LogVersion {
    /// Every log begins with it. Release 0.5 supports no other.
    pub const FIRST: LogVersion = LogVersion(1);
    /// Keys may be longer than [`limits::SHORT_KEY`].
    pub const LONG_KEYS: LogVersion = LogVersion(2);
    /// The highest that this release supports.
    pub const LATEST: LogVersion = LogVersion::LONG_KEYS;

    /// The lowest version that allows a key or prefix.
    pub fn for_key(key: &[u8]) -> LogVersion {
        if key.len() > limits::SHORT_KEY { LogVersion::LONG_KEYS } else { LogVersion::FIRST }
    }
}

impl Default for LogVersion {
    fn default() -> LogVersion {
        LogVersion::FIRST
    }
}
