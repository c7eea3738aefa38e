//! The text in which facts travel: in a host's report to other agents, and in the replies that commands read.
//!
//! Agents and commands of 0.9 send and read exactly these forms, so they are part of the protocol (native.md has the details of a
//! report). Invariants: no other code writes or parses them. Decoding bounds the facts that it returns, and skips any entry
//! that it does not understand, because a later release may have sent it.

#[cfg(test)]
mod tests;

use super::drain::DrainReason;
use super::report_details::{
    Description, ExplainedDrain, JobCheck, ReportDetails, Section, SiteChangeLine, SiteGroup, SiteRequest,
    SiteResult,
};
use super::status_items::{FindingLine, InfoFailure, InstanceLine, OutOfServiceLine, ServiceCounts, title};
use crate::limits::{
    PROBLEM_TEXT, REPORT_PROBLEMS, REPORT_SITE_CHANGES, SITE_CHECKS, SITE_HOSTS, TAGGED_SITE_CHECKS,
    TAGGED_SITES,
};
use serde::{Deserialize, Serialize};
use villein_core::time::Duration;

// These titles appear in reports only, and in no status.
const BACKEND_PROBES: &str = "Backend probes";
const DRAIN_REASONS: &str = "Drain reasons";
const JOB_CHECKS: &str = "Job checks";
const SITE_GROUPS: &str = "Site groups";
const SITE_CHANGES: &str = "Site changes";

const SITE_UP: &str = "up";
const SITE_DOWN: &str = "down";

/// The results that one host can have: for each site, one at its address and one on each host of its duty.
const SITE_RESULTS: usize = (SITE_CHECKS + TAGGED_SITE_CHECKS * TAGGED_SITES) * (SITE_HOSTS + 1);

const SERVICE_PREFIX: &str = "service ";
const REASON_PREFIX: &str = " (reason: ";
const REASON_SUFFIX: &str = ")";
const CHECK_SEPARATOR: &str = "; ";
const COUNTS_SUFFIX: &str = " healthy";
const CLUSTER_PREFIX: &str = "cluster: ";
const WHY_PREFIX: &str = "'villein why ";

/// One detail of a report on the wire.
///
/// | title | name | text |
/// |---|---|---|
/// | `Drain reasons` | The service or instance; empty for the host | The reason |
/// | `Sites` | `SITE` or `SITE:HOST` | `up` or `down` |
/// | `Site groups` | The name of a site check with a tag | Its sites, with spaces between them |
/// | `Site changes` | The age in seconds | The change |
/// | `Job checks` | The label of the instance | The interval in milliseconds |
/// | `Backend probes` | Empty | Empty |
/// | The title of a [`Section`] | What is described | The description |
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    title: String,
    name: String,
    text: String,
}

impl ReportDetails {
    pub(crate) fn encode(self) -> Vec<Entry> {
        let mut entries = Vec::new();
        let mut add = |title: &str, name, text| entries.push(Entry { title: title.to_owned(), name, text });

        for ExplainedDrain { target, reason } in self.drains {
            if let Some(text) = reason.text() {
                add(DRAIN_REASONS, target, text.to_owned());
            }
        }
        for SiteResult { request, is_up } in self.sites {
            let state = if is_up { SITE_UP } else { SITE_DOWN };
            add(title::SITES, request.encode(), state.to_owned());
        }
        for SiteGroup { check, sites } in self.site_groups {
            add(SITE_GROUPS, check, sites.join(" "));
        }
        for SiteChangeLine { age_seconds, text } in self.site_changes {
            add(SITE_CHANGES, age_seconds.to_string(), text);
        }
        for JobCheck { label, every } in self.job_checks {
            add(JOB_CHECKS, label, every.as_millis().to_string());
        }
        if self.probes_backends {
            add(BACKEND_PROBES, String::new(), String::new());
        }
        for Description { section, name, text } in self.descriptions {
            add(section.title(), name, text);
        }
        entries
    }

    pub(crate) fn decode(entries: Vec<Entry>) -> ReportDetails {
        let mut details = ReportDetails::default();
        for Entry { title, name, text } in entries {
            // Descriptions need no bound of their own: they are shown once, and never kept.
            if let Some(section) = Section::decode(&title) {
                details.descriptions.push(Description { section, name, text });
                continue;
            }
            if name.len() > PROBLEM_TEXT {
                continue;
            }

            match title.as_str() {
                DRAIN_REASONS if details.drains.len() < REPORT_PROBLEMS => {
                    details.drains.extend(ExplainedDrain::decode(name, &text));
                }
                title::SITES if details.sites.len() < SITE_RESULTS => {
                    details.sites.extend(SiteResult::decode(&name, &text));
                }
                SITE_GROUPS if details.site_groups.len() < TAGGED_SITE_CHECKS => {
                    details.site_groups.push(SiteGroup::decode(name, &text));
                }
                SITE_CHANGES if details.site_changes.len() < REPORT_SITE_CHANGES => {
                    details.site_changes.extend(SiteChangeLine::decode(&name, &text));
                }
                JOB_CHECKS if details.job_checks.len() < REPORT_PROBLEMS => {
                    details.job_checks.extend(JobCheck::decode(name, &text));
                }
                BACKEND_PROBES => details.probes_backends = true,
                _ => {}
            }
        }
        details
    }
}

impl ExplainedDrain {
    fn decode(target: String, text: &str) -> Option<ExplainedDrain> {
        let reason = DrainReason::new(text.as_bytes());
        reason.text()?;
        Some(ExplainedDrain { target, reason })
    }
}

impl SiteRequest {
    fn encode(self) -> String {
        match self.host {
            Some(host) => format!("{}:{host}", self.site),
            None => self.site,
        }
    }

