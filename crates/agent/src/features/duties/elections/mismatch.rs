//! Finds the hosts that disagree about a duty's `quorum` (elections.md 5).
//!
//! Invariant: only the hosts without a quorum hold back. No lease of the voters depends on this.

use std::collections::BTreeSet;

use super::Elections;
use crate::cx::Cx;
use crate::cx::effect::ReplyTo;
use crate::features::duties::offers::OfferTable;
use crate::features::duties::{Duties, address, datagram};
use crate::limits::QUORUM_OFFER_INTERVAL;
use villein_core::command::Command;
use villein_core::text::Text;
use villein_core::time::Instant;
use villein_model::peer::PeerMessage;
use villein_model::presence::Presence;

impl Elections {
    /// Says which duties this host offers with a quorum, to the hosts that offer them without one.
    pub(super) fn send_quorum_offers(&mut self, offers: &OfferTable, now: Instant, cx: &mut Cx<'_>) {
        let names = cx.settings.dynamic.duties_with_quorum().map(|rule| &rule.name);
        let disputed: BTreeSet<Text> =
            names.filter(|duty| offers.electors(duty).next().is_some()).cloned().collect();
        if disputed == self.disputed && now < self.dispute_at {
            return;
        }
        for duty in disputed.union(&self.disputed) {
            let (from, is_withdrawn) = (cx.node.name(), !disputed.contains(duty));
            let body = datagram(&PeerMessage::QuorumOffer { from, duty, is_withdrawn });
            for host in offers.electors(duty).filter(|host| ***host != *from) {
                if let Some(to) = cx.node.member(host).as_ref().map(address) {
                    cx.command(ReplyTo::Nobody, Command::Tell { to, body: body.clone() });
                }
            }
        }
        self.disputed = disputed;
        self.dispute_at = now + QUORUM_OFFER_INTERVAL;
    }
}

impl Duties {
    pub(in crate::features::duties) fn on_quorum_offer(
        &mut self,
        from: &[u8],
        duty: &[u8],
        is_withdrawn: bool,
        cx: &Cx<'_>,
    ) {
        if self.elections.own.contains_key(duty) {
            self.offers.table.on_objection(from, duty, is_withdrawn, cx);
        }
    }

    /// The other hosts that are known to offer this duty with a quorum.
    pub(super) fn hosts_with_quorum(&self, duty: &Text, cx: &Cx<'_>) -> Vec<Text> {
        let mut all = self.offers.table.objectors(duty, cx);
        all.extend(self.leader_with_quorum(duty, cx));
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
        (*last.node != *cx.node.name() && Presence::of(&last.node, cx.node).is_alive()).then_some(&last.node)
    }
}
