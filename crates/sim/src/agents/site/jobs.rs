//! The scheduled job: its entry, its command, and the operator's requests. Its guards are in [`guards`](super::guards).

use super::guards::GuardId;
use super::{SiteHost, SiteWorld};
use crate::agents::plan::Zones;
use crate::agents::planted::Fault;
use crate::network::HostId;
use serde_json::{Value, json};
use villein_core::time::Duration;
use villein_guard::{Input, Job};
use villein_rpc::Request;
use villein_rpc::jobs::RunJob;

/// The name of the job, and its command line.
pub(in crate::agents) const JOB: &str = "report";

const ZONE: &str = "Europe/Berlin";

/// The entry of `jobs` on a host. The first one has no timeout, so a command that hangs there delays the next run.
pub(super) fn entry(id: HostId, zones: Zones) -> Value {
    let mut entry = json!({"name": JOB, "schedule": "* * * * *", "run": JOB});
    if id.0 > 0 {
        entry["timeout"] = "15s".into();
    }
    if id.0 == 1 {
        entry["user"] = "nobody".into();
    }
    if zones == Zones::Local || zones == Zones::Mixed && id.0.is_multiple_of(2) {
        entry["time_zone"] = ZONE.into();
    }
    entry
}

impl SiteHost {
    /// Writes rules that have no transitions, and the rule of Central Europe for all times.
    pub(super) fn install_time_zone(&mut self) {
        let counts = [0u32, 0, 0, 0, 1, 4].map(u32::to_be_bytes);
        let block =
            [b"TZif2", &[0; 15][..], counts.as_flattened(), &3600i32.to_be_bytes(), b"\0\0CET\0"].concat();
        let file = [&block, &block, &b"\nCET-1CEST,M3.5.0,M10.5.0/3\n"[..]].concat();
        self.files.insert(format!("/usr/share/zoneinfo/{ZONE}"), file.into());
    }
}

impl SiteWorld<'_> {
    pub(super) fn request_run(&mut self, id: HostId) {
        if let Some(conn) = self.send_plain(id, &run_job()) {
            self.env.truth.jobs.on_request(conn);
        }
    }

    /// Starts the command, and plans its end. One that hangs ends at last, after the next instant of the schedule.
    pub(super) fn start_job_command(&mut self, guard: GuardId) {
        let rng = &mut self.env.plan.seed.rng(&format!("job run {}", self.env.truth.jobs.runs.len()));
        let (shortest, spread) = match rng.below(5) {
            _ if self.env.job_status.is_some() => (0, 1),
            kind if kind == 0 || self.has(Fault::DeafJob) => (70, 60),
            1 | 2 => (0, 2),
            _ => (2, 18),
        };
        let time = Duration::from_secs(shortest) + rng.duration_below(Duration::from_secs(spread));
        let status = self.env.job_status.unwrap_or_else(|| u8::from(rng.below(4) == 0));

        self.on_job_started(guard.host, guard.number);
        self.send_to_guard(guard, time, Input::Ended(Job::Main, status));
    }

    pub(super) fn on_job_guard_exited(&mut self, id: HostId) {
        if self.has(Fault::ForgottenClaim) {
            self.send_unawaited(id, &run_job());
        }
    }
}

fn run_job() -> Request {
    Request::RunJob(RunJob { name: JOB.into() })
}
