//! Scheduled jobs: this host's part in running each instant once (docs/protocol/jobs.md).
//!
//! When a job is due, the agent starts a guard, which asks for the job's lease as `villein lock -try` does. The guard that gets
//! it has its agent claim the instant in the job's record, runs the command, and reports the outcome.
//!
//! | file | decides |
//! |---|---|
//! | `job` | How the record must change, and what guards are told. Read this first. |
//! | `key` | When the record is read, watched and written. |
//! | `local` | The schedule of this host, with the rules of its time zone. |
//! | `launch` | When a guard is started. |
//! | `request` | The course of `villein jobs -run`. |
//!
//! Invariant: a command comes only from this host's configuration. The store says only when.

mod job;
mod key;
mod launch;
mod local;
mod request;

use self::job::Job;
use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::cx::request::{JobsClient, KvAsk, KvClient, RequestId, Response};
use std::collections::BTreeMap;
use villein_config::guard::protocol::RunReport;
use villein_core::rng::Rng;
use villein_core::store::kv::{self, Error, Scope};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::io::{ChildId, ChildStatus, Conn, FileContents, FileId};
use villein_model::jobs::{self, KEY_PREFIX, Record};
use villein_model::service::is_name;
use villein_rpc::jobs::JobReport;

/// Pause before the records are read again after a failure. Nothing urgent depends on them.
const SCAN_RETRY: Duration = Duration::from_mins(1);

/// Inputs of [`Jobs`].
pub(crate) enum Input<'a> {
    Start,
    Reload,
    /// The agent will exit, so it begins no further run.
    Stop,
    Tick,
    VotersChanged,
    InService(bool),
    /// The guard of a run reports its stage.
    Guard(RequestId, JobReport),
    GuardExited(ChildId, &'a ChildStatus),
    Disconnected(Conn),
    /// An operator starts a job.
    Run(RequestId, &'a Text),
    /// The store has answered the request of a job with this number.
    Stored(&'a str, u64, kv::Outcome),
    /// It has answered the read of all records.
    Scanned(kv::Outcome),
    ZoneFile(FileId, &'a Result<Option<FileContents>, &'a str>),
}

/// The jobs that this host has, and those for which it still has something to do.
#[derive(Debug)]
pub(crate) struct Jobs {
    by_name: BTreeMap<String, Job>,
    stage: Stage,
    is_in_service: bool,
    scan: Scan,
    rng: Rng,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Starting,
    Running,
    Stopping,
}

/// One read of all records after the start, with a quorum. A job may have been removed from this host while its agent was stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scan {
    AwaitsStore,
    Asked,
    RetriesAt(Instant),
    Done,
}

/// Why this host cannot run one of its jobs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Obstacle<'a> {
    NoStore,
    /// The rules of this zone cannot be read, for this reason.
    Zone(&'a str, &'a str),
    /// The store works, and refuses the record.
    Refused(Error),
}

/// The state of the jobs in this host's configuration.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Report<'a>(&'a Jobs);

impl Jobs {
    pub(crate) fn new(seed: [u8; 32]) -> Jobs {
        Jobs {
            by_name: BTreeMap::new(),
            stage: Stage::Starting,
            is_in_service: false,
            scan: Scan::AwaitsStore,
            rng: Rng::new(seed),
        }
    }

