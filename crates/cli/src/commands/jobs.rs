//! `jobs`: lists the jobs that Villein starts, with their last and next runs; or starts one. `why` shows one with its history.

use std::fmt::Write as _;
use std::io::Write;

use serde_json::{Value, json};
use villein_client::{Failure, Outcome, connect_without_secrets, failed, warn};
use villein_core::time::{Duration, Instant};
use villein_model::io::Clock;
use villein_model::jobs::{job_json, run_json};
use villein_model::text::escape;
use villein_model::text::time::{span, time_text};
use villein_rpc::jobs::{JobRun, Jobs};
use villein_rpc::response::JobStatus;
use villein_rpc::{Client, Request, RpcError, Text};

use super::{Format, output_format};
use crate::args::JobsArgs;
use crate::output::table;

pub(crate) fn run(args: &JobsArgs, out: &mut impl Write) -> Outcome {
    let format = output_format(&args.format)?;
    if let Some(name) = &args.run {
        return start(args, name, format, out);
    }

    let mut client = connect_without_secrets(&args.rpc)?.patient();
    let Jobs { mut jobs, offset } = fetch(&mut client).map_err(failed("Error listing the jobs"))?;
    let unknown: Vec<&Text> =
        args.words.iter().filter(|name| !jobs.iter().any(|job| job.name == **name)).collect();
    for name in &unknown {
        let hint = if **name == "run" {
            "To start one, write -run=NAME."
        } else {
            "Run 'villein jobs' to list all."
        };
        warn(&format!("No host has a job named '{}'. {hint}", escape::line(name)));
    }
    if !args.words.is_empty() {
        jobs.retain(|job| args.words.contains(&job.name));
    }

    match format {
        Format::Json => writeln!(out, "{:#}", json!({"jobs": jobs.iter().map(job_json).collect::<Value>()}))?,
        Format::Text if !jobs.is_empty() => out.write_all(&listing(&jobs, offset))?,
        Format::Text if args.words.is_empty() => warn("No host has an entry in 'jobs'."),
        Format::Text => {}
    }
    if unknown.is_empty() { Ok(()) } else { Err(Failure::AlreadyReported) }
}

pub(super) fn fetch(client: &mut Client) -> Result<Jobs, RpcError> {
    client.call(&Request::Jobs)
}

fn start(args: &JobsArgs, name: &Text, format: Format, out: &mut impl Write) -> Outcome {
    if name.is_empty() {
        return Err(Failure::Misuse(Some("-run has an empty value; is a variable not set?")));
    }
    if !args.words.is_empty() {
        return Err(Failure::Misuse(Some("-run starts one job, and takes no arguments.")));
    }

    let mut client = connect_without_secrets(&args.rpc)?;
    let run = client.run_job(name.clone()).map_err(failed("Error starting the job"))?;
    let (name, host) = (escape::line(name), escape::line(&run.node));
    match format {
        Format::Json => writeln!(out, "{:#}", run_json(&run))?,
        Format::Text => writeln!(out, "Started {name} on {host}. 'villein jobs {name}' shows its result.")?,
    }
    Ok(())
}

fn listing(jobs: &[JobStatus], offset: i32) -> Vec<u8> {
    let mut rows = vec![b"JOB|STATE|LAST RUN|RESULT|NEXT RUN".to_vec()];
    for job in jobs {
        let (started, result) = match job.runs.first() {
            Some(run) => (local_time(run.started, offset), describe(run)),
            None => ("never".to_owned(), String::new()),
        };
        let (name, health) = (escape::line(&job.name), escape::line(&job.health));
        // A bar in the name of a host would begin another column.
        let result = result.replace('|', "\\x7c");
        rows.push(format!("{name}|{health}|{started}|{result}|{}", local_time(job.next, offset)).into());
    }

    let mut text = table(&rows);
    text.push(b'\n');
    text
}

/// The schedule as a sentence, which is not escaped.
pub(super) fn summary(job: &JobStatus, offset: i32) -> String {
    let JobStatus { name, schedule, zone, next, .. } = job;
    format!(
        "{name} is a job with the schedule '{schedule}' ({zone}); its next run is due at {}.",
        local_time(*next, offset)
    )
}

/// The last runs for `why`, the oldest first.
pub(super) fn history(job: &JobStatus, offset: i32) -> String {
    if job.runs.is_empty() {
        return "It has not run yet.\n".to_owned();
    }
    let mut text = "Last runs\n".to_owned();
    for run in job.runs.iter().rev() {
        let origin = if run.scheduled == 0 { " (started by an operator)" } else { "" };
        writeln!(text, "  {}  {}{origin}", local_time(run.started, offset), describe(run))
            .expect("a String takes everything");
    }
    text
}

/// A text such as `succeeded on web2 after 12 s`.
fn describe(run: &JobRun) -> String {
    let result = format!("{} on {}", escape::line(&run.text), escape::line(&run.node));
    match u64::try_from(run.ended.saturating_sub(run.started)) {
        Ok(seconds) if run.ended != 0 => format!("{result} after {}", span(Duration::from_secs(seconds))),
        _ => result,
    }
}

fn local_time(unix_seconds: i64, offset_seconds: i32) -> String {
    time_text(Clock { now: Instant::ORIGIN, unix_seconds, offset_seconds })
}
