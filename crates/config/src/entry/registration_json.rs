//! A registration as JSON, for the HTTP API and the state file. Its keys are those of `services` in a configuration file.

use serde_json::{Map, Value};
use std::collections::BTreeMap;
use villein_core::text::Text;
use villein_model::text::escape;
use villein_model::text::suggest::nearest;
use villein_rpc::instances::{Register, RegisterCheck};

/// The place of one key's value.
pub enum Field<'a> {
    Text(&'a mut Text),
    Number(&'a mut u64),
    Flag(&'a mut bool),
    Map(&'a mut BTreeMap<Text, Text>),
    Checks(&'a mut Vec<RegisterCheck>),
}

type Fields<'a> = Vec<(&'static str, Field<'a>)>;

/// Names each field of a record, so that a new one cannot be forgotten.
macro_rules! fields {
    ($value:expr, $record:ident { $($key:ident: $kind:ident),* }) => {{
        let $record { $($key),* } = $value;
        vec![$((stringify!($key), Field::$kind($key))),*]
    }};
}

pub fn fields(request: &mut Register) -> Fields<'_> {
    fields!(
        request,
        Register {
            name: Text,
            id: Text,
            port: Number,
            address: Text,
            tags: Map,
            check: Text,
            every: Text,
            timeout: Text,
            failures: Number,
            successes: Number,
            headers: Map,
            statuses: Text,
            ttl: Text,
            tls_skip_verify: Flag,
            portless: Flag,
            checks: Checks
        }
    )
}

fn check_fields(check: &mut RegisterCheck) -> Fields<'_> {
    fields!(
        check,
        RegisterCheck {
            name: Text,
            check: Text,
            every: Text,
            timeout: Text,
            failures: Number,
            successes: Number,
            headers: Map,
            statuses: Text,
            tls_skip_verify: Flag
        }
    )
}

/// Reads a registration. `Err` is one line that names the key.
pub fn from_json(value: &Value) -> Result<Register, String> {
    let object =
        value.as_object().ok_or("expected a JSON object such as {\"name\": \"web\", \"port\": 8080}")?;
    let mut request = Register::default();
    read(object, fields(&mut request))?;
    Ok(request)
}

fn read(object: &Map<String, Value>, mut fields: Fields<'_>) -> Result<(), String> {
    let keys: Vec<&str> = fields.iter().map(|(key, _)| *key).collect();
    for (key, value) in object.iter().filter(|(_, value)| !value.is_null()) {
        let Some((_, field)) = fields.iter_mut().find(|(known, _)| known == key) else {
            let remedy = nearest(key, &keys).map_or_else(
                || format!("the keys are {}", keys.join(", ")),
                |meant| format!("did you mean '{meant}'?"),
            );
            return Err(format!("unknown key '{}'; {remedy}", escape::line(key.as_bytes())));
        };
        let wrong = |kind: &str| format!("'{key}' must be {kind}");
        match field {
            Field::Text(place) => **place = value.as_str().ok_or_else(|| wrong("a string"))?.into(),
            Field::Number(place) => {
                **place = value.as_u64().ok_or_else(|| wrong("a positive whole number"))?;
            }
            Field::Map(place) => {
                let pair =
                    |(name, value): (&String, &Value)| Some((name.as_str().into(), value.as_str()?.into()));
                let pairs = value.as_object().and_then(|map| map.iter().map(pair).collect());
                **place =
                    pairs.ok_or_else(|| wrong("an object of strings, such as {\"version\": \"1.4\"}"))?;
            }
            Field::Flag(place) => **place = value.as_bool().ok_or_else(|| wrong("true or false"))?,
            Field::Checks(place) => {
                let wrong = || wrong("a list of objects, such as [{\"check\": \"/health\"}]");
                for value in value.as_array().ok_or_else(wrong)? {
                    let mut check = RegisterCheck::default();
                    read(value.as_object().ok_or_else(wrong)?, check_fields(&mut check))?;
                    place.push(check);
                }
            }
        }
    }
    Ok(())
}

/// The inverse of [`from_json`].
pub fn to_json(request: &Register) -> Value {
    write(fields(&mut request.clone()))
}

fn write(fields: Fields<'_>) -> Value {
    let entry = |(key, field): (&str, Field<'_>)| {
        let value: Value = match field {
            Field::Text(text) if !text.is_empty() => text.to_string().into(),
            Field::Number(number) if *number > 0 => (*number).into(),
            Field::Map(map) if !map.is_empty() => {
                map.iter().map(|(name, value)| (name.to_string(), Value::from(value.to_string()))).collect()
            }
            Field::Flag(true) => true.into(),
            Field::Checks(all) if !all.is_empty() => {
                all.iter_mut().map(|one| write(check_fields(one))).collect()
            }
            _ => return None,
        };
        Some((key.to_owned(), value))
    };
    fields.into_iter().filter_map(entry).collect::<Map<String, Value>>().into()
}
