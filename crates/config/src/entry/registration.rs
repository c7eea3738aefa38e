//! Parses an instance that a client has registered, or that the labels of a container describe.
//!
//! Neither is trusted as a configuration file is. Invariant: the checks of such an instance run no command. Those of a
//! container connect only to its own port, and those of a registration to any port of the instance or of this host.

use super::check::{CheckRule, CheckTarget, Method, ProbeOptions};
use super::http_check::HttpCheck;
use super::service::{self, ServiceRule, Source};
use crate::Settings;
use crate::diagnostic::Diagnostic;
use crate::raw::{RawService, RawServiceCheck};
use std::net::{IpAddr, Ipv4Addr};
use villein_core::gotext::{duration_remedy, parse_duration};
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::io::is_link_local;
use villein_model::limits::{INSTANCE_CHECK_EVERY, INSTANCE_CHECK_TIMEOUT, INSTANCE_PAUSE};
use villein_model::service::check_state::CheckIdentity;
use villein_model::service::consul_check::{ConsulCheck, Heartbeat, Kind, ProbeSpec};
use villein_model::service::endpoint::{Endpoint, native_id};
use villein_rpc::instances::{Register, RegisterCheck};

/// Begins the name of a host check that a client has registered.
pub const REGISTERED_CHECK: &str = "consul:";

/// The rule for an instance on the host with the address `own`, and its TTL. `Err` names the key and the remedy. The checks
/// of a registration must be [confined](confine) next.
pub fn parse(
    request: &Register,
    source: Source,
    own: IpAddr,
) -> Result<(ServiceRule, Option<Duration>), Diagnostic> {
    let spec = RawService {
        name: given(&request.name),
        port: count(request.port),
        portless: Some(request.portless),
        tags: request.tags.clone().into_iter().collect(),
        check: check_url(&request.check)?,
        checks: request.checks.iter().map(further_check).collect::<Result<_, _>>()?,
        every_ns: Some(nanos(
            duration("every", &request.every, INSTANCE_PAUSE)?.unwrap_or(INSTANCE_CHECK_EVERY),
        )),
        timeout_ns: Some(nanos(
            duration("timeout", &request.timeout, Duration::ZERO)?.unwrap_or(INSTANCE_CHECK_TIMEOUT),
        )),
        failures: count(request.failures),
        id: given(&request.id),
        address: given(&request.address),
        successes: count(request.successes),
        headers: request.headers.clone().into_iter().collect(),
        statuses: given(&request.statuses),
        tls_skip_verify: Some(request.tls_skip_verify),
        ..RawService::default()
    };
    let mut rule = service::parse_any(&spec)?;
    rule.endpoint.address.take_if(|address| *address == own);
    // These mean something else on each host.
    let is_local =
        |ip: IpAddr| is_link_local(ip) || ip == Ipv4Addr::BROADCAST || ip.is_loopback() && !own.is_loopback();
    if rule.endpoint.address.is_some_and(is_local) {
        return Err(Diagnostic::fatal(
            "address",
            "cannot be reached from other hosts: use an address of the network",
        ));
    }
    let (port, is_container) = (rule.endpoint.service.port, source != Source::Registration);
    match &*request.check {
        b"none" if request.checks.is_empty() => rule.checks[0].method = Method::Nothing,
        b"" if is_container => rule.checks[0].method = Method::Accepts(port),
        _ => {}
    }
    for check in &mut rule.checks {
        (check.warms_up, check.options.is_untrusted) = (true, true);
        if is_container && check.method.url_mut().is_some_and(|url| !url.authority.is_empty()) {
            return Err(Diagnostic::fatal(
                "check",
                "must be an HTTP path such as /health, or tcp, grpc or none: a container cannot name another address or port",
            ));
        }
    }
    rule.source = source;
    Ok((rule, duration("ttl", &request.ttl, INSTANCE_PAUSE)?))
}

