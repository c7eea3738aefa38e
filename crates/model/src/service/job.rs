//! Scheduled work that Villein does not start, as `status`, `services` and `why` see it. [`crate::jobs`] has the rest.
//!
//! A job is watched by a service without a port that has the tag `job` among its own. All its instances test the same fact, so one
//! that passes proves that the job has run.

use std::collections::BTreeMap;

use super::{Health, Instance, ServiceName, Services};

pub(super) const TAG: &[u8] = b"job";

/// A job with the instances that watch it.
#[derive(Debug)]
pub struct Job<'a> {
    /// The name of its service.
    pub name: &'a str,
    /// Sorted by host.
    pub instances: Vec<Instance<'a>>,
}

/// What the checks of a job add up to. The worst state sorts first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum JobState {
    /// Its check fails, and passes on no host.
    Overdue,
    /// Its checks are starting, or all its hosts are out of service.
    Unknown,
    /// Its check passes on a host.
    OnTime,
}

impl<'a> Job<'a> {
    /// All jobs, sorted by name.
    pub fn all(services: &'a Services) -> Vec<Job<'a>> {
        let hosts = services.providers().filter(|host| host.has_job_tag);
        let tagged = hosts.flat_map(|host| host.instances_where(|entry| entry.definition.has_tag(TAG)));

        let mut jobs = BTreeMap::<_, Vec<Instance<'a>>>::new();
        for instance in tagged.filter(|one| one.watches_job()) {
            instance.service().entry(&mut jobs).push(instance);
        }
        jobs.into_iter().map(|(ServiceName(name), instances)| Job { name, instances }).collect()
    }

    /// Whether it has succeeded in time.
    pub fn state(&self) -> JobState {
        let has = |health| self.instances.iter().any(|one| one.health == health);
        if has(Health::Healthy) {
            JobState::OnTime
        } else if has(Health::Unhealthy) {
            JobState::Overdue
        } else {
            JobState::Unknown
        }
    }
}

impl JobState {
    /// Its value in JSON and RPC.
    pub fn value(self) -> &'static str {
        match self {
            JobState::Overdue => "overdue",
            JobState::Unknown => "unknown",
            JobState::OnTime => "healthy",
        }
    }

    /// The words that follow the name of the job.
    pub fn describe(self) -> &'static str {
        match self {
            JobState::Overdue => "overdue",
            JobState::Unknown => "not checked",
            JobState::OnTime => "on time",
        }
    }
}

impl Instance<'_> {
    /// Whether its check watches a job. A host's tag does not count, because users of Prometheus give all their hosts a `job`.
    pub fn watches_job(self) -> bool {
        !self.is_routable() && self.definition().has_tag(TAG)
    }
}
