//! `compose rollout`: starts new containers beside the old ones, and moves the traffic over.
//!
//! Invariant: an old container is stopped only while the new ones are in service and its own drain is confirmed.

use std::io::Write;
use std::thread;
use std::time::{Duration, Instant};

use villein_agent::internal::client::drain::{Order, Target};
use villein_agent::internal::model::drain::DrainReason;
use villein_agent::internal::model::service::Health;
use villein_agent::internal::text::suggest::nearest;
use villein_core::gotext::duration;

use super::definition::Definition;
use super::plan::{Container, Plan};
use super::project::Project;
use super::{Agent, NO_DOCKER, failure, report};
use crate::args::ComposeArgs;
use crate::commands::{Failure, Outcome, drain, warn};
use crate::interrupt::end_on_interrupt;

/// Pause between two looks at new containers.
const POLL: Duration = Duration::from_millis(500);

/// Longest wait for the members to confirm a change, as for `villein drain`.
const CONFIRMATION_NS: u64 = 60_000_000_000;

struct Rollout<'a, W> {
    args: &'a ComposeArgs,
    project: Project,
    definition: &'a Definition,
    agent: Agent,
    /// All containers of the project, as last read.
    containers: Vec<Container>,
    out: W,
}

enum Verdict {
    Skip(String),
    Refuse(Vec<String>),
    Apply(Plan),
}

pub(super) fn run(args: &ComposeArgs, named: &[String], out: &mut impl Write) -> Outcome {
    let timeout = Duration::from_nanos(args.timeout_ns.unsigned_abs());
    let (project, agent) = (Project::open(&args.dir, Some(timeout))?, Agent::connect(args)?);
    if !agent.has_docker {
        return Err(failure(NO_DOCKER));
    }
    let definition = &project.definition()?;
    let mut names = definition.in_order();
    if let Some(unknown) = named.iter().find(|name| !definition.services.contains_key(*name)) {
        let hint = nearest(unknown, &names).map_or_else(
            || format!("It has {}.", names.join(", ")),
            |meant| format!("Did you mean '{meant}'?"),
        );
        return Err(failure(format!("The project has no service '{unknown}'. {hint}")));
    }
    names.retain(|name| named.is_empty() || named.iter().any(|one| one == name));
    let containers = project.containers(&definition.name)?;
    let mut rollout = Rollout { args, project, definition, agent, containers, out };
    let (mut plans, mut is_refused) = (Vec::new(), false);
    for name in names {
        match rollout.evaluate(name, !named.is_empty())? {
            Verdict::Apply(plan) => plans.push((name, plan)),
            Verdict::Skip(why) => report(&mut rollout.out, name, format!("skipped: {why}"))?,
            Verdict::Refuse(reasons) => {
                is_refused = true;
                reasons
                    .iter()
                    .try_for_each(|why| report(&mut rollout.out, name, format!("refused: {why}")))?;
            }
        }
    }
    if is_refused {
        return Err(failure(
            "Nothing was changed. To replace such a service with downtime, run 'docker compose up -d SERVICE'.",
        ));
    } else if plans.is_empty() {
        return Err(failure("The project has no running service that is announced. Nothing was changed."));
    }
    end_on_interrupt(130, b"\nInterrupted. Run the command again to finish the rollout.\n")?;
    plans.iter().try_for_each(|(name, plan)| rollout.apply(name, plan))
}

