//! The duties that hosts have configured, and why they cannot run them.
//!
//! A host that cannot run a duty asks for no lease, so the leases alone would not show it. Each host sends the voters its
//! offers when they change, and whenever a voter announces its list: at its start and every minute. Invariant: offers are
//! only displayed; no lease depends on them.

use super::{Duties, LEASE_MARK, address};
use crate::cx::Cx;
use crate::cx::effect::ReplyTo;
use crate::limits::{LEASES_LISTED, OFFER_REASON, OFFER_SILENCE, OFFERS, OFFERS_AT_ONCE, PROBLEM_NAMES};
use crate::model::peer::{Offer, PeerMessage};
use villein_core::command::Command;
use villein_core::limits::LEASE_NAME;
use villein_core::member::Status;
use villein_core::text::Text;
use villein_core::time::Instant;
use villein_sorted::internal::{SortedMap, StableSort};

/// Offers of this host, and those that it has heard as a voter.
#[derive(Debug, Default)]
pub(super) struct Offers {
    own: Vec<Offer>,
    /// Those of this host that do not concern the voters.
    without_quorum: Vec<Offer>,
    heard: SortedMap<Text, PeerOffers>,
    /// The offers of all those hosts together.
    count: usize,
}

/// Last offers of another host, by name.
#[derive(Debug, Default)]
struct PeerOffers {
    sum: u32,
    at: Instant,
    offers: SortedMap<Text, Offer>,
}

impl Offers {
    /// Tells the offers of this host once more, if there are any and this node is a voter.
    pub(super) fn repeat(&self, node: &[u8], cx: &mut Cx<'_>) {
        if !self.own.is_empty() && cx.voters.includes(node) {
            self.send(node, cx);
        }
    }

    fn send(&self, voter: &[u8], cx: &mut Cx<'_>) {
        let from = cx.node.name().to_vec();
        let member = cx.node.member(voter).filter(|member| member.versions.can_heed() && *voter != *from);
        let Some(to) = member.as_ref().map(address) else { return };
        let words = |sum, offers: &[Offer]| {
            PeerMessage::Offers { from: &from, sum, offers: offers.to_vec() }.encode()
        };
        let sum = crc32fast::hash(&words(0, &self.own));
        let none = self.own.is_empty().then_some(&[][..]);
        for part in self.own.chunks(OFFERS_AT_ONCE).chain(none) {
            let body = [&LEASE_MARK[..], &words(sum, part)].concat().into();
            cx.command(ReplyTo::Nobody, Command::Tell { to, body });
        }
    }

    pub(super) fn receive(&mut self, from: &[u8], sum: u32, offers: Vec<Offer>, cx: &Cx<'_>) {
        let mut heard = self.take(from).filter(|heard| heard.sum == sum).unwrap_or_default();
        let kept = self.count + heard.offers.len();
        let is_sound = |offer: &Offer| offer.name.len() <= LEASE_NAME && offer.why.len() <= OFFER_REASON;
        let offers = offers.into_iter().filter(is_sound).take(OFFERS.saturating_sub(kept));
        heard.offers.extend(offers.map(|offer| (offer.name.clone(), offer)));
        if !heard.offers.is_empty() && cx.node.member(from).is_some() {
            self.count += heard.offers.len();
            self.heard.insert(from.into(), PeerOffers { sum, at: cx.clock.now, ..heard });
        }
    }

    pub(super) fn own_offer(&self, duty: &[u8]) -> Option<&Offer> {
        self.own.iter().chain(&self.without_quorum).find(|offer| *offer.name == *duty)
    }

    /// Why this host cannot run a duty.
    pub(super) fn own_blocker(&self, duty: &[u8]) -> Option<&Text> {
        self.own_offer(duty).map(|offer| &offer.why).filter(|why| !why.is_empty())
    }

    /// Forgets a host that is no member any more.
    pub(super) fn forget(&mut self, node: &[u8]) {
        self.take(node);
    }

    fn take(&mut self, node: &[u8]) -> Option<PeerOffers> {
        self.heard.remove(node).inspect(|heard| self.count -= heard.offers.len())
    }

    /// Offers with their hosts: of each duty a few for each reason.
    pub(super) fn known(&self, cx: &Cx<'_>) -> Vec<(Text, Offer)> {
        let mut all: Vec<(Text, Offer)> =
            self.own.iter().map(|offer| (cx.node.name().into(), offer.clone())).collect();
        for (node, heard) in &self.heard {
            let gone = match cx.node.member(node).map(|member| member.status) {
                Some(Status::Failed) => Some("the agent has failed"),
                Some(Status::Alive) if cx.clock.now.since(heard.at) < OFFER_SILENCE => None,
                _ => continue,
            };
            for offer in heard.offers.values() {
                let why = gone.map_or_else(|| offer.why.clone(), Text::from);
                let is_stuck = offer.is_stuck && gone.is_none();
                all.push((node.clone(), Offer { name: offer.name.clone(), why, is_stuck }));
            }
        }
        let mut alike = SortedMap::<(Text, Text), usize>::new();
        all.retain(|(_, offer)| {
            let count = alike.entry((offer.name.clone(), offer.why.clone())).or_default();
            *count += 1;
            // One more than is shown tells the reader that there are others.
            *count <= PROBLEM_NAMES + 1
        });
        all.truncate(LEASES_LISTED);
        all
    }
}

impl Duties {
    /// Tells the voters if the offers of this host have changed.
    pub(super) fn send_offers(&mut self, takes_work: bool, cx: &mut Cx<'_>) {
        let mut names: Vec<&Text> = cx.settings.dynamic.duty_names().collect();
        names.extend(self.guards.stuck());
        names.stable_sort();
        names.dedup();
        let offer = |name: &Text| {
            let refused = || self.clients.values().find(|client| client.name == *name)?.blocker.as_deref();
            let (why, is_stuck) = match self.guards.blocker(name) {
                Some(hindrance) => hindrance,
                None if !takes_work => (&b"the host is out of service (drain or host check)"[..], false),
                None => (refused().unwrap_or_default(), false),
            };
            Offer { name: name.clone(), why: why[..why.len().min(OFFER_REASON)].into(), is_stuck }
        };
        let (without_quorum, own): (Vec<Offer>, Vec<Offer>) =
            names.into_iter().map(offer).partition(|offer| cx.settings.dynamic.elects(&offer.name));
        self.offers.without_quorum = without_quorum;
        if own != self.offers.own {
            self.offers.own = own;
            for voter in cx.voters.all() {
                self.offers.send(voter, cx);
            }
        }
    }
}
