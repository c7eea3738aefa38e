//! The reply to `doctor`. Serf agents do not support it.

use crate::decode;
use crate::response::{DecodeError, FromReply};
use crate::table::records;
use crate::text::Text;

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
    }
}

impl FromReply for Vec<Finding> {
    fn from_reply(object: &[u8]) -> Result<Vec<Finding>, DecodeError> {
        decode::record(object)
    }
}
