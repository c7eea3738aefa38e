//! The runs of the scheduled job, as its guards and its commands show them.
//!
//! Invariant: nothing here reads the job's record.

use crate::agents::plan::{SKEW, Scope};
use crate::agents::site::SiteWorld;
use crate::agents::site::machine::{CHECK_EVERY, CHECK_FAILURES, CHECK_TIMEOUTS};
use crate::network::HostId;
use std::collections::BTreeMap;
use villein_core::time::{Duration, Instant};

/// Time after a claim in which no clock within [`SKEW`] takes the next run for missed.
const PUNCTUAL: Duration = Duration::from_mins(3);

#[derive(Default)]
pub(in crate::agents) struct Jobs {
    /// The commands that have started, in that order.
    pub(in crate::agents) runs: Vec<Run>,
    /// The connections of `run-job`.
    requests: Vec<u64>,
    /// The claims whose commands have not started, by the numbers of their guards.
    claims: BTreeMap<u64, Claim>,
    last_claimant: u64,
    clock_stepped_at: BTreeMap<HostId, Instant>,
    /// Whether the operator has done something that may take writes to the store back.
    pub(in crate::agents) may_be_forgotten: bool,
    /// Set once nothing takes writes back any more: the time since which the store has kept all.
    kept_since: Option<Instant>,
}

/// A guard's first request for a claim.
#[derive(Clone, Copy)]
struct Claim {
    at: Instant,
    minute: i64,
}

#[derive(Debug)]
pub(in crate::agents) struct Run {
    guard: u64,
    pub(in crate::agents) host: HostId,
    pub(in crate::agents) claimed: Instant,
    /// The instant that it stands for, in minutes since 1970; `None` if its host's clock has shown several during the claim.
    pub(in crate::agents) minute: Option<i64>,
    /// A host on which the command was running when this one started.
    pub(in crate::agents) beside: Option<HostId>,
    /// Whether its host was out of service from the claim to the start.
    pub(in crate::agents) was_out: bool,
    /// `None` while it runs.
    pub(in crate::agents) end: Option<End>,
    /// Whether its guard has been told that the outcome is stored.
    pub(in crate::agents) is_stored: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::agents) enum End {
    Succeeded,
    Failed,
    /// Its guard has signalled it, at its timeout or at the end of its lease.
    Stopped,
    /// Its host has lost its power.
    Lost,
}

/// What `status` must say of the job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::agents) enum Health {
    Healthy,
    Failing,
    Removed,
}

impl End {
    pub(in crate::agents) fn counter(self) -> String {
        format!("job run {self:?}")
    }
}

impl Health {
    pub(in crate::agents) fn counter(self) -> String {
        format!("status of a job that is {self:?}")
    }
}

impl Jobs {
    pub(in crate::agents) fn on_request(&mut self, conn: u64) {
        self.requests.push(conn);
    }

    pub(in crate::agents) fn on_clock_step(&mut self, host: HostId, now: Instant) {
        self.clock_stepped_at.insert(host, now);
    }

    /// The operator has finished the repairs of the store.
    pub(in crate::agents) fn on_store_repaired(&mut self, now: Instant) {
        self.kept_since = Some(if self.may_be_forgotten { now } else { Instant::ORIGIN });
    }

    pub(in crate::agents) fn on_stored(&mut self, guard: u64) {
        if let Some(run) = self.runs.iter_mut().rfind(|run| run.guard == guard) {
            run.is_stored = true;
        }
    }

    pub(in crate::agents) fn running(&self) -> impl Iterator<Item = &Run> {
        self.runs.iter().filter(|run| run.end.is_none())
    }
}

