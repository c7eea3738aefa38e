//! The lists of a status, and the facts that commands take from an agent's lines.
//!
//! These are plain values. [`report_codec`](super::report_codec) has the text in which they travel.

use villein_core::text::Text;
use villein_rpc::response::StatusItem;

/// Titles that identify lists, in a status and in the reports of other agents. Programs match them.
pub mod title {
    /// Drained hosts and services, and hosts that are expected back.
    pub const OUT_OF_SERVICE: &str = "Out of service";
    /// Changes of members and moves of duties during the last day.
    pub const CHANGES: &str = "Changes";
    pub const CHECKS: &str = "Checks";
    /// Facts that are no problem.
    pub const NOTES: &str = "Notes";
    /// Services with their health.
    pub const SERVICES: &str = "Services";
    pub const SERVICE_CHECKS: &str = "Service checks";
    pub const FILES: &str = "Files";
    pub const DUTIES: &str = "Duties";
    /// The sites that answer.
    pub const SITES: &str = "Sites";
    pub const JOBS: &str = "Jobs";
}

pub fn item(name: impl Into<Text>, text: impl Into<Text>) -> StatusItem {
    StatusItem { name: name.into(), text: text.into(), at: 0 }
}

/// An item of [`title::OUT_OF_SERVICE`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutOfServiceLine<'a> {
    /// The drained service or instance; `None` if the item is about its whole host.
    pub service: Option<&'a str>,
    /// Such as `drained 5 s ago`.
    pub state: &'a str,
    /// The operator's reason for the drain.
    pub reason: Option<&'a str>,
}

/// An item of [`title::SERVICES`] in the status of one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InstanceLine<'a> {
    /// Such as `port 80, healthy`. It has no semicolon.
    pub state: &'a str,
    /// The last result of the instance's check, such as `its check passes`; `None` if its host has reported none.
    pub check: Option<&'a str>,
}

/// An item of [`title::SERVICES`] in the cluster's status.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServiceCounts {
    /// The healthy instances of the service.
    pub healthy: u32,
    /// All of its instances.
    pub total: u32,
}

/// A failure that `info` shows in the line of a check, service or file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InfoFailure {
    /// The check fails.
    Check,
    /// The generated file is held back.
    FileHeld,
    /// The last update of the generated file has failed.
    FileNotWritten,
}

/// What a finding of `doctor` says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FindingLine<'a> {
    /// Whether it is about no host. Its record still has the name of the agent that found it.
    pub is_of_cluster: bool,
    /// The problem.
    pub sentence: &'a str,
}
