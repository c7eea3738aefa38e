//! The answer of `status`: the health of the cluster or of one member. Serf agents do not support it.

use crate::jobs::JobRun;
use crate::table::records;
use crate::text::Text;

/// Values of [`Status::verdict`].
pub mod verdict {
    /// Healthy: there are no problems.
    pub const WELL: &str = "well";
    /// There is at least one problem.
    pub const FAULTS: &str = "faults";
    /// Unknown: the agent is partitioned or has not joined yet.
    pub const UNSURE: &str = "unsure";
}

/// The values of `health` in a [`SiteStatus`] and its hosts.
pub mod site_health {
    /// The requests pass.
    pub const HEALTHY: &str = "healthy";
    /// They fail, always or intermittently.
    pub const UNHEALTHY: &str = "unhealthy";
    /// There is no result.
    pub const UNKNOWN: &str = "unknown";
}

records! {
    derive(Debug, Eq);

    /// Body of `status`.
    pub struct StatusOf {
        /// Name of a member; empty for the whole cluster.
        pub node: Text = "Node",
        /// Whether only the list `Gone` is wanted: when members have failed or left. No other agent is asked for that.
        pub gone: bool = "Gone",
        /// Members whose instances are in question. The agent then need not ask the others, and the reply need only have the
        /// problems that concern services, the jobs, and the list of what is out of service. An agent of 0.9 ignores this.
        pub among: Vec<Text> = "Among" unless Vec::<Text>::new(),
        /// Backends, as `ADDRESS:PORT`, to which the load balancers that list them connect first. An agent of 0.9 ignores this.
        pub probe: Vec<Text> = "Probe" unless Vec::<Text>::new(),
    }

    /// State of the cluster, or of one member.
    pub struct Status {
        /// One of the constants in [`verdict`].
        pub verdict: Text = "Verdict",
        /// The same for people, in a sentence or two.
        pub headline: Text = "Headline",
        /// Hosts that are alive; 0 in the view of a member.
        pub alive: u64 = "Alive",
        /// Those, and the hosts that have failed or are expected back.
        pub hosts: u64 = "Hosts",
        /// The problems, most severe first.
        pub faults: Vec<StatusFault> = "Faults",
        /// Everything else that is worth knowing.
        pub lists: Vec<StatusList> = "Lists",
        /// Time of the answer, in seconds since 1970.
        pub time: i64 = "Time",
        /// Offset of the agent's local time from UTC, in seconds.
        pub offset: i32 = "Offset",
        /// The sites that hosts check, the failing ones first.
        pub sites: Vec<SiteStatus> = "Sites" unless Vec::<SiteStatus>::new(),
        /// The scheduled jobs, the overdue ones first.
        pub jobs: Vec<JobStatus> = "Jobs" unless Vec::<JobStatus>::new(),
        /// The failures among the probes that the request has asked for.
        pub unreachable: Vec<UnreachableBackends> = "Unreachable" unless Vec::<UnreachableBackends>::new(),
    }

    /// The backends to which one load balancer has just failed to connect.
    pub struct UnreachableBackends {
        /// The name of its host.
        pub node: Text = "Node",
        /// Each as `ADDRESS:PORT`.
        pub backends: Vec<Text> = "Backends",
    }

    /// The results of the checks of one site.
    pub struct SiteStatus {
        /// The name of its check, or its host name.
        pub name: Text = "Name",
        /// Its [`site_health`] at its address. One observer that fails makes it unhealthy.
        pub health: Text = "Health",
        /// The duty that its check names. An agent that lacks the check lists the duties that fit its hosts best.
        pub duties: Vec<Text> = "Duties",
        /// Its result on each host of its duty.
        pub hosts: Vec<HostHealth> = "Hosts",
        /// The result that each host with the check gets at its address.
        pub observers: Vec<HostHealth> = "Observers",
        /// The check whose tag names it; empty if it has a check of its own. A problem of many sites has that name.
        pub check: Text = "Check" unless Text::default(),
    }

    /// A scheduled job.
    pub struct JobStatus {
        /// The name of its entry of `jobs`, or of the service that watches it.
        pub name: Text = "Name",
        /// `healthy`, `failed`, `overdue` or `unknown`.
        pub health: Text = "Health",
        /// The health of each instance of that service.
        pub hosts: Vec<HostHealth> = "Hosts",
        /// Its schedule. This and the following fields are empty unless Villein starts the job.
        pub schedule: Text = "Schedule" unless "",
        /// The time zone of the schedule.
        pub zone: Text = "Zone" unless "",
        /// The instant of its next run, in seconds since 1970. It is in the past while that run is late.
        pub next: i64 = "Next" unless 0,
        /// Its last runs, the newest first.
        pub runs: Vec<JobRun> = "Runs" unless Vec::<JobRun>::new(),
        /// What is wrong, as the words that follow its name.
        pub problem: Text = "Problem" unless "",
    }

    /// The result of a check that concerns one host.
    pub struct HostHealth {
        /// The name of the host.
        pub node: Text = "Node",
        /// A [`site_health`], or for a job the health of an instance.
        pub health: Text = "Health",
    }

    /// One problem, which several hosts may have.
    pub struct StatusFault {
        /// Severity: `bad` (critical) or `odd` (warning).
        pub weight: Text = "Weight",
        /// Machine-readable kind, such as `failed` or `file`.
        pub kind: Text = "Kind",
        /// The host, file, check or duty, or what failed hosts have in common.
        pub subject: Text = "Subject",
        /// The rest of the line.
        pub text: Text = "Text",
        /// The evidence alone, with which the text ends; may be empty.
        pub why: Text = "Why",
        /// The remedy.
        pub remedy: Text = "Remedy",
        /// Names of all hosts that have it.
        pub hosts: Vec<Text> = "Hosts",
        /// Its stable code.
        pub code: Text = "Code",
        /// The bare name of its file, check, duty, service or instance; may be empty.
        pub name: Text = "Name",
        /// The position of the problem that it follows from, counted from 1; 0 if there is none.
        pub cause: u64 = "Cause" unless 0,
        /// The planned work or the outage that explains it, as a sentence; empty if nothing does.
        pub explanation: Text = "Explanation" unless "",
        /// The backends that its hosts cannot reach, as `ADDRESS:PORT`.
        pub backends: Vec<Text> = "Backends" unless Vec::<Text>::new(),
    }

    /// Facts of one kind; never empty.
    pub struct StatusList {
        /// Heading, such as `Duties`.
        pub title: Text = "Title",
        /// The facts.
        pub items: Vec<StatusItem> = "Items",
    }

    /// One fact.
    pub struct StatusItem {
        /// Its subject.
        pub name: Text = "Name",
        /// The rest of its line.
        pub text: Text = "Text",
        /// Its time, in seconds since 1970; 0 if it has none.
        pub at: i64 = "At",
    }
}

impl Status {
    /// A status without a time. Lists without items are left out.
    pub fn new<'a>(
        verdict: &str,
        headline: &str,
        faults: Vec<StatusFault>,
        lists: impl IntoIterator<Item = (&'a str, Vec<StatusItem>)>,
    ) -> Status {
        let lists = lists.into_iter().filter(|(_, items)| !items.is_empty());
        Status {
            verdict: verdict.into(),
            headline: headline.into(),
            faults,
            lists: lists.map(|(title, items)| StatusList { title: title.into(), items }).collect(),
            ..Status::default()
        }
    }
}

impl StatusFault {
    /// The index of its cause among all problems of its status.
    pub fn cause_in(&self, all: &[StatusFault]) -> Option<usize> {
        usize::try_from(self.cause.checked_sub(1)?).ok().filter(|at| *at < all.len())
    }
}