impl SiteWorld<'_> {
    /// A guard asks for a claim. It repeats that to each new agent.
    pub(in crate::agents) fn on_job_claimed(&mut self, id: HostId, guard: u64) {
        let claim = Claim { at: self.now, minute: self.minute(id) };
        self.env.truth.jobs.claims.entry(guard).or_insert(claim);
        self.env.truth.jobs.last_claimant = guard;
    }

    pub(in crate::agents) fn on_job_started(&mut self, host: HostId, guard: u64) {
        let claim = self.env.truth.jobs.claims.remove(&guard).expect("a guard asks before it starts");
        let jobs = &self.env.truth.jobs;
        let has_stepped = jobs.clock_stepped_at.get(&host).is_some_and(|at| *at >= claim.at);
        let run = Run {
            guard,
            host,
            claimed: claim.at,
            minute: (!has_stepped && claim.minute == self.minute(host)).then_some(claim.minute),
            beside: jobs.running().next().map(|run| run.host),
            was_out: self.out_of_service_since(host).is_some_and(|since| since < claim.at),
            end: None,
            is_stored: false,
        };
        self.env.truth.jobs.runs.push(run);
    }

    /// Ends the selected runs of a host, by the numbers of their guards.
    pub(in crate::agents) fn on_job_ended(&mut self, host: HostId, is_meant: impl Fn(u64) -> bool, end: End) {
        for at in 0..self.env.truth.jobs.runs.len() {
            let run = &mut self.env.truth.jobs.runs[at];
            if run.host == host && run.end.is_none() && is_meant(run.guard) {
                run.end = Some(end);
                self.count(end.counter());
            }
        }
    }

    /// The runs whose claims the store must still have.
    pub(in crate::agents) fn remembered_runs(&self) -> impl Iterator<Item = &Run> {
        let jobs = &self.env.truth.jobs;
        let while_in_use = if self.env.uses_keys { Instant::ORIGIN } else { Instant::NEVER };
        let since = jobs.kept_since.unwrap_or(while_in_use);
        jobs.runs.iter().filter(move |run| run.claimed >= since)
    }

    /// The number of `run-job` commands that may have started a run.
    pub(in crate::agents) fn requested_runs(&self) -> usize {
        let is_refused = |conn: &u64| match self.env.replies.get(conn) {
            Some(Err(why)) => !why.to_string().contains("may still start"),
            _ => false,
        };
        self.env.truth.jobs.requests.iter().filter(|conn| !is_refused(conn)).count()
    }

    /// The job's health at rest; `None` if the world leaves it open.
    pub(in crate::agents) fn job_health(&self) -> Option<Health> {
        if self.hosts.iter().all(|host| host.is_retired || !host.role.has_job) {
            return Some(Health::Removed);
        }
        let last = self.remembered_runs().filter(|run| run.end.is_some()).last()?;
        if last.end != Some(End::Succeeded) {
            return Some(Health::Failing);
        }

        // A later claim may be in the store as a lost run, and a wrong clock makes a run look missed.
        let jobs = &self.env.truth.jobs;
        let are_clocks_near = self.hosts.iter().all(|host| host.is_retired || host.clock_ahead.abs() <= SKEW)
            && jobs.clock_stepped_at.values().all(|at| *at < last.claimed);
        let is_current = jobs.last_claimant == last.guard && self.now.since(last.claimed) < PUNCTUAL;
        (last.is_stored && is_current && are_clocks_near).then_some(Health::Healthy)
    }

    fn minute(&self, host: HostId) -> i64 {
        self.clock(host).unix_seconds / 60
    }

    /// The time since which the agent of a host must know that it is drained, or fails its check.
    fn out_of_service_since(&self, id: HostId) -> Option<Instant> {
        let host = &self.hosts[id.index()];
        let drained = self.env.truth.drained_since((id, Scope::Host), self.now);

        // A freeze delays results, and a start or a reload begins the checks anew.
        let detection = (CHECK_EVERY + CHECK_TIMEOUTS[1]) * CHECK_FAILURES;
        let down_since = host.down_since(Scope::Host, self.now).filter(|_| host.role.has_check);
        let failing = down_since.map(|since| since.max(host.run.frozen_until).max(host.reloaded) + detection);
        drained.into_iter().chain(failing).min()
    }
}
