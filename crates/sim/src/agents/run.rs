//! The trial of one world: its operations, the recovery from them, and a last drain that must succeed.

mod jobs;

use super::plan::{
    Ending, FIRST_STEP, MIRRORED, Operation, Payload, Plan, Scope, Step, Store, Template, VOTERS,
};
use super::planted::Fault;
use super::rules::{Oracle, Rule, Violation, keys, mirror, readers, remedies, rest, status, suppression};
use super::site::clients::{DRAIN_TIMEOUT, decode, suggested_source};
use super::site::{SiteHost, SiteWorld};
use super::truth::State;
use super::usage::Usage;
use crate::network::HostId;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use villein_agent::limits::STATUS_PAUSE;
use villein_core::time::Duration;
use villein_rpc::Request;
use villein_rpc::request::StatusOf;
use villein_rpc::response::Status;

/// Time between two checks of the rules.
pub(super) const LOOK: Duration = Duration::from_millis(100);

/// Time after the last operation by which every fault is over.
const LONGEST_FAULT: Duration = Duration::from_secs(80);

/// Time after the end of the last fault in which registrations expire, and agents that were asked to exit return.
const AFTERMATH: Duration = Duration::from_secs(15);

/// Time for the recovery. The pauses after a failed reload grow to 5 minutes.
const RECOVERY: Duration = Duration::from_secs(330);

/// Time for the last events to reach handlers and streams, and for `status` to answer.
const DELIVERY: Duration = Duration::from_secs(90);

/// Time for a new store, or a recovered one, to grant leases.
const VOTER_CHANGE: Duration = Duration::from_secs(20);

/// Longest time for which `villein reload` waits.
const RELOAD: Duration = Duration::from_mins(7);

/// Time between the restarts of two agents.
const RESTART: Duration = Duration::from_secs(4);

/// Longest time for which `status` remembers a problem.
const MEMORY_MINUTES: u64 = 60;

/// How often each thing came up, by name.
pub(super) type Coverage = BTreeMap<String, u64>;

pub struct Outcome {
    pub violation: Option<Violation>,
    pub coverage: Coverage,
    pub inputs: u64,
    #[cfg_attr(not(test), expect(dead_code, reason = "only a test asks for it"))]
    pub(super) usage: Option<Usage>,
}

pub fn run(plan: &Plan, is_traced: bool) -> Outcome {
    let mut run = Run { world: SiteWorld::of(plan, is_traced), oracle: Oracle::new(plan.only_rule) };
    let result = catch_unwind(AssertUnwindSafe(|| run.live())).unwrap_or_else(|panic| {
        let text =
            panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        Err(run.violation(Rule::KeepsRunning, format!("panic: {}", text.unwrap_or_default())))
    });
    let Run { mut world, oracle } = run;
    for rule in oracle.applied {
        world.count(rule.counter());
    }
    Outcome {
        violation: result.err(),
        coverage: world.env.coverage,
        inputs: world.inputs,
        usage: world.env.usage,
    }
}

struct Run<'a> {
    world: SiteWorld<'a>,
    oracle: Oracle,
}

