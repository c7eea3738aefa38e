//! Knowledge of the voters about all leases, gathered for a client.
//!
//! Each voter is asked in a call of its own.
//! Invariant: a client is answered once, after [`LISTING`] at the latest.

use super::address;
use super::summary::{Offered, merged};
use crate::cx::Cx;
use crate::errand::{Errand, LeaseErrand, Ticket, Waiter};
use crate::limits::{LEASES_LISTED, LISTING, LISTINGS};
use crate::words::{KnownLease, KnownLeases, Offer, Words};
use std::collections::BTreeMap;
use villein_core::command::{Command, Reply};
use villein_core::io::StreamId;
use villein_core::lease::Leases;
use villein_core::member::{CallNews, Status};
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

/// Identifies a question to a voter: the request of the client, and the place of the voter in the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Asked(u64, usize);

/// The command that a list is gathered for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Occasion {
    Duties,
    Doctor,
}

/// Requests of clients that are not answered yet.
#[derive(Debug, Default)]
pub(super) struct Listing {
    next: u64,
    rounds: BTreeMap<u64, Round>,
}

#[derive(Debug)]
struct Round {
    client: Ticket,
    occasion: Occasion,
    offers: Offered,
    until: Instant,
    /// The voters, with the answer of each or why there is none.
    voters: Vec<(Text, Answer)>,
    calls: BTreeMap<StreamId, usize>,
}

/// Answer of a voter.
#[derive(Debug)]
pub(super) enum Answer {
    Awaited,
    Missing(String),
    Known(KnownLeases),
}

impl Listing {
    /// Asks all voters. `own` is what this host knows, if it is one of them.
    pub(super) fn begin(
        &mut self,
        (client, occasion): (Ticket, Occasion),
        own: Option<KnownLeases>,
        offers: Vec<(Text, Offer)>,
        cx: &mut Cx<'_>,
    ) {
        let number = self.next;
        self.next += 1;
        let mut own = own;
        let mut voters = Vec::new();
        for (place, name) in cx.config.lease_voters.clone().into_iter().enumerate() {
            let answer = if *name == *cx.node.name() {
                own.take().map_or_else(|| Answer::Missing("it has just started".to_owned()), Answer::Known)
            } else {
                match cx.node.member(&name) {
                    None => Answer::Missing("this agent knows no such member".to_owned()),
                    Some(member) if !member.versions.take_calls() => Answer::Missing(
                        "its agent knows no leases: it is one of Serf or an older Villein".to_owned(),
                    ),
                    Some(member) if matches!(member.status, Status::Alive | Status::Failed) => {
                        let question =
                            if member.versions.can_heed() { Words::ListDuties } else { Words::ListLeases };
                        let call = Command::Call { to: address(&member), body: question.encode() };
                        cx.command(Waiter::Voter(Asked(number, place)), call);
                        Answer::Awaited
                    }
                    Some(member) => Answer::Missing(format!("it has the status '{}'", member.status.name())),
                }
            };
            voters.push((name, answer));
        }
        let until = cx.clock.now + LISTING;
        let mut round =
            Round { client, occasion, offers: Offered::new(), until, voters, calls: BTreeMap::new() };
        round.add(offers);
        self.rounds.insert(number, round);
        if self.rounds.len() > LISTINGS
            && let Some((_, oldest)) = self.rounds.pop_first()
        {
            oldest.answer(cx);
        }
        self.answer(cx);
    }

    pub(super) fn on_calling(&mut self, Asked(number, place): Asked, reply: &Reply) {
        let Some(round) = self.rounds.get_mut(&number) else { return };
        match reply {
            Reply::Calling { call } => drop(round.calls.insert(*call, place)),
            _ => round.voters[place].1 = Answer::Missing("this agent has too many calls open".to_owned()),
        }
    }

    /// Handles what happens in a call. Returns whether the call is one of this part.
    pub(super) fn on_call(&mut self, call: StreamId, news: &CallNews, cx: &mut Cx<'_>) -> bool {
        let Some(round) = self.rounds.values_mut().find(|round| round.calls.contains_key(&call)) else {
            return false;
        };
        let place = round.calls.remove(&call).expect("it was found");
        round.voters[place].1 = match news {
            CallNews::Lost(why) => Answer::Missing(format!("it does not answer: {why}")),
            CallNews::Heard { body, .. } => {
                cx.command(Waiter::Nobody, Command::HangUp(call));
                match Words::decode(body) {
                    Some(Words::Leases(Some(known))) => Answer::Known(known),
                    Some(Words::Duties(known, offers)) => {
                        round.add(offers);
                        Answer::Known(known)
                    }
                    Some(Words::Leases(None)) => Answer::Missing(
                        "it is no voter, says its own configuration (lease_voters)".to_owned(),
                    ),
                    _ => Answer::Missing("its agent knows no leases".to_owned()),
                }
            }
        };
        self.answer(cx);
        true
    }

    pub(super) fn on_tick(&mut self, cx: &mut Cx<'_>) {
        let now = cx.clock.now;
        for round in self.rounds.values_mut().filter(|round| round.until <= now) {
            for (_, answer) in &mut round.voters {
                if matches!(answer, Answer::Awaited) {
                    *answer = Answer::Missing("it does not answer".to_owned());
                }
            }
            for call in std::mem::take(&mut round.calls).into_keys() {
                cx.command(Waiter::Nobody, Command::HangUp(call));
            }
        }
        self.answer(cx);
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.rounds.values().map(|round| round.until).min()
    }

    /// Answers the clients for whom no answer is missing.
    fn answer(&mut self, cx: &mut Cx<'_>) {
        let is_over = |_: &u64, round: &mut Round| {
            !round.voters.iter().any(|(_, answer)| matches!(answer, Answer::Awaited))
        };
        let over: Vec<Round> = self.rounds.extract_if(.., is_over).map(|(_, round)| round).collect();
        for round in over {
            round.answer(cx);
        }
    }
}

impl Round {
    /// Takes note of offers. The first word about a host counts, because this host knows itself best.
    fn add(&mut self, offers: Vec<(Text, Offer)>) {
        for (node, offer) in offers {
            self.offers.entry(offer.name.clone()).or_default().entry(node).or_insert(offer);
        }
    }

    fn answer(self, cx: &mut Cx<'_>) {
        let duties = merged(self.voters, &self.offers, cx);
        cx.errand(Errand::Lease(match self.occasion {
            Occasion::Duties => LeaseErrand::TellList(self.client, duties),
            Occasion::Doctor => LeaseErrand::Examine(self.client, duties),
        }));
    }
}
