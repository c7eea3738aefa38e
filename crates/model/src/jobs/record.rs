//! What the store remembers of a job, and the rules by which hosts change that. Each change is written with check-and-set.
//!
//! Times are seconds since 1970, by the clock of the host that makes the change.
//!
//! Invariant: no scheduled instant is claimed twice, whatever those clocks say.

use super::TOLERANCE;
use super::claims::Claims;
use super::schedule::{Schedule, Zone};
use serde::{Deserialize, Serialize};

/// Runs that a record keeps: a week of a nightly job. The whole record then needs two datagrams.
const RUNS: usize = 8;

/// Bytes of a stored record that are read. A longer value is not one of ours.
const LENGTH: usize = 16 << 10;

/// The value of a job's key, as JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// One host that has the job, and keeps the next four fields current. Its death changes nothing here. A host that no
    /// longer has the job clears the field, and any other host of the job then takes its place. So `None` means removed.
    pub keeper: Option<String>,
    pub schedule: String,
    pub zone: String,
    /// The first instant that has not been claimed. Readers therefore need neither the schedule nor the zone's rules.
    pub next: Option<i64>,
    /// When the keeper computed that.
    pub updated: i64,
    /// When an operator has asked for a run. The request expires, because the agent that would withdraw it may be gone.
    pub requested: Option<i64>,
    /// The first instant since the last success that did not start in time.
    pub missed: Option<i64>,
    /// The end of the last run that has succeeded.
    pub succeeded: Option<i64>,
    /// The newest first.
    pub runs: Vec<Run>,
    claimed: Claims,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    pub host: String,
    /// The fencing token of its lease, which identifies it.
    pub lease: u64,
    /// `None` if it runs only because an operator has asked.
    pub scheduled: Option<i64>,
    pub started: i64,
    /// `None` while it runs, and if it was lost.
    pub ended: Option<i64>,
    /// `None` while it runs.
    pub outcome: Option<Outcome>,
}

/// How a run has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Succeeded,
    /// The command has exited with this status, as a shell shows it.
    Failed(u8),
    TimedOut,
    /// Its guard has stopped it, because the lease or the agent has ended.
    Stopped,
    /// It was claimed, and no guard has reported a result. It may have run wholly, in part or not at all.
    Lost,
}

/// The job as one host has it.
#[derive(Clone, Copy, Debug)]
pub struct Plan<'a> {
    pub host: &'a str,
    pub schedule: &'a Schedule,
    pub zone: &'a Zone,
    /// Since when that host's agent has had this schedule.
    pub since: i64,
}

