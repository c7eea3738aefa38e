//! Keeps the view of a partitioned host from being sent after the partition has ended (alerts.md 4).
//!
//! A host that reaches at most half of the members cannot tell their failure from its own, so its alerts are *provisional* until
//! they are delivered. A [`Hold`] covers the moments in which its network works again but gossip has not noticed, and a [`Review`]
//! judges what is left once the host is back.
//!
//! Invariant: a provisional alert is sent only while its sender may still be partitioned.

use std::collections::BTreeSet;

use super::delivery::all_handlers;
use super::matching::Matching;
use super::news;
use super::survey::Survey;
use crate::cx::Cx;
use crate::limits::ALERT_SETTLE;
use crate::ops::status::StatusCollector;
use crate::problems::causes::assessment::Assessment;
use crate::problems::connectivity::may_be_partitioned;
use crate::records::history::{ChangeKind, History};
use crate::view::View;
use villein_core::member::Status;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::alerts::{Alert, AlertId, Ledger, State};
use villein_model::problem::row::{Scope, Subject};
use villein_model::problem::{Code, Problem, Severity, listed};
use villein_model::remedy::{self, Remedy};

/// Time in which a host finds its cluster once its network works again: the default `reconnect_interval`, and a margin.
const ALERT_RECONNECT: Duration = Duration::from_secs(40);

/// A host that reaches neither its cluster nor a receiver is probably the partitioned one. It reports only that, and holds
/// back its conclusions about the others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Hold {
    #[default]
    Off,
    /// Until the handlers have had the alert about this host.
    UntilDelivered(AlertId),
    /// The network works, and gossip has until then to find the others.
    Until(Instant),
}

impl Hold {
    /// Called after each survey. Returns the alert about this host, if the hold begins and needs one.
    pub(super) fn update(
        &mut self,
        has_failed: bool,
        ledger: &Ledger,
        cx: &Cx<'_>,
    ) -> Option<(AlertId, Alert)> {
        let is_undelivered = |alert: &Alert| alert.unsent & all_handlers(cx) != 0;
        match *self {
            _ if !may_be_partitioned(cx) => *self = Hold::Off,
            Hold::Until(end) if end <= cx.clock.now => *self = Hold::Off,
            Hold::UntilDelivered(id) if !ledger.get(id).is_some_and(is_undelivered) => {
                *self = Hold::Until(cx.clock.now + ALERT_RECONNECT);
            }
            Hold::Off if has_failed => {
                let blaming =
                    ledger.iter().filter(|(_, alert)| blames_others(alert, cx) && is_undelivered(alert));
                let began = blaming.map(|(_, alert)| alert.time).min()?;

                let problem = isolation(cx);
                let id = isolation_id(cx);
                match ledger.get(id) {
                    Some(open) if open.is_open() && is_undelivered(open) => *self = Hold::UntilDelivered(id),
                    // A message has left this host since it lost the others, so the fault lies with the receiver.
                    Some(open) if open.is_open() => {}
                    known => {
                        *self = Hold::UntilDelivered(id);
                        return Some((
                            id,
                            Alert { began, ..news::of_problem(&cx.node.name().into(), &problem, known, cx) },
                        ));
                    }
                }
            }
            _ => {}
        }
        None
    }

    pub(super) fn withholds(self, alert: &Alert, ledger: &Ledger, cx: &Cx<'_>) -> bool {
        let is_held = match self {
            Hold::Off => false,
            // A handler that works must not wait for one that is broken.
            Hold::UntilDelivered(id) => ledger.get(id).is_some_and(|own| alert.unsent & !own.unsent == 0),
            Hold::Until(_) => true,
        };
        is_held && blames_others(alert, cx)
    }

    pub(super) fn end(self) -> Option<Instant> {
        if let Hold::Until(end) = self { Some(end) } else { None }
    }
}

/// Whether an alert must be neither sent nor changed before the [`Review`].
pub(super) fn awaits_review(alert: &Alert, cx: &Cx<'_>) -> bool {
    alert.is_provisional() && !may_be_partitioned(cx)
}

