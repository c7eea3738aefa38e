//! Turns the bodies of `agent/service/register`, `agent/check/register` and `agent/check/update` into changes.
//!
//! Invariant: what Consul accepts has Consul's meaning, unless that would be unsafe or untrue. Then it is refused.

use super::json::{TaggedAddresses, Weights};
use super::keys::Keys;
use super::tags;
use crate::api::http::request::decoded;
use crate::cx::request::{AsSent, CheckChange, InstanceChange, KeptChecks};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::IpAddr;
use villein_config::entry::registration;
use villein_config::entry::service::Source;
use villein_core::time::Duration;
use villein_model::limits::{CHECK_PAUSE, CHECKS_PER_INSTANCE, INSTANCE_CHECK_EVERY, INSTANCE_PAUSE};
use villein_model::service::check_state::{CheckIdentity, Status};
use villein_model::service::consul_check::{ConsulCheck, Heartbeat, ID_TAG, Kind, ProbeSpec};
use villein_model::service::endpoint::native_id;
use villein_model::text::escape;
use villein_rpc::instances::Register;

/// Shortest time for which an instance must be critical before it is removed. It is Consul's, and clients rely on it.
const CONSUL_REMOVE_AFTER: Duration = Duration::from_mins(1);

/// Timeout of a check that names none. It is Consul's.
const CONSUL_CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// Bytes of one check as JSON. That leaves room for a long token in a header.
const CONSUL_CHECK_BYTES: usize = 16 << 10;

/// Bytes that are kept of the output of a heartbeat.
const HEARTBEAT_OUTPUT: usize = 256;

/// Keys of a check that make no difference here. Clients send those of other kinds of checks along.
pub(super) const HARMLESS: [&str; 5] =
    ["outputmaxsize", "shell", "h2pingusetls", "failuresbeforewarning", "serviceid"];

pub(super) fn status(name: &str) -> Option<Status> {
    match name {
        "passing" => Some(Status::Passing),
        "warning" => Some(Status::Warning),
        "critical" => Some(Status::Critical),
        _ => None,
    }
}

/// Parses a registration on the host with the address `own`. `Err` names the service, the key and the remedy.
pub(super) fn service(body: &[u8], kept: KeptChecks, own: IpAddr) -> Result<InstanceChange, String> {
    let mut keys = Keys::parse(body)?;
    let sent = AsSent { tags: keys.peek("Tags"), address: keys.peek("Address") };
    let (id, mut request) = instance(&mut keys)?;
    let named = |why: String| match &*request.name {
        [] => why,
        name => format!("{why} (service {})", escape::line(name)),
    };
    let objects = keys.objects("Check", "Checks").map_err(named)?;
    keys.finish(&["locality"]).map_err(named)?;
    if objects.len() > CHECKS_PER_INSTANCE {
        return Err(named(format!("'Checks' has too many entries: the limit is {CHECKS_PER_INSTANCE}")));
    }
    let numbers = usize::from(objects.len() > 1)..;
    let checks = objects.into_iter().zip(numbers).map(|(keys, number)| {
        check(keys, Some(CheckIdentity { number, ..CheckIdentity::default() }.id_for(&id)))
    });
    let checks = checks.collect::<Result<_, _>>().map_err(named)?;
    if request
        .address
        .to_string()
        .parse()
        .is_ok_and(|ip: IpAddr| ip.is_unspecified() || ip.is_loopback() && !own.is_loopback())
    {
        request.address = "".into();
    }
    registration::parse(&request, Source::Registration, own)
        .map_err(|error| named(format!("'{}' {}", consul_key(&error.key), error.reason)))?;
    Ok(InstanceChange::Register(Box::new(request), checks, kept, Some(sent.into())))
}

