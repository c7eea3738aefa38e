//! Problems of the voter list and of the store that decides it.

use crate::cx::Cx;
use crate::view::View;
use villein_core::gotext::duration;
use villein_core::store::{Divergence, Link, Phase, are_related};
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::contact::StaleReason;
use villein_model::kv::{refuses_tokens, shares};
use villein_model::problem::{Age, Code, Dependency, Placed, Problem, Severity, listed};
use villein_model::remedy::{self, Remedy};
use villein_model::text::time::span;
use villein_model::voters::describe_unowned;
use villein_rpc::response::VoterState;

/// Share of a limit from which on the store is nearly full.
const STORE_NEARLY_FULL: f64 = 0.8;

/// Time without a leader of the store that is a problem. An election takes 1.5 s at most, but may have to be repeated.
const STORE_LEADERLESS: Duration = Duration::from_secs(5);

/// Time in which a host with a log without an owner has usually found its store's leader.
const STORE_UNOWNED: Duration = Duration::from_secs(5);

/// What this host can see by itself.
pub(super) fn of_host(view: View<'_>, cx: &Cx<'_>) -> Vec<Problem> {
    let (report, has_duties) =
        (view.features.store.report(), cx.settings.dynamic.duties_with_quorum().next().is_some());
    let mut all = report.link.map_or_default(|link| of_link(link, cx));
    if let Some(why) = report.unreadable {
        let path = cx.settings.state_file("voter").unwrap_or_default();
        let remedy = remedy::unreadable_voter_list(remedy::argument(path.as_os_str().as_encoded_bytes()));
        all.push(Problem::new(Code::VoterListUnreadable, "cannot read the voter list", remedy).because(why));
    }
    for path in report.kept_logs {
        let what = "is a log of the store that was set aside";
        all.push(
            Problem::new(Code::StoreLogKept, what, remedy::kept_log(remedy::argument(path.as_bytes())))
                .of(path),
        );
    }
    if let Some(rival) = view.features.duties.report().rival() {
        let what = format!("conflicts with the list of {rival}, so this voter grants no new lease");
        all.push(Problem::new(Code::VoterListConflict, &what, remedy::different_voters()));
    }
    all.extend(of_blank_voter(view, cx));
    let has_unowned_log = report.link.is_some_and(|link| link.unowned_log().is_some());
    if let Some(why) = report.awaited.filter(|_| cx.voters.store().is_none()) {
        let severity = if has_duties { Severity::Critical } else { Severity::Warning };
        all.push(
            Problem::new(Code::StoreAwaited, "no store yet", remedy::awaited_store())
                .with_severity(severity)
                .because(why)
                .depending_on(bootstrap(view, cx)),
        );
    } else if has_duties
        && cx.voters.are_absent()
        && cx.stale.is_none()
        && !has_unowned_log
        && report.is_absent()
    {
        all.push(Problem::new(
            Code::DutyNoVoters,
            "duties cannot run without voters, which 'villein init' sets up",
            remedy::no_voters(),
        ));
    }
    all.extend(report.link.and_then(|link| of_store_id(link, cx)));
    if cx.voters.managed().is_some() && !cx.settings.lease_voters.is_empty() {
        let what = "lease_voters is obsolete after 'villein init', and a wiped host would fall back to it";
        all.push(Problem::new(Code::VoterListObsolete, what, remedy::obsolete_voters()));
    }
    if has_duties && cx.voters.lease_time != cx.settings.lease_time {
        let remedy = remedy::lease_time(duration(cx.voters.lease_time));
        all.push(Problem::new(
            Code::LeaseTimeMismatch,
            "lease_time differs from the one that 'villein init' has fixed",
            remedy,
        ));
    }
    all
}

/// Unlike the usual abstention, this one can last minutes, in which the quorum has one voter less for a failover.
fn of_blank_voter(view: View<'_>, cx: &Cx<'_>) -> Option<Problem> {
    let wait = view.features.duties.report().blank_wait(cx);
    (!wait.is_zero()).then(|| {
        let what = format!("grants no new lease for another {}", span(wait + Duration::from_secs(1)));
        Problem::new(Code::VoterAbstaining, &what, remedy::blank_voter())
            .because("it has started without its files, and waits for ends_in")
    })
}

/// The bootstrap that this host waits for, unless it is overdue.
pub(super) fn bootstrap(view: View<'_>, cx: &Cx<'_>) -> Option<Dependency> {
    let report = view.features.store.report();
    let is_awaited = report.awaited.is_some() && cx.voters.store().is_none();
    (is_awaited && report.due_at.is_some_and(|due| cx.clock.now < due)).then_some(Dependency::Bootstrap)
}

fn of_store_id(link: &Link, cx: &Cx<'_>) -> Option<Problem> {
    let named = cx.settings.dynamic.store_id?;
    let (what, remedy) = match cx.voters.store() {
        Some(store) if are_related(store, named) => return None,
        Some(store) => (format!("but this host uses {store:016x}"), remedy::other_store_id()),
        None if link.foreign(cx.clock.now).is_some() => {
            ("but other members use another one".to_owned(), remedy::other_store_id())
        }
        None => ("which this host has not found".to_owned(), remedy::missing_named_store()),
    };
    Some(Problem::new(Code::StoreIdMismatch, &format!("store_id names store {named:016x}, {what}"), remedy))
}

