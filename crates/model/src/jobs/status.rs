//! A job as clients get it.

use super::fault::Fault;
use super::record::{Outcome, Record, Run};
use crate::presence::Presence;
use crate::text::gojson::text;
use crate::text::time::time;
use serde_json::{Value, json};
use villein_core::Node;
use villein_rpc::jobs::JobRun;
use villein_rpc::response::JobStatus;

/// Whether a host that a record names can be running its job.
pub fn is_alive(host: &str, node: &Node) -> bool {
    Presence::of(host.as_bytes(), node).is_alive()
}

/// `fault` is that of the record at the time `now`.
pub fn job_status(name: &str, record: &Record, fault: Option<Fault<'_>>, now: i64) -> JobStatus {
    let mut runs = Vec::new();
    for run in &record.runs {
        // A host that is down cannot record that it has lost its run.
        let outcome = match fault {
            Some(Fault::Ended(ended, outcome)) if ended == run => Some(outcome),
            _ => run.outcome,
        };
        runs.push(run_status(run, outcome));
    }

    JobStatus {
        name: name.into(),
        health: fault.map_or("healthy", Fault::health).into(),
        hosts: Vec::new(),
        schedule: record.schedule.as_str().into(),
        zone: record.zone.as_str().into(),
        next: record.next.unwrap_or(0),
        runs,
        problem: fault.map_or_default(|fault| fault.problem(name, now).text().into()),
    }
}

pub fn run_status(run: &Run, outcome: Option<Outcome>) -> JobRun {
    JobRun {
        node: run.host.as_str().into(),
        scheduled: run.scheduled.unwrap_or(0),
        started: run.started,
        ended: run.ended.unwrap_or(0),
        result: outcome.map_or("running", Outcome::value).into(),
        exit_status: outcome.and_then(Outcome::exit_status).map_or(-1, i32::from),
        text: outcome.map_or_else(|| "is running".to_owned(), Outcome::describe).into(),
    }
}

/// The same in `status`, `jobs` and `why`.
pub fn job_json(job: &JobStatus) -> Value {
    json!({
        "name": text(&job.name),
        "health": text(&job.health),
        "schedule": text(&job.schedule),
        "time_zone": text(&job.zone),
        "next": known_time(job.next),
        "problem": (!job.problem.is_empty()).then(|| text(&job.problem)),
        "runs": job.runs.iter().map(run_json).collect::<Value>(),
    })
}

pub fn run_json(run: &JobRun) -> Value {
    json!({
        "host": text(&run.node),
        "scheduled": known_time(run.scheduled),
        "started": known_time(run.started),
        "ended": known_time(run.ended),
        "result": text(&run.result),
        "exit_status": (run.exit_status >= 0).then_some(run.exit_status),
    })
}

fn known_time(unix_seconds: i64) -> Option<String> {
    (unix_seconds != 0).then(|| time(unix_seconds))
}
