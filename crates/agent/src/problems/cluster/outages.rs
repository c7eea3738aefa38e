//! Finds the failed hosts and vanished services that only other agents know of, because this one has joined later.
//!
//! Every report ends with a digest of its agent's lists. Where digests differ, a second fan-out fetches the lists of a few agents.
//!
//! Invariant: what others report never overrides this agent's view of a member, and is neither stored nor passed on.

use std::collections::{BTreeMap, BTreeSet};

use super::members::failed;
use crate::cx::Cx;
use crate::cx::fanout::Answers;
use crate::limits::{OUTAGE_WITNESSES, SERVICE_MISSED};
use crate::records::departures::seconds;
use crate::view::View;
use villein_core::member::MemberHead;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::outages::{FailedHost, ListDigest, OutageDigest, Outages, Removal};
use villein_model::peer::PeerMessage;
use villein_model::presence::Presence;
use villein_model::problem::{Age, Placed};
use villein_model::text::escape;

/// The agents whose lists are fetched.
#[derive(Debug, Default)]
pub(crate) struct Witnesses {
    pub(crate) all: BTreeSet<Text>,
    /// Those whose departures count.
    of_departures: BTreeSet<Text>,
}

/// The merged lists of the witnesses.
#[derive(Debug, Default)]
pub(crate) struct ReportedOutages {
    /// The time to which the ages refer.
    at: Instant,
    /// Each failed host with an agent that has reported it.
    failed: BTreeMap<Text, (FailedHost, Text)>,
    departed: Vec<(String, u32)>,
}

/// The lists of this agent. While it cannot know its members, it blames none.
pub(crate) fn own(view: View<'_>, cx: &Cx<'_>) -> Outages {
    let mut outages = view.departures.current(cx);
    if cx.stale.is_none() {
        let failed: BTreeSet<&[u8]> = MemberHead::failed(cx.node).map(|member| member.name).collect();
        outages.failed.extend(failed.into_iter().map(|name| FailedHost {
            name: name.into(),
            age: cx.node.gone_for(name).map_or(0, seconds),
            services: cx.services.on(name).map(|one| one.service().0.to_owned()).collect(),
        }));
    }
    outages.bounded()
}

pub(crate) fn digest(view: View<'_>, cx: &Cx<'_>) -> OutageDigest {
    own(view, cx).digest(view.departures.is_established(cx))
}

impl Witnesses {
    /// Chooses by the digests in the reports. Older releases send none, so they are never asked.
    pub(crate) fn among(digests: &[(Text, OutageDigest)], own: OutageDigest) -> Witnesses {
        // A departure that no established agent has seen is an old one, which somebody has only just noticed.
        let has_established = own.is_established || digests.iter().any(|(_, digest)| digest.is_established);
        let credible = digests.iter().filter(|(_, digest)| digest.is_established || !has_established);
        let of_departures = longest(credible.map(|(name, digest)| (digest.departed, name)), own.departed);
        let mut all = longest(digests.iter().map(|(name, digest)| (digest.failed, name)), own.failed);
        if !all.is_empty() {
            all.extend(longest(digests.iter().map(|(name, digest)| (digest.removals, name)), own.removals));
        }
        all.extend(of_departures.iter().cloned());
        Witnesses { all, of_departures }
    }
}

/// One agent for each of the longest lists that differ from the own one.
fn longest<'a>(lists: impl Iterator<Item = (ListDigest, &'a Text)>, own: ListDigest) -> BTreeSet<Text> {
    let distinct: BTreeMap<_, _> = lists.filter(|(list, _)| list.count > 0 && *list != own).collect();
    distinct.into_values().rev().take(OUTAGE_WITNESSES).cloned().collect()
}

