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
pub enum Fault<'a> {
    /// The last run that is over has ended like this.
    Ended(&'a Run, Outcome),
    /// This instant did not start in time.
    Missed { instant: i64, running: Option<&'a Run> },
    /// This host has written the record at a time that is so many seconds ahead.
    FromTheFuture { host: &'a str, seconds: u64 },
}

impl Record {
    /// The most recent fault. `is_alive` says whether a host can still be running the job.
    pub fn fault(&self, now: i64, is_alive: impl Fn(&str) -> bool) -> Option<Fault<'_>> {
        let keeper = self.keeper.as_deref()?;
        let running = self.running();
        if let Some(run) = running.filter(|run| !is_alive(&run.host)) {
            return Some(Fault::Ended(run, Outcome::Lost));
        }
        if let Some(instant) = self.overdue(now) {
            return Some(Fault::Missed { instant, running });
        }

        let ended = self.runs.iter().find_map(|run| Some((run, run.outcome?)));
        if let Some((run, outcome)) = ended.filter(|(_, outcome)| *outcome != Outcome::Succeeded) {
            return Some(Fault::Ended(run, outcome));
        }
        if let Some(instant) = self.missed {
            return Some(Fault::Missed { instant, running });
        }

        let (host, written) = match self.runs.first() {
            Some(run) if run.started > self.updated => (run.host.as_str(), run.started),
            _ => (keeper, self.updated),
        };
        (written > now + TOLERANCE).then(|| Fault::FromTheFuture { host, seconds: written.abs_diff(now) })
    }
}

impl Fault<'_> {
    /// It has no output of the command, because every user can read problems.
    pub fn problem(self, job: &str, now: i64) -> Problem {
        let problem = |what: &str, remedy| Problem::new(Code::JobOverdue, what, remedy).of(job);
        let problem = match self {
            Fault::Ended(run, outcome) => {
                let host = escape::line(run.host.as_bytes());
                let what = if outcome == Outcome::Lost { "lost its run" } else { "failed" };
                let age = run.ended.map_or(Age::Unknown, |ended| Age::Ago(seconds_between(ended, now)));
                problem(&format!("{what} on {host}"), remedy::failed_job(&host, job)).aged(age)
            }
            Fault::Missed { instant, running } => {
                let remedy = match running {
                    Some(run) => remedy::locked_job(escape::line(run.host.as_bytes())),
                    None => remedy::missed_job(job),
                };
                problem(&format!("missed its run of {}", utc(instant).strftime("%F %T UTC")), remedy)
            }
            Fault::FromTheFuture { host, .. } => problem(
                "has a record from the future",
                remedy::future_job(escape::line(host.as_bytes()), job),
            ),
        };
        problem.because(&self.cause())
    }

    /// The value of `health` in JSON and RPC.
    pub fn health(self) -> &'static str {
        match self {
            Fault::Ended(..) => "failed",
            Fault::Missed { .. } => "overdue",
            Fault::FromTheFuture { .. } => "unknown",
        }
    }

    fn cause(self) -> String {
        match self {
            Fault::Ended(_, Outcome::Failed(status)) => format!("exit status {status}"),
            Fault::Ended(_, Outcome::TimedOut) => "it reached its timeout".to_owned(),
            Fault::Ended(_, Outcome::Stopped) => {
                "it was stopped, because its agent or its lease ended".to_owned()
            }
            Fault::Ended(..) => "no result was recorded".to_owned(),
            Fault::Missed { running: Some(run), .. } => {
                format!("{} is running it", escape::line(run.host.as_bytes()))
            }
            Fault::Missed { running: None, .. } => String::new(),
            Fault::FromTheFuture { host, seconds } => {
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
