//! Decides what a rollout does to each service, or why it refuses.
//!
//! Invariant: it changes no container. It only pulls and builds images, so that none is missing once a container is stopped.

use std::collections::BTreeSet;

use villein_agent::client::drain::{Target, remaining};
use villein_agent::features::instances::docker::preview::{Preview, RECREATE};
use villein_client::catalog::Catalog;
use villein_client::{Failure, Outcome, drain};
use villein_model::problem::listed;
use villein_model::service::Instance;
use villein_model::text::compose::DryRun;
use villein_model::traefik::{Conflict, Routing};

use super::agent::Agent;
use super::container::Container;
use super::definition::Definition;
use super::files::{Files, SEPARATE};
use super::instance::LocalInstance;
use super::old_images::OldImages;
use super::plan::Plan;
use super::project::Project;
use super::{dependents, docker};
use crate::Options;

pub(super) struct Planner<'a, 'b> {
    pub(super) args: &'a Options,
    pub(super) named: &'a [String],
    pub(super) definition: &'a Definition,
    pub(super) project: &'b Project<'a>,
    pub(super) agent: &'b Agent<'a>,
    pub(super) old_images: &'b OldImages,
    pub(super) files: Files,
    pub(super) catalog: Catalog,
    /// The containers of the project, and the running ones of the whole host.
    pub(super) containers: Vec<Container>,
    pub(super) running: Vec<Container>,
}

/// What happens to one service.
pub(super) struct Step<'a> {
    pub(super) name: &'a str,
    pub(super) action: Action,
    pub(super) plan: Plan,
    /// Whether its new containers will have instances.
    pub(super) is_announced: bool,
    /// What the user should know beforehand.
    pub(super) notes: Vec<String>,
    pub(super) refusals: Vec<String>,
    /// Whether its containers are replaced whatever Compose says of them.
    pub(super) is_forced: bool,
    /// Whether it only starts an unchanged service again that has exited, and that nothing depends on.
    pub(super) may_fail: bool,
    is_outdated: bool,
    /// Its networks and volumes that Compose would recreate.
    changed: BTreeSet<String>,
    pub(super) preview: Preview,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Skip,
    /// It is up to date.
    Keep,
    /// New containers start beside the old ones.
    Replace,
    /// The old containers stop first, if there are any.
    Recreate,
    /// It is a job, and must complete.
    Run,
}

impl Step<'_> {
    pub(super) fn acts(&self) -> bool {
        !matches!(self.action, Action::Skip | Action::Keep)
    }

    /// Whether none of the service's original containers runs afterwards.
    pub(super) fn renews(&self) -> bool {
        let is_new = !self.is_running() && !self.may_fail;
        matches!(self.action, Action::Replace | Action::Recreate) && (self.is_outdated || is_new)
    }

    pub(super) fn is_running(&self) -> bool {
        !self.plan.current.is_empty() || !self.plan.old.is_empty()
    }
}

