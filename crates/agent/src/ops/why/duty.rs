//! `villein why DUTY`: the leaders that a duty has had, and why it has moved. It also selects the problems of one duty.

use std::collections::BTreeSet;

use super::service::OF_WHOLE_HOST;
use crate::cx::Cx;
use crate::limits::WHY_DAY;
use villein_core::text::Text;
use villein_model::leaders::{Move, Table, Term};
use villein_model::problem::Code;
use villein_model::problem::row::Subject;
use villein_model::remedy;
use villein_rpc::response::{Account, Duties, Finding, Status, StatusFault, Trace};

/// The problems that end every lease, although its holder may still be listed.
const OF_QUORUM: [Code; 3] = [Code::QuorumLost, Code::QuorumBlocked, Code::StoreStopped];

/// Whether a problem names this duty.
pub fn names_duty(problem: &StatusFault, name: &Text) -> bool {
    let subject = Code::parse(&problem.code.to_string()).map(|code| code.row().subject);
    problem.name == *name && matches!(subject, Some(Subject::Duty | Subject::DutyOfHost))
}

/// The problems of the duty `name`, of its leader and standbys, of its sites, and of the quorum that it needs, each with its cause.
pub fn duty_problems(name: &Text, duties: &Duties, cluster: &Status) -> Vec<StatusFault> {
    let all = &cluster.faults;
    let listed = duties.leases.iter().filter(|duty| duty.name == *name);
    let hosts: BTreeSet<&Text> =
        listed.flat_map(|duty| duty.holders.iter().map(|holder| &holder.node).chain(&duty.waiting)).collect();
    let has_addresses = duties.addresses.iter().any(|set| set.duty == *name && !set.ips.is_empty());

    let is_relevant = |problem: &StatusFault| {
        let is_on_own_host = problem.hosts.iter().any(|host| hosts.contains(&host));
        match Code::parse(&problem.code.to_string()) {
            Some(code) if OF_QUORUM.contains(&code) => !duties.without_quorum.contains(name),
            Some(code) if OF_WHOLE_HOST.contains(&code) => is_on_own_host,
            // It stands for the failures of all other hosts, which may have been standbys.
            Some(Code::HostAlone) => true,
            // An agent before 0.9 does not name the site's duty, but only a floating address leads clients to that host.
            Some(Code::SiteHostFailing) if cluster.sites.is_empty() => is_on_own_host && has_addresses,
            Some(Code::SiteDown | Code::SiteHostFailing) => cluster
                .sites
                .iter()
                .any(|site| [&site.name, &site.check].contains(&&problem.name) && site.duties.contains(name)),
            _ => names_duty(problem, name),
        }
    };

    let mut selected = BTreeSet::new();
    for (at, problem) in all.iter().enumerate().filter(|(_, problem)| is_relevant(problem)) {
        selected.insert(at);
        selected.extend(problem.cause_in(all));
    }

    // A cause is a position in the list, which is shorter now.
    let selected: Vec<usize> = selected.into_iter().collect();
    let renumbered = |problem: &StatusFault| {
        let cause = problem.cause_in(all).and_then(|at| selected.binary_search(&at).ok());
        StatusFault { cause: cause.map_or(0, |at| at as u64 + 1), ..problem.clone() }
    };
    selected.iter().map(|at| renumbered(&all[*at])).collect()
}

/// The history of a duty, oldest first; empty if no duty of this name has had a leader.
pub(crate) fn traces(name: &Text, table: &Table, cx: &Cx<'_>) -> Vec<Trace> {
    let mut traces = Vec::new();
    for slot in table.slots().filter(|slot| slot[0].id.duty == *name) {
        let mut lines = vec![(slot[0].began, "started", format!("started on {}", slot[0].node))];
        lines.extend(Move::all(slot).map(|one| (one.to.began, "moved", one.describe())));
        if let Some(Term { node, end: Some(end), .. }) = slot.last() {
            lines.push((end.at, "stopped", format!("stopped on {node}: {}", end.reason.phrase())));
        }
        // The clocks of two leaders may differ, but the order is certain.
        let (mut at, offset) = (0, cx.clock.offset_seconds);
        for (time, kind, what) in lines {
            at = time.min(cx.clock.unix_seconds).max(at);
            traces.push(Trace { at, offset, by: name.clone(), kind: kind.into(), what: what.into() });
        }
    }
    traces.sort_by_key(|trace| trace.at);
    traces
}

