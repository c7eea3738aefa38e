//! Records that clients read as JSON: members, events, and answers to queries.
//!
//! Invariant: a record is one line, whatever names and payloads hold.

use crate::follow::listing;
use crate::gojson::Lossy;
use crate::io::Clock;
use crate::report::log::civil_date;
use crate::rpc::records;
use crate::services::changes::EVENT;
use crate::services::listing::Instance;
use serde_json::{Map, Value, json};
use villein_core::Node;
use villein_core::member::{Event, Member};

/// A member with its round trip from this node.
pub(super) fn member(member: &Member, node: &Node, from: &[u8]) -> Value {
    let distance = || Some(node.coordinate(from)?.distance(node.coordinate(&member.name)?));
    let rtt_ms = distance().map(|rtt| (rtt.as_secs_f64() * 1e6).round() / 1e3);
    let mut object = listing::object(&records::of_member(member));
    object.insert("rtt_ms".to_owned(), json!(rtt_ms));
    Value::Object(object)
}

/// The fields of an event; `None` for events that no client hears of.
pub(super) fn event(event: &Event, clock: Clock, node: &Node) -> Option<Map<String, Value>> {
    let mut record = Map::new();
    let (kind, rest) = match event {
        Event::Members { kind, members } => {
            let all = members.iter().map(|gone| member(gone, node, node.name())).collect();
            (kind.name(), vec![("members", Value::Array(all))])
        }
        Event::User { name, payload, .. } => ("user", named(name, payload.as_deref())),
        Event::Query { name, payload, .. } => ("query", named(name, payload.as_deref())),
        _ => return None,
    };
    record.insert("type".to_owned(), kind.into());
    record.insert("time".to_owned(), time(clock.unix_seconds).into());
    record.extend(rest.into_iter().map(|(key, value)| (key.to_owned(), value)));
    Some(record)
}

/// The fields of the event about these changes of services.
pub(crate) fn services(changes: &[Instance], clock: Clock) -> Map<String, Value> {
    let fields = [
        ("type", EVENT.into()),
        ("time", time(clock.unix_seconds).into()),
        ("services", crate::services::listing::json(changes)),
    ];
    fields.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

fn named(name: &[u8], payload: Option<&[u8]>) -> Vec<(&'static str, Value)> {
    vec![("name", text(name)), ("payload", text(payload.unwrap_or_default()))]
}

/// Text of others; a byte that is not UTF-8 becomes U+FFFD.
pub(crate) fn text(bytes: &[u8]) -> Value {
    serde_json::to_value(Lossy(bytes)).expect("it is a text")
}

/// One line of JSON.
pub(super) fn line(value: &Value) -> Vec<u8> {
    let mut line = serde_json::to_vec(value).expect("keys are texts");
    line.push(b'\n');
    line
}

/// Time in the form of RFC 3339.
pub(crate) fn time(unix_seconds: i64) -> String {
    let (days, second) = (unix_seconds.div_euclid(86_400), unix_seconds.rem_euclid(86_400));
    let (year, month, day) = civil_date(days);
    let (hour, minute, second) = (second / 3600, second / 60 % 60, second % 60);
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}Z")
}
