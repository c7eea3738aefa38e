//! Keeps the rest of the project serving during a rollout: drains and restarts dependents, and checks them at the end.
//!
//! Invariant: a run that ends by itself, even with a failure, ends the marked drains of the project's instances.

use std::collections::BTreeSet;
use std::io::Write;
use std::thread;
use std::time::{Duration, Instant};

use villein_model::service::Health;

use super::container::{Container, listed};
use super::instance::LocalInstance;
use super::planner::{Action, Step};
use super::rollout::{CHECKED, Goal, Rollout};
use super::{dependents, docker, failure, poll_pause, report};
use villein_client::{Failure, Outcome};

/// Longest wait for the next check of a dependent. If its interval is longer, its last result counts.
const NEXT_CHECK: Duration = Duration::from_secs(15);

impl<W: Write> Rollout<'_, W> {
    /// Drains the healthy instances of these services, where other instances can take their requests.
    pub(super) fn drain_dependents(&mut self, names: &BTreeSet<&str>) -> Outcome {
        let mut has_drained = false;
        for &name in names {
            let own = self.look(name)?;
            let mut instances = self.instances(&own)?;
            instances.retain(|one| one.health.gets_traffic() || one.is_marked);

            // Each announced service has its own instances elsewhere, or none.
            while let Some(service) = instances.first().map(|one| one.service.clone()) {
                let ids: Vec<_> =
                    instances.extract_if(.., |one| one.service == service).map(|one| one.id).collect();
                if ids.iter().all(|id| self.drained.contains(id)) {
                    continue;
                }

                if self.agent.drain_safely(&ids)? {
                    report(&mut self.out, name, format!("drained {}", ids.join(", ")))?;
                    self.drained.extend(ids);
                    has_drained = true;
                } else {
                    self.note(name, &dependents::gap(&service))?;
                }
            }
        }

        if has_drained {
            thread::sleep(self.args.grace);
        }
        Ok(())
    }

    /// Returns the dependents of a finished step to service, except where the `rest` of the steps does that.
    pub(super) fn resume_dependents(&mut self, step: &Step<'_>, rest: &[Step<'_>]) -> Outcome {
        let definition = self.definition;
        let mut names = definition.dependents(step.name);
        let deferred = names.iter().copied().filter(|name| self.is_deferred(name, rest)).collect();
        let deferred = definition.with_dependents(deferred);
        names.retain(|name| !deferred.contains(name));
        self.restart_stale(&names)?;

        for later in rest.iter().filter(|later| later.acts()) {
            let interrupted = definition.interrupted_by(later);
            names.retain(|name| *name != later.name && !interrupted.contains(name));
        }
        let mut containers = self.containers.clone();
        containers.retain(|one| names.contains(one.service()));
        self.end_drains(&containers)
    }

    /// Does what a failed step or an interrupted run has left undone.
    pub(super) fn resume_all(&mut self) -> Outcome {
        self.containers = docker::containers(&self.definition.name)?;
        let restarted = self.restart_stale(&self.definition.services.keys().map(String::as_str).collect());
        let ended = self.end_drains(&self.containers.clone());
        restarted.and(ended)
    }

    /// Whether a service gets new containers as soon as it can, or still lacks a dependency.
    fn is_deferred(&self, name: &str, rest: &[Step<'_>]) -> bool {
        let is_dependency = |step: &Step<'_>| self.definition.dependents(step.name).contains(name);
        let mut acting = rest.iter().filter(|step| step.acts());
        acting.clone().any(|step| is_dependency(step) && !step.is_running())
            || acting.find(|step| !is_dependency(step)).is_some_and(|step| step.name == name && step.renews())
    }

    fn restart_stale(&mut self, names: &BTreeSet<&str>) -> Outcome {
        let definition = self.definition;
        for name in definition.in_order().into_iter().filter(|name| names.contains(name)) {
            if !definition.services[name].depends_on.values().any(|how| how.restart) {
                continue;
            }

            // A dependent may have exited when it lost its connection.
            let mut own = self.look(name)?;
            own.retain(|one| one.is_running() || one.is_among(&self.running_before) && !one.has_completed());
            let instances = self.instances(&own)?;

            // A marked drain shows an interrupted run, which may have covered more services than this one.
            let is_covered = |other: &&String| {
                instances.iter().any(|one| one.is_marked)
                    || self.steps.iter().any(|step| step.name == *other && step.action != Action::Skip)
            };
            let mut covered = definition.services.keys().filter(is_covered);
            if covered.any(|other| own.iter().any(|one| definition.is_stale(one, other, &self.containers))) {
                self.restart(name, &own, !instances.is_empty())?;
            }
        }
        Ok(())
    }

    fn restart(&mut self, name: &str, containers: &[Container], is_announced: bool) -> Outcome {
        self.await_dependencies(name)?;
        self.drain_dependents(&self.definition.with_dependents([name].into()))?;

        report(&mut self.out, name, format!("restarting {}", listed(containers)))?;
        self.project.compose(&["restart", "--no-deps", "--", name])?;
        let ready = if is_announced {
            self.wait(containers, CHECKED, self.args.timeout)
        } else {
            self.await_workers(containers, Goal::Started)
        };

        ready.or_else(|error| {
            self.report_error(name, "failed", error)?;
            let now = self.look(name)?;
            self.print_log(&now)?;
            Err(failure(format!("The restart of {name} has failed.")))
        })
    }

    /// Ends all drains before it waits, so that an unhealthy instance keeps no other one drained.
    fn end_drains(&mut self, containers: &[Container]) -> Outcome {
        // The agent does not list the instances of a container that has stopped, but keeps their drains.
        let mut absent = self.serving_before.clone();
        let mut marked = self.instances(containers)?;
        absent.retain(|one| one.is_of(containers) && !marked.iter().any(|other| other.id == one.id));
        absent.retain(|one| self.drained.contains(&one.id));
        marked.retain(|one| one.is_marked);
        marked.append(&mut absent);

        for one in &marked {
            self.agent.end_drain_unconfirmed(&one.id)?;
            self.drained.remove(&one.id);
        }

        // It is no use to wait for a container that has exited.
        marked.retain(|one| {
            containers.iter().any(|container| container.is_running() && one.comes_from(container))
        });
        self.await_healthy(&marked)?;
        let mut back = self.instances(containers)?;
        back.retain(|one| one.health.gets_traffic() && marked.iter().any(|other| other.id == one.id));
        let ids: Vec<String> = back.iter().map(|one| one.id.clone()).collect();
        self.agent.drain(&ids, true)?;
        for one in back {
            let container = containers.iter().find(|container| one.comes_from(container));
            let name = container.expect("the instances are those of these containers").service();
            report(&mut self.out, name, format!("{} is back in service", one.id))?;
        }
        Ok(())
    }

    /// Fails unless the instances that were healthy before the rollout, and have not been replaced, still are.
    pub(super) fn verify(&mut self) -> Outcome {
        let mut kept = docker::containers(&self.definition.name)?;
        kept.retain(|one| one.is_among(&self.running_before));
        let mut expected = self.serving_before.clone();
        expected.retain(|one| one.is_of(&kept));

        // A result from before the last step proves nothing. A caller need not have `depends_on`.
        if self.steps.iter().any(Step::renews) {
            let began = Instant::now();
            let mut unchecked = self.instances(&kept)?;
            unchecked.retain(|one| one.health.gets_traffic() && one.last_check.is_some());
            while !unchecked.is_empty() && began.elapsed() < NEXT_CHECK {
                thread::sleep(poll_pause(began.elapsed()));
                let now = self.instances(&kept)?;
                unchecked
                    .retain(|old| now.iter().any(|one| one.id == old.id && one.last_check == old.last_check));
            }
        }
        self.await_healthy(&expected)
    }

    fn await_healthy(&mut self, expected: &[LocalInstance]) -> Outcome {
        let began = Instant::now();
        loop {
            let unhealthy = self.unhealthy(expected)?;
            if unhealthy.is_empty() {
                return Ok(());
            }

            if began.elapsed() >= self.args.timeout {
                let describe = |id: String| {
                    let reason = self.agent.reason(&id).map_or_default(|why| format!(": {why}"));
                    format!("{id} was healthy before the rollout, and no longer is{reason}")
                };
                return Err(failure(unhealthy.into_iter().map(describe).collect::<Vec<_>>().join("\n")));
            }
            thread::sleep(poll_pause(began.elapsed()));
        }
    }

    /// The IDs of those that are missing or fail. An operator's drain is no failure.
    fn unhealthy(&mut self, expected: &[LocalInstance]) -> Result<Vec<String>, Failure> {
        let mut good = self.agent.instances()?;
        good.retain(|one| {
            one.health == Health::Healthy && !one.has_failed_last_check() || one.is_drained_by_operator()
        });
        let ids = expected.iter().map(|one| one.id.clone());
        Ok(ids.filter(|id| !good.iter().any(|one| one.id == *id)).collect())
    }
}