/// Takes all of a service but its checks. Returns it with the ID that its client uses.
pub(super) fn instance(keys: &mut Keys) -> Result<(String, Register), String> {
    let (name, port): (String, u64) = (keys.take("Name")?, keys.take("Port")?);
    let id = keys.take::<Option<String>>("ID")?.unwrap_or_else(|| name.clone());
    let mut request = Register {
        name: name.into(),
        id: native_id(&id).into(),
        port,
        portless: port == 0,
        address: keys.take::<String>("Address")?.trim_matches(['[', ']']).into(),
        tags: tags::join(&keys.take::<Vec<_>>("Tags")?, &keys.take("Meta")?),
        check: "none".into(),
        ..Register::default()
    };
    if request.id != *id {
        request.tags.insert(ID_TAG.into(), id.as_str().into());
    }
    let (addresses, weights): (TaggedAddresses, Weights) =
        (keys.take("TaggedAddresses")?, keys.take("Weights")?);
    for (tag, value, is_set) in [
        (tags::ADDRESSES, json!(addresses), !addresses.is_empty()),
        (tags::WEIGHTS, json!(weights), weights != Weights::default() && weights.passing > 0),
        // Only `catalog/register` could override tags.
        (tags::TAG_OVERRIDE, Value::Bool(true), keys.take("EnableTagOverride")?),
    ] {
        request.tags.extend(is_set.then(|| (tag.into(), value.to_string().into())));
    }
    Ok((id, request))
}

/// What the client has called a key of `villein register`.
fn consul_key(key: &str) -> &str {
    match key {
        "name" => "Name",
        "id" => "ID",
        "port" => "Port",
        "address" => "Address",
        "tags" => "Tags",
        other => other,
    }
}

/// Parses the body of `agent/check/register`. Returns the ID of the check's instance too, unless it belongs to the host.
pub(super) fn added_check(body: &[u8]) -> Result<(Option<String>, ConsulCheck), String> {
    let mut keys = Keys::parse(body)?;
    let instance = keys.take::<Option<String>>("ServiceID")?.map(|id| native_id(&id));
    Ok((instance, ConsulCheck { is_added: true, ..check(keys, None)? }))
}

/// Without a default, its ID is its name.
fn check(mut keys: Keys, default_id: Option<String>) -> Result<ConsulCheck, String> {
    let name: Option<String> = keys.take("Name")?;
    let id = keys.take::<Option<String>>("CheckID")?.or(keys.take("ID")?).or(default_id).or(name.clone());
    let id = id.ok_or("'Name' is missing")?;
    if id == "serfHealth" || id.starts_with("_node_") || id.starts_with("_service_") {
        return Err("'CheckID' is that of a built-in check: choose another one".to_owned());
    }
    let status = keys.take::<Option<String>>("Status")?.map(|name| parse_status(&name)).transpose()?;
    let (notes, remove_after) = (keys.take("Notes")?, keys.duration("DeregisterCriticalServiceAfter")?);
    let (ttl, probe) = (keys.duration("TTL")?, probe(&mut keys)?);
    keys.finish(&HARMLESS)?;
    let kind = match (ttl, probe.url.is_empty()) {
        (Some(ttl), true) => Kind::Ttl(ttl),
        (None, false) => Kind::Probe(probe.into()),
        _ => return Err(ONE_KIND.to_owned()),
    };
    let check = ConsulCheck {
        name: name.unwrap_or_default(),
        notes,
        status: status.map(|status| with_reason(status, "")),
        remove_after: remove_after.map(|time| time.max(CONSUL_REMOVE_AFTER)),
        ..ConsulCheck::new(id, kind)
    };
    if json!(check).to_string().len() > CONSUL_CHECK_BYTES {
        return Err(format!(
            "the check is longer than {} KiB: shorten its notes or headers",
            CONSUL_CHECK_BYTES >> 10
        ));
    }
    Ok(check)
}

const ONE_KIND: &str = "the check needs exactly one of 'HTTP', 'TCP', 'GRPC' and 'TTL'";

