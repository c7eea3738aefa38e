//! Reads the JSON objects of Consul's requests and files.
//!
//! Invariants: a key that would make a difference is read or reported. No error shows a value, which may be a token.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde_json::Value;
use villein_core::gotext::parse_duration;
use villein_core::time::Duration;
use villein_model::text::escape;

/// The keys of a JSON object that have not been read. As in Consul, case and underscores do not matter, and a zero value is
/// the same as none.
pub(super) struct Keys(BTreeMap<String, (String, Value)>);

impl Keys {
    pub(super) fn new(value: Value) -> Result<Keys, String> {
        let Value::Object(object) = value else { return Err("expected a JSON object".to_owned()) };
        let given = object.into_iter().filter(|(_, value)| !is_zero(value));
        Ok(Keys(
            given.map(|(key, value)| (key.to_ascii_lowercase().replace('_', ""), (key, value))).collect(),
        ))
    }

    pub(super) fn parse(body: &[u8]) -> Result<Keys, String> {
        Keys::new(serde_json::from_slice(body).map_err(|error| format!("the body is not JSON: {error}"))?)
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.0.contains_key(&key.to_ascii_lowercase())
    }

    pub(super) fn take<T: DeserializeOwned + Default>(&mut self, key: &str) -> Result<T, String> {
        let Some((_, value)) = self.0.remove(&key.to_ascii_lowercase()) else { return Ok(T::default()) };
        serde_json::from_value(value).map_err(|error| {
            let error = error.to_string();
            format!(
                "'{key}': invalid type or value, expected {}",
                error.rsplit("expected ").next().unwrap_or_default()
            )
        })
    }

    pub(super) fn duration(&mut self, key: &str) -> Result<Option<Duration>, String> {
        let nanos = match self.take(key)? {
            Value::Null => return Ok(None),
            Value::String(text) => parse_duration(&text).ok().and_then(|nanos| u64::try_from(nanos).ok()),
            other => other.as_u64().or_else(|| Some(other.as_f64().filter(|nanos| *nanos >= 0.0)? as u64)),
        };
        let nanos = nanos.ok_or_else(|| format!("'{key}' is not a duration: write one such as \"10s\""))?;
        Ok((nanos > 0).then(|| Duration::from_nanos(nanos)))
    }

    /// Takes the objects of both keys, such as `Check` and `Checks`, in this order.
    pub(super) fn objects(&mut self, one: &str, several: &str) -> Result<Vec<Keys>, String> {
        let all = [self.take(one)?, self.take(several)?].into_iter().flat_map(|value| match value {
            Value::Array(all) => all,
            other => vec![other],
        });
        let all = all.filter(|value| !value.is_null()).map(Keys::new).collect::<Result<Vec<_>, _>>();
        Ok(all
            .map_err(|why| format!("'{several}': {why}"))?
            .into_iter()
            .filter(|keys| !keys.0.is_empty())
            .collect())
    }

    pub(super) fn only(mut self, names: &[&str]) -> Keys {
        self.0.retain(|name, _| names.contains(&name.as_str()));
        self
    }

    /// A value that is left for its reader, which also reports a wrong type.
    pub(super) fn peek<T: DeserializeOwned + Default>(&self, key: &str) -> T {
        self.0
            .get(&key.to_ascii_lowercase())
            .and_then(|(_, value)| T::deserialize(value).ok())
            .unwrap_or_default()
    }

    /// Refuses all keys that are left, except those that make no difference here.
    pub(super) fn finish(self, harmless: &[&str]) -> Result<(), String> {
        self.rest(harmless).next().map_or(Ok(()), |(key, remedy)| {
            Err(format!("'{key}' is not supported: {}", remedy.unwrap_or("remove it")))
        })
    }

    /// Those keys, each with its alternative if there is one.
    pub(super) fn rest(self, harmless: &[&str]) -> impl Iterator<Item = (String, Option<&'static str>)> {
        self.0.into_iter().filter_map(|(known, (key, value))| {
            let remedy = match known.as_str() {
                "token" => return None,
                "namespace" | "partition" if value == "default" => return None,
                known if harmless.contains(&known) => return None,
                "args" | "script" | "scriptargs" | "dockercontainerid" => Some("script checks are refused; use HTTP, TCP, GRPC or TTL, or put the service in a configuration file"),
                "h2ping" | "udp" | "aliasnode" | "aliasservice" | "osservice" => Some("use an HTTP, TCP, gRPC or TTL check"),
                "kind" | "proxy" | "connect" => Some("Villein has no service mesh"),
                _ => None,
            };
            Some((escape::line(key.as_bytes()).into_owned(), remedy))
        })
    }
}

fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Bool(true) => false,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(all) => all.is_empty(),
        // An empty object is how a sidecar is asked for.
        Value::Object(all) => all.iter().all(|(key, value)| {
            value.is_null()
                || *value == false
                || value.is_object() && is_zero(value) && !key.to_ascii_lowercase().starts_with("sidecar")
        }),
    }
}
