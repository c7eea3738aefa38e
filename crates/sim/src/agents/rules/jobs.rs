//! The rules about the scheduled job. Those about its record lapse while the store may lose writes.

use super::rest::{present, tags_of};
use super::{Oracle, Rule, Verdict, is_host_drained};
use crate::agents::plan::{name, time};
use crate::agents::site::jobs::JOB;
use crate::agents::site::{SiteHost, SiteWorld};
use crate::agents::truth::jobs::{End, Health};
use std::collections::BTreeSet;
use villein_rpc::response::Status;

impl Oracle {
    pub(super) fn jobs(&mut self, world: &SiteWorld<'_>) -> Verdict {
        let runs = &world.env.truth.jobs.runs;
        for run in runs {
            let start = || format!("{} has started the job at {}", name(run.host), time(run.claimed));
            self.require(Rule::NoJobTwice, run.beside.is_none(), || {
                format!("{}, while it ran on {:?}", start(), run.beside.map(name))
            })?;
            self.require(Rule::JobAvoidsOut, !run.was_out, || format!("{}, out of service", start()))?;
        }

        let minutes: Vec<i64> = world.remembered_runs().filter_map(|run| run.minute).collect();
        if minutes.is_empty() {
            return Ok(());
        }
        let repeats = minutes.len() - minutes.iter().collect::<BTreeSet<_>>().len();
        let requests = world.requested_runs();
        self.require(Rule::JobRunsOnce, repeats <= requests, || {
            format!("{repeats} runs repeat an instant, but only {requests} were requested: {runs:?}")
        })
    }
}

/// The hosts that would take runs at rest if they had the job.
pub(in crate::agents) fn able<'w>(world: &'w SiteWorld<'_>) -> impl Iterator<Item = &'w SiteHost> {
    present(world).filter(|host| !host.role.speaks_serf && !is_host_drained(&tags_of(host)))
}

/// Whether the world has a job that no host takes, whose runs are therefore missed.
pub(in crate::agents) fn is_stranded(world: &SiteWorld<'_>) -> bool {
    world.env.plan.features.job.is_some() && !able(world).any(|host| host.role.has_job)
}

/// How this answer differs from the job's health.
pub(in crate::agents) fn misreported(world: &SiteWorld<'_>, status: &Status) -> Option<String> {
    let health = world.job_health()?;
    let problems: Vec<_> = status.faults.iter().filter(|fault| fault.name == JOB).collect();
    let listed = status.jobs.iter().find(|job| job.name == JOB);

    let is_true = match health {
        Health::Healthy => problems.is_empty() && listed.is_some_and(|job| job.health == "healthy"),
        Health::Failing => problems.iter().any(|fault| fault.code == "job-overdue"),
        Health::Removed => problems.is_empty() && listed.is_none(),
    };
    (!is_true).then(|| {
        let last = world.env.truth.jobs.runs.last();
        format!("the job is {health:?} after {last:?}, but status has {problems:?} and {listed:?}")
    })
}

/// What a campaign must meet. Only a long one is sure to interrupt runs.
pub(in crate::agents) fn counters(is_long: bool) -> impl Iterator<Item = String> {
    let interrupted = [End::Stopped, End::Lost].into_iter().filter(move |_| is_long);
    let ends = [End::Succeeded, End::Failed].into_iter().chain(interrupted).map(End::counter);
    ends.chain([Health::Healthy, Health::Failing, Health::Removed].map(Health::counter))
}
