//! The work of the one host that surveys the cluster: it enters alerts, and has a host deliver them.
//!
//! Invariant: it enters nothing before it has asked the other notifying hosts for their ledgers.

use super::changes::Changes;
use crate::cx::Cx;
use crate::limits::{ALERT_POLL, ALERT_RETRY, ALERT_SURVEY};
use crate::model::alerts::Ledger;
use crate::ops::View;
use crate::ops::status::StatusCollector;
use villein_core::internal::earliest;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};

#[derive(Debug)]
pub(super) struct Watch {
    changes: Changes,
    survey: Survey,
    /// What this agent saw by itself when the last survey began, and when that was.
    seen: (u64, Instant),
    /// When the ledger is next exchanged with the other hosts, and whether it ever was.
    pub(super) exchange_at: Instant,
    pub(super) has_exchanged: bool,
    /// The delivery that is awaited, and its host.
    pub(super) attempt: Option<(u64, Text)>,
    /// Chooses that host. It stays with one whose handlers work.
    turn: usize,
    failures: u32,
    retry_at: Instant,
}

#[derive(Clone, Copy, Debug)]
enum Survey {
    DueAt(Instant),
    Running,
}

/// The pause between two surveys while nothing changes.
pub(super) fn period(cx: &Cx<'_>) -> Duration {
    let [shortest, for_each_host] = ALERT_SURVEY;
    shortest.max(for_each_host * cx.node.live_nodes() as u32)
}

impl Watch {
    pub(super) fn new(now: Instant) -> Watch {
        Watch {
            changes: Changes::default(),
            survey: Survey::DueAt(now),
            seen: (0, now),
            exchange_at: now,
            has_exchanged: false,
            attempt: None,
            turn: 0,
            failures: 0,
            retry_at: now,
        }
    }

    /// Begins or ends a survey. Returns whether the ledger has changed.
    pub(super) fn survey(
        &mut self,
        ledger: &mut Ledger,
        status: &mut StatusCollector,
        view: View<'_>,
        cx: &mut Cx<'_>,
    ) -> bool {
        let now = cx.clock.now;
        if !self.has_exchanged {
            return false;
        }
        let terms = view.features.duties.report().terms();
        let seen = cx.changes() + terms.revision() + u64::from(cx.stale.is_some());
        if let Survey::DueAt(due) = &mut self.survey {
            if seen != self.seen.0 {
                *due = (*due).min(self.seen.1 + period(cx) / 6);
            }
            // The answers of an earlier round could not show that a change has lasted.
            *due = (*due).max(status.next_round());
            if now < *due {
                return false;
            }
            (self.survey, self.seen) = (Survey::Running, (seen, now));
            status.survey(view, cx);
        }
        let Some(assessment) = status.assessment(view, cx) else { return false };
        let is_new = ledger.since.is_none();
        ledger.since.get_or_insert(cx.clock.unix_seconds);
        ledger.expire(cx.clock.unix_seconds);
        // These states pass within moments, and hide problems meanwhile.
        let is_settling = cx.stale_services().is_some_and(|reason| !super::is_lasting(reason, view, cx));
        let has_news = !is_settling && self.changes.follow((&assessment, self.seen.1), terms, ledger, cx);
        let next = if is_settling { now + ALERT_POLL } else { self.seen.1 + period(cx) };
        self.survey =
            Survey::DueAt(self.changes.deadline().filter(|_| !is_settling).map_or(next, |due| due.min(next)));
        if has_news {
            (self.retry_at, self.exchange_at) = (now, now);
        }
        has_news || is_new
    }

    /// Chooses a host among these if a delivery is due.
    pub(super) fn dispatch(&mut self, hosts: &[Text], number: u64, now: Instant) {
        if self.attempt.is_none() && self.has_exchanged && self.retry_at <= now {
            self.attempt = Some((number, hosts[self.turn % hosts.len()].clone()));
            self.exchange_at = now;
        }
    }

    /// The awaited delivery is over. What it has left goes to the next host.
    pub(super) fn on_attempt_ended(&mut self, has_failed: bool, now: Instant) {
        let [first, longest] = ALERT_RETRY;
        (self.attempt, self.exchange_at) = (None, now);
        if has_failed {
            self.retry_at = now + (first * (1 << self.failures.min(16))).min(longest);
            (self.turn, self.failures) = (self.turn + 1, self.failures.saturating_add(1));
        } else {
            self.failures = 0;
        }
    }

    pub(super) fn deadline(&self, is_exchanging: bool, has_unsent: bool) -> Option<Instant> {
        let survey = if let Survey::DueAt(due) = self.survey { Some(due) } else { None };
        earliest([
            survey.filter(|_| self.has_exchanged),
            (!is_exchanging).then_some(self.exchange_at),
            (has_unsent && self.has_exchanged && self.attempt.is_none()).then_some(self.retry_at),
        ])
    }
}
