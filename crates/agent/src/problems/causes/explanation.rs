//! What explains a problem, so that nobody needs to be notified of it: planned work, or an outage that has its own alert.
//!
//! Invariants: only something that a problem depends on explains it. Maintenance never explains an outage to which a failure has
//! contributed.

use super::maintenance::{Maintenance, PlannedWork};
use crate::cx::Cx;
use crate::limits::SERVICE_MISSED;
use crate::problems::cluster::services::Services;
use crate::problems::reports::gathered::Gathered;
use crate::records::departures::Departures;
use crate::records::history::{ChangeKind, History};
use crate::view::View;
use std::fmt;
use villein_core::text::Text;
use villein_model::problem::row::Maintenance as Rule;
use villein_model::problem::{Dependency, Problem};
use villein_model::service::{Health, Instance, ServiceName, endpoint};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Explanation {
    /// Work on a host that the problem depends on.
    Maintenance { host: Text, work: PlannedWork },
    /// An instance that it depends on is drained, while its host is in service.
    DrainedInstance { host: Text, label: String },
    /// A service that its file reads has no healthy instance.
    Outage { service: String },
    /// The store is about to be created.
    Bootstrap,
}

/// Finds the explanations of the problems of one assessment.
pub(crate) struct Explainer<'a, 'cx> {
    maintenance: Maintenance,
    services: &'a Services<'a>,
    history: &'a History,
    departures: &'a Departures,
    cx: &'a Cx<'cx>,
}

impl Explanation {
    /// Whether it also explains the problems that follow from the explained one.
    ///
    /// Work on a host does not: those problems may be on other hosts, and nobody has heard of their cause.
    pub(super) fn covers_effects(&self) -> bool {
        matches!(self, Explanation::Bootstrap | Explanation::Outage { .. })
    }
}

impl<'a, 'cx> Explainer<'a, 'cx> {
    pub(crate) fn new(
        services: &'a Services<'a>,
        gathered: Option<&Gathered>,
        view: View<'a>,
        cx: &'a Cx<'cx>,
    ) -> Explainer<'a, 'cx> {
        let maintenance = Maintenance::new(view.history, gathered, cx);
        Explainer { maintenance, services, history: view.history, departures: view.departures, cx }
    }

    /// `host` has the problem or, if it is one of the cluster, has observed it.
    pub(crate) fn explain(&self, host: &Text, problem: &Problem) -> Option<Explanation> {
        if problem.dependencies.contains(&Dependency::Bootstrap) {
            return Some(Explanation::Bootstrap);
        }
        match problem.row().maintenance {
            Rule::Never => None,
            Rule::OfHost | Rule::OfBootstrap => self.work_on(host),
            Rule::OfRestart => self.interruption_of(host),
            Rule::OfVoters => self.interruption_of_voter(),
            Rule::OfInstances => {
                self.work_on_service(&problem.name).or_else(|| self.first_start(&problem.name))
            }
            Rule::OfSources => self.of_sources(problem).or_else(|| self.work_on(host)),
        }
    }

    fn work_on(&self, host: &Text) -> Option<Explanation> {
        Some(Explanation::Maintenance { work: self.maintenance.of(host)?, host: host.clone() })
    }

    fn interruption_of(&self, host: &Text) -> Option<Explanation> {
        Some(Explanation::Maintenance { work: self.maintenance.interruption_of(host)?, host: host.clone() })
    }

    /// A drained voter still stores entries, so only an interruption can delay the store.
    fn interruption_of_voter(&self) -> Option<Explanation> {
        let (list, _) = self.cx.voters.managed()?;
        list.seats.iter().find_map(|seat| self.interruption_of(&seat.name))
    }

    /// Explains why a generated file lacks members or instances. All that it lacks needs an explanation.
    fn of_sources(&self, problem: &Problem) -> Option<Explanation> {
        first_of_all(problem.dependencies.iter().map(|dependency| match dependency {
            Dependency::Service(name) if self.services.is_down(name) => {
                Some(Explanation::Outage { service: name.clone() })
            }
            Dependency::Service(name) => self.work_on_service(name),
            Dependency::Member(name) => self.work_on(name),
            Dependency::Bootstrap => None,
        }))
    }

    /// The maintenance that has taken instances of a service out, unless a failure has done so too.
    fn work_on_service(&self, name: &str) -> Option<Explanation> {
        // The count includes failed hosts that only other agents know of.
        if self.services.get(name).is_some_and(|service| service.count(Health::Failed) > 0) {
            return None;
        }

        let mut planned = Vec::new();
        for instance in self.cx.services.named(name.as_bytes()).filter(|one| !one.health.gets_traffic()) {
            match self.work_on_instance(instance) {
                Some(explanation) => planned.push((&instance.host().name, explanation)),
                None if instance.health == Health::Starting => {}
                None => return None,
            }
        }
        if planned.is_empty() {
            return self.work_on_former_hosts(name);
        }

        let hosts: Vec<&Text> = planned.iter().map(|(host, _)| *host).collect();
        if self.has_lost_instance(name, &hosts) {
            return None;
        }
        planned.into_iter().next().map(|(_, explanation)| explanation)
    }

