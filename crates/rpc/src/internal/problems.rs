//! The complete replies to `status` and `doctor`. The released records are frozen, and their clients ignore the further fields.

use crate::client::{Client, RpcError};
use crate::decode;
use crate::internal::{AnyRequest, call};
use crate::request::{Doctor, StatusOf};
use crate::response::{self, DecodeError, FromReply, StatusList};
use crate::table::records;
use crate::text::Text;

/// In the reply to `audit`, the code for a host that could not be examined, or only in part.
pub const NOT_EXAMINED: &str = "not-examined";

/// The values of `health` in a [`SiteStatus`] and its hosts.
pub mod site_health {
    /// The requests pass.
    pub const HEALTHY: &str = "healthy";
    /// They fail, always or intermittently.
    pub const UNHEALTHY: &str = "unhealthy";
    /// There is no result.
    pub const UNKNOWN: &str = "unknown";
}

records! {
    derive(Debug, Eq);

    /// [`response::Status`], with codes.
    pub struct Status {
        /// See [`response::Status::verdict`].
        pub verdict: Text = "Verdict",
        /// See [`response::Status::headline`].
        pub headline: Text = "Headline",
        /// See [`response::Status::alive`].
        pub alive: u64 = "Alive",
        /// See [`response::Status::hosts`].
        pub hosts: u64 = "Hosts",
        /// See [`response::Status::faults`].
        pub faults: Vec<StatusFault> = "Faults",
        /// See [`response::Status::lists`].
        pub lists: Vec<StatusList> = "Lists",
        /// See [`response::Status::time`].
        pub time: i64 = "Time",
        /// See [`response::Status::offset`].
        pub offset: i32 = "Offset",
        /// Since 0.9: the sites that hosts check, the failing ones first.
        pub sites: Vec<SiteStatus> = "Sites" unless Vec::<SiteStatus>::new(),
        /// Since 0.9: the scheduled jobs, the overdue ones first.
        pub jobs: Vec<JobStatus> = "Jobs" unless Vec::<JobStatus>::new(),
    }

    /// The results of the checks of one site.
    pub struct SiteStatus {
        /// The name of its check.
        pub name: Text = "Name",
        /// Its [`site_health`] at its address. One observer that fails makes it unhealthy.
        pub health: Text = "Health",
        /// The duty that its check names. An agent that lacks the check lists the duties that fit its hosts best.
        pub duties: Vec<Text> = "Duties",
        /// Its result on each host of its duty.
        pub hosts: Vec<HostHealth> = "Hosts",
        /// The result that each host with the check gets at its address.
        pub observers: Vec<HostHealth> = "Observers",
    }

    /// A scheduled job.
    pub struct JobStatus {
        /// The name of the service that watches it.
        pub name: Text = "Name",
        /// `healthy`, `overdue` or `unknown`.
        pub health: Text = "Health",
        /// The health of each instance of that service.
        pub hosts: Vec<HostHealth> = "Hosts",
    }

    /// The result of a check that concerns one host.
    pub struct HostHealth {
        /// The name of the host.
        pub node: Text = "Node",
        /// A [`site_health`], or for a job the health of an instance.
        pub health: Text = "Health",
    }

    /// [`response::StatusFault`], with its code.
    pub struct StatusFault {
        /// See [`response::StatusFault::weight`].
        pub weight: Text = "Weight",
        /// See [`response::StatusFault::kind`].
        pub kind: Text = "Kind",
        /// See [`response::StatusFault::subject`].
        pub subject: Text = "Subject",
        /// See [`response::StatusFault::text`].
        pub text: Text = "Text",
        /// See [`response::StatusFault::why`].
        pub why: Text = "Why",
        /// See [`response::StatusFault::remedy`].
        pub remedy: Text = "Remedy",
        /// See [`response::StatusFault::hosts`].
        pub hosts: Vec<Text> = "Hosts",
        /// Its stable code. Agents before 0.7 send neither this field nor the next two.
        pub code: Text = "Code",
        /// The bare name of its file, check, duty, service or instance; may be empty.
        pub name: Text = "Name",
        /// The position of the problem that it follows from, counted from 1; 0 if there is none.
        pub cause: u64 = "Cause" unless 0,
        /// Since 0.8: the planned work or the outage that explains it, as a sentence; empty if nothing does.
        pub explanation: Text = "Explanation" unless "",
    }

    /// [`response::Finding`], with its code.
    pub struct Finding {
        /// See [`response::Finding::weight`].
        pub weight: Text = "Weight",
        /// See [`response::Finding::node`].
        pub node: Text = "Node",
        /// See [`response::Finding::what`].
        pub what: Text = "What",
        /// See [`response::Finding::remedy`].
        pub remedy: Text = "Remedy",
        /// Its stable code; empty from agents before 0.7.
        pub code: Text = "Code",
    }
}

impl StatusFault {
    /// The index of its cause among all problems of its status.
    pub fn cause_in(&self, all: &[StatusFault]) -> Option<usize> {
        usize::try_from(self.cause.checked_sub(1)?).ok().filter(|at| *at < all.len())
    }
}

/// Does what [`Client::status`] does, with all fields of the reply.
pub fn status(client: &mut Client, node: Text) -> Result<Status, RpcError> {
    call(client, &AnyRequest::Status(StatusOf { node, gone: false }))
}

/// Does what [`Client::doctor`] does, with all fields of the reply.
pub fn doctor(client: &mut Client, nodes: Vec<Text>) -> Result<Vec<Finding>, RpcError> {
    call(client, &AnyRequest::Doctor(Doctor { nodes }))
}

impl FromReply for Vec<Finding> {
    fn from_reply(object: &[u8]) -> Result<Vec<Finding>, DecodeError> {
        decode::record(object)
    }
}

impl From<response::Status> for Status {
    fn from(released: response::Status) -> Status {
        let response::Status { verdict, headline, alive, hosts, faults, lists, time, offset } = released;
        let faults = faults.into_iter().map(StatusFault::from).collect();
        Status { verdict, headline, alive, hosts, faults, lists, time, offset, ..Status::default() }
    }
}

impl From<response::StatusFault> for StatusFault {
    fn from(released: response::StatusFault) -> StatusFault {
        let response::StatusFault { weight, kind, subject, text, why, remedy, hosts } = released;
        StatusFault { weight, kind, subject, text, why, remedy, hosts, ..StatusFault::default() }
    }
}

impl From<response::Finding> for Finding {
    fn from(response::Finding { weight, node, what, remedy }: response::Finding) -> Finding {
        Finding { weight, node, what, remedy, code: Text::default() }
    }
}
