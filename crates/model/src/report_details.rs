//! The details of a host's report: drain reasons, results of site checks, intervals of job checks, and descriptions.
//!
//! These are plain values. [`report_codec`](super::report_codec) has the text in which they travel.

use super::drain::DrainReason;
use villein_core::time::Duration;

/// What a host reports beside its problems.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReportDetails {
    /// The drains for which the operator has given a reason.
    pub drains: Vec<ExplainedDrain>,
    pub sites: Vec<SiteResult>,
    pub site_groups: Vec<SiteGroup>,
    /// The newest first.
    pub site_changes: Vec<SiteChangeLine>,
    pub job_checks: Vec<JobCheck>,
    /// Whether its files list backends that it probes.
    pub probes_backends: bool,
    /// Empty unless the caller has asked for them.
    pub descriptions: Vec<Description>,
}

impl ReportDetails {
    /// The reason for the drain of a service or an instance, or of the host if `target` is empty.
    pub fn drain_reason(&self, target: &str) -> DrainReason {
        let drain = self.drains.iter().find(|drain| drain.target == target);
        drain.map_or_default(|drain| drain.reason.clone())
    }

    /// The descriptions in one section.
    pub fn section(&self, section: Section) -> impl Iterator<Item = &Description> {
        self.descriptions.iter().filter(move |description| description.section == section)
    }
}

/// A drain with the operator's reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExplainedDrain {
    /// The service or instance; empty for the whole host.
    pub target: String,
    pub reason: DrainReason,
}

/// One request of a site check.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SiteRequest {
    /// The name of the check, which has no colon.
    pub site: String,
    /// The host of the site's duty that is asked; `None` for the URL as it is written.
    pub host: Option<String>,
}

/// Whether a request of a site check passes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SiteResult {
    pub request: SiteRequest,
    pub is_up: bool,
}

/// The sites of a check with a tag. If many of them fail together, their problem has the name of that check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SiteGroup {
    pub check: String,
    /// Host names, which have no space.
    pub sites: Vec<String>,
}

/// A recent failure or recovery of sites. It is only shown to people.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SiteChangeLine {
    pub age_seconds: u64,
    /// The rest of a sentence that begins with the reporting host.
    pub text: String,
}

/// The interval at which a host checks a scheduled job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobCheck {
    /// The label of the instance that watches the job.
    pub label: String,
    pub every: Duration,
}

/// A sentence about one check, service, file or duty. It is only shown to people.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Description {
    pub section: Section,
    /// The name or path of what it describes.
    pub name: String,
    pub text: String,
}

/// What a [`Description`] is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Section {
    /// The last result of a host check.
    Checks,
    /// The last result of an instance's check.
    Services,
    /// How an instance is checked.
    ServiceChecks,
    Files,
    Duties,
}

impl Section {
    /// All sections, in the order in which a report has them.
    pub const ALL: [Section; 5] =
        [Section::Checks, Section::Services, Section::ServiceChecks, Section::Files, Section::Duties];
}
