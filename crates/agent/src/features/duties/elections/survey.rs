//! Lists the duties without a quorum, from the views of their hosts.
//!
//! Invariant: only a host that answers counts as a standby, because `drain` relies on that. A leader also counts if another
//! host hears it, as while its agent restarts.

use crate::cx::Cx;
use crate::cx::fanout::Answers;
use crate::features::duties::Duties;
use crate::features::duties::summary::{ReportedOffers, Summary};
use crate::limits::{ELECTION_HOSTS, OFFER_REASON};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use villein_core::election::Role;
use villein_core::limits::LEASES_WANTED;
use villein_core::member::{Member, Status};
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::elections::ElectionView;
use villein_model::peer::{Offer, trailer};
use villein_rpc::response::{Duty, Holder};

/// Time for which two hosts must both have led to be reported. The answers of a fan-out are not of the same moment.
const OVERLAP_REPORTED: Duration = Duration::from_secs(3);

/// What this host knows before the others have answered.
#[derive(Debug)]
pub(in crate::features::duties) struct Survey {
    /// The hosts of each election.
    electors: BTreeMap<Text, Vec<Text>>,
    own: Vec<ElectionView>,
}

/// The views of one election, by host.
type Views = BTreeMap<Text, ElectionView>;

impl Duties {
    pub(in crate::features::duties) fn survey(&self, cx: &Cx<'_>) -> Survey {
        let offers = &self.offers.table;
        let mut electors: BTreeMap<Text, Vec<Text>> = offers
            .listed_duties()
            .map(|duty| (duty.clone(), offers.electors(duty).cloned().collect()))
            .collect();
        electors.retain(|_, hosts| !hosts.is_empty());
        Survey { electors, own: self.election_views(cx) }
    }

    pub(in crate::features::duties) fn election_views(&self, cx: &Cx<'_>) -> Vec<ElectionView> {
        let views = self.elections.own.iter().map(|(duty, own)| ElectionView {
            offer: self
                .offers
                .own_offer(duty)
                .cloned()
                .unwrap_or_else(|| offer(duty, "the duty was removed")),
            role: own.machine.role(),
            peers: own.machine.peers().map(|(name, role)| (name.clone(), role)).collect(),
            with_quorum: self.hosts_with_quorum(duty, cx),
        });
        views.collect()
    }
}

impl Survey {
    pub(in crate::features::duties) fn hosts_to_ask(&self, cx: &Cx<'_>) -> impl Iterator<Item = Member> {
        let hosts: BTreeSet<&Text> = self.electors.values().flatten().collect();
        let others = hosts
            .into_iter()
            .filter(|host| ***host != *cx.node.name())
            .filter_map(|host| cx.node.member(host));
        others.filter(|member| member.status == Status::Alive && member.versions.is_agent())
    }

    /// Adds the elections to what the voters know. `with_quorum` are the offers that those have.
    pub(in crate::features::duties) fn complete(
        self,
        summary: &mut Summary,
        with_quorum: &ReportedOffers,
        answers: &Answers,
        cx: &Cx<'_>,
    ) {
        let mut all: BTreeMap<Text, Views> =
            self.electors.keys().map(|duty| (duty.clone(), Views::new())).collect();
        if all.is_empty() && self.own.is_empty() {
            return;
        }
        let others = answers
            .iter()
            .filter_map(|(host, answer)| Some((host.clone(), views_in(answer.as_ref().ok()?)?)));
        for (host, views) in others.chain([(cx.node.name().into(), self.own)]) {
            for view in views {
                all.entry(view.offer.name.clone()).or_default().insert(host.clone(), view);
            }
        }
        for (name, views) in all {
            let hosts: BTreeSet<&Text> =
                self.electors.get(&name).into_iter().flatten().chain(views.keys()).collect();
            let at_voters = with_quorum.get(&name).into_iter().flat_map(BTreeMap::keys);
            let others: BTreeSet<&Text> =
                views.values().flat_map(|view| &view.with_quorum).chain(at_voters).collect();
            if !others.is_subset(&hosts) && !views.is_empty() {
                let others = others.difference(&hosts).copied().cloned().collect();
                summary.mixed.insert(name.clone(), [others, views.keys().cloned().collect()]);
            }
            let is_granted = |duty: &Duty| duty.name == name && !duty.holders.is_empty();
            if !(with_quorum.contains_key(&name) && summary.duties.leases.iter().any(is_granted)) {
                add(summary, &name, &hosts, &views, cx);
            }
        }
        summary.duties.leases.sort_by(|one, other| one.name.cmp(&other.name));
    }
}

