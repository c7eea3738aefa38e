//! Rounds that ask only the hosts which a client names, for a question about their instances.
//!
//! Invariant: their answers serve only that client. They are never kept, because they say nothing of the other hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::decoder::Decoder;
use super::{jobs, overview};
use crate::cx::Cx;
use crate::cx::fanout::Answers;
use crate::cx::ids::FanOutOwner;
use crate::cx::request::{RequestId, Response};
use crate::features::duties::Listing;
use crate::problems::reports::gathered::JobRecords;
use crate::problems::reports::own::can_report;
use crate::view::View;
use villein_core::text::Text;
use villein_core::time::Instant;
use villein_model::peer::PeerMessage;

/// Partial rounds in progress. Further clients share a round of all hosts, so that no number of them displaces other fan-outs.
const PARTIAL_ROUNDS: usize = 4;

/// The rounds in progress, by the numbers of their fan-outs.
#[derive(Debug, Default)]
pub(super) struct PartialRounds(BTreeMap<u64, Round>);

#[derive(Debug)]
struct Round {
    client: RequestId,
    stage: Stage,
    /// Until when the records of jobs are awaited. A job may have the name of a service.
    awaits_jobs_until: Option<Instant>,
}

#[derive(Debug)]
enum Stage {
    /// The hosts were asked at this time of day.
    Asked(i64, Box<Listing>),
    Answered(Box<Decoder>),
}

impl PartialRounds {
    pub(super) fn has_room(&self) -> bool {
        self.0.len() < PARTIAL_ROUNDS
    }

    pub(super) fn begin(&mut self, client: RequestId, hosts: &[Text], view: View<'_>, cx: &mut Cx<'_>) {
        let names: BTreeSet<&Text> = hosts.iter().collect();
        let members = names.into_iter().filter_map(|name| cx.node.member(name));
        let asked: Vec<_> = members
            .filter(|member| can_report(member, cx))
            .map(|member| (member, PeerMessage::Report { has_details: false }))
            .collect();
        let number = cx.fan_out(FanOutOwner::Status, asked);

        let (listing, _) = view.features.duties.report().listing(cx);
        let stage = Stage::Asked(cx.clock.unix_seconds, listing.into());
        let awaits_jobs_until = jobs::read_for_round(cx);
        self.0.insert(number, Round { client, stage, awaits_jobs_until });
    }

    /// Returns whether these are the answers of a partial round.
    pub(super) fn on_answers(&mut self, number: u64, answers: &Answers, cx: &Cx<'_>) -> bool {
        let Some(round) = self.0.remove(&number) else { return false };
        let Stage::Asked(began, listing) = round.stage else { unreachable!("a fan-out ends once") };
        let stage = Stage::Answered(Decoder::new(began, *listing, answers, cx).into());
        self.0.insert(number, Round { stage, ..round });
        true
    }

    pub(super) fn on_jobs(&mut self) {
        for round in self.0.values_mut() {
            round.awaits_jobs_until = None;
        }
    }

    /// Decodes the next reports, and answers the clients whose rounds are complete.
    pub(super) fn advance(&mut self, jobs: Option<&Arc<JobRecords>>, view: View<'_>, cx: &mut Cx<'_>) {
        self.0.retain(|_, round| {
            round.awaits_jobs_until.take_if(|until| *until <= cx.clock.now);
            let Stage::Answered(decoder) = &mut round.stage else { return true };
            if !decoder.advance(cx) || round.awaits_jobs_until.is_some() {
                return true;
            }

            decoder.gathered.jobs = jobs.cloned();
            let status = overview::of_instances(&decoder.gathered, view, cx);
            cx.respond(round.client, Response::Status(Arc::new(status)));
            false
        });
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.0.values().filter_map(Round::deadline).min()
    }
}

impl Round {
    fn deadline(&self) -> Option<Instant> {
        match &self.stage {
            Stage::Asked(..) => None,
            Stage::Answered(decoder) if decoder.is_done() => self.awaits_jobs_until.or(Some(Instant::ORIGIN)),
            Stage::Answered(_) => Some(Instant::ORIGIN),
        }
    }
}
