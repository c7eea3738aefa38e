//! The requests that list and change the voters, or ask whether the quorum can spare a host, and their replies.

use crate::table::records;
use crate::text::Text;

/// Refusal of an agent that has no voters. Clients compare the text.
pub const NO_VOTERS: &str =
    "no voters are configured: set lease_voters to the names of 1, 3, 5 or 7 hosts, on all hosts";

/// Refusal of an agent that has not read its voter list yet.
pub const VOTERS_UNKNOWN: &str = "the agent is starting; try again";

/// A refusal as people should read it.
pub fn reworded(refusal: &[u8]) -> &[u8] {
    if refusal == NO_VOTERS.as_bytes() {
        b"no voters are configured: run 'villein init' on one host, or set lease_voters on all"
    } else {
        refusal
    }
}

/// The values of [`MarginFor`].
pub mod intent {
    /// The host is about to be drained.
    pub const DRAIN: &str = "drain";
    /// Some of its services or instances are.
    pub const DRAIN_SERVICES: &str = "drain-services";
    /// It is about to leave.
    pub const LEAVE: &str = "leave";
    /// Its reservation ends.
    pub const NONE: &str = "none";
}

records! {
    derive(Debug, Eq);

    /// Body of the reply to `voters`.
    pub struct Voters {
        /// ID of the store; empty without one.
        pub store: Text = "Store",
        /// The store's leader; empty if none answers.
        pub leader: Text = "Leader",
        /// The voters and learners.
        pub voters: Vec<VoterInfo> = "Voters",
        /// The voters that an operator has chosen; empty if the leader chooses.
        pub pinned: Vec<Text> = "Pinned",
        /// How many more voters may fail, under both lists during a change; -1 without a quorum.
        pub tolerates: i64 = "Tolerates",
        /// What a change waits for; empty if there is none.
        pub change: Text = "Change",
        /// Time left of that wait; 0 if it is unknown.
        pub seconds: u64 = "Seconds",
        /// Version of the store's log; 0 if it is unknown.
        pub log_version: u64 = "LogVersion",
        /// Whether the leader has set the following fields.
        pub is_observed: bool = "Observed",
        /// Seconds since the last commit.
        pub last_commit: u64 = "LastCommit",
        /// Seconds for which an entry has been waiting, once that is too long; otherwise 0.
        pub stalled: u64 = "Stalled",
        /// Keys in the store.
        pub keys: u64 = "Keys",
        /// Bytes of their names and values.
        pub bytes: u64 = "Bytes",
        /// Sessions in the store.
        pub sessions: u64 = "Sessions",
    }

    /// One voter or learner.
    pub struct VoterInfo {
        /// Name of the member.
        pub node: Text = "Node",
        /// ID of its replica; empty in a static list.
        pub id: Text = "ID",
        /// Its gossip address.
        pub address: Text = "Address",
        /// Its tag `zone`.
        pub zone: Text = "Zone",
        /// `voter`, `joining`, `leaving` or `learner`.
        pub role: Text = "Role",
        /// Empty if it works.
        pub why: Text = "Why",
        /// Seconds for which it has lacked an entry.
        pub lag: u64 = "Lag",
        /// Seconds for which it has not answered the leader.
        pub silence: u64 = "Silence",
    }

    /// Body of `change-voters`.
    pub struct ChangeVoters {
        /// `init`, `set`, `auto`, `dismiss` or `recover`.
        pub action: Text = "Action",
        /// For `set`, the voters; for `recover`, those that are off.
        pub names: Vec<Text> = "Names",
        /// Without it, `recover` only says what it would do.
        pub is_confirmed: bool = "Confirmed",
        /// For `recover`, the host whose log the store continues from.
        pub source: Text = "Source" unless "",
    }

    /// Body of the reply to `change-voters`.
    pub struct VotersChanged {
        /// Whether the request is committed. If not, nothing has changed.
        pub is_done: bool = "Done",
        /// For `init`: the lone agent needs an encryption key first.
        pub needs_key: bool = "NeedsKey",
        /// For `recover`: the voters that must be off.
        pub lost: Vec<Text> = "Lost",
        /// The host whose log the store continues from; empty if none has one.
        pub source: Text = "Source",
        /// Time until leases are granted again.
        pub seconds: u64 = "Seconds",
        /// If that log has no owner, the name of the host that has written it, its age and its number of keys, as a phrase.
        pub unowned: Text = "Unowned",
        /// Whether the recovery founds a new store, because no member knows the earlier one.
        pub is_new_store: bool = "NewStore",
        /// The hosts whose logs are newer than the source's, or cannot be compared with it.
        pub passed_over: Vec<Text> = "PassedOver",
        /// The hosts that have not reported whether they have a log.
        pub unknown: Vec<Text> = "Unknown",
    }

    /// Body of `margin`.
    pub struct MarginFor {
        /// One of the words in [`intent`].
        pub intent: Text = "Intent",
        /// Whether hosts that ask later are to allow for this one. That lasts for 10 s, or until the intent `none`.
        pub reserves: bool = "Reserve",
    }

    /// Body of the reply to `margin`.
    pub struct Margin {
        /// Empty, or a sentence which says that the quorum needs this host.
        pub warning: Text = "Warning",
        /// The hosts that have reserved earlier. Their drains may not be visible yet.
        pub earlier: Vec<Text> = "Earlier",
        /// The duties in this host's configuration.
        pub duties: Vec<Text> = "Duties",
        /// Whether this host may have a copy of the store, and no other host has reported one that is as new.
        pub has_last_copy: bool = "LastCopy",
        /// Whether a restart of the agent would end a drain, because the agent can store it nowhere.
        pub forgets_drains: bool = "ForgetsDrains" unless false,
    }
}
