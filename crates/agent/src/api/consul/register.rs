//! Turns the body of `agent/service/register` into a registration, and that of `agent/check/update` into a heartbeat.
//!
//! Invariants: a key that would make a difference is honoured or refused. The check is one that `villein register` allows.

use super::json::Status;
use super::tags;
use crate::config::Settings;
use crate::config::entry::check::Method;
use crate::config::entry::registration;
use crate::config::entry::service::Source;
use crate::cx::request::InstanceChange;
use crate::limits::{CONSUL_REMOVE_AFTER, HEARTBEAT_OUTPUT, INSTANCE_PAUSE};
use crate::model::service::terms::{Heartbeat, Terms, TtlCheck};
use crate::text::escape;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::IpAddr;
use villein_core::gotext::{self, parse_duration};
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_rpc::internal::Register;

/// Keys of a check that make no difference here.
const HARMLESS: [&str; 5] = ["name", "notes", "tlsskipverify", "outputmaxsize", "disableredirects"];

/// The keys of a JSON object that have not been read. As in Consul, case and underscores do not matter, and a zero value is
/// the same as none.
struct Keys(BTreeMap<String, (String, Value)>);

impl Keys {
    fn new(value: Value) -> Result<Keys, String> {
        let Value::Object(object) = value else { return Err("expected a JSON object".to_owned()) };
        let given = object.into_iter().filter(|(_, value)| !is_zero(value));
        Ok(Keys(
            given.map(|(key, value)| (key.to_ascii_lowercase().replace('_', ""), (key, value))).collect(),
        ))
    }

    fn parse(body: &[u8]) -> Result<Keys, String> {
        Keys::new(serde_json::from_slice(body).map_err(|error| format!("the body is not JSON: {error}"))?)
    }

    fn take<T: DeserializeOwned + Default>(&mut self, key: &str) -> Result<T, String> {
        let Some((_, value)) = self.0.remove(&key.to_ascii_lowercase()) else { return Ok(T::default()) };
        serde_json::from_value(value).map_err(|error| format!("'{key}': {error}"))
    }

    fn duration(&mut self, key: &str) -> Result<Option<Duration>, String> {
        let nanos = match self.take(key)? {
            Value::Null => return Ok(None),
            Value::String(text) => parse_duration(&text).ok().and_then(|nanos| u64::try_from(nanos).ok()),
            other => other.as_u64(),
        };
        let nanos = nanos.ok_or_else(|| format!("'{key}' is not a duration: write one such as \"10s\""))?;
        Ok((nanos > 0).then(|| Duration::from_nanos(nanos)))
    }

