//! Parses health checks: a command, an HTTP request, a TCP connection, or a listening port.
//!
//! The driver only performs the probe. The request and the interpretation of the response are defined here.

use super::{Entry, entries};
use crate::config::diagnostic::Diagnostic;
use crate::config::extension::Extension;
use crate::config::extension::NewEntryKeys;
use crate::config::table::CheckSpec;
use crate::limits::CHECK_PAUSE;
use crate::text::escape;
use std::net::IpAddr;
use villein_core::text::Text;
use villein_core::time::Duration;

/// The method of a check.
#[derive(Clone, Debug, PartialEq)]
pub enum CheckKind {
    /// Runs this command line, which must end with 0.
    Command(Text),
    /// Connects. If there is a request, it is sent, and the answer must have a status of 2xx.
    Connect {
        /// Name or address.
        host: String,
        /// Port.
        port: u16,
        /// Request of HTTP; may be empty.
        request: String,
    },
    /// Looks whether something listens at this port where other hosts can reach it.
    Listens(u16),
}

impl CheckKind {
    /// Reads the `check` of a service at this port. `Err` says what is wrong with it.
    pub fn of_service(check: &[u8], port: u16) -> Result<CheckKind, String> {
        let text = String::from_utf8_lossy(check.trim_ascii());
        let url = text
            .split_once("://")
            .filter(|(scheme, _)| scheme.bytes().all(|byte| byte.is_ascii_alphabetic()));
        let Some((scheme, rest)) = url else {
            return Ok(if text.is_empty() {
                CheckKind::Listens(port)
            } else {
                CheckKind::Command(check.into())
            });
        };
        let is_http = scheme.eq_ignore_ascii_case("http");
        if !is_http && !scheme.eq_ignore_ascii_case("tcp") {
            return Err(format!(
                "cannot be asked over {scheme}: write http://…, tcp://…, or a command such as \"curl -fsS URL\""
            ));
        }
        if !rest.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(
                "has a space or a letter that no URL has: write its bytes as %20 and so on".to_owned()
            );
        }
        let rest = rest.split('#').next().unwrap_or_default();
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        if authority.contains('@') {
            return Err("has a user: write a command such as \"curl -fsS -u USER:PASSWORD URL\"".to_owned());
        }
        if !is_http && path.len() > 1 {
            return Err("has a path, which only http:// asks for".to_owned());
        }
        let (host, port) = host_and_port(authority, if is_http { 80 } else { port })
            .ok_or_else(|| format!("names no host and port: write {scheme}://127.0.0.1:{port}"))?;
        let slash = if path.starts_with('/') { "" } else { "/" };
        let head = format!(
            "GET {slash}{path} HTTP/1.1\r\nHost: {authority}\r\nUser-Agent: villein\r\nConnection: close\r\n\r\n"
        );
        Ok(CheckKind::Connect {
            host: host.to_owned(),
            port,
            request: if is_http { head } else { String::new() },
        })
    }

    /// Judges what a probe has found. `Err` is one line.
    pub fn judge_finding(&self, found: &[u8], own: IpAddr) -> Result<(), String> {
        match self {
            CheckKind::Connect { request, .. } if !request.is_empty() => http_status(found),
            CheckKind::Listens(port) => {
                let all: Vec<IpAddr> =
                    String::from_utf8_lossy(found).lines().filter_map(|ip| ip.parse().ok()).collect();
                match all.first() {
                    _ if all.iter().any(|ip| *ip == own || !ip.to_canonical().is_loopback()) => Ok(()),
                    Some(ip) => {
                        Err(format!("port {port} is open only at {ip}, where no other host reaches it"))
                    }
                    None => Err(format!("nothing listens at port {port}")),
                }
            }
            _ => Ok(()),
        }
    }
}

fn host_and_port(authority: &str, usual: u16) -> Option<(&str, u16)> {
    let (host, rest) = match authority.strip_prefix('[') {
        Some(rest) => rest.split_once(']')?,
        None => authority.split_at(authority.find(':').unwrap_or(authority.len())),
    };
    let port = if rest.is_empty() { usual } else { rest.strip_prefix(':')?.parse().ok()? };
    (!host.is_empty() && port > 0).then_some((host, port))
}

/// Judges the beginning of an answer of HTTP.
fn http_status(answer: &[u8]) -> Result<(), String> {
    let line = answer.split(|byte| *byte == b'\n').next().unwrap_or_default().trim_ascii();
    let status = line.strip_prefix(b"HTTP/").and_then(|rest| rest.splitn(2, |byte| *byte == b' ').nth(1));
    match status {
        Some([b'2', b'0'..=b'9', b'0'..=b'9'] | [b'2', b'0'..=b'9', b'0'..=b'9', b' ', ..]) => Ok(()),
        Some(status) => Err(escape::line(status).into_owned()),
        None if answer.is_empty() => Err("the connection was closed without an answer".to_owned()),
        None => Err("the answer is not HTTP".to_owned()),
    }
}

impl Entry for CheckSpec {
    const LIST: &'static str = "checks";
    const NOUN: &'static str = "check of this host";

    fn id(&self) -> Option<Text> {
        self.name.clone()
    }
}

