//! The one list of problems in the cluster: those that the hosts report, and those that only others can see.
//!
//! Invariant: one cause makes one problem.

pub(crate) mod absence;
mod differing_addresses;
pub(crate) mod jobs;
pub(crate) mod members;
pub(crate) mod outages;
pub(crate) mod releases;
mod routes;
pub(crate) mod services;

use std::collections::BTreeSet;

use self::members::{of_member, unresponsive};
use self::services::Services;
use crate::cx::Cx;
use crate::problems::reports::gathered::Gathered;
use crate::problems::{connectivity, duties, host, instances, keyless, sites, store, voters};
use crate::view::View;
use villein_core::member::MemberHead;
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::limits::CLOCK_DIFFERENCE;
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
    let mut problems = of_hosts(gathered, view, cx);

    let mut services = Services::new(view, cx);
    if let Some(gathered) = gathered
        && cx.stale_services().is_none()
    {
        services.add_outages(&gathered.outages, cx);
    }
    services.take_reported(&mut problems);
    problems.retain(|placed| !services.is_of_drained(placed, cx));
    jobs::merge(&mut problems, gathered, view, cx);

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

fn of_hosts(gathered: Option<&Gathered>, view: View<'_>, cx: &Cx<'_>) -> Vec<Placed> {
    let own: Text = cx.node.name().into();
    let mut found: Vec<Placed> =
        host::problems(view, cx).into_iter().map(|problem| (own.clone(), problem)).collect();
    let (Some(gathered), None) = (gathered, cx.stale) else { return found };

    let report_age = cx.clock.now.since(gathered.at);
    for member in MemberHead::all(cx.node) {
        let reported = match gathered.reports.get(member.name) {
            _ if !matches!(
                Presence::of_member(member, cx.node),
                Presence::Running | Presence::Unconfirmed
            ) =>
            {
                Vec::new()
            }
            Some(Ok(report)) => {
                report.problems.iter().map(|problem| problem.clone().later(report_age)).collect()
            }
            Some(Err(why)) => vec![unresponsive(why)],
            None => Vec::new(),
        };
        let is_hidden =
            |seen: &Problem| reported.iter().any(|problem| seen.row().hidden_by.contains(&problem.code));
        let seen = of_member(member, view, cx).filter(|seen| !is_hidden(seen));
        let report = gathered.reports.get(member.name).and_then(|report| report.as_ref().ok());
        let all = reported.into_iter().chain(seen).chain(releases::too_old(member, report, cx));
        found.extend(all.map(|problem| (member.name.into(), problem)));
    }
    found.extend(gathered.outages.problems(cx));
    found.extend(of_clocks(gathered, &own));

    let of_duties = duties::problems(&gathered.summary, view, cx);
    remove_repetitions(&mut found, &of_duties, &own);
    found.extend(of_duties);

    voters::complete(&mut found, &gathered.summary.duties.voters, cx);
    store::complete(&mut found, gathered, cx);
    found.extend(duties::flapping(view, cx));
    sites::merge(&mut found, cx);
    keyless::merge(&mut found);

    // Last, because they withdraw conclusions of the steps above.
    connectivity::doubt_own_tcp(&mut found, gathered, cx);
    connectivity::withhold_blame(&mut found, cx);
    found
}

/// The problem of a duty includes the reasons of its hosts, and the problem of a voter says whether it answers.
fn remove_repetitions(found: &mut Vec<Placed>, of_duties: &[Placed], own: &Text) {
    let index: BTreeSet<(Code, &Text, &str)> =
        of_duties.iter().map(|(host, problem)| (problem.code, host, &*problem.name)).collect();

    found.retain(|(host, problem)| {
        let has = |code, host: &Text| index.contains(&(code, host, &*problem.name));
        let is_repeated = match problem.code {
            Code::DutyCannotRun | Code::DutyLeaderUnhealthy => {
                has(Code::DutyNoLeader, own) || has(Code::DutyNoStandby, host) || has(Code::DutyStuck, host)
            }
            Code::DutyStuck | Code::DutyUnsupervised => has(Code::DutyStuck, host),
            Code::HostUnresponsive | Code::HostNotAsked => has(Code::VoterUnavailable, host),
            _ => false,
        };
        !is_repeated
    });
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