impl Record {
    /// `None` if agents have not written this value. Unknown fields, as of a later release, are ignored.
    pub fn decode(value: &[u8]) -> Option<Record> {
        if value.len() > LENGTH {
            return None;
        }
        let record: Record = serde_json::from_slice(value).ok()?;
        (record.claimed.is_valid() && record.runs.len() <= RUNS).then_some(record)
    }

    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a record has only text, numbers and lists")
    }

    /// The run that has no outcome yet.
    pub fn running(&self) -> Option<&Run> {
        self.runs.first().filter(|run| run.outcome.is_none())
    }

    pub fn has_run(&self, host: &str, lease: u64) -> bool {
        self.runs.iter().any(|run| run.is(host, lease))
    }

    /// The first instant that this host would claim. It is in the past if a run is due.
    pub fn next_for(&self, plan: Plan<'_>, now: i64) -> Option<i64> {
        plan.schedule.after(self.floor(plan, now), plan.zone)
    }

    pub fn is_requested(&self, now: i64) -> bool {
        self.requested.is_some_and(|at| at.abs_diff(now) <= TOLERANCE.unsigned_abs())
    }

    pub fn is_due(&self, plan: Plan<'_>, now: i64) -> bool {
        self.is_requested(now) || self.next_for(plan, now).is_some_and(|next| next <= now)
    }

    /// Makes this host the keeper, and brings the schedule and the next instant up to date.
    pub fn keep(&mut self, plan: Plan<'_>, now: i64) {
        let overdue = self.overdue(now);
        if !self.has_schedule_of(plan) {
            // The earlier instants of a new schedule were never due.
            let floor = self.floor(plan, now);
            self.claimed.cover(floor, floor);
            self.updated = now;
        }
        self.define(plan);

        // Another host of the job may have run for longer than this one.
        let next = self.next_for(Plan { since: i64::MIN, ..plan }, now);
        if next != self.next {
            self.missed = self.missed.or(overdue);
            self.next = next;
            self.updated = now;
        }
    }

    /// Begins a run under this lease, and returns true, if one is due. It stands for all instants that have passed.
    pub fn claim(&mut self, plan: Plan<'_>, lease: u64, now: i64) -> bool {
        if !self.is_due(plan, now) {
            return false;
        }
        self.missed = self.missed.or(self.overdue(now));

        let floor = self.floor(plan, now);
        let first = self.next_for(plan, now).filter(|first| *first <= now);
        let scheduled = first.max(first.and(plan.schedule.latest(now, plan.zone)));
        self.claimed.cover(floor, floor);
        match scheduled {
            Some(instant) if scheduled == first => self.claimed.cover(floor, instant),
            // A clock that jumps ahead looks like an outage, so the skipped instants stay free.
            Some(instant) => self.claimed.cover(instant, instant),
            None => {}
        }

        // This host has the lease, so no earlier run goes on.
        if let Some(earlier) = self.runs.first_mut() {
            earlier.outcome.get_or_insert(Outcome::Lost);
        }
        let run =
            Run { host: plan.host.to_owned(), lease, scheduled, started: now, ended: None, outcome: None };
        self.runs.insert(0, run);
        self.runs.truncate(RUNS);
        self.requested = None;

        self.define(plan);
        self.next = self.next_for(plan, now);
        self.updated = now;
        true
    }

    /// Records the outcome of a run, unless that is known. A result that arrives late replaces [`Outcome::Lost`].
    pub fn finish(&mut self, host: &str, lease: u64, outcome: Outcome, now: i64) {
        let Some(at) = self.runs.iter().position(|run| run.is(host, lease)) else { return };
        let run = &mut self.runs[at];
        if !matches!(run.outcome, None | Some(Outcome::Lost)) {
            return;
        }

        run.outcome = Some(outcome);
        run.ended = (outcome != Outcome::Lost).then_some(now);
        if outcome == Outcome::Succeeded && at == 0 {
            self.missed = None;
            self.succeeded = Some(now);
        }
    }

    /// The instant that should have been claimed by now.
    pub(super) fn overdue(&self, now: i64) -> Option<i64> {
        self.next.filter(|next| self.keeper.is_some() && next.saturating_add(TOLERANCE) <= now)
    }

    /// The time after which this host may claim an instant.
    fn floor(&self, plan: Plan<'_>, now: i64) -> i64 {
        // A range that begins further ahead comes from a wrong clock, and must not stop the job until then.
        let claimed = self.claimed.end_by(now + TOLERANCE);
        let catches_up = self.has_schedule_of(plan) && !self.runs.is_empty();
        match claimed {
            Some(claimed) if catches_up => claimed,
            _ => claimed.unwrap_or(i64::MIN).max(plan.since).max(now - TOLERANCE),
        }
    }

    fn has_schedule_of(&self, plan: Plan<'_>) -> bool {
        self.keeper.is_some() && self.schedule == plan.schedule.as_str() && self.zone == plan.zone.name()
    }

    fn define(&mut self, plan: Plan<'_>) {
        self.keeper = Some(plan.host.to_owned());
        plan.schedule.as_str().clone_into(&mut self.schedule);
        plan.zone.name().clone_into(&mut self.zone);
    }
}

impl Run {
    pub fn is(&self, host: &str, lease: u64) -> bool {
        self.host == host && self.lease == lease
    }
}

impl Outcome {
    /// Its value in JSON and RPC.
    pub fn value(self) -> &'static str {
        match self {
            Outcome::Succeeded => "succeeded",
            Outcome::Failed(_) => "failed",
            Outcome::TimedOut => "timed_out",
            Outcome::Stopped => "stopped",
            Outcome::Lost => "lost",
        }
    }

    /// `None` unless the command has exited by itself.
    pub fn exit_status(self) -> Option<u8> {
        match self {
            Outcome::Succeeded => Some(0),
            Outcome::Failed(status) => Some(status),
            Outcome::TimedOut | Outcome::Stopped | Outcome::Lost => None,
        }
    }

    /// The words that follow the name of the job.
    pub fn describe(self) -> String {
        match self {
            Outcome::Succeeded => "succeeded".to_owned(),
            Outcome::Failed(status) => format!("failed with exit status {status}"),
            Outcome::TimedOut => "timed out".to_owned(),
            Outcome::Stopped => "was stopped".to_owned(),
            Outcome::Lost => "was lost".to_owned(),
        }
    }
}
