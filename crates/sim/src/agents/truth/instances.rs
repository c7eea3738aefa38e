//! What the operator has been promised about registrations, and about drains of containers and registrations.

use super::State;
use crate::agents::plan::{APP, BATCH, BATCH_SLOT, REPORTING, SLOTS, Service, name};
use crate::agents::site::SiteHost;
use crate::agents::site::docker::container_name;
use crate::network::HostId;
use std::collections::BTreeMap;
use villein_agent::client::drain::Outcome;
use villein_core::time::{Duration, Instant};

/// An instance of any kind: its host, and its port.
pub(in crate::agents) type Instance = (HostId, u16);

/// A host, and the slot of one of its registrations.
pub(in crate::agents) type Subject = (HostId, u8);

pub(in crate::agents) fn registered_port(slot: u8) -> u16 {
    9000 + u16::from(slot)
}

pub(in crate::agents) fn service_at(port: u16) -> &'static str {
    let other = if port == registered_port(BATCH_SLOT) { BATCH } else { APP };
    Service::ALL.into_iter().find(|service| service.port() == port).map_or(other, Service::name)
}

pub(in crate::agents) fn label((host, port): Instance) -> String {
    format!("{}:{port}", name(host))
}

#[derive(Default)]
pub(in crate::agents) struct Instances {
    pub(super) registrations: BTreeMap<Subject, Registration>,
    /// The commands that were not refused, in their order.
    drains: BTreeMap<(HostId, Target), Vec<Drain>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::agents) enum Target {
    Container(u8),
    Registration(u8),
    /// All instances of [`APP`].
    App,
}

/// The last command about a registration.
pub(super) struct Registration {
    conn: u64,
    pub(super) sent: Instant,
    /// Seconds of its TTL, which are 0 without one; `None` for its removal.
    pub(super) ttl: Option<u64>,
    pub(super) confirmed: Option<Instant>,
}

/// A command about a drain.
#[derive(Default)]
pub(in crate::agents) struct Drain {
    conn: u64,
    is_on: bool,
    /// The container that it applies to; `None` if the agent may have known another one by that name.
    generation: Option<u32>,
    pub(super) confirmed: Option<Instant>,
    /// Load balancers for which its success speaks.
    pub(in crate::agents) proxies: Vec<HostId>,
    /// Hosts that have got another disk since it began.
    excused: Vec<HostId>,
}

impl Target {
    /// The targets that include the instance at a port.
    pub(in crate::agents) fn covering(host: &SiteHost, port: u16) -> impl Iterator<Item = Target> {
        let container = host.docker.containers.iter().find(|(_, one)| one.port == port);
        let container =
            container.and_then(|(name, _)| (0..SLOTS).find(|slot| container_name(*slot) == *name));
        let registration = (0..BATCH_SLOT).find(|slot| registered_port(*slot) == port);
        let own = container.map(Target::Container).or(registration.map(Target::Registration));
        own.into_iter().chain((service_at(port) == APP).then_some(Target::App))
    }

    fn generation(self, host: &SiteHost) -> u32 {
        if let Target::Container(slot) = self { host.docker.generation(container_name(slot)) } else { 0 }
    }
}

impl Instances {
    pub(in crate::agents) fn on_register(
        &mut self,
        conn: u64,
        subject @ (host, slot): Subject,
        ttl: Option<u64>,
        now: Instant,
    ) {
        self.registrations.insert(subject, Registration { conn, sent: now, ttl, confirmed: None });
        if ttl.is_none() {
            // Removing an instance ends its drain.
            self.drains.entry((host, Target::Registration(slot))).or_default().push(Drain::default());
        }
    }

    pub(in crate::agents) fn on_registered(&mut self, conn: u64, is_confirmed: bool, now: Instant) {
        for registration in self.registrations.values_mut().filter(|one| one.conn == conn) {
            registration.confirmed = is_confirmed.then_some(now);
        }
    }

