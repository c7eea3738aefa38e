//! Turns successive assessments into alerts: a change must last, those that come together go together, and flapping is damped.

use crate::cx::Cx;
use crate::limits::{ALERT_BATCH, ALERT_ENDS, ALERT_FLAPPING, ALERT_MOVE_AGE, ALERT_SETTLE};
use crate::model::alerts::{Alert, AlertId, Ledger, State};
use crate::model::leaders::{Move, Table};
use crate::model::problem::{Severity, kind};
use crate::model::remedy;
use crate::ops::status::{Assessment, Finding};
use villein_core::time::{Duration, Instant};
use villein_sorted::internal::{SortedMap, StableSort};

/// The differences between the last assessment and the ledger.
#[derive(Debug, Default)]
pub(super) struct Changes(SortedMap<AlertId, Pending>);

#[derive(Debug)]
struct Pending {
    alert: Alert,
    since: Instant,
    /// For how long it must last.
    hold: Duration,
}

impl Pending {
    fn due(&self) -> Instant {
        self.since + self.hold
    }
}

impl Changes {
    /// Takes an assessment that began at this time, and enters what is due. Returns whether there was any.
    pub(super) fn follow(
        &mut self,
        (assessment, at): (&Assessment, Instant),
        terms: &Table,
        ledger: &mut Ledger,
        cx: &Cx<'_>,
    ) -> bool {
        let mut news = of_problems(assessment, ledger, cx);
        news.extend(of_moves(terms, ledger, cx));
        let before = std::mem::take(&mut self.0);
        for (id, alert) in news {
            let is_same =
                |old: &&Pending| (old.alert.state, old.alert.severity) == (alert.state, alert.severity);
            let since = before.get(&id).filter(is_same).map_or(at, |old| old.since);
            let is_relief = ledger.get(id).is_some_and(|old| {
                alert.state == State::Ended || old.is_open() && alert.severity > old.severity
            });
            let hold = if is_relief {
                ALERT_ENDS[usize::from(alert.flaps).min(ALERT_ENDS.len() - 1)]
            } else {
                ALERT_SETTLE
            };
            self.0.insert(id, Pending { alert, since, hold });
        }
        if self.deadline().is_none_or(|due| at < due) {
            return false;
        }
        let mut due = self.0.take_if(|_, pending| pending.due() <= at);
        due.stable_sort_by_key(|(_, pending)| pending.alert.severity);
        for (id, Pending { alert, .. }) in due {
            if ledger.get(id).is_some() || ledger.has_room() {
                ledger.put(id, alert);
            }
        }
        true
    }

    /// When an assessment can lead to the next alerts. The first change waits a little for those that have followed it.
    pub(super) fn deadline(&self) -> Option<Instant> {
        let first = self.0.values().map(Pending::due).min()?;
        let last = self.0.values().filter(|pending| pending.hold == ALERT_SETTLE).map(Pending::due).max();
        Some(last.unwrap_or(first).min(first + ALERT_BATCH).max(first))
    }
}

/// Problems of one kind on one subject count as one, so that their ID outlasts a change of severity.
fn id(Finding { host, problem, .. }: &Finding) -> AlertId {
    let tells_apart = problem.subject.is_empty()
        && ![kind::CONTACT, kind::SILENT, kind::VOTER, kind::CLOCK].contains(&&*problem.kind);
    let words: String =
        problem.what.chars().filter(|character| tells_apart && !character.is_ascii_digit()).collect();
    AlertId::of(&[problem.kind.as_bytes(), problem.subject.as_bytes(), host, words.as_bytes()])
}

fn sentence(Finding { host, problem, .. }: &Finding) -> String {
    if host.is_empty() { problem.sentence() } else { format!("{host}: {}", problem.sentence()) }
}

