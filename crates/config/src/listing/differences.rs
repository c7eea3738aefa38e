//! The values that differ between two merged configurations, as people want to read them.
//!
//! An entry is identified by its name and an element of a list by its value, so an insertion does not shift all that follow.
//! Invariant: the values come from `leaves`, which hides secrets.

use std::collections::{BTreeMap, BTreeSet};

use super::leaves::{HIDDEN, leaves};
use super::setting_of;
use crate::File;
use serde_json::Value;

/// The keys that can name an entry, the best first.
const NAMES: [&str; 5] = ["id", "name", "path", "address", "command"];

#[derive(Debug, PartialEq)]
pub struct Difference {
    /// The top-level setting that it belongs to.
    pub setting: &'static str,
    /// Such as `services[web].port`, or `retry_join[]` for an element.
    pub key: String,
    pub old: Option<Value>,
    pub new: Option<Value>,
}

/// A value's key, and for an element of a list the value itself.
type Place = (String, String);

/// Each setting that differs has at least one difference, even if only a secret or an order does.
pub fn between(old: &File, new: &File) -> Vec<Difference> {
    let before = places(old);
    let after = places(new);
    let all: BTreeSet<&Place> = before.keys().chain(after.keys()).collect();

    let mut differences = Vec::new();
    for setting in old.differing_settings(new).into_iter().map(|setting| setting.key) {
        let count = differences.len();
        let mut hidden = Vec::new();
        for place in all.iter().filter(|(key, _)| setting_of(key) == setting) {
            let old = before.get(*place).cloned();
            let new = after.get(*place).cloned();
            let difference = Difference { setting, key: place.0.clone(), old, new };
            if difference.old != difference.new {
                differences.push(difference);
            } else if difference.old == Some(HIDDEN.into()) {
                hidden.push(difference);
            }
        }

        // Nothing else can tell which of several secrets it is.
        if differences.len() == count {
            let unseen = Some(Value::from(if hidden.is_empty() {
                "(another order, or a hidden part)"
            } else {
                HIDDEN
            }));
            differences.push(Difference {
                setting,
                key: setting.to_owned(),
                old: unseen.clone(),
                new: unseen,
            });
        }
    }
    differences
}

fn places(config: &File) -> BTreeMap<Place, Value> {
    let values: BTreeMap<String, Value> = leaves(&mut config.clone()).into_iter().collect();
    values.iter().map(|(key, value)| (place(key, value, &values), value.clone())).collect()
}

fn place(key: &str, value: &Value, values: &BTreeMap<String, Value>) -> Place {
    let mut key = key.to_owned();
    if let Some((entry, field)) = key.split_once("].")
        && let Some((list, _)) = entry.split_once('[')
        && let Some(name) = NAMES.iter().find_map(|name| values.get(&format!("{entry}].{name}"))?.as_str())
    {
        key = format!("{list}[{name}].{field}");
    }

    // The name of a tag may be a number too, but it is no position.
    match key.strip_suffix(']').and_then(|key| key.rsplit_once('[')) {
        Some((list, index)) if index.parse::<usize>().is_ok() && !list.ends_with("tags") => {
            (format!("{list}[]"), value.to_string())
        }
        _ => (key, String::new()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decoder::decode;

    fn shown(old: &str, new: &str) -> Vec<String> {
        let config = |text: &str| decode(text.as_bytes()).expect("it is valid").file;
        let value = |value: Option<Value>| value.map_or("none".to_owned(), |value| value.to_string());
        let line = |one: Difference| format!("{} {} {}", one.key, value(one.old), value(one.new));
        between(&config(old), &config(new)).into_iter().map(line).collect()
    }

    #[test]
    fn insertion_shifts_no_other_entry_or_element() {
        let old = r#"{"services": [{"name": "web", "port": 80}], "retry_join": ["b"]}"#;
        let new = r#"{"services": [{"name": "db", "port": 5}, {"name": "web", "port": 81}], "retry_join": ["a", "b"]}"#;
        let mut lines = shown(old, new);
        lines.sort();
        let expected = [
            r#"retry_join[] none "a""#,
            r#"services[db].name none "db""#,
            "services[db].port none 5",
            "services[web].port 80 81",
        ];
        assert_eq!(lines, expected);
    }

    #[test]
    fn changed_secret_is_named_but_not_shown() {
        let lines = shown(r#"{"rpc_auth": "first-token"}"#, r#"{"rpc_auth": "second-token"}"#);
        assert_eq!(lines, [r#"rpc_auth "(hidden)" "(hidden)""#]);
    }
}
