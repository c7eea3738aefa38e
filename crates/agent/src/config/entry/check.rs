//! Parses health checks: a command, an HTTP request, a TCP connection, or a listening port.
//!
//! The driver only performs the probe. The request and the interpretation of the response are defined here.

use super::Entry;
use super::http_check::HttpCheck;
use crate::config::diagnostic::Diagnostic;
use crate::config::raw::RawCheck;
use crate::limits::CHECK_PAUSE;
use crate::model::service::check_state::CheckIdentity;
use crate::model::service::consul_check::Heartbeat;
use crate::text::secrets::hide_credentials;
use std::net::{IpAddr, SocketAddr};
use villein_core::text::Text;
use villein_core::time::Duration;

/// The method of a check.
#[derive(Clone, Debug, PartialEq)]
pub enum Method {
    /// Runs this command line, which must exit with status 0.
    Command(Text),
    /// Connects.
    Tcp(Url),
    /// Sends a `GET` request.
    Http(Url, HttpCheck),
    /// Asks the kernel whether something listens on this port.
    Listens(u16),
    /// Connects to this port, and fails if the connection is closed at once. Docker's proxy accepts every connection, and
    /// closes it if nothing listens in the container.
    Accepts(u16),
    /// Always passes, and never runs.
    Nothing,
    /// Never runs: a client reports its results. This is the last one.
    Reported(Option<Heartbeat>),
}

/// The parts of the URL of a check.
#[derive(Clone, Debug, PartialEq)]
pub struct Url {
    pub(crate) is_tls: bool,
    /// Host and port as they were written.
    pub(crate) authority: String,
    /// Name or address; empty for the address of this host.
    pub(crate) host: String,
    pub(crate) port: u16,
    /// Path and query; may be empty.
    pub(crate) path: String,
}

impl Method {
    /// Parses the `check` of a service on this port. `Err` says what is wrong with it.
    pub fn of_service(check: &[u8], port: u16) -> Result<Method, String> {
        let text = String::from_utf8_lossy(check.trim_ascii());
        let url = text
            .split_once("://")
            .filter(|(scheme, _)| scheme.bytes().all(|byte| byte.is_ascii_alphabetic()));
        let Some((scheme, rest)) = url else {
            return Ok(if text.is_empty() { Method::Listens(port) } else { Method::Command(check.into()) });
        };
        let is_tls = scheme.eq_ignore_ascii_case("https");
        let is_http = is_tls || scheme.eq_ignore_ascii_case("http");
        if !is_http && !scheme.eq_ignore_ascii_case("tcp") {
            return Err(format!(
                "does not support {scheme}: write http://…, https://…, tcp://…, or a command such as \"curl -fsS URL\""
            ));
        }
        if !rest.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(
                "has a space or another character that is not allowed in a URL: write it percent-encoded, like %20".to_owned()
            );
        }
        let rest = rest.split('#').next().unwrap_or_default();
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        if authority.contains('@') {
            return Err(
                "has credentials in its URL: write a command such as \"curl -fsS -u USER:PASSWORD URL\""
                    .to_owned(),
            );
        }
        if !is_http && path.len() > 1 {
            return Err("has a path, which tcp:// does not support: remove it, or use http://".to_owned());
        }
        let usual = if is_tls { 443 } else { 80 };
        let (host, port) =
            host_and_port(authority, if is_http && !authority.is_empty() { usual } else { port })
                .ok_or_else(|| {
                    format!(
                        "has no valid host and port: write \"{scheme}://:{port}{}\"",
                        hide_credentials(path)
                    )
                })?;
        let url = Url {
            is_tls,
            authority: authority.to_owned(),
            host: host.to_owned(),
            port,
            path: path.to_owned(),
        };
        Ok(if is_http { Method::Http(url, HttpCheck::default()) } else { Method::Tcp(url) })
    }

    /// Parses a check of a duty, which has no default port.
    pub(crate) fn of_duty(check: &[u8]) -> Result<Method, String> {
        match (Method::of_service(check, 80)?, Method::of_service(check, 0)) {
            (Method::Listens(_), _) => Ok(Method::Command(check.into())),
            (_, Err(_)) => Err("has no port: add one, as in \"tcp://:80\"".to_owned()),
            (method, Ok(_)) => Ok(method),
        }
    }

    /// For the released interface, whose probes have no TLS.
    pub(crate) fn without_tls(self) -> Result<Method, String> {
        match self {
            Method::Http(Url { is_tls: true, .. }, _) => {
                Err("does not support https: write http://…, tcp://…, or a command such as \"curl -fsS URL\""
                    .to_owned())
            }
            method => Ok(method),
        }
    }

    /// Whether the agent has anything to run.
    pub(crate) fn runs(&self) -> bool {
        !matches!(self, Method::Nothing | Method::Reported(_))
    }

    pub(crate) fn url_mut(&mut self) -> Option<&mut Url> {
        if let Method::Http(url, _) | Method::Tcp(url) = self { Some(url) } else { None }
    }

    /// Evaluates the output of a probe on the host with the address `own`. `Err` is one line.
    pub fn judge(&self, output: &[u8], own: IpAddr) -> Result<(), String> {
        match self {
            Method::Http(_, http) => http.judge(output),
            Method::Listens(port) => {
                let all = listeners(output, *port);
                // Another address than `own` may be reached through NAT, so it is only a warning in `status`.
                match all.first() {
                    _ if all.iter().any(|ip| *ip == own || !ip.to_canonical().is_loopback()) => Ok(()),
                    Some(ip) => {
                        Err(format!("port {port} is bound only to {ip}, which other hosts cannot reach"))
                    }
                    None => Err(format!("nothing is listening on port {port}")),
                }
            }
            Method::Command(_)
            | Method::Tcp(_)
            | Method::Accepts(_)
            | Method::Nothing
            | Method::Reported(_) => Ok(()),
        }
    }
}

