//! One job on this host. At each step it derives the record that it wants from the stored one. If they differ, it writes that.
//! Otherwise it answers the guards that have waited for the store, and starts a guard if a run is due.
//!
//! Invariant: a guard is told to start only when a read has shown its claim.

use super::key::{Answer, Key};
use super::launch::Launcher;
use super::local::Local;
use super::request::Request;
use super::{Obstacle, own_name};
use crate::cx::Cx;
use crate::cx::child::timeout::reason;
use crate::cx::request::{RequestId, Response};
use std::collections::BTreeMap;
use villein_config::entry::job::JobRule;
use villein_config::guard::protocol::{self, GuardOrder, RunOrder, RunReport, RunStage};
use villein_core::note::Level;
use villein_core::rng::Rng;
use villein_core::store::kv;
use villein_core::time::{Duration, Instant};
use villein_model::io::{ChildId, ChildStatus, Conn, FileContents, FileId};
use villein_model::jobs::{Outcome, Record, is_alive};

/// Longest time between two looks at the time of day, which may be set at any moment.
pub(super) const LONGEST_SLEEP: Duration = Duration::from_mins(1);

/// Time in which a guard that has lost its connection reports again. It tries ten times a second.
const GUARD_RETURN: Duration = Duration::from_secs(10);

/// Age of a record from which this host replaces a keeper that is down. Two hosts may each take the other for down.
const KEEPER_TAKEOVER: Duration = Duration::from_mins(1);

#[derive(Debug)]
pub(super) struct Job {
    name: String,
    /// `None` if this host does not have the job.
    local: Option<Local>,
    key: Key,
    launcher: Launcher,
    /// The runs that guards have reported, by their leases. An outcome stays until it is stored, also without its guard.
    runs: BTreeMap<u64, Reported>,
    /// Until then, a run of this host may have a guard that is not connected.
    awaits_guard_until: Instant,
    request: Option<Request>,
    wake_at: Option<Instant>,
}

#[derive(Debug)]
struct Reported {
    client: RequestId,
    stage: RunStage,
    /// The time of day of the report. Without a quorum, an outcome is stored much later.
    unix_seconds: i64,
}

