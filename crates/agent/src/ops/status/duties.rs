//! Problems of duties and their voters, from the voters' answers.

use crate::cx::Cx;
use crate::features::duties::Summary;
use crate::model::problem::{Placed, Problem, Severity, kind};
use crate::ops::why::absence::is_expected;
use villein_core::member::{Absence, Status};
use villein_rpc::response::{Duty, VoterState};

pub(super) fn problems(
    Summary { duties, starting_voters, failing_over, without_standby }: &Summary,
    cx: &Cx<'_>,
) -> Vec<Placed> {
    let mut found = Vec::new();
    let is_starting = |voter: &VoterState| {
        starting_voters.contains(&voter.node) || cx.node.absence(&voter.node) == Some(Absence::Restarting)
    };
    let votes = duties.voters.iter().filter(|voter| voter.votes).count();
    let starting = duties.voters.iter().filter(|voter| !voter.votes && is_starting(voter)).count();
    // Work goes on while voters are restarted, though they cannot say so.
    let is_passing = (votes..votes + starting).contains(&(duties.voters.len() / 2));
    let own = || cx.node.name().into();
    if !duties.voters.is_empty() && votes + starting <= duties.voters.len() / 2 {
        let what = format!("lost: {votes} of {} voters available", duties.voters.len());
        let remedy =
            "start the agents of the voters, or repair the network to them; no duty runs without a quorum";
        found.push((own(), Problem::new(Severity::Critical, kind::QUORUM, what, remedy).of("quorum")));
    }
    for (name, (hosts, why)) in without_standby {
        let remedy = "repair a standby; if the leader fails now, the duty has none";
        let problem = Problem::new(Severity::Warning, kind::STANDBY, "no standby", remedy);
        let problem = problem.of(name.to_string()).because(why);
        found.extend(hosts.iter().map(|host| (host.clone(), problem.clone())));
    }
    for Duty { name, holders, why, stuck: hosts, .. } in &duties.leases {
        if holders.is_empty() && !failing_over.contains(name) && !is_passing {
            let finding = Problem::new(
                Severity::Critical,
                kind::NO_HOLDER,
                "no leader",
                "fix the cause; the hosts retry automatically",
            );
            found.push((own(), finding.of(name.to_string()).because(&why.to_string())));
        }
        found.extend(
            hosts.iter().map(|host| (host.node.clone(), stuck(&name.to_string(), &host.why.to_string()))),
        );
    }
    // A voter that has failed, or is expected back, has its line already.
    let is_told = |voter: &VoterState| {
        is_expected(cx.node.absence(&voter.node))
            || cx.node.member(&voter.node).is_some_and(|member| member.status == Status::Failed)
    };
    for voter in duties.voters.iter().filter(|voter| !voter.votes && !is_starting(voter) && !is_told(voter)) {
        let remedy = "run Villein on that host, or correct lease_voters; duties need a quorum of voters";
        let finding = Problem::new(Severity::Warning, kind::VOTER, "voter unavailable", remedy);
        found.push((voter.node.clone(), finding.because(&voter.why.to_string())));
    }
    found
}

/// A host cannot end the work under a lease.
pub(super) fn stuck(name: &str, why: &str) -> Problem {
    let remedy = format!(
        "fix the stop command, or stop the job by hand and run 'villein duties -ended={name}' on that host"
    );
    Problem::new(Severity::Critical, kind::STUCK, "stuck on this host", remedy).of(name).because(why)
}
