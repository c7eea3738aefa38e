//! `villein why SERVICE`: selects the changes and the problems that concern one service.
//!
//! The history and the status already cover hosts of every release, so this needs no message between agents. It also decides
//! whose reports that status needs: those of the service's hosts, unless other hosts could add to its problems.

use std::collections::BTreeSet;

use crate::limits::HISTORY_SHOWN;
use crate::records::history::{Change, ChangeKind, History};
use villein_core::text::Text;
use villein_model::io::Clock;
use villein_model::mysql;
use villein_model::problem::Code;
use villein_model::problem::row::Subject;
use villein_model::service::{Health, Instance, ServiceName, Services, endpoint};
use villein_rpc::response::{StatusFault, Trace};

/// The problems of a host that take all its instances out of service, or hide the results of their checks.
pub(super) const OF_WHOLE_HOST: [Code; 5] =
    [Code::HostFailed, Code::HostFlapping, Code::HostUnresponsive, Code::CheckFailing, Code::CheckFlapping];

/// The problems of the service `name`, of its `instances`, and of their containers and hosts.
pub fn service_problems(name: &[u8], instances: &[Instance<'_>], all: &[StatusFault]) -> Vec<StatusFault> {
    let hosts: BTreeSet<&Text> = instances.iter().map(|one| &one.host().name).collect();
    let ids: BTreeSet<(&Text, &[u8])> =
        instances.iter().map(|one| (&one.host().name, one.id().as_bytes())).collect();

    let mut found = Vec::new();
    for problem in all {
        let Some(code) = Code::parse(&problem.code.to_string()) else { continue };
        let is_relevant = match code.row().subject {
            Subject::Service | Subject::Instance => {
                ServiceName(name).is(endpoint::service_of(&problem.name.to_string()))
            }
            Subject::Container => {
                problem.hosts.iter().any(|host| ids.contains(&(host, problem.name.as_bytes())))
            }
            // It stands for the failures of all other hosts.
            _ if code == Code::HostAlone => instances.iter().any(|one| one.health == Health::Failed),
            _ => OF_WHOLE_HOST.contains(&code) && problem.hosts.iter().any(|host| hosts.contains(&host)),
        };
        if is_relevant {
            // A cause is a position in the whole list.
            found.push(StatusFault { cause: 0, ..problem.clone() });
        }
    }
    found
}

/// Whether [`service_problems`] or [`needs_all_reports`] can depend on a problem with this code.
pub(crate) fn may_concern_service(code: Code) -> bool {
    matches!(code.row().subject, Subject::Service | Subject::Instance | Subject::Container)
        || OF_WHOLE_HOST.contains(&code)
        || matches!(code, Code::HostAlone | Code::HostTcpBlocked)
}

/// The hosts that can report a problem of the service with these instances; `None` if any host can.
pub fn reporting_hosts(instances: &[Instance<'_>]) -> Option<BTreeSet<Text>> {
    // Any host may have a file that needs an unavailable service, or may remember instances that this agent has never seen.
    let is_available = instances.iter().any(|one| one.is_backend() && one.health.gets_traffic());
    // A load balancer reports the MySQL server that has banned it.
    let may_ban = instances.iter().any(|one| one.port() == mysql::PORT);

    (is_available && !may_ban).then(|| instances.iter().map(|one| one.host().name.clone()).collect())
}

/// Whether other hosts could add to the problems that the reports of the [`reporting_hosts`] have shown.
///
/// Only the problems of instances are complete. Any host may share the problem of a host or a container, know why a host has
/// failed, or accept a warning. And only calls to other hosts show whether this agent or the silent ones are at fault.
pub fn needs_all_reports(name: &[u8], instances: &[Instance<'_>], found: &[StatusFault]) -> bool {
    let is_of_instance = |problem: &StatusFault| {
        Code::parse(&problem.code.to_string()).is_some_and(|code| code.row().subject == Subject::Instance)
    };
    found.iter().any(|problem| problem.code == Code::HostTcpBlocked.row().code)
        || !service_problems(name, instances, found).iter().all(is_of_instance)
}

/// The latest changes of the instances of a service and of their hosts, oldest first.
pub(super) fn changes(service: &[u8], history: &History, services: &Services, clock: Clock) -> Vec<Trace> {
    let mut hosts: BTreeSet<&Text> = services.providers_of(service).map(|host| &host.member.name).collect();
    let mut traces = Vec::new();

    for Change { at, name: host, what, .. } in history.recent(clock.now) {
        let trace = |kind: &str, what: &ChangeKind| Trace {
            at: clock.unix_seconds.saturating_sub_unsigned(at.age(clock.now).as_secs()),
            offset: clock.offset_seconds,
            by: host.clone(),
            kind: kind.into(),
            what: what.describe(false).into(),
        };

        if let ChangeKind::Services(states) = what {
            let own = states.iter().filter(|(label, _)| ServiceName(service).is(endpoint::service_of(label)));
            for (label, state) in own.rev() {
                // The walk goes back in time, so a host that has dropped the service counts from here on.
                hosts.insert(host);
                let health = state.map_or(Health::Gone, |state| Health::Healthy.with(state));
                traces.push(trace(health.word(), &ChangeKind::Services(vec![(label.clone(), *state)])));
            }
        } else if hosts.contains(&host) {
            traces.extend(kind_of_host_change(what).map(|kind| trace(kind, what)));
        }

        if traces.len() >= HISTORY_SHOWN {
            break;
        }
    }

    traces.truncate(HISTORY_SHOWN);
    traces.reverse();
    traces
}

/// The value in JSON; `None` if the change does not affect all instances of the host.
pub(super) fn kind_of_host_change(what: &ChangeKind) -> Option<&'static str> {
    match what {
        ChangeKind::Joined => Some("host-joined"),
        ChangeKind::ShutDown | ChangeKind::Left | ChangeKind::Reaped => Some("host-left"),
        ChangeKind::Failed => Some("host-failed"),
        ChangeKind::InService => Some("host-in-service"),
        ChangeKind::OutOfService(_) => Some("host-out-of-service"),
        ChangeKind::Started
        | ChangeKind::Restarted
        | ChangeKind::Tags
        | ChangeKind::Services(_)
        | ChangeKind::Sites(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::records::history::Before;
    use villein_core::time::Instant;
    use villein_model::service::State;
    use villein_model::service::testing::provider;

    fn reported(label: &str, state: Option<State>) -> ChangeKind {
        ChangeKind::Services(vec![("webmail".to_owned(), state), (label.to_owned(), state)])
    }

    /// The host and the kind of each change of `web`, after these events.
    fn changes_after(events: Vec<(&str, ChangeKind)>) -> Vec<String> {
        let clock = Clock { now: Instant::ORIGIN, unix_seconds: 0, offset_seconds: 0 };
        let mut history = History::default();
        history.restore(events.into_iter().rev().map(|(host, what)| Change {
            at: clock.now.into(),
            name: host.into(),
            what,
            before: Before::Unknown,
        }));

        let traces = changes(b"web", &history, &Services::default(), clock);
        traces.iter().map(|trace| format!("{} {}", trace.by, trace.kind)).collect()
    }

    #[test]
    fn service_changes_of_a_former_host_end_with_its_instance() {
        let events = vec![
            ("a", ChangeKind::Joined),
            ("a", reported("Web:blue", Some(State::Ill))),
            ("b", ChangeKind::Failed),
            ("a", ChangeKind::Tags),
            ("a", reported("Web:blue", None)),
            ("a", ChangeKind::Failed),
        ];
        assert_eq!(changes_after(events), ["a host-joined", "a unhealthy", "a gone"]);
    }

    #[test]
    fn service_changes_beyond_the_limit_keep_the_latest() {
        let mut events = vec![("old", reported("web", None))];
        events.extend(vec![("new", reported("web", None)); HISTORY_SHOWN]);
        assert_eq!(changes_after(events), vec!["new gone"; HISTORY_SHOWN]);
    }

    #[test]
    fn service_on_failed_hosts_has_the_problem_of_the_last_host() {
        let host = provider("+web:80", "");
        let mut instances: Vec<_> = host.instances().collect();
        instances[0].health = Health::Failed;

        let alone = StatusFault { code: Code::HostAlone.row().code.into(), ..StatusFault::default() };
        assert_eq!(service_problems(b"web", &instances, &[alone]).len(), 1);
    }

    #[test]
    fn only_an_available_service_without_mysql_limits_the_reporting_hosts() {
        for (tag, is_limited) in [("+web:80", true), ("!web:80", false), ("+db:3306", false), ("", false)] {
            let host = provider(tag, "");
            let instances: Vec<_> = host.instances().collect();
            let expected = is_limited.then(|| BTreeSet::from([host.member.name.clone()]));
            assert_eq!(reporting_hosts(&instances), expected, "{tag}");
        }
    }

    #[test]
    fn partial_status_keeps_each_problem_of_a_service_and_only_those_of_instances_are_complete() {
        let host = provider("+web:80", "");
        let mut instances: Vec<_> = host.instances().collect();
        instances[0].health = Health::Failed;

        for code in Code::all() {
            let found = [StatusFault {
                code: code.row().code.into(),
                name: "web".into(),
                hosts: vec![host.member.name.clone()],
                ..StatusFault::default()
            }];
            let matters =
                !service_problems(b"web", &instances, &found).is_empty() || code == Code::HostTcpBlocked;
            assert_eq!(may_concern_service(code), matters, "{code:?}");

            let is_complete = !matters || code.row().subject == Subject::Instance;
            assert_eq!(needs_all_reports(b"web", &instances, &found), !is_complete, "{code:?}");
        }
    }

    #[test]
    fn service_problems_of_other_services_and_hosts_are_omitted() {
        let host = provider("+web:80", "");
        let instances: Vec<_> = host.instances().collect();
        let own = &host.member.name;
        let other = &Text::from("other");

        for (code, name, host, expected) in [
            (Code::ServiceDown, "Web", other, 1),
            (Code::InstanceFailing, "web:blue", own, 1),
            (Code::InstanceFailing, "webmail", own, 0),
            (Code::CheckFailing, "disk", own, 1),
            (Code::CheckFailing, "web", other, 0),
            (Code::HostFailed, "", own, 1),
            (Code::DutyCannotRun, "web", own, 0),
            (Code::HostAlone, "", own, 0),
        ] {
            let problem = StatusFault {
                code: code.row().code.into(),
                name: name.into(),
                hosts: vec![host.clone()],
                ..StatusFault::default()
            };
            assert_eq!(service_problems(b"web", &instances, &[problem]).len(), expected, "{code:?} {name}");
        }
    }
}
