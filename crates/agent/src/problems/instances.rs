//! The problems with containers, registrations and the catalog.

use std::collections::{BTreeMap, BTreeSet};

use super::containers::of_container;
use crate::cx::Cx;
use crate::cx::faults::PartialFilter;
use crate::cx::refusals::Refusal;
use crate::features::instances::{Replacement, ReplacementCause, Report};
use crate::limits::REPLACED_MEMORY;
use villein_core::member::{MemberHead, Status};
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::problem::{Age, Code, Problem, listed};
use villein_model::remedy::{self, Remedy};
use villein_model::service::ServiceName;
use villein_model::service::endpoint::{cluster_limit, host_limit};
use villein_model::text::escape;

/// Time for which `doctor` notes a session that ends with its host, although its client has asked for no checks.
const UNCHECKED_SESSION_MEMORY: Duration = Duration::from_hours(24);

/// Time for which `doctor` notes a filter on a field of checks that only their own agent knows.
const PARTIAL_FILTER_MEMORY: Duration = Duration::from_hours(24);

/// The time after a start in which `status` names a reader that has not returned. Clients back off for up to a minute.
const READER_MISSING: std::ops::Range<Duration> = Duration::from_mins(1)..Duration::from_hours(24);

/// Time for which `doctor` names the registrations that a reboot has dropped.
const DROPPED_MEMORY: Duration = Duration::from_hours(24);

/// The problems of this host.
pub(super) fn problems(report: Report<'_>, cx: &Cx<'_>) -> Vec<Problem> {
    let line = |text: &str| escape::line(text.as_bytes()).into_owned();
    let mut all = Vec::new();
    all.extend(report.rejected.iter().map(|rejection| {
        // The reason says what to change.
        let problem = Problem::new(Code::InstanceRejected, "is not announced", remedy::rejected_instance());
        problem.of(line(&rejection.subject)).because(&line(&rejection.why))
    }));

    all.extend(report.docker.failures().map(|(name, (since, why))| {
        let remedy = remedy::silent_docker();
        let problem = Problem::new(Code::DockerUnreachable, "not answering", remedy);
        problem.of(name).because(why).aged(Age::For(cx.clock.now.since(*since).as_secs()))
    }));
    all.extend(report.docker.notes(cx).map(|(name, note)| of_container(&line(name), &note, cx)));
    all.extend(evicted_registrations(report, cx));
    all.extend(of_readers(cx));
    all.extend(of_clients(report, cx));

    let dropped: Vec<Text> = cx.lists.dropped().cloned().collect();
    all.extend((!dropped.is_empty()).then(|| {
        let what = format!("the catalog is full, and lacks the instances of {}", listed(&dropped));
        let problem = Problem::new(Code::CatalogFull, &what, remedy::full_catalog());
        problem.because(&format!("the limit is {}", cluster_limit()))
    }));
    all
}

/// A load balancer that has lost the agent keeps its old routes, and no drain waits for it.
fn of_readers(cx: &Cx<'_>) -> Option<Problem> {
    let missing = cx
        .faults
        .missing_readers
        .values()
        .filter(|(_, since)| READER_MISSING.contains(&cx.clock.now.since(*since)));
    let clients: BTreeSet<Text> = missing.map(|(client, _)| client.as_str().into()).collect();
    let remedy = remedy::missing_reader();
    (!clients.is_empty()).then(|| {
        let what = format!(
            "has lost a reader since the agent started: {} may still use old routes",
            listed(&Vec::from_iter(clients))
        );
        Problem::new(Code::ConsulReaderMissing, &what, remedy)
    })
}

/// Notes about what clients may not have noticed. Anybody can cause a refusal, so none of them is a warning.
fn of_clients(report: Report<'_>, cx: &Cx<'_>) -> Vec<Problem> {
    let now = cx.clock.now;
    let refused = cx.faults.refusals.recent(now).map(|Refusal { client, route, why, count, last }| {
        let times = if *count == 1 { String::new() } else { format!(" {count} times, last") };
        let problem = Problem::new(
            Code::ConsulRequestRefused,
            &format!("refused {route} from {client}{times}"),
            Remedy::NONE,
        );
        problem.because(why).aged(Age::Ago(now.since(*last).as_secs()))
    });

    let labels: Vec<Text> =
        report.dropped.iter().map(|label| escape::line(label.as_bytes()).as_ref().into()).collect();
    let dropped = (!labels.is_empty() && now.since(report.dropped_at) < DROPPED_MEMORY).then(|| {
        let remedy = remedy::dropped_registrations();
        Problem::new(
            Code::RegistrationsDropped,
            &format!("the last reboot has dropped the registrations {}", listed(&labels)),
            remedy,
        )
    });
    refused
        .chain(dropped)
        .chain(replaced_registrations(report, cx))
        .chain(unchecked_session(cx))
        .chain(partial_filter(cx))
        .collect()
}

fn partial_filter(cx: &Cx<'_>) -> Option<Problem> {
    let PartialFilter { client, field, at } = cx.faults.partial_filter.as_ref()?;
    let age = cx.clock.now.since(*at);
    (age < PARTIAL_FILTER_MEMORY).then(|| {
        let what = format!("was asked by {client} to filter on the {field} of checks");
        Problem::new(Code::FilterSeesOneHost, &what, remedy::partial_filter())
            .because("an agent knows that field only for its own host, so the response may lack other hosts")
            .aged(Age::Ago(age.as_secs()))
    })
}

