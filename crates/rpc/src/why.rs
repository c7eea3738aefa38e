//! The answer of `why` about a member. Serf agents do not support it.

use crate::table::records;
use crate::text::Text;

records! {
    derive(Debug, Eq);

    /// Observations of agents about a member's last failure.
    pub struct Account {
        /// Number of times that it was marked as failed in the last day.
        pub failures: u64 = "Failures",
        /// Name of the member.
        pub node: Text = "Node",
        /// Present status, as in [`Member`](crate::response::Member); empty if it is not a member.
        pub status: Text = "Status",
        /// The observations, in chronological order.
        pub traces: Vec<Trace> = "Traces",
    }

    /// One node's observation of a member.
    pub struct Trace {
        /// Seconds since 1970.
        pub at: i64 = "At",
        /// Name of the node that saw it.
        pub by: Text = "By",
        /// Machine-readable kind, such as `silent`.
        pub kind: Text = "Kind",
        /// Offset of the agent's local time from UTC, in seconds.
        pub offset: i32 = "Offset",
        /// Rest of a sentence that begins with the name of the node that saw it.
        pub what: Text = "What",
    }
}
