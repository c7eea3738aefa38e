//! Bounds for responses that list the cluster or the store.

use villein_core::time::Duration;

/// Work after which a step of a list ends, in looks at an element. That takes a few milliseconds.
pub const STEP_WORK: usize = 4096;

/// Work for an element that is decoded, filtered or encoded, in the same unit.
pub const ELEMENT_WORK: usize = 16;

/// Steps of a regular expression, each for one state and one byte, that take as long as a look at an element.
pub(crate) const MATCH_STEPS_PER_LOOK: usize = 128;

/// Bytes after which a step ends. A client that stops reading holds about this much output.
pub const STEP_BYTES: usize = 256 << 10;

/// Bytes of encoded pieces that each protocol keeps, and again of the snapshots that nobody reads. Clients that are further
/// apart than this encode their pieces themselves.
pub const LISTING_CACHE_BYTES: usize = 8 << 20;

/// Bytes of the snapshots that nobody reads, for RPC. Each has a copy of all members, so a large cluster keeps only the latest.
pub const RPC_SNAPSHOT_BYTES: usize = 1 << 20;

/// Bytes at the beginning of a list that are kept for a later client. The rest is kept only while several clients read it.
pub const LISTING_KEPT_BYTES: usize = 2 << 20;

/// Interval after which a list that no client has asked for is dropped.
pub const LISTING_SWEEP: Duration = Duration::from_secs(5);
