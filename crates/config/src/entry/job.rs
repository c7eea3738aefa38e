//! Parses the entries of `jobs`.

use super::{Entries, Entry, entries};
use crate::File;
use crate::diagnostic::Diagnostic;
use crate::enrollment::may_have_store;
use crate::raw::RawJob;
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::jobs::{Schedule, Zone, zone_file};
use villein_model::service::is_name;

/// Jobs of one host. All may run at once, and leave most of its leases to duties and locks.
const JOBS: usize = 64;

const NO_SCHEDULE: &str = "is missing: write cron's five fields, such as \"0 3 * * *\"";

/// A job that this host may run.
#[derive(Clone, Debug, PartialEq)]
pub struct JobRule {
    pub name: String,
    pub schedule: Schedule,
    /// It has a [`zone_file`], unless it is [`Zone::UTC`].
    pub zone: String,
    /// A command line for the shell.
    pub run: Text,
    /// `None` for the agent's user.
    pub user: Option<Text>,
    pub timeout: Option<Duration>,
}

impl Entry for RawJob {
    const LIST: &'static str = "jobs";
    const NOUN: &'static str = "job";
    const IGNORES_CASE: bool = true;

    fn id(&self) -> Option<Text> {
        self.name.clone()
    }
}

pub fn all(list: &[RawJob]) -> Entries<JobRule> {
    let mut all = entries(list, parse);
    if list.len() > JOBS {
        let reason = format!("has more than {JOBS} entries: move some to another host");
        all.errors.push(Diagnostic::fatal(RawJob::LIST, reason));
    }
    all
}

/// Parses the jobs of the merged settings. `Err` is the message for the operator.
pub(crate) fn rules(file: &File) -> Result<Vec<JobRule>, String> {
    let mut all = all(&file.jobs);
    all.errors.extend(conflicts(file));
    all.strict()
}

/// What the jobs need from other settings, which may be in other files.
pub(crate) fn conflicts(file: &File) -> Vec<Diagnostic> {
    let mut errors = Vec::new();
    if !file.jobs.is_empty() && !may_have_store(file) {
        errors.push(Diagnostic::fatal(
            RawJob::LIST,
            "need the store: set snapshot_path, and run 'villein init'",
        ));
    }
    for (at, job) in file.jobs.iter().enumerate() {
        if job.name.is_some() && file.duties.iter().any(|duty| duty.name == job.name) {
            let reason =
                "is also the name of a duty, whose lease the job could never get: rename one of them";
            errors.push(Diagnostic::fatal(format!("jobs[{at}].name"), reason));
        }
    }
    errors
}

pub fn parse(spec: &RawJob) -> Result<JobRule, Diagnostic> {
    let given = |text: &Option<Text>| text.clone().filter(|text| !text.trim_ascii().is_empty());
    let name = given(&spec.name).ok_or_else(|| Diagnostic::missing("name", "is missing"))?;
    if !is_name(&name) {
        return Err(Diagnostic::fatal(
            "name",
            "is not a valid name: write letters, digits, '-', '_' and '.'",
        ));
    }

    let schedule = given(&spec.schedule).ok_or_else(|| Diagnostic::missing("schedule", NO_SCHEDULE))?;
    let schedule =
        Schedule::parse(&schedule.to_string()).map_err(|why| Diagnostic::fatal("schedule", why))?;
    let zone = given(&spec.time_zone)
        .map_or_else(|| Zone::UTC.to_owned(), |zone| zone.to_string().trim().to_owned());
    if zone_file(&zone).is_none() {
        let reason = "is not the name of a time zone: write one of 'timedatectl list-timezones', such as \"Europe/Berlin\"";
        return Err(Diagnostic::fatal("time_zone", reason));
    }

    let run =
        given(&spec.run).ok_or_else(|| Diagnostic::missing("run", "is missing: write the job's command"))?;
    // The shell would succeed at once, and the guard would then stop the work.
    if run.trim_ascii_end().strip_suffix(b"&").is_some_and(|rest| !rest.ends_with(b"\\")) {
        return Err(Diagnostic::fatal("run", "must not run in the background: remove the final &"));
    }

    let timeout = match spec.timeout_ns {
        None => None,
        Some(nanos @ 1..) => Some(Duration::from_nanos(nanos.cast_unsigned())),
        Some(_) => return Err(Diagnostic::fatal("timeout", "must be positive: omit it for no limit")),
    };
    Ok(JobRule { name: name.to_string(), schedule, zone, run, user: given(&spec.user), timeout })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decoder::decode;

    fn first_error(json: &str) -> Option<String> {
        let file = decode(json.as_bytes()).expect("the types are right").file;
        all(&file.jobs).errors.into_iter().chain(conflicts(&file)).next().map(|error| error.key)
    }

    #[test]
    fn invalid_job_names_its_key() {
        for (keys, expected) in [
            (
                r#""name": "a", "schedule": "0 3 * * *", "run": "a", "time_zone": "Asia/Tokyo", "timeout": "1h""#,
                None,
            ),
            (r#""schedule": "0 3 * * *", "run": "a""#, Some("jobs[0].name")),
            (r#""name": "a/b", "schedule": "0 3 * * *", "run": "a""#, Some("jobs[0].name")),
            (r#""name": "vip", "schedule": "0 3 * * *", "run": "a""#, Some("jobs[0].name")),
            (r#""name": "a", "run": "a""#, Some("jobs[0].schedule")),
            (r#""name": "a", "schedule": "daily", "run": "a""#, Some("jobs[0].schedule")),
            (r#""name": "a", "schedule": "0 3 * * *", "run": " ""#, Some("jobs[0].run")),
            (
                r#""name": "a", "schedule": "0 3 * * *", "run": "a", "time_zone": "../a""#,
                Some("jobs[0].time_zone"),
            ),
            (r#""name": "a", "schedule": "0 3 * * *", "run": "a & ""#, Some("jobs[0].run")),
            (r#""name": "a", "schedule": "0 3 * * *", "run": "a & b & wait""#, None),
            (r#""name": "a", "schedule": "0 3 * * *", "run": "a", "timeout": "0s""#, Some("jobs[0].timeout")),
        ] {
            let json =
                format!(r#"{{"snapshot_path": "/s", "duties": [{{"name": "vip"}}], "jobs": [{{{keys}}}]}}"#);
            assert_eq!(first_error(&json).as_deref(), expected, "{keys}");
        }
    }

    #[test]
    fn job_needs_a_store() {
        let json = r#"{"jobs": [{"name": "a", "schedule": "@daily", "run": "a"}]}"#;
        assert_eq!(first_error(json).as_deref(), Some("jobs"));
    }
}
