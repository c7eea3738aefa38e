//! The rules about containers and registrations.

use std::collections::{BTreeMap, BTreeSet};

use super::rest::expected;
use super::{Oracle, Rule, Verdict};
use crate::agents::plan::{APP, BATCH_SLOT, Scope, Service, TWIN_PORTS, name};
use crate::agents::site::docker::State as Run;
use crate::agents::site::machine::SNAPSHOT;
use crate::agents::site::{SiteHost, SiteWorld};
use crate::agents::truth::instances::{Target, registered_port, service_at};
use crate::network::HostId;
use villein_core::member::Status;
use villein_core::time::Instant;
use villein_model::service::State;
use villein_model::service::endpoint::Endpoint;

/// The containers that an agent has announced and stored, by host and port.
pub(super) type Announced = BTreeSet<(HostId, u16)>;

/// The states of a host's instances by their ports, as an agent has them. Twins have a rule of their own.
pub(super) fn seen_by(agent: &SiteHost, owner: HostId) -> BTreeMap<u16, State> {
    let mut all = all_seen_by(agent, owner);
    all.retain(|port, _| !TWIN_PORTS.contains(port));
    all
}

pub(super) fn all_seen_by(agent: &SiteHost, owner: HostId) -> BTreeMap<u16, State> {
    let list = agent.agent.lists().get(name(owner).as_bytes());
    let endpoints = list.iter().flat_map(|list| list.instances()).filter_map(Endpoint::read);
    endpoints.map(|one| (one.service.port, one.service.state)).collect()
}

impl Oracle {
    pub(super) fn instances(&mut self, world: &SiteWorld<'_>) -> Verdict {
        if !world.env.plan.has_instances {
            return Ok(());
        }
        let path = format!("{SNAPSHOT}.instances");
        for host in &world.hosts {
            let stored = host.file(&path);
            self.drained_instances(world, host)?;
            // A shutdown has begun, and the agent has forgotten its containers.
            if stored.contains(r#""boot":"""#) {
                self.announced.retain(|(owner, _)| *owner != host.id);
            }
            if world.working(host.id).is_some() {
                let own = seen_by(host, host.id);
                self.containers(host, &own, &stored, world.now)?;
                self.own_drains(world, host, &own)?;
            }
        }
        Ok(())
    }

    fn drained_instances(&mut self, world: &SiteWorld<'_>, host: &SiteHost) -> Verdict {
        for (port, proxy) in drains(world, host).filter(|(_, id)| world.hosts[id.index()].role.is_proxy) {
            let loaded = &world.hosts[proxy.index()].loaded_instances;
            let has_it =
                loaded.iter().any(|one| one.0 == name(host.id) && port.is_none_or(|port| port == one.1));
            self.require(Rule::DrainedGetsNoTraffic, !has_it, || {
                format!(
                    "instance {port:?} of {} is drained, and {} has {loaded:?}",
                    name(host.id),
                    name(proxy)
                )
            })?;
        }
        Ok(())
    }

    fn own_drains(&mut self, world: &SiteWorld<'_>, host: &SiteHost, own: &BTreeMap<u16, State>) -> Verdict {
        let truth = &world.env.truth.instances;
        for (&port, &state) in own.iter().filter(|(port, _)| !host.docker.ended.contains_key(port)) {
            let mut targets = Target::covering(host, port);
            // A configured service is in the list too while it is both drained and failing.
            let configured = Service::ALL.into_iter().find(|service| service.port() == port);
            let is_right = match (configured, state) {
                (Some(service), _) => world.env.truth.allows(
                    (host.id, Scope::Service(service)),
                    state == State::Drained,
                    world.now,
                ),
                (None, State::Drained) => targets.any(|target| truth.may_be_drained(host, target)),
                (None, State::Well) => targets.all(|target| truth.drain(host, target).is_none()),
                _ => true,
            };
            self.require(Rule::OutcomeIsTrue, is_right, || format!("{}:{port} is {state:?}", name(host.id)))?;
        }
        Ok(())
    }

