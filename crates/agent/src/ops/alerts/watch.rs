//! The work of the one host that surveys the cluster: it enters alerts, and has a host deliver them.
//!
//! Invariants: it enters nothing before it has asked the other notifying hosts for their ledgers. Each attempt to deliver
//! follows a survey, and has only the alerts which that survey does not contradict.

use super::changes::Changes;
use super::delivery::all_handlers;
use super::matching::Matching;
use super::news;
use super::partition::{Hold, awaits_review};
use super::survey::Survey;
use crate::cx::Cx;
use crate::limits::{ALERT_POLL, ALERT_SURVEY_MIN, ALERT_SURVEY_PER_HOST};
use crate::ops::status::StatusCollector;
use crate::problems::causes::assessment::Assessment;
use crate::problems::connectivity::may_be_partitioned;
use crate::view::View;
use villein_core::backoff::Backoff;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant, earliest};
use villein_model::alerts::{Alert, AlertId, Ledger, News, State};
use villein_model::leaders::Table;
use villein_model::problem::row::Scope;

/// Longest time between the first failure that a partitioned host sees, and the one that leaves it in the minority.
const ALERT_PARTITION_ONSET: Duration = Duration::from_mins(1);

/// Pause after a failed delivery.
const DELIVERY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_mins(5));

#[derive(Debug, Default)]
pub(super) struct Watch {
    changes: Changes,
    survey: Survey,
    hold: Hold,
    /// Whether this host may have been partitioned at the last survey.
    was_partitioned: bool,
    /// Grows with each change that this agent sees by itself.
    revision: u64,
    /// When the ledger is next exchanged with the other hosts, and whether it ever was.
    pub(super) exchange_at: Instant,
    pub(super) has_exchanged: bool,
    /// The unsent alerts that the last survey has not contradicted.
    pub(super) approved: Vec<News>,
    pub(super) attempt: Option<Attempt>,
    /// Chooses the host of the next attempt. It stays with one whose handlers work.
    turn: usize,
    failures: u32,
    retry_at: Instant,
}

/// A delivery that is awaited.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Attempt {
    pub(super) number: u64,
    pub(super) host: Text,
    /// The alerts that were approved when it began.
    news: Vec<News>,
}

/// The pause between two surveys while nothing changes.
pub(super) fn period(cx: &Cx<'_>) -> Duration {
    ALERT_SURVEY_MIN.max(ALERT_SURVEY_PER_HOST * cx.node.live_nodes() as u32)
}

impl Watch {
    pub(super) fn new(now: Instant) -> Watch {
        let mut watch = Watch { exchange_at: now, retry_at: now, ..Watch::default() };
        watch.survey.request(now);
        watch
    }

    /// Begins a survey if one is due. Returns whether one has ended whose assessment can be trusted.
    pub(super) fn poll_survey(
        &mut self,
        status: &mut StatusCollector,
        view: View<'_>,
        cx: &mut Cx<'_>,
    ) -> bool {
        if !self.has_exchanged {
            return false;
        }

        let revision =
            cx.changes() + view.features.duties.report().terms().revision() + u64::from(cx.stale.is_some());
        if std::mem::replace(&mut self.revision, revision) != revision {
            self.survey.request(self.survey.began + period(cx) / 6);
        }
        if !self.survey.poll(status, view, cx) {
            return false;
        }

        // These states pass within moments, and hide problems meanwhile.
        let is_settling = cx.stale_services().is_some_and(|reason| !super::is_lasting(reason, view, cx));
        self.survey.request(if is_settling {
            cx.clock.now + ALERT_POLL
        } else {
            self.survey.began + period(cx)
        });
        !is_settling
    }

