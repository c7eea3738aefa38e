//! Draws a plan from a seed.
//!
//! Each world uses about half of the kinds of operations, mostly on the same few hosts and less than a second apart.

use super::{APP, Ending, FIRST_STEP, Kind, Operation, Plan, ReaderRole, Role, SLOTS, Service, Step, Store};
use crate::agents::incident::Incident;
use crate::network::HostId;
use crate::seed::Seed;
use clap::ValueEnum;
use villein_core::rng::Rng;
use villein_core::time::Duration;

/// One random world in so many has the full ending. With the aimed ones, that makes a tenth.
const FULL_ENDINGS: usize = 20;

impl Plan {
    /// A fifth of the worlds aims at a rule that seldom applies.
    pub fn draw(seed: Seed) -> Plan {
        if seed.rng("aim").below(5) == 0 { Plan::draw_aimed(seed, None) } else { Plan::draw_random(seed) }
    }

    /// A fifth of these worlds has a store.
    pub(in crate::agents) fn draw_random(seed: Seed) -> Plan {
        let has_store = seed.rng("store").below(5) == 0;
        let mut plan = Plan::draw_from(seed, &[]);
        plan.draw_damage();
        plan.incident = Incident::draw(&plan);
        if plan.seed.rng("ending").below(FULL_ENDINGS) > 0 {
            plan.ending = Ending::Brief;
        }
        plan.has_duty |= has_store;
        plan.draw_features();
        if has_store { plan.with_store(Store::Managed) } else { plan }
    }

    /// Draws a plan with these kinds of operations, or with a random choice if there are none.
    pub(in crate::agents) fn draw_from(seed: Seed, only: &[Kind]) -> Plan {
        let rng = &mut seed.rng("plan");
        let (hosts, proxies) = (3 + rng.below(4), 1 + rng.below(2));
        let mut roles: Vec<Role> = (0..hosts).map(|at| Role::draw(at < proxies, rng)).collect();
        if hosts > 4 && rng.below(2) == 0 {
            roles[hosts - 1] = Role { speaks_serf: true, has_listeners: true, ..Role::default() };
        }
        let mut kinds: Vec<Kind> = Kind::value_variants()
            .iter()
            .copied()
            .filter(|kind| {
                !kind.needs_instances()
                    && !Kind::OF_ENVIRONMENT.contains(kind)
                    && !Kind::OF_DAMAGE.contains(kind)
                    && !kind.is_of_feature()
                    && *kind != Kind::Partial
                    && rng.below(2) == 0
            })
            .collect();
        // Most promises are about drains.
        kinds.extend([Kind::Drain, Kind::Drain, Kind::Undrain]);
        if kinds.contains(&Kind::Event) {
            kinds.extend([Kind::Event, Kind::Event]);
        }
        if !only.is_empty() {
            kinds = only.to_vec();
        }
        let (at_least, has_duty) = (rng.below(2), rng.below(2) == 0);
        let mut at = FIRST_STEP;
        let step = |number| {
            let longest_pause = [50, 1000, 1000, 5000][rng.below(4)];
            at = at + rng.duration_below(Duration::from_millis(longest_pause));
            let kind = kinds[rng.below(kinds.len())];
            let host = match kind {
                Kind::BadReload | Kind::ChangeReload => rng.below(proxies),
                Kind::Retire => hosts - 1,
                Kind::Event => rng.below(hosts),
                _ if rng.below(5) == 0 => rng.below(hosts),
                _ => rng.below(proxies + 1),
            };
            Step { number, at, host: HostId(host as u32), operation: Operation::draw(kind, hosts, rng) }
        };
        let steps = (1..=24).map(step).collect();
        let mut plan = Plan { at_least, has_duty, steps, ..Plan::new(seed, roles) };
        plan.draw_instances(proxies);
        plan.draw_readers(proxies);
        plan.draw_extras(proxies);
        plan
    }

