//! Makes one list of duties from the answers of the voters.
//!
//! Invariant: a host counts as the holder of a lease only if a majority of the voters says so.

use std::collections::{BTreeMap, BTreeSet};

use super::{Report, reasons, standbys};
use crate::cx::Cx;
use villein_core::member::Status;
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::limits::PROBLEM_NAMES;
use villein_model::out_of_service::OutOfService;
use villein_model::peer::{KnownLease, KnownLeases, Offer};
use villein_model::problem::listed;
use villein_rpc::Reply;
use villein_rpc::response::{Duties, Duty, Holder, Stuck, VoterState};

/// All leases of the cluster, as the voters know them.
#[derive(Debug, Default)]
pub(crate) struct Summary {
    /// The list as clients get it.
    pub(crate) duties: Duties,
    /// Voters that have just started, and will vote within moments.
    pub(crate) starting_voters: BTreeSet<Text>,
    /// The names that hosts offer as duties. Other leases are those of locks.
    pub(crate) offered: BTreeSet<Text>,
    /// Duties without a holder that are in the middle of a normal failover.
    pub(crate) failing_over: BTreeSet<Text>,
    /// Duties that have a leader and have lost their last standby, with the hosts that cannot run them and their reasons.
    pub(crate) without_standby: BTreeMap<Text, (Vec<Text>, String)>,
    /// Duties with the holders of their leases that do not offer them.
    pub(crate) foreign_holders: Vec<(Text, Text)>,
    /// The duties that hosts offer with `"quorum": false`.
    pub(crate) without_quorum: BTreeSet<Text>,
    /// Those of them that other hosts offer with a quorum: the hosts with one, and those without.
    pub(crate) mixed: BTreeMap<Text, [Vec<Text>; 2]>,
    /// Those that several hosts lead, none of which gives way, and since when.
    pub(crate) overlaps: BTreeMap<Text, Duration>,
}

impl Summary {
    pub(super) fn into_reply(self, report: Report<'_>, cx: &Cx<'_>) -> Reply {
        let addresses: Vec<_> =
            self.duties.leases.iter().flat_map(|duty| report.addresses(&duty.name, cx.lists)).collect();
        let locks = self.locks(report, cx);
        let without_quorum = self.without_quorum.into_iter().collect();
        Reply::Duties(Duties { without_quorum, addresses, locks, ..self.duties })
    }

    /// The leases that are known not to be duties.
    fn locks(&self, report: Report<'_>, cx: &Cx<'_>) -> Vec<Text> {
        // Voters that have just started know no offers, and outdated agents may make none.
        let led: BTreeSet<&Text> = report.terms().open().map(|term| &term.id.duty).collect();
        let makes_offers =
            |host: &Text| cx.node.member(host).is_some_and(|member| member.versions.is_agent());

        let mut locks = Vec::new();
        for Duty { name, holders, waiting, .. } in &self.duties.leases {
            let mut hosts = holders.iter().map(|holder| &holder.node).chain(waiting);
            if !self.offered.contains(name) && !led.contains(&name) && hosts.all(makes_offers) {
                locks.push(name.clone());
            }
        }
        locks
    }

    /// Adds a lease, with what its hosts say. It `is_vacant` if it has no holder although it could be granted.
    pub(super) fn add(
        &mut self,
        mut duty: Duty,
        offers: Option<&BTreeMap<Text, Offer>>,
        is_vacant: bool,
        cx: &Cx<'_>,
    ) {
        if let Some(offers) = offers {
            explain(&mut duty, offers, is_vacant);
            self.without_standby
                .extend(lost_standby(&duty, offers, cx).map(|lost| (duty.name.clone(), lost)));
        }
        if is_vacant && offers.is_none_or(has_candidate) {
            self.failing_over.insert(duty.name.clone());
        }
        self.duties.leases.push(duty);
    }
}

/// The offers in the answers of the voters, by duty and host.
pub(super) type ReportedOffers = BTreeMap<Text, BTreeMap<Text, Offer>>;

