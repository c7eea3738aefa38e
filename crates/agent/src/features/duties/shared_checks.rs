//! Finds out whether a standby can pass the check of a duty with `may_fail` (leaders.md 4.1).
//!
//! Such a check may ask whether a host is healthy, which all hosts can pass, or whether it is the primary, which only the
//! leader can. A failing standby is a problem only in the first case. A check is *shared* once more hosts than the duty has
//! leaders have passed it side by side.
//!
//! Invariant: each of those hosts has passed [`SHARED_PASSES`] runs in a row after it saw that the others pass. So a former
//! primary whose last result is merely old proves nothing.

use super::guards::Guards;
use super::offers::OfferTable;
use super::{Duties, LeaseState, launch};
use crate::cx::Cx;
use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use villein_config::entry::duty::DutyRule;
use villein_config::guard::protocol;
use villein_core::text::Text;
use villein_model::marker::{CheckStage, Marker};
use villein_model::presence::Presence;
use xxhash_rust::xxh64::xxh64;

/// Checks that the hosts of a duty with `may_fail` must pass side by side, to show that a standby can pass at all.
const SHARED_PASSES: u32 = 3;

/// The duties whose check this host has seen shared, each with the fingerprint of that check.
pub(super) type Proofs = Vec<(Text, u64)>;

#[derive(Debug, Default)]
pub(super) struct SharedChecks(BTreeMap<Text, Comparison>);

/// The state of one duty.
#[derive(Debug, Default)]
struct Comparison {
    /// Another check may ask another question, so the proof ends with this fingerprint.
    check: u64,
    /// The runs that have passed here in a row.
    passes: u32,
    /// Their number when enough other hosts were first seen passing.
    overlap_began: Option<u32>,
    /// Whether this host has taken part in a proof.
    is_proven: bool,
    /// Whether any host of the duty has.
    is_shared: bool,
    /// Whether all have. Then nobody needs the results of this host any more.
    is_settled: bool,
}

impl SharedChecks {
    pub(super) fn restore(&mut self, proofs: Proofs) {
        for (duty, check) in proofs {
            self.0.insert(duty, Comparison { check, is_proven: true, ..Comparison::default() });
        }
    }

    pub(super) fn proofs(&self) -> Proofs {
        let proven = self.0.iter().filter(|(_, comparison)| comparison.is_proven);
        proven.map(|(duty, comparison)| (duty.clone(), comparison.check)).collect()
    }

    /// Takes the results of the guards. Returns whether they call for a review.
    pub(super) fn count_passes(&mut self, guards: &Guards) -> bool {
        let mut has_news = false;
        for (duty, comparison) in &mut self.0 {
            let passes = guards.passes(duty);
            if passes < comparison.passes {
                comparison.overlap_began = None;
            }
            has_news |= passes != comparison.passes && !comparison.is_settled;
            comparison.passes = passes;
        }
        has_news
    }

    /// Compares this host's results with the markers of the others. Returns the markers of this host.
    pub(super) fn review(&mut self, offers: &OfferTable, cx: &Cx<'_>) -> Vec<Marker> {
        let mut before = std::mem::take(&mut self.0);
        let mut markers = Vec::new();
        for rule in cx.settings.dynamic.duties.iter().filter(|rule| rule.may_fail && rule.check.is_some()) {
            let check = fingerprint(rule);
            let known = before.remove(&rule.name).filter(|known| known.check == check);
            let mut comparison = known.unwrap_or(Comparison { check, ..Comparison::default() });

            comparison.compare(rule, offers, cx);
            markers.extend(comparison.stages().map(|stage| Marker::Check { duty: rule.name.clone(), stage }));
            self.0.insert(rule.name.clone(), comparison);
        }
        markers
    }

    pub(super) fn is_shared(&self, duty: &Text) -> bool {
        self.0.get(duty).is_some_and(|comparison| comparison.is_shared)
    }
}

impl Comparison {
    fn compare(&mut self, rule: &DutyRule, offers: &OfferTable, cx: &Cx<'_>) {
        let others = || offers.listed_hosts(&rule.name).filter(|host| ***host != *cx.node.name());
        let has_reached = |host: &Text, stage| {
            cx.lists
                .get(host)
                .is_some_and(|list| Marker::Check { duty: rule.name.clone(), stage }.is_in(list))
        };
        // The list of a host that is down stays as it was, until that host has confirmed it after its return.
        let have_enough_reached = |stage| {
            let mut hosts = others().filter(|host| {
                has_reached(host, stage)
                    && Presence::of(host, cx.node) == Presence::Running
                    && cx.confirmed_list(host).is_some()
            });
            hosts.nth(usize::from(rule.at_most).saturating_sub(1)).is_some()
        };

        if self.passes > 0 && have_enough_reached(CheckStage::Passing) {
            self.overlap_began.get_or_insert(self.passes);
        } else {
            self.overlap_began = None;
        }

        self.is_proven |= self.has_overlapped() && have_enough_reached(CheckStage::Overlapping);
        self.is_shared = self.is_proven || others().any(|host| has_reached(host, CheckStage::Shared));
        self.is_settled = self.is_proven && others().all(|host| has_reached(host, CheckStage::Shared));
    }

    fn has_overlapped(&self) -> bool {
        self.overlap_began.is_some_and(|began| self.passes.saturating_sub(began) >= SHARED_PASSES)
    }

    /// The stages that this host announces.
    fn stages(&self) -> impl Iterator<Item = CheckStage> {
        let all = [
            (CheckStage::Passing, !self.is_settled && self.passes > 0),
            (CheckStage::Overlapping, !self.is_settled && self.has_overlapped()),
            (CheckStage::Shared, self.is_proven),
        ];
        all.into_iter().filter(|(_, is_reached)| *is_reached).map(|(stage, _)| stage)
    }
}

/// Identifies what a check asks, whatever its timing and this host's address are. It is stored, so it hashes the stable form
/// that guards get.
fn fingerprint(rule: &DutyRule) -> u64 {
    xxh64(&protocol::encode(&launch::settings(rule, Ipv4Addr::UNSPECIFIED.into()).check), 0)
}

impl Duties {
    /// How this host fails a shared check as a standby. It could still take over, but would probably not serve.
    pub(super) fn standby_failure(&self, duty: &Text) -> Option<&str> {
        if !self.standbys.shared_checks.is_shared(duty)
            || matches!(self.states.get(duty), Some(LeaseState::Held(_)))
        {
            return None;
        }
        self.guards.degraded().find(|(name, _)| *name == duty).map(|(_, why)| why)
    }
}