/// The views at the end of an answer.
fn views_in(answer: &[u8]) -> Option<Vec<ElectionView>> {
    let views = trailer::elections(answer)?;
    let is_sound = |view: &ElectionView| {
        view.offer.why.len() <= OFFER_REASON && view.with_quorum.len() <= ELECTION_HOSTS + 1
    };
    Some(views.into_iter().filter(is_sound).take(LEASES_WANTED).collect())
}

fn add(summary: &mut Summary, name: &Text, hosts: &BTreeSet<&Text>, views: &Views, cx: &Cx<'_>) {
    let mut duty = Duty { name: name.clone(), ..Duty::default() };
    let (mut standbys, mut ages) = (Vec::new(), Vec::new());
    for &host in hosts {
        match role_of(host, views) {
            Some(Role::Leader(leader)) => {
                duty.holders.push(Holder { node: host.clone(), number: 0, seconds: leader.age.as_secs() });
                ages.extend((!leader.is_stopping).then_some(leader.age));
            }
            Some(Role::Standby(bid)) => standbys.push((Reverse(bid.priority), host.clone())),
            Some(Role::Idle | Role::Leaving) | None => {}
        }
    }
    if views.is_empty() {
        let recorded = cx.leaders.live(cx.node).filter(|(led, _)| *led == name);
        duty.holders.extend(recorded.map(|(_, leader)| Holder { node: leader.name, number: 0, seconds: 0 }));
    }
    standbys.sort();
    duty.waiting = standbys.into_iter().map(|(_, host)| host).collect();
    ages.sort();
    let overlap = ages.into_iter().nth_back(1).filter(|age| *age >= OVERLAP_REPORTED);
    summary.overlaps.extend(overlap.map(|time| (name.clone(), time)));

    let offer_of = |host: &&Text| {
        let has_failed = cx.node.member(host).is_some_and(|member| member.status == Status::Failed);
        let why = match () {
            () if has_failed => "the agent has failed",
            () if cx.node.awaits(host) && !cx.node.others_live() => "the agent has not answered",
            () => "",
        };
        let guessed = || offer(name, why);
        ((*host).clone(), views.get(*host).map_or_else(guessed, |view| view.offer.clone()))
    };
    let is_vacant = duty.holders.is_empty();
    if is_vacant {
        duty.why = "election is in progress".into();
    }
    summary.duties.leases.retain(|other| other.name != *name);
    summary.failing_over.remove(name);
    summary.offered.insert(name.clone());
    summary.without_quorum.insert(name.clone());
    summary.add(duty, Some(&hosts.iter().map(offer_of).collect()), is_vacant, cx);
}

fn role_of(host: &Text, views: &Views) -> Option<Role> {
    let peers = views.values().flat_map(|view| &view.peers);
    let heard_leading = peers
        .filter(|(name, _)| name == host)
        .filter_map(|(_, role)| *role)
        .find(|role| matches!(role, Role::Leader(_)));
    match views.get(host) {
        // Its agent may have just started, and not have met its guard yet.
        Some(view) if view.role == Role::Idle && view.offer.why.is_empty() => heard_leading,
        Some(view) => Some(view.role),
        None => heard_leading,
    }
}

fn offer(duty: &Text, why: &str) -> Offer {
    Offer { name: duty.clone(), why: why.into(), is_stuck: false }
}