pub(crate) fn is_drained(host: &Text, cx: &Cx<'_>) -> bool {
    cx.node
        .member(host)
        .is_some_and(|member| OutOfService::of(&member.tags).is_some_and(|out| out.is_drained()))
}

/// Makes one list of what the voters know.
pub(super) fn merged(
    voters: Vec<(Text, Result<KnownLeases, String>)>,
    offers: &ReportedOffers,
    cx: &Cx<'_>,
) -> Summary {
    let majority = voters.len() / 2 + 1;
    let lists = || voters.iter().filter_map(|(_, known)| Some(known.as_ref().ok()?.list));
    // The list that most voters have is the one that counts.
    let list = lists().max_by_key(|list| lists().filter(|other| other == list).count());
    let mut summary = Summary { offered: offers.keys().cloned().collect(), ..Summary::default() };
    let mut leases: BTreeMap<Text, Vec<KnownLease>> =
        offers.keys().map(|name| (name.clone(), Vec::new())).collect();
    for (node, answer) in voters {
        let why = match answer {
            Err(why) => why,
            // Managed lists differ only for the moment in which a new one spreads.
            Ok(known) if Some(known.list) != list && cx.voters.managed().is_none() => {
                "it has a different voter list or lease time: lease_voters and lease_time must be the same on all hosts"
                    .to_owned()
            }
            Ok(known) => {
                for lease in known.leases {
                    leases.entry(lease.name.clone()).or_default().push(lease);
                }
                if known.abstains {
                    summary.starting_voters.insert(node.clone());
                    reasons::abstaining(cx)
                } else {
                    String::new()
                }
            }
        };
        summary.duties.voters.push(VoterState { node, votes: why.is_empty(), why: why.into() });
    }
    let votes = summary.duties.voters.iter().filter(|voter| voter.votes).count();
    for (name, known) in leases {
        let duty = duty(name, &known, (votes, majority));
        let is_vacant = duty.holders.is_empty() && votes >= majority;
        if let Some(offers) = offers.get(&duty.name) {
            let foreign =
                duty.holders.iter().filter(|holder| is_foreign(&holder.node, &duty.name, offers, cx));
            summary.foreign_holders.extend(foreign.map(|holder| (duty.name.clone(), holder.node.clone())));
        }
        let offers = offers.get(&duty.name);
        summary.add(duty, offers, is_vacant, cx);
    }
    summary
}

/// Whether any of the hosts that offer a duty can run it.
fn has_candidate(offers: &BTreeMap<Text, Offer>) -> bool {
    offers.values().any(|offer| offer.why.is_empty())
}

/// Whether a host that holds the lease of a duty is known not to offer it, so that a lock has taken the lease.
fn is_foreign(host: &Text, duty: &Text, offers: &BTreeMap<Text, Offer>, cx: &Cx<'_>) -> bool {
    // A lock that is stuck makes an offer too.
    if offers.contains_key(host) || offers.values().all(|offer| offer.is_stuck) {
        return false;
    }
    let Some(member) = cx.node.member(host).filter(|member| member.status == Status::Alive) else {
        return false;
    };
    // Voters list only the first few offers, and know none of an agent that has just started. A term proves a guard.
    member.versions.is_agent()
        && !cx.leaders.live(cx.node).any(|(led, leader)| led == duty && leader.name == *host)
}

/// Adds what the hosts say of a duty. Their reasons matter only if it `is_vacant`: the voters could grant it.
fn explain(duty: &mut Duty, offers: &BTreeMap<Text, Offer>, is_vacant: bool) {
    let stuck = offers.iter().filter(|(_, offer)| offer.is_stuck);
    duty.stuck = stuck.map(|(node, offer)| Stuck { node: node.clone(), why: offer.why.clone() }).collect();
    if !is_vacant || has_candidate(offers) {
        return;
    }
    duty.why = reasons_of(offers.iter()).into();
}

