//! Which instances must get traffic, and which must not, according to what has happened to them.
//!
//! Invariant: nothing here reads the state of an agent. Where the manual allows two outcomes, there is no verdict.

use std::collections::BTreeMap;

use super::history::End;
use super::instances::{Instance, Target, registered_port};
use crate::agents::plan::{BATCH_SLOT, REPORTING, SLOTS, Scope, Service};
use crate::agents::site::docker::{Container, State as Run};
use crate::agents::site::machine::{CHECK_EVERY, CHECK_FAILURES, CHECK_TIMEOUTS};
use crate::agents::site::{SiteHost, SiteWorld};
use crate::network::HostId;
use villein_core::time::{Duration, Instant};

/// Time for an agent to act on what it has been told.
const SLACK: Duration = Duration::from_secs(1);

/// Time in which the checks of a container fail.
const CONTAINER_CHECKS: Duration = Duration::from_secs(19);

/// Longest time for which an agent that starts waits for Docker.
const DOCKER_START: Duration = Duration::from_secs(5);

/// Most time that restarts of the agent add to a TTL.
const TTL_GRACE: Duration = Duration::from_secs(10);

/// Time after which an agent counts as absent. It is longer than a step, so that the rules see each return in between.
const ABSENT: Duration = Duration::from_millis(200);

/// Why an instance must get no traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::agents) enum Cause {
    /// The agent of its host has left or died.
    HostAbsent,
    Dead,
    Drained,
    Removed,
    Expired,
}

/// A cause that the agent of the instance's host must know by now.
#[derive(Clone, Copy, Debug)]
pub(in crate::agents) struct Exclusion {
    pub(in crate::agents) cause: Cause,
    /// When it has happened.
    since: Instant,
    /// When that agent must have noticed.
    pub(in crate::agents) noticed: Instant,
}

impl SiteHost {
    /// Time from which its agent has had Docker's events.
    pub(in crate::agents) fn watches_docker_since(&self) -> Instant {
        (self.docker.down_until + SLACK * 2)
            .max(self.run.started + SLACK)
            .max(self.run.frozen_until)
            .max(self.slow_until + SLACK * 5)
    }

    /// Time by which its agent knows that this container has crashed or is stopping; `None` if Docker cannot tell it.
    pub(in crate::agents) fn notices_end_at(&self, container: &Container) -> Option<Instant> {
        if container.since > self.watches_docker_since() {
            return Some(container.since + SLACK);
        }
        let is_replayed = container.since > self.docker.down_until && !self.history.has_stepped_clock;
        let subscribed =
            self.watches_docker_since().max(self.has_files_at()).max(self.slow_until + SLACK * 10);
        is_replayed.then(|| subscribed + SLACK)
    }

    /// Time by which its agent has read its state files.
    pub(in crate::agents) fn has_files_at(&self) -> Instant {
        self.run.frozen_until + if self.slow_until > self.run.started { SLACK * 10 } else { Duration::ZERO }
    }

    /// Time by which it also has an answer from Docker, or has given up.
    fn has_sources_at(&self) -> Instant {
        self.has_files_at()
            + if self.docker.down_until > self.run.started { DOCKER_START } else { Duration::ZERO }
    }

    /// Time from which another host can know that an instance has ended while no agent ran here. If it has not seen this host
    /// go down, it depends on the new agent.
    pub(in crate::agents) fn reveals_loss_at(&self, other: &SiteHost) -> Instant {
        match () {
            () if self.history.missed_by.contains(&other.id) => Instant::ORIGIN,
            () if self.history.has_blank_disk => self.has_sources_at(),
            () => self.has_files_at(),
        }
    }
}

