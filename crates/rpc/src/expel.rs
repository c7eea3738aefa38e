//! The request `expel` and its reply (rpc.md 12).

use crate::table::records;
use crate::text::Text;
use std::collections::BTreeMap;
use std::fmt;

records! {
    derive(Eq);

    /// Body of `expel`. Its `Debug` does not show the key.
    pub struct Expel {
        /// `list`, `seal`, `install`, `use`, `finish` or `cancel`.
        pub step: Text = "Step",
        /// For `seal`: the stolen hosts.
        pub names: Vec<Text> = "Names",
        /// For `install`: the new key, in base64.
        pub key: Text = "Key",
        /// Members that are left behind.
        pub ignored: Vec<Text> = "Ignored",
        /// Whether to take the step without asking any member.
        pub is_forced: bool = "Force",
        /// For `seal`: whether to go ahead although the voters lose their quorum.
        pub is_confirmed: bool = "Confirmed",
    }
}

records! {
    derive(Debug, Eq);

    /// Body of the reply to `expel`.
    pub struct Expelled {
        /// Whether the step is taken and stored. If not, nothing has changed.
        pub is_done: bool = "Done",
        /// The hosts that are not ready for the step, each with a phrase. For `list`, all hosts.
        pub hosts: BTreeMap<Text, Text> = "Hosts",
        /// Empty, or what else the step waits for. That needs no operator.
        pub awaits: Text = "Awaits",
        /// The stolen hosts.
        pub names: Vec<Text> = "Names",
        /// Whether the voters have no quorum without those and the ignored ones.
        pub needs_recovery: bool = "NeedsRecovery",
    }
}

impl fmt::Debug for Expel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Expel").field("step", &self.step).field("names", &self.names).finish_non_exhaustive()
    }
}
