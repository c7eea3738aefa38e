//! Judges each service as a whole: it is unavailable while it has no healthy instance, for whatever reason.
//!
//! A service counts while a member offers it, for a while after its last instance has gone (unless that was on purpose), and
//! while the entry of a generated file names it, or a file has lost its instances without it.
//!
//! Only the host of that file knows of it, so that host reports it. Invariant: a service makes at most one problem here.

use std::collections::BTreeMap;

use super::outages::ReportedOutages;
use crate::cx::Cx;
use crate::view::View;
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::problem::row::Subject;
use villein_model::problem::{Age, Code, Dependency, Placed, Problem, listed};
use villein_model::remedy;
use villein_model::service::counts::ServiceCount;
use villein_model::service::retirement::Retirement;
use villein_model::service::{Health, ServiceName, endpoint};
use villein_model::text::suggest::nearest;

/// All services that count for this agent, by name.
pub(crate) struct Services<'a>(pub(crate) BTreeMap<ServiceName, Service<'a>>);

#[derive(Default)]
pub(crate) struct Service<'a> {
    /// `None` without an instance.
    instances: Option<&'a ServiceCount>,
    /// Further instances, on failed hosts that only other agents know of.
    reported_failed: usize,
    /// Seconds since an instance has last gone, if that was recently.
    gone_for: Option<u64>,
    /// Whether it has had no instance before, and its first ones await their checks. Nothing has failed then.
    is_new: bool,
    /// Hosts with a generated file that names it.
    pub(crate) wanted_by: Vec<Text>,
}

impl Service<'_> {
    pub(crate) fn count(&self, health: Health) -> usize {
        let reported = if health == Health::Failed { self.reported_failed } else { 0 };
        self.instances.map_or(0, |instances| instances.count(health)) + reported
    }

    pub(crate) fn total(&self) -> usize {
        self.instances.map_or(0, ServiceCount::total) + self.reported_failed
    }

    pub(crate) fn is_available(&self) -> bool {
        self.count(Health::Healthy) > 0
    }

    /// Whether it is too early to judge it. A generated file that needs it lacks it all the same.
    fn is_awaited(&self) -> bool {
        self.is_new && self.reported_failed == 0 && self.gone_for.is_none() && self.wanted_by.is_empty()
    }

    /// Whether it has no instance, and has not lost one recently.
    pub(crate) fn is_unknown(&self) -> bool {
        self.total() == 0 && self.gone_for.is_none()
    }
}

impl<'a> Services<'a> {
    /// An agent that cannot know its members judges no service.
    pub(crate) fn new(view: View<'_>, cx: &Cx<'a>) -> Services<'a> {
        let mut all = BTreeMap::<ServiceName, Service<'a>>::new();
        if cx.stale_services().is_some() {
            return Services(all);
        }

        for count in cx.services.counts().iter() {
            let service = all.entry(ServiceName(count.name().0.to_owned())).or_default();
            service.instances = Some(count);
            service.is_new = count.is_new();
        }
        for name in cx.settings.dynamic.files.iter().filter_map(|rule| rule.choice.service()) {
            all.entry(ServiceName(name.to_string())).or_default().wanted_by = vec![cx.node.name().into()];
        }

        let mut services = Services(all);
        let (mut retirements, mut in_files) = (None, None);
        for (name, age) in view.departures.services(cx.clock.now) {
            // An instance that returns after a reboot or a redeployment starts too, but its service has been missed.
            if let Some(service) = services.0.get_mut(&ServiceName(name.to_owned())) {
                service.is_new = false;
            }

            // Most departures leave other instances, and then no list has to be searched.
            if services.get(name).is_some_and(Service::is_available) {
                continue;
            }
            let is_in_file = in_files
                .get_or_insert_with(|| view.features.files.report().named_services())
                .contains(&*name.to_ascii_lowercase());
            if !is_in_file && services.get(name).is_some_and(|service| service.total() > 0) {
                continue;
            }

            let declared = retirements.get_or_insert_with(|| Retirement::all_in(cx.lists));
            match declared.get(&ServiceName(name.to_owned())).copied().max(view.departures.retirement(name)) {
                None => services.add_departed(name, age),
                Some(Retirement::Stopped) if is_in_file => {
                    services.entry(name).wanted_by = vec![cx.node.name().into()];
                }
                Some(_) => {}
            }
        }