impl Run<'_> {
    fn live(&mut self) -> Result<(), Violation> {
        let plan = self.world.env.plan;
        let calm = match plan.ending {
            Ending::Brief => plan.faults_end() + AFTERMATH,
            Ending::Full => plan.steps.last().map_or(FIRST_STEP, |step| step.at) + LONGEST_FAULT,
        };
        self.wait(calm.since(self.world.now), |_| false)?;

        // It may wait for a host that stays drained.
        self.world.interrupt_deployment();
        if plan.store == Some(Store::Managed) {
            self.world.env.uses_keys = false;
            // Each changes nothing, unless wipes have taken the quorum or the whole store.
            for action in ["recover", "init"] {
                self.change_voters(action)?;
            }
            self.world.env.truth.jobs.on_store_repaired(self.world.now);
        }

        self.check_recovery()?;
        if plan.store == Some(Store::Managed) && plan.features.job.is_some() {
            self.check_job()?;
        }
        if plan.ending == Ending::Full { self.check_rest() } else { Ok(()) }
    }

    /// Each consumer must come to agree with the truth.
    fn check_recovery(&mut self) -> Result<(), Violation> {
        self.require(Rule::Converges, RECOVERY, rest::disagreement)?;
        if self.world.env.plan.is_edited(HostId(0)) {
            self.check_remedies()?;
            self.require(Rule::Converges, RECOVERY, rest::disagreement)?;
        }
        self.require(Rule::ConsumersAgree, DELIVERY, rest::refusal)?;
        self.require(Rule::StreamsAddUp, DELIVERY, rest::streams)?;
        if self.world.hosts.iter().any(|host| !host.readers.is_empty()) {
            self.require(Rule::ReadersConverge, DELIVERY, readers::disagreement)?;
        }
        self.require(Rule::NoEventLost, DELIVERY, rest::events)?;
        if self.world.env.plan.has_duty {
            self.require(Rule::LeaderIsKnown, DELIVERY, rest::leaders)?;
        }
        if self.world.env.plan.store == Some(Store::Managed) {
            self.world.change_setting();
            self.require(Rule::FilesFollowKeys, DELIVERY, keys::outdated_file)?;
        }
        // A lost store takes no write that a mirror could follow.
        if self.world.env.plan.store == Some(Store::Managed) && self.world.env.plan.features.mirror.is_some()
        {
            for (slots, payload) in [(0..MIRRORED, Some(Payload::Sound)), (0..1, None)] {
                self.world.change_mirrored(HostId(0), slots, payload);
                self.require(Rule::MirrorsFollowKeys, DELIVERY, mirror::outdated)?;
            }
        }
        let found = rest::dns(&mut self.world);
        self.conclude(Rule::DnsIsTrue, found)?;
        let found = rest::consumers(&mut self.world);
        self.conclude(Rule::ConsumersAgree, found)?;
        self.check_status()
    }

    /// `status` must name what has not healed. The operator then does what the manual says, which must repair it.
    fn check_remedies(&mut self) -> Result<(), Violation> {
        let is_idle = |world: &SiteWorld<'_>| world.hosts.iter().all(|host| host.editions.command.is_none());
        self.wait(RELOAD, is_idle)?;
        if !remedies::defects(&self.world).is_empty() {
            self.require_of_status(Rule::StatusNamesSteps, RECOVERY, remedies::unnamed)?;
        }

        let needs_operator = |host: &&SiteHost| remedies::needs_operator(&self.world, host);
        let hosts: Vec<HostId> = self.world.hosts.iter().filter(needs_operator).map(|host| host.id).collect();
        let has_work = !hosts.is_empty();
        for id in hosts {
            self.world.hosts[id.index()].certificate.renew();
            let keys = remedies::all_keys(&self.world, &self.world.hosts[id.index()]);
            self.world.edit(id, Template::Sound, keys, remedies::needs_force(&self.world));
        }
        if has_work {
            self.wait(RELOAD, is_idle)?;
            // `status` reuses the answers of its last round.
            self.wait(STATUS_PAUSE, |_| false)?;
        }
        self.require_of_status(Rule::RemediesWork, RECOVERY, remedies::unrepaired)
    }

    /// Gives a rule about `status` so much time to come true.
    fn require_of_status(
        &mut self,
        rule: Rule,
        time: Duration,
        differs: fn(&SiteWorld<'_>, &Status) -> Option<String>,
    ) -> Result<(), Violation> {
        let end = self.world.now + time;
        // Few hosts have problems of their own, so this one must mostly have heard of them.
        let observer = HostId(VOTERS - 1);
        loop {
            let conn = self
                .world
                .send_plain(observer, &Request::Status(StatusOf::default()))
                .expect("its agent runs");
            self.wait(DELIVERY, |world| !world.is_waiting(conn))?;
            let reply = self.world.env.replies.remove(&conn).expect("status answers in time");
            let mut status: Status = decode(&reply.expect("status does not fail"));
            status.faults.retain(|_| self.world.env.plan.planted != Some(Fault::SilentStatus));

            let difference = differs(&self.world, &status);
            if difference.is_none() || self.world.now >= end {
                return self.conclude(rule, difference);
            }
            self.wait(STATUS_PAUSE, |_| false)?;
        }
    }

    /// The checks that take minutes of simulated time.
    fn check_rest(&mut self) -> Result<(), Violation> {
        self.check_memory_ends()?;
        if status::failed_for_notifier(&self.world).next().is_some() {
            // The pauses after a failed delivery also grow to 5 minutes.
            self.require(Rule::FailuresAreNotified, RECOVERY + DELIVERY, status::unnotified)?;
        }
        if status::depends_on_memory(&self.world) {
            self.restart_all()?;
            // `status` reuses the answers of its last round, during which the only agent that remembers may have been down.
            self.wait(STATUS_PAUSE, |_| false)?;
            self.check_status()?;
            self.check_memory_ends()?;
        }
        // With `at_least`, the drain of a service's last host rightly stays unconfirmed.
        if self.world.env.plan.at_least == 0 {
            // The end of a drain rightly waits for a container or an application that has crashed during it.
            self.world.restart_crashed(HostId(2));
            self.world.restart_reporting(HostId(2));
            for seconds in [Some(0), None] {
                self.drain(seconds)?;
            }
            self.require(Rule::Converges, RECOVERY, rest::disagreement)?;
        }
        self.check_suppression()
    }

    /// Comes last, because the incident is never repaired.
    fn check_suppression(&mut self) -> Result<(), Violation> {
        if let Some(incident) = self.world.env.plan.incident
            && suppression::notifier(&self.world).is_some()
        {
            incident.perform(&mut self.world);
        }

        // The incident may have shut the only host with a handler down.
        let Some(notifier) = suppression::notifier(&self.world) else { return Ok(()) };
        let missed = suppression::unnotified(&mut self.world, notifier, RECOVERY + DELIVERY);
        self.conclude(Rule::ProblemsAreNotified, missed)
    }

    /// Repeats the command with a source if it asks for one, as it does when a clone has the newest log.
    fn change_voters(&mut self, action: &str) -> Result<(), Violation> {
        let conn = self.world.change_voters(action, None);
        let is_needless = |world: &SiteWorld<'_>| {
            let reply = conn.and_then(|conn| world.env.replies.get(&conn));
            world.env.plan.ending == Ending::Brief && reply.is_some_and(Result::is_err)
        };
        self.wait(VOTER_CHANGE, is_needless)?;

        let error = conn.and_then(|conn| self.world.env.replies.remove(&conn)?.err());
        let source = error.as_ref().and_then(suggested_source);
        self.world.env.truth.jobs.may_be_forgotten |= error.is_none() || source.is_some();
        if let Some(source) = source {
            self.world.change_voters(action, Some(source));
            self.wait(VOTER_CHANGE, |_| false)?;
        }
        Ok(())
    }

    /// Restarts one agent after the other, as an upgrade does.
    fn restart_all(&mut self) -> Result<(), Violation> {
        for host in rest::present(&self.world).map(|host| host.id).collect::<Vec<_>>() {
            let operation = Operation::Restart(Duration::ZERO);
            self.world.operate(Step { number: 0, at: self.world.now, host, operation });
            self.wait(RESTART, |_| false)?;
        }
        self.require(Rule::Converges, RECOVERY, rest::disagreement)
    }

    fn check_status(&mut self) -> Result<(), Violation> {
        self.wait(RECOVERY, |world| !status::awaits_removal(world))?;
        if status::lacks_removal(&self.world) {
            self.wait(status::LATE_SPREAD, |world| !status::lacks_removal(world))?;
            // `status` reuses the answers of its last round.
            self.wait(STATUS_PAUSE, |_| false)?;
        }
        self.ask_status()?;
        if status::outages(&self.world).is_some() {
            // A notifying host reuses the answers of its last survey, which may precede the recovery.
            self.wait(STATUS_PAUSE, |_| false)?;
            self.ask_status()?;
        }
        self.conclude(Rule::OutagesAreCritical, status::outages(&self.world))
    }

    fn check_memory_ends(&mut self) -> Result<(), Violation> {
        if !status::is_nothing_wrong(&self.world) {
            return Ok(());
        }
        // Few worlds get here with a problem that is still remembered.
        for _ in 0..MEMORY_MINUTES / 10 {
            if status::false_problem(&self.world).is_some() {
                self.world.run_until(self.world.now + Duration::from_mins(10));
                self.ask_status()?;
            }
        }
        self.conclude(Rule::StatusIsClean, status::false_problem(&self.world))
    }

    fn ask_status(&mut self) -> Result<(), Violation> {
        for host in rest::present(&self.world).map(|host| host.id).collect::<Vec<_>>() {
            self.world.ask_status(host);
        }
        self.require(Rule::StatusIsTrue, DELIVERY, status::hosts)
    }

    /// Runs the world under the rules until `is_done`, or for so long.
    fn wait(&mut self, longest: Duration, is_done: impl Fn(&SiteWorld<'_>) -> bool) -> Result<(), Violation> {
        let end = self.world.now + longest;
        while self.world.now < end && !is_done(&self.world) {
            self.world.run_until(self.world.now + LOOK);
            self.world.update_truth();
            self.world.ask_agents(false);
            self.world.use_keys();
            self.oracle.check(&self.world)?;
            self.oracle.check_commands(&mut self.world).map_err(|(rule, what)| self.violation(rule, what))?;
        }
        Ok(())
    }

    /// Gives a rule of the rest so much time to come true.
    fn require(
        &mut self,
        rule: Rule,
        time: Duration,
        differs: fn(&SiteWorld<'_>) -> Option<String>,
    ) -> Result<(), Violation> {
        self.wait(time, |world| differs(world).is_none())?;
        self.conclude(rule, differs(&self.world))
    }

    fn conclude(&mut self, rule: Rule, difference: Option<String>) -> Result<(), Violation> {
        let verdict = self.oracle.require(rule, difference.is_none(), || difference.unwrap_or_default());
        verdict.map_err(|(rule, what)| self.violation(rule, what))
    }

    fn drain(&mut self, seconds: Option<u64>) -> Result<(), Violation> {
        self.world.drain(HostId(2), Scope::Host, seconds, None);
        self.wait(DRAIN_TIMEOUT * 2, |world| world.env.truth.last_state() != Some(State::Pending))?;
        let state = self.world.env.truth.last_state().filter(|state| *state != State::Confirmed);
        self.conclude(
            Rule::DrainSucceeds,
            state.map(|state| format!("a drain ended as {state:?} although no fault was injected")),
        )
    }

    fn violation(&self, rule: Rule, what: String) -> Violation {
        Violation { rule, at: self.world.now, what }
    }
}
