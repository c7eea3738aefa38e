//! Collects the voters' views of all leases for a client, and those of the hosts that elect without them.

use super::elections::Survey;
use super::summary::{ReportedOffers, Summary, merged};
use crate::cx::Cx;
use crate::cx::fanout::{Answers, NoAnswer};
use crate::limits::LEASES_LISTED;
use villein_core::lease::Leases;
use villein_core::member::{Member, Status};
use villein_core::text::Text;
use villein_core::time::Instant;
use villein_model::peer::{KnownLease, KnownLeases, Offer, PeerMessage};
use villein_model::voters::why_no_calls;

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

/// List that waits for the answers of the voters.
#[derive(Debug)]
pub(crate) struct Listing {
    offers: ReportedOffers,
    survey: Survey,
    /// The voters, with the knowledge of each or why there is none.
    voters: Vec<(Text, Result<KnownLeases, String>)>,
}

impl Listing {
    /// Makes the questions to the voters. `own` is what this host knows, if it is one of them.
    pub(super) fn new(
        mut own: Option<KnownLeases>,
        offers: Vec<(Text, Offer)>,
        survey: Survey,
        cx: &Cx<'_>,
    ) -> (Listing, Vec<(Member, PeerMessage<'static>)>) {
        let mut listing = Listing { offers: ReportedOffers::new(), survey, voters: Vec::new() };
        add(&mut listing.offers, offers);
        let mut asked: Vec<(Member, PeerMessage<'_>)> = Vec::new();
        for name in cx.voters.names() {
            let known = match cx.node.member(name) {
                _ if **name == *cx.node.name() => {
                    own.take().ok_or(or_if_managed("it has just started", cx).to_owned())
                }
                None => Err("it is not a known member".to_owned()),
                Some(member) if !member.versions.is_agent() => Err(why_no_calls(&member, cx.node).to_owned()),
                Some(member) if matches!(member.status, Status::Alive | Status::Failed) => {
                    asked.push((member, PeerMessage::ListDuties));
                    Err(NoAnswer::TimedOut.to_string())
                }
                Some(member) => Err(format!("its status is '{}'", member.status.name())),
            };
            listing.voters.push((name.clone(), known));
        }
        let others =
            listing.survey.hosts_to_ask(cx).filter(|member| !cx.voters.names().contains(&member.name));
        asked.extend(others.map(|member| (member, PeerMessage::ListDuties)));
        (listing, asked)
    }

    /// Makes one list of their answers.
    pub(crate) fn merged(mut self, answers: &Answers, cx: &Cx<'_>) -> Summary {
        for (name, known) in &mut self.voters {
            let Some(answer) = answers.get(name) else { continue };
            *known = answer.clone().map_err(|why| why.to_string()).and_then(|body| {
                let told = match PeerMessage::decode(&body) {
                    Some(PeerMessage::Leases(known)) => known.map(|known| (known, Vec::new())),
                    Some(PeerMessage::Duties(known, offers)) => Some((known, offers)),
                    Some(PeerMessage::Reported(report)) => report.voter,
                    _ => return Err("its agent does not support leases".to_owned()),
                };
                let (known, offers) =
                    told.ok_or(or_if_managed("its own lease_voters does not list it as a voter", cx))?;
                add(&mut self.offers, offers);
                Ok(known)
            });
        }
        let mut summary = merged(self.voters, &self.offers, cx);
        self.survey.complete(&mut summary, &self.offers, answers, cx);
        summary
    }
}

/// Why a host in the list does not vote: this reason, or the one that applies to a managed list.
fn or_if_managed(why: &'static str, cx: &Cx<'_>) -> &'static str {
    if cx.voters.managed().is_some() {
        // Its answer is the same in both cases.
        "it has just started, or has lost its state and has not been taken back yet"
    } else {
        why
    }
}

/// Takes note of offers. The first word about a host counts, because this host knows itself best.
fn add(all: &mut ReportedOffers, offers: Vec<(Text, Offer)>) {
    for (node, offer) in offers {
        all.entry(offer.name.clone()).or_default().entry(node).or_insert(offer);
    }
}
