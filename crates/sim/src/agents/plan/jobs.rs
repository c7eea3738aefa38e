//! The worlds with a scheduled job. It has its own randomness.

use super::{Kind, Operation, Plan, Store, VOTERS};
use crate::agents::rules::Rule;
use crate::network::HostId;
use crate::seed::Seed;
use serde::{Deserialize, Serialize};
use villein_core::time::Duration;

/// Most seconds by which a clock is off in these worlds, unless it is plainly wrong. Two such clocks are within the tolerance of jobs.
pub(in crate::agents) const SKEW: i64 = 180;

/// The time zones in which hosts have the job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Zones {
    Utc,
    Local,
    /// Agents take that for different schedules.
    Mixed,
}

impl Plan {
    /// A world with a job, whose other operations are those that bear on this rule.
    pub(in crate::agents) fn draw_with_job(seed: Seed, rule: Rule) -> Plan {
        let kinds: &[Kind] = match rule {
            Rule::NoJobTwice => &[Kind::Isolate, Kind::Freeze, Kind::Tag, Kind::Tag, Kind::Tag],
            Rule::JobAvoidsOut => &[Kind::Drain, Kind::Drain, Kind::Restart, Kind::Outage, Kind::Tag],
            Rule::JobStatusIsTrue => &[Kind::PowerLoss, Kind::Restart, Kind::Kill, Kind::Tag, Kind::Tag],
            _ => &[],
        };
        let mut plan = Plan::draw_from(seed, kinds).with_store(Store::Managed);
        if plan.features.job.is_none() {
            plan.add_job();
        }
        if rule == Rule::NoJobTwice {
            plan.orphan_run();
        }
        plan
    }

    /// Starts a run, and takes its agent away for longer than a lease lasts. Any host of the job may have taken it.
    fn orphan_run(&mut self) {
        self.add_step(Duration::from_secs(2), HostId(0), Operation::RunJob);
        for host in (0..self.roles.len() as u32).map(HostId) {
            if self.roles[host.index()].has_job {
                self.add_step(Duration::from_secs(4), host, Operation::Kill(Duration::from_secs(25)));
            }
        }
    }

    pub(in crate::agents) fn add_job(&mut self) {
        debug_assert_eq!(self.store, Some(Store::Managed));
        let rng = &mut self.seed.rng("job");
        self.features.job = Some([Zones::Utc, Zones::Local, Zones::Mixed][rng.below(3)]);
        for (at, role) in self.roles.iter_mut().enumerate() {
            role.has_job = !role.speaks_serf && (at < 2 || rng.below(2) == 0);
        }

        // Most operations are over before the first instant of the schedule, so the operator starts runs among them.
        self.scatter(&[Kind::RunJob], 5, self.roles.len(), rng);
        self.scatter(&[Kind::ListJobs], 2, self.roles.len(), rng);
        self.scatter(&[Kind::ToggleJob], rng.below(4), VOTERS as usize, rng);

        if rng.below(3) > 0 {
            for host in (0..self.roles.len() as u32).map(HostId) {
                let seconds = rng.below(2 * SKEW as usize + 1) as i64 - SKEW;
                self.add_step(Duration::ZERO, host, Operation::StepClock(seconds));
            }
        }
    }
}