    fn work_on_instance(&self, instance: Instance<'_>) -> Option<Explanation> {
        let host = &instance.host().name;
        match self.work_on(host) {
            None if instance.health == Health::Drained => {
                Some(Explanation::DrainedInstance { host: host.clone(), label: instance.label() })
            }
            explanation => explanation,
        }
    }

    /// A host that is shut down takes its instances along, so only the departures show that it had any.
    fn work_on_former_hosts(&self, service: &str) -> Option<Explanation> {
        let (age, hosts) = self.departures.last_hosts(service, self.cx.clock.now)?;

        // A drain can be forgotten, so it explains only a recent departure.
        let explain =
            |host| if age < SERVICE_MISSED { self.work_on(host) } else { self.interruption_of(host) };
        first_of_all(hosts.map(explain))
    }

    /// Whether an instance has gone from a host in service, after those on the `planned` hosts were taken out. A container that
    /// crashes is no longer listed, so only the history shows it.
    fn has_lost_instance(&self, service: &str, planned: &[&Text]) -> bool {
        for change in self.history.recent(self.cx.clock.now) {
            let is_on_planned_host = planned.contains(&&change.name);
            match &change.what {
                ChangeKind::OutOfService(_) if is_on_planned_host => return false,
                ChangeKind::Services(states) => {
                    let last = states
                        .iter()
                        .rfind(|(label, _)| ServiceName(service).is(endpoint::service_of(label)));
                    if let Some((_, state)) = last {
                        return state.is_none()
                            && !is_on_planned_host
                            && self.maintenance.of(&change.name).is_none();
                    }
                }
                _ => {}
            }
        }
        false
    }

    /// A service that nobody has seen yet is missed only by generated files. While their hosts start, so may the service.
    fn first_start(&self, name: &str) -> Option<Explanation> {
        let service = self.services.get(name).filter(|service| service.is_unknown())?;
        let starting = |host: &Text| {
            let work =
                self.maintenance.interruption_of(host).filter(|work| *work == PlannedWork::JustStarted)?;
            Some(Explanation::Maintenance { host: host.clone(), work })
        };
        first_of_all(service.wanted_by.iter().map(starting))
    }
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Explanation::Maintenance { host, work } => write!(f, "{host} {}", work.describe()),
            Explanation::DrainedInstance { host, label } => write!(f, "{label} is drained on {host}"),
            Explanation::Outage { service } => write!(f, "service {service} is down"),
            Explanation::Bootstrap => f.write_str("the cluster is bootstrapping"),
        }
    }
}

/// The first explanation, if there is at least one and none is missing.
pub(crate) fn first_of_all(
    mut explanations: impl Iterator<Item = Option<Explanation>>,
) -> Option<Explanation> {
    let first = explanations.next()??;
    explanations.all(|other| other.is_some()).then_some(first)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::cx::testing::TestCx;
    use villein_config::testing::config;
    use villein_model::problem::row::Scope;
    use villein_model::problem::testing::{examples, reworded};

    /// Whether each problem is explained on the host `a`, which restarts, and on `b`.
    fn decisions(problems: &[Problem]) -> Vec<[bool; 2]> {
        let mut test = TestCx::new(config());
        let explainer = Explainer {
            maintenance: Maintenance::of_restarting("a"),
            services: &Services(BTreeMap::new()),
            history: &History::default(),
            departures: &Departures::default(),
            cx: &test.cx(),
        };
        let decide = |problem| ["a", "b"].map(|host| explainer.explain(&host.into(), problem).is_some());
        problems.iter().map(decide).collect()
    }

    #[test]
    fn rewording_changes_no_explanation() {
        let reworded: Vec<Problem> = examples().iter().map(reworded).collect();
        assert_eq!(decisions(&examples()), decisions(&reworded));
    }

    #[test]
    fn maintenance_of_an_unrelated_host_or_of_the_observer_explains_nothing() {
        let problems = examples();
        let decisions = decisions(&problems);
        for (problem, [on_restarting, on_other]) in problems.iter().zip(&decisions) {
            assert!(!on_other, "{:?}", problem.code);
            assert!(!on_restarting || problem.row().scope != Scope::Cluster, "{:?}", problem.code);
        }
        assert!(decisions.contains(&[true, false]));
    }
}
