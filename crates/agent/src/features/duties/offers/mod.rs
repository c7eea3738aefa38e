//! The duties that hosts have configured, and why they cannot run them.
//!
//! A host that cannot run a duty asks for no lease, so the leases alone would not show it. Each host sends the voters its
//! offers when they change, and whenever a voter announces its list: at its start and every minute. `table` keeps all that
//! this host knows of the offers of others.
//!
//! Invariant: no lease of the voters depends on an offer.

mod table;

pub(crate) use self::table::AddressSet;
pub(super) use self::table::OfferTable;
use super::guards::FROZEN;
use super::{Duties, LEASE_MARK, address};
use crate::cx::Cx;
use crate::cx::effect::ReplyTo;
use crate::limits::{LEASES_LISTED, OFFER_REASON};
use std::collections::BTreeMap;
use villein_core::command::Command;
use villein_core::limits::LEASE_NAME;
use villein_core::member::{MemberHead, Status};
use villein_core::text::Text;
use villein_model::limits::PROBLEM_NAMES;
use villein_model::peer::{Offer, PeerMessage};

/// Offers in a datagram. They fit with the longest names and reasons.
const OFFERS_AT_ONCE: usize = 3;

/// Offers of this host, and those that it knows of.
#[derive(Debug, Default)]
pub(super) struct Offers {
    own: Vec<Offer>,
    /// Those of this host that do not concern the voters.
    without_quorum: Vec<Offer>,
    pub(super) table: OfferTable,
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
        let member = cx.node.member(voter).filter(|member| member.versions.is_agent() && *voter != *from);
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

    pub(super) fn receive(&mut self, from: &[u8], sum: u32, mut offers: Vec<Offer>, cx: &Cx<'_>) {
        if cx.node.member(from).is_some() {
            offers.retain(|offer| offer.name.len() <= LEASE_NAME && offer.why.len() <= OFFER_REASON);
            self.table.on_reports(from, sum, offers, cx.clock.now);
        }
    }

    pub(super) fn own_offer(&self, duty: &[u8]) -> Option<&Offer> {
        self.own.iter().chain(&self.without_quorum).find(|offer| *offer.name == *duty)
    }

    /// Why this host cannot run a duty.
    pub(super) fn own_blocker(&self, duty: &[u8]) -> Option<&Text> {
        self.own_offer(duty).map(|offer| &offer.why).filter(|why| !why.is_empty())
    }

    /// Offers with their hosts: of each duty a few for each reason.
    pub(super) fn known(&self, cx: &Cx<'_>) -> Vec<(Text, Offer)> {
        let mut all: Vec<(Text, Offer)> =
            self.own.iter().map(|offer| (cx.node.name().into(), offer.clone())).collect();

        let mut reports = self.table.reports(cx);
        reports.sort_by_key(|(host, _)| *host);
        for (host, offer) in reports {
            let offer = match MemberHead::named(cx.node, host).map(|member| member.status) {
                Some(Status::Alive) => offer.clone(),
                Some(Status::Failed) => {
                    Offer { name: offer.name.clone(), why: "the agent has failed".into(), is_stuck: false }
                }
                _ => continue,
            };
            all.push((host.clone(), offer));
        }

        let mut alike = BTreeMap::<(Text, Text), usize>::new();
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
        names.sort();
        names.dedup();
        let offer = |name: &Text| {
            let refused = || self.clients.values().find(|client| client.name == *name)?.blocker.as_deref();
            let (why, is_stuck) = match self.guards.blocker(name) {
                Some(hindrance) => hindrance,
                None if !takes_work => (&b"the host is out of service (drain or host check)"[..], false),
                None if self.guards.frozen().any(|duty| duty == name) => (FROZEN.as_bytes(), false),
                None => (
                    refused().or_else(|| self.standby_failure(name).map(str::as_bytes)).unwrap_or_default(),
                    false,
                ),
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