        for name in view.features.files.report().lost_services() {
            let retired = retirements.get_or_insert_with(|| Retirement::all_in(cx.lists));
            let is_dismissed = retired.get(&ServiceName(name.to_owned())) == Some(&Retirement::Dismissed);
            // A service that has only just gone is reported as vanished, with the remedy for that.
            if !is_dismissed && services.get(name).is_none_or(Service::is_unknown) {
                services.entry(name).wanted_by = vec![cx.node.name().into()];
            }
        }
        services
    }

    /// Adds the instances on failed hosts, and the departures, that only other agents know of.
    pub(super) fn add_outages(&mut self, outages: &ReportedOutages, cx: &Cx<'_>) {
        for name in outages.failed(cx).flat_map(|(host, _)| &host.services) {
            self.entry(name).reported_failed += 1;
        }
        let mut retirements = None;
        for (name, age) in outages.departed(cx.clock.now) {
            let retired = retirements.get_or_insert_with(|| Retirement::all_in(cx.lists));
            if !retired.contains_key(&ServiceName(name.to_owned())) {
                self.add_departed(name, age);
            }
        }
    }

    fn add_departed(&mut self, name: &str, age: Duration) {
        let gone_for = self.entry(name).gone_for.get_or_insert(u64::MAX);
        *gone_for = age.as_secs().min(*gone_for);
    }

    fn entry(&mut self, name: &str) -> &mut Service<'a> {
        self.0.entry(ServiceName(name.to_owned())).or_default()
    }

    /// The problems that only this host can know: its files name a service that is down. Another agent may never have seen
    /// its failed instances.
    pub(crate) fn of_own_files(&self) -> impl Iterator<Item = Problem> {
        let missing =
            self.0.iter().filter(|(_, service)| !service.is_available() && !service.wanted_by.is_empty());
        missing.map(|(name, service)| self.problem(&name.0, service))
    }

    /// Counts the services of which other hosts have reported such problems.
    pub(super) fn add_needed(&mut self, reported: Vec<Placed>) {
        for (host, problem) in reported {
            self.entry(&problem.name).wanted_by.push(host);
        }
    }

    pub(crate) fn problems(&self) -> impl Iterator<Item = Problem> {
        let unavailable =
            self.0.iter().filter(|(_, service)| !service.is_available() && !service.is_awaited());
        unavailable.map(|(name, service)| self.problem(&name.0, service))
    }

    /// Whether this problem of a host is only a part of a service's outage, which has an alert of its own.
    pub(crate) fn explains(&self, problem: &Problem) -> bool {
        self.service_of(problem).is_some_and(|service| !service.is_available()) || self.hold_back(problem)
    }

    /// Whether this is the problem of a generated file that only waits for its services to return.
    fn hold_back(&self, problem: &Problem) -> bool {
        let is_down =
            |dependency: &Dependency| matches!(dependency, Dependency::Service(name) if self.is_down(name));
        !problem.dependencies.is_empty() && problem.dependencies.iter().all(is_down)
    }

    /// Whether the outage of this service is a problem of its own.
    pub(crate) fn is_down(&self, name: &str) -> bool {
        self.get(name).is_some_and(|service| !service.is_available())
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Service<'a>> {
        self.0.get(&ServiceName(name.to_owned()))
    }

    fn service_of(&self, problem: &Problem) -> Option<&Service<'a>> {
        if problem.row().subject == Subject::Instance {
            self.get(endpoint::service_of(&problem.name))
        } else {
            None
        }
    }

    fn problem(&self, name: &str, service: &Service<'_>) -> Problem {
        let problem = |code, what: &str, remedy| Problem::new(code, what, remedy).of(name);
        if service.total() > 0 {
            let counts = Health::PRESENT
                .iter()
                .map(|health| (service.count(*health), health.word()))
                .filter(|(count, _)| *count > 0);
            let counts: Vec<String> = counts.map(|(count, word)| format!("{count} {word}")).collect();
            let remedy = if service.count(Health::Drained) == service.total() {
                remedy::all_drained()
            } else {
                remedy::no_healthy_instance(name)
            };
            return problem(Code::ServiceDown, "no healthy instance", remedy).because(&counts.join(", "));
        }
        if service.wanted_by.is_empty() {
            let age = service.gone_for.map_or(Age::Unknown, Age::Ago);
            let remedy = remedy::vanished_service(name);
            return problem(Code::ServiceVanished, "no instance", remedy)
                .because(&format!("the last one disappeared{}", age.describe()));
        }
        let offered: Vec<&str> =
            self.0.iter().filter(|(_, other)| other.instances.is_some()).map(|(name, _)| &*name.0).collect();
        let meant = nearest(name, &offered).map_or_default(|other| format!("; did you mean '{other}'?"));
        problem(Code::ServiceMissing, "no instance", remedy::unknown_service())
            .because(&format!("a generated file on {} needs it{meant}", listed(&service.wanted_by)))
    }
}
