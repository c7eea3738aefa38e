//! The findings of `doctor`. Agents of Serf do not know it.

use crate::decode;
use crate::response::{DecodeError, FromReply};
use crate::table::records;
use crate::text::Text;

records! {
    derive(Debug, Eq);

    /// Something that was found.
    pub struct Finding {
        /// `bad`, `odd`, or `note` if nothing is wrong.
        pub weight: Text = "Weight",
        /// Name of the node that it is about.
        pub node: Text = "Node",
        /// The fault.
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
