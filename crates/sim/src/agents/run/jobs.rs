//! The trial of the scheduled job at rest: it succeeds, fails and is removed, and `status` must follow.

use super::Run;
use crate::agents::plan::{Ending, Operation, SKEW, Step};
use crate::agents::rules::{Rule, Violation, jobs, rest};
use crate::agents::site::{SiteHost, SiteWorld};
use crate::agents::truth::jobs::End;
use crate::network::HostId;
use villein_core::time::Duration;

/// Time in which the job runs again. A clock that was ahead may have taken the instants of six minutes, and a command may hang for two.
const NEXT_RUN: Duration = Duration::from_mins(10);

/// Time in which `status` follows the job. An agent waits 10 s for a guard that is lost, and up to 8 s after a failure of the store.
const REPORTED: Duration = Duration::from_secs(40);

/// Further time for a host that no longer has the job, and reads its record only once a minute until that succeeds.
const RESCAN: Duration = Duration::from_mins(1);

impl Run<'_> {
    pub(super) fn check_job(&mut self) -> Result<(), Violation> {
        self.operate_on(|host| host.clock_ahead.abs() > SKEW, Operation::StepClock(0));
        if jobs::is_stranded(&self.world) {
            let Some(id) = jobs::able(&self.world).next().map(|host| host.id) else { return Ok(()) };
            self.operate_on(|host| host.id == id, Operation::ToggleJob);
        }

        // The first answer is about what the faults have left, which no success may hide meanwhile.
        self.world.env.job_status = Some(1);
        let last_host = self.world.env.truth.jobs.runs.last().map(|run| run.host);
        let is_removed = last_host.is_some_and(|id| !self.world.hosts[id.index()].role.has_job);
        self.check_job_status(if is_removed { REPORTED + RESCAN } else { REPORTED })?;

        self.await_run(0, End::Succeeded)?;
        self.check_job_status(REPORTED)?;

        self.operate_on(|host| host.id == HostId(0), Operation::RunJob);
        self.await_run(1, End::Failed)?;
        self.check_job_status(REPORTED)?;

        // A world that goes on keeps its job, which then meets the restarts and the incident.
        if self.world.env.plan.ending == Ending::Full {
            self.world.env.job_status = Some(0);
            return Ok(());
        }
        self.operate_on(|host| host.role.has_job, Operation::ToggleJob);
        self.check_job_status(REPORTED)
    }

    /// Has the command exit with this status from now on, and waits until such an end is stored.
    fn await_run(&mut self, status: u8, end: End) -> Result<(), Violation> {
        self.world.env.job_status = Some(status);
        let earlier = self.world.env.truth.jobs.runs.len();
        let has_run = |world: &SiteWorld<'_>| {
            world.env.truth.jobs.runs[earlier..].iter().any(|run| run.end == Some(end) && run.is_stored)
        };
        self.wait(NEXT_RUN, has_run)?;

        let last = self.world.env.truth.jobs.runs.last();
        let missed =
            (!has_run(&self.world)).then(|| format!("no run has {end:?} in {NEXT_RUN:?}, after {last:?}"));
        self.conclude(Rule::JobRunsAgain, missed)
    }

    fn check_job_status(&mut self, time: Duration) -> Result<(), Violation> {
        self.require_of_status(Rule::JobStatusIsTrue, time, jobs::misreported)?;
        if let Some(health) = self.world.job_health() {
            self.world.count(health.counter());
        }
        Ok(())
    }

    fn operate_on(&mut self, is_meant: impl Fn(&SiteHost) -> bool, operation: Operation) {
        let hosts: Vec<HostId> =
            rest::present(&self.world).filter(|host| is_meant(host)).map(|host| host.id).collect();
        for host in hosts {
            self.world.operate(Step { number: 0, at: self.world.now, host, operation });
        }
    }
}
