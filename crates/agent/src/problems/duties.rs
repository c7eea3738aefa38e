//! Problems of duties and their voters, and the moves of duties.

use super::reach::Reach;
use crate::cx::Cx;
use crate::features::duties::{Summary, is_drained};
use crate::limits::{FIRST_CONTACT, WHY_DAY};
use crate::records::history::ChangeKind;
use crate::view::View;
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::floating::mac_text;
use villein_model::limits::DUTY_FLAPPING;
use villein_model::presence::Presence;
use villein_model::problem::{Age, Code, Placed, Problem, Severity, listed};
use villein_model::remedy;
use villein_model::status_items::item;
use villein_model::text::time::span;
use villein_rpc::response::{Duty, StatusItem, Stuck, VoterState};

/// Time without a leader, beside two lease times, after which a duty is no longer taken to be failing over.
const DUTY_VACANT: Duration = Duration::from_secs(20);

pub(super) fn problems(summary: &Summary, reach: &Reach, view: View<'_>, cx: &Cx<'_>) -> Vec<Placed> {
    let Summary { duties, starting_voters, without_standby, foreign_holders, .. } = summary;
    let mut found = of_elections(summary);

    let is_starting =
        |voter: &VoterState| starting_voters.contains(&voter.node) || is_restarting(&voter.node, view, cx);
    let votes = duties.voters.iter().filter(|voter| voter.votes).count();
    let starting = duties.voters.iter().filter(|voter| !voter.votes && is_starting(voter)).count();
    // Work goes on while voters are restarted, though they cannot say so.
    let is_passing = (votes..votes + starting).contains(&(duties.voters.len() / 2));
    let own = || cx.node.name().into();
    if reach.sees_quorum() && !duties.voters.is_empty() && votes + starting <= duties.voters.len() / 2 {
        let what = format!("lost: {votes} of {} voters available", duties.voters.len());
        let remedy = super::voters::quorum_remedy(&duties.voters, cx);
        found.push((own(), Problem::new(Code::QuorumLost, &what, remedy)));
    }

    for (name, (hosts, why)) in without_standby {
        let is_elected = summary.without_quorum.contains(name);
        for host in hosts {
            // A drain is planned, and may have begun since the survey.
            let is_alive = Presence::of(host, cx.node).is_alive();
            if is_alive && is_drained(host, cx) {
                continue;
            }

            let remedy = match (is_alive, is_elected) {
                (false, _) => remedy::lost_standby(remedy::argument(host)),
                (true, true) => remedy::no_elected_standby(),
                (true, false) => remedy::no_standby(),
            };
            let problem = Problem::new(Code::DutyNoStandby, "no standby", remedy);
            found.push((host.clone(), problem.of(name.to_string()).elected(is_elected).because(why)));
        }
    }

    for (name, host) in foreign_holders {
        let what = "is blocked by a lock on this host, which does not offer the duty";
        let problem = Problem::new(Code::DutyLocked, what, remedy::locked_duty());
        found.push((host.clone(), problem.of(name.to_string())));
    }

    for Duty { name, holders, why, .. } in &duties.leases {
        let needs_quorum = !summary.without_quorum.contains(name);
        if holders.is_empty() && reach.sees_quorum() && !(needs_quorum && duties.voters.is_empty()) {
            let problem = vacancy(name, summary, is_passing && needs_quorum, view, cx);
            found.extend(
                problem.map(|problem| (own(), problem.of(name.to_string()).because(&why.to_string()))),
            );
        }
    }

    // A voter that has failed, or is expected back, has its line already.
    let has_own_line = |voter: &VoterState| {
        matches!(Presence::of(&voter.node, cx.node), Presence::Restarting | Presence::Away | Presence::Failed)
    };
    for voter in duties.voters.iter().filter(|voter| !voter.votes) {
        if is_starting(voter) || has_own_line(voter) || !reach.sees_voter(&voter.node, cx) {
            continue;
        }
        let remedy = match cx.voters.managed() {
            Some(_) => remedy::missing_voter(),
            None => remedy::missing_static_voter(),
        };
        let finding = Problem::new(Code::VoterUnavailable, "voter unavailable", remedy);
        found.push((voter.node.clone(), finding.because(&voter.why.to_string())));
    }
    found
}

/// The stuck duties that only the voters know of, because their hosts have not answered the survey.
pub(super) fn unreported_stuck(summary: &Summary, reported: &[Placed]) -> Vec<Placed> {
    let mut found = Vec::new();
    for duty in &summary.duties.leases {
        for Stuck { node, why } in &duty.stuck {
            let name = duty.name.to_string();
            let is_same = |(host, problem): &Placed| {
                problem.code == Code::DutyStuck && host == node && problem.name == name
            };
            if !reported.iter().any(is_same) {
                found.push((node.clone(), stuck(&name, &why.to_string())));
            }
        }
    }
    found
}

/// Whether a host restarts its agent, or has just done so. It may have come back since the voters were asked.
fn is_restarting(host: &Text, view: View<'_>, cx: &Cx<'_>) -> bool {
    let now = cx.clock.now;
    let mut latest = view.history.recent(now).take_while(|change| change.at.age(now) < FIRST_CONTACT);
    Presence::of(host, cx.node) == Presence::Restarting
        || latest.any(|change| matches!(change.what, ChangeKind::Restarted) && change.name == *host)
}

