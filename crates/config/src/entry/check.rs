//! Parses health checks: a command, an HTTP request, a gRPC call, a TCP connection, or a listening port.
//!
//! The driver only performs the probe. The request and the interpretation of the response are defined here.

use super::Entry;
use super::http_check::HttpCheck;
use crate::diagnostic::Diagnostic;
use crate::raw::RawCheck;
use std::net::{IpAddr, SocketAddr};
use villein_core::text::Text;
use villein_core::time::Duration;
use villein_model::io::GrpcCall;
use villein_model::limits::CHECK_PAUSE;
use villein_model::service::check_state::CheckIdentity;
use villein_model::service::consul_check::Heartbeat;
use villein_model::text::escape;
use villein_model::text::secrets::hide_credentials;

/// Bytes of the host, port and service name of a gRPC check, so that its request fits in one frame.
const GRPC_TARGET: usize = 1024;

/// The method of a check.
#[derive(Clone, Debug, PartialEq)]
pub enum Method {
    /// Runs this command line, which must exit with status 0.
    Command(Text),
    /// Connects.
    Tcp(Url),
    /// Sends a `GET` request.
    Http(Url, HttpCheck),
    /// Asks for the health of the gRPC service that the path names, or of the whole server.
    Grpc(Url),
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
    pub is_tls: bool,
    /// Host and port as they were written.
    pub authority: String,
    /// Name or address; empty for the address of this host.
    pub host: String,
    pub port: u16,
    /// Path and query; may be empty.
    pub path: String,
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
        let is = |known: &str| scheme.eq_ignore_ascii_case(known);
        let (is_http, is_grpc) = (is("http") || is("https"), is("grpc") || is("grpcs"));
        let is_tls = is("https") || is("grpcs");
        if !is_http && !is_grpc && !is("tcp") {
            return Err(format!(
                "does not support {scheme}: write http://…, https://…, tcp://…, grpc://…, or a command such as \"curl -fsS URL\""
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
        if is_grpc && rest.len() > GRPC_TARGET {
            return Err(format!("is too long: a gRPC check has at most {GRPC_TARGET} bytes"));
        }
        if !is_http && !is_grpc && path.len() > 1 {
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
        Ok(if is_http {
            Method::Http(url, HttpCheck::default())
        } else if is_grpc {
            Method::Grpc(url)
        } else {
            Method::Tcp(url)
        })
    }

    /// The method for the word `none` or `tcp`. Without a port, `tcp` is an ordinary command.
    pub(crate) fn of_keyword(check: &[u8], port: u16) -> Option<Method> {
        match check.trim_ascii() {
            b"none" => Some(Method::Nothing),
            b"tcp" if port > 0 => Some(Method::Tcp(Url::own(port))),
            _ => None,
        }
    }

    /// Whether this text turns a check off.
    pub fn is_none(check: &[u8]) -> bool {
        Method::of_keyword(check, 0) == Some(Method::Nothing)
    }

    /// Parses the `command` of a host check. Earlier releases give any text to a shell, so no text is an error, and a URL
    /// stays a command if a shell could succeed with it.
    pub(crate) fn of_host_command(command: &[u8]) -> Method {
        let has_operator = command.iter().any(|byte| b"&;|".contains(byte));
        match Method::of_host(command) {
            Ok(method) if !has_operator => method,
            _ => Method::Command(command.into()),
        }
    }

    /// Parses a check of a duty. Its guard may be of an earlier release, which cannot make a gRPC call.
    pub(crate) fn of_duty(check: &[u8]) -> Result<Method, String> {
        match Method::of_host(check)? {
            Method::Grpc(_) => {
                Err("cannot use gRPC in a duty: write a command such as grpc_health_probe".to_owned())
            }
            method => Ok(method),
        }
    }

    /// Parses a check that has no default port.
    pub fn of_host(check: &[u8]) -> Result<Method, String> {
        if Method::is_none(check) {
            return Ok(Method::Nothing);
        }

        match (Method::of_service(check, 80)?, Method::of_service(check, 0)) {
            (Method::Listens(_), _) => Ok(Method::Command(check.into())),
            (_, Err(_)) => Err("has no port: add one, as in \"tcp://:80\"".to_owned()),
            (method, Ok(_)) => Ok(method),
        }
    }

    /// Whether the agent has anything to run.
    pub fn runs(&self) -> bool {
        !matches!(self, Method::Nothing | Method::Reported(_))
    }

    pub fn url_mut(&mut self) -> Option<&mut Url> {
        if let Method::Http(url, _) | Method::Tcp(url) | Method::Grpc(url) = self { Some(url) } else { None }
    }

    pub fn url(&self) -> Option<&Url> {
        match self {
            Method::Tcp(url) | Method::Http(url, _) | Method::Grpc(url) => Some(url),
            _ => None,
        }
    }

    /// Evaluates the output of a probe on the host with the address `own`. `Err` is one line.
    pub fn judge(&self, output: &[u8], own: IpAddr) -> Result<(), String> {
        match self {
            Method::Http(_, http) => http.judge(output),
            Method::Grpc(_) if output == GrpcCall::SERVING.as_bytes() => Ok(()),
            Method::Grpc(_) => Err(format!("the gRPC health status is {}", escape::line(output))),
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
    pub fn own(port: u16) -> Url {
        Url { is_tls: false, authority: String::new(), host: String::new(), port, path: String::new() }
    }

    /// The name or address to connect to.
    pub fn host(&self, own: IpAddr) -> String {
        if self.host.is_empty() { own.to_string() } else { self.host.clone() }
    }
}

/// The addresses that listen on a port, from the output of a probe for that port or for several.
pub fn listeners(output: &[u8], port: u16) -> Vec<IpAddr> {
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

pub fn parse(spec: &RawCheck) -> Result<CheckRule, Diagnostic> {
    let given = |text: &Option<Text>| text.clone().filter(|text| !text.is_empty());
    let name = given(&spec.name).ok_or_else(|| Diagnostic::missing("name", "is missing"))?;
    let method = match (given(&spec.check), given(&spec.command)) {
        (Some(check), None) => Method::of_host(&check).map_err(|why| Diagnostic::fatal("check", why))?,
        (None, Some(command)) => Method::of_host_command(&command),
        (None, None) => return Err(Diagnostic::missing("command", "is missing")),
        (Some(_), Some(_)) => {
            return Err(Diagnostic::fatal("check", "conflicts with 'command': remove one of them"));
        }
    };

    let timing = [spec.every_ns, spec.timeout_ns, spec.failures, spec.successes];
    CheckRule::new(CheckTarget::Host, name.to_string(), method, timing)
}

/// Whether a command looks like `/health`, which is an HTTP check in a label or a registration.
pub fn resembles_http_path(command: &[u8]) -> bool {
    const SYSTEM: [&str; 7] = ["/bin/", "/etc/", "/home/", "/opt/", "/sbin/", "/srv/", "/usr/"];
    const PAGES: [&str; 4] = [".html", ".json", ".php", ".txt"];

    let path = PAGES.iter().find_map(|suffix| command.strip_suffix(suffix.as_bytes())).unwrap_or(command);
    path.starts_with(b"/")
        && path.iter().all(|byte| byte.is_ascii_alphanumeric() || b"/-_?=".contains(byte))
        && !SYSTEM.iter().any(|top| path.starts_with(top.as_bytes()))
}

/// The exit status of a shell that does not find its program.
pub const NOT_FOUND_STATUS: u8 = 127;

/// The same if the program is there, but is a directory or lacks the permission.
pub const NOT_EXECUTABLE_STATUS: u8 = 126;

/// The remedy in `status` if such a path is no program. It does not quote the path: every user may read `status`, and a
/// command may hold a secret.
pub fn http_path_hint(target: CheckTarget) -> &'static str {
    match target {
        CheckTarget::Service => "for an HTTP check, write the path as in \"http:///health\"",
        CheckTarget::Host => "for an HTTP check, write the path as in \"http://:8080/health\"",
    }
}

/// What a check takes out of service when it fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckTarget {
    Host,
    Service,
}

impl CheckTarget {
    /// The word before the name of such a check.
    pub fn word(self) -> &'static str {
        match self {
            CheckTarget::Host => "check",
            CheckTarget::Service => "service",
        }
    }
}

/// A check, with defaults for what was not given.
#[derive(Clone, Debug, PartialEq)]
pub struct CheckRule {
    pub target: CheckTarget,
    /// Its own name, or the label of its instance.
    pub name: String,
    pub identity: CheckIdentity,
    pub method: Method,
    pub options: ProbeOptions,
    pub every: Duration,
    pub timeout: Duration,
    pub failures: u32,
    pub successes: u32,
    /// What a URL without a host means, if not the address of this host.
    pub address: Option<IpAddr>,
    /// Whether failures do not count for a moment after it begins.
    pub warms_up: bool,
    /// Whether it counts as passing before its first result.
    pub passes_initially: bool,
}

/// What an HTTP, gRPC or TCP check does beyond a plain `GET` or connection.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ProbeOptions {
    pub tls_skip_verify: bool,
    pub tls_server_name: Option<String>,
    pub is_head: bool,
    pub follows_redirects: bool,
    /// Whether a failure names the target of a redirect.
    pub shows_redirects: bool,
    /// Whether status 429 is a warning.
    pub warns_when_busy: bool,
    /// Whether a client has chosen the target, so that it must not be link-local.
    pub is_untrusted: bool,
    /// Whether the address of this host is tried if the target accepts no connection.
    pub falls_back: bool,
    /// Text that the body of the response must contain; may be empty.
    pub expected_text: String,
}

impl CheckRule {
    /// Takes the keys `every`, `timeout`, `failures` and `successes`. `Err` names the one that is wrong.
    pub fn new(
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
    use crate::decoder::decode;
    use crate::entry::service;

    /// The method of the only check in a file, or its error.
    fn method(json: &str) -> String {
        let file = decode(json.as_bytes()).expect("the types are right").file;
        let rule = match file.checks.first() {
            Some(spec) => parse(spec),
            None => service::parse(&file.services[0]).map(|mut rule| rule.checks.remove(0)),
        };
        match rule.map(|rule| rule.method) {
            Ok(Method::Command(line)) => format!("runs {line}"),
            Ok(Method::Tcp(url)) => format!("connects to {}:{}", url.host, url.port),
            Ok(Method::Http(url, _)) => format!("gets {}:{}{}", url.host, url.port, url.path),
            Ok(Method::Grpc(url)) => {
                format!("calls {}:{}{}, TLS {}", url.host, url.port, url.path, url.is_tls)
            }
            Ok(other) => format!("{other:?}"),
            Err(error) => format!("{} {}", error.key, error.reason),
        }
    }

    #[test]
    fn service_check_in_a_file_takes_keywords() {
        for (keys, expected) in [
            (r#""port": 81, "check": "tcp""#, "connects to :81"),
            (r#""port": 81, "address": "db.example", "check": "tcp""#, "connects to db.example:81"),
            (r#""port": 81, "checks": [{"check": "tcp"}]"#, "connects to :81"),
            (r#""port": 81, "check": "none""#, "Nothing"),
            (r#""port": 81, "check": "grpc://""#, "calls :81, TLS false"),
            (r#""port": 81, "check": "grpcs://localhost/a.B""#, "calls localhost:81/a.B, TLS true"),
            (r#""port": 81, "check": "tcp 81""#, "runs tcp 81"),
            (r#""port": 81, "check": "/health""#, "runs /health"),
            (r#""portless": true, "check": "tcp""#, "runs tcp"),
        ] {
            assert_eq!(method(&format!(r#"{{"services": [{{"name": "web", {keys}}}]}}"#)), expected);
        }
    }

    #[test]
    fn host_check_takes_urls_and_refuses_no_command() {
        for (keys, expected) in [
            (r#""check": "http://:81/up?a&b""#, "gets :81/up?a&b"),
            (r#""check": "true""#, "runs true"),
            (r#""check": "grpc://:81/a""#, "calls :81/a, TLS false"),
            (r#""check": "none""#, "Nothing"),
            (r#""check": "tcp://db""#, "check has no port: add one, as in \"tcp://:80\""),
            (r#""check": "a", "command": "b""#, "check conflicts with 'command': remove one of them"),
            (r#""command": "tcp://db:81""#, "connects to db:81"),
            (r#""command": "tcp://db""#, "runs tcp://db"),
            (r#""command": "http://a/||true""#, "runs http://a/||true"),
        ] {
            assert_eq!(method(&format!(r#"{{"checks": [{{"name": "c", {keys}}}]}}"#)), expected);
        }
    }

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
