//! Parses an instance that a client has registered, or that the labels of a container describe.
//!
//! Neither is trusted as a configuration file is. Invariant: the check of such an instance runs no command, and connects only
//! to the instance's own address and port.

use super::check::{Method, Url};
use super::service::{self, ServiceRule, Source};
use crate::config::diagnostic::Diagnostic;
use crate::config::raw::RawService;
use crate::limits::{INSTANCE_CHECK_EVERY, INSTANCE_CHECK_TIMEOUT, INSTANCE_PAUSE};
use crate::text::escape;
use crate::text::suggest::nearest;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::net::IpAddr;
use villein_core::gotext::{duration_remedy, parse_duration};
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_rpc::internal::Register;

/// The rule for an instance on the host with the address `own`, and its TTL. `Err` names the key and the remedy.
pub(crate) fn parse(
    request: &Register,
    source: Source,
    own: IpAddr,
) -> Result<(ServiceRule, Option<Duration>), Diagnostic> {
    let given = |text: &Text| Some(text.clone()).filter(|text| !text.is_empty());
    let count = |count: u64| (count > 0).then(|| i64::try_from(count).unwrap_or(i64::MAX));
    let pairs = |map: &BTreeMap<Text, Text>| map.clone().into_iter().collect();
    let nanos = |time: Duration| Some(time.as_nanos() as i64);
    let path = check_path(&request.check)?;
    let spec = RawService {
        name: given(&request.name),
        port: count(request.port),
        tags: pairs(&request.tags),
        check: path.map(|path| [b"http://", path].concat().into()),
        every_ns: nanos(duration("every", &request.every, INSTANCE_PAUSE)?.unwrap_or(INSTANCE_CHECK_EVERY)),
        timeout_ns: nanos(
            duration("timeout", &request.timeout, Duration::ZERO)?.unwrap_or(INSTANCE_CHECK_TIMEOUT),
        ),
        failures: count(request.failures),
        id: given(&request.id),
        address: given(&request.address),
        successes: count(request.successes),
        headers: pairs(&request.headers),
        statuses: given(&request.statuses),
        ..RawService::default()
    };
    let mut rule = service::parse(&spec)?;
    rule.endpoint.address.take_if(|address| *address == own);
    if rule
        .endpoint
        .address
        .is_some_and(|address| is_local(address) && !(address.is_loopback() && own.is_loopback()))
    {
        return Err(Diagnostic::fatal(
            "address",
            "cannot be reached from other hosts: use an address of the network",
        ));
    }
    let port = rule.endpoint.service.port;
    match &*request.check {
        b"none" => rule.check.method = Method::Nothing,
        b"tcp" | b"tcp://" => rule.check.method = Method::Tcp(Url::own(port)),
        b"" if source != Source::Registration => rule.check.method = Method::Accepts(port),
        _ => {}
    }
    (rule.source, rule.check.warms_up) = (source, true);
    Ok((rule, duration("ttl", &request.ttl, INSTANCE_PAUSE)?))
}

/// The path of an HTTP check; `None` for the other kinds.
fn check_path(check: &[u8]) -> Result<Option<&[u8]>, Diagnostic> {
    match check.strip_prefix(b"http://").filter(|rest| rest.starts_with(b"/")).unwrap_or(check) {
        b"" | b"none" | b"tcp" | b"tcp://" => Ok(None),
        path if path.starts_with(b"/") => Ok(Some(path)),
        _ => Err(Diagnostic::fatal(
            "check",
            "must be an HTTP path such as /health, or tcp, or none: only a configuration file can name a command or another address",
        )),
    }
}

/// Loopback and link-local addresses mean something else on each host, such as a cloud's metadata service.
fn is_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => v4.is_loopback() || v4.is_link_local() || v4.is_broadcast(),
        IpAddr::V6(v6) => v6.is_loopback() || v6.is_unicast_link_local(),
    }
}

fn duration(key: &str, text: &Text, least: Duration) -> Result<Option<Duration>, Diagnostic> {
    if text.is_empty() {
        return Ok(None);
    }
    let text = text.to_string();
    let nanos = parse_duration(&text)
        .map_err(|_| Diagnostic::fatal(key, format!("is not a duration: {}", duration_remedy(&text))))?;
    let time = u64::try_from(nanos).ok().map(Duration::from_nanos).filter(|time| *time >= least);
    time.map(Some).ok_or_else(|| {
        Diagnostic::fatal(key, format!("must be at least {}", villein_core::gotext::duration(least)))
    })
}