fn further_check(check: &RegisterCheck) -> Result<RawServiceCheck, Diagnostic> {
    Ok(RawServiceCheck {
        name: given(&check.name),
        check: check_url(&check.check)?,
        every_ns: duration("every", &check.every, INSTANCE_PAUSE)?.map(nanos),
        timeout_ns: duration("timeout", &check.timeout, Duration::ZERO)?.map(nanos),
        failures: count(check.failures),
        successes: count(check.successes),
        headers: check.headers.clone().into_iter().collect(),
        statuses: given(&check.statuses),
        tls_skip_verify: check.tls_skip_verify.then_some(true),
        ..RawServiceCheck::default()
    })
}

/// A check as a configuration file would have it. It is never a command.
fn check_url(check: &[u8]) -> Result<Option<Text>, Diagnostic> {
    let is_url = ["http://", "https://", "tcp://", "grpc://", "grpcs://"]
        .iter()
        .any(|scheme| check.starts_with(scheme.as_bytes()));
    match check {
        b"" | b"none" => Ok(None),
        b"tcp" => Ok(Some("tcp://".into())),
        b"grpc" | b"grpcs" => Ok(Some([check, b"://"].concat().into())),
        [b'/', ..] => Ok(Some([b"http://", check].concat().into())),
        _ if is_url => Ok(Some(check.into())),
        _ => Err(Diagnostic::fatal(
            "check",
            "must be an HTTP path such as /health, a URL, tcp, grpc, or none: only a configuration file can name a command",
        )),
    }
}

/// The rule for a check from the Consul API, of this instance or else of the host. It must be [confined](confine) next.
pub fn consul_check(check: &ConsulCheck, instance: Option<&Endpoint>) -> Result<CheckRule, Diagnostic> {
    let name = format!("{REGISTERED_CHECK}{}", native_id(&check.id));
    let mut rule = match &check.kind {
        Kind::Ttl(_) => {
            CheckRule::new(CheckTarget::Host, name, Method::Reported(check.status.clone()), [None; 4])?
        }
        Kind::Probe(probe) => consul_probe(name, probe)?,
    };
    let ConsulCheck { id, name, notes, status, .. } = check.clone();
    rule.identity = CheckIdentity { id, number: 0, name, notes };
    (rule.warms_up, rule.passes_initially) =
        (true, rule.method.runs() && matches!(status, Some(Heartbeat::Passing | Heartbeat::Warning)));
    Ok(match instance {
        Some(endpoint) => rule.of_instance(endpoint),
        None => rule,
    })
}

fn consul_probe(name: String, probe: &ProbeSpec) -> Result<CheckRule, Diagnostic> {
    let method = match Method::of_service(probe.url.as_bytes(), 0) {
        Ok(Method::Http(url, _)) => {
            let headers: Vec<_> =
                probe.headers.iter().map(|(name, value)| ((&**name).into(), (&**value).into())).collect();
            Method::Http(url, HttpCheck::new(&headers, Some(&"200-299,429".into()))?)
        }
        Ok(Method::Tcp(mut url)) => {
            url.is_tls = probe.tcp_uses_tls;
            Method::Tcp(url)
        }
        Ok(grpc @ Method::Grpc(_)) => grpc,
        _ => {
            return Err(Diagnostic::fatal(
                "check",
                "has no valid target: write http://HOST:PORT/PATH for HTTP, HOST:PORT for TCP, or HOST:PORT/SERVICE for GRPC",
            ));
        }
    };
    let timing = [nanos(probe.every), nanos(probe.timeout), probe.failures.into(), probe.successes.into()];
    let options = ProbeOptions {
        tls_skip_verify: probe.tls_skip_verify,
        tls_server_name: Some(probe.tls_server_name.clone()).filter(|name| !name.is_empty()),
        is_head: probe.is_head,
        follows_redirects: probe.follows_redirects,
        shows_redirects: false,
        warns_when_busy: true,
        is_untrusted: true,
        falls_back: false,
        expected_text: String::new(),
    };
    Ok(CheckRule { options, ..CheckRule::new(CheckTarget::Host, name, method, timing.map(Some))? })
}

