//! What an agent in the smaller cluster writes to its disk in a day, extrapolated from some minutes.

use super::{Run, row, sizes, together};
use crate::cluster::name;
use crate::emulator::Change;
use crate::figures::{Figures, Target, Unit};
use crate::process::written_bytes;
use crate::site::{CONTAINERS, Directories, Outcome, Site, get, wait_until};
use serde_json::json;
use std::convert::identity;
use std::thread;
use std::time::{Duration, Instant};
use villein_rpc::Request;
use villein_rpc::instances::Register;

/// Time between two changes or heartbeats.
const INTERVAL: Duration = Duration::from_secs(2);

const TARGET_MB: f64 = 250.0;

const REGISTRATIONS: usize = 10;

/// The events of the handler. The agent must store what it has reported, so that the handler misses no departure.
const EVENTS: &str = "member-join,member-leave,member-failed,member-update,service-change";

/// The file to which the handler appends a line.
const HANDLED: &str = "handled";

const OF_MEMBERS: &[Change] = &[Change::Failure, Change::Return, Change::Tags];

const CASES: [Case; 5] = [
    Case::Changes { label: "containers", changes: &[Change::Container], has_handler: false },
    Case::Changes { label: "containers-handler", changes: &[Change::Container], has_handler: true },
    Case::Changes { label: "members", changes: OF_MEMBERS, has_handler: false },
    Case::Changes { label: "members-handler", changes: OF_MEMBERS, has_handler: true },
    Case::Heartbeats,
];

enum Case {
    /// These kinds of changes take turns.
    Changes {
        label: &'static str,
        changes: &'static [Change],
        has_handler: bool,
    },
    Heartbeats,
}

pub(super) fn measure(run: &Run<'_>, figures: &mut Figures) -> Outcome {
    let seconds = run.scale.seconds.unwrap_or(run.pick(180, 12));
    let steps = (u64::from(seconds) / INTERVAL.as_secs()) as usize;
    together(&CASES, figures, |case, figures| match *case {
        Case::Changes { label, changes, has_handler } => {
            let mut site = start(run, label, has_handler)?;
            let daily = with_changes(&mut site, changes, has_handler, steps)?;
            put(&site, daily, TARGET_MB, figures);
            Ok(())
        }
        Case::Heartbeats => {
            // This agent stays alone, so that it has nothing else to write.
            let mut site =
                Site::start(run, Directories::new(run, "writes-ttl-heartbeats")?, json!({}), identity)?;
            let daily = with_heartbeats(&mut site, steps)?;
            put(&site, daily, 0.0, figures);
            Ok(())
        }
    })
    .map(drop)
}

fn put(site: &Site, daily_bytes: f64, target_mb: f64, figures: &mut Figures) {
    figures.put(row(site, "MB a day"), Unit::Count, daily_bytes / 1e6);
    figures.target(Target::Within(target_mb));
}

fn start(run: &Run<'_>, label: &str, has_handler: bool) -> Outcome<Site> {
    let [hosts, _] = sizes(run);
    let directories = Directories::new(run, &format!("writes-{label}-{hosts}"))?;
    let handler = format!("{EVENTS}=cat >/dev/null; echo >>{}", directories.run.join(HANDLED).display());
    let settings = if has_handler { json!({"event_handlers": [handler]}) } else { json!({}) };

    let mut site = Site::start(run, directories, settings, identity)?;
    site.join(hosts, CONTAINERS)?;
    wait_until("the handler has all events of the start", || {
        let handled = site.directories.count_lines(HANDLED);
        thread::sleep(2 * INTERVAL);
        Ok(site.directories.count_lines(HANDLED) == handled)
    })?;
    Ok(site)
}

fn with_changes(site: &mut Site, changes: &[Change], has_handler: bool, steps: usize) -> Outcome<f64> {
    daily_bytes(site.process(), steps, |step| {
        let change = changes[step % changes.len()];
        let members = site.choose(change, 1)?;
        let handled = site.directories.count_lines(HANDLED);
        site.change(change, &members, Duration::ZERO);

        wait_until("a change takes effect", || {
            let is_handled = !has_handler || site.directories.count_lines(HANDLED) > handled;
            Ok(is_handled && site.outdated(&members)?.is_empty())
        })
    })
}

fn with_heartbeats(site: &mut Site, steps: usize) -> Outcome<f64> {
    let process = site.process();
    let mut renew = |step: usize| -> Outcome {
        let slot = step % REGISTRATIONS;
        let instance = Register {
            name: format!("worker{slot}").into(),
            port: 9000 + slot as u64,
            check: "none".into(),
            ttl: "30s".into(),
            ..Register::default()
        };
        site.lines.call(0, &Request::Register(instance))?;
        Ok(())
    };
    (0..REGISTRATIONS).try_for_each(&mut renew)?;

    // The first half does not count, because the history stores the registrations up to a minute later.
    let half = steps / 2;
    daily_bytes(process, half, &mut renew)?;
    let daily = daily_bytes(process, half, |step| renew(half + step))?;

    let healthy = get(&format!("/v1/services?host={}", name(0)))?.matches(r#""state":"well""#).count();
    if healthy != REGISTRATIONS {
        return Err(format!("only {healthy} of {REGISTRATIONS} registrations are healthy").into());
    }
    Ok(daily)
}

/// Performs a step in each [`INTERVAL`], and returns the bytes for a day of such steps.
fn daily_bytes(process: u32, steps: usize, mut perform: impl FnMut(usize) -> Outcome) -> Outcome<f64> {
    let before = written_bytes(process)?;
    for step in 0..steps {
        let begin = Instant::now();
        perform(step)?;
        thread::sleep(INTERVAL.saturating_sub(begin.elapsed()));
    }

    let after = written_bytes(process)?;
    if after == 0.0 {
        return Err("the kernel has counted no writes; set TMPDIR to a directory on a disk".into());
    }
    Ok((after - before) / steps as f64 * Duration::from_hours(24).div_duration_f64(INTERVAL))
}
