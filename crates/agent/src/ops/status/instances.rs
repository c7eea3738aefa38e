//! The problems with containers, registrations and the catalog.

use crate::cx::Cx;
use crate::features::instances::Report;
use crate::features::instances::docker::Note;
use crate::model::problem::{Age, Problem, Severity, kind, listed};
use crate::model::service::ServiceName;
use crate::model::service::endpoint::cluster_limit;
use crate::text::escape;
use std::collections::BTreeMap;
use villein_core::internal::has_catalog;
use villein_core::member::{Member, Status};
use villein_core::text::Text;

/// The problems of this host.
pub(super) fn problems(report: Report<'_>, cx: &Cx<'_>) -> Vec<Problem> {
    let line = |text: &str| escape::line(text.as_bytes()).into_owned();
    let mut all = Vec::new();
    all.extend(report.rejected.iter().map(|rejection| {
        // The reason ends with its own remedy.
        let problem = Problem::new(Severity::Warning, kind::SETTINGS, "is not announced", "");
        problem.of(line(&rejection.subject)).because(&line(&rejection.why))
    }));
    all.extend(report.docker.failure().map(|(since, why)| {
        let remedy = "start Docker, and let the agent's user open its socket; until then, checks decide";
        let problem = Problem::new(Severity::Warning, kind::SETTINGS, "not answering", remedy);
        problem.of("Docker").because(why).aged(Age::For(cx.clock.now.since(*since).as_secs()))
    }));
    all.extend(report.docker.notes().map(|(name, note)| {
        let problem = |what, remedy| Problem::new(Severity::Info, kind::SETTINGS, what, remedy);
        let problem = match note {
            Note::Inherited(labels) => problem(
                "has labels of its image that do not count",
                "if you trust them, add the label villein.inherit=true",
            )
            .because(&line(&labels.join(", "))),
            Note::Unpublished => problem(
                "is not announced, because it publishes no port",
                "for a Traefik on another host, run it with -P",
            ),
        };
        problem.of(format!("container {}", line(name)))
    }));
    let dropped: Vec<Text> = cx.lists.dropped().cloned().collect();
    all.extend((!dropped.is_empty()).then(|| {
        let what = format!("the catalog is full, and lacks the instances of {}", listed(&dropped));
        let problem =
            Problem::new(Severity::Critical, kind::SETTINGS, what, "remove instances, or split the cluster");
        problem.because(&format!("the limit is {}", cluster_limit()))
    }));
    all
}

/// The live members that do not see what is only in the catalog.
pub(crate) fn unaware(cx: &Cx<'_>) -> Vec<Text> {
    let (node, is_shared) = (cx.node, has_catalog(cx.node.local_member().versions));
    // The snapshot does not say which agent a member runs.
    let is_met = |name: &[u8]| name != node.name() && !node.awaits(name) && node.absence(name).is_none();
    let is_unaware = |member: &Member| !(is_shared && has_catalog(member.versions));
    let members = node
        .members()
        .filter(|member| member.status == Status::Alive && is_unaware(member) && is_met(&member.name));
    members.map(|member| member.name).collect()
}

/// A note about such members, if they miss anything. Many of them use no service, so it is not a warning.
pub(super) fn of_unaware(cx: &Cx<'_>) -> Option<Problem> {
    let mut services: Vec<&[u8]> =
        cx.lists.iter().flat_map(|(_, list)| list.instances()).map(|one| one.definition.service()).collect();
    let hosts = Some(&services)
        .filter(|all| !all.is_empty())
        .map(|_| unaware(cx))
        .filter(|hosts| !hosts.is_empty())?;
    services.sort_unstable();
    services.dedup();
    let services: Vec<Text> = services.into_iter().map(|name| escape::line(name).as_ref().into()).collect();
    let what = format!("cannot see all instances of {}", listed(&services));
    let problem =
        Problem::new(Severity::Info, kind::SETTINGS, what, "upgrade the hosts that route to these services");
    Some(problem.because("that needs Villein 0.4 or later, without -dialect=serf").of(listed(&hosts)))
}

/// A note for each service that hosts spell differently. Releases before 0.5, and scripts, may take them for two.
pub(super) fn of_spellings(cx: &Cx<'_>) -> Vec<Problem> {
    let mut services = BTreeMap::<_, BTreeMap<&str, &Text>>::new();
    for one in cx.services.all() {
        one.service().entry(&mut services).entry(one.service().0).or_insert(&one.host().name);
    }
    let note = |(name, spellings): (ServiceName<&str>, BTreeMap<&str, &Text>)| {
        let all: Vec<Text> = spellings
            .iter()
            .map(|(name, host)| format!("'{name}' on {}", escape::line(host)).into())
            .collect();
        let remedy = "use one spelling, or rename one if they are different services";
        let problem = Problem::new(
            Severity::Info,
            kind::SETTINGS,
            "has several spellings, which count as one service",
            remedy,
        );
        problem.of(format!("service {name}")).because(&listed(&all))
    };
    services.into_iter().filter(|(_, spellings)| spellings.len() > 1).map(note).collect()
}