/// Resolves the names of this host in the target of a registered check. `Err` says why the target is not allowed. A check
/// without an instance may name any host: its client has full access, or can connect from this host itself.
pub fn confine(rule: &mut CheckRule, instance: Option<&Endpoint>, settings: &Settings) -> Result<(), String> {
    let (own, Some(url)) = (settings.node.addr.ip(), rule.method.url_mut()) else { return Ok(()) };
    let ip = url.host.parse::<IpAddr>().ok().map(|ip| ip.to_canonical());
    let is_instance = |one: &Endpoint| match ip {
        Some(_) => one.address == ip,
        None => one
            .host_name
            .as_ref()
            .is_some_and(|name| name.eq_ignore_ascii_case(url.host.trim_end_matches('.'))),
    };
    if ip.is_some_and(is_link_local) || url.host.contains('%') {
        return Err("a registered check cannot probe a link-local address".to_owned());
    }
    if url.host.eq_ignore_ascii_case("localhost")
        || ip.is_some_and(|ip| ip.is_loopback() || ip.is_unspecified())
    {
        // Release 0.4 probed the announced address instead, so an instance may listen only there.
        rule.options.falls_back =
            instance.is_some_and(|one| one.is_port_of_host() && one.service.port == url.port);
    } else if !url.host.is_empty() && settings.is_own_name(&url.host) || ip == Some(own) {
        // Debian's hosts file gives these names a loopback address. An empty host also follows a change of the address.
        (url.host, rule.address) = (String::new(), None);
    } else if !(url.host.is_empty()
        || instance.is_none_or(is_instance)
        || ip.is_some_and(|ip| settings.aliases.addresses.contains(&ip)))
    {
        return Err(format!(
            "a check leads to {}, which is neither the instance's address nor this host: use one of those, a TTL check, or a configuration file",
            url.host
        ));
    }
    Ok(())
}

fn given(text: &Text) -> Option<Text> {
    Some(text.clone()).filter(|text| !text.is_empty())
}

fn count(count: u64) -> Option<i64> {
    (count > 0).then(|| i64::try_from(count).unwrap_or(i64::MAX))
}

fn nanos(time: Duration) -> i64 {
    i64::try_from(time.as_nanos()).unwrap_or(i64::MAX)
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::registration_json::{from_json, to_json};
    use proptest::prelude::*;

    const OWN: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));

    fn outcome(keys: &str) -> String {
        let json =
            serde_json::from_str(&format!(r#"{{"name": "web", "port": 80{keys}}}"#)).expect("it is JSON");
        match from_json(&json).map(|request| parse(&request, Source::Registration, OWN)) {
            Ok(Ok((rule, ttl))) => {
                format!(
                    "{} {:?} {ttl:?} {:?}",
                    rule.endpoint.label(),
                    rule.endpoint.address,
                    rule.checks[0].method
                )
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
            (r#", "checks": [{"check": "sh"}]"#, "'check' must be an HTTP path"),
            (r#", "checks": [{"name": "a"}]"#, "'checks[0].check' is missing"),
            (r#", "checks": [{"check": "tcp://:81"}]"#, "web None None Tcp("),
            (r#", "portless": true"#, "'portless' contradicts"),
            (r#", "check": "grpc""#, "web None None Grpc("),
            (r#", "check": "/a\r\nb""#, "'check' "),
            (r#", "address": "169.254.0.1""#, "'address' cannot be reached"),
            (r#", "address": "::ffff:127.0.0.1""#, "'address' cannot be reached"),
            (r#", "address": "10.0.0.256""#, "'address' is not the IP address"),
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
        fn no_check_runs_a_command_or_leaves_its_host(check in "(http://|tcp://|grpc://|/|none|sh )?[a-z0-9:/@.#? ]{0,12}") {
            let checks = vec![RegisterCheck { check: check.as_str().into(), ..RegisterCheck::default() }];
            let request = Register { name: "web".into(), port: 80, check: check.into(), checks, ..Register::default() };
            prop_assert_eq!(from_json(&to_json(&request)), Ok(request.clone()));
            let Ok((rule, _)) = parse(&request, Source::Registration, OWN) else { return Ok(()) };
            for mut check in rule.checks {
                let is_allowed = confine(&mut check, Some(&rule.endpoint), &Settings::of_json("{}")).is_ok();
                let url = check.method.url_mut().expect("a further check has a URL");
                prop_assert!(!is_allowed || url.host.is_empty(), "{}", url.host);
            }
        }
    }
}