/// How much of its cluster a host reaches that may be partitioned.
pub(super) fn describe_reach(cx: &Cx<'_>) -> &'static str {
    if cx.node.others_live() { "reaches at most half of the members" } else { "reaches no other member" }
}

/// Whether the failure of this handler to deliver an alert leads to a [`Hold`], because nothing shows that its network works.
pub(super) fn is_held_on_failure(alert: &Alert, handler: u32, ledger: &Ledger, cx: &Cx<'_>) -> bool {
    let is_delivered = |own: &Alert| own.is_open() && own.unsent & handler == 0;
    blames_others(alert, cx) && !ledger.get(isolation_id(cx)).is_some_and(is_delivered)
}

/// A move to this host says that the previous leader has stopped.
fn blames_others(alert: &Alert, cx: &Cx<'_>) -> bool {
    alert.is_provisional() && (alert.state == State::Moved || *alert.host != *cx.node.name())
}

/// All problems of this host's contact with its cluster share this ID.
fn isolation_id(cx: &Cx<'_>) -> AlertId {
    Problem::new(Code::HostInMinority, "", Remedy::NONE).alert_id(cx.node.name())
}

fn isolation(cx: &Cx<'_>) -> Problem {
    let failed = cx.node.members().filter(|member| member.status == Status::Failed);
    let mut names: Vec<Text> = failed.map(|member| member.name).collect();
    names.sort();

    let others = if names.is_empty() { "the others".to_owned() } else { listed(&names) };
    Problem::new(Code::HostInMinority, describe_reach(cx), remedy::minority())
        .with_severity(Severity::Critical)
        .because(&format!("either this host is partitioned, or {others} failed"))
}

/// Assesses the provisional alerts again, on each host that has some.
#[derive(Debug, Default)]
pub(super) struct Review {
    /// When this host was back in contact, in seconds since 1970.
    back_at: Option<i64>,
    survey: Survey,
}

impl Review {
    /// Returns whether it has changed the ledger.
    pub(super) fn advance(
        &mut self,
        ledger: &mut Ledger,
        status: &mut StatusCollector,
        view: View<'_>,
        cx: &mut Cx<'_>,
    ) -> bool {
        if !ledger.has_provisional() || cx.stale_services().is_some() || may_be_partitioned(cx) {
            *self = Review::default();
            return false;
        }

        // Leaders and voters need some seconds to find each other again.
        if self.back_at.is_none() {
            self.survey.request(cx.clock.now + ALERT_SETTLE);
        }
        let back_at = *self.back_at.get_or_insert(cx.clock.unix_seconds);
        if !self.survey.poll(status, view, cx) {
            return false;
        }

        review(ledger, &status.assessment(view, cx), back_at, view, cx);
        debug_assert!(!ledger.has_provisional(), "a review confirms or withdraws every provisional alert");
        *self = Review::default();
        true
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.survey.deadline()
    }
}

fn review(ledger: &mut Ledger, assessment: &Assessment<'_>, back_at: i64, view: View<'_>, cx: &Cx<'_>) {
    let matching = Matching::new(&assessment.findings, ledger);
    for (id, mut alert) in ledger.take_provisional() {
        // The watch finds a move again in the terms of both sides, which show whether the duty has really moved.
        if alert.state == State::Moved && !alert.is_announced(all_handlers(cx)) {
            continue;
        }

        alert.details.get_or_insert_default().side.clear();
        let problem = alert.problem();

        if alert.state != State::Moved && alert.shared().is_none() && !matching.is_found(id, &alert) {
            let unreached = only_unreached(&alert, assessment, view.history, cx);
            let offers_service =
                |host: &&Text| cx.services.on(host).any(|one| one.service().is(&problem.name));
            let was_false = match (problem.row().scope, problem.row().subject) {
                // What a host has reported of itself was true on either side.
                (Scope::Local, _) => false,
                (Scope::Remote, _) => unreached.contains(&alert.host),
                (Scope::Cluster, Subject::Service) => unreached.iter().any(offers_service),
                (Scope::Cluster, _) => !unreached.is_empty() && !had_no_leader(&alert, &problem.name, view),
            };
            if was_false && !alert.is_announced(all_handlers(cx)) {
                continue;
            }

            // A real outage is still reported with its length, and a handler that has had a false one gets its end.
            if alert.is_open() {
                match assessment.end_of(&alert.host, &problem, cx) {
                    Some(end) => alert = Alert { time: back_at, ..news::ended(&alert, end, cx) },
                    None if was_false => alert.unsent = 0,
                    None => {}
                }
            }
        }
        ledger.put(id, alert);
    }
}

/// Whether the terms show that a duty, or any duty if the name is empty, really had no leader when an alert was entered. That
/// happens if the whole network was down, and not only this host's link.
fn had_no_leader(alert: &Alert, duty: &str, view: View<'_>) -> bool {
    let entered = alert.began.saturating_add_unsigned(ALERT_SETTLE.as_secs());
    view.features.duties.report().terms().moves().any(|one| {
        let had_ended = one.from.end.as_ref().is_some_and(|end| end.at <= entered);
        (duty.is_empty() || one.to.id.duty == duty) && had_ended && entered < one.to.began
    })
}

/// The hosts that have returned since an alert began, and whose agents were running while this one marked them as failed.
fn only_unreached<'a>(
    alert: &Alert,
    assessment: &Assessment<'_>,
    history: &'a History,
    cx: &Cx<'_>,
) -> BTreeSet<&'a Text> {
    let now = cx.clock.now;
    let alert_age = cx.clock.unix_seconds.abs_diff(alert.began);

    let mut returned = BTreeSet::new();
    let mut unreached = BTreeSet::new();
    for change in history.recent(now) {
        let age = change.at.age(now).as_secs();
        if change.what == ChangeKind::Joined && age <= alert_age {
            returned.insert(&change.name);
        }
        if change.what == ChangeKind::Failed
            && returned.remove(&change.name)
            && assessment.uptime_seconds(&change.name).is_none_or(|uptime| uptime > age)
        {
            unreached.insert(&change.name);
        }
    }
    unreached
}