impl<W: Write> Rollout<'_, W> {
    fn evaluate(&mut self, name: &str, is_named: bool) -> Result<Verdict, Failure> {
        let own: Vec<Container> =
            self.containers.iter().filter(|one| one.service() == name).cloned().collect();
        let (service, instances) = (&self.definition.services[name], self.instances(&own)?);
        let is_announced = !instances.is_empty();
        if !is_named && !is_announced && !own.iter().any(Container::is_running) {
            return Ok(Verdict::Skip("it is not running".to_owned()));
        }
        let image = || self.project.image(&self.definition.image_of(name));
        let preview = self.definition.preview(name, &image(), self.agent.address);
        let obstacle = match preview.obstacle {
            None if !preview.missing.is_empty() => {
                Some("its port is not published: run 'villein compose publish'".to_owned())
            }
            // The agent may trust the labels of its image.
            None if preview.services.is_empty() && !is_announced => Some("it is not announced".to_owned()),
            obstacle => obstacle,
        };
        if let Some(why) = obstacle {
            return Ok(if is_named || is_announced {
                Verdict::Refuse(vec![why])
            } else {
                Verdict::Skip(why)
            });
        }
        match &*service.pull_policy {
            "always" => drop(self.project.compose(&["pull", "--", name])?),
            "build" => drop(self.project.compose(&["build", "--", name])?),
            _ => {}
        }
        let plan = Plan::new(
            own,
            (&self.project.hash(name)?, image()["Id"].as_str().unwrap_or_default()),
            service.replicas(),
        );
        let mut refusals = plan.refusals(service, self.args.shared_volumes);
        if !plan.is_done()
            && let Some(drain) = self.agent.wider_drain(&instances)?
        {
            let (subject, command) = drain::how_to_end(&drain);
            refusals.push(format!("{subject} is drained: run '{command}' first"));
        }
        Ok(if refusals.is_empty() || plan.is_done() && !is_named {
            Verdict::Apply(plan)
        } else {
            Verdict::Refuse(refusals)
        })
    }

    fn apply(&mut self, name: &str, plan: &Plan) -> Outcome {
        if plan.is_done() {
            return report(&mut self.out, name, "up to date");
        }
        self.project.remove(&plan.stopped)?;
        match self.start(name, plan) {
            Err(Failure::Message(why)) => return self.roll_back(name, plan, plan.is_resumed, &why),
            started => started?,
        }
        if !plan.old.is_empty() {
            report(&mut self.out, name, format!("draining {}", listed(&plan.old)))?;
            self.drain(&plan.old, false).inspect_err(|_| {
                warn("The old containers are still running. Run the command again to finish.");
            })?;
            thread::sleep(Duration::from_nanos(self.args.grace_ns.unsigned_abs()));
            match self.await_health(name, plan, Duration::ZERO, &[Health::Healthy]) {
                Err(Failure::Message(why)) => return self.roll_back(name, plan, true, &why),
                healthy => healthy?,
            }
            report(&mut self.out, name, format!("stopping {}", listed(&plan.old)))?;
            self.project.remove(&plan.old)?;
        }
        report(&mut self.out, name, "done")
    }

    /// Returns when the new containers are in all load balancers.
    fn start(&mut self, name: &str, plan: &Plan) -> Outcome {
        if plan.missing > 0 {
            let noun = if plan.missing == 1 { "container" } else { "containers" };
            report(&mut self.out, name, format!("starting {} new {noun}", plan.missing))?;
            let scale = format!("--scale={name}={}", plan.current.len() + plan.old.len() + plan.missing);
            self.project.compose(&["up", "--detach", "--no-deps", "--no-recreate", &scale, "--", name])?;
        }
        let new = self.new_containers(name, plan)?;
        report(&mut self.out, name, format!("waiting for {}", listed(&new)))?;
        // An interrupted rollback leaves drained containers.
        let timeout = Duration::from_nanos(self.args.timeout_ns.unsigned_abs());
        self.await_health(name, plan, timeout, &[Health::Healthy, Health::Drained])?;
        self.drain(&new, true)
    }

    fn await_health(&mut self, name: &str, plan: &Plan, timeout: Duration, accepted: &[Health]) -> Outcome {
        let began = Instant::now();
        loop {
            let (new, instances) = (self.new_containers(name, plan)?, self.agent.instances()?);
            let vanished = (new.len() < plan.current.len() + plan.missing)
                .then(|| "a new container was removed".to_owned());
            if let Some(why) = new.iter().find_map(Container::failure).or(vanished) {
                return Err(failure(why));
            }
            let pending = new.iter().find_map(|container| {
                let mut own =
                    instances.iter().filter(|(id, _)| container.owns(id, &self.containers)).peekable();
                if own.peek().is_none() {
                    return Some((container.name(), "not announced"));
                }
                own.find(|(_, health)| !accepted.contains(health))
                    .map(|(id, health)| (id.as_str(), health.word()))
            });
            let Some((id, state)) = pending else { return Ok(()) };
            if began.elapsed() >= timeout {
                let after =
                    if timeout.is_zero() { String::new() } else { format!(" after {}", duration(timeout)) };
                return Err(failure(format!(
                    "{id} is {state}{after}{}",
                    self.reason(id).unwrap_or_default()
                )));
            }
            thread::sleep(POLL);
        }
    }

    /// What `status` says of an instance.
    fn reason(&mut self, id: &str) -> Option<String> {
        let faults = self.agent.client.status("".into()).ok()?.faults;
        let fault = faults
            .iter()
            .find(|one| one.hosts.contains(&self.agent.name) && one.subject.ends_with(id.as_bytes()))?;
        (!fault.why.is_empty()).then(|| format!(": {}", fault.why))
    }

    /// Removes the new containers, and always fails. `has_drained` says whether a rollout may have drained the old ones.
    fn roll_back(&mut self, name: &str, plan: &Plan, has_drained: bool, why: &[u8]) -> Outcome {
        format!("failed: {}", String::from_utf8_lossy(why))
            .lines()
            .try_for_each(|line| report(&mut self.out, name, line))?;
        let mut new = self.new_containers(name, plan)?;
        new.retain(|one| plan.is_resumed || !plan.current.iter().any(|kept| kept.id == one.id));
        if let Some(container) = new.iter().find(|one| one.failure().is_some()).or(new.first()) {
            self.project
                .logs(container)
                .lines()
                .try_for_each(|line| report(&mut self.out, container.name(), line))?;
        }
        if has_drained {
            self.drain(&plan.old, true)?;
        }
        if !new.is_empty() {
            report(&mut self.out, name, format!("removing {}", listed(&new)))?;
            // Some may be in service. If their drain is not confirmed, they still have to go.
            let _ = self.drain(&new, false);
            thread::sleep(Duration::from_nanos(self.args.grace_ns.unsigned_abs()));
            self.project.remove(&new)?;
        }
        let kept = if plan.old.is_empty() { "" } else { " Its old containers are unchanged." };
        Err(failure(format!("The rollout of {name} has failed.{kept}")))
    }

    fn new_containers(&mut self, name: &str, plan: &Plan) -> Result<Vec<Container>, Failure> {
        self.containers = self.project.containers(&self.definition.name)?;
        let is_new = |one: &&Container| match plan.missing {
            0 => plan.current.iter().any(|current| current.id == one.id),
            _ => one.service() == name && !plan.old.iter().any(|old| old.id == one.id),
        };
        Ok(self.containers.iter().filter(is_new).cloned().collect())
    }

    /// The IDs of the instances of these containers.
    fn instances(&mut self, of: &[Container]) -> Result<Vec<String>, Failure> {
        let all = self.agent.instances()?.into_iter().map(|(id, _)| id);
        Ok(all.filter(|id| of.iter().any(|one| one.owns(id, &self.containers))).collect())
    }

    /// Drains containers, or ends their drains, and waits for all load balancers.
    fn drain(&mut self, containers: &[Container], off: bool) -> Outcome {
        let mut ids = self.instances(containers)?;
        // The drain of a container's first instance covers its further ports, so it has to end first.
        ids.sort();
        ids.into_iter().try_for_each(|id| {
            let order = Order {
                target: Target::Instance(id.into()),
                off,
                seconds: 0,
                reason: DrainReason::default(),
                timeout_ns: CONFIRMATION_NS,
            };
            drain::quietly(&mut self.agent.client, &order)
        })
    }
}

fn listed(containers: &[Container]) -> String {
    containers.iter().map(Container::name).collect::<Vec<_>>().join(", ")
}
