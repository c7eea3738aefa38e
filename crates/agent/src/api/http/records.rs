//! Records that clients read as JSON: members, events, and answers to queries.
//!
//! Invariant: a record is one line, whatever names and payloads hold.

use serde_json::{Map, Value, json};
use villein_core::Node;
use villein_core::member::{Event, Member};
use villein_model::io::Clock;
use villein_model::records;
use villein_model::render::instances::{self, Reasons};
use villein_model::render::members;
use villein_model::service::Instance;
use villein_model::service::changes::EVENT;
use villein_model::text::gojson::text;
use villein_model::text::time::time;

/// The estimated round trip between two members.
pub(super) fn rtt_ms(from: &[u8], to: &[u8], node: &Node) -> Option<f64> {
    let rtt = node.coordinate(from)?.distance(node.coordinate(to)?);
    Some((rtt.as_secs_f64() * 1e6).round() / 1e3)
}

/// A member with its round trip.
pub(super) fn member(member: &Member, rtt_ms: Option<f64>) -> Value {
    let mut object = members::object(&records::of_member(member));
    object.insert("rtt_ms".to_owned(), json!(rtt_ms));
    Value::Object(object)
}

/// The fields of an event; `None` for events that no client hears of.
pub(super) fn event(event: &Event, clock: Clock, node: &Node) -> Option<Map<String, Value>> {
    let mut record = Map::new();
    let (kind, rest) = match event {
        Event::Members { kind, members } => {
            let all =
                members.iter().map(|gone| member(gone, rtt_ms(node.name(), &gone.name, node))).collect();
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
pub(crate) fn services(changes: &[Instance<'_>], clock: Clock) -> Map<String, Value> {
    let fields = [
        ("type", EVENT.into()),
        ("time", time(clock.unix_seconds).into()),
        ("services", changes.iter().map(|one| instances::json(*one, &Reasons::default())).collect()),
    ];
    fields.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

fn named(name: &[u8], payload: Option<&[u8]>) -> Vec<(&'static str, Value)> {
    vec![("name", text(name)), ("payload", text(payload.unwrap_or_default()))]
}

/// One line of JSON.
pub(super) fn line(value: &Value) -> Vec<u8> {
    let mut line = serde_json::to_vec(value).expect("keys are texts");
    line.push(b'\n');
    line
}