/// The problem of a lease without a holder. A failover is none, unless it has taken longer than any should. `is_passing` says
/// whether the quorum only lacks voters that are starting.
fn vacancy(name: &Text, summary: &Summary, is_passing: bool, view: View<'_>, cx: &Cx<'_>) -> Option<Problem> {
    let slots = view.features.duties.report().terms().slots().filter_map(<[_]>::last);
    let vacancies = slots.filter(|term| term.id.duty == *name).map(|term| match &term.end {
        Some(end) => {
            u64::try_from(cx.clock.unix_seconds.saturating_sub(end.at)).ok().map(Duration::from_secs)
        }
        None => cx.node.gone_for(&term.node),
    });
    let shortest = vacancies.min();
    let is_overdue = shortest.flatten() > Some(DUTY_VACANT + cx.voters.lease_time * 2);

    // A leader goes on while agents are restarted, but hardly while voters boot. Otherwise only a term's end shows a failover.
    let is_unconfirmed = if is_passing {
        shortest.is_none() || !summary.starting_voters.is_empty()
    } else {
        shortest.flatten().is_none()
    };
    let (severity, what) = if is_overdue || !(is_passing || summary.failing_over.contains(name)) {
        (Severity::Critical, "no leader")
    } else if is_unconfirmed && summary.offered.contains(name) {
        (Severity::Warning, "no confirmed leader yet")
    } else {
        return None;
    };

    let is_elected = summary.without_quorum.contains(name);
    let remedy = if is_elected { remedy::no_elected_leader() } else { remedy::no_leader() };
    Some(Problem::new(Code::DutyNoLeader, what, remedy).with_severity(severity).elected(is_elected))
}

/// The problems that only a duty without a quorum can have.
fn of_elections(summary: &Summary) -> Vec<Placed> {
    let mut found = Vec::new();
    for (name, [with, without]) in &summary.mixed {
        let what = format!("needs a quorum here, but has \"quorum\": false on {}", listed(without));
        let problem = Problem::new(Code::DutyMixedQuorum, &what, remedy::mixed_quorum()).of(name.to_string());
        found.extend(with.iter().map(|host| (host.clone(), problem.clone())));
    }

    for Duty { name, holders, .. } in &summary.duties.leases {
        let Some(time) = summary.overlaps.get(name) else { continue };
        let problem =
            Problem::new(Code::DutySeveralLeaders, "running on several hosts", remedy::several_leaders())
                .of(name.to_string())
                .aged(Age::For(time.as_secs()))
                .because("they do not hear each other");
        found.extend(holders.iter().map(|holder| (holder.node.clone(), problem.clone())));
    }
    found
}

/// On the only voter: the duties whose standbys would be useless without it.
pub(super) fn of_single_voter(view: View<'_>, cx: &Cx<'_>) -> Vec<Problem> {
    // A cluster that has three replicas is about to have three voters.
    let is_growing = cx.voters.managed().is_some_and(|(list, _)| list.seats.len() > 2);
    if cx.voters.all().count() != 1 || is_growing || cx.settings.dynamic.accepts_single_voter {
        return Vec::new();
    }
    let Some((_, offers)) = view.features.duties.report().as_voter(cx) else { return Vec::new() };
    let mut names: Vec<Text> = offers.into_iter().map(|(_, offer)| offer.name).collect();
    names.sort();
    let problem = |offers: &[Text]| {
        let what = "cannot fail over if this host fails, because it is the only voter";
        Problem::new(Code::DutySingleVoter, what, remedy::single_voter()).of(offers[0].to_string())
    };
    names.chunk_by(Text::eq).filter(|offers| offers.len() > 1).map(problem).collect()
}

/// The duties that keep failing over.
pub(super) fn flapping(view: View<'_>, cx: &Cx<'_>) -> Vec<Placed> {
    let mut found = Vec::new();
    for (name, moves) in view.features.duties.report().terms().flapping(cx.clock.unix_seconds) {
        let what = format!("failed over {} times within {}", moves.len(), span(DUTY_FLAPPING.1));
        let remedy = remedy::flapping_duty(remedy::argument(name));
        let problem = Problem::new(Code::DutyFlapping, &what, remedy).of(name.to_string());
        found.push((cx.node.name().into(), problem));
    }
    found
}

/// The problems of the duties that this host leads.
pub(super) fn of_leader<'a>(view: View<'a>, cx: &Cx<'_>) -> impl Iterator<Item = Problem> + use<'a> {
    let report = view.features.duties.report();
    let conflicts = report.conflicts().map(|(name, address, mac)| {
        let mac = mac_text(mac);
        let what = format!("another host ({mac}) also answers for {address}");
        let remedy = remedy::address_conflict();
        Problem::new(Code::DutyAddressConflict, &what, remedy).of(name.to_string())
    });

    let hung = report.hung(cx.clock.now).map(|name| {
        Problem::new(Code::DutyUnsupervised, "unsupervised on this host", remedy::hung_guard())
            .of(name.to_string())
            .because("its guard does not respond")
    });

    conflicts.chain(hung).chain(report.degraded().map(|(name, why)| {
        let remedy = remedy::unhealthy_leader();
        Problem::new(Code::DutyLeaderUnhealthy, "runs on an unhealthy leader", remedy)
            .of(name.to_string())
            .because(why)
    }))
}

/// The moves of the last day; those of one slot come newest first.
pub(crate) fn moves(view: View<'_>, cx: &Cx<'_>) -> Vec<StatusItem> {
    let (now, all) = (cx.clock.unix_seconds, view.features.duties.report().terms().moves());
    let mut items: Vec<StatusItem> = all
        .filter(|one| one.to.began.abs_diff(now) < WHY_DAY.as_secs())
        .map(|one| StatusItem { at: one.to.began.min(now), ..item(one.to.id.duty.clone(), one.describe()) })
        .collect();
    items.reverse();
    items
}

/// A host cannot end the work under a lease.
pub(super) fn stuck(name: &str, why: &str) -> Problem {
    let remedy = remedy::stuck_duty(remedy::argument(name.as_bytes()));
    Problem::new(Code::DutyStuck, "stuck on this host", remedy).of(name).because(why)
}