    pub(in crate::agents) fn on_drain(
        &mut self,
        conn: u64,
        host: &SiteHost,
        target: Target,
        is_on: bool,
        now: Instant,
    ) {
        let is_clear = match target {
            Target::Container(slot) if target.generation(host) > 0 => {
                let container = host.docker.containers.get(container_name(slot));
                container.is_some_and(|one| {
                    one.since.max(host.watches_docker_since()) + Duration::from_secs(1) < now
                })
            }
            _ => true,
        };
        let generation = is_clear.then(|| target.generation(host));
        self.drains.entry((host.id, target)).or_default().push(Drain {
            conn,
            is_on,
            generation,
            ..Drain::default()
        });
    }

    pub(in crate::agents) fn on_drained(
        &mut self,
        conn: u64,
        outcome: Option<&Outcome>,
        proxies: Vec<HostId>,
        now: Instant,
    ) {
        let state = State::after(outcome);
        for drains in self.drains.values_mut() {
            drains.retain(|drain| drain.conn != conn || state != State::Refused);
        }
        let drain = self.drains.values_mut().flatten().find(|drain| drain.conn == conn);
        if let Some(drain) = drain.filter(|drain| state == State::Confirmed && drain.generation.is_some()) {
            (drain.confirmed, drain.proxies) = (Some(now), proxies);
            drain.proxies.retain(|proxy| !drain.excused.contains(proxy));
        }
    }

    /// The agent forgets its registrations when a shutdown begins, which may then be cut short.
    pub(in crate::agents) fn on_shutdown(&mut self, host: HostId) {
        for (_, registration) in self.registrations.range_mut((host, 0)..=(host, BATCH_SLOT)) {
            if registration.ttl.is_some() {
                registration.confirmed = None;
                // A confirmation that is still on its way no longer counts either.
                registration.conn = 0;
            }
        }
    }

    /// Registrations end with the boot, except for the one that has come through the Consul API.
    pub(in crate::agents) fn on_power_off(&mut self, host: HostId, now: Instant) {
        for ((_, slot), registration) in self.registrations.range_mut((host, 0)..=(host, BATCH_SLOT)) {
            if *slot == REPORTING {
                registration.confirmed = None;
            } else {
                *registration = Registration { conn: 0, sent: now, ttl: None, confirmed: Some(now) };
            }
        }
    }

    /// A host has the drains of its new disk, and its load balancer the files.
    pub(in crate::agents) fn on_disk_replaced(&mut self, host: HostId, is_backup: bool, now: Instant) {
        for ((owner, _), drains) in &mut self.drains {
            for drain in &mut *drains {
                drain.proxies.retain(|proxy| *proxy != host);
                drain.excused.push(host);
            }
            if *owner == host {
                drains.push(Drain { confirmed: Some(now), ..Drain::default() });
                drains.extend(is_backup.then(|| Drain { is_on: true, ..Drain::default() }));
            }
        }
    }

    /// The commands that may apply to a target now, the latest first.
    fn commands(&self, host: &SiteHost, target: Target) -> impl Iterator<Item = &Drain> {
        let all = self.drains.get(&(host.id, target)).into_iter().flatten().rev();
        all.filter(move |drain| {
            drain.generation.is_none_or(|generation| generation == target.generation(host))
        })
    }

    /// The confirmed drain of a target, if nothing can have ended it.
    pub(in crate::agents) fn drain(&self, host: &SiteHost, target: Target) -> Option<&Drain> {
        self.commands(host, target).take_while(|drain| drain.is_on).find(|drain| drain.confirmed.is_some())
    }

    pub(in crate::agents) fn may_be_drained(&self, host: &SiteHost, target: Target) -> bool {
        self.commands(host, target)
            .find(|drain| drain.is_on || drain.confirmed.is_some())
            .is_some_and(|drain| drain.is_on)
    }

    /// Whether a registration must be there at rest; `None` if that is not known.
    pub(in crate::agents) fn is_registered(&self, host: &SiteHost, slot: u8) -> Option<bool> {
        let last = self.registrations.get(&(host.id, slot));
        if host.applications.contains_key(&slot) {
            return Some(true);
        }
        last.map_or(Some(false), |one| one.confirmed.map(|_| one.ttl == Some(0)))
    }

    /// Whether any command has been about an instance of [`BATCH`].
    pub(in crate::agents) fn has_had_batch(&self) -> bool {
        self.registrations.keys().any(|(_, slot)| *slot == BATCH_SLOT)
    }
}
