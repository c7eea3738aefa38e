//! `compose rollout`: takes the planner's steps, and undoes the one that fails.
//!
//! Invariant: a container is stopped only once its drain is confirmed. One that is replaced also waits until the new ones are in service.

use std::collections::BTreeSet;
use std::io::Write;
use std::thread;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use villein_client::{Failure, Outcome, warn};
use villein_core::gotext::duration;
use villein_model::service::Health;
use villein_model::text::suggest::nearest;

use super::agent::Agent;
use super::container::{Container, listed};
use super::definition::Definition;
use super::instance::LocalInstance;
use super::interruption::{Interruption, Output};
use super::old_images::OldImages;
use super::orphans::Orphans;
use super::planner::{Action, Planner, Step};
use super::project::Project;
use super::warnings::Warnings;
use super::{NO_DOCKER, docker, failure, forced, poll_pause, report, restore};
use crate::Options;

pub(super) struct Rollout<'a, W> {
    pub(super) args: &'a Options,
    pub(super) project: Project<'a>,
    pub(super) definition: &'a Definition,
    pub(super) agent: Agent<'a>,
    pub(super) steps: &'a [Step<'a>],
    /// All containers of the project, as last read.
    pub(super) containers: Vec<Container>,
    /// The host's containers that ran before the first step.
    pub(super) running_before: Vec<Container>,
    /// The host's instances that were healthy then, or drained by an interrupted run.
    pub(super) serving_before: Vec<LocalInstance>,
    /// The IDs of the dependents' instances whose drains this run has confirmed.
    pub(super) drained: BTreeSet<String>,
    /// The notes that have been printed.
    notes: BTreeSet<String>,
    began: Timestamp,
    interruption: Interruption,
    pub(super) out: W,
}

/// What containers are waited for.
#[derive(Clone, Copy)]
pub(super) enum Goal {
    /// They have instances, all in one of these states.
    Announced(&'static [Health]),
    /// They run, and pass their `HEALTHCHECK`.
    Ready,
    /// They have exited with status 0.
    Completed,
    /// Either of the last two.
    Started,
}

const FORCE: &str = "--force-recreate";

/// An interrupted rollback leaves drained containers.
pub(super) const CHECKED: Goal = Goal::Announced(&[Health::Healthy, Health::Drained]);

/// Replaces the outdated containers of these services, or of all if none is named.
pub fn run(args: &Options, named: &[String], out: &mut impl Write) -> Outcome {
    let (project, mut agent) = (Project::open(args)?, Agent::connect(args)?);
    if !agent.has_docker {
        return Err(failure(NO_DOCKER));
    }
    let definition = &project.definition()?;
    check_names(named, definition)?;

    let (mut containers, running) = (docker::containers(&definition.name)?, docker::running()?);
    if let Some(other) =
        running.iter().find(|one| project.dir.as_os_str() == one.label("project.working_dir"))
        && containers.is_empty()
        && args.name.is_none()
    {
        let name = other.label("project");
        return Err(failure(format!(
            "The project runs under another name: pass -p {name}. Nothing was changed."
        )));
    }
    forced::recall(&definition.name, &mut containers)?;

    // An unset variable may also spoil a build, or be the reason why the planner fails.
    let mut warnings = Warnings { args, definition, printed: BTreeSet::new(), losses: BTreeSet::new() };
    warnings.print(&project, &containers)?;

    let (files, catalog) = (project.files()?, agent.catalog()?);
    let old_images = &OldImages::of(&definition.name);
    let planner = Planner {
        args,
        named,
        definition,
        project: &project,
        agent: &agent,
        old_images,
        files,
        catalog,
        containers,
        running,
    };
    let steps = &planner.steps()?;
    let orphans = planner.orphans(steps);
    let notes = planner.dependent_notes(steps);
    let undeclared_callers = planner.undeclared_callers(steps);
    let Planner { containers, running, .. } = planner;
    warnings.print(&project, &containers)?;
    warnings.refuse_losses(steps)?;

    let mut serving_before = agent.instances()?;
    serving_before.retain(|one| one.health.gets_traffic() && !one.has_failed_last_check() || one.is_marked);
    let interruption = Interruption::default();
    let mut rollout = Rollout {
        args,
        project,
        definition,
        agent,
        steps,
        containers,
        running_before: running,
        serving_before,
        drained: BTreeSet::new(),
        notes: BTreeSet::new(),
        began: Timestamp::now(),
        out: Output { inner: out, interruption: interruption.clone() },
        interruption,
    };
    rollout.announce(&orphans, &notes)?;
    if let Some(note) = undeclared_callers {
        warn(&note);
    }

    rollout.interruption.watch()?;
    let outcome = rollout.perform(&orphans);
    outcome.and(forced::clean_up(&definition.name))
}

fn check_names(named: &[String], definition: &Definition) -> Outcome {
    if let Some(unknown) = named.iter().find(|name| !definition.services.contains_key(*name)) {
        let names = definition.in_order();
        let hint = nearest(unknown, &names).map_or_else(
            || format!("It has {}.", names.join(", ")),
            |meant| format!("Did you mean '{meant}'?"),
        );
        return Err(failure(format!("The project has no service '{unknown}'. {hint}")));
    }
    Ok(())
}

/// The services that these steps change.
fn acting<'a>(steps: &[Step<'a>]) -> impl Iterator<Item = &'a str> {
    steps.iter().filter(|step| step.acts()).map(|step| step.name)
}