/// Takes the keys of an HTTP, TCP or gRPC check. The URL is empty if it is none of them.
pub(super) fn probe(keys: &mut Keys) -> Result<ProbeSpec, String> {
    let (method, mut headers): (String, BTreeMap<String, Vec<String>>) =
        (keys.take("Method")?, keys.take("Header")?);
    let is_head = method.eq_ignore_ascii_case("HEAD");
    let grpc_scheme = if keys.take("GRPCUseTLS")? { "grpcs" } else { "grpc" };
    let [http, tcp, grpc] = ["HTTP", "TCP", "GRPC"].map(|key| keys.take::<Option<String>>(key));
    let http = http?;
    if http.is_none() {
        headers.clear();
    }

    let url = match (http, tcp?, grpc?) {
        (Some(_), None, None) if !(is_head || method.is_empty() || method.eq_ignore_ascii_case("GET")) => {
            return Err(
                "'Method' must be GET or HEAD: for another one, use curl in a configuration file".to_owned()
            );
        }
        (Some(url), None, None) => without_credentials(url, &mut headers),
        (None, Some(address), None) => format!("tcp://{address}"),
        (None, None, Some(target)) => format!("{grpc_scheme}://{target}"),
        (None, None, None) => String::new(),
        _ => return Err(ONE_KIND.to_owned()),
    };
    // A check always closes its connection.
    headers.retain(|name, _| !name.eq_ignore_ascii_case("Connection"));
    Ok(ProbeSpec {
        url,
        every: keys.duration("Interval")?.unwrap_or(INSTANCE_CHECK_EVERY).max(INSTANCE_PAUSE),
        timeout: keys.duration("Timeout")?.unwrap_or(CONSUL_CHECK_TIMEOUT).max(CHECK_PAUSE),
        failures: keys.take::<u32>("FailuresBeforeCritical")?.max(1),
        successes: keys.take::<u32>("SuccessBeforePassing")?.max(1),
        headers: headers.into_iter().map(|(name, values)| (name, values.join(", "))).collect(),
        is_head,
        follows_redirects: !keys.take::<bool>("DisableRedirects")?,
        tcp_uses_tls: keys.take("TCPUseTLS")?,
        tls_skip_verify: keys.take("TLSSkipVerify")?,
        tls_server_name: keys.take("TLSServerName")?,
    })
}

/// Moves `USER:PASSWORD@` into a header.
fn without_credentials(url: String, headers: &mut BTreeMap<String, Vec<String>>) -> String {
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    let Some(at) = rest.split(['/', '?', '#']).next().and_then(|authority| authority.rfind('@')) else {
        return url;
    };
    let credentials = STANDARD.encode(&*decoded(&rest[..at], false));
    headers.entry("Authorization".to_owned()).or_insert_with(|| vec![format!("Basic {credentials}")]);
    format!("{scheme}://{}", &rest[at + 1..])
}

/// The heartbeat of `agent/check/pass` and its like, or without a `status` that in the body of `agent/check/update`.
pub(super) fn heartbeat(status: Option<Status>, note: String, body: &[u8]) -> Result<CheckChange, String> {
    let (status, output) = if let Some(status) = status {
        (status, note)
    } else {
        let mut keys = Keys::parse(body)?;
        (parse_status(&keys.take::<String>("Status")?)?, keys.take("Output")?)
    };
    let output = &output[..output.floor_char_boundary(HEARTBEAT_OUTPUT)];
    Ok(CheckChange::Heartbeat(with_reason(status, output), output.to_owned()))
}

fn parse_status(name: &str) -> Result<Status, &'static str> {
    status(name).ok_or("'Status' must be passing, warning or critical")
}