    /// Enters the news that are due, and chooses one of the notifying `hosts` to deliver what is unsent.
    pub(super) fn follow(
        &mut self,
        assessment: &Assessment<'_>,
        terms: &Table,
        hosts: &[Text],
        ledger: &mut Ledger,
        cx: &Cx<'_>,
    ) {
        debug_assert!(self.has_exchanged, "another host may know these alerts already");
        ledger.since.get_or_insert(cx.clock.unix_seconds);
        ledger.expire(cx.clock.unix_seconds);

        let is_partitioned = may_be_partitioned(cx);
        match (std::mem::replace(&mut self.was_partitioned, is_partitioned), is_partitioned) {
            // The first failures of a partition may have been entered before it showed as one.
            (false, true) => ledger.make_provisional(
                cx.clock.unix_seconds.saturating_sub_unsigned(ALERT_PARTITION_ONSET.as_secs()),
                hosts,
            ),
            // What this host saw from inside the partition has not lasted in the cluster.
            (true, false) => self.changes = Changes::default(),
            _ => {}
        }

        let matching = Matching::new(&assessment.findings, ledger);
        let mut all = news::of_findings(&assessment.findings, &matching, ledger, cx);
        all.extend(news::of_ends(assessment, &matching, ledger, cx));
        all.extend(news::of_moves(terms, ledger, cx));
        all.retain(|(id, _)| !ledger.get(*id).is_some_and(|known| awaits_review(known, cx)));

        for (id, alert) in self.changes.follow(all, self.survey.began, ledger) {
            self.enter(id, alert, hosts, ledger, cx);
        }
        if let Some((id, alert)) = self.hold.update(self.failures > 0, ledger, cx) {
            self.enter(id, alert, hosts, ledger, cx);
        }
        if let Some(due) = earliest([self.changes.deadline(), self.hold.end()]) {
            self.survey.request(due);
        }

        // A quorum or a leader that is about to return changes nothing that would prompt the next survey.
        let is_recovering = |(id, alert): (AlertId, &Alert)| {
            alert.is_open()
                && alert.host.is_empty()
                && alert.shared().is_none()
                && !matching.is_found(id, alert)
                && !self.changes.contradict(id)
        };
        if ledger.iter().any(is_recovering) {
            self.survey.request(self.survey.began + period(cx) / 6);
        }

        let is_sendable = |(id, alert): &(AlertId, &Alert)| {
            let is_current = match alert.state {
                State::Moved | State::Test => true,
                _ if alert.shared().is_some() => true,
                State::Ended => !matching.is_found(*id, alert),
                // What a host has reported of itself stands while that host is out of sight.
                State::Began | State::Changed => {
                    matching.is_found(*id, alert) || alert.problem().row().scope == Scope::Local
                }
            };
            is_current
                && !self.changes.contradict(*id)
                && !awaits_review(alert, cx)
                && !self.hold.withholds(alert, ledger, cx)
        };
        let approved = ledger.unsent(all_handlers(cx)).filter(is_sendable);
        self.approved = approved.map(|(id, alert)| News { id, sequence: alert.sequence }).collect();
        self.dispatch(hosts, cx);
    }

    fn enter(&mut self, id: AlertId, mut alert: Alert, hosts: &[Text], ledger: &mut Ledger, cx: &Cx<'_>) {
        if may_be_partitioned(cx)
            && let Some(details) = &mut alert.details
        {
            details.side = hosts.to_vec();
        }
        ledger.put(id, alert);

        self.retry_at = cx.clock.now;
        self.exchange_at = cx.clock.now;
    }

    fn dispatch(&mut self, hosts: &[Text], cx: &Cx<'_>) {
        let now = cx.clock.now;
        if self.attempt.is_some() || self.approved.is_empty() {
            return;
        }
        if now < self.retry_at {
            return self.survey.request(self.retry_at);
        }

        self.attempt = Some(Attempt {
            number: AlertId::of(&[cx.node.name(), &now.as_nanos().to_be_bytes()]).0,
            host: hosts[self.turn % hosts.len()].clone(),
            news: self.approved.clone(),
        });
        self.exchange_at = now;
    }

    /// The ledger has unsent alerts that this watch has not entered.
    pub(super) fn on_alerts_added(&mut self, now: Instant) {
        self.retry_at = now;
        self.survey.request(now);
    }

    /// The awaited delivery is over, or its host is gone. What it has left goes to the next host.
    pub(super) fn on_attempt_ended(&mut self, ledger: &Ledger, cx: &Cx<'_>) {
        let Some(attempt) = self.attempt.take() else { return };
        let now = cx.clock.now;
        self.exchange_at = now;

        let is_left =
            |news: &News| ledger.current(*news).is_some_and(|alert| alert.unsent & all_handlers(cx) != 0);
        if attempt.news.iter().any(is_left) {
            self.retry_at = now + DELIVERY_BACKOFF.nth(self.failures);
            self.turn += 1;
            self.failures = self.failures.saturating_add(1);
        } else {
            self.failures = 0;
        }

        if ledger.unsent(all_handlers(cx)).next().is_some() {
            self.survey.request(self.retry_at.max(now));
        }
    }

    pub(super) fn deadline(&self, is_exchanging: bool) -> Option<Instant> {
        let survey = if self.has_exchanged { self.survey.deadline() } else { None };
        earliest([survey, (!is_exchanging).then_some(self.exchange_at)])
    }
}