/// The place of one key's value.
pub(crate) enum Field<'a> {
    Text(&'a mut Text),
    Number(&'a mut u64),
    Map(&'a mut BTreeMap<Text, Text>),
}

/// The keys of a registration in JSON, which are those of `services` in a configuration file.
pub(crate) fn fields(request: &mut Register) -> [(&'static str, Field<'_>); 13] {
    let Register {
        name,
        id,
        port,
        address,
        tags,
        check,
        every,
        timeout,
        failures,
        successes,
        headers,
        statuses,
        ttl,
    } = request;
    [
        ("name", Field::Text(name)),
        ("id", Field::Text(id)),
        ("port", Field::Number(port)),
        ("address", Field::Text(address)),
        ("tags", Field::Map(tags)),
        ("check", Field::Text(check)),
        ("every", Field::Text(every)),
        ("timeout", Field::Text(timeout)),
        ("failures", Field::Number(failures)),
        ("successes", Field::Number(successes)),
        ("headers", Field::Map(headers)),
        ("statuses", Field::Text(statuses)),
        ("ttl", Field::Text(ttl)),
    ]
}

/// Reads a registration from JSON. `Err` is one line that names the key.
pub(crate) fn from_json(value: &Value) -> Result<Register, String> {
    let object =
        value.as_object().ok_or("expected a JSON object such as {\"name\": \"web\", \"port\": 8080}")?;
    let mut request = Register::default();
    let mut fields = fields(&mut request);
    let keys = fields.each_ref().map(|(key, _)| *key);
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
        }
    }
    Ok(request)
}

/// The inverse of [`from_json`].
pub(crate) fn to_json(request: &Register) -> Value {
    let mut request = request.clone();
    let entry = |(key, field): (&str, Field<'_>)| {
        let value: Value = match field {
            Field::Text(text) if !text.is_empty() => text.to_string().into(),
            Field::Number(number) if *number > 0 => (*number).into(),
            Field::Map(map) if !map.is_empty() => {
                map.iter().map(|(name, value)| (name.to_string(), Value::from(value.to_string()))).collect()
            }
            _ => return None,
        };
        Some((key.to_owned(), value))
    };
    fields(&mut request).into_iter().filter_map(entry).collect::<Map<String, Value>>().into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const OWN: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));

    fn outcome(keys: &str) -> String {
        let json =
            serde_json::from_str(&format!(r#"{{"name": "web", "port": 80{keys}}}"#)).expect("it is JSON");
        match from_json(&json).map(|request| parse(&request, Source::Registration, OWN)) {
            Ok(Ok((rule, ttl))) => {
                format!("{} {:?} {ttl:?} {:?}", rule.check.name, rule.endpoint.address, rule.check.method)
            }
            Ok(Err(error)) => format!("'{}' {}", error.key, error.reason),
            Err(why) => why,
        }
    }

    #[test]
    fn a_registration_is_accepted_or_its_key_is_named() {
        for (keys, expected) in [
            ("", "web None None Listens(80)"),
            (r#", "id": "a", "ttl": "30s", "check": "none""#, "web:a None Some(30s) Nothing"),
            (r#", "address": "10.0.0.9""#, "web Some(10.0.0.9) None Tcp("),
            (r#", "address": "10.0.0.1", "check": "/up""#, "web None None Http("),
            (r#", "check": "curl x""#, "'check' must be an HTTP path"),
            (r#", "check": "http://10.0.0.9/up""#, "'check' must be an HTTP path"),
            (r#", "check": "http://:22/""#, "'check' must be an HTTP path"),
            (r#", "check": "/a\r\nb""#, "'check' "),
            (r#", "address": "169.254.0.1""#, "'address' cannot be reached"),
            (r#", "address": "::ffff:127.0.0.1""#, "'address' cannot be reached"),
            (r#", "address": "db.example""#, "'address' is not the IP address"),
            (r#", "id": "a b""#, "'id' is not a valid ID"),
            (r#", "ttl": "30""#, "'ttl' is not a duration"),
            (r#", "every": "1ms""#, "'every' must be at least 1s"),
            (r#", "tags": ["a"]"#, "'tags' must be an object"),
            (r#", "adress": """#, "unknown key 'adress'; did you mean 'address'?"),
        ] {
            assert!(outcome(keys).starts_with(expected), "{keys}: {}", outcome(keys));
        }
    }

    proptest! {
        #[test]
        fn no_check_runs_a_command_or_leaves_its_instance(check in "(http://|tcp://|/|none|sh )?[a-z0-9:/@.#? ]{0,12}") {
            let request = Register { name: "web".into(), port: 80, check: check.into(), ..Register::default() };
            prop_assert_eq!(from_json(&to_json(&request)), Ok(request.clone()));
            match parse(&request, Source::Registration, OWN).map(|(rule, _)| rule.check.method) {
                Ok(Method::Http(url, _) | Method::Tcp(url)) => prop_assert_eq!((&*url.host, url.port), ("", 80)),
                Ok(method) => prop_assert!(matches!(method, Method::Listens(80) | Method::Nothing)),
                Err(error) => prop_assert_eq!(error.key, "check"),
            }
        }
    }
}
