//! Knowledge of the voters about all leases, gathered for a client.

use super::summary::{Offered, merged};
use crate::cx::Cx;
use crate::errand::{Errand, LeaseErrand, Ticket};
use crate::limits::LEASES_LISTED;
use crate::survey::{Answers, SILENT, Survey, Topic};
use crate::words::{KnownLease, KnownLeases, Offer, Words};
use villein_core::lease::Leases;
use villein_core::member::{Member, Status};
use villein_core::text::Text;
use villein_core::time::Instant;

/// Knowledge of this host as a voter; `None` if it is none.
pub(super) fn own(leases: &Leases, now: Instant) -> Option<KnownLeases> {
    let lease = |known: villein_core::lease::Known<'_>| KnownLease {
        name: known.name.clone(),
        holders: (known.holders.iter())
            .map(|(node, number, since)| ((*node).clone(), *number, now.since(*since).as_secs()))
            .collect(),
        waiting: known.waiting.iter().map(|node| (*node).clone()).collect(),
    };
    Some(KnownLeases {
        list: leases.terms().list(),
        abstains: leases.abstains(now),
        leases: leases.known()?.take(LEASES_LISTED).map(lease).collect(),
    })
}

/// The command that a list is gathered for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Occasion {
    Duties,
    Doctor,
}

/// Request of a client that waits for the voters.
#[derive(Debug)]
pub(crate) struct Listing {
    client: Ticket,
    occasion: Occasion,
    offers: Offered,
    /// The voters, with the knowledge of each or why there is none.
    voters: Vec<(Text, Result<KnownLeases, String>)>,
}

impl Listing {
    /// Asks all voters. `own` is what this host knows, if it is one of them.
    pub(super) fn begin(
        (client, occasion): (Ticket, Occasion),
        mut own: Option<KnownLeases>,
        offers: Vec<(Text, Offer)>,
        cx: &mut Cx<'_>,
    ) {
        let mut listing = Listing { client, occasion, offers: Offered::new(), voters: Vec::new() };
        add(&mut listing.offers, offers);
        let mut asked: Vec<(Member, Words<'_>)> = Vec::new();
        for name in &cx.config.lease_voters {
            let known = match cx.node.member(name) {
                _ if **name == *cx.node.name() => own.take().ok_or("it has just started".to_owned()),
                None => Err("this agent knows no such member".to_owned()),
                Some(member) if !member.versions.take_calls() => {
                    Err("its agent knows no leases: it is one of Serf or an older Villein".to_owned())
                }
                Some(member) if matches!(member.status, Status::Alive | Status::Failed) => {
                    let question =
                        if member.versions.can_heed() { Words::ListDuties } else { Words::ListLeases };
                    asked.push((member, question));
                    Err(SILENT.to_owned())
                }
                Some(member) => Err(format!("it has the status '{}'", member.status.name())),
            };
            listing.voters.push((name.clone(), known));
        }
        Survey::begin(Topic::Duties(listing), asked, cx);
    }

    /// Answers the client.
    pub(crate) fn answer(mut self, answers: &Answers, cx: &mut Cx<'_>) {
        for (name, known) in &mut self.voters {
            let Some(answer) = answers.get(name) else { continue };
            *known = answer.clone().and_then(|body| match Words::decode(&body) {
                Some(Words::Leases(Some(known))) => Ok(known),
                Some(Words::Duties(known, offers)) => {
                    add(&mut self.offers, offers);
                    Ok(known)
                }
                Some(Words::Leases(None)) => {
                    Err("it is no voter, says its own configuration (lease_voters)".to_owned())
                }
                _ => Err("its agent knows no leases".to_owned()),
            });
        }
        let duties = merged(self.voters, &self.offers, cx);
        cx.errand(Errand::Lease(match self.occasion {
            Occasion::Duties => LeaseErrand::TellList(self.client, duties),
            Occasion::Doctor => LeaseErrand::Examine(self.client, duties),
        }));
    }
}

/// Takes note of offers. The first word about a host counts, because this host knows itself best.
fn add(all: &mut Offered, offers: Vec<(Text, Offer)>) {
    for (node, offer) in offers {
        all.entry(offer.name.clone()).or_default().entry(node).or_insert(offer);
    }
}