    pub(crate) fn report(&self) -> Report<'_> {
        Report(self)
    }

    pub(crate) fn handle(&mut self, input: Input<'_>, cx: &mut Cx<'_>) {
        match input {
            Input::Start => {
                self.stage = Stage::Running;
                self.configure(cx);
            }
            Input::Reload if self.stage == Stage::Starting => {}
            Input::Reload => self.configure(cx),
            Input::Stop if self.stage == Stage::Starting => {}
            Input::Stop => self.stage = Stage::Stopping,
            Input::Tick => self.on_tick(cx),
            Input::VotersChanged => self.by_name.values_mut().for_each(Job::wake),
            Input::InService(is_in_service) => {
                self.is_in_service = is_in_service;
                self.by_name.values_mut().for_each(Job::wake);
            }
            Input::Guard(client, JobReport { name, report }) => {
                if let Ok(report) = serde_json::from_slice::<RunReport>(&report)
                    && is_name(&name)
                {
                    self.job(&name.to_string(), cx).on_report(client, report, cx);
                }
            }
            Input::GuardExited(id, status) => {
                self.by_name.values_mut().for_each(|job| job.on_guard_exited(id, status, cx));
            }
            Input::Disconnected(conn) => {
                self.by_name.values_mut().for_each(|job| job.on_disconnected(conn, cx));
            }
            Input::Run(client, name) if !is_name(name) || cx.voters.managed().is_none() => {
                cx.respond(client, Response::Done(Err(request::unknown(&name.to_string()))));
            }
            Input::Run(client, name) => self.job(&name.to_string(), cx).on_operator(client, cx),
            Input::Stored(name, number, outcome) => {
                if let Some(job) = self.by_name.get_mut(name) {
                    job.on_stored(number, &outcome, cx);
                }
            }
            Input::Scanned(outcome) => self.on_scanned(&outcome, cx),
            Input::ZoneFile(id, result) => {
                self.by_name.values_mut().for_each(|job| job.on_zone_file(id, result, cx));
            }
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        if self.stage == Stage::Starting {
            return None;
        }
        let scan = if let Scan::RetriesAt(at) = self.scan { Some(at) } else { None };
        self.by_name.values().filter_map(Job::deadline).chain(scan).min()
    }

    fn job(&mut self, name: &str, cx: &Cx<'_>) -> &mut Job {
        self.by_name.entry(name.to_owned()).or_insert_with(|| Job::new(name, cx.clock.now))
    }

    fn configure(&mut self, cx: &Cx<'_>) {
        let rules = &cx.settings.dynamic.jobs;
        for rule in rules {
            self.job(&rule.name, cx);
        }
        for (name, job) in &mut self.by_name {
            job.configure(rules.iter().find(|rule| rule.name == *name), cx.clock.now);
        }
    }

    fn on_tick(&mut self, cx: &mut Cx<'_>) {
        // A guard may report before the start. Its job would seem to be removed from this host.
        if self.stage == Stage::Starting {
            return;
        }

        let is_scan_due = match self.scan {
            Scan::AwaitsStore => cx.voters.managed().is_some(),
            Scan::RetriesAt(at) => at <= cx.clock.now,
            Scan::Asked | Scan::Done => false,
        };
        if is_scan_due {
            self.scan = Scan::Asked;
            let ask = KvAsk::of_ciphertext(Scope::Tree(KEY_PREFIX.into()));
            cx.emit(Effect::AskStore(KvClient::Jobs(JobsClient::Scan), Some(ask)));
        }

        let takes_runs = self.stage == Stage::Running && self.is_in_service;
        self.by_name.retain(|_, job| job.on_tick(takes_runs, &mut self.rng, cx));
    }

    fn on_scanned(&mut self, outcome: &kv::Outcome, cx: &Cx<'_>) {
        let Ok(found) = outcome else {
            self.scan = Scan::RetriesAt(cx.clock.now + SCAN_RETRY);
            return;
        };
        self.scan = Scan::Done;

        let own = own_name(cx);
        for (name, record) in jobs::records(found) {
            if record.keeper.as_ref() == Some(&own) || record.running().is_some_and(|run| run.host == own) {
                self.job(name, cx);
            }
        }
    }
}

impl<'a> Report<'a> {
    /// The records that this host knows, each after the name of its job.
    pub(crate) fn records(self) -> impl Iterator<Item = (&'a str, &'a Record)> {
        self.0.by_name.iter().filter_map(|(name, job)| Some((name.as_str(), job.own_record()?)))
    }

    pub(crate) fn obstacles(self, cx: &Cx<'_>) -> Vec<(&'a str, Obstacle<'a>)> {
        self.0.by_name.iter().filter_map(|(name, job)| Some((name.as_str(), job.obstacle(cx)?))).collect()
    }

    /// Whether this host has a job with this name.
    pub(crate) fn has(self, name: &str) -> bool {
        self.0.by_name.contains_key(name)
    }
}

/// The name of this host in a record.
fn own_name(cx: &Cx<'_>) -> String {
    String::from_utf8_lossy(cx.node.name()).into_owned()
}
