//! The reply to `doctor`. Serf agents do not support it.

use crate::decode;
use crate::response::{DecodeError, FromReply};
use crate::table::records;
use crate::text::Text;

/// In the reply to `audit`, the code for a host that could not be examined, or only in part.
pub const NOT_EXAMINED: &str = "not-examined";

records! {
    derive(Debug, Eq);

    /// A problem or an informational note.
    pub struct Finding {
        /// Severity: `bad` (critical), `odd` (warning) or `note` (info).
        pub weight: Text = "Weight",
        /// Name of the node that it is about.
        pub node: Text = "Node",
        /// Description of the problem.
        pub what: Text = "What",
        /// The remedy; may be empty.
        pub remedy: Text = "Remedy",
        /// Its stable code. Only the replies to `doctor` and `audit` have one.
        pub code: Text = "Code" unless "",
    }
}

impl FromReply for Vec<Finding> {
    fn from_reply(object: &[u8]) -> Result<Vec<Finding>, DecodeError> {
        decode::record(object)
    }
}
