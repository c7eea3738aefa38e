//! The requests that list jobs, start one, and report on a run.

use crate::status::JobStatus;
use crate::table::records;
use crate::text::Text;

records! {
    derive(Debug, Eq);

    /// Body of the reply to `jobs`.
    pub struct Jobs {
        /// The jobs that hosts have under `jobs`, sorted by name.
        pub jobs: Vec<JobStatus> = "Jobs",
        /// Offset of the agent's local time from UTC, in seconds.
        pub offset: i32 = "Offset",
    }

    /// One run of a job. It is also the body of the reply to `run-job`.
    pub struct JobRun {
        /// The host that has claimed it.
        pub node: Text = "Node",
        /// Its instant of the schedule, in seconds since 1970; 0 if an operator has started it.
        pub scheduled: i64 = "Scheduled",
        /// The time of its claim, by the clock of that host.
        pub started: i64 = "Started",
        /// The time of its end; 0 if that is unknown.
        pub ended: i64 = "Ended",
        /// `running`, `succeeded`, `failed`, `timed_out`, `stopped` or `lost`.
        pub result: Text = "Result",
        /// The exit status of its command; -1 unless that has exited by itself.
        pub exit_status: i32 = "ExitStatus",
        /// The result for people.
        pub text: Text = "Text",
    }

    /// Body of `run-job`.
    pub struct RunJob {
        /// Name of the job.
        pub name: Text = "Name",
    }

    /// Body of `job-report`.
    pub struct JobReport {
        /// Name of the job.
        pub name: Text = "Name",
        /// The stage of the run, as JSON.
        pub report: Text = "Report",
    }
}