    /// Refuses all keys that are left, except those that make no difference here.
    fn finish(self, harmless: &[&str]) -> Result<(), String> {
        let Some((known, (key, _))) = self.0.iter().find(|(key, _)| !harmless.contains(&key.as_str())) else {
            return Ok(());
        };
        let remedy = match known.as_str() {
            "args" | "script" | "scriptargs" | "shell" | "dockercontainerid" => {
                "script checks are refused; use HTTP, TCP or TTL, or put the service in a configuration file"
            }
            "grpc" | "grpcusetls" | "h2ping" | "udp" | "aliasnode" | "aliasservice" | "tcpusetls" => {
                "use an HTTP, TCP or TTL check"
            }
            "kind" | "proxy" | "connect" => "Villein has no service mesh",
            _ => "remove it",
        };
        Err(format!("'{}' is not supported: {remedy}", escape::line(key.as_bytes())))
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

pub(super) fn status(name: &str) -> Option<Status> {
    match name {
        "passing" => Some(Status::Passing),
        "warning" => Some(Status::Warning),
        "critical" => Some(Status::Critical),
        _ => None,
    }
}

/// `Err` names the key and the remedy.
pub(super) fn parse(body: &[u8], settings: &Settings) -> Result<InstanceChange, String> {
    let mut keys = Keys::parse(body)?;
    let (name, address): (String, String) = (keys.take("Name")?, keys.take("Address")?);
    let id = keys.take::<Option<String>>("ID")?.unwrap_or_else(|| name.clone());
    let mut request = Register {
        name: name.into(),
        id: tags::native_id(&id).into(),
        port: keys.take("Port")?,
        address: if is_own_name(&address, settings) { Text::default() } else { address.into() },
        tags: tags::join(&keys.take::<Vec<_>>("Tags")?, &keys.take("Meta")?)?,
        check: "none".into(),
        ..Register::default()
    };
    if request.id != *id {
        request.tags.insert(tags::ID.into(), id.as_str().into());
    }
    if keys.take::<BTreeMap<String, u64>>("Weights")?.values().any(|weight| *weight > 1) {
        return Err("'Weights' is not supported: all instances have the weight 1".to_owned());
    }
    let mut checks: Vec<Value> = keys.take("Checks")?;
    checks.extend(keys.take::<Option<Value>>("Check")?);
    checks.retain(|check| !is_zero(check));
    // Only `catalog/register` could override tags.
    keys.finish(&["enabletagoverride", "token"])?;
    let terms = match checks.pop() {
        Some(_) if !checks.is_empty() => {
            return Err("an instance has one check: keep the one that matters most".to_owned());
        }
        Some(only) => check(Keys::new(only)?, &id, &mut request, settings)?,
        None => Terms::default(),
    };
    registration::parse(&request, Source::Registration, settings.node.addr.ip())
        .map_err(|error| format!("'{}' {}", consul_key(&error.key), error.reason))?;
    Ok(InstanceChange::Register(Box::new(request), terms))
}

/// What the client has called a key of `villein register`.
fn consul_key(key: &str) -> &str {
    match key {
        "name" => "Name",
        "id" => "ID",
        "port" => "Port",
        "address" => "Address",
        "tags" => "Tags",
        "check" => "HTTP",
        "every" => "Interval",
        "timeout" => "Timeout",
        "headers" => "Header",
        other => other,
    }
}

/// Adds a check to a registration.
fn check(mut keys: Keys, id: &str, request: &mut Register, settings: &Settings) -> Result<Terms, String> {
    let check_id = keys.take::<Option<String>>("CheckID")?.or(keys.take("ID")?);
    if check_id
        .as_ref()
        .is_some_and(|id| id == "serfHealth" || id.starts_with("_node_") || id.starts_with("_service_"))
    {
        return Err("'CheckID' is that of a built-in check: choose another one".to_owned());
    }
    request.tags.extend(check_id.as_deref().map(|id| (tags::CHECK_ID.into(), id.into())));
    let remove_after =
        keys.duration("DeregisterCriticalServiceAfter")?.map(|time| time.max(CONSUL_REMOVE_AFTER));
    let initial = keys.take::<Option<String>>("Status")?.map(|name| heartbeat_of(&name, "")).transpose()?;
    let text = |time: Option<Duration>| time.map(|time| gotext::duration(time).into()).unwrap_or_default();
    (request.every, request.timeout) = (text(keys.duration("Interval")?), text(keys.duration("Timeout")?));
    request.failures = keys.take::<u64>("FailuresBeforeCritical")?.max(1);
    request.successes = keys.take("SuccessBeforePassing")?;
    let (http, tcp): (Option<String>, Option<String>) = (keys.take("HTTP")?, keys.take("TCP")?);
    let mut ttl_check = None;
    match (keys.duration("TTL")?, http, tcp) {
        (Some(ttl), None, None) if ttl < INSTANCE_PAUSE => return Err("'TTL' must be at least 1s".to_owned()),
        (Some(ttl), None, None) => {
            ttl_check = Some(TtlCheck {
                id: check_id.unwrap_or_else(|| format!("service:{id}")),
                ttl,
                last: initial,
            });
        }
        (None, Some(url), None) => {
            request.check =
                format!("/{}", own_path("HTTP", &url, request, settings)?.trim_start_matches('/')).into();
            let headers: BTreeMap<String, Vec<String>> = keys.take("Header")?;
            request.headers =
                headers.into_iter().map(|(name, values)| (name.into(), values.join(", ").into())).collect();
            if keys
                .take::<Option<String>>("Method")?
                .is_some_and(|method| !method.eq_ignore_ascii_case("GET"))
            {
                return Err("'Method' must be GET".to_owned());
            }
        }
        (None, None, Some(address)) => {
            own_path("TCP", &format!("tcp://{address}"), request, settings)?;
            request.check = "tcp".into();
        }
        (None, None, None) => {
            return keys
                .finish(&HARMLESS)
                .and(Err("the check needs one of 'HTTP', 'TCP' and 'TTL'".to_owned()));
        }
        _ => return Err("a check has only one of 'HTTP', 'TCP' and 'TTL'".to_owned()),
    }
    keys.finish(&HARMLESS)?;
    Ok(Terms { ttl_check, remove_after })
}

/// The path of a URL that leads to the instance itself.
fn own_path(key: &str, url: &str, request: &Register, settings: &Settings) -> Result<String, String> {
    let port = u16::try_from(request.port).unwrap_or(0);
    let is_own = |host: &str| {
        let is_here = |ip: IpAddr| ip.is_loopback() || ip.is_unspecified() || ip == settings.node.addr.ip();
        request.address == *host
            || is_own_name(host, settings)
            || host == "localhost"
            || host.parse().is_ok_and(is_here)
    };
    match Method::of_service(url.as_bytes(), port) {
        Ok(Method::Http(url, _) | Method::Tcp(url)) if url.port == port && is_own(&url.host) => Ok(url.path),
        _ => Err(format!(
            "'{key}' must lead to the instance's own address and its port {port}, without TLS: use a TTL check, or put the service in a configuration file"
        )),
    }
}

fn is_own_name(host: &str, settings: &Settings) -> bool {
    host.is_empty()
        || host.eq_ignore_ascii_case(&settings.host_name)
        || host.as_bytes().eq_ignore_ascii_case(&settings.node.name)
}

/// The heartbeat of `agent/check/pass` and its like, or without a `status` that in the body of `agent/check/update`.
pub(super) fn heartbeat(status: Option<Status>, note: &str, body: &[u8]) -> Result<Heartbeat, String> {
    if let Some(status) = status {
        return Ok(with_output(status, note));
    }
    let mut keys = Keys::parse(body)?;
    heartbeat_of(&keys.take::<String>("Status")?, &keys.take::<String>("Output")?)
}

fn heartbeat_of(name: &str, output: &str) -> Result<Heartbeat, String> {
    Ok(with_output(status(name).ok_or("'Status' must be passing, warning or critical")?, output))
}

fn with_output(status: Status, output: &str) -> Heartbeat {
    match status {
        Status::Passing => Heartbeat::Passing,
        Status::Warning => Heartbeat::Warning,
        Status::Critical if output.is_empty() => Heartbeat::Critical("it reports a failure".to_owned()),
        Status::Critical => Heartbeat::Critical(
            escape::line(&output.as_bytes()[..output.floor_char_boundary(HEARTBEAT_OUTPUT)]).into_owned(),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::entry::registration::to_json;
    use crate::cx::testing::config;
    use proptest::prelude::*;

    fn registration(keys: &str) -> Result<(Register, Terms), String> {
        match parse(format!(r#"{{"Name": "web", "port": 80{keys}}}"#).as_bytes(), &Settings::new(config()))? {
            InstanceChange::Register(request, terms) => Ok((*request, terms)),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn registration_keys_are_honoured_or_reported() {
        for (keys, expected) in [
            (
                r#", "Check": null, "Checks": null, "Proxy": {"MeshGateway": {}}, "Weights": {"Passing": 1}"#,
                r#""check":"none"}"#,
            ),
            (r#", "Tags": ["a", "b=c"], "meta": {"k": "v"}"#, r#""tags":{"a":"","b":"c","meta.k":"v"}"#),
            (r#", "ID": "pg/n1""#, r#""tags":{"consul.id":"pg/n1"}"#),
            (r#", "checks": [{"ttl": "30s"}]"#, r#"id: "service:web", ttl: 30s, last: None"#),
            (
                r#", "Check": {"TTL": 5000000000, "Status": "passing", "CheckID": "x"}"#,
                r#"id: "x", ttl: 5s, last: Some(Passing)"#,
            ),
            (
                r#", "check": {"http": "http://localhost:80/up?a", "interval": "2s"}"#,
                r#""check":"/up?a","every":"2s","failures":1"#,
            ),
            (
                r#", "check": {"tcp": "n:80", "deregister_critical_service_after": "1s"}"#,
                "remove_after: Some(60s)",
            ),
            (
                r#", "Check": {"Args": ["true"], "Interval": "1s"}"#,
                "'Args' is not supported: script checks are refused",
            ),
            (
                r#", "Check": {"HTTP": "http://localhost:81/"}"#,
                "'HTTP' must lead to the instance's own address",
            ),
            (r#", "Check": {"HTTP": "https://localhost:80/"}"#, "'HTTP' must lead"),
            (r#", "Check": {"TCP": "10.9.9.9:80"}"#, "'TCP' must lead"),
            (r#", "Check": {"HTTP": "http://localhost/", "Method": "POST"}"#, "'Method' must be GET"),
            (r#", "Check": {"TTL": "soon"}"#, "'TTL' is not a duration"),
            (r#", "Check": {"TTL": "9s"}, "Checks": [{"TTL": "9s"}]"#, "an instance has one check"),
            (r#", "Weights": {"Passing": 5}"#, "'Weights' is not supported"),
            (r#", "Connect": {"Native": true}"#, "no service mesh"),
            (r#", "Connect": {"SidecarService": {}}"#, "no service mesh"),
            (r#", "Check": {"HTTP": "", "Interval": "1s"}"#, "the check needs one of"),
            (r#", "Check": {"TCP": ":80", "Interval": "1ms"}"#, "'Interval' must be at least 1s"),
            (r#", "Tags": "a""#, "'Tags': invalid type"),
            (r#", "Adress": "x""#, "'Adress' is not supported"),
        ] {
            let outcome = registration(keys)
                .map_or_else(|why| why, |(request, terms)| format!("{} {terms:?}", to_json(&request)));
            assert!(outcome.contains(expected), "{keys}: {outcome}");
        }
    }

    proptest! {
        #[test]
        fn checks_cannot_run_commands_or_target_other_instances(
            key in "HTTP|TCP|Args|Script|TTL",
            value in "(http://|tcp://|sh )?(localhost|10.0.0.9)?(:80|:81)?[a-z0-9:/@.#? ]{0,6}",
        ) {
            let own = IpAddr::from([127, 0, 0, 1]);
            let rule = registration(&format!(r#", "Check": {{"{key}": "{value}"}}"#)).ok()
                .and_then(|(request, _)| registration::parse(&request, Source::Registration, own).ok());
            match rule.map(|(rule, _)| rule.check.method) {
                Some(Method::Http(url, _) | Method::Tcp(url)) => prop_assert_eq!((&*url.host, url.port), ("", 80)),
                method => prop_assert!(matches!(method, None | Some(Method::Nothing))),
            }
        }
    }
}
