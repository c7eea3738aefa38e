//! Gathers the answers for each agent, and hands out long results page by page.
//!
//! Invariant: all pages of a result are from one state of the store.

use std::collections::BTreeMap;

use super::Ticket;

use villein_core::store::kv::{Answer, Answers, Error, Found, Page, ReplicaDetails, batches, limits};
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

/// Weight of the results that are being fetched. Further reads wait until there is room.
const KEPT: usize = 2 * Found::HEAVIEST;

/// Time for which the rest of a result waits.
const KEPT_FOR: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(super) struct Outbox {
    /// Each answer has the number of its question.
    answers: BTreeMap<Recipient, Vec<(u64, Answer)>>,
    results: BTreeMap<Ticket, Kept>,
    pub(super) page_bytes: usize,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Recipient {
    host: Text,
    run: u64,
}

/// A result that an agent fetches page by page.
#[derive(Debug)]
struct Kept {
    found: Found,
    weight: usize,
    until: Instant,
}

impl Default for Outbox {
    fn default() -> Outbox {
        Outbox { answers: BTreeMap::new(), results: BTreeMap::new(), page_bytes: limits::MESSAGE }
    }
}

impl Outbox {
    /// Has this agent get a message, if only an empty one.
    pub(super) fn to(&mut self, host: &Text, run: u64) -> &mut Vec<(u64, Answer)> {
        self.answers.entry(Recipient { host: host.clone(), run }).or_default()
    }

    pub(super) fn answer(&mut self, host: &Text, ticket: Ticket, answer: Answer) {
        self.to(host, ticket.run).push((ticket.number, answer));
    }

    pub(super) fn has_room(&self) -> bool {
        self.results.values().map(|kept| kept.weight).sum::<usize>() < KEPT
    }

    /// Sends the first page again if the result of a repeated question is still there, and returns whether it is.
    pub(super) fn repeat(&mut self, host: &Text, ticket: Ticket, now: Instant) -> bool {
        let Some(applied) = self.results.get(&ticket).map(|kept| kept.found.applied) else { return false };
        self.page(host, ticket, applied, 0, now);
        true
    }

    pub(super) fn finish(&mut self, host: &Text, ticket: Ticket, result: Result<Found, Error>, now: Instant) {
        let weight = result.as_ref().map_or(0, Found::weight);
        match result {
            Ok(found) if weight > self.page_bytes && found.items.len() > 1 => {
                // Only the result of a write can lack room here, and its agent asks again.
                if self.has_room() {
                    let kept = self.results.entry(ticket).or_insert(Kept { found, weight, until: now });
                    let applied = kept.found.applied;
                    self.page(host, ticket, applied, 0, now);
                }
            }
            Ok(found) => self.answer(host, ticket, Answer::Page(Page { found, offset: 0, is_last: true })),
            Err(error) => self.answer(host, ticket, Answer::Refused(error)),
        }
    }

    /// Sends the items from `offset` on, if the result is still the one with this `applied`.
    pub(super) fn page(&mut self, host: &Text, ticket: Ticket, applied: u64, offset: usize, now: Instant) {
        let Some(kept) = self.results.get_mut(&ticket).filter(|kept| kept.found.applied == applied) else {
            return self.answer(host, ticket, Answer::Lost);
        };
        kept.until = now + KEPT_FOR;
        let mut rest = kept.found.items.iter().skip(offset);
        let mut items = Vec::new();
        let mut weight = 0;
        while weight < self.page_bytes
            && let Some(item) = rest.next()
        {
            weight += item.weight();
            items.push(item.clone());
        }
        let page = Page { found: Found { items, ..kept.found }, offset, is_last: rest.next().is_none() };
        if page.is_last {
            self.results.remove(&ticket);
        }
        self.answer(host, ticket, Answer::Page(page));
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.results.retain(|_, kept| now < kept.until);
    }

    pub(super) fn take(
        &mut self,
        leads: Option<u64>,
        applied: u64,
        details: ReplicaDetails,
    ) -> impl Iterator<Item = (Text, Answers)> + use<> {
        std::mem::take(&mut self.answers).into_iter().flat_map(move |(Recipient { host, run }, answers)| {
            let message = move |answers| (host.clone(), Answers { run, leads, applied, answers, details });
            batches(answers, Answer::weight).into_iter().map(message)
        })
    }
}