impl Url {
    /// The instance's own address at this port.
    pub(crate) fn own(port: u16) -> Url {
        Url { is_tls: false, authority: String::new(), host: String::new(), port, path: String::new() }
    }

    /// The name or address to connect to.
    pub(crate) fn host(&self, own: IpAddr) -> String {
        if self.host.is_empty() { own.to_string() } else { self.host.clone() }
    }
}

/// The addresses that listen on a port, from the output of a probe for that port or for several.
pub(crate) fn listeners(output: &[u8], port: u16) -> Vec<IpAddr> {
    let address = |line: &str| match line.parse::<SocketAddr>() {
        Ok(addr) => (addr.port() == port).then(|| addr.ip()),
        Err(_) => line.parse().ok(),
    };
    String::from_utf8_lossy(output).lines().filter_map(address).collect()
}

pub(super) fn host_and_port(authority: &str, usual: u16) -> Option<(&str, u16)> {
    let (host, rest) = match authority.strip_prefix('[') {
        Some(rest) => rest.split_once(']')?,
        None => authority.split_at(authority.find(':').unwrap_or(authority.len())),
    };
    let port = if rest.is_empty() { usual } else { rest.strip_prefix(':')?.parse().ok()? };
    (port > 0).then_some((host, port))
}

impl Entry for RawCheck {
    const LIST: &'static str = "checks";
    const NOUN: &'static str = "health check";

    fn id(&self) -> Option<Text> {
        self.name.clone()
    }
}

pub(crate) fn parse(spec: &RawCheck) -> Result<CheckRule, Diagnostic> {
    let given = |key, text: &Option<Text>| {
        text.clone().filter(|text| !text.is_empty()).ok_or_else(|| Diagnostic::missing(key, "is missing"))
    };
    let (name, command) = (given("name", &spec.name)?.to_string(), given("command", &spec.command)?);
    CheckRule::new(
        CheckTarget::Host,
        name,
        Method::Command(command),
        [spec.every_ns, spec.timeout_ns, spec.failures, spec.successes],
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
    /// Its own name, or the label of its instance.
    pub(crate) name: String,
    pub(crate) identity: CheckIdentity,
    pub(crate) method: Method,
    pub(crate) options: ProbeOptions,
    pub(crate) every: Duration,
    pub(crate) timeout: Duration,
    pub(crate) failures: u32,
    pub(crate) successes: u32,
    /// What a URL without a host means, if not the address of this host.
    pub(crate) address: Option<IpAddr>,
    /// Whether failures do not count for a moment after it begins.
    pub(crate) warms_up: bool,
    /// Whether it counts as passing before its first result.
    pub(crate) passes_initially: bool,
}

/// What an HTTP or TCP check does beyond a plain `GET` or connection.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ProbeOptions {
    pub(crate) tls_skip_verify: bool,
    pub(crate) tls_server_name: Option<String>,
    pub(crate) is_head: bool,
    pub(crate) follows_redirects: bool,
    /// Whether status 429 is a warning.
    pub(crate) warns_when_busy: bool,
    /// Whether a client has chosen the target, so that it must not be link-local.
    pub(crate) is_untrusted: bool,
    /// Whether the address of this host is tried if the target accepts no connection.
    pub(crate) falls_back: bool,
}

