//! The jobs that Villein starts: their schedules, and the one key in the store that each has (docs/protocol/jobs.md).
//!
//! Work that Villein does not start is watched by a service instead: see [`service::job`](crate::service::job).

mod claims;
mod fault;
mod record;
mod schedule;
mod status;

#[cfg(test)]
mod tests;

pub use self::fault::Fault;
pub use self::record::{Outcome, Plan, Record, Run};
pub use self::schedule::{Schedule, Zone, zone_file};
pub use self::status::{is_alive, job_json, job_status, run_json, run_status};

use villein_core::store::kv::Found;
use villein_core::text::Text;

/// The keys that only agents and root may write.
pub const RESERVED_PREFIX: &str = "_villein/";

/// Precedes the name of a job in its key.
pub const KEY_PREFIX: &str = "_villein/jobs/";

/// Seconds by which a run may start late, and by which a record may be ahead of a clock. It covers a reboot of the job's only
/// host, and clocks that differ by minutes.
pub const TOLERANCE: i64 = 600;

pub fn key(name: &str) -> Text {
    format!("{KEY_PREFIX}{name}").into()
}

/// The valid records in a result of the store, each after the name of its job.
pub fn records(found: &Found) -> impl Iterator<Item = (&str, Record)> {
    found.entries().filter_map(|(key, entry)| {
        let name = key.strip_prefix(KEY_PREFIX.as_bytes()).filter(|name| crate::service::is_name(name))?;
        Some((str::from_utf8(name).ok()?, Record::decode(&entry.value)?))
    })
}

/// Reads these bytes as a schedule, as the rules of a zone and as a record, and uses each result. It is for the fuzzer.
pub fn exercise(bytes: &[u8]) {
    const NOW: i64 = 1_800_000_000;

    let schedule = str::from_utf8(bytes).ok().and_then(|text| Schedule::parse(text).ok());
    let schedule = schedule.unwrap_or_else(|| Schedule::parse("30 2 * * *").expect("it is valid"));
    let zone = Zone::parse("Any", bytes).unwrap_or_default();
    assert!(schedule.after(NOW, &zone).is_none_or(|next| next > NOW));

    let mut record = Record::decode(bytes).unwrap_or_default();
    let plan = Plan { host: "a", schedule: &schedule, zone: &zone, since: NOW - 86_400 };
    job_json(&job_status("a", &record, record.fault(NOW, |_| false), NOW));
    record.keep(plan, NOW);
    if record.claim(plan, 1, NOW) {
        assert!(!record.is_due(plan, NOW), "a claim ends what was due");
    }
    assert_eq!(Record::decode(&record.encode()), Some(record));
}