impl SiteWorld<'_> {
    /// The ports of all instances that a host has, has had, or could have.
    pub(in crate::agents) fn ports(&self, host: &SiteHost) -> impl Iterator<Item = u16> {
        let running =
            host.docker.containers.values().filter(|one| one.state != Run::Crashed).map(|one| one.port);
        let has_docker = self.env.plan.has_instances && !host.role.speaks_serf;
        let containers = host.docker.ended.keys().copied().chain(running).filter(move |_| has_docker);
        let registrations =
            self.env.truth.instances.registrations.range((host.id, 0)..=(host.id, BATCH_SLOT));
        let registered = registrations.map(|((_, slot), _)| registered_port(*slot));
        Service::ALL.into_iter().map(Service::port).chain(registered).chain(containers)
    }

    /// Brings the truth up to the present time.
    pub(in crate::agents) fn update_truth(&mut self) {
        self.update_histories();
        let mut excluded: BTreeMap<Instance, Vec<Exclusion>> = std::mem::take(&mut self.env.truth.excluded);
        let mut causes = Vec::new();
        for host in &self.hosts {
            for port in self.ports(host) {
                causes.clear();
                self.causes(host, port, &mut causes);
                let known = excluded.entry((host.id, port)).or_default();
                // A later disturbance does not undo what an agent has noticed, unless it loses its state.
                for new in &mut causes {
                    let is_same = |old: &&Exclusion| (old.cause, old.since) == (new.cause, new.since);
                    let old = known.iter().find(is_same).filter(|old| old.noticed > host.history.forgot_at);
                    new.noticed = old.map_or(new.noticed, |old| old.noticed);
                }
                known.clear();
                known.extend(causes.iter().filter(|cause| cause.noticed <= self.now));
            }
        }
        self.env.truth.excluded = excluded;
        self.update_batch();
    }

    /// Notes which instances of a host may get traffic now. One may return and end again between two steps of the rules.
    pub(in crate::agents) fn note_eligible(&mut self, id: HostId) {
        let host = &self.hosts[id.index()];
        let ports: Vec<u16> = self.ports(host).collect();
        for port in ports {
            let mut causes = Vec::new();
            self.causes(host, port, &mut causes);
            // A TTL that has yet to expire is a cause too, but excludes nothing so far.
            let known = self.env.truth.excluded.get(&(id, port)).map_or(&[][..], Vec::as_slice);
            let is_noticed = |new: &Exclusion| {
                new.noticed <= self.now
                    || known.iter().any(|old| (old.cause, old.since) == (new.cause, new.since))
            };
            if !causes.iter().any(is_noticed) {
                self.env.truth.eligible_at.insert((id, port), self.now);
            }
        }
    }

    fn update_batch(&mut self) {
        for (&(owner, slot), registration) in &self.env.truth.instances.registrations {
            let Some(since) =
                registration.confirmed.filter(|_| slot == BATCH_SLOT && registration.ttl.is_some())
            else {
                continue;
            };
            for at in 0..self.hosts.len() {
                if let Some((host, owner)) = self.working(self.id(at)).zip(self.working(owner))
                    && !host.role.speaks_serf
                    && self.contact(host, owner).max(since).max(host.has_sources_at()) + SLACK * 5 < self.now
                {
                    self.hosts[at].history.saw_batch = self.now;
                }
            }
        }
    }

    /// Whether an instance must get traffic once the cluster is at rest; `None` if either is right.
    pub(in crate::agents) fn must_serve(&self, host: &SiteHost, port: u16) -> Option<bool> {
        let (truth, mut causes) = (&self.env.truth, Vec::new());
        self.causes(host, port, &mut causes);
        if !causes.is_empty() {
            return causes.iter().any(|cause| cause.noticed <= self.now).then_some(false);
        }
        let is_unconfirmed = truth.instances.registrations.iter().any(|((owner, slot), _)| {
            (*owner, registered_port(*slot)) == (host.id, port)
                && truth.instances.is_registered(host, *slot).is_none()
        });
        (!self.may_be_drained(host, port) && !is_unconfirmed).then_some(true)
    }

    /// Whether a drain may be in force for an instance, even if its command has no outcome yet.
    pub(in crate::agents) fn may_be_drained(&self, host: &SiteHost, port: u16) -> bool {
        let truth = &self.env.truth;
        scopes(port).any(|scope| truth.allows((host.id, scope), true, self.now))
            || Target::covering(host, port).any(|target| truth.instances.may_be_drained(host, target))
    }

    /// Adds all that is wrong with an instance. Its agent may still have time to notice.
    fn causes(&self, host: &SiteHost, port: u16, causes: &mut Vec<Exclusion>) {
        let (truth, now) = (&self.env.truth, self.now);
        let mut add = |cause, since, noticed| causes.push(Exclusion { cause, since, noticed });
        let is_fresh = host.history.is_fresh && host.exit.is_none();
        // A reload begins the checks anew.
        let steady =
            if self.working(host.id).is_some() { host.has_sources_at().max(host.reloaded) } else { now };
        let by_checks = |since: Instant, time| {
            if is_fresh && since <= host.run.started { host.run.started } else { since.max(steady) + time }
        };

        if let Some(absence) = host.history.absence.as_ref().filter(|absence| absence.end != End::Restart) {
            add(Cause::HostAbsent, absence.time.end, absence.time.end + ABSENT);
        }
        for scope in scopes(port) {
            if let Some(since) =
                host.down_since(scope, now).filter(|_| scope != Scope::Host || host.role.has_check)
            {
                add(
                    Cause::Dead,
                    since,
                    by_checks(since, CHECK_EVERY * CHECK_FAILURES + CHECK_TIMEOUTS[1] + SLACK),
                );
            }
            if let Some(since) = truth.drained_since((host.id, scope), now) {
                add(Cause::Drained, since, since);
            }
            if let Scope::Service(service) = scope
                && !host.role.services.contains(&service)
            {
                let since = host.toggled.get(&service).copied().unwrap_or_default();
                let read =
                    if since <= host.run.started { host.run.started } else { since.max(steady) + SLACK };
                add(Cause::Removed, since, read);
            }
        }
        for since in
            Target::covering(host, port).filter_map(|target| truth.instances.drain(host, target)?.confirmed)
        {
            add(Cause::Drained, since, since);
        }
        if let Some(&since) = host.docker.ended.get(&port) {
            let by_docker = since.max(steady).max(host.watches_docker_since()) + SLACK;
            let off = host.history.powered_off_at;
            add(
                Cause::Dead,
                since,
                if since <= off { off } else { by_docker.min(by_checks(since, CONTAINER_CHECKS)) },
            );
        }
        causes.extend(self.end_of_registration(host, port, is_fresh, steady));
    }

    /// Whether the registration at a port was removed or has expired. Its agent has been running since `steady`.
    fn end_of_registration(
        &self,
        host: &SiteHost,
        port: u16,
        is_fresh: bool,
        steady: Instant,
    ) -> Option<Exclusion> {
        let slot = (0..=BATCH_SLOT).find(|slot| registered_port(*slot) == port)?;
        let last = self.env.truth.instances.registrations.get(&(host.id, slot))?;
        match (last.ttl, last.confirmed) {
            (None, Some(since)) => Some(Exclusion { cause: Cause::Removed, since, noticed: since }),
            // Without a confirmation, an earlier registration that has no TTL may be in force.
            (Some(ttl @ 1..), confirmed)
                if !host.applications.contains_key(&slot) && (confirmed.is_some() || slot >= SLOTS) =>
            {
                let ttl = Duration::from_secs(ttl) + SLACK * 2;
                let is_over = is_fresh && slot == REPORTING && last.sent < host.run.started
                    || !host.history.has_frozen
                        && last.sent + ttl + TTL_GRACE + DOCKER_START < host.run.started;
                // An agent takes no registration until it has read the stored ones.
                let hung_until = Some(host.run.first_hung_until).filter(|until| *until > host.run.started);
                let steady = hung_until.map_or(steady, |until| steady.max(until + SLACK * 10));
                let noticed = if is_over { host.run.started } else { last.sent.max(steady) + ttl };
                Some(Exclusion { cause: Cause::Expired, since: last.sent, noticed })
            }
            _ => None,
        }
    }
}

/// The scopes that include the instance at a port.
fn scopes(port: u16) -> impl Iterator<Item = Scope> {
    Scope::ALL
        .into_iter()
        .filter(move |scope| !matches!(scope, Scope::Service(service) if service.port() != port))
}
