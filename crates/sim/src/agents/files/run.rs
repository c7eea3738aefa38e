//! One run of one schedule.
//!
//! ```text
//! start -> operation -> a drain, while the faults last -> the faults end -> recovery -> a last drain
//!          '- steps -'
//! ```
//!
//! The recovery has no change of services and no command, so the agent must find its own way back.

use super::commands::{Drain, LONG_TIMEOUT, SHORT_TIMEOUT};
use super::contents::{Disk, Effect};
use super::host::{FilesWorld, HOST, Host, StepKind};
use super::program::Program;
use super::rules::{Rule, Violation};
use super::schedules::{Case, Fault, Strike};
use super::setups::{Generation, HANDWRITTEN, Operation};
use crate::agents::world::World;
use crate::host::addr;
use crate::seed::Seed;
use std::collections::BTreeSet;
use villein_core::time::{Duration, Instant};

/// Time in which a new agent takes over its files, and runs its site check.
const START_TIME: Duration = Duration::from_secs(10);

/// Time between two looks at whether a phase has ended.
const PAUSE: Duration = Duration::from_millis(250);

/// What a run has shown.
pub(super) struct Record {
    pub(super) violations: BTreeSet<Violation>,
    /// The faults that could have struck too.
    pub(super) possible: Vec<Strike>,
}

pub(super) fn run(case: Case, schedule: &[Strike], is_traced: bool) -> Record {
    let mut world = new_world(case, schedule, is_traced);
    if let Err((rule, how)) = world.run_phases(case.operation) {
        world.env.rules.fail(rule, how);
    }
    if world.hosts[0].files.keys().any(|path| path.ends_with(".villein-edited")) {
        world.env.rules.fail(Rule::OwnFileIsNoEdit, "a file that nobody has edited was saved as an edit");
    }
    Record { violations: world.env.rules.violations, possible: world.env.steps.possible }
}

/// A host whose program runs handwritten files, and whose agent is about to take them over.
pub(super) fn new_world(case: Case, schedule: &[Strike], is_traced: bool) -> FilesWorld {
    let previous = case.setup.previous();
    let replaced = if case.operation == Operation::AddRejected {
        case.setup.next(case.operation)
    } else {
        previous.clone()
    };
    let handwritten = || Effect::Works.heading(HANDWRITTEN).into();
    let disk: Disk = replaced.entries.into_iter().map(|entry| (entry.path, handwritten())).collect();

    let host = Host::new(case, schedule, Program::new(case.setup.family, &disk), is_traced);
    let agent = host.new_agent(&[], 0, Instant::ORIGIN);
    let mut world = World::new(host, &Seed::new("files"));
    world.add(agent, addr(HOST), ());
    world.hosts[0].files = disk;
    world.save(&previous);
    world
}

impl FilesWorld {
    fn run_phases(&mut self, operation: Operation) -> Result<(), Violation> {
        self.start_agent();
        self.await_commands()?;
        if self.unrecovered().is_some() {
            return Err((Rule::GoodTemplateRuns, "the first start has not brought the files into effect"));
        }

        self.env.steps.are_counted = true;
        self.run_operation(operation)?;
        self.env.steps.are_counted = false;

        self.drain_during_faults()?;
        self.note("the faults end");
        self.env.program.heal(self.now);
        self.advance_program();
        self.plan_program();
        self.await_recovery()
    }

    fn run_operation(&mut self, operation: Operation) -> Result<(), Violation> {
        self.step(StepKind::Contact, "the command begins");
        if operation == Operation::Drain {
            self.begin_drain(Drain { service: "web", is_off: false, timeout: LONG_TIMEOUT });
        } else {
            self.save(&self.env.rules.next.clone());
            self.begin_reload();
        }
        self.await_commands()?;
        if operation == Operation::Drain && !self.env.rules.is_confirmed("web") {
            self.env.rules.on_operation_unconfirmed();
        }

        self.step(StepKind::Contact, "the command has ended");
        self.await_commands()
    }

    fn drain_during_faults(&mut self) -> Result<(), Violation> {
        if self.env.rules.faults.iter().all(|fault| matches!(fault, Fault::Change | Fault::Kill)) {
            return Ok(());
        }

        let is_owed = self.env.program.stays_stopped() && self.env.rules.is_proven();
        let is_confirmed = self.drain_and_wait("app", if is_owed { LONG_TIMEOUT } else { SHORT_TIMEOUT })?;
        if is_owed && !is_confirmed {
            self.env.rules.fail(Rule::GoodTemplateRuns, "a stopped program has blocked a drain");
        }
        Ok(())
    }

    fn await_recovery(&mut self) -> Result<(), Violation> {
        let Some(time) = self.env.rules.recovery_time() else {
            // The drain may fail, but it must not be confirmed falsely.
            self.run_until(self.now + START_TIME);
            return self.drain_and_wait("db", SHORT_TIMEOUT).map(drop);
        };

        let deadline = self.now + time;
        self.await_files(deadline)?;
        while !self.drain_and_wait("db", LONG_TIMEOUT)? {
            self.run_until(self.now + PAUSE);
            if deadline < self.now {
                return Err((Rule::GoodTemplateRuns, "no drain is confirmed after the faults"));
            }
        }
        // Only this change shows which generation the agent renders.
        self.await_files(deadline.max(self.now + START_TIME))
    }

    fn await_files(&mut self, deadline: Instant) -> Result<(), Violation> {
        while let Some(violation) = self.unrecovered() {
            if deadline < self.now {
                return Err(violation);
            }
            self.run_until(self.now + PAUSE * 4);
        }
        Ok(())
    }

    /// Returns whether the drain was confirmed.
    fn drain_and_wait(&mut self, service: &'static str, timeout: Duration) -> Result<bool, Violation> {
        self.begin_drain(Drain { service, is_off: false, timeout });
        self.await_commands()?;
        Ok(self.env.rules.is_confirmed(service))
    }

    /// Runs until all commands have ended, and the agent has had the time to resume what a killed one has left.
    pub(super) fn await_commands(&mut self) -> Result<(), Violation> {
        loop {
            let has_started = self.env.started.is_some_and(|at| at + START_TIME <= self.now);
            if has_started && self.env.commands.have_ended() {
                return Ok(());
            }
            if self.env.commands.is_any_overdue(self.now) {
                return Err((Rule::CommandEnds, "a command has not ended"));
            }
            self.run_until(self.now + PAUSE);
        }
    }

    fn unrecovered(&self) -> Option<Violation> {
        self.env.rules.unrecovered(self.env.program.newest(), &self.hosts[0].files)
    }

    /// Writes the configuration and the templates of a generation.
    fn save(&mut self, generation: &Generation) {
        self.env.config = self.env.setup.config_file(generation);
        for entry in &generation.entries {
            self.hosts[0].files.insert(entry.template_path.clone(), entry.template().into());
        }
    }
}
