//! Decodes the reports of other agents.

use std::collections::BTreeMap;

use crate::cx::Cx;
use crate::cx::fanout::Answers;
use crate::features::duties::Listing;
use crate::problems::cluster::outages::ReportedOutages;
use crate::problems::reports::gathered::Gathered;
use crate::problems::reports::own;
use villein_core::member::MemberHead;
use villein_core::text::Text;
use villein_model::outages::OutageDigest;
use villein_model::peer::trailer;

/// Reports of other agents that `status` decodes in one input.
const REPORTS_AT_ONCE: usize = 64;

/// Decodes the answers in slices, so that those of a large cluster delay no other input.
#[derive(Debug)]
pub(super) struct Decoder {
    remaining: Answers,
    pub(super) gathered: Gathered,
    pub(super) digests: Vec<(Text, OutageDigest)>,
}

impl Decoder {
    pub(super) fn new(began: i64, listing: Listing, answers: &Answers, cx: &Cx<'_>) -> Decoder {
        let gathered = Gathered {
            at: cx.clock.now,
            window: (began, cx.clock.unix_seconds),
            reports: BTreeMap::new(),
            summary: listing.merged(answers, cx),
            outages: ReportedOutages::default(),
            voters: None,
            jobs: None,
        };
        Decoder { remaining: answers.clone(), gathered, digests: Vec::new() }
    }

    /// Decodes the next slice. Returns whether that was the last one.
    pub(super) fn advance(&mut self, cx: &Cx<'_>) -> bool {
        for (name, answer) in std::iter::from_fn(|| self.remaining.pop_first()).take(REPORTS_AT_ONCE) {
            if let Some(digest) = answer.as_deref().ok().and_then(trailer::outage_digest) {
                self.digests.push((name.clone(), digest));
            }

            // The member may have been forgotten, or replaced by another program, since it was asked.
            if MemberHead::named(cx.node, &name).is_some_and(|member| member.versions.is_agent()) {
                let mut report = own::read(&answer);
                if let Ok(report) = &mut report {
                    // The question has asked for no descriptions, and nothing bounds their size.
                    report.details.descriptions = Vec::new();
                }
                self.gathered.reports.insert(name, report);
            }
        }
        self.is_done()
    }

    pub(super) fn is_done(&self) -> bool {
        self.remaining.is_empty()
    }
}