impl CheckRule {
    /// Takes the keys `every`, `timeout`, `failures` and `successes`. `Err` names the one that is wrong.
    pub(crate) fn new(
        target: CheckTarget,
        name: String,
        method: Method,
        [every_ns, timeout_ns, failures, successes]: [Option<i64>; 4],
    ) -> Result<CheckRule, Diagnostic> {
        let time = |key: &str, nanos: Option<i64>| {
            let time = u64::try_from(nanos.unwrap_or(10_000_000_000)).ok().map(Duration::from_nanos);
            time.filter(|time| *time >= CHECK_PAUSE)
                .ok_or_else(|| Diagnostic::fatal(key, "must be at least 100ms"))
        };
        let (every, timeout) = (time("every", every_ns)?, time("timeout", timeout_ns)?);
        let count = |key: &str, count: i64| match count {
            ..1 => Err(Diagnostic::fatal(key, "must be at least 1")),
            count => Ok(u32::try_from(count).unwrap_or(u32::MAX)),
        };
        let failures = count("failures", failures.unwrap_or(3))?;
        let successes = count("successes", successes.unwrap_or(1))?;
        Ok(CheckRule {
            target,
            name,
            method,
            every,
            timeout,
            failures,
            successes,
            address: None,
            warms_up: false,
            passes_initially: false,
            identity: CheckIdentity::default(),
            options: ProbeOptions::default(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_is_a_url_or_a_command() {
        let own = IpAddr::from([0xfd00, 0, 0, 0, 0, 0, 0, 1]);
        let told = |text: &str| match Method::of_service(text.as_bytes(), 81) {
            Ok(Method::Http(url, http)) => {
                format!("{} {} {}", url.host(own), url.port, http.request(&url, own).replace("\r\n", "|"))
            }
            Ok(Method::Tcp(url)) => format!("{} {} ", url.host(own), url.port),
            other => format!("{other:?}"),
        };
        for (text, expected) in [
            ("", "Ok(Listens(81))"),
            ("curl http://x", "Ok(Command("),
            ("http://127.0.0.1:8080/health#x", "127.0.0.1 8080 GET /health HTTP/1.1|Host: 127.0.0.1:8080|"),
            (" HTTP://[::1]?a=b\n", "::1 80 GET /?a=b HTTP/1.1|Host: [::1]|"),
            ("http://:80/", "fd00::1 80 GET / HTTP/1.1|Host: [fd00::1]:80|"),
            ("http:///up", "fd00::1 81 GET /up HTTP/1.1|Host: [fd00::1]:81|"),
            ("tcp://localhost", "localhost 81 "),
            ("tcp://:82", "fd00::1 82 "),
            ("https://x/", "x 443 GET / HTTP/1.1|Host: x|"),
            ("http://x/a b", "Err(\"has a space"),
            ("http://x/\r\nHost: y", "Err(\"has a space"),
            ("http://a:b@x/", "Err(\"has credentials"),
            ("tcp://x:65536", "Err(\"has no valid host"),
            ("tcp://x:1/health", "Err(\"has a path"),
        ] {
            assert!(told(text).starts_with(expected), "{text}: {}", told(text));
        }
    }

    #[test]
    fn the_default_check_needs_a_listener_beyond_loopback() {
        for (found, expected) in [
            ("::1\n::\n", ""),
            ("127.0.0.2:1\n", ""),
            ("127.0.0.1:1\n0.0.0.0:2\n", "port 1 is bound only to 127.0.0.1, which other hosts cannot reach"),
            ("[::]:2\n", "nothing is listening on port 1"),
        ] {
            let why = Method::Listens(1).judge(found.as_bytes(), [127, 0, 0, 2].into()).err();
            assert_eq!(why.unwrap_or_default(), expected);
        }
    }
}