/// An alert for all handlers, with nothing but its state.
pub(super) fn blank(state: State, severity: Severity, cx: &Cx<'_>) -> Alert {
    Alert {
        sequence: 1,
        unsent: super::delivery::all_handlers(cx),
        state,
        severity,
        began: cx.clock.unix_seconds,
        time: cx.clock.unix_seconds,
        flaps: 0,
        kind: String::new(),
        subject: String::new(),
        host: "".into(),
        sentence: String::new(),
        remedy: String::new(),
        effects: Vec::new(),
    }
}

fn of_problems(assessment: &Assessment, ledger: &Ledger, cx: &Cx<'_>) -> Vec<(AlertId, Alert)> {
    let mut present = SortedMap::<AlertId, usize>::new();
    let mut effects = SortedMap::<usize, Vec<String>>::new();
    for (at, finding) in assessment.findings.iter().enumerate() {
        let worst = present.entry(id(finding)).or_insert(at);
        if finding.problem.severity < assessment.findings[*worst].problem.severity {
            *worst = at;
        }
        if let Some(cause) = finding.cause {
            effects.entry(cause).or_default().push(sentence(finding));
        }
    }
    let mut news = Vec::new();
    for (id, at) in &present {
        let (finding, known) = (&assessment.findings[*at], ledger.get(*id));
        let is_known =
            known.is_some_and(|known| known.is_open() && known.severity == finding.problem.severity);
        if !is_known && finding.cause.is_none() && !finding.is_explained {
            news.push((*id, of_finding(finding, effects.remove(at).unwrap_or_default(), known, cx)));
        }
    }
    let is_over = |(id, alert): &(AlertId, &Alert)| {
        alert.is_open() && !present.contains_key(id) && assessment.covers(&alert.host, &alert.kind)
    };
    news.extend(ledger.iter().filter(is_over).map(|(id, open)| {
        let Alert { unsent, state, time, .. } = blank(State::Ended, open.severity, cx);
        (id, Alert { sequence: open.sequence.saturating_add(1), unsent, state, time, ..open.clone() })
    }));
    news
}

fn of_finding(finding: &Finding, effects: Vec<String>, known: Option<&Alert>, cx: &Cx<'_>) -> Alert {
    let problem = &finding.problem;
    let new = Alert {
        kind: problem.kind.clone(),
        subject: problem.subject.clone(),
        host: finding.host.clone(),
        sentence: sentence(finding),
        remedy: problem.remedy.clone(),
        effects,
        ..blank(State::Began, problem.severity, cx)
    };
    let Some(known) = known else { return new };
    let is_soon = known.time.abs_diff(new.time) < ALERT_FLAPPING.as_secs();
    let is_worse = !known.is_open() || new.severity < known.severity;
    let flaps = if is_soon { known.flaps.saturating_add(is_worse.into()) } else { 0 };
    let (state, began) =
        if known.is_open() { (State::Changed, known.began) } else { (State::Began, new.began) };
    Alert { sequence: known.sequence.saturating_add(1), state, began, flaps, ..new }
}

/// The moves of a duty that flaps are left out, because that is a problem of its own.
fn of_moves(terms: &Table, ledger: &Ledger, cx: &Cx<'_>) -> Vec<(AlertId, Alert)> {
    let (now, flapping) = (cx.clock.unix_seconds, terms.flapping(cx.clock.unix_seconds));
    let is_recent = |one: &Move<'_>| {
        ledger.since.is_some_and(|since| since <= one.to.began)
            && one.to.began.abs_diff(now) < ALERT_MOVE_AGE.as_secs()
    };
    let is_wanted = |one: &Move<'_>| {
        one.is_planned() || one.counts_as_failure() && !flapping.contains_key(&one.to.id.duty)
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
            kind: "move".to_owned(),
            subject: term.duty.to_string(),
            host: one.to.node.clone(),
            sentence: format!("duty {} {}", term.duty, one.describe()),
            remedy,
            ..blank(State::Moved, severity, cx)
        };
        ledger.get(id).is_none().then_some((id, alert))
    };
    terms.moves().filter(is_recent).filter(is_wanted).filter_map(alert).collect()
}