/// The answer about a name that only a duty has.
pub(super) fn account(name: &Text, table: &Table, cx: &Cx<'_>) -> Option<Account> {
    let traces = traces(name, table, cx);
    let failures = failovers(table, cx).filter(|one| one.to.id.duty == *name).count() as u64;
    (!traces.is_empty() && cx.node.member(name).is_none()).then(|| Account {
        failures,
        node: name.clone(),
        status: super::DUTY_STATUS.into(),
        traces,
        ..Account::default()
    })
}

/// The duties that have had unplanned moves in the last day.
pub(super) fn outliers(table: &Table, cx: &Cx<'_>) -> Vec<Finding> {
    let all: Vec<Move<'_>> = failovers(table, cx).collect();
    let finding = |moves: &[Move<'_>]| {
        let node = moves[0].to.id.duty.clone();
        let what = format!("is a duty with {}", super::unplanned_moves(moves.len() as u64));
        let remedy = String::from(remedy::move_history(&node));
        Finding { weight: "odd".into(), node, what: what.into(), remedy: remedy.into(), ..Finding::default() }
    };
    all.chunk_by(|one, other| one.to.id.duty == other.to.id.duty).map(finding).collect()
}

fn failovers<'a>(table: &'a Table, cx: &Cx<'_>) -> impl Iterator<Item = Move<'a>> + use<'a> {
    let now = cx.clock.unix_seconds;
    table.moves().filter(move |one| !one.is_planned() && one.to.began.abs_diff(now) < WHY_DAY.as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_rpc::response::{Duty, DutyAddresses, SiteStatus};

    fn problem(code: Code, name: &str, host: &str) -> StatusFault {
        let hosts = vec![host.into()];
        StatusFault { code: code.row().code.into(), name: name.into(), hosts, ..StatusFault::default() }
    }

    /// `vip` has an address and needs a quorum, and `pair` has neither. Both wait on `lb`.
    fn duties() -> Duties {
        let duty = |name: &str| Duty { name: name.into(), waiting: vec!["lb".into()], ..Duty::default() };
        let address = DutyAddresses { duty: "vip".into(), hosts: Vec::new(), ips: vec!["10.0.0.1".into()] };
        Duties {
            leases: vec![duty("vip"), duty("pair")],
            without_quorum: vec!["pair".into()],
            addresses: vec![address],
            ..Duties::default()
        }
    }

    /// The number of problems of `vip` and of `pair`.
    fn counts(cluster: &Status) -> [usize; 2] {
        ["vip", "pair"].map(|duty| duty_problems(&duty.into(), &duties(), cluster).len())
    }

    #[test]
    fn duty_problems_of_other_duties_and_hosts_are_omitted() {
        for (code, name, host, expected) in [
            (Code::DutyCannotRun, "vip", "other", [1, 0]),
            (Code::DutySingleVoter, "pair", "lb", [0, 1]),
            (Code::ServiceDown, "vip", "lb", [0, 0]),
            (Code::HostUnresponsive, "", "lb", [1, 1]),
            (Code::HostFailed, "", "other", [0, 0]),
            (Code::HostAlone, "", "other", [1, 1]),
            (Code::QuorumLost, "", "other", [1, 0]),
            (Code::SiteHostFailing, "www", "lb", [1, 0]),
            (Code::SiteHostFailing, "www", "other", [0, 0]),
        ] {
            let cluster = Status { faults: vec![problem(code, name, host)], ..Status::default() };
            assert_eq!(counts(&cluster), expected, "{code:?} {name} {host}");
        }
    }

    #[test]
    fn problems_of_a_site_belong_to_the_duty_that_serves_it() {
        let site = SiteStatus { name: "www".into(), duties: vec!["pair".into()], ..SiteStatus::default() };
        for code in [Code::SiteDown, Code::SiteHostFailing] {
            for (name, expected) in [("www", [0, 1]), ("shop", [0, 0])] {
                let (faults, sites) = (vec![problem(code, name, "lb")], vec![site.clone()]);
                assert_eq!(
                    counts(&Status { faults, sites, ..Status::default() }),
                    expected,
                    "{code:?} {name}"
                );
            }
        }
    }

    #[test]
    fn duty_problem_with_a_cause_keeps_that_cause() {
        let all = [
            problem(Code::ServiceDown, "web", "other"),
            problem(Code::HostFailed, "", "former"),
            StatusFault { cause: 2, ..problem(Code::DutyNoStandby, "vip", "former") },
        ];
        let cluster = Status { faults: all.to_vec(), ..Status::default() };
        let found = duty_problems(&"vip".into(), &duties(), &cluster);
        assert_eq!(found, [all[1].clone(), StatusFault { cause: 1, ..all[2].clone() }]);
    }
}
