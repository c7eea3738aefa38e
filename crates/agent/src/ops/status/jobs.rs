//! The scheduled jobs in the cluster's status.

use crate::cx::Cx;
use villein_model::service::job::Job;
use villein_model::status_items::item;
use villein_rpc::response::{HostHealth, JobStatus, StatusItem};

/// The overdue jobs come first, because a summary shows only the beginning of a list.
pub(super) fn all<'a>(cx: &Cx<'a>) -> Vec<Job<'a>> {
    if cx.stale_services().is_some() {
        return Vec::new();
    }
    let mut jobs = Job::all(cx.services);
    jobs.sort_by_key(Job::state);
    jobs
}

pub(super) fn line(job: &Job<'_>) -> StatusItem {
    item(job.name, job.state().describe())
}

pub(super) fn record(job: &Job<'_>) -> JobStatus {
    let mut hosts = Vec::new();
    for instance in &job.instances {
        hosts.push(HostHealth { node: instance.host().name.clone(), health: instance.health.word().into() });
    }
    JobStatus { name: job.name.into(), health: job.state().value().into(), hosts }
}
