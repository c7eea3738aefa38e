//! Finds the hosts that disagree about a duty's `quorum` (elections.md 5).
//!
//! Invariant: only the hosts without a quorum hold back. No lease of the voters depends on this.

use super::Elections;
use crate::cx::Cx;
use crate::cx::effect::ReplyTo;
use crate::features::duties::{Duties, address, datagram};
use crate::limits::{ELECTION_HOSTS, QUORUM_OFFER_INTERVAL, QUORUM_OFFER_SILENCE};
use crate::model::peer::PeerMessage;
use crate::model::voters::is_alive;
use villein_core::command::Command;
use villein_core::member::Status;
use villein_core::text::Text;
use villein_core::time::Instant;
use villein_sorted::internal::SortedSet;

impl Elections {
    /// Says which duties this host offers with a quorum, to the hosts that offer them without one.
    pub(super) fn send_quorum_offers(&mut self, now: Instant, cx: &mut Cx<'_>) {
        let names = cx.settings.dynamic.duties_with_quorum().map(|rule| &rule.name);
        let disputed: SortedSet<Text> =
            names.filter(|duty| self.roster.hosts(duty).next().is_some()).cloned().collect();
        if disputed == self.disputed && now < self.dispute_at {
            return;
        }
        for duty in disputed.union(&self.disputed) {
            let (from, is_withdrawn) = (cx.node.name(), !disputed.contains(duty));
            let body = datagram(&PeerMessage::QuorumOffer { from, duty, is_withdrawn });
            for host in self.roster.hosts(duty).filter(|host| ***host != *from) {
                if let Some(to) = cx.node.member(host).as_ref().map(address) {
                    cx.command(ReplyTo::Nobody, Command::Tell { to, body: body.clone() });
                }
            }
        }
        (self.disputed, self.dispute_at) = (disputed, now + QUORUM_OFFER_INTERVAL);
    }

    pub(in crate::features::duties) fn on_quorum_offer(
        &mut self,
        from: &[u8],
        duty: &[u8],
        is_withdrawn: bool,
        cx: &Cx<'_>,
    ) {
        let Some(own) = self.own.get_mut(duty) else { return };
        own.quorum_offers.retain(|host, heard| **host != *from && stands(host, *heard, cx));
        if !is_withdrawn && own.quorum_offers.len() < ELECTION_HOSTS {
            own.quorum_offers.insert(from.into(), cx.clock.now);
        }
    }
}

impl Duties {
    /// The other hosts that are known to offer this duty with a quorum.
    pub(super) fn hosts_with_quorum(&self, duty: &Text, cx: &Cx<'_>) -> Vec<Text> {
        let heard = self.elections.own.get(duty).into_iter().flat_map(|own| &own.quorum_offers);
        let heard = heard.filter(|(host, at)| {
            stands(host, **at, cx) && self.elections.roster.hosts(duty).all(|other| other != *host)
        });
        let all: SortedSet<&Text> =
            heard.map(|(host, _)| host).chain(self.leader_with_quorum(duty, cx)).collect();
        all.into_iter().cloned().collect()
    }

    /// Another host that leads this duty under a lease of the voters. That shows hosts of release 0.5 too.
    pub(super) fn leader_with_quorum(&self, duty: &Text, cx: &Cx<'_>) -> Option<&Text> {
        let last = self
            .leaders
            .table
            .slot(duty, 0)
            .last()
            .filter(|term| term.end.is_none() && !term.token.is_elected())?;
        (*last.node != *cx.node.name() && is_alive(&last.node, cx.node)).then_some(&last.node)
    }
}

/// Whether an offer still counts. A host that has failed may lead on the other side of a partition.
fn stands(host: &Text, heard: Instant, cx: &Cx<'_>) -> bool {
    match cx.node.member(host).map(|member| member.status) {
        Some(Status::Failed) => true,
        Some(Status::Left) => false,
        _ => cx.clock.now < heard + QUORUM_OFFER_SILENCE,
    }
}
