//! Decides whether a departure that this agent notices after an absence is news (native.md 7).
//!
//! A host that was off or partitioned compares what it knew with the present. It cannot tell whether an instance has gone a
//! moment ago or yesterday, so it asks other agents before it reports the service as vanished. `departures` keeps the entries.
//!
//! Invariant: a departure is dropped only on the word of an agent that would know of it. Without an answer it counts.

use std::collections::{BTreeMap, BTreeSet};

use crate::cx::Cx;
use crate::cx::fanout::Answers;
use crate::cx::ids::FanOutOwner;
use villein_core::member::MemberHead;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::limits::{CONTACT_GAP, LATE_DEPARTURE_DELAY, OUTAGE_WITNESSES};
use villein_model::outages::DepartureMemory;
use villein_model::peer::{PeerMessage, trailer};
use villein_model::presence::Presence;
use villein_model::service::ServiceName;

#[derive(Debug)]
pub(super) struct LateDepartures {
    /// Until then, a departure may have happened before this agent started.
    after_start: Instant,
    /// Until then, a departure may have happened during a partition or a stall.
    after_gap: Instant,
    ask_at: Option<Instant>,
    /// The services about which other agents are being asked.
    asked: Option<Vec<ServiceName>>,
    /// Whether the view of services is complete. Before that, neither the question nor the agents to ask are known.
    can_ask: bool,
}

/// The answers of other agents, by their names.
pub(super) struct Testimonies(BTreeMap<Text, Testimony>);

struct Testimony {
    /// The age of each of its departures, in seconds.
    departed: BTreeMap<ServiceName, u32>,
    memory: DepartureMemory,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The departure counts. It is at least this old.
    News(Duration),
    /// The cluster has seen it long ago.
    Outdated,
}

impl Default for LateDepartures {
    fn default() -> LateDepartures {
        LateDepartures {
            after_start: Instant::NEVER,
            after_gap: Instant::ORIGIN,
            ask_at: None,
            asked: None,
            can_ask: false,
        }
    }
}

impl LateDepartures {
    /// Records that the previous run was established. The downtime since then is a gap like any other.
    pub(super) fn on_resumed(&mut self) {
        self.after_start = Instant::ORIGIN;
    }

    /// Records that this agent has been out of contact for longer than [`CONTACT_GAP`].
    pub(super) fn on_gap(&mut self) {
        self.after_gap = Instant::NEVER;
    }

    /// Gives the view some time to catch up, from the moment at which it is complete.
    #[inline]
    pub(super) fn follow(&mut self, cx: &Cx<'_>) {
        self.can_ask = cx.stale_services().is_none();
        if self.can_ask {
            let end = cx.clock.now + CONTACT_GAP;
            self.after_start = self.after_start.min(end);
            self.after_gap = self.after_gap.min(end);
        }
    }

    /// Whether a departure that is noticed now may be old. `has_past` says that an earlier run has stored instances.
    pub(super) fn is_catching_up(&self, has_past: bool, now: Instant) -> bool {
        (has_past && now < self.after_start) || now < self.after_gap
    }

    pub(super) fn ask_soon(&mut self, now: Instant) {
        self.ask_at = Some(self.ask_at.unwrap_or(now + LATE_DEPARTURE_DELAY));
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.ask_at.filter(|_| self.can_ask && self.asked.is_none())
    }

    /// Asks about these services: the hosts that have lost their instances, and a few other members.
    pub(super) fn ask(&mut self, services: Vec<ServiceName>, hosts: BTreeSet<&Text>, cx: &mut Cx<'_>) {
        self.ask_at = None;
        if services.is_empty() {
            return;
        }

        let own = cx.node.name();
        let running = MemberHead::all(cx.node).filter(|member| {
            member.name != own
                && member.versions.is_agent()
                && Presence::of_member(*member, cx.node) == Presence::Running
        });
        let running: BTreeSet<&[u8]> = running.map(|member| member.name).collect();

        // Each agent begins after its own name, so that a cluster that boots as a whole spreads its questions.
        let (earlier, later): (Vec<&[u8]>, Vec<&[u8]>) = running.iter().partition(|name| **name < own);
        let mut chosen: BTreeSet<&[u8]> = later.into_iter().chain(earlier).take(OUTAGE_WITNESSES).collect();
        let hosts = hosts.into_iter().map(Text::as_bytes).filter(|host| running.contains(host));
        chosen.extend(hosts.take(OUTAGE_WITNESSES));

        let members: Vec<_> = chosen.into_iter().filter_map(|name| cx.node.member(name)).collect();
        cx.fan_out(
            FanOutOwner::Departures,
            members.into_iter().map(|member| (member, PeerMessage::ListOutages)),
        );
        self.asked = Some(services);
    }

