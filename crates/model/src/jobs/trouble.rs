//! What is wrong with a job, going by its record. `status`, `jobs`, `why` and the metrics all judge it here.
//!
//! Invariant: a run that has failed, was lost or was missed is reported until a later one succeeds, or the job is removed.

use super::TOLERANCE;
use super::record::{Outcome, Record, Run};
use crate::problem::{Age, Code, Problem};
use crate::remedy;
use crate::text::escape;
use crate::text::time::{span, utc};
use villein_core::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble<'a> {
    /// The last run that is over has ended like this.
    Ended(&'a Run, Outcome),
    /// This instant did not start in time.
    Missed { instant: i64, running: Option<&'a Run> },
    /// This host has written the record at a time that is so many seconds ahead.
    FromTheFuture { host: &'a str, seconds: u64 },
}

impl Record {
    /// The most recent trouble. `is_alive` says whether a host can still be running the job.
    pub fn trouble(&self, now: i64, is_alive: impl Fn(&str) -> bool) -> Option<Trouble<'_>> {
        let keeper = self.keeper.as_deref()?;
        let running = self.running();
        if let Some(run) = running.filter(|run| !is_alive(&run.host)) {
            return Some(Trouble::Ended(run, Outcome::Lost));
        }
        if let Some(instant) = self.overdue(now) {
            return Some(Trouble::Missed { instant, running });
        }

        let ended = self.runs.iter().find_map(|run| Some((run, run.outcome?)));
        if let Some((run, outcome)) = ended.filter(|(_, outcome)| *outcome != Outcome::Succeeded) {
            return Some(Trouble::Ended(run, outcome));
        }
        if let Some(instant) = self.missed {
            return Some(Trouble::Missed { instant, running });
        }

        let (host, written) = match self.runs.first() {
            Some(run) if run.started > self.updated => (run.host.as_str(), run.started),
            _ => (keeper, self.updated),
        };
        (written > now + TOLERANCE).then(|| Trouble::FromTheFuture { host, seconds: written.abs_diff(now) })
    }
}

impl Trouble<'_> {
    /// It has no output of the command, because every user can read problems.
    pub fn problem(self, job: &str, now: i64) -> Problem {
        let problem = |what: &str, remedy| Problem::new(Code::JobOverdue, what, remedy).of(job);
        let problem = match self {
            Trouble::Ended(run, outcome) => {
                let host = escape::line(run.host.as_bytes());
                let what = if outcome == Outcome::Lost { "lost its run" } else { "failed" };
                let age = run.ended.map_or(Age::Unknown, |ended| Age::Ago(seconds_between(ended, now)));
                problem(&format!("{what} on {host}"), remedy::failed_job(&host, job)).aged(age)
            }
            Trouble::Missed { instant, running } => {
                let remedy = match running {
                    Some(run) => remedy::locked_job(escape::line(run.host.as_bytes())),
                    None => remedy::missed_job(job),
                };
                problem(&format!("missed its run of {}", utc(instant).strftime("%F %T UTC")), remedy)
            }
            Trouble::FromTheFuture { host, .. } => problem(
                "has a record from the future",
                remedy::future_job(escape::line(host.as_bytes()), job),
            ),
        };
        problem.because(&self.cause())
    }

    /// The value of `health` in JSON and RPC.
    pub fn health(self) -> &'static str {
        match self {
            Trouble::Ended(..) => "failed",
            Trouble::Missed { .. } => "overdue",
            Trouble::FromTheFuture { .. } => "unknown",
        }
    }

    fn cause(self) -> String {
        match self {
            Trouble::Ended(_, Outcome::Failed(status)) => format!("exit status {status}"),
            Trouble::Ended(_, Outcome::TimedOut) => "it reached its timeout".to_owned(),
            Trouble::Ended(_, Outcome::Stopped) => {
                "it was stopped, because its agent or its lease ended".to_owned()
            }
            Trouble::Ended(..) => "no result was recorded".to_owned(),
            Trouble::Missed { running: Some(run), .. } => {
                format!("{} is running it", escape::line(run.host.as_bytes()))
            }
            Trouble::Missed { running: None, .. } => String::new(),
            Trouble::FromTheFuture { host, seconds } => {
                let ahead = span(Duration::from_secs(seconds));
                format!("{} wrote it with a clock that is {ahead} ahead", escape::line(host.as_bytes()))
            }
        }
    }
}

/// Zero if the clocks disagree about the order.
fn seconds_between(earlier: i64, later: i64) -> u64 {
    u64::try_from(later.saturating_sub(earlier)).unwrap_or(0)
}