fn with_reason(status: Status, output: &str) -> Heartbeat {
    match status {
        Status::Passing => Heartbeat::Passing,
        Status::Warning => Heartbeat::Warning,
        Status::Critical if output.is_empty() => Heartbeat::Critical("it reports a failure".to_owned()),
        Status::Critical => Heartbeat::Critical(escape::line(output.as_bytes()).into_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use villein_config::entry::check::Method;
    use villein_config::entry::registration_json::to_json;

    fn registration(keys: &str) -> Result<(Register, Vec<ConsulCheck>), String> {
        let body = format!(r#"{{"Name": "web", "port": 80{keys}}}"#);
        match service(body.as_bytes(), KeptChecks::All, [10, 0, 0, 1].into())? {
            InstanceChange::Register(request, checks, ..) => Ok((*request, checks)),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn registration_keys_are_honoured_or_reported() {
        for (keys, expected) in [
            (
                r#", "Check": null, "Checks": [{}], "Proxy": {"MeshGateway": {}}, "Weights": {"Passing": 1}"#,
                r#"80,"check":"none"} []"#,
            ),
            (r#", "Address": "127.0.0.1", "Namespace": "default""#, r#"80,"check":"none"} []"#),
            (r#", "Tags": ["a", "b=c"], "meta": {"k": "v"}"#, r#""tags":{"a":"","b":"c","meta.k":"v"}"#),
            (r#", "ID": "pg/n1""#, r#""tags":{"consul.id":"pg/n1"}"#),
            (r#", "checks": [{"ttl": "30s"}]"#, r#"id: "service:web", name"#),
            (
                r#", "Check": {"TTL": "9s"}, "Checks": [{"TTL": "8s"}]"#,
                r#""service:web:2", name: "", notes: "", kind: Ttl(8s)"#,
            ),
            (r#", "Check": {"TTL": 5000000000, "Status": "passing"}"#, "Ttl(5s), status: Some(Passing)"),
            (
                r#", "check": {"http": "http://localhost/", "interval": "1ms"}"#,
                "every: 1s, timeout: 10s, failures: 1",
            ),
            (r#", "check": {"http": "http://a:b%40@localhost/@"}"#, r#"{"Authorization": "Basic YTpiQA=="}"#),
            (
                r#", "check": {"tcp": "n:80", "deregister_critical_service_after": "1s"}"#,
                "remove_after: Some(60s)",
            ),
            (
                r#", "Check": {"Args": ["true"], "Interval": "1s"}"#,
                "'Args' is not supported: script checks are refused",
            ),
            (r#", "Check": {"GRPC": ":80"}"#, r#"url: "grpc://:80""#),
            (r#", "Check": {"GRPC": "a:80/b.C", "GRPCUseTLS": true}"#, r#"url: "grpcs://a:80/b.C""#),
            (r#", "Check": {"GRPC": ":80", "TCP": ":80"}"#, "the check needs exactly one of"),
            (r#", "Check": {"HTTP": "http://localhost/", "Method": "POST"}"#, "'Method' must be GET or HEAD"),
            (r#", "Check": {"HTTP": "http://localhost/", "Body": "a"}"#, "'Body' is not supported"),
            (
                r#", "Check": {"Header": {"A": "secret"}}"#,
                "'Header': invalid type or value, expected a sequence (service web)",
            ),
            (r#", "Check": {"TTL": "soon"}"#, "'TTL' is not a duration"),
            (r#", "Connect": {"Native": true}"#, "no service mesh"),
            (r#", "Connect": {"SidecarService": {}}"#, "no service mesh"),
            (r#", "Check": {"HTTP": "", "Interval": "1s"}"#, "the check needs exactly one of"),
            (r#", "Adress": "x""#, "'Adress' is not supported"),
        ] {
            let outcome = registration(keys)
                .map_or_else(|why| why, |(request, checks)| format!("{} {checks:?}", to_json(&request)));
            assert!(outcome.contains(expected), "{keys}: {outcome}");
        }
    }

    proptest! {
        #[test]
        fn checks_cannot_run_commands(
            key in "HTTP|TCP|GRPC|Args|Script",
            value in "(http://|tcp://|sh )?(localhost|10.0.0.9)?(:80|:81)?[a-z0-9:/@.#? ]{0,6}",
        ) {
            let checks = registration(&format!(r#", "Check": {{"{key}": "{value}"}}"#)).unwrap_or_default().1;
            for rule in checks.iter().filter_map(|check| registration::consul_check(check, None).ok()) {
                prop_assert!(matches!(rule.method, Method::Http(..) | Method::Tcp(_) | Method::Grpc(_)) && rule.options.is_untrusted);
            }
        }
    }
}