fn of_link(link: &Link, cx: &Cx<'_>) -> Vec<Problem> {
    let mut all = of_leader(link);
    if let Some(why) = link.replica_failure() {
        let remedy = remedy::failed_replica();
        all.push(Problem::new(Code::ReplicaFailed, "the store's replica has failed", remedy).because(why));
    }
    if let Some(Divergence { hosts, since }) = link.divergence() {
        let hosts: Vec<Text> = hosts.iter().cloned().collect();
        let why = format!("{} had different contents after the same entry", listed(&hosts));
        let age = Age::Ago(u64::try_from(cx.clock.unix_seconds.saturating_sub(*since)).unwrap_or(0));
        let diverged = Problem::new(Code::StoreDiverged, "were found to differ", remedy::diverged_store());
        all.push(diverged.because(&why).aged(age));
    }
    let is_alone = cx.stale.is_none() && !cx.node.others_live();
    if let Some((log, _)) =
        link.unowned_log().filter(|(_, since)| is_alone || cx.clock.now.since(*since) >= STORE_UNOWNED)
    {
        let what = "has a log of the store from another name or identity, and reaches no quorum of its voters; \
                    if most are gone for good, run 'villein voters recover'";
        let why = format!("it was {}", describe_unowned(log, cx.clock.unix_seconds));
        all.push(Problem::new(Code::StoreLogUnowned, what, remedy::unowned_log()).because(&why));
    }
    if link.foreign(cx.clock.now).is_some()
        && let Some(store) = cx.voters.store().or(cx.settings.token_store)
    {
        let what =
            format!("uses store {store:016x}, but other members use another one, so a duty can run twice");
        let remedy = remedy::two_stores();
        all.push(Problem::new(Code::StoreDuplicate, &what, remedy));
    }
    let leaderless = link
        .leaderless_since()
        .map(|since| cx.clock.now.since(since))
        .filter(|time| *time >= STORE_LEADERLESS);
    // An agent in a minority asks no voter, so it has to tell by itself.
    let is_cut_off = cx.stale.is_some_and(StaleReason::is_fault)
        && cx.voters.managed().is_some()
        && cx.voters.spare(cx.node).is_none();
    if link.list().is_some_and(|list| matches!(list.phase, Phase::Recovering(_))) {
        let remedy = remedy::recovering();
        all.push(Problem::new(
            Code::QuorumRecovering,
            "no duty runs until the recovery of the quorum is complete",
            remedy,
        ));
    } else if leaderless.is_some() || is_cut_off {
        let remedy = remedy::no_store_leader();
        let age = leaderless.map_or(Age::Unknown, |time| Age::For(time.as_secs()));
        all.push(Problem::new(Code::StoreNoLeader, "has had no leader", remedy).aged(age));
    }
    all
}

/// Only the leader reports these, so that each appears once.
fn of_leader(link: &Link) -> Vec<Problem> {
    let Some((status, list)) = link.replica().filter(|status| status.leads()).zip(link.list()) else {
        return Vec::new();
    };

    let mut all = Vec::new();
    let limits = shares(status.usage).into_iter().zip(refuses_tokens(status.usage));
    for ((name, share), is_full) in limits.filter(|((_, share), _)| *share >= STORE_NEARLY_FULL) {
        let remedy = if name == "sessions" { remedy::many_sessions() } else { remedy::full_store() };
        let (severity, state) = if is_full {
            (Severity::Critical, "full for tokens")
        } else {
            (Severity::Warning, "nearly full")
        };
        let what = format!("is {state}: it has {:.0} % of the {name} that it can hold", share * 100.0);
        all.push(Problem::new(Code::StoreFull, &what, remedy).with_severity(severity));
    }

    if let Some(seat) = status.lagging.and_then(|id| list.seat(id)) {
        let what = format!("lags by more than 5 s on {}", seat.name);
        all.push(Problem::new(Code::ReplicaLagging, &what, remedy::lagging_replica()));
    }
    all
}

/// What to do about a quorum that is lost.
pub(super) fn quorum_remedy(voters: &[VoterState], cx: &Cx<'_>) -> Remedy {
    let missing: Vec<Text> =
        voters.iter().filter(|voter| !voter.votes).map(|voter| voter.node.clone()).collect();
    let missing = listed(&missing);
    if cx.voters.managed().is_some() {
        remedy::lost_quorum(missing)
    } else {
        remedy::lost_static_quorum(missing)
    }
}

/// The problem of a quorum that answers, but in which too many voters have reported a conflict with another voter list.
pub(super) fn blocked_quorum(reported: &[Placed], voters: &[VoterState]) -> Option<Problem> {
    let conflicts = reported.iter().filter(|(_, problem)| problem.code == Code::VoterListConflict);
    let blocked: Vec<&Text> = conflicts.map(|(host, _)| host).collect();
    let voting: Vec<&Text> = voters.iter().filter(|voter| voter.votes).map(|voter| &voter.node).collect();
    let granting = voting.iter().filter(|voter| !blocked.contains(voter)).count();

    let quorum = voters.len() / 2 + 1;
    if voting.len() < quorum || granting >= quorum {
        return None;
    }

    // The voters of the other list report the conflict too.
    let others: Vec<Text> = blocked.into_iter().filter(|host| !voting.contains(host)).cloned().collect();
    let others = if others.is_empty() { "the other voters".to_owned() } else { listed(&others) };
    let what = format!("blocked by another voter list on {others}: no duty can start or fail over");
    Some(Problem::new(Code::QuorumBlocked, &what, remedy::blocking_voters(others)))
}
