//! The requests `drain-with-reason` and `await-drain`, and the notes in the reply to the latter.

use crate::request::Heed;
use crate::table::records;
use crate::text::Text;

/// `Weight` of the entry in the reply to `await-drain` which says that the quorum needs this host. It is no blocker.
pub const NEEDS_VOTE: &str = "quorum";

/// The entries of the reply to `await-drain` that name a member which was not asked.
pub mod unasked {
    /// Their `Weight`.
    pub const WEIGHT: &str = "unasked";
    /// `What` of a failed member.
    pub const FAILED: &str = "failed";
    /// `What` of a member that has left or is leaving.
    pub const LEFT: &str = "left";
    /// `What` of a live member whose agent cannot confirm a drain.
    pub const UNSUPPORTED: &str = "unsupported";
}

records! {
    derive(Debug, Eq);

    /// Body of `drain-with-reason`.
    pub struct DrainWithReason {
        /// Name of the service, or `@ID` for an instance; empty for the host.
        pub name: Text = "Name",
        /// Time after which the drain ends automatically; 0 for never.
        pub seconds: u64 = "Seconds",
        /// What `status` shows beside the drain.
        pub reason: Text = "Reason",
        /// Whether another change follows at once, with which this one is announced. It does not apply to the host.
        pub has_more: bool = "More" unless false,
    }

    /// Body of `await-drain`.
    pub struct AwaitDrain {
        /// Name of the service; empty for the host.
        pub service: Text = "Service",
        /// True to wait until the host is in service, false to wait until it is drained.
        pub work: bool = "Work",
        /// Whether to wait for the end of its duties as well.
        pub duties: bool = "Duties",
        /// Timeout in nanoseconds.
        pub timeout: u64 = "Timeout",
        /// Whether the reply is to name the members that were not asked.
        pub unasked: bool = "Unasked",
        /// Whether to wait until the quorum holds without this host.
        pub quorum: bool = "Quorum",
        /// Whether another barrier follows, whose fixed waits cover this one too.
        pub has_more: bool = "More" unless false,
    }
}

impl From<Heed> for AwaitDrain {
    fn from(Heed { service, work, duties, timeout }: Heed) -> AwaitDrain {
        AwaitDrain { service, work, duties, timeout, unasked: true, quorum: duties, has_more: false }
    }
}
