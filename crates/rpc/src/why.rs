//! The answer of `why` about a member, a duty, a service or a site. Serf agents do not support it.

use crate::lease::DutyAddresses;
use crate::table::records;
use crate::text::Text;

records! {
    derive(Debug, Eq);

    /// Observations of agents about a member's last failure, or the history of a duty or service.
    pub struct Account {
        /// Number of failures or unplanned moves in the last day.
        pub failures: u64 = "Failures",
        /// Name of the member, duty or service.
        pub node: Text = "Node",
        /// Present status, as in [`Member`](crate::response::Member), or `duty`; otherwise empty.
        pub status: Text = "Status",
        /// The observations, in chronological order.
        pub traces: Vec<Trace> = "Traces",
        /// The floating addresses of the duty with this name.
        pub addresses: Vec<DutyAddresses> = "Addresses" if has_details,
        /// Whether a service has this name, or has had it in the last day.
        pub is_service: bool = "IsService" if has_details,
        /// The latest changes of that service and its hosts, in chronological order.
        pub service_changes: Vec<Trace> = "ServiceChanges" if has_details,
        /// Whether a host checks a site with this name, or remembers a failure of it.
        pub is_site: bool = "IsSite" unless false,
        /// The services that name that site in a tag.
        pub site_services: Vec<Text> = "SiteServices" unless Vec::<Text>::new(),
        /// Its failures and recoveries, with the changes that preceded them, in chronological order.
        pub site_changes: Vec<Trace> = "SiteChanges" unless Vec::<Trace>::new(),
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

impl Account {
    /// Whether the reply has its three optional fields, which are sent together.
    fn has_details(&self) -> bool {
        self.is_service || !self.addresses.is_empty()
    }
}