    fn containers(
        &mut self,
        host: &SiteHost,
        own: &BTreeMap<u16, State>,
        stored: &str,
        now: Instant,
    ) -> Verdict {
        let has_published = host.agent.lists().version(name(host.id).as_bytes()) > 0;
        // Without those and without its disk, an agent cannot tell this start from a boot, after which they must go.
        let is_in_doubt = host.history.lacks_results && host.hung_until > host.run.started && own.is_empty();

        for container in host.docker.containers.values() {
            let (port, state) = (container.port, own.get(&container.port));
            if container.state == Run::Running {
                if state.is_some() && stored.contains(&format!(":{port}")) {
                    self.announced.insert((host.id, port));
                }
                if has_published && !is_in_doubt && self.announced.contains(&(host.id, port)) {
                    self.require(Rule::InstancesStay, state.is_some(), || {
                        format!("{} has dropped its running container at port {port}", name(host.id))
                    })?;
                }
            } else if host.notices_end_at(container).is_some_and(|noticed| now > noticed) {
                self.require(Rule::StoppedIsOut, state != Some(&State::Well), || {
                    format!(
                        "the container of {} at port {port} is {:?}, and healthy",
                        name(host.id),
                        container.state
                    )
                })?;
            }
        }
        Ok(())
    }
}

/// The confirmed drains of a host and of its instances, each with a load balancer that it binds. That of the host has no port.
pub(super) fn drains(world: &SiteWorld<'_>, host: &SiteHost) -> impl Iterator<Item = (Option<u16>, HostId)> {
    let truth = &world.env.truth;
    let of_host = truth.bound_balancers((host.id, Scope::Host), world.now).map(|proxy| (None, *proxy));
    let single = world.ports(host).flat_map(move |port| {
        let drains = Target::covering(host, port).filter_map(|target| truth.instances.drain(host, target));
        drains.flat_map(move |drain| drain.proxies.iter().map(move |proxy| (Some(port), *proxy)))
    });
    of_host.chain(single)
}

/// The instances that must get traffic at rest: host and port.
pub(in crate::agents) fn serving(world: &SiteWorld<'_>) -> BTreeSet<(String, u16)> {
    let all = expected(world).into_iter().filter(|(_, port)| service_at(*port) == APP);
    all.map(|(host, port)| (name(host), port)).collect()
}

/// Compares what a host announces with its containers and registrations, and its catalog and load balancer with all hosts.
pub(super) fn disagreement(world: &SiteWorld<'_>, host: &SiteHost) -> Option<String> {
    if !world.env.plan.has_instances || host.role.speaks_serf {
        return None;
    }
    let mut own = seen_by(host, host.id);
    for container in host.docker.containers.values() {
        let is_right = match (container.state, own.remove(&container.port)) {
            (_, Some(State::Drained)) => true,
            (Run::Running, state) => state == Some(State::Well),
            // One that has crashed before its agent saw it has no port.
            (_, state) => matches!(state, None | Some(State::Ill)),
        };
        if !is_right {
            return Some(format!(
                "{} announces {:?} for {container:?}",
                name(host.id),
                seen_by(host, host.id)
            ));
        }
    }
    for slot in 0..=BATCH_SLOT {
        let state = own.remove(&registered_port(slot));
        if world.env.truth.instances.is_registered(host, slot).is_some_and(|wanted| wanted != state.is_some())
        {
            return Some(format!(
                "{} announces {state:?} for the registration in slot {slot}",
                name(host.id)
            ));
        }
    }
    // One that crashes again before it is inspected keeps its earlier port.
    let has_crash = host.docker.containers.values().any(|one| one.state == Run::Crashed);
    own.retain(|_, state| !(has_crash && *state != State::Well));
    let differs = |other: &&SiteHost| {
        let has_failed = || {
            host.agent
                .node()
                .member(name(other.id).as_bytes())
                .is_some_and(|one| one.status == Status::Failed)
        };
        seen_by(host, other.id) != if other.is_retired { BTreeMap::new() } else { seen_by(other, other.id) }
            && !has_failed()
    };
    if let Some(other) = world.hosts.iter().find(differs) {
        return Some(format!("{} has {:?} for {}", name(host.id), seen_by(host, other.id), name(other.id)));
    }
    let wanted = serving(world);
    let is_behind =
        host.role.is_proxy && host.loaded_instances != wanted && wanted.len() >= world.env.plan.at_least;
    (!own.is_empty() || is_behind).then(|| {
        format!(
            "{} announces {own:?} in excess, or has {:?} for {wanted:?}",
            name(host.id),
            host.loaded_instances
        )
    })
}
