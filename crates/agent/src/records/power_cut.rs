//! Asks whether a departure that this agent has missed may have had no witness, because all hosts were down (native.md 7).
//!
//! Invariant: only an agent that would know rules that out. Without an answer, the departure counts from now.

use std::collections::{BTreeMap, BTreeSet};

use crate::cx::Cx;
use crate::cx::fanout::Answers;
use crate::cx::ids::FanOutOwner;
use crate::limits::OUTAGE_WITNESSES;
use villein_core::member::MemberHead;
use villein_core::text::Text;
use villein_model::outages::DepartureMemory;
use villein_model::peer::{PeerMessage, trailer};
use villein_model::presence::Presence;
use villein_model::service::ServiceName;

/// The answers of other agents, by their names.
pub(super) struct Memories(BTreeMap<Text, DepartureMemory>);

impl Memories {
    pub(super) fn decode(answers: &Answers) -> Memories {
        let decoded = answers.iter().filter_map(|(name, answer)| {
            Some((name.clone(), trailer::departure_memory(answer.as_deref().ok()?)?))
        });
        Memories(decoded.collect())
    }

    /// Whether an agent was present, or none of these hosts has lost the service while it was down.
    pub(super) fn rule_out<'a>(
        &self,
        service: &ServiceName,
        mut hosts: impl Iterator<Item = &'a Text>,
    ) -> bool {
        let denies_loss = |host| match self.0.get(host).and_then(|memory| memory.own_losses.as_ref()) {
            Some(losses) => !losses.iter().any(|name| service.is(name)),
            None => false,
        };
        self.0.values().any(|memory| memory.is_established) || hosts.all(denies_loss)
    }
}

/// Asks the hosts that have lost instances, and a few other members.
pub(super) fn ask(hosts: &BTreeSet<Text>, cx: &mut Cx<'_>) {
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
    let hosts = hosts.iter().map(Text::as_bytes).filter(|host| running.contains(host));
    chosen.extend(hosts.take(OUTAGE_WITNESSES));

    let members: Vec<_> = chosen.into_iter().filter_map(|name| cx.node.member(name)).collect();
    cx.fan_out(FanOutOwner::Departures, members.into_iter().map(|member| (member, PeerMessage::ListOutages)));
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use villein_model::outages::Outages;

    /// The answer of an agent whose host has lost these services. It cannot tell with `None`.
    fn answer(is_established: bool, losses: Option<&[&str]>) -> Box<[u8]> {
        let own_losses = losses.map(|names| names.iter().map(|name| (*name).to_owned()).collect());
        let memory = DepartureMemory { is_established, own_losses };
        trailer::with_departure_memory(&PeerMessage::Outages(Outages::default()), &memory)
    }

    /// Whether the answer of this agent rules out that `host` has lost `db` in a power cut.
    fn rules_out(agent: &str, body: Box<[u8]>) -> bool {
        let answers = Answers::from_iter([(agent.into(), Ok(body))]);
        Memories::decode(&answers).rule_out(&ServiceName("db".to_owned()), [Text::from("host")].iter())
    }

    #[test]
    fn power_cut_is_ruled_out_only_by_an_agent_that_would_know() {
        assert!(rules_out("other", answer(true, None)));
        assert!(rules_out("host", answer(true, Some(&["db"]))));
        assert!(rules_out("host", answer(false, Some(&["web"]))));

        assert!(!rules_out("host", answer(false, Some(&["web", "Db"]))));
        assert!(!rules_out("host", answer(false, None)));
        assert!(!rules_out("other", answer(false, Some(&[]))));
        assert!(!rules_out("host", PeerMessage::Outages(Outages::default()).encode()), "it has no trailer");
    }

    proptest! {
        #[test]
        fn truncated_answer_rules_out_nothing(length: prop::sample::Index) {
            let whole = answer(true, Some(&["db"]));
            prop_assert!(!rules_out("host", whole[..length.index(whole.len())].into()));
        }
    }
}