    fn decode(name: &str) -> SiteRequest {
        match name.split_once(':') {
            Some((site, host)) => SiteRequest { site: site.to_owned(), host: Some(host.to_owned()) },
            None => SiteRequest { site: name.to_owned(), host: None },
        }
    }
}

impl SiteResult {
    fn decode(name: &str, state: &str) -> Option<SiteResult> {
        let is_up = match state {
            SITE_UP => true,
            SITE_DOWN => false,
            _ => return None,
        };
        Some(SiteResult { request: SiteRequest::decode(name), is_up })
    }
}

impl SiteGroup {
    fn decode(check: String, text: &str) -> SiteGroup {
        let sites = text.split_ascii_whitespace().filter(|site| site.len() <= PROBLEM_TEXT);
        SiteGroup { check, sites: sites.take(TAGGED_SITES).map(str::to_owned).collect() }
    }
}

impl SiteChangeLine {
    fn decode(age_seconds: &str, text: &str) -> Option<SiteChangeLine> {
        let text = text[..text.floor_char_boundary(PROBLEM_TEXT)].to_owned();
        Some(SiteChangeLine { age_seconds: age_seconds.parse().ok()?, text })
    }
}

impl JobCheck {
    fn decode(label: String, millis: &str) -> Option<JobCheck> {
        Some(JobCheck { label, every: Duration::from_millis(millis.parse().ok()?) })
    }
}

impl Section {
    /// Its title in a report, and in the status of a member.
    pub fn title(self) -> &'static str {
        match self {
            Section::Checks => title::CHECKS,
            Section::Services => title::SERVICES,
            Section::ServiceChecks => title::SERVICE_CHECKS,
            Section::Files => title::FILES,
            Section::Duties => title::DUTIES,
        }
    }

    fn decode(title: &str) -> Option<Section> {
        Section::ALL.into_iter().find(|section| section.title() == title)
    }
}

impl<'a> OutOfServiceLine<'a> {
    /// The text `[service NAME ]STATE[ (reason: TEXT)]`.
    pub fn encode(self) -> String {
        let drain = match self.service {
            Some(service) => format!("{SERVICE_PREFIX}{service} {}", self.state),
            None => self.state.to_owned(),
        };
        match self.reason {
            Some(reason) => format!("{drain}{REASON_PREFIX}{reason}{REASON_SUFFIX}"),
            None => drain,
        }
    }

    /// Takes any text. What it does not recognise is the state.
    pub fn decode(text: &'a str) -> OutOfServiceLine<'a> {
        // The reason is split off first, because an operator may have written anything there.
        let (drain, reason) =
            match text.strip_suffix(REASON_SUFFIX).and_then(|rest| rest.split_once(REASON_PREFIX)) {
                Some((drain, reason)) => (drain, Some(reason)),
                None => (text, None),
            };
        match drain.strip_prefix(SERVICE_PREFIX).and_then(|rest| rest.split_once(' ')) {
            Some((service, state)) => OutOfServiceLine { service: Some(service), state, reason },
            None => OutOfServiceLine { service: None, state: drain, reason },
        }
    }
}

impl<'a> InstanceLine<'a> {
    /// The text `STATE[; CHECK]`. The web UI reads it too.
    pub fn encode(self) -> String {
        match self.check {
            Some(check) => format!("{}{CHECK_SEPARATOR}{check}", self.state),
            None => self.state.to_owned(),
        }
    }

    /// Takes any text.
    pub fn decode(text: &'a str) -> InstanceLine<'a> {
        match text.split_once(CHECK_SEPARATOR) {
            Some((state, check)) => InstanceLine { state, check: Some(check) },
            None => InstanceLine { state: text, check: None },
        }
    }
}

impl ServiceCounts {
    /// A text such as `2/3 healthy`.
    pub fn encode(self) -> String {
        format!("{}/{}{COUNTS_SUFFIX}", self.healthy, self.total)
    }

    /// `None` for any other text.
    pub fn decode(text: &[u8]) -> Option<ServiceCounts> {
        let (healthy, total) = str::from_utf8(text).ok()?.strip_suffix(COUNTS_SUFFIX)?.split_once('/')?;
        Some(ServiceCounts { healthy: healthy.parse().ok()?, total: total.parse().ok()? })
    }
}

impl InfoFailure {
    const ALL: [InfoFailure; 3] = [InfoFailure::Check, InfoFailure::FileHeld, InfoFailure::FileNotWritten];

    /// The words with which its line begins.
    pub fn encode(self) -> &'static str {
        match self {
            InfoFailure::Check => "fails",
            InfoFailure::FileHeld => "stays as it is",
            InfoFailure::FileNotWritten => "not written",
        }
    }

    /// `None` if the line reports no failure.
    pub fn decode(line: &str) -> Option<InfoFailure> {
        InfoFailure::ALL.into_iter().find(|failure| line.starts_with(failure.encode()))
    }
}

impl<'a> FindingLine<'a> {
    /// The text `[cluster: ]SENTENCE`.
    pub fn encode(self) -> String {
        let prefix = if self.is_of_cluster { CLUSTER_PREFIX } else { "" };
        format!("{prefix}{}", self.sentence)
    }

    /// Takes any text.
    pub fn decode(text: &'a str) -> FindingLine<'a> {
        match text.strip_prefix(CLUSTER_PREFIX) {
            Some(sentence) => FindingLine { is_of_cluster: true, sentence },
            None => FindingLine { is_of_cluster: false, sentence: text },
        }
    }
}

/// Whether a remedy only points to `villein why NAME`.
pub fn is_why_hint(remedy: &[u8]) -> bool {
    remedy.starts_with(WHY_PREFIX.as_bytes())
}