    /// Adds applications, and faults of the environment. Each comes shortly before another operation, on its host.
    fn draw_extras(&mut self, proxies: usize) {
        let rng = &mut self.seed.rng("extras");
        for (at, role) in self.roles.iter_mut().enumerate() {
            role.has_apis = at <= proxies || role.has_listeners && !role.speaks_serf;
        }
        let with_instances = Kind::OF_APPLICATIONS.into_iter().chain([Kind::Restart]);
        let possible = with_instances.filter(|_| self.has_instances).chain(Kind::OF_ENVIRONMENT);
        let kinds: Vec<Kind> = possible.filter(|_| rng.below(2) == 0).collect();
        let others = self.steps.clone();
        let mut add =
            |at, host, operation| self.steps.push(Step { number: self.steps.len() + 1, at, host, operation });
        for kind in kinds.repeat(2) {
            let near = others[rng.below(others.len())];
            let at = near.at.since(FIRST_STEP).saturating_sub(rng.duration_below(Duration::from_secs(1)));
            let operation = Operation::draw(kind, self.roles.len(), rng);
            if let Operation::KillApplication(slot) | Operation::DrainRegistration(slot, _) = operation {
                let start =
                    if slot < SLOTS { Operation::Register(slot, 0) } else { Operation::RunApplication(slot) };
                add(FIRST_STEP, near.host, start);
            }
            add(FIRST_STEP + at, near.host, operation);
        }
        self.steps.sort_by_key(|step| step.at);
        // The tightest bounds apply only after the cluster has had time to notice each operation.
        if rng.below(4) == 0 {
            self.steps.iter_mut().for_each(|step| step.at = FIRST_STEP + step.at.since(FIRST_STEP) * 3);
        }
    }

    /// Adds each kind of damage to a sixth of the worlds, where it can do most harm. It has its own randomness.
    fn draw_damage(&mut self) {
        let rng = &mut self.seed.rng("damage");
        for kind in Kind::OF_DAMAGE {
            if rng.below(6) > 0 {
                continue;
            }
            let near = self.steps[rng.below(self.steps.len())];
            let host = match kind {
                Kind::LoseCatalog => HostId(0),
                Kind::ForceLeave => HostId(self.roles.len() as u32 - 1),
                _ => near.host,
            };
            let operation = Operation::draw(kind, self.roles.len(), rng);
            self.steps.push(Step { number: self.steps.len() + 1, at: near.at, host, operation });
        }
        self.steps.sort_by_key(|step| step.at);
    }

    /// Gives the load balancers of a third of the worlds a watcher and a poller. They have their own randomness.
    fn draw_readers(&mut self, proxies: usize) {
        let rng = &mut self.seed.rng("readers");
        if rng.below(3) > 0 {
            return;
        }
        for role in &mut self.roles[..proxies] {
            // A drain gives up on the slowest poller at times.
            for interval in [None, Some(Duration::from_secs([2, 5, 15, 25][rng.below(4)]))] {
                let service = if self.has_instances && rng.below(2) == 0 { APP } else { Service::Web.name() };
                role.readers.push(ReaderRole { service, interval });
            }
        }
    }

    /// Adds containers and registrations to half of the worlds. They have their own randomness, and the higher numbers.
    fn draw_instances(&mut self, proxies: usize) {
        let rng = &mut self.seed.rng("instances");
        if rng.below(2) == 0 {
            return;
        }
        let mut kinds: Vec<Kind> = Kind::OF_INSTANCES.into_iter().filter(|_| rng.below(3) > 0).collect();
        kinds.push(Kind::RunContainer);
        let others = self.steps.clone();
        for number in others.len() + 1..=others.len() + 12 {
            // Each is close to another operation, and mostly on its host.
            let near = others[rng.below(others.len())];
            let first = self.roles.len().min(proxies + 2);
            let host = if rng.below(3) == 0 { HostId(rng.below(first) as u32) } else { near.host };
            let at = (near.at + rng.duration_below(Duration::from_secs(2))).since(FIRST_STEP);
            let operation = Operation::draw(kinds[rng.below(kinds.len())], self.roles.len(), rng);
            self.steps.push(Step {
                number,
                at: FIRST_STEP + at.saturating_sub(Duration::from_secs(1)),
                host,
                operation,
            });
        }
        self.steps.sort_by_key(|step| step.at);
        self.has_instances = true;
    }
}

impl Role {
    fn draw(is_proxy: bool, rng: &mut Rng) -> Role {
        let has_web = !is_proxy || rng.below(2) == 0;
        let services = [has_web.then_some(Service::Web), (rng.below(3) == 0).then_some(Service::Db)];
        Role {
            is_proxy,
            services: services.into_iter().flatten().collect(),
            has_check: rng.below(2) == 0,
            has_tags_file: rng.below(3) == 0,
            has_listeners: rng.below(2) == 0,
            has_apis: false,
            speaks_serf: false,
            readers: Vec::new(),
            has_job: false,
        }
    }
}
