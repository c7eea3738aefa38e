//! Findings about duties and their voters.

use super::findings::{Finding, Weight};
use crate::cx::Cx;
use crate::duties::{ENDED, SOON, STARTED, forgetful};
use villein_core::text::Text;
use villein_rpc::response::{Duties, Duty, Stuck};

/// Findings in what the voters have told.
pub(super) fn of_cluster(duties: &Duties, cx: &Cx<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    for Duty { name, holders, why, stuck, .. } in &duties.leases {
        if holders.is_empty() && *why != SOON && !why.starts_with(ENDED.as_bytes()) {
            let what = format!("nobody has the duty {name}: {why}");
            let remedy = "correct that; the hosts try again by themselves";
            found.push(Finding::new(Weight::Bad, &cx.node.name().into(), &what, remedy));
        }
        for Stuck { node, why } in stuck {
            let remedy = format!(
                "correct the command, or end the work by hand and run 'villein duties -ended={name}' there"
            );
            found.push(Finding::new(
                Weight::Bad,
                node,
                &format!("{name} is stuck on this host: {why}"),
                &remedy,
            ));
        }
    }
    for voter in
        duties.voters.iter().filter(|voter| !voter.votes && !voter.why.starts_with(STARTED.as_bytes()))
    {
        let what = format!("this voter does not vote: {}", voter.why);
        let remedy = "run Villein there, or correct lease_voters; duties need a majority of the voters";
        found.push(Finding::new(Weight::Odd, &voter.node, &what, remedy));
    }
    found
}

/// Findings in the configuration of this host.
pub(super) fn of_host(cx: &Cx<'_>) -> Vec<Finding> {
    let odd = |what: &str, remedy: &str| Finding::new(Weight::Odd, &cx.node.name().into(), what, remedy);
    let mut found: Vec<Finding> = forgetful(cx).map(|(what, remedy)| odd(what, remedy)).into_iter().collect();
    let is_old = |voter: &&Text| cx.node.member(voter).is_some_and(|member| !member.versions.can_heed());
    let old: Vec<String> = cx.config.lease_voters.iter().filter(is_old).map(ToString::to_string).collect();
    if !old.is_empty() && cx.config.duties.iter().any(|spec| spec.ends_in_ns.is_some_and(|time| time > 0)) {
        let what = format!("ends_in has no effect while a majority needs an older voter: {}", old.join(", "));
        found.push(odd(&what, "run this version of Villein there"));
    }
    found
}