impl<'a> Planner<'a, '_> {
    /// The steps in their order. None may be taken if any has a refusal.
    pub(super) fn steps(&self) -> Result<Vec<Step<'a>>, Failure> {
        let (definition, mut steps) = (self.definition, Vec::new());
        let scope = definition.with_dependencies(self.named.iter().map(String::as_str).collect());
        let mut names = definition.in_order();
        names.retain(|name| scope.is_empty() || scope.contains(name));
        let wanted: Vec<_> = names.iter().copied().filter(|name| self.is_wanted(name)).collect();

        // Services may share an image, so all images are fetched before any container is compared.
        let mut fetched = BTreeSet::new();
        for name in names.iter().filter(|name| wanted.contains(name) || self.is_built_by_up(name)) {
            self.fetch_image(name, &mut fetched)?;
        }
        for name in names {
            steps.push(self.survey(name, wanted.contains(&name), &steps)?);
        }

        let needed =
            definition.with_dependencies(steps.iter().filter(|one| one.acts()).map(|one| one.name).collect());
        for step in &mut steps {
            let is_job = definition.is_job(step.name);
            if needed.contains(step.name)
                && !step.acts()
                && (is_job || !step.is_running() && step.plan.missing > 0)
            {
                self.fetch_image(step.name, &mut fetched)?;
                step.action = if is_job { Action::Run } else { Action::Recreate };
                step.changed = self.dry_run(step.name)?.changed;
            }
            if step.acts() {
                self.check(step);
            } else if step.action == Action::Skip {
                step.notes.extend(self.why_skipped(step).map(|why| format!("skipped: {why}")));
            }
        }
        Ok(steps)
    }

    pub(super) fn own(&self, name: &str) -> Vec<Container> {
        self.containers.iter().filter(|one| one.service() == name).cloned().collect()
    }

    fn is_of(&self, instance: Instance<'_>, containers: &[Container]) -> bool {
        instance.host().name == self.agent.name
            && LocalInstance::of(instance, &self.catalog).is_of(containers)
    }

    pub(super) fn instances(&self, of: &[Container]) -> Vec<Instance<'_>> {
        self.catalog.services.on(&self.agent.name).filter(|one| self.is_of(*one, of)).collect()
    }

    fn may_recreate(&self, name: &str) -> bool {
        self.args.recreate || self.definition.services[name].may_be_recreated()
    }

    fn preview(&self, name: &str) -> Preview {
        self.definition.preview(name, &docker::image(&self.definition.image_of(name)), self.agent.address)
    }

    /// Whether the user has asked for a service.
    fn is_wanted(&self, name: &str) -> bool {
        if !self.named.is_empty() {
            return self.named.iter().any(|one| one == name);
        }

        let service = &self.definition.services[name];
        let own = self.own(name);
        // An interrupted run leaves a service that stops first without a running container.
        let has_started =
            own.iter().any(|one| one.is_running() || service.is_active && service.stops_first());
        let is_serving = !self.instances(&own).is_empty() || has_started && is_reachable(&self.preview(name));
        if !service.is_active {
            // One that serves may have been started with a flag for its profile.
            return is_serving && self.args.profiles.is_empty();
        }

        let may_be_renamed = self.args.remove_orphans
            && own.is_empty()
            && self.containers.iter().any(|one| !self.definition.services.contains_key(one.service()));
        is_serving || may_be_renamed || self.may_recreate(name)
    }

    /// Whether `up` would build the image of a service although it exists. Only the new image shows if the service is outdated.
    fn is_built_by_up(&self, name: &str) -> bool {
        self.definition.services[name].is_active && self.is_rebuilt(name)
    }

    /// Whether the image of a service is built anew whenever it is fetched.
    fn is_rebuilt(&self, name: &str) -> bool {
        let source = &self.definition.services[self.definition.source_of_image(name)];
        source.build.is_some() && (self.args.build || source.pull_policy == "build")
    }

    /// Compose may fail without the image. No container has that image, so all are outdated.
    fn dry_run(&self, name: &str) -> Result<DryRun, Failure> {
        let own = self.own(name);
        if docker::image(&self.definition.image_of(name)).is_null() {
            let recreated = own.iter().map(|one| one.name().to_owned()).collect();
            return Ok(DryRun { recreated, ..DryRun::default() });
        }
        self.project.dry_run(name, own.len())
    }

    /// Finds out what is outdated.
    fn survey(&self, name: &'a str, is_wanted: bool, earlier: &[Step<'a>]) -> Result<Step<'a>, Failure> {
        let (service, own) = (&self.definition.services[name], self.own(name));
        let preview = self.preview(name);
        // The agent may trust the labels of its image.
        let is_announced = !self.instances(&own).is_empty() || is_reachable(&preview);
        let dry_run = if is_wanted || !own.is_empty() { self.dry_run(name)? } else { DryRun::default() };

        let may_fail = self.named.is_empty()
            && !is_announced
            && !own.is_empty()
            && own.iter().all(|one| one.status() == "exited" && !dry_run.recreated.contains(one.name()))
            && self.definition.dependents(name).is_empty();
        let is_forced = self.args.force_recreate
            && (is_wanted || self.named.is_empty())
            && !own.iter().any(|one| one.is_superseded);
        let follows = earlier
            .iter()
            .any(|one| one.acts() && one.is_outdated && self.definition.follows(name, one.name));
        let are_all_outdated = is_forced || follows || !dry_run.changed.is_empty();

        let is_current = |one: &Container| {
            let is_kept = one.status() != "running"
                || dry_run.kept.contains(one.name()) && !self.is_hidden(one, &preview);
            is_kept && !are_all_outdated && !one.is_superseded && !dry_run.recreated.contains(one.name())
        };
        let is_outdated = !own.iter().all(is_current);
        let is_complete = !is_outdated && !own.is_empty() && own.iter().all(Container::has_completed);
        let (plan, is_job) = (Plan::new(own, is_current, service.replicas()), self.definition.is_job(name));
        let action = match () {
            () if !is_wanted => Action::Skip,
            () if is_job && !is_complete => Action::Run,
            () if is_job || plan.is_done() => Action::Keep,
            () => Action::Replace,
        };
        Ok(Step {
            name,
            action,
            plan,
            is_announced,
            is_forced,
            may_fail,
            notes: Vec::new(),
            refusals: Vec::new(),
            is_outdated,
            changed: dry_run.changed,
            preview,
        })
    }

    /// Whether a running container is not announced because its image is gone, and with it the knowledge of which labels are
    /// its own. Compose sees no reason to replace it.
    fn is_hidden(&self, container: &Container, preview: &Preview) -> bool {
        is_reachable(preview)
            && self.instances(std::slice::from_ref(container)).is_empty()
            && docker::image(&container.image).is_null()
    }

    /// Pulls or builds the image of a service where `up` would, unless it is among the `fetched` ones.
    fn fetch_image(&self, user: &'a str, fetched: &mut BTreeSet<&'a str>) -> Outcome {
        let name = self.definition.source_of_image(user);
        // With the wrong files, even a build could replace an image that is in use.
        if self.own(user).iter().any(|one| self.files.lacking_for(one).is_some()) || !fetched.insert(name) {
            return Ok(());
        }

        let service = &self.definition.services[name];
        let is_missing = || docker::image(&self.definition.image_of(name)).is_null();
        let pulls = match &*service.pull_policy {
            _ if self.args.build && service.build.is_some() => false,
            "never" | "build" => false,
            "" | "missing" | "if_not_present" => is_missing(),
            _ => true,
        };
        if pulls && service.image.is_some() {
            let pulled = self.project.compose(&["pull", "--", name]);
            if service.build.is_none() {
                pulled?;
            }
        }
        if self.is_rebuilt(user) || service.build.is_some() && is_missing() {
            self.old_images.keep(&self.definition.image_of(name), &self.containers)?;
            self.project.compose(&["build", "--", name])?;
        }
        Ok(())
    }

    fn why_skipped(&self, step: &Step<'_>) -> Option<String> {
        let service = &self.definition.services[step.name];
        let is_outdated = step.is_outdated || step.is_running() && !step.plan.is_done();
        let remedy = match service.profiles.first() {
            _ if !self.named.is_empty() => {
                return is_outdated.then(|| "it is outdated, but not named".to_owned());
            }
            Some(profile) if !service.is_active => format!("its profile {profile} is not active"),
            _ => "pass -recreate".to_owned(),
        };
        Some(match () {
            () if is_outdated => format!("it is outdated: {remedy}"),
            () if self.definition.is_job(step.name) => "no service that needs it is rolled out".to_owned(),
            () if !step.is_running() => "it is not running".to_owned(),
            () if step.is_announced => remedy,
            () if !service.is_active && self.is_rebuilt(step.name) => format!("it was not built: {remedy}"),
            () => self
                .obstacle(&step.preview)
                .unwrap_or_else(|| "it is up to date, and not announced".to_owned()),
        })
    }

    /// Chooses between replacing and recreating, and finds all reasons to refuse.
    fn check(&self, step: &mut Step<'_>) {
        let (service, own) = (&self.definition.services[step.name], self.own(step.name));
        // With the wrong files, every other finding would mislead.
        if let Some(flags) = own.iter().find_map(|one| self.files.lacking_for(one)) {
            return step.refusals.push(format!("it was started with other files: pass {flags}"));
        }
        step.refusals.extend(
            step.changed.iter().map(|what| {
                format!("the {what} has changed: drain this host, and run 'docker compose up -d'")
            }),
        );
        if docker::image(&self.definition.image_of(step.name)).is_null() {
            step.refusals.push(format!("this host lacks the image {}", self.definition.image_of(step.name)));
        }
        step.refusals.extend(self.shared_namespace(&step.plan.old).into_iter().chain(self.wider_drain(&own)));
        match self.obstacle(&step.preview) {
            Some(why) if step.is_announced => step.refusals.push(why),
            why => step.notes.extend(why.map(|why| format!("cannot be announced: {why}"))),
        }
        let (of_others, of_own) = self.conflicts(step);
        step.refusals.extend(of_others);
        if step.action != Action::Replace {
            return;
        }
        let mut exclusive = if step.is_announced {
            [step.plan.refusals(service, self.args.shared_volumes), of_own].concat()
        } else {
            vec!["it is not announced".to_owned()]
        };
        if service.stops_first() || !exclusive.is_empty() && self.may_recreate(step.name) {
            step.action = Action::Recreate;
            step.notes.extend(self.gap(step));
            step.refusals.extend(self.irreversible(&step.plan.old));
        } else if !exclusive.is_empty() {
            if step.refusals.is_empty() {
                exclusive.push(format!(
                    "to recreate it in place, pass -recreate or add the label {RECREATE}=true"
                ));
            }
            step.refusals.extend(exclusive);
        }
    }

    /// Compose removes a container that it recreates, so a rollback has to create that again from its image.
    fn irreversible(&self, old: &[Container]) -> Option<String> {
        let lost = old.iter().find(|one| !self.args.force && docker::image(&one.image).is_null())?;
        Some(format!(
            "the image of {} is gone, so it could not be restored if the new one fails: pass -force to accept that. \
             To keep the image next time, build with 'villein compose rollout -build'",
            lost.name()
        ))
    }

    /// A container loses a namespace that it has joined with its owner, and may be what serves the owner's ports.
    fn shared_namespace(&self, old: &[Container]) -> Option<String> {
        let is_bound = |other: &&Container| {
            let is_announced = || !self.instances(std::slice::from_ref(other)).is_empty();
            old.iter().any(|one| other.joins(one) || one.joins(other) && is_announced())
        };
        let other = self.running.iter().find(is_bound)?.name();
        Some(format!("it shares a namespace with {other}: drain this host, and run 'docker compose up -d'"))
    }

    /// A drain of the host or of a service would cover the new containers too.
    fn wider_drain(&self, containers: &[Container]) -> Option<String> {
        let own: Vec<_> = self.catalog.services.on(&self.agent.name).collect();
        let targets: Vec<_> =
            self.instances(containers).iter().map(|one| Target::Instance(one.id().into())).collect();
        let mut drains = targets.iter().flat_map(|target| remaining(&self.catalog.stats, &own, target, &[]));
        let (subject, command) =
            drain::how_to_end(&drains.find(|drain| !matches!(drain, Target::Instance(_)))?);
        Some(format!("{subject} is drained: run '{command}' first"))
    }

    fn healthy(&self) -> impl Iterator<Item = Instance<'_>> {
        self.catalog.services.all().filter(|one| one.health.gets_traffic())
    }

    /// What Traefik would drop because of instances that stay, and otherwise because of the old containers.
    fn conflicts(&self, step: &Step<'_>) -> (Vec<String>, Vec<String>) {
        // What is dropped already cannot get worse, and a rollout is the way to repair it.
        let mut known: BTreeSet<String> =
            Routing::new(self.healthy()).conflicts().map(|one| one.object).collect();
        [false, true].map(|is_old| {
            let routing = Routing::new(self.healthy().filter(|one| self.is_of(*one, &step.plan.old) == is_old));
            let all = step.preview.routes.iter().flat_map(|objects| routing.conflicts_with(objects));
            let describe = |Conflict { object, option, sides }| {
                format!(
                    "{object} has another {option} than on {}, so Traefik would drop it on all hosts: give it a new name",
                    if is_old { "the old containers".to_owned() } else { listed(&sides.concat()) }
                )
            };
            all.filter(|one| known.insert(one.object.clone())).map(describe).collect()
        }).into()
    }

    fn obstacle(&self, preview: &Preview) -> Option<String> {
        let remedy = if self.files.omits_separate() {
            format!("add -f {SEPARATE}")
        } else {
            "run 'villein compose publish' with the same options".to_owned()
        };
        preview
            .obstacle
            .clone()
            .or_else(|| (!preview.missing.is_empty()).then(|| format!("its port is not published: {remedy}")))
    }

    /// The announced services of these containers that have no other healthy instance.
    pub(super) fn uncovered(&self, containers: &[Container]) -> Vec<String> {
        let is_covered = |one: &Instance<'_>| {
            self.healthy().any(|other| other.service() == one.service() && !self.is_of(other, containers))
        };
        let last = self.instances(containers).into_iter().filter(|one| !is_covered(one));
        last.map(|one| one.service().0.to_owned()).collect()
    }

    fn gap(&self, step: &Step<'_>) -> Option<String> {
        let old = &step.plan.old;
        if let Some(service) = self.uncovered(old).first() {
            return Some(dependents::gap(service));
        }
        (!step.is_announced && !old.is_empty())
            .then(|| "there will be a gap while it is recreated".to_owned())
    }
}

fn is_reachable(preview: &Preview) -> bool {
    !preview.services.is_empty() && preview.missing.is_empty()
}
