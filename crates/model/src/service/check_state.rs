//! The state of one check. Only its own host knows it; other hosts get the verdict of the whole instance.

use super::endpoint::Endpoint;
use crate::drain::DrainReason;
use serde::Serialize;
use villein_core::time::Duration;

/// The statuses of Consul, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    Passing,
    /// It counts as healthy everywhere but in the Consul API.
    Warning,
    /// It fails, or has not passed yet.
    Critical,
}

/// How a check is known to clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CheckIdentity {
    /// Empty for the default, which follows from its instance and its number.
    pub id: String,
    /// Its position among several checks without an ID, from 1; otherwise 0.
    pub number: usize,
    pub name: String,
    pub notes: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckState {
    /// The service and the ID of its instance; both are empty for a check of the host.
    pub service: String,
    pub instance: String,
    pub identity: CheckIdentity,
    /// Consul's word for its method.
    pub kind: &'static str,
    /// `None` if the agent does not run it.
    pub schedule: Option<Schedule>,
    pub status: Status,
    pub output: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Schedule {
    pub every: Duration,
    pub timeout: Duration,
}

impl Status {
    pub fn word(self) -> &'static str {
        match self {
            Status::Passing => "passing",
            Status::Warning => "warning",
            Status::Critical => "critical",
        }
    }
}

impl CheckIdentity {
    /// What tells it from the other checks of its instance.
    pub fn key(&self) -> (&str, usize) {
        (&self.id, self.number)
    }

    /// Its ID, if clients know its instance by this one.
    pub fn id_for(&self, instance: &str) -> String {
        match self.key() {
            ("", 0) => format!("service:{instance}"),
            ("", number) => format!("service:{instance}:{number}"),
            (id, _) => id.to_owned(),
        }
    }

    /// Names it in messages about its instance.
    pub fn caption(&self) -> String {
        match [&self.name, &self.id].into_iter().find(|text| !text.is_empty()) {
            Some(text) => format!("check '{}'", crate::text::escape::line(text.as_bytes())),
            None => format!("check {}", self.number.max(1)),
        }
    }
}

impl CheckState {
    /// The kind of the check by which Consul shows a drain.
    pub const MAINTENANCE: &'static str = "maintenance";

    /// That check for an instance or for the host, if its drain has a reason.
    pub fn of_drain(instance: Option<&Endpoint>, reason: &DrainReason) -> Option<CheckState> {
        let identity = CheckIdentity { notes: reason.text()?.to_owned(), ..CheckIdentity::default() };
        let (service, instance) = instance.map_or_default(|one| (one.service.name.clone(), one.id.clone()));
        let (kind, status) = (CheckState::MAINTENANCE, Status::Critical);
        Some(CheckState { service, instance, identity, kind, schedule: None, status, output: String::new() })
    }

    /// The output of a critical check that has no reason yet.
    pub const PENDING: &str = "the check has not passed yet";

    /// Whether it is critical because of a result.
    pub fn has_failed(&self) -> bool {
        self.status == Status::Critical
            && self.kind != CheckState::MAINTENANCE
            && self.output != CheckState::PENDING
    }

    /// Whether both are equal but for the reason of a failure, which may differ with each run.
    pub fn is_like(&self, other: &CheckState) -> bool {
        // A check shares its state for as long as that is unchanged.
        if std::ptr::eq(self, other) {
            return true;
        }
        (&self.service, &self.instance, &self.identity, self.kind, self.schedule, self.status)
            == (&other.service, &other.instance, &other.identity, other.kind, other.schedule, other.status)
            && (self.output == CheckState::PENDING) == (other.output == CheckState::PENDING)
    }
}
