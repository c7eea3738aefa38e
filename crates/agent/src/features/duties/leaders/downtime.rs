//! Dates the end of the terms that a power loss or a crash has interrupted, so that the next move can name the outage.
//!
//! A dying host reports nothing, so a leader stores the time now and then. Invariant: such an end is never dated too late.

use super::Replica;
use crate::cx::Cx;
use villein_core::time::Duration;
use villein_model::leaders::{End, Reason, Term, TermId, outage_between};

/// Interval at which a leader stores that it still runs. An outage after a power loss seems longer by up to this time.
const LEADER_HEARTBEAT: Duration = Duration::from_secs(30);

const WAS_DOWN: &str = "the host or its agent was down";

/// The terms that the previous run has left open long ago.
#[derive(Debug)]
pub(super) struct Downtime {
    /// The last heartbeat of that run, in seconds since 1970.
    since: i64,
    terms: Vec<TermId>,
}

impl Replica {
    /// Called at each renewal of a lease.
    pub(super) fn schedule_heartbeat(&mut self, cx: &Cx<'_>) {
        if stores_heartbeats(cx) {
            self.save_at.get_or_insert(cx.clock.now + LEADER_HEARTBEAT);
        }
    }

    /// The time to store with the terms.
    pub(super) fn heartbeat(&self, cx: &Cx<'_>) -> Option<i64> {
        match &self.downtime {
            // This run may die too before it has ended those terms.
            Some(downtime) => Some(downtime.since),
            None => stores_heartbeats(cx).then_some(cx.clock.unix_seconds),
        }
    }

    /// Takes the heartbeat of the previous run, once its terms are in the table.
    pub(super) fn restore_heartbeat(&mut self, heartbeat: i64, cx: &Cx<'_>) {
        let newest =
            self.table.slots().filter_map(|slot| slot.iter().rfind(|term| *term.node == *cx.node.name()));
        let terms: Vec<TermId> =
            newest.filter(|term| term.end.is_none()).map(|term| term.id.clone()).collect();

        if !terms.is_empty() && outage_between(heartbeat, cx.clock.unix_seconds).is_some() {
            self.downtime = Some(Downtime { since: heartbeat, terms });
        }
    }

    /// Ends the terms of the previous run that no guard has resumed.
    pub(super) fn end_interrupted_terms(&mut self, is_held: impl Fn(&Term) -> bool, cx: &Cx<'_>) {
        let Some(Downtime { since, terms }) = self.downtime.take() else { return };
        for id in terms {
            let Some(term) = self.table.get(&id) else { continue };

            // After an ordinary failover there is no outage to report.
            let successor = self.table.slot(&id.duty, id.slot).iter().find(|next| next.id > id);
            let has_failed_over = successor.is_some_and(|next| outage_between(since, next.began).is_none());
            if term.end.is_some() || is_held(term) || has_failed_over {
                continue;
            }

            let ended =
                Term { end: Some(End { reason: Reason::of_guard(WAS_DOWN), at: since }), ..term.clone() };
            self.announcer.add(id);
            self.merge(vec![ended], cx);
        }
    }
}

/// Only a host that sends notifications pays for the writes.
fn stores_heartbeats(cx: &Cx<'_>) -> bool {
    cx.settings.dynamic.problem_handlers().next().is_some()
}
