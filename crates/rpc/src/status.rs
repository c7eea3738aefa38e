//! The answer of `status`: the health of the cluster or of one member. Serf agents do not support it.

use crate::table::records;
use crate::text::Text;

/// Values of [`Status::verdict`].
pub mod verdict {
    /// Healthy: there are no problems.
    pub const WELL: &str = "well";
    /// There is at least one problem.
    pub const FAULTS: &str = "faults";
    /// Unknown: the agent is partitioned or has not joined yet.
    pub const UNSURE: &str = "unsure";
}

records! {
    derive(Debug, Eq);

    /// Body of `status`.
    pub struct StatusOf {
        /// Name of a member; empty for the whole cluster.
        pub node: Text = "Node",
        /// Whether only the list `Gone` is wanted: when members have failed or left. No other agent is asked for that.
        pub gone: bool = "Gone",
    }

    /// State of the cluster, or of one member.
    pub struct Status {
        /// One of the constants in [`verdict`].
        pub verdict: Text = "Verdict",
        /// The same for people, in a sentence or two.
        pub headline: Text = "Headline",
        /// Hosts that are alive; 0 in the view of a member.
        pub alive: u64 = "Alive",
        /// Those, and the hosts that have failed or are expected back.
        pub hosts: u64 = "Hosts",
        /// The problems, most severe first.
        pub faults: Vec<StatusFault> = "Faults",
        /// Everything else that is worth knowing.
        pub lists: Vec<StatusList> = "Lists",
        /// Time of the answer, in seconds since 1970.
        pub time: i64 = "Time",
        /// Offset of the agent's local time from UTC, in seconds.
        pub offset: i32 = "Offset",
    }

    /// One problem, which several hosts may have.
    pub struct StatusFault {
        /// Severity: `bad` (critical) or `odd` (warning).
        pub weight: Text = "Weight",
        /// Machine-readable kind, such as `failed` or `file`.
        pub kind: Text = "Kind",
        /// The host, file, check or duty, or what failed hosts have in common.
        pub subject: Text = "Subject",
        /// The rest of the line.
        pub text: Text = "Text",
        /// The evidence alone, with which the text ends; may be empty.
        pub why: Text = "Why",
        /// The remedy.
        pub remedy: Text = "Remedy",
        /// Names of all hosts that have it.
        pub hosts: Vec<Text> = "Hosts",
    }

    /// Facts of one kind; never empty.
    pub struct StatusList {
        /// Heading, such as `Duties`.
        pub title: Text = "Title",
        /// The facts.
        pub items: Vec<StatusItem> = "Items",
    }

    /// One fact.
    pub struct StatusItem {
        /// Its subject.
        pub name: Text = "Name",
        /// The rest of its line.
        pub text: Text = "Text",
        /// Its time, in seconds since 1970; 0 if it has none.
        pub at: i64 = "At",
    }
}
