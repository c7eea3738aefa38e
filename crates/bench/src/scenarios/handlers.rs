//! How many handlers does an agent run per second, and does a slow handler delay anything else?

use super::Run;
use crate::cluster::Cluster;
use crate::figures::{Figures, Target, Unit};
use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};
use villein_rpc::request::UserEvent;
use villein_rpc::{Record, Request};

/// Longest time for all handlers together.
const PATIENCE: Duration = Duration::from_secs(60);

/// Seconds for which the slow handler runs.
const SLOW: u64 = 2;

pub(super) fn run(run: &Run<'_>, figures: &mut Figures) -> Result<(), String> {
    let runs = run.pick(500, 50);
    figures.put("shells started per second by a plain loop", Unit::Count, shells(runs)?);
    let dir = tempfile::tempdir().map_err(|error| error.to_string())?;
    let counted = count(run, runs, &dir.path().join("trace").display().to_string())?;
    figures.put("handlers run per second", Unit::Count, counted);
    figures.target(Target::AtLeast(1.2));
    figures.put("stream delay caused by a slow handler", Unit::Seconds, wait(run)?);
    figures.target(Target::Within(0.1));
    Ok(())
}

/// Shells per second that this machine can run one after the other.
fn shells(runs: u64) -> Result<f64, String> {
    let begin = Instant::now();
    for _ in 0..runs {
        Command::new("/bin/sh").args(["-c", ":"]).status().map_err(|error| format!("/bin/sh: {error}"))?;
    }
    Ok(runs as f64 / begin.elapsed().as_secs_f64())
}

fn event(name: &str) -> Request {
    Request::Event(UserEvent { name: name.into(), payload: None, coalesce: false })
}

/// Handlers per second. Each adds a byte to a file, so the length of the file is the number of runs.
fn count(run: &Run<'_>, runs: u64, trace: &str) -> Result<f64, String> {
    let mut cluster = Cluster::start(run.program, 1, &[&format!("-event-handler=user:x=echo >>{trace}")])?;
    let begin = Instant::now();
    for _ in 0..runs {
        cluster.lines.call(0, &event("x"))?;
    }
    let ran = || fs::metadata(trace).map_or(0, |file| file.len());
    while ran() < runs {
        if begin.elapsed() > PATIENCE {
            return Err(format!("{} of {runs} handlers ran within {PATIENCE:?}", ran()));
        }
        cluster.lines.rest(Duration::from_millis(5))?;
    }
    Ok(runs as f64 / begin.elapsed().as_secs_f64())
}

/// Seconds until a stream shows an event that follows one with a slow handler.
fn wait(run: &Run<'_>) -> Result<f64, String> {
    let mut cluster = Cluster::start(run.program, 1, &[&format!("-event-handler=user:slow=sleep {SLOW}")])?;
    cluster.stream("user")?;
    cluster.lines.call(0, &event("slow"))?;
    // After this pause the slow handler runs already.
    cluster.lines.rest(Duration::from_millis(200))?;
    let begin = Instant::now();
    cluster.lines.send(0, &event("next"))?;
    while let Some((_, at, record)) = cluster.record(begin + PATIENCE)? {
        if matches!(record, Record::User(event) if event.name == "next") {
            return Ok((at - begin).as_secs_f64());
        }
    }
    Err("the event after a slow handler was never delivered".to_owned())
}