/// Finds all errors in the entries of `checks`: the key and the reason of each.
pub fn faults(specs: &[CheckSpec]) -> Vec<(String, String)> {
    entries(specs, &Extension::default(), parse).error_pairs()
}

pub(crate) fn parse(spec: &CheckSpec, _new_keys: &NewEntryKeys) -> Result<CheckRule, Diagnostic> {
    let given = |key, text: &Option<Text>| {
        text.clone().filter(|text| !text.is_empty()).ok_or_else(|| Diagnostic::missing(key, "is missing"))
    };
    let (name, command) = (given("name", &spec.name)?.to_string(), given("command", &spec.command)?);
    CheckRule::new(
        CheckTarget::Host,
        name,
        CheckKind::Command(command),
        [spec.every_ns, spec.timeout_ns, spec.failures],
    )
}

/// What a check takes out of service when it fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CheckTarget {
    Host,
    Service,
}

impl CheckTarget {
    /// The word before the name of such a check.
    pub(crate) fn word(self) -> &'static str {
        match self {
            CheckTarget::Host => "check",
            CheckTarget::Service => "service",
        }
    }
}

/// A check, with defaults for what was not given.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct CheckRule {
    pub(crate) target: CheckTarget,
    pub(crate) name: String,
    pub(crate) method: CheckKind,
    pub(crate) every: Duration,
    pub(crate) timeout: Duration,
    pub(crate) failures: u32,
}

impl CheckRule {
    /// Takes the keys `every`, `timeout` and `failures`. `Err` names the one that is wrong.
    pub(crate) fn new(
        target: CheckTarget,
        name: String,
        method: CheckKind,
        [every_ns, timeout_ns, failures]: [Option<i64>; 3],
    ) -> Result<CheckRule, Diagnostic> {
        let time = |key: &str, nanos: Option<i64>| {
            let time = u64::try_from(nanos.unwrap_or(10_000_000_000)).ok().map(Duration::from_nanos);
            time.filter(|time| *time >= CHECK_PAUSE)
                .ok_or_else(|| Diagnostic::fatal(key, "must be at least 100ms"))
        };
        let (every, timeout) = (time("every", every_ns)?, time("timeout", timeout_ns)?);
        let failures = match failures.unwrap_or(3) {
            ..1 => return Err(Diagnostic::fatal("failures", "must be at least 1")),
            failures => u32::try_from(failures).unwrap_or(u32::MAX),
        };
        Ok(CheckRule { target, name, method, every, timeout, failures })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn a_check_is_a_url_or_a_command() {
        let told = |text: &str| match CheckKind::of_service(text.as_bytes(), 81) {
            Ok(CheckKind::Connect { host, port, request }) => {
                format!("{host} {port} {}", request.replace("\r\n", "|"))
            }
            other => format!("{other:?}"),
        };
        for (text, expected) in [
            ("", "Ok(Listens(81))"),
            ("curl http://x", "Ok(Command("),
            ("http://127.0.0.1:8080/health#x", "127.0.0.1 8080 GET /health HTTP/1.1|Host: 127.0.0.1:8080|"),
            (" HTTP://[::1]?a=b\n", "::1 80 GET /?a=b HTTP/1.1|Host: [::1]|"),
            ("tcp://localhost", "localhost 81 "),
            ("https://x/", "Err(\"cannot be asked over https"),
            ("http://x/a b", "Err(\"has a space"),
            ("http://x/\r\nHost: y", "Err(\"has a space"),
            ("http://a:b@x/", "Err(\"has a user"),
            ("http://:80/", "Err(\"names no host"),
            ("tcp://x:65536", "Err(\"names no host"),
            ("tcp://x:1/health", "Err(\"has a path"),
        ] {
            assert!(told(text).starts_with(expected), "{text}: {}", told(text));
        }
    }

    #[test]
    fn findings_are_judged() {
        let (http, listens) =
            (CheckKind::of_service(b"http://x", 1).expect("it is a URL"), CheckKind::Listens(1));
        for (test, found, expected) in [
            (&http, "HTTP/1.0 204\r\n", ""),
            (&http, "HTTP/1.1 503 Service Unavailable\r\nA: b", "503 Service Unavailable"),
            (&http, "HTTP/1.1 2000 OK", "2000 OK"),
            (&http, "SSH-2.0 200 OK", "the answer is not HTTP"),
            (&listens, "::1\n::\n", ""),
            (&listens, "127.0.0.2\n", ""),
            (&listens, "127.0.0.1\n", "port 1 is open only at 127.0.0.1, where no other host reaches it"),
            (&listens, "", "nothing listens at port 1"),
        ] {
            let why = test.judge_finding(found.as_bytes(), [127, 0, 0, 2].into()).err();
            assert_eq!(why.unwrap_or_default(), expected);
        }
    }

    proptest! {
        #[test]
        fn no_url_adds_a_line_to_its_request(rest in "[a-z:/?#\\[\\]@ \r\n0-9é]{0,20}") {
            if let Ok(CheckKind::Connect { request, .. }) = CheckKind::of_service(format!("http://{rest}").as_bytes(), 1) {
                prop_assert_eq!((request.matches('\n').count(), request.matches(' ').count()), (5, 5));
            }
        }
    }
}
