//! What a handler of `problem` gets: a line and a text for people in its environment, and JSON on its standard input.

use crate::cx::Cx;
use crate::io::Spawn;
use crate::limits::ALERTS_SHOWN;
use crate::model::alerts::{Alert, AlertId, EVENT, State};
use crate::model::problem::Severity;
use crate::model::tags::tag_variables;
use crate::text::escape;
use crate::text::time::{span, time};
use serde_json::{Value, json};
use std::fmt::Write;
use villein_core::time::Duration;
use villein_sorted::internal::StableSort;

/// The process for these alerts, of which there is at least one.
pub(super) fn spawn(command: &[u8], mut alerts: Vec<(AlertId, &Alert)>, cx: &Cx<'_>) -> Spawn {
    // What concerns the whole cluster explains the rest. A move must not hide the end of the outage that has caused it.
    alerts.stable_sort_by_key(|(_, alert)| {
        (matches!(alert.state, State::Ended | State::Moved), alert.severity, !alert.host.is_empty())
    });
    let (own, (_, first)) = (escape::line(cx.node.name()), alerts[0]);
    let more = if alerts.len() > 1 { format!(" (and {} more)", alerts.len() - 1) } else { String::new() };
    let (summary, text) = (line(first) + &more, text(&alerts, &own));
    let severity = if first.state == State::Ended { "resolved" } else { word(first.severity) };
    let entries: Vec<Value> = alerts.iter().map(entry).collect();
    let body =
        json!({"sender": own, "severity": severity, "summary": summary, "text": text, "alerts": entries});
    let own_variables = [
        ("SERF_EVENT", EVENT),
        ("SERF_SELF_NAME", &own),
        ("VILLEIN_SEVERITY", severity),
        ("VILLEIN_SUMMARY", &summary),
        ("VILLEIN_TEXT", &text),
    ];
    let tags =
        tag_variables(&cx.node.local_member().tags).into_iter().filter(|(_, value)| !value.contains(&0));
    Spawn {
        command: command.to_vec(),
        env: own_variables
            .iter()
            .map(|(name, value)| (name.as_bytes().into(), value.as_bytes().into()))
            .chain(tags)
            .collect(),
        unset: Vec::new(),
        stdin: format!("{body}\n").into_bytes().into(),
        own_group: true,
    }
}

fn word(severity: Severity) -> &'static str {
    match severity {
        Severity::Critical => "critical",
        Severity::Warning => "warning",
        Severity::Info => "info",
    }
}

fn line(alert: &Alert) -> String {
    let lasted = || span(Duration::from_secs(alert.time.abs_diff(alert.began)));
    match alert.state {
        State::Ended => format!("resolved after {}: {}", lasted(), alert.sentence),
        State::Changed => format!("now {}: {}", word(alert.severity), alert.sentence),
        State::Began | State::Moved | State::Test => format!("{}: {}", word(alert.severity), alert.sentence),
    }
}

fn text(alerts: &[(AlertId, &Alert)], sender: &str) -> String {
    let mut text = String::new();
    for (_, alert) in alerts.iter().take(ALERTS_SHOWN) {
        text += &line(alert);
        let remedy = (!alert.remedy.is_empty()).then_some(("Remedy", &alert.remedy));
        let details = alert.effects.iter().map(|effect| ("Effect", effect)).chain(remedy);
        for (label, detail) in details.filter(|_| alert.state != State::Ended) {
            write!(text, "\n  {label}: {detail}").expect("a String takes everything");
        }
        text += "\n\n";
    }
    let more = alerts.len().saturating_sub(ALERTS_SHOWN);
    let more = if more > 0 { format!("There are {more} more. ") } else { String::new() };
    format!("{text}{more}Sent by {sender}. 'villein status' shows the present state.")
}

fn entry((id, alert): &(AlertId, &Alert)) -> Value {
    let state = match alert.state {
        State::Began => "began",
        State::Changed => "changed",
        State::Moved => "moved",
        State::Ended => "ended",
        State::Test => "test",
    };
    json!({
        "id": format!("{:016x}", id.0), "sequence": alert.sequence, "state": state, "severity": word(alert.severity),
        "time": time(alert.time), "kind": alert.kind, "subject": alert.subject,
        "host": (!alert.host.is_empty()).then(|| alert.host.to_string()),
        "sentence": alert.sentence, "remedy": alert.remedy, "effects": alert.effects,
    })
}
