//! What a program follows with the requests `watch` and `state` (rpc.md 11).

use crate::table::records;
use crate::text::Text;

/// `Event` of the record of `watch` that has all members.
pub const MEMBER_LIST: &str = "member-list";

/// `Event` of the record of `watch` whose members only have names: those of the services that have changed.
pub const SERVICE_CHANGED: &str = "service-change";

/// The values of [`AgentState`].
pub mod state {
    /// The agent does not know its cluster yet.
    pub const JOINING: &str = "joining";
    /// Its view is complete.
    pub const CONNECTED: &str = "connected";
    /// It has lost most of its cluster, or is finding it again.
    pub const PARTITIONED: &str = "partitioned";
    /// It exits, because another member has its name.
    pub const NAME_TAKEN: &str = "name-taken";
}

records! {
    derive(Debug, Eq);

    /// Body of `state`, and of its reply.
    pub struct AgentState {
        /// One of the words in [`state`].
        pub state: Text = "State",
    }
}