impl ReportedOutages {
    pub(crate) fn merge(
        witnesses: &Witnesses,
        answers: &Answers,
        view: View<'_>,
        cx: &Cx<'_>,
    ) -> ReportedOutages {
        let mut merged = ReportedOutages { at: cx.clock.now, ..ReportedOutages::default() };
        let mut removals = view.departures.current(cx).removals;
        // Without a catalog, this agent would not see the instances that a service still has. Nor does it get one while a
        // firewall has let no datagram in.
        let sees_instances = cx.node.local_member().versions.is_agent() && cx.node.last_heard().is_some();
        for (witness, answer) in answers {
            let Ok(Some(PeerMessage::Outages(outages))) = answer.as_deref().map(PeerMessage::decode) else {
                continue;
            };
            let outages = outages.bounded();
            removals.extend(outages.removals);
            for mut host in outages.failed.into_iter().filter(|host| {
                matches!(Presence::of(&host.name, cx.node), Presence::Left | Presence::Unknown)
            }) {
                host.services.retain(|_| sees_instances);
                if merged
                    .failed
                    .get(&host.name)
                    .is_none_or(|(known, _)| known.services.len() < host.services.len())
                {
                    merged.failed.insert(host.name.clone(), (host, witness.clone()));
                }
            }
            if sees_instances && witnesses.of_departures.contains(witness) {
                merged.departed.extend(outages.departed);
            }
        }
        // The time of a failure cannot decide: an agent that was down notices it long after the removal. So a removal
        // stands until somebody has seen the host return.
        removals.extend(merged.failed.keys().filter_map(|name| {
            Some(Removal { name: name.clone(), age: seconds(cx.node.gone_for(name)?), is_undone: false })
        }));
        removals.sort_by_key(|removal| (std::cmp::Reverse(removal.age), removal.is_undone));
        let is_undone: BTreeMap<Text, bool> =
            removals.into_iter().map(|one| (one.name, one.is_undone)).collect();
        merged.failed.retain(|name, _| is_undone.get(name) != Some(&false));
        merged
    }

    /// The failed hosts that have not returned since the reports, each with its witness.
    pub(crate) fn failed(&self, cx: &Cx<'_>) -> impl Iterator<Item = &(FailedHost, Text)> {
        self.failed.values().filter(|(host, _)| {
            matches!(Presence::of(&host.name, cx.node), Presence::Left | Presence::Unknown)
        })
    }

    pub(crate) fn problems(&self, cx: &Cx<'_>) -> impl Iterator<Item = Placed> {
        self.failed(cx).map(|(host, witness)| {
            let problem = failed(
                &host.name,
                &format!("reported by {}", escape::line(witness)),
                Age::Ago(host.age.into()),
            );
            (host.name.clone(), problem.later(cx.clock.now.since(self.at)))
        })
    }

    /// The services that have lost an instance recently, each with the time since then. Names may repeat.
    pub(crate) fn departed(&self, now: Instant) -> impl Iterator<Item = (&str, Duration)> {
        let later = now.since(self.at);
        let ages = self
            .departed
            .iter()
            .map(move |(name, age)| (&**name, Duration::from_secs((*age).into()) + later));
        ages.filter(|(_, age)| *age < SERVICE_MISSED)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use villein_core::wire::native;
    use villein_model::peer::trailer;

    fn with_failed(count: usize) -> OutageDigest {
        let host =
            |number: usize| FailedHost { name: number.to_string().into(), age: 0, services: Vec::new() };
        Outages { failed: (0..count).map(host).collect(), ..Outages::default() }.digest(true)
    }

    /// The number of witnesses among 5,000 agents, for one that knows of one failed host.
    fn witnesses(failed_on: impl Fn(usize) -> Option<usize>) -> usize {
        let report = |number: usize| {
            let mut body = PeerMessage::Reported(Box::default()).encode().into_vec();
            if let Some(count) = failed_on(number) {
                native::append(&with_failed(count), &mut body);
            }
            assert!(
                crate::problems::reports::own::read(&Ok(body.clone().into())).is_ok(),
                "the report reads as before"
            );
            Some((Text::from(number.to_string()), trailer::outage_digest(&body)?))
        };
        Witnesses::among(&(0..5000).filter_map(report).collect::<Vec<_>>(), with_failed(1)).all.len()
    }

    #[test]
    fn witnesses_in_a_large_cluster_are_few() {
        assert_eq!(witnesses(|_| None), 0, "older releases");
        assert_eq!(witnesses(|number| Some(number % 2)), 0, "nobody knows more");
        assert_eq!(witnesses(|_| Some(2)), 1);
        assert_eq!(witnesses(|number| Some(number % 20)), OUTAGE_WITNESSES);
    }
}
