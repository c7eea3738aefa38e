//! The life of one world: its operations, the recovery from them, and a last drain that must succeed.

use super::client::DRAIN_TIMEOUT;
use super::plan::{FIRST_STEP, Plan, Scope};
use super::rules::{self, Judge, Rule, Violation};
use super::truth;
use super::world::World;
use crate::network::HostId;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use villein_core::time::Duration;

/// Time between two checks of the rules.
const LOOK: Duration = Duration::from_millis(100);

/// Time after the last operation by which every fault is over.
const LONGEST_FAULT: Duration = Duration::from_secs(80);

/// Time for the recovery. The pauses after a failed reload grow to 5 minutes.
const RECOVERY: Duration = Duration::from_secs(330);

/// How often each thing came up, by name.
pub(super) type Coverage = BTreeMap<String, u64>;

pub(super) struct Outcome {
    pub(super) violation: Option<Violation>,
    pub(super) coverage: Coverage,
    pub(super) inputs: u64,
}

pub(super) fn run(plan: &Plan, is_traced: bool) -> Outcome {
    let mut run = Run { world: World::new(plan, is_traced), judge: Judge::default() };
    let result = catch_unwind(AssertUnwindSafe(|| run.live())).unwrap_or_else(|panic| {
        let text =
            panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        Err(run.violation(Rule::KeepsRunning, format!("panic: {}", text.unwrap_or_default())))
    });
    let Run { mut world, judge } = run;
    for rule in judge.applied {
        world.count(rule.counter());
    }
    Outcome { violation: result.err(), coverage: world.coverage, inputs: world.inputs }
}

struct Run<'a> {
    world: World<'a>,
    judge: Judge,
}

impl Run<'_> {
    fn live(&mut self) -> Result<(), Violation> {
        let last = self.world.plan.steps.last().map_or(FIRST_STEP, |step| step.at);
        self.wait(last.since(self.world.now) + LONGEST_FAULT, |_| false)?;
        self.converge()?;
        // With `at_least`, the drain of a service's last host rightly stays unconfirmed.
        if self.world.plan.at_least == 0 {
            for seconds in [Some(0), None] {
                self.drain(seconds)?;
            }
            self.converge()?;
        }
        Ok(())
    }

    /// Runs the world under the rules until `is_done`, or for so long.
    fn wait(&mut self, longest: Duration, is_done: impl Fn(&World<'_>) -> bool) -> Result<(), Violation> {
        let end = self.world.now + longest;
        while self.world.now < end && !is_done(&self.world) {
            self.world.run_until(self.world.now + LOOK);
            self.judge.check(&self.world)?;
        }
        Ok(())
    }

    fn converge(&mut self) -> Result<(), Violation> {
        self.wait(RECOVERY, |world| rules::disagreement(world).is_none())?;
        self.judge.apply(Rule::Converges);
        rules::disagreement(&self.world).map_or(Ok(()), |what| Err(self.violation(Rule::Converges, what)))
    }

    fn drain(&mut self, seconds: Option<u64>) -> Result<(), Violation> {
        self.world.drain(HostId(2), Scope::Host, seconds);
        self.wait(DRAIN_TIMEOUT * 2, |world| world.truth.last_outcome().is_some())?;
        self.judge.apply(Rule::DrainSucceeds);
        match self.world.truth.last_outcome() {
            Some(truth::Outcome::Confirmed) => Ok(()),
            other => {
                Err(self
                    .violation(Rule::DrainSucceeds, format!("without any fault, a drain ends as {other:?}")))
            }
        }
    }

    fn violation(&self, rule: Rule, what: String) -> Violation {
        Violation { rule, at: self.world.now, what }
    }
}
