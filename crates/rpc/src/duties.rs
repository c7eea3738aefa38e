//! The requests that move a duty and report on its guard. [`Duties`](crate::response::Duties) is the list of all.

use crate::table::records;
use crate::text::Text;

records! {
    derive(Debug, Eq);

    /// Body of `move-duty`.
    pub struct MoveDuty {
        /// Name of the duty.
        pub name: Text = "Name",
        /// The standby that is to lead; empty for the first one.
        pub to: Text = "To",
    }

    /// Body of the reply to `move-duty`.
    pub struct Moved {
        /// The previous leader; empty if it is unknown.
        pub from: Text = "From",
        /// The new leader.
        pub to: Text = "To",
    }

    /// Body of `dismiss-moves`.
    pub struct DismissMoves {
        /// Name of the duty.
        pub name: Text = "Name",
    }

    /// Body of `guard-status`.
    pub struct GuardReport {
        /// Name of the duty.
        pub name: Text = "Name",
        /// The status, as JSON.
        pub status: Text = "Status",
    }
}