/// Why no host can take over from the leader. A duty of a single host has no standby to lose, and a drain is planned.
fn lost_standby(duty: &Duty, offers: &BTreeMap<Text, Offer>, cx: &Cx<'_>) -> Option<(Vec<Text>, String)> {
    let mut others = offers.clone();
    others.retain(|node, _| duty.holders.iter().all(|holder| holder.node != *node));
    let lost = standbys::lost_hosts(duty, cx);
    let has_standby = others.iter().any(|(node, offer)| offer.why.is_empty() && !lost.contains(node));
    if duty.holders.is_empty() || has_standby {
        return None;
    }

    others.retain(|node, _| !is_drained(node, cx));

    // The offer of a host ends when it leaves or is forgotten.
    for node in lost {
        let has_failed = cx.node.member(&node).is_some_and(|member| member.status == Status::Failed);
        let why = if has_failed { "the agent has failed" } else { "the agent is no longer in the cluster" };
        others.insert(node, Offer { name: duty.name.clone(), why: why.into(), is_stuck: false });
    }
    (!others.is_empty()).then(|| (others.keys().cloned().collect(), reasons_of(others.iter())))
}

/// `on web1 and web2, REASON; on web3, OTHER`
fn reasons_of<'a>(offers: impl Iterator<Item = (&'a Text, &'a Offer)>) -> String {
    let mut hosts = BTreeMap::<&Text, Vec<Text>>::new();
    for (node, offer) in offers {
        hosts.entry(&offer.why).or_default().push(node.clone());
    }
    let told = |(why, hosts): (&Text, Vec<Text>)| format!("on {}, {why}", listed(&hosts));
    hosts.into_iter().take(PROBLEM_NAMES).map(told).collect::<Vec<_>>().join("; ")
}

/// Sums up what several voters know of a lease.
fn duty(name: Text, known: &[KnownLease], (votes, majority): (usize, usize)) -> Duty {
    let mut grants = BTreeMap::<(&Text, u64), (usize, u64)>::new();
    for (node, number, seconds) in known.iter().flat_map(|lease| &lease.holders) {
        let (count, longest) = grants.entry((node, *number)).or_default();
        (*count, *longest) = (*count + 1, (*longest).max(*seconds));
    }
    let holds = grants.iter().filter(|(_, (count, _))| *count >= majority);
    let holders: Vec<Holder> = holds
        .map(|(&(node, number), &(_, seconds))| Holder { node: node.clone(), number, seconds })
        .collect();
    let mut waiting: Vec<Text> = Vec::new();
    for node in known.iter().flat_map(|lease| &lease.waiting) {
        if !waiting.contains(node) && !holders.iter().any(|holder| holder.node == *node) {
            waiting.push(node.clone());
        }
    }
    let why = match grants.keys().next() {
        _ if !holders.is_empty() => String::new(),
        _ if votes < majority => format!("no quorum: {votes} voting, {majority} needed"),
        Some((node, _)) => format!("only a minority of the voters still lists {node} as the holder"),
        None => "election is in progress".to_owned(),
    };
    Duty { name, holders, waiting, why: why.into(), stuck: Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lease(holders: &[(&str, u64, u64)], waiting: &[&str]) -> KnownLease {
        KnownLease {
            name: "vip".into(),
            holders: holders.iter().map(|(node, number, age)| ((*node).into(), *number, *age)).collect(),
            waiting: waiting.iter().map(|node| (*node).into()).collect(),
        }
    }

    #[test]
    fn quorum_determines_the_lease_holder() {
        let held = lease(&[("a", 7, 3)], &["b"]);
        let told = duty("vip".into(), &[held.clone(), lease(&[("a", 7, 4)], &["c", "b"])], (3, 2));
        assert_eq!(told.holders, [Holder { node: "a".into(), number: 7, seconds: 4 }]);
        assert_eq!((told.waiting, told.why), (vec!["b".into(), "c".into()], "".into()));
        let told = duty("vip".into(), &[held.clone(), lease(&[], &["b"])], (3, 2));
        assert!(told.holders.is_empty() && told.why.to_string().contains("minority"), "{told:?}");
        let told = duty("vip".into(), &[held], (1, 2));
        assert!(told.holders.is_empty() && told.why.to_string().contains("no quorum: 1 voting,"), "{told:?}");
    }
}
