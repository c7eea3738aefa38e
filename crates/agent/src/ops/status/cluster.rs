//! The one list of problems in the cluster: those that the hosts report, and those that only others can see.
//!
//! Invariant: one cause makes one problem.

use super::report::Gathered;
use super::services::Services;
use super::{connectivity, duties, local};
use crate::cx::Cx;
use crate::cx::fanout::NoAnswer;
use crate::limits::{CLOCK_DIFFERENCE, FLAPPING};
use crate::model::presence::Presence;
use crate::model::problem::row::Scope;
use crate::model::problem::{Acceptance, Age, Code, Placed, Problem};
use crate::model::remedy;
use crate::ops::View;
use crate::ops::why::absence;
use crate::text::time::span;
use villein_core::internal::MemberHead;
use villein_core::member::Status;
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_sorted::internal::SortedSet;

/// All problems, and the services. An agent that cannot know its members knows only its own host.
pub(super) fn assess<'a>(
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
    super::jobs::merge(&mut problems, cx);

    let of_cluster = services
        .problems()
        .chain(super::routes::problems(cx))
        .chain(super::differing_addresses::problems(view, cx))
        .chain(super::instances::of_unaware(cx))
        .chain(super::instances::of_spellings(cx));
    problems.extend(of_cluster.map(|problem| (cx.node.name().into(), problem)));

    // Each host has judged its own warnings already.
    let accepted = accepted(gathered, cx);
    for (host, problem) in problems.iter_mut().filter(|(_, problem)| problem.row().scope != Scope::Local) {
        problem.accept(&accepted, host);
    }
    (problems, services)
}

/// The warnings that this host accepts, and those that any other accepts for the whole cluster.
pub(super) fn accepted(gathered: Option<&Gathered>, cx: &Cx<'_>) -> Vec<Acceptance> {
    let reports = gathered.into_iter().flat_map(|gathered| gathered.reports.values().flatten());
    let all: SortedSet<&Acceptance> =
        reports.flat_map(|report| &report.accepted).chain(&cx.settings.dynamic.accepted_warnings).collect();
    all.into_iter().cloned().collect()
}

fn of_hosts(gathered: Option<&Gathered>, view: View<'_>, cx: &Cx<'_>) -> Vec<Placed> {
    let own: Text = cx.node.name().into();
    let mut found: Vec<Placed> =
        local::problems(view, cx).into_iter().map(|problem| (own.clone(), problem)).collect();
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
        found.extend(reported.into_iter().chain(seen).map(|problem| (member.name.into(), problem)));
    }
    found.extend(gathered.outages.problems(cx));
    found.extend(of_clocks(gathered, &own));

    let of_duties = duties::problems(&gathered.summary, view, cx);
    remove_repetitions(&mut found, &of_duties, &own);
    found.extend(of_duties);

    super::voters::complete(&mut found, &gathered.summary.duties.voters, cx);
    super::store::complete(&mut found, gathered, cx);
    found.extend(duties::flapping(view, cx));
    super::sites::merge(&mut found, cx);
    super::keyless::merge(&mut found);

    // Last, because they withdraw conclusions of the steps above.
    connectivity::doubt_own_tcp(&mut found, gathered, cx);
    connectivity::withhold_blame(&mut found, cx);
    found
}

/// The problem of a duty includes the reasons of its hosts, and the problem of a voter says whether it answers.
fn remove_repetitions(found: &mut Vec<Placed>, of_duties: &[Placed], own: &Text) {
    let index: SortedSet<(Code, &Text, &str)> =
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

/// The problem that this agent sees with a member: it has failed, or is flapping.
pub(super) fn of_member(member: MemberHead<'_>, view: View<'_>, cx: &Cx<'_>) -> Option<Problem> {
    let name = member.name;
    if member.status == Status::Failed {
        let why = cx.node.absence(name).map_or_else(
            || view.journal.evidence(name),
            |absence| format!("it {}", absence::describe(absence).1),
        );
        return Some(failed(
            name,
            &why,
            cx.node.gone_for(name).map_or(Age::Unknown, |time| Age::Ago(time.as_secs())),
        ));
    }
    flapping(member, view, cx)
}

/// The problem of a failed host.
pub(super) fn failed(host: &[u8], why: &str, age: Age) -> Problem {
    let remedy = remedy::failed_host(remedy::argument(host));
    Problem::new(Code::HostFailed, "failed", remedy).because(why).aged(age)
}

/// The number of members that are flapping.
pub(crate) fn flapping_members(view: View<'_>, cx: &Cx<'_>) -> usize {
    let (times, _) = FLAPPING;
    let candidates = view.journal.failed_at_least(times).filter_map(|name| MemberHead::named(cx.node, name));
    candidates.filter_map(|member| flapping(member, view, cx)).count()
}

/// The problem of a member that is alive, but fails again and again.
fn flapping(member: MemberHead<'_>, view: View<'_>, cx: &Cx<'_>) -> Option<Problem> {
    let (name, (times, within)) = (member.name, FLAPPING);
    let recent: Vec<Duration> =
        view.journal.failure_times(name, cx.clock.now).filter(|ago| *ago < within).collect();
    let last = recent.last().filter(|_| recent.len() >= times && member.status == Status::Alive)?;
    let what = format!(
        "flapping: failed and recovered {} times within {}, most recently",
        recent.len(),
        span(within)
    );
    Some(Problem::new(Code::HostFlapping, &what, remedy::flapping_host()).aged(Age::Ago(last.as_secs())))
}

/// A member counts as alive, and has given no report.
pub(super) fn unresponsive(why: &NoAnswer) -> Problem {
    let why = match why {
        NoAnswer::TimedOut => String::new(),
        NoAnswer::Lost(error) => error.to_string(),
        NoAnswer::Unknown => why.to_string(),
        NoAnswer::NotAsked => {
            let problem = Problem::new(Code::HostNotAsked, "not asked", remedy::not_asked());
            return problem.because("the agent that collects the status has too many open connections");
        }
    };
    Problem::new(Code::HostUnresponsive, "listed as alive, but not responding", remedy::unresponsive_host())
        .because(&why)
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
