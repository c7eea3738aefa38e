//! Which problems follow from planned maintenance, so that nobody needs to be notified.
//!
//! Invariant: maintenance never explains an outage to which a failure has contributed.

use super::history::{Change, ChangeKind, History};
use super::services::Services;
use crate::cx::Cx;
use crate::limits::ALERT_RECOVERY;
use crate::model::problem::Problem;
use crate::model::problem::row::Maintenance as Rule;
use crate::model::service::{Health, Instance, ServiceName, endpoint};
use crate::model::tags::UNAVAILABLE_TAG;
use crate::model::voters::is_in_maintenance;
use crate::ops::why::absence::is_expected;
use villein_core::internal::MemberHead;
use villein_core::member::Status;
use villein_core::text::Text;
use villein_core::time::Instant;
use villein_sorted::internal::SortedSet;

pub(super) struct Maintenance<'a> {
    /// The hosts that are drained, restarting or rebooting, or have only just returned.
    hosts: SortedSet<Text>,
    /// Those that are not just drained.
    restarting: SortedSet<Text>,
    /// Whether any of them is away, or has just been.
    has_absence: bool,
    history: &'a History,
    now: Instant,
}

impl<'a> Maintenance<'a> {
    pub(super) fn new(history: &'a History, cx: &Cx<'_>) -> Maintenance<'a> {
        let now = cx.clock.now;
        let recent = history.recent(now).take_while(|change| change.at.age(now) < ALERT_RECOVERY);
        let returned = recent.filter(|change| {
            matches!(change.what, ChangeKind::Started | ChangeKind::Restarted | ChangeKind::Joined)
        });
        let mut hosts: SortedSet<Text> = returned.map(|change| change.name.clone()).collect();
        let mut has_absence = !hosts.is_empty();

        for member in MemberHead::all(cx.node) {
            let is_absent = is_expected(cx.node.absence(member.name));
            has_absence |= is_absent;
            if is_absent || member.status == Status::Leaving {
                hosts.insert(member.name.into());
            }
        }

        let restarting = hosts.clone();
        let out = cx.node.tagged(UNAVAILABLE_TAG.as_bytes());
        let drained = out.filter(|member| member.status == Status::Alive && is_in_maintenance(member));
        hosts.extend(drained.map(|member| member.name));

        Maintenance { hosts, restarting, has_absence, history, now }
    }

    pub(super) fn explains(
        &self,
        host: &Text,
        problem: &Problem,
        services: &Services<'_>,
        cx: &Cx<'_>,
    ) -> bool {
        match problem.row().maintenance {
            Rule::Never => false,
            Rule::OfHost => self.hosts.contains(host),
            Rule::OfRestart => self.restarting.contains(host),
            Rule::OfAnyHost => !self.hosts.is_empty(),
            Rule::OfInstances => self.explains_outage(&problem.name, services, cx),
        }
    }

    fn explains_outage(&self, name: &str, services: &Services<'_>, cx: &Cx<'_>) -> bool {
        let Some(service) = services.get(name).filter(|service| service.total() > 0) else {
            // A host that is away takes its instances along.
            return self.has_absence;
        };

        let instances: Vec<_> = cx.services.named(name.as_bytes()).collect();
        let is_planned =
            |one: &Instance<'_>| one.health == Health::Drained || self.hosts.contains(&one.host().name);
        let has_failure = service.count(Health::Failed) > 0
            || instances.iter().any(|one| !is_planned(one) && one.health != Health::Starting);

        instances.iter().any(is_planned) && !has_failure && !self.has_lost_instance(name, &instances)
    }

    /// Whether an instance has gone from a host in service, after the `remaining` ones were drained. A container that crashes is
    /// no longer listed, so only the history shows it.
    fn has_lost_instance(&self, service: &str, remaining: &[Instance<'_>]) -> bool {
        let is_of_service = |label: &str| ServiceName(service).is(endpoint::service_of(label));
        let is_on_remaining_host =
            |change: &Change| remaining.iter().any(|one| one.host().name == change.name);

        for change in self.history.recent(self.now) {
            match &change.what {
                ChangeKind::OutOfService(_) if is_on_remaining_host(change) => return false,
                ChangeKind::Services(states) => {
                    if let Some((_, state)) = states.iter().rfind(|(label, _)| is_of_service(label)) {
                        return state.is_none()
                            && !is_on_remaining_host(change)
                            && !self.hosts.contains(&change.name);
                    }
                }
                _ => {}
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cx::testing::{TestCx, config};
    use crate::model::problem::tests::{examples, reworded};
    use villein_sorted::internal::SortedMap;

    #[test]
    fn rewording_changes_no_suppression() {
        let history = History::default();
        let hosts = std::iter::once(Text::from("a")).collect();
        let maintenance = Maintenance {
            hosts,
            restarting: SortedSet::new(),
            has_absence: true,
            history: &history,
            now: Instant::ORIGIN,
        };
        let services = Services(SortedMap::new());
        let mut test = TestCx::new(config());
        let cx = test.cx();
        let decisions = |problem: &Problem| {
            ["a", "b"].map(|host| maintenance.explains(&host.into(), problem, &services, &cx))
        };

        let before: Vec<_> = examples().iter().map(decisions).collect();
        let after: Vec<_> = examples().iter().map(|problem| decisions(&reworded(problem))).collect();
        assert_eq!(before, after);
        assert!([[false, false], [true, false], [true, true]].iter().all(|rule| before.contains(rule)));
    }
}