impl Job {
    pub(super) fn new(name: &str, now: Instant) -> Job {
        Job {
            name: name.to_owned(),
            local: None,
            key: Key::new(name),
            launcher: Launcher::new(),
            runs: BTreeMap::new(),
            awaits_guard_until: now + GUARD_RETURN,
            request: None,
            wake_at: Some(now),
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.wake_at
    }

    pub(super) fn wake(&mut self) {
        self.wake_at = Some(Instant::ORIGIN);
    }

    /// The record, if this host has the job.
    pub(super) fn own_record(&self) -> Option<&Record> {
        self.local.as_ref()?;
        self.key.record().filter(|record| record.keeper.is_some())
    }

    pub(super) fn obstacle(&self, cx: &Cx<'_>) -> Option<Obstacle<'_>> {
        let local = self.local.as_ref()?;
        let may_find_store =
            cx.stale.is_some() || !cx.voters.are_known || cx.settings.expected_store().is_some();
        if cx.voters.managed().is_none() && !may_find_store {
            return Some(Obstacle::NoStore);
        }
        local.obstacle().or(self.key.refusal().map(Obstacle::Refused))
    }

    /// A run that goes on keeps the command with which it has started.
    pub(super) fn configure(&mut self, rule: Option<&JobRule>, now: Instant) {
        let earlier = self.local.take();
        self.local = rule.map(|rule| Local::new(rule, earlier, now));
        self.wake();
    }

    pub(super) fn on_report(
        &mut self,
        client: RequestId,
        RunReport { lease, stage }: RunReport,
        cx: &mut Cx<'_>,
    ) {
        let reported = Reported { client, stage, unix_seconds: cx.clock.unix_seconds };
        let earlier = self.runs.insert(lease, reported).map(|run| run.stage);
        if let RunStage::Ended(outcome) = stage
            && earlier != Some(stage)
            && outcome != Outcome::Lost
        {
            let level = if outcome == Outcome::Succeeded { Level::Info } else { Level::Warn };
            cx.log(level, "agent", &format!("job {} {}", self.name, outcome.describe()));
        }
        if stage != RunStage::Running {
            self.key.refresh();
        }
        self.wake();
    }

    pub(super) fn on_disconnected(&mut self, conn: Conn, cx: &Cx<'_>) {
        let count = self.runs.len();
        self.runs.retain(|_, run| run.client.conn != conn || matches!(run.stage, RunStage::Ended(_)));
        if self.runs.len() < count {
            self.awaits_guard_until = cx.clock.now + GUARD_RETURN;
            self.wake();
        }
    }

    pub(super) fn on_guard_exited(&mut self, id: ChildId, status: &ChildStatus, cx: &mut Cx<'_>) {
        if !self.launcher.on_exited(id) {
            return;
        }
        // A guard that has run says itself what went wrong.
        if let (ChildStatus::NotStarted(_), Err(why)) = (status, reason(status, b"")) {
            cx.log(Level::Err, "agent", &format!("cannot start the guard of job {}: {why}", self.name));
        }
        self.wake();
    }

    pub(super) fn on_operator(&mut self, client: RequestId, cx: &Cx<'_>) {
        self.request.get_or_insert_with(|| Request::new(cx.clock.now)).clients.push(client);
        self.key.refresh();
        self.wake();
    }

    pub(super) fn on_stored(&mut self, number: u64, outcome: &kv::Outcome, cx: &mut Cx<'_>) {
        match self.key.on_answer(number, outcome, cx.clock.now) {
            Answer::Changed => self.launcher.reset(),
            Answer::Failed(error) => {
                if let Some(request) = self.request.take() {
                    request.fail(error, cx);
                }
            }
            Answer::Other => {}
        }
        self.wake();
    }

    pub(super) fn on_zone_file(
        &mut self,
        id: FileId,
        result: &Result<Option<FileContents>, &str>,
        cx: &Cx<'_>,
    ) {
        if self.local.as_mut().is_some_and(|local| local.on_file(id, result, cx.clock.now)) {
            self.wake();
        }
    }

    /// Does what is due. Returns false if this host has nothing more to do with the job.
    pub(super) fn on_tick(&mut self, takes_runs: bool, rng: &mut Rng, cx: &mut Cx<'_>) -> bool {
        let now = cx.clock.now;
        if self.wake_at.is_none_or(|at| now < at) {
            return true;
        }
        if let Some(local) = &mut self.local {
            local.on_tick(cx);
        }

        let mut next_instant = None;
        if cx.voters.managed().is_some() && self.update_record(takes_runs, cx) {
            self.answer_guards(cx);
            if self.is_finished(cx) {
                self.key.cancel(cx);
                return false;
            }
            next_instant = self.start_due_run(takes_runs, rng, cx);
            self.key.watch(cx);
        }

        let timers = [
            next_instant,
            self.key.deadline(now),
            self.launcher.deadline(),
            self.request.as_ref().map(Request::deadline),
            Some(self.awaits_guard_until),
        ];
        let first_timer = timers.into_iter().flatten().filter(|at| *at > now).min();
        self.wake_at = Some(first_timer.unwrap_or(Instant::NEVER).min(now + LONGEST_SLEEP));
        true
    }

    /// Takes the record a step towards what this host knows. Returns true if it is current, and needs no change.
    fn update_record(&mut self, takes_runs: bool, cx: &mut Cx<'_>) -> bool {
        let Some(known) = self.key.current(cx) else { return false };
        let age = cx.clock.now.since(known.since);
        let mut record = known.record.clone();

        self.request.take_if(|request| !request.advance(&self.name, &mut record, cx));
        self.add_outcomes(&mut record, cx);
        self.add_claims(&mut record, takes_runs, cx);
        self.update_keeper(&mut record, age, cx);

        if self.key.record() == Some(&record) {
            return true;
        }
        self.key.write(&record, cx);
        false
    }

    fn add_outcomes(&self, record: &mut Record, cx: &Cx<'_>) {
        let own = own_name(cx);
        for (lease, run) in &self.runs {
            if let RunStage::Ended(outcome) = run.stage {
                record.finish(&own, *lease, outcome, run.unix_seconds);
            }
        }

        // The guard was killed, or this host has lost its power.
        if let Some(run) = record.running()
            && run.host == own
            && !self.runs.contains_key(&run.lease)
            && self.awaits_guard_until <= cx.clock.now
        {
            record.finish(&own, run.lease, Outcome::Lost, cx.clock.unix_seconds);
        }
    }

    fn add_claims(&self, record: &mut Record, takes_runs: bool, cx: &Cx<'_>) {
        let own = own_name(cx);
        let Some(plan) = self.local.as_ref().and_then(|local| local.plan(&own, cx.clock)) else { return };
        for (lease, run) in &self.runs {
            if takes_runs && run.stage == RunStage::Claiming && !record.has_run(&own, *lease) {
                record.claim(plan, *lease, cx.clock.unix_seconds);
            }
        }
    }

    /// `age` is the time for which the stored record has not changed.
    fn update_keeper(&self, record: &mut Record, age: Duration, cx: &Cx<'_>) {
        let own = own_name(cx);
        let Some(local) = &self.local else {
            record.keeper.take_if(|keeper| *keeper == own);
            return;
        };

        let keeps = match &record.keeper {
            None => true,
            Some(keeper) if *keeper == own => true,
            Some(keeper) => cx.stale.is_none() && !is_alive(keeper, cx.node) && age >= KEEPER_TAKEOVER,
        };
        if let Some(plan) = local.plan(&own, cx.clock).filter(|_| keeps) {
            record.keep(plan, cx.clock.unix_seconds);
        }
    }

    /// Tells each guard what the stored record says of its run.
    fn answer_guards(&mut self, cx: &mut Cx<'_>) {
        let own = own_name(cx);
        let running = self.key.record().and_then(Record::running);
        self.runs.retain(|lease, run| {
            let order = match run.stage {
                RunStage::Running => return true,
                RunStage::Claiming if running.is_some_and(|run| run.is(&own, *lease)) => RunOrder::Start,
                RunStage::Claiming => RunOrder::Skip,
                RunStage::Ended(_) => RunOrder::Stored,
            };
            if order == RunOrder::Start {
                cx.log(Level::Info, "agent", &format!("starting job {}", self.name));
                run.stage = RunStage::Running;
            }
            cx.respond(run.client, Response::GuardOrder(protocol::encode(&GuardOrder::Run(order))));
            order == RunOrder::Start
        });
    }

    /// Works towards a guard if a run is due. Otherwise returns the time of the next instant.
    fn start_due_run(&mut self, takes_runs: bool, rng: &mut Rng, cx: &mut Cx<'_>) -> Option<Instant> {
        let (own, today) = (own_name(cx), cx.clock.unix_seconds);
        let (local, record) = (self.local.as_ref()?, self.key.record()?);
        let plan = local.plan(&own, cx.clock)?;

        if takes_runs && self.runs.is_empty() && record.is_due(plan, today) {
            // An operator waits for a requested run. Scheduled runs stay spread over the hosts.
            let goes_first = record.is_requested(today) && record.keeper.as_ref() == Some(&own);
            self.launcher.advance(&local.rule, goes_first, rng, cx);
            return None;
        }
        self.launcher.reset();
        let seconds = u64::try_from(record.next_for(plan, today)? - today).ok()?;
        Some(cx.clock.now + Duration::from_secs(seconds).min(LONGEST_SLEEP))
    }

    fn is_finished(&self, cx: &Cx<'_>) -> bool {
        let running = self.key.record().and_then(Record::running);
        self.local.is_none()
            && self.request.is_none()
            && self.runs.is_empty()
            && !self.launcher.has_child()
            && running.is_none_or(|run| run.host != own_name(cx))
    }
}