impl<W: Write> Rollout<'_, W> {
    /// Prints what the user should know before anything changes, and fails if nothing may.
    fn announce(&mut self, orphans: &Orphans, of_dependents: &[(String, String)]) -> Outcome {
        let of_steps = self.steps.iter().flat_map(|step| step.refusals.iter().map(|why| (step.name, why)));
        let refusals: Vec<_> =
            of_steps.chain(orphans.refusals.iter().map(|(name, why)| (name.as_str(), why))).collect();
        if !refusals.is_empty() {
            for (name, why) in refusals {
                report(&mut self.out, name, format!("refused: {why}"))?;
            }
            return Err(failure("Nothing was changed."));
        }

        for step in self.steps {
            step.notes.iter().try_for_each(|note| self.note(step.name, note))?;
        }
        for (name, note) in of_dependents.iter().chain(&orphans.notes) {
            self.note(name, note)?;
        }

        if self.steps.iter().all(|step| step.action == Action::Skip) && orphans.removed.is_empty() {
            return Err(failure(
                "The project has no running service that is announced. Nothing was changed.",
            ));
        }
        Ok(())
    }

    /// Prints a note once.
    pub(super) fn note(&mut self, name: &str, note: &str) -> Outcome {
        if self.notes.insert(format!("{name}: {note}")) {
            report(&mut self.out, name, note)?;
        }
        Ok(())
    }

    fn perform(&mut self, orphans: &Orphans) -> Outcome {
        self.interruption.set_progress(None, acting(self.steps));
        if orphans.go_first && !self.interruption.has_happened() {
            self.remove_orphans(&orphans.removed)?;
        }

        let mut rest = self.steps;
        while let [step, later @ ..] = rest
            && !self.interruption.has_happened()
        {
            rest = later;
            self.interruption.set_progress(Some(step.name), acting(rest));
            let mut outcome = self.take(step);
            if outcome.is_ok() && step.acts() {
                outcome = self.resume_dependents(step, rest);
            }
            if outcome.is_err() {
                self.resume_all().or_else(|error| self.report_error(step.name, "warning", error))?;
                self.report_untouched(rest)?;
                return outcome;
            }
        }

        // Callers that await a later service must come back even if that is not rolled out any more.
        self.interruption.set_progress(None, acting(rest));
        self.resume_all()?;
        self.report_untouched(rest)?;
        if let Some(status) = self.interruption.conclude(&mut self.out) {
            return Err(Failure::Status(status));
        }
        debug_assert!(rest.is_empty(), "only an interruption leaves steps");

        if !orphans.go_first {
            self.remove_orphans(&orphans.removed)?;
        }
        self.verify()
    }

    fn report_untouched(&mut self, steps: &[Step<'_>]) -> Outcome {
        acting(steps).try_for_each(|name| report(&mut self.out, name, "left as it was"))
    }

    fn remove_orphans(&mut self, orphans: &[Container]) -> Outcome {
        for one in orphans {
            report(&mut self.out, one.service(), format!("removing {}", one.name()))?;
        }
        self.drain(orphans, false)?;
        docker::apply("stop", orphans)?;
        docker::apply("rm", orphans)
    }

    fn take(&mut self, step: &Step<'_>) -> Outcome {
        let act = match step.action {
            Action::Skip => return Ok(()),
            Action::Keep => return report(&mut self.out, step.name, "up to date"),
            Action::Replace => Self::replace,
            Action::Recreate => Self::recreate,
            Action::Run => Self::run_job,
        };
        let Err(error) = self.await_dependencies(step.name).and_then(|()| act(self, step)) else {
            return report(&mut self.out, step.name, "done");
        };
        self.report_error(step.name, "failed", error)?;
        if step.may_fail {
            return report(&mut self.out, step.name, "ignored: it is unchanged, and nothing depends on it");
        }

        let state = |one: &Container| {
            let age =
                if step.plan.old.iter().any(|old| old.version() == one.version()) { " (old)" } else { "" };
            format!(" {}{age} is {}.", one.name(), one.status().replace("exited", "stopped"))
        };
        let states: String = self.look(step.name)?.iter().map(state).collect();
        Err(failure(format!("The rollout of {} has failed.{states}", step.name)))
    }

    pub(super) fn await_dependencies(&mut self, name: &str) -> Outcome {
        for (other, how) in self.definition.dependencies(name) {
            if how.condition == "service_healthy" && how.is_required() {
                let containers = self.look(other)?;
                self.wait(&containers, Goal::Ready, self.args.timeout)?;
            }
        }
        Ok(())
    }

    /// A job that takes too long goes on, because half a migration may be worse than none. The next rollout waits for it again.
    fn run_job(&mut self, step: &Step<'_>) -> Outcome {
        report(&mut self.out, step.name, "running")?;
        self.project.up(step.name, step.plan.replicas(), step.is_forced.then_some(FORCE).as_slice())?;
        let containers = self.look(step.name)?;
        self.wait(&containers, Goal::Completed, self.args.timeout).or_else(|error| {
            self.explain(step, error)?;
            Err(Failure::AlreadyReported)
        })
    }

    fn replace(&mut self, step: &Step<'_>) -> Outcome {
        let Step { name, plan, .. } = step;
        docker::apply("rm", &plan.stopped)?;
        if step.is_forced {
            forced::mark(&self.definition.name, &plan.old)?;
        }

        let replicas = plan.replicas() + plan.old.len();
        let new = match self.start(step, replicas, &["--no-recreate"]) {
            Ok(new) => new,
            Err(error) => return self.roll_back(step, plan.is_resumed, error),
        };
        if plan.old.is_empty() {
            return Ok(());
        }
        if let Some(one) = self.instances(&new)?.iter().find(|one| one.is_drained_by_operator()) {
            return Err(failure(format!("{} is drained: end that drain, and run the command again", one.id)));
        }

        self.drain_old(step).inspect_err(|_| warn("Run the command again to finish."))?;
        if let Err(error) = self.wait(&new, Goal::Announced(&[Health::Healthy]), Duration::ZERO) {
            return self.roll_back(step, true, error);
        }
        report(&mut self.out, name, format!("stopping {}", listed(&plan.old)))?;
        self.stop(name, &plan.old)?;
        docker::apply("rm", &plan.old)
    }

    /// Compose replaces the stopped containers itself, which hands their anonymous volumes on.
    fn recreate(&mut self, step: &Step<'_>) -> Outcome {
        let Step { name, plan, .. } = step;
        let mut attempt = || {
            if !plan.old.is_empty() {
                self.drain_old(step)?;
                report(&mut self.out, name, format!("stopping {}", listed(&plan.old)))?;
                self.stop(name, &plan.old)?;
            }
            self.start(step, plan.replicas(), step.is_forced.then_some(FORCE).as_slice()).map(drop)
        };
        attempt().or_else(|error| self.roll_back(step, true, error))
    }

    /// Returns the new containers when they are in all load balancers.
    fn start(&mut self, step: &Step<'_>, replicas: usize, flags: &[&str]) -> Result<Vec<Container>, Failure> {
        let (Step { name, plan, .. }, is_in_place) = (step, step.action == Action::Recreate);
        if plan.missing > 0 {
            let noun = if plan.missing == 1 { "container" } else { "containers" };
            report(&mut self.out, name, format!("starting {} new {noun}", plan.missing))?;
        }
        if plan.missing > 0 || is_in_place {
            self.project.up(name, replicas, flags)?;
        }
        let mut new = self.look(name)?;
        new.retain(|one| {
            is_in_place || one.is_among(&plan.current) || plan.missing > 0 && !one.is_among(&plan.old)
        });
        if new.len() < plan.replicas() {
            return Err(failure("a new container was removed"));
        } else if !new.is_empty() {
            report(&mut self.out, name, format!("waiting for {}", listed(&new)))?;
        }
        if step.is_announced {
            self.wait(&new, CHECKED, self.args.timeout)?;
            self.drain(&new, true)?;
        } else {
            self.await_workers(&new, if plan.old.is_empty() { Goal::Started } else { Goal::Ready })?;
        }
        Ok(new)
    }

    /// Most workers have no check, so they must also stay up for the grace period.
    pub(super) fn await_workers(&mut self, workers: &[Container], goal: Goal) -> Outcome {
        let (began, mut last) = (Instant::now(), None);
        loop {
            self.wait(workers, goal, self.args.timeout)?;
            let restarts: u64 =
                self.containers.iter().filter(|one| one.is_among(workers)).map(|one| one.restart_count).sum();
            match last.replace(restarts) {
                Some(before) if before == restarts => return Ok(()),
                Some(_) if began.elapsed() >= self.args.timeout => {
                    return Err(failure(format!("{} keeps crashing", listed(workers))));
                }
                _ => thread::sleep(self.args.grace),
            }
        }
    }

    pub(super) fn wait(&mut self, containers: &[Container], goal: Goal, timeout: Duration) -> Outcome {
        let began = Instant::now();
        while let Some((id, state)) = self.pending(containers, goal)? {
            if began.elapsed() >= timeout {
                let after =
                    if timeout.is_zero() { String::new() } else { format!(" after {}", duration(timeout)) };
                let reason = self.agent.reason(&id).map_or_default(|why| format!(": {why}"));
                return Err(failure(format!("{id} is {state}{after}{reason}")));
            }
            thread::sleep(poll_pause(began.elapsed()));
        }
        Ok(())
    }

    /// A container or an instance that has not reached the goal, with its state. Fails if one never will.
    fn pending(&mut self, containers: &[Container], goal: Goal) -> Result<Option<(String, String)>, Failure> {
        let instances = if let Goal::Announced(_) = goal { self.agent.instances()? } else { Vec::new() };
        self.containers = docker::containers(&self.definition.name)?;
        let mut pending = None;
        for known in containers {
            let found = self.containers.iter().find(|one| one.id == known.id);
            let one = found.ok_or_else(|| failure(format!("{} was removed", known.name())))?;
            let mut own = instances.iter().filter(|instance| instance.comes_from(one)).peekable();
            pending = pending.or(match (goal, one.failure()) {
                (Goal::Completed | Goal::Started, _) if one.has_completed() => None,
                (_, Some(why)) => return Err(failure(why)),
                (Goal::Completed, _) => Some((one.name(), "still running")),
                (Goal::Ready | Goal::Started, _) => one.unready().map(|state| (one.name(), state)),
                (Goal::Announced(_), _) if own.peek().is_none() => Some((one.name(), "not announced")),
                (Goal::Announced(accepted), _) => own
                    .find(|instance| !accepted.contains(&instance.health))
                    .map(|instance| (instance.id.as_str(), instance.health.word())),
            });
        }
        Ok(pending.map(|(id, state)| (id.to_owned(), state.to_owned())))
    }

    /// Prints an error, and the log of a new container. Returns all new ones.
    fn explain(
        &mut self,
        Step { name, plan, .. }: &Step<'_>,
        error: Failure,
    ) -> Result<Vec<Container>, Failure> {
        self.report_error(name, "failed", error)?;
        let mut new = self.look(name)?;
        new.retain(|one| !one.is_among(&plan.old) && (plan.is_resumed || !one.is_among(&plan.current)));
        self.print_log(&new)?;
        Ok(new)
    }

    /// Prints the log of one container, preferably of one that has failed.
    pub(super) fn print_log(&mut self, containers: &[Container]) -> Outcome {
        let failed = containers.iter().find(|one| one.failure().is_some());
        let Some(container) = failed.or(containers.first()) else { return Ok(()) };
        docker::logs(container, self.began)
            .lines()
            .try_for_each(|line| report(&mut self.out, container.name(), line))
    }

    /// Puts the old containers back, and always fails. `has_drained` says whether a rollout may have drained them.
    fn roll_back(&mut self, step: &Step<'_>, has_drained: bool, error: Failure) -> Outcome {
        let (new, is_in_place) = (self.explain(step, error)?, step.action == Action::Recreate);
        if is_in_place && step.plan.old.is_empty() {
            // Only these containers may still lead to its anonymous volumes.
            return Err(Failure::AlreadyReported);
        }

        // Restore the old containers before removing the new ones, so that every anonymous volume stays attached to one.
        let present = self.look(step.name)?;
        let gone: Vec<&Container> = step.plan.old.iter().filter(|old| !old.is_among(&present)).collect();
        gone.iter().copied().try_for_each(restore::create)?;
        if is_in_place {
            self.remove_failed(step, &new)?;
        }
        gone.into_iter().try_for_each(restore::rename)?;

        self.revive(step, has_drained)?;
        if !is_in_place {
            self.remove_failed(step, &new)?;
        }
        Err(Failure::AlreadyReported)
    }

    fn remove_failed(&mut self, step: &Step<'_>, new: &[Container]) -> Outcome {
        if new.is_empty() {
            return Ok(());
        }

        // Some may be in service. In place, they are in the way of the old ones even then.
        match self.drain(new, false) {
            Err(error) if step.action == Action::Recreate => {
                self.report_error(step.name, "warning", error)?;
            }
            drained => drained?,
        }
        report(&mut self.out, step.name, format!("removing {}", listed(new)))?;
        self.stop(step.name, new)?;
        docker::apply("rm", new)
    }

    /// Has the old containers, or their copies, run and serve.
    fn revive(&mut self, step: &Step<'_>, has_drained: bool) -> Outcome {
        let (Step { name, plan, .. }, present) = (step, self.look(step.name)?);
        let mut down = plan.old.clone();
        down.retain(|old| !present.iter().any(|one| one.id == old.id && one.is_running()));
        if !down.is_empty() {
            report(&mut self.out, name, format!("restoring {}", listed(&down)))?;
            let mut all = self.look(name)?;
            // Compose also copies secrets into them, and runs hooks. But it may fail for the same reason as before.
            let started = self.project.up(name, all.len(), &["--no-recreate"]);
            all.retain(|one| down.iter().any(|old| old.name() == one.name()));
            // The second attempt may only fail because of the first.
            started.or_else(|first| docker::apply("start", &all).map_err(|_| first))?;
            self.wait(&all, if step.is_announced { CHECKED } else { Goal::Ready }, self.args.timeout)?;
        }
        if has_drained { self.drain(&plan.old, true) } else { Ok(()) }
    }

    fn drain_old(&mut self, step: &Step<'_>) -> Outcome {
        self.drain_dependents(&self.definition.interrupted_by(step))?;
        if !step.is_announced {
            return Ok(());
        }
        report(&mut self.out, step.name, format!("draining {}", listed(&step.plan.old)))?;
        self.drain(&step.plan.old, false)
    }

    /// The instances of these containers.
    pub(super) fn instances(&mut self, containers: &[Container]) -> Result<Vec<LocalInstance>, Failure> {
        let mut instances = self.agent.instances()?;
        instances.retain(|one| one.is_of(containers));
        // The drain of a container's first instance covers its further ports, so it has to end first.
        instances.sort_by(|one, other| one.id.cmp(&other.id));
        Ok(instances)
    }

    /// Drains containers and lets them finish their requests, or ends their drains. An operator's drain stays as it is.
    fn drain(&mut self, containers: &[Container], off: bool) -> Outcome {
        let instances = self.instances(containers)?;
        let own = instances.iter().filter(|one| !one.is_drained_by_operator());
        let ids: Vec<String> = own.map(|one| one.id.clone()).collect();
        self.drained.retain(|id| !ids.contains(id));
        self.agent.drain(&ids, off)?;

        if !off && !instances.is_empty() {
            thread::sleep(self.args.grace);
        }
        Ok(())
    }

    /// Stops containers with their hooks, signals and grace periods. A hook of the new definition may not suit an old image.
    fn stop(&mut self, name: &str, containers: &[Container]) -> Outcome {
        let hooks = &self.definition.services[name].pre_stop;
        for container in containers.iter().filter(|one| one.status() == "running") {
            if let Err(error) = hooks.iter().try_for_each(|hook| docker::run_hook(hook, container)) {
                self.report_error(name, "warning: pre_stop", error)?;
            }
        }
        docker::apply("stop", containers)
    }

    /// The containers that a service has now.
    pub(super) fn look(&mut self, name: &str) -> Result<Vec<Container>, Failure> {
        self.containers = docker::containers(&self.definition.name)?;
        Ok(self.containers.iter().filter(|one| one.service() == name).cloned().collect())
    }

    pub(super) fn report_error(&mut self, name: &str, prefix: &str, error: Failure) -> Outcome {
        match error {
            Failure::Message(why) => format!("{prefix}: {}", String::from_utf8_lossy(&why))
                .lines()
                .try_for_each(|line| report(&mut self.out, name, line)),
            Failure::AlreadyReported => Ok(()),
            other => Err(other),
        }
    }
}
