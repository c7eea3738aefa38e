//! The incident with which a world may end: a fault that lasts, beside maintenance or an outage that may be unrelated.
//!
//! The other faults of a world are over before most alerts are due. An incident is never repaired, so only the rule
//! [`ProblemsAreNotified`](super::rules::Rule::ProblemsAreNotified) applies during it.

use super::plan::{BATCH_SLOT, Operation, Plan, Scope, Service, Step};
use super::site::SiteWorld;
use crate::network::HostId;
use serde::{Deserialize, Serialize};
use villein_core::time::Duration;

/// Longer than any rule waits.
const FOR_GOOD: Duration = Duration::from_hours(1);

/// Time after which the last start of an agent no longer counts as maintenance.
const STEADY: Duration = Duration::from_secs(70);

/// Time for a drain, a shutdown or an outage to reach all hosts.
const SPREAD: Duration = Duration::from_secs(20);

/// Time for a duty to fail over, and for its former leader to return.
const FAILOVER: Duration = Duration::from_secs(30);

/// One more than the manual counts as flapping, because a leader may return before another host takes over.
const FAILOVERS: usize = 4;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Incident {
    pub background: Background,
    pub kind: IncidentKind,
}

/// What is going on when the fault begins.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Background {
    Nothing,
    Drain(HostId),
    Shutdown(HostId),
    /// All instances of the database are down.
    DatabaseOutage,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum IncidentKind {
    /// A service or the check of a host fails.
    Outage(HostId, Scope),
    /// An application stops renewing the registration of a service that no generated file names.
    ExpiredRegistration(HostId),
    /// The first load balancer demands more web servers than there are.
    HeldFile,
    /// One leader of the duty after the other loses power.
    FlappingDuty,
}

impl Incident {
    /// Half of the worlds have one. It has its own randomness.
    pub(super) fn draw(plan: &Plan) -> Option<Incident> {
        let rng = &mut plan.seed.rng("incident");
        let affected = HostId(rng.below(plan.roles.len()) as u32);
        let kind = match rng.below(10) {
            0 => IncidentKind::Outage(affected, Scope::Host),
            1 => IncidentKind::Outage(affected, Scope::Service(Service::Web)),
            2 => IncidentKind::ExpiredRegistration(affected),
            3 => IncidentKind::HeldFile,
            4 => IncidentKind::FlappingDuty,
            _ => return None,
        };

        // The notifying host observes the problems of the whole cluster, so its maintenance is the likeliest to hide one.
        let notifier = plan.roles.iter().position(|role| role.has_listeners);
        let busy = match notifier {
            Some(index) if rng.below(2) == 0 => HostId(index as u32),
            _ => HostId(rng.below(plan.roles.len()) as u32),
        };
        let background = match rng.below(6) {
            0 => Background::Nothing,
            1 => Background::DatabaseOutage,
            2 | 3 => Background::Drain(busy),
            _ => Background::Shutdown(busy),
        };
        Some(Incident { background, kind })
    }

    /// Returns when the fault shows in `status`.
    pub(super) fn perform(self, world: &mut SiteWorld<'_>) {
        pass(world, STEADY);

        match self.background {
            Background::Nothing => {}
            Background::Drain(host) => operate(world, host, Operation::Drain(Scope::Host, 0)),
            Background::Shutdown(host) => operate(world, host, Operation::Reboot(FOR_GOOD)),
            Background::DatabaseOutage => {
                for host in (0..world.hosts.len() as u32).map(HostId) {
                    operate(world, host, Operation::Outage(Scope::Service(Service::Db), FOR_GOOD));
                }
            }
        }
        pass(world, SPREAD);

        match self.kind {
            IncidentKind::Outage(host, scope) => operate(world, host, Operation::Outage(scope, FOR_GOOD)),
            IncidentKind::ExpiredRegistration(host) => {
                operate(world, host, Operation::Register(BATCH_SLOT, 5));
            }
            IncidentKind::HeldFile => {
                world.hosts[0].web_at_least = Some(world.hosts.len() + 1);
                operate(world, HostId(0), Operation::ChangeReload);
            }
            IncidentKind::FlappingDuty => (0..FAILOVERS).for_each(|_| fail_over(world)),
        }
        pass(world, SPREAD);
    }
}

fn fail_over(world: &mut SiteWorld<'_>) {
    if let Some(leader) = world.hosts.iter().find(|host| host.runs_duty()).map(|host| host.id) {
        operate(world, leader, Operation::PowerLoss(FAILOVER / 2));
        pass(world, FAILOVER);
    }
}

fn operate(world: &mut SiteWorld<'_>, host: HostId, operation: Operation) {
    world.operate(Step { number: 0, at: world.now, host, operation });
}

fn pass(world: &mut SiteWorld<'_>, time: Duration) {
    world.run_until(world.now + time);
}
