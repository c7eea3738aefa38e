//! The one list of problems in the cluster: those that the hosts report, and those that only others can see.
//!
//! Each subject raises its problems from the reports, and none edits those of another. What is no fault, or cannot be known,
//! is not raised. What follows from another problem is raised, and the table of causes makes it an effect.
//!
//! Invariant: the list only grows.

pub(crate) mod absence;
mod differing_addresses;
pub(crate) mod jobs;
pub(crate) mod members;
pub(crate) mod outages;
pub(crate) mod releases;
mod reported;
mod routes;
pub(crate) mod services;

use std::collections::BTreeSet;

use self::members::{of_member, unresponsive};
use self::reported::Reported;
use self::services::Services;
use crate::cx::Cx;
use crate::limits::CLOCK_DIFFERENCE;
use crate::problems::reach::Reach;
use crate::problems::reports::gathered::Gathered;
use crate::problems::{duties, instances, sites, store, voters};
use crate::view::View;
use villein_core::member::MemberHead;
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::presence::Presence;
use villein_model::problem::row::Scope;
use villein_model::problem::{Acceptance, Code, Placed, Problem};
use villein_model::remedy;
use villein_model::text::time::span;

/// All problems, and the services. An agent that cannot know its members knows only its own host.
pub(crate) fn assess<'a>(
    gathered: Option<&Gathered>,
    view: View<'_>,
    cx: &Cx<'a>,
) -> (Vec<Placed>, Services<'a>) {
    let survey = gathered.filter(|_| cx.stale.is_none());
    let reported = Reported::new(survey, view, cx);
    let observed = survey.map_or_default(|survey| observed(survey, &reported, view, cx));

    let mut problems = reported.of_hosts;
    problems.extend(observed);
    problems.extend(sites::of_cluster(reported.of_sites, view, cx));
    problems.extend(jobs::problems(reported.of_jobs, gathered, view, cx));

    let mut services = Services::new(view, cx);
    if let Some(gathered) = gathered
        && cx.stale_services().is_none()
    {
        services.add_outages(&gathered.outages, cx);
    }
    services.add_needed(reported.of_services);

    let of_cluster = services
        .problems()
        .chain(routes::problems(cx))
        .chain(differing_addresses::problems(view, cx))
        .chain(instances::of_unaware(cx))
        .chain(instances::of_spellings(cx));
    problems.extend(of_cluster.map(|problem| (cx.node.name().into(), problem)));

    // Each host has judged its own warnings already.
    let accepted = accepted(gathered, cx);
    for (host, problem) in problems.iter_mut().filter(|(_, problem)| problem.row().scope != Scope::Local) {
        problem.accept(&accepted, host);
    }
    (problems, services)
}

/// The warnings that this host accepts, and those that any other accepts for the whole cluster.
pub(crate) fn accepted(gathered: Option<&Gathered>, cx: &Cx<'_>) -> Vec<Acceptance> {
    let reports = gathered.into_iter().flat_map(|gathered| gathered.reports.values().flatten());
    let all: BTreeSet<&Acceptance> =
        reports.flat_map(|report| &report.accepted).chain(&cx.settings.dynamic.accepted_warnings).collect();
    all.into_iter().cloned().collect()
}

/// The problems that no host can report of itself.
fn observed(survey: &Gathered, reported: &Reported, view: View<'_>, cx: &Cx<'_>) -> Vec<Placed> {
    let mut failures: Vec<Placed> = Vec::new();
    let mut found: Vec<Placed> = Vec::new();
    for member in MemberHead::all(cx.node) {
        match of_member(member, view, cx) {
            Some(failure) if failure.code == Code::HostFailed => failures.push((member.name.into(), failure)),
            Some(flapping) => found.push((member.name.into(), flapping)),
            None => {}
        }
        let report = survey.reports.get(member.name).and_then(|report| report.as_ref().ok());
        found.extend(releases::too_old(member, report, cx).map(|problem| (member.name.into(), problem)));
    }
    failures.extend(survey.outages.problems(cx));

    let reach = Reach::new(survey, &failures, cx);
    if !reach.is_alone() {
        for (host, failure) in failures {
            let failure = reported.keyless_hosts.with_reason(&host, failure);
            found.push((host, failure));
        }
    }
    for (host, answer) in &survey.reports {
        if let Err(why) = answer
            && is_running(host, cx)
            && !reach.lacks_tcp_to(host)
        {
            found.push((host.clone(), unresponsive(why)));
        }
    }

    let own: Text = cx.node.name().into();
    found.extend(of_clocks(survey, &own));
    found.extend(duties::problems(&survey.summary, &reach, view, cx));
    found.extend(duties::unreported_stuck(&survey.summary, &reported.of_hosts));
    let blocked = voters::blocked_quorum(&reported.of_hosts, &survey.summary.duties.voters);
    found.extend(blocked.map(|problem| (own.clone(), problem)));
    found.extend(store::of_cluster(survey, &reach, cx));
    found.extend(duties::flapping(view, cx));
    found.extend(super::jobs::of_cluster(survey, cx).into_iter().map(|problem| (own.clone(), problem)));
    found.extend(reach.problems().map(|problem| (own.clone(), problem)));
    found
}

/// Whether a host's answer to the survey, or its silence, still counts. The host may have failed or left since.
fn is_running(host: &Text, cx: &Cx<'_>) -> bool {
    matches!(Presence::of(host, cx.node), Presence::Running | Presence::Unconfirmed)
}

/// Hosts whose clocks differ from those of most. Of two hosts this one is believed.
fn of_clocks(gathered: &Gathered, own: &Text) -> Vec<Placed> {
    let (began, ended) = gathered.window;
    let ahead = |time: i64| time.saturating_sub(time.clamp(began, ended.max(began)));
    let others = gathered
        .reports
        .iter()
        .filter_map(|(name, report)| Some((name, ahead(report.as_ref().ok()?.unix_seconds))));
    let clocks: Vec<(&Text, i64)> = others.chain([(own, 0)]).collect();
    let mut sorted: Vec<i64> = clocks.iter().map(|(_, ahead)| *ahead).collect();
    sorted.sort_unstable();
    let usual = 0.clamp(sorted[(sorted.len() - 1) / 2], sorted[sorted.len() / 2]);
    let odd = clocks.into_iter().filter(|(_, ahead)| ahead.abs_diff(usual) >= CLOCK_DIFFERENCE);
    let finding = |(name, ahead): (&Text, i64)| {
        let what = format!(
            "clock is {} {}",
            span(Duration::from_secs(ahead.abs_diff(usual))),
            if ahead > usual { "ahead" } else { "behind" }
        );
        (name.clone(), Problem::new(Code::ClockSkew, &what, remedy::clock()))
    };
    odd.map(finding).collect()
}