    /// Ends the question, and returns its services.
    pub(super) fn take_asked(&mut self) -> Vec<ServiceName> {
        self.asked.take().unwrap_or_default()
    }
}

impl Testimonies {
    pub(super) fn read(answers: &Answers) -> Testimonies {
        let mut all = BTreeMap::new();
        for (name, answer) in answers {
            let Ok(body) = answer else { continue };
            let Some(PeerMessage::Outages(outages)) = PeerMessage::decode(body) else { continue };

            // An earlier release does not say what it would know, so it refutes nothing.
            let memory = trailer::departure_memory(body).unwrap_or_default();
            let departed = outages.bounded().departed.into_iter().map(|(name, age)| (ServiceName(name), age));
            all.insert(name.clone(), Testimony { departed: departed.collect(), memory });
        }
        Testimonies(all)
    }

    /// Evaluates the departure of a service from these hosts.
    pub(super) fn evaluate<'a>(
        &self,
        service: &ServiceName,
        hosts: impl IntoIterator<Item = &'a Text>,
    ) -> Verdict {
        // An established agent has seen every departure that still counts, and knows its time.
        let established: Vec<&Testimony> = self.0.values().filter(|one| one.memory.is_established).collect();
        if !established.is_empty() {
            let age = established.iter().filter_map(|one| one.departed.get(service)).min();
            return age.map_or(Verdict::Outdated, |age| Verdict::News(Duration::from_secs((*age).into())));
        }

        // All hosts were away, as in a power cut. Each still knows what it has lost since its own previous run.
        let is_reported = self.0.values().any(|one| one.departed.contains_key(service));
        let is_denied = |host| self.0.get(host).is_some_and(|one| one.denies_own_loss(service));
        if !is_reported && hosts.into_iter().all(is_denied) {
            Verdict::Outdated
        } else {
            Verdict::News(Duration::ZERO)
        }
    }
}

impl Testimony {
    fn denies_own_loss(&self, service: &ServiceName) -> bool {
        self.memory.own_losses.as_ref().is_some_and(|lost| !lost.iter().any(|name| service.is(name)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use villein_model::outages::Outages;

    const NOW: Verdict = Verdict::News(Duration::ZERO);

    /// An answer about `db`, by letters: `e`stablished, knows its `p`ast, has `s`een it go, has `l`ost it, `o`lder release.
    fn answer(traits: &str) -> Box<[u8]> {
        let departed = Vec::from_iter(traits.contains('s').then(|| ("DB".to_owned(), 70)));
        let outages = PeerMessage::Outages(Outages { departed, ..Outages::default() });
        let memory = DepartureMemory {
            is_established: traits.contains('e'),
            own_losses: traits
                .contains('p')
                .then(|| Vec::from_iter(traits.contains('l').then(|| "Db".to_owned()))),
        };
        if traits.contains('o') {
            outages.encode()
        } else {
            trailer::with_departure_memory(&outages, &memory)
        }
    }

    fn verdict(answers: impl IntoIterator<Item = (&'static str, Box<[u8]>)>) -> Verdict {
        let answers: Answers = answers.into_iter().map(|(name, body)| (name.into(), Ok(body))).collect();
        Testimonies::read(&answers).evaluate(&ServiceName("db".to_owned()), [&Text::from("host")])
    }

    #[test]
    fn departure_is_outdated_only_if_an_agent_that_would_know_lacks_it() {
        let rows: [(&[(&str, &str)], Verdict); 11] = [
            (&[], NOW),
            (&[("other", "e")], Verdict::Outdated),
            (&[("other", "e"), ("host", "ps")], Verdict::Outdated),
            (&[("other", "es"), ("host", "e")], Verdict::News(Duration::from_secs(70))),
            (&[("other", "o"), ("host", "o")], NOW),
            (&[("other", "p")], NOW),
            (&[("host", "")], NOW),
            (&[("host", "pl")], NOW),
            (&[("host", "ps")], NOW),
            (&[("host", "p"), ("other", "s")], NOW),
            (&[("host", "p"), ("other", "pl")], Verdict::Outdated),
        ];
        for (answers, expected) in rows {
            let encoded = answers.iter().map(|(name, traits)| (*name, answer(traits)));
            assert_eq!(verdict(encoded), expected, "{answers:?}");
        }
    }

    #[test]
    fn memory_follows_the_answer_that_earlier_releases_read() {
        assert_eq!(*answer("epl"), [&answer("o")[..], b"\x01\x01\x01\x02Db"].concat());
    }

    proptest! {
        #[test]
        fn truncated_answer_refutes_nothing(length: prop::sample::Index) {
            let whole = answer("epl");
            prop_assert_eq!(verdict([("host", whole[..length.index(whole.len())].into())]), NOW);
        }
    }
}
