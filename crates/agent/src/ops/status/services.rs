//! Judges each service as a whole: it is unavailable while it has no healthy instance, for whatever reason.
//!
//! A service counts while a member offers it, for a while after its last instance has gone, and while a generated file names
//! it. Only the host of that file knows of it, so that host reports it. Invariant: a service makes at most one problem here.

use crate::cx::Cx;
use crate::limits::{SERVICE_MISSED, SERVICES_MISSED};
use crate::model::problem::{Age, Placed, Problem, Severity, kind, listed};
use crate::model::records;
use crate::model::service::SERVICES;
use crate::model::service::endpoint;
use crate::model::service::instance::{self, Instance, state};
use crate::ops::View;
use crate::text::suggest::nearest;
use std::collections::BTreeMap;
use villein_core::text::Text;
use villein_core::time::Instant;

/// The states of [`state`] that a present instance can have, in the words of people and metrics.
pub(crate) const STATES: [(&str, &str); 6] = [
    (state::WELL, "healthy"),
    (state::ILL, "unhealthy"),
    (state::STARTING, "starting"),
    (state::DRAINED, "drained"),
    (state::OUT, "out"),
    (state::FAILED, "failed"),
];

/// The time at which an instance of each service has last gone.
#[derive(Debug, Default)]
pub(crate) struct Departures(BTreeMap<String, Instant>);

impl Departures {
    pub(crate) fn on_changes(&mut self, changes: &[Instance], now: Instant) {
        self.0.retain(|_, time| now.since(*time) < SERVICE_MISSED);
        for gone in changes.iter().filter(|one| one.state == state::GONE) {
            if self.0.len() < SERVICES_MISSED || self.0.contains_key(&gone.service) {
                self.0.insert(gone.service.clone(), now);
            }
        }
    }
}

/// All services that count for this agent, by name.
pub(crate) struct Services(pub(crate) BTreeMap<String, Service>);

#[derive(Default)]
pub(crate) struct Service {
    pub(crate) instances: Vec<Summary>,
    /// Seconds since an instance has last gone, if that was recently.
    gone_for: Option<u64>,
    /// Hosts with a generated file that names it.
    pub(crate) wanted_by: Vec<Text>,
}

/// As much of an instance as a judgement needs. There may be 200,000.
pub(crate) struct Summary {
    pub(crate) host: Text,
    label: String,
    state: &'static str,
}

impl Service {
    pub(crate) fn count(&self, state: &str) -> usize {
        self.instances.iter().filter(|one| one.state == state).count()
    }

    pub(crate) fn is_available(&self) -> bool {
        self.count(state::WELL) > 0
    }
}

impl Services {
    /// An agent that cannot know its members judges no service.
    pub(crate) fn new(view: View<'_>, cx: &Cx<'_>) -> Services {
        let mut all = BTreeMap::<String, Service>::new();
        if cx.stale_services().is_some() {
            return Services(all);
        }
        let tagged = cx
            .node
            .tagged(SERVICES.as_bytes())
            .filter(|member| cx.lists.get(&member.name).is_none_or(|list| list.instances().is_empty()));
        let listed = cx.lists.iter().filter_map(|(name, _)| cx.node.member(name));
        for member in tagged.chain(listed).map(|member| records::of_member(&member)) {
            for one in endpoint::outline(&member.name, &member.tags, cx.lists) {
                let Some((state, _)) = instance::effective_state(&member, one.service.state) else {
                    continue;
                };
                let summary = Summary { host: member.name.clone(), label: one.label(), state };
                all.entry(one.service.name).or_default().instances.push(summary);
            }
        }
        let ages = view.departures.0.iter().map(|(name, time)| (name, cx.clock.now.since(*time)));
        for (name, age) in ages.filter(|(_, age)| *age < SERVICE_MISSED) {
            all.entry(name.clone()).or_default().gone_for = Some(age.as_secs());
        }
        for name in cx.settings.dynamic.files.iter().filter_map(|rule| rule.choice.service()) {
            all.entry(name.to_string()).or_default().wanted_by = vec![cx.node.name().into()];
        }
        Services(all)
    }

    /// The problems that only this host can know: its files name a service that is down. Another agent may never have seen
    /// its failed instances.
    pub(super) fn of_own_files(&self) -> impl Iterator<Item = Problem> {
        let missing =
            self.0.iter().filter(|(_, service)| !service.is_available() && !service.wanted_by.is_empty());
        missing.map(|(name, service)| self.problem(name, service))
    }

    /// Takes such problems of other hosts out of the list, and counts their services.
    pub(super) fn take_reported(&mut self, problems: &mut Vec<Placed>) {
        for (host, problem) in problems.extract_if(.., |(_, problem)| problem.kind == kind::UNAVAILABLE) {
            self.0.entry(problem.subject).or_default().wanted_by.push(host);
        }
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = Problem> {
        let unavailable = self.0.iter().filter(|(_, service)| !service.is_available());
        unavailable.map(|(name, service)| self.problem(name, service))
    }

    /// Whether this is the problem of an instance that is drained. Releases before 0.4 report those.
    pub(super) fn is_of_drained(&self, (host, problem): &Placed) -> bool {
        let mut instances = self.service_of(problem).into_iter().flat_map(|service| &service.instances);
        instances.any(|one| {
            one.host == *host
                && one.state == state::DRAINED
                && problem.subject.ends_with(&format!(" {}", one.label))
        })
    }

    /// Whether this problem of a host is only a part of a service's outage, which has an alert of its own.
    pub(crate) fn explains(&self, problem: &Problem) -> bool {
        let is_held_file = problem.kind == kind::FILE && problem.severity == Severity::Warning;
        self.service_of(problem).is_some_and(|service| !service.is_available())
            || is_held_file && self.0.values().any(|service| !service.is_available())
    }

    fn service_of(&self, problem: &Problem) -> Option<&Service> {
        let name = problem.subject.strip_prefix("service ").filter(|_| problem.kind == kind::SERVICE)?;
        self.0.get(endpoint::service_of(name))
    }

    fn problem(&self, name: &str, service: &Service) -> Problem {
        let problem = |what: &str, remedy: &str| {
            Problem::new(Severity::Critical, kind::UNAVAILABLE, what, remedy).of(name)
        };
        if !service.instances.is_empty() {
            let counts = STATES
                .iter()
                .map(|(state, word)| (service.count(state), word))
                .filter(|(count, _)| *count > 0);
            let counts: Vec<String> = counts.map(|(count, word)| format!("{count} {word}")).collect();
            let remedy = if service.count(state::DRAINED) == service.instances.len() {
                "run 'villein drain -off' on one of its hosts; add -service if only the service was drained"
                    .to_owned()
            } else {
                format!("'villein services {name}' shows why each instance is out of service")
            };
            return problem("no healthy instance", &remedy).because(&counts.join(", "));
        }
        if service.wanted_by.is_empty() {
            let age = service.gone_for.map_or(Age::Unknown, Age::Ago);
            let remedy =
                "start an instance; if the service was removed on purpose, this clears after 10 minutes";
            return problem("no instance", remedy)
                .because(&format!("the last one disappeared{}", age.describe()));
        }
        let offered: Vec<&str> =
            self.0.iter().filter(|(_, other)| !other.instances.is_empty()).map(|(name, _)| &**name).collect();
        let meant =
            nearest(name, &offered).map(|other| format!("; did you mean '{other}'?")).unwrap_or_default();
        problem("no instance", "start an instance, or correct \"service\" in that entry of \"files\"")
            .because(&format!("a generated file on {} needs it{meant}", listed(&service.wanted_by)))
    }
}