fn unchecked_session(cx: &Cx<'_>) -> Option<Problem> {
    let (client, at) = cx.faults.unchecked_session.as_ref()?;
    let age = cx.clock.now.since(*at);
    (age < UNCHECKED_SESSION_MEMORY).then(|| {
        let what = format!("was asked by {client} for a session with neither checks nor a TTL");
        Problem::new(Code::SessionEndsWithHost, &what, remedy::unchecked_session())
            .because("it ends with its host, unlike in Consul")
            .aged(Age::Ago(age.as_secs()))
    })
}

fn recent_replacements<'a>(report: Report<'a>, cx: &Cx<'_>) -> Vec<&'a Replacement> {
    report.replacements.iter().filter(|one| cx.clock.now.since(one.at) < REPLACED_MEMORY).collect()
}

/// Their clients were told that they are registered, and nothing suggests that they are no longer wanted.
fn evicted_registrations(report: Report<'_>, cx: &Cx<'_>) -> Option<Problem> {
    let mut evicted = recent_replacements(report, cx);
    evicted.retain(|one| one.cause == ReplacementCause::HostFull);
    let age = Age::Ago(cx.clock.now.since(evicted.last()?.at).as_secs());

    let ids: Vec<Text> = evicted.iter().map(|one| one.old.as_str().into()).collect();
    let what = format!("has removed {} to make room for new registrations", listed(&ids));
    let problem = Problem::new(Code::RegistrationEvicted, &what, remedy::evicted_twins());
    Some(problem.because(&format!("the limit is {}", host_limit())).aged(age))
}

fn replaced_registrations(report: Report<'_>, cx: &Cx<'_>) -> Vec<Problem> {
    let recent = recent_replacements(report, cx);

    // One line for each cause, so that an application that restarts often does not flood the output.
    let causes = [
        (ReplacementCause::SameInstance, remedy::replaced_by_register()),
        (ReplacementCause::SameCheck, remedy::shared_check_id()),
        (ReplacementCause::Abandoned, remedy::abandoned_twins()),
    ];
    let mut all = Vec::new();
    for (cause, remedy) in causes {
        let mut own = recent.iter().rev().filter(|one| one.cause == cause);
        let Some(last) = own.next() else { continue };
        let earlier: Vec<Text> = own.map(|one| one.old.as_str().into()).collect();
        let also = if earlier.is_empty() {
            String::new()
        } else {
            format!(" (replaced before: {})", listed(&earlier))
        };

        let what = format!("registration {} has replaced {}, {}{also}", last.new, last.old, cause.text());
        let age = Age::Ago(cx.clock.now.since(last.at).as_secs());
        all.push(Problem::new(Code::RegistrationReplaced, &what, remedy).aged(age));
    }
    all
}

/// The live members that do not see what is only in the catalog.
pub(crate) fn unaware(cx: &Cx<'_>) -> Vec<Text> {
    let node = cx.node;
    let has_own_catalog = node.local_member().versions.is_agent();

    // The snapshot does not say which agent a member runs.
    let is_met = |name: &[u8]| name != node.name() && !node.awaits(name) && node.absence(name).is_none();
    let is_unaware = |member: &MemberHead<'_>| !(has_own_catalog && member.versions.is_agent());
    let members = MemberHead::all(node)
        .filter(|member| member.status == Status::Alive && is_unaware(member) && is_met(member.name));
    members.map(|member| member.name.into()).collect()
}

/// A note about the members that miss instances. Many of them use no service, so it is not a warning.
pub(super) fn of_unaware(cx: &Cx<'_>) -> Option<Problem> {
    let hosts = unaware(cx);
    let first = hosts.first()?;
    let services = unseen_services(cx);
    if services.is_empty() {
        return None;
    }

    let what = format!("cannot see all instances of {}", listed(&services));
    let problem =
        Problem::new(Code::InstancesUnseen, &what, remedy::unseen_instances(remedy::argument(first)));
    Some(
        problem
            .because("that needs a supported release of Villein, without -dialect=serf")
            .of(listed(&hosts)),
    )
}

/// The services with an instance that its host's tag does not have.
fn unseen_services(cx: &Cx<'_>) -> Vec<Text> {
    let mut services = BTreeSet::<Text>::new();
    for host in cx.services.providers() {
        let new = host.instances_where(|entry| !services.contains(entry.definition.service()));
        let unseen: Vec<Text> =
            new.filter(|one| !one.is_in_tag()).map(|one| one.service().0.into()).collect();
        services.extend(unseen);
    }
    services.into_iter().collect()
}

/// A note for each service that hosts spell differently. Scripts may take them for two.
pub(super) fn of_spellings(cx: &Cx<'_>) -> Vec<Problem> {
    let mut services = BTreeMap::<_, BTreeMap<&str, &Text>>::new();
    let ambiguous = cx.services.counts().iter().filter(|count| count.has_several_spellings());
    for one in ambiguous.flat_map(|count| cx.services.named(count.name().0.as_bytes())) {
        one.service().entry(&mut services).entry(one.service().0).or_insert(&one.host().name);
    }
    let note = |(name, spellings): (ServiceName<&str>, BTreeMap<&str, &Text>)| {
        let all: Vec<Text> = spellings
            .iter()
            .map(|(name, host)| format!("'{name}' on {}", escape::line(host)).into())
            .collect();
        let remedy = remedy::spellings(name.0);
        let problem =
            Problem::new(Code::ServiceSpellings, "has several spellings, which count as one service", remedy);
        problem.of(name.0).because(&listed(&all))
    };
    services.into_iter().map(note).collect()
}
