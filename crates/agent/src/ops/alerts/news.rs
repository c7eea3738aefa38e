//! The differences between an assessment and the ledger, as the alerts that would report them.

use std::collections::BTreeMap;

use super::delivery::all_handlers;
use super::matching::Matching;
use super::overflow::Overflow;
use crate::cx::Cx;
use crate::limits::ALERT_FLAPPING;
use crate::problems::causes::assessment::{Assessment, Finding};
use villein_core::text::Text;
use villein_model::alerts::{Alert, AlertId, Details, End, Ledger, MOVE, State};
use villein_model::leaders::{Move, Table};
use villein_model::limits::{ALERT_EFFECTS, ALERT_MOVE_AGE, ALERTS_WITH_MOVES};
use villein_model::problem::{Problem, Severity};
use villein_model::remedy;

/// An alert for all handlers, with nothing but its state.
pub(super) fn blank(state: State, severity: Severity, cx: &Cx<'_>) -> Alert {
    Alert {
        sequence: 1,
        unsent: all_handlers(cx),
        state,
        severity,
        began: cx.clock.unix_seconds,
        time: cx.clock.unix_seconds,
        flaps: 0,
        kind: String::new(),
        subject: String::new(),
        host: Text::default(),
        sentence: String::new(),
        remedy: String::new(),
        effects: Vec::new(),
        details: None,
    }
}

/// The problems that have begun, or have another severity.
pub(super) fn of_findings(
    findings: &[Finding],
    matching: &Matching,
    ledger: &mut Ledger,
    cx: &Cx<'_>,
) -> Vec<(AlertId, Alert)> {
    let mut effects = BTreeMap::<usize, Vec<String>>::new();
    for finding in findings {
        if let Some(cause) = finding.cause {
            effects.entry(cause).or_default().push(sentence(&finding.host, &finding.problem));
        }
    }

    // The most severe problems get the room that is left.
    let mut found: Vec<(AlertId, usize)> = matching.findings.iter().map(|(id, at)| (*id, *at)).collect();
    found.sort_by_key(|(_, at)| findings[*at].problem.severity);

    let mut overflow = Overflow::new(ledger);
    let mut news = Vec::new();
    for (id, at) in found {
        let finding = &findings[at];
        let known = ledger.get(id);
        let is_wanted = finding.cause.is_none() && finding.explanation.is_none();
        let is_news = match known {
            Some(open) if open.is_open() => is_wanted && open.severity != finding.problem.severity,
            _ if overflow.keep(finding, ledger) => false,
            _ => is_wanted && overflow.admit(finding),
        };

        if is_news {
            let effects = counted(effects.remove(&at).unwrap_or_default());
            news.push((id, Alert { effects, ..of_problem(&finding.host, &finding.problem, known, cx) }));
        }
    }
    news.extend(overflow.into_news(ledger, cx));
    news
}

/// The problems that have ended.
pub(super) fn of_ends(
    assessment: &Assessment<'_>,
    matching: &Matching,
    ledger: &Ledger,
    cx: &Cx<'_>,
) -> Vec<(AlertId, Alert)> {
    let open = ledger.iter().filter(|(_, alert)| alert.is_open() && alert.shared().is_none());
    let end = |(id, alert): (AlertId, &Alert)| {
        let end = assessment.end_of(&alert.host, &alert.problem(), cx)?;
        Some((id, ended(alert, end, cx)))
    };
    open.filter(|(id, alert)| !matching.is_found(*id, alert)).filter_map(end).collect()
}

/// The moves of a duty that flaps are left out, because that is a problem of its own.
pub(super) fn of_moves(terms: &Table, ledger: &Ledger, cx: &Cx<'_>) -> Vec<(AlertId, Alert)> {
    let now = cx.clock.unix_seconds;
    let flapping = terms.flapping(now);
    let is_recent = |one: &Move<'_>| {
        ledger.since.is_some_and(|since| since <= one.to.began)
            && one.to.began.abs_diff(now) < ALERT_MOVE_AGE.as_secs()
    };
    let is_wanted = |one: &Move<'_>| {
        one.is_planned()
            || (one.counts_as_failure() || one.ends_overlap()) && !flapping.contains_key(&one.to.id.duty)
    };

    let alert = |one: Move<'_>| {
        let term = &one.to.id;
        let id = AlertId::of(&[&term.duty, &[term.slot], &term.rank.to_be_bytes()]);
        let (severity, remedy) = if one.is_planned() {
            (Severity::Info, String::new())
        } else {
            (Severity::Warning, remedy::move_history(remedy::argument(&term.duty)).into())
        };
        let alert = Alert {
            kind: MOVE.to_owned(),
            subject: term.duty.to_string(),
            host: one.to.node.clone(),
            sentence: format!("duty {} {}", term.duty, one.describe()),
            remedy,
            details: Some(Details { rank: Some(term.rank), ..Details::default() }),
            ..blank(State::Moved, severity, cx)
        };
        ledger.get(id).is_none().then_some((id, alert))
    };

    // A move for which there is no room is found again by a later survey.
    let room = ALERTS_WITH_MOVES.saturating_sub(ledger.iter().filter(|(_, alert)| alert.is_live()).count());
    terms.moves().filter(is_recent).filter(is_wanted).filter_map(alert).take(room).collect()
}

/// The alert about a problem. `known` is the last one with the same ID.
pub(super) fn of_problem(host: &Text, problem: &Problem, known: Option<&Alert>, cx: &Cx<'_>) -> Alert {
    let is_announced = known.is_some_and(|known| known.is_open() && known.is_announced(all_handlers(cx)));
    let mut alert = Alert {
        kind: problem.kind().to_owned(),
        subject: problem.subject(),
        host: host.clone(),
        sentence: sentence(host, problem),
        remedy: problem.remedy.clone(),
        details: Some(Details { is_announced, ..Details::of(problem) }),
        ..blank(State::Began, problem.severity, cx)
    };
    let Some(known) = known else { return alert };

    alert.sequence = known.sequence.saturating_add(1);
    if known.time.abs_diff(alert.time) < ALERT_FLAPPING.as_secs() {
        let is_worse = !known.is_open() || alert.severity < known.severity;
        alert.flaps = known.flaps.saturating_add(is_worse.into());
    }
    if known.is_open() {
        alert.state = State::Changed;
        alert.began = known.began;
    }
    alert
}

pub(super) fn ended(open: &Alert, end: End, cx: &Cx<'_>) -> Alert {
    debug_assert!(open.is_open(), "only an open alert can end");

    let details = open.details.clone().unwrap_or_else(|| Details::of(&open.problem()));
    let is_announced = open.is_announced(all_handlers(cx));
    Alert {
        sequence: open.sequence.saturating_add(1),
        unsent: all_handlers(cx),
        state: State::Ended,
        time: cx.clock.unix_seconds,
        details: Some(Details { end: Some(end), is_announced, side: Vec::new(), ..details }),
        ..open.clone()
    }
}

fn sentence(host: &Text, problem: &Problem) -> String {
    if host.is_empty() { problem.sentence() } else { format!("{host}: {}", problem.sentence()) }
}

/// The first effects, and the number of the others.
fn counted(mut effects: Vec<String>) -> Vec<String> {
    if effects.len() > ALERT_EFFECTS {
        let others = effects.split_off(ALERT_EFFECTS - 1);
        effects.push(format!("{} more, which 'villein status' lists", others.len()));
    }
    effects
}
