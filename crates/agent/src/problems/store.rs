//! Whether the store works, by what its leader has seen of its entries. Live agents prove nothing.

use super::reach::Reach;
use super::reports::gathered::Gathered;
use crate::cx::Cx;
use crate::features::store::Obstacle;
use crate::view::View;
use villein_core::store::{Leadership, Link, Observation, Phase};
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::kv::describe;
use villein_model::presence::Presence;
use villein_model::problem::{Age, Code, Placed, Problem, listed};
use villein_model::remedy;
use villein_model::status_items::item;
use villein_model::text::time::span;
use villein_rpc::response::StatusItem;
use villein_rpc::voters::{VoterInfo, Voters};

/// Time after which a change of voters that still waits for hosts is a problem.
const VOTER_CHANGE: Duration = Duration::from_mins(2);

/// What this host knows without asking.
pub(super) fn of_host(view: View<'_>, cx: &Cx<'_>) -> impl Iterator<Item = Problem> {
    [of_reach(view, cx), of_change(view, cx), unconfirmed(view, cx)].into_iter().flatten()
}

fn of_reach(view: View<'_>, cx: &Cx<'_>) -> Option<Problem> {
    let (report, now) = (view.features.store.report(), cx.clock.now);
    let (obstacle, since) = report.obstacle(now)?;
    let unable = Problem::new(Code::StoreUnreachable, "unable to use the store", remedy::unreachable_store());
    let problem = match obstacle {
        Obstacle::RequestsFail(error) => unable.because(&describe(error)),
        Obstacle::Unheard => unable.because("no voter has been heard"),
        // Each of these is a problem of its own.
        Obstacle::NoList
            if cx.stale.is_some()
                || cx.settings.dynamic.store_id.is_some()
                || report
                    .link
                    .is_some_and(|link| link.unowned_log().is_some() || link.foreign(now).is_some()) =>
        {
            return None;
        }
        Obstacle::NoList => {
            let what = "has joined a cluster with a store, but has not heard from its voters";
            Problem::new(Code::VotersUnheard, what, remedy::unknown_voters())
        }
    };
    Some(problem.aged(Age::For(now.since(since).as_secs())))
}

/// The first seconds of a host that expects a store. If the store is lost, a problem follows.
fn unconfirmed(view: View<'_>, cx: &Cx<'_>) -> Option<Problem> {
    let report = view.features.store.report();
    let link = report.link?;
    let is_expected = !link.allows_static_list() || link.unowned_log().is_some();
    (is_expected && link.list().is_none() && report.obstacle(cx.clock.now).is_none()).then(|| {
        Problem::new(Code::StoreUnconfirmed, "has not heard from the store yet", remedy::rejoining())
    })
}

/// Only the leader reports it, so that it appears once.
fn of_change(view: View<'_>, cx: &Cx<'_>) -> Option<Problem> {
    let report = view.features.store.report();
    let Leadership::Held(observation) = report.leadership(cx.clock.now) else { return None };
    let time =
        observation.changing.filter(|time| *time >= VOTER_CHANGE && report.link.is_some_and(Link::leads))?;
    let problem = Problem::new(Code::VoterChangeUnfinished, "has not finished", remedy::unfinished_change());
    Some(problem.aged(Age::For(time.as_secs())))
}

/// What the answer of the leader shows, or the lack of one.
pub(super) fn of_cluster(gathered: &Gathered, reach: &Reach, cx: &Cx<'_>) -> Vec<Placed> {
    let is_recovering =
        cx.voters.managed().is_some_and(|(list, _)| matches!(list.phase, Phase::Recovering(_)));
    let Some(voters) = gathered.voters.as_ref().filter(|_| !is_recovering) else { return Vec::new() };
    if voters.leader.is_empty() || voters.stalled > 0 {
        return vec![(cx.node.name().into(), stopped(voters, cx))];
    }

    let mut found = Vec::new();
    for voter in &voters.voters {
        // A host that has failed, or is expected back, has its line already. One that has just returned is starting its replica.
        let is_up = matches!(Presence::of(&voter.node, cx.node), Presence::Running | Presence::Unconfirmed)
            && !gathered.summary.starting_voters.contains(&voter.node);
        if voter.silence >= Observation::PATIENCE.as_secs() && is_up && reach.sees_voter(&voter.node, cx) {
            let what = format!("its replica has not answered the store's leader, {},", voters.leader);
            let problem = Problem::new(Code::ReplicaUnresponsive, &what, remedy::silent_replica());
            found.push((voter.node.clone(), problem.aged(Age::For(voter.silence))));
        }
    }
    found
}

fn stopped(voters: &Voters, cx: &Cx<'_>) -> Problem {
    let down: Vec<&VoterInfo> = voters.voters.iter().filter(|voter| !voter.why.is_empty()).collect();
    let suspects = if down.is_empty() { voters.voters.iter().collect() } else { down.clone() };
    let names: Vec<Text> = suspects.iter().map(|voter| voter.node.clone()).collect();
    let (what, age) = match voters.stalled {
        0 => (format!("has no leader that answers {}", Text::from(cx.node.name())), Age::Unknown),
        seconds => ("has committed no write".to_owned(), Age::For(seconds)),
    };
    let why: Vec<String> = down.iter().map(|voter| format!("{}: {}", voter.node, voter.why)).collect();
    let problem = Problem::new(Code::StoreStopped, &what, remedy::stopped_store(listed(&names)));
    problem.aged(age).because(&why.join("; "))
}

/// The managed voters, and how many failures they tolerate.
pub(crate) fn summary(gathered: Option<&Gathered>, view: View<'_>, cx: &Cx<'_>) -> Option<StatusItem> {
    let (list, _) = cx.voters.managed()?;
    let spare = match gathered.and_then(|gathered| gathered.voters.as_ref()) {
        // The member list may have changed since.
        Some(voters) => usize::try_from(voters.tolerates).ok().min(cx.voters.spare(cx.node)),
        None => cx.voters.tolerance(&view.features.store.report().leadership(cx.clock.now), cx.node),
    };
    let names: Vec<String> = cx.voters.names().iter().map(Text::to_string).collect();
    let leader = spare.and(cx.voters.leader()).map_or_default(|name| format!("{name} leads, "));
    let tolerance = match spare {
        // Leases need only the agents of the voters.
        None if cx.voters.spare(cx.node).is_some() => "no quorum for keys".to_owned(),
        None => "no quorum".to_owned(),
        Some(0) => "tolerates no failure".to_owned(),
        Some(1) => "tolerates 1 failure".to_owned(),
        Some(count) => format!("tolerates {count} failures"),
    };
    let change = if list.phase == Phase::Joint { ", changing" } else { "" };
    (!names.is_empty()).then(|| item(names.join(", "), format!("({leader}{tolerance}{change})")))
}

/// When the store has last committed an entry, and which replicas keep up.
pub(crate) fn last_commit(gathered: &Gathered) -> Option<StatusItem> {
    let voters = gathered.voters.as_ref().filter(|voters| voters.is_observed && voters.stalled == 0)?;
    let working = voters.voters.iter().filter(|voter| voter.why.is_empty());
    let names: Vec<Text> = working.map(|voter| voter.node.clone()).collect();
    let ago = span(Duration::from_secs(voters.last_commit));
    Some(item("last commit", format!("{ago} ago, stored on {}", listed(&names))))
}
