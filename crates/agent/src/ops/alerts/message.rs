//! What a handler of `problem` gets: a line and a text for people in its environment, and JSON on its standard input.
//!
//! Invariant: "resolved" is said only of a problem that was seen to be repaired.

use super::partition::describe_reach;
use crate::cx::Cx;
use crate::problems::connectivity::may_be_partitioned;
use serde_json::{Value, json};
use villein_core::time::Duration;
use villein_model::alerts::{Alert, AlertId, EVENT, End, State};
use villein_model::io::Spawn;
use villein_model::problem::Severity;
use villein_model::tags::tag_variables;
use villein_model::text::escape;
use villein_model::text::time::{span, time};

/// Delay from which a message says how long ago its alert was noticed.
const ALERT_LATE: Duration = Duration::from_secs(30);

/// Alerts in the text for people. A variable holds 128 KiB at most, and the JSON has them all.
const ALERTS_SHOWN: usize = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Length {
    Full,
    /// The effects are only counted.
    Brief,
}

/// Puts the most urgent alerts first, but keeps moves in the order in which they happened, so the last one names the leader.
pub(super) fn sort(alerts: &mut [(AlertId, &Alert)]) {
    alerts.sort_by_cached_key(|(_, alert)| urgency(alert));

    // An alert from release 0.6 has no rank.
    let mut moves: Vec<_> = alerts.iter().copied().filter(|(_, alert)| alert.state == State::Moved).collect();
    moves.sort_by_cached_key(|(_, alert)| {
        (alert.details.as_ref().and_then(|details| details.rank), alert.time)
    });

    let places = alerts.iter_mut().filter(|(_, alert)| alert.state == State::Moved);
    for (place, next) in places.zip(moves) {
        *place = next;
    }
}

/// Lower is more urgent. What concerns the whole cluster explains the rest. A move must not hide the end of the outage that
/// has caused it.
fn urgency(alert: &Alert) -> (bool, Severity, bool) {
    (matches!(alert.state, State::Ended | State::Moved), alert.severity, !alert.host.is_empty())
}

/// The process for these alerts. The most urgent one gives the summary.
pub(super) fn spawn(command: &[u8], alerts: &[(AlertId, &Alert)], length: Length, cx: &Cx<'_>) -> Spawn {
    let sender = escape::line(cx.node.name());
    let (_, headline) =
        alerts.iter().min_by_key(|(_, alert)| urgency(alert)).expect("a message has an alert");
    let more = if alerts.len() > 1 { format!(" (and {} more)", alerts.len() - 1) } else { String::new() };
    let summary = line(headline, cx) + &more;
    let text = text(alerts, length, &sender, cx);
    let severity = match headline.end() {
        None => headline.severity.name(),
        Some(End::Repaired) => "resolved",
        Some(End::Unobservable | End::Accepted) => Severity::Info.name(),
    };

    let body = json!({
        "sender": sender,
        "partitioned": may_be_partitioned(cx),
        "severity": severity,
        "summary": summary,
        "text": text,
        "alerts": alerts.iter().map(|(id, alert)| entry(*id, alert, length)).collect::<Value>(),
    });

    let variables = [
        ("SERF_EVENT", EVENT),
        ("SERF_SELF_NAME", &sender),
        ("VILLEIN_SEVERITY", severity),
        ("VILLEIN_SUMMARY", &summary),
        ("VILLEIN_TEXT", &text),
    ];
    let variables = variables.iter().map(|(name, value)| (name.as_bytes().into(), value.as_bytes().into()));
    let tags =
        tag_variables(&cx.node.local_member().tags).into_iter().filter(|(_, value)| !value.contains(&0));

    Spawn {
        command: command.to_vec(),
        env: variables.chain(tags).collect(),
        unset: Vec::new(),
        stdin: format!("{body}\n").into_bytes().into(),
        own_group: true,
    }
}

fn line(alert: &Alert, cx: &Cx<'_>) -> String {
    let lasted = span(Duration::from_secs(alert.time.abs_diff(alert.began)));
    let state = match alert.end() {
        Some(End::Repaired) => format!("resolved after {lasted}"),
        Some(End::Unobservable) => format!("no longer observed after {lasted}, but not known to be repaired"),
        Some(End::Accepted) => format!("accepted after {lasted}"),
        None if alert.state == State::Changed && alert.shared().is_none() => {
            format!("now {}", alert.severity.name())
        }
        None => alert.severity.name().to_owned(),
    };

    // A sentence such as "failed 9 s ago" must stay true if its delivery was delayed.
    let delay =
        Duration::from_secs(u64::try_from(cx.clock.unix_seconds.saturating_sub(alert.time)).unwrap_or(0));
    let when = if delay >= ALERT_LATE { format!(" (noticed {} ago)", span(delay)) } else { String::new() };

    let others = match alert.shared() {
        Some(shared) if shared.count > 1 => {
            format!("; this alert stands for {} problems of this kind", shared.count)
        }
        _ => String::new(),
    };
    format!("{state}{when}: {}{others}", alert.sentence)
}

fn text(alerts: &[(AlertId, &Alert)], length: Length, sender: &str, cx: &Cx<'_>) -> String {
    let mut paragraphs = Vec::new();
    for (_, alert) in alerts.iter().take(ALERTS_SHOWN) {
        let mut lines = vec![line(alert, cx)];
        if alert.state != State::Ended {
            lines.extend(effects(alert, length).iter().map(|effect| format!("Effect: {effect}")));
            lines.extend((!alert.remedy.is_empty()).then(|| format!("Remedy: {}", alert.remedy)));
        }
        lines.extend(code(alert).map(|code| format!("Code: {code}")));
        paragraphs.push(lines.join("\n  "));
    }

    let more = match alerts.len().saturating_sub(ALERTS_SHOWN) {
        0 => String::new(),
        1 => "There is 1 more. ".to_owned(),
        more => format!("There are {more} more. "),
    };
    let doubt = if may_be_partitioned(cx) {
        format!(", which {} and may be partitioned", describe_reach(cx))
    } else {
        String::new()
    };
    paragraphs.push(format!("{more}Sent by {sender}{doubt}. 'villein status' shows the present state."));
    paragraphs.join("\n\n")
}

fn effects(alert: &Alert, length: Length) -> Vec<String> {
    if length == Length::Brief && !alert.effects.is_empty() {
        return vec![format!("{} or more, which 'villein status' lists", alert.effects.len())];
    }
    alert.effects.clone()
}

/// A move and a test are no problems, so they have no code.
fn code(alert: &Alert) -> Option<String> {
    (!matches!(alert.state, State::Moved | State::Test)).then(|| alert.problem().code_text().to_owned())
}

fn entry(id: AlertId, alert: &Alert, length: Length) -> Value {
    let state = match alert.state {
        State::Began => "began",
        State::Changed => "changed",
        State::Moved => "moved",
        State::Ended => "ended",
        State::Test => "test",
    };
    let end = alert.end().map(|end| match end {
        End::Repaired => "repaired",
        End::Unobservable => "unobservable",
        End::Accepted => "accepted",
    });

    json!({
        "id": format!("{:016x}", id.0),
        "sequence": alert.sequence,
        "state": state,
        "end": end,
        "severity": alert.severity.name(),
        "time": time(alert.time),
        "code": code(alert),
        "kind": alert.kind,
        "subject": alert.subject,
        "host": (!alert.host.is_empty()).then(|| alert.host.to_string()),
        "count": alert.shared().map_or(1, |shared| shared.count),
        "sentence": alert.sentence,
        "remedy": alert.remedy,
        "effects": effects(alert, length),
    })
}
