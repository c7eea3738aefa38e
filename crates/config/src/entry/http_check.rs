//! The request of an HTTP check, and the statuses that it accepts.
//!
//! Invariants: no configured text can add a line to the request. No error shows the value of a header, which may be a token.

use super::check::{Method, Url, host_and_port};
use crate::diagnostic::Diagnostic;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use villein_core::text::Text;
use villein_model::io::http_response::status;
use villein_model::service::sites::SiteName;
use villein_model::text::escape;

/// Headers that would change how the request or the response is delimited.
const FRAMING: [&str; 4] = ["connection", "content-length", "transfer-encoding", "upgrade"];

/// The keys `headers` and `statuses` of a service or duty. Guards get it as JSON, so its fields keep their names.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct HttpCheck {
    headers: Vec<(String, String)>,
    statuses: Vec<RangeInclusive<u16>>,
}

impl HttpCheck {
    /// Parses both keys. `Err` names the one that is wrong.
    pub fn new(headers: &[(Text, Text)], statuses: Option<&Text>) -> Result<HttpCheck, Diagnostic> {
        let headers = headers.iter().map(header).collect::<Result<_, _>>();
        let headers = headers.map_err(|why| Diagnostic::fatal("headers", why))?;
        let Some(text) = statuses.filter(|text| !text.is_empty()) else {
            return Ok(HttpCheck { headers, ..HttpCheck::default() });
        };
        let statuses = text.to_string().split(',').map(range).collect::<Option<_>>().ok_or_else(|| {
            Diagnostic::fatal(
                "statuses",
                "is not a list of status codes from 200 to 599: write \"200-399,401\"",
            )
        })?;
        Ok(HttpCheck { headers, statuses })
    }

    /// The request for a URL, on the host with the address `own`.
    pub fn request(&self, url: &Url, own: IpAddr) -> String {
        let host = authority(url, own);
        let defaults =
            [("Host", &*host), ("User-Agent", "villein"), ("Accept", "*/*"), ("Connection", "close")];
        let configured = || self.headers.iter().map(|(name, value)| (&**name, &**value));
        let defaults = defaults
            .into_iter()
            .filter(|(name, _)| !configured().any(|(other, _)| other.eq_ignore_ascii_case(name)));
        let slash = if url.path.starts_with('/') { "" } else { "/" };
        let mut request = format!("GET {slash}{} HTTP/1.1\r\n", url.path);
        request.extend(defaults.chain(configured()).flat_map(|(name, value)| [name, ": ", value, "\r\n"]));
        request + "\r\n"
    }

    /// Whether the configuration sets the header `Host`.
    pub(super) fn has_host(&self) -> bool {
        self.headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("host"))
    }

    /// Asks for this site, in the header `Host` and in TLS.
    pub(super) fn set_host(&mut self, site: &SiteName) {
        debug_assert!(!self.has_host(), "a request has one header Host");
        self.headers.insert(0, ("Host".to_owned(), site.to_string()));
    }

    /// The host, without its port, that the request asks the server for.
    pub fn virtual_host(&self, url: &Url, own: IpAddr) -> String {
        let configured = self.headers.iter().find(|(name, _)| name.eq_ignore_ascii_case("host"));
        let authority = configured.map_or_else(|| authority(url, own), |(_, value)| value.clone());
        host_and_port(&authority, url.port).map_or(&*authority, |(host, _)| host).to_owned()
    }

    /// Where a redirect leads. It connects to the same host as `from`, whatever the server says. `Err` is one line.
    pub fn redirect(&self, from: &Url, location: &str, own: IpAddr) -> Result<Url, &'static str> {
        let scheme = if from.is_tls { "https" } else { "http" };
        let (origin, path) = (format!("{scheme}://{}", authority(from, own)), from.path.split('?').next());
        let path = path.unwrap_or_default();
        let has_scheme = location.split(['/', '?', '#']).next().is_some_and(|first| first.contains(':'));
        let absolute = match location.as_bytes() {
            _ if has_scheme => location.to_owned(),
            [b'/', b'/', ..] => format!("{scheme}:{location}"),
            [b'/', ..] => format!("{origin}{location}"),
            [b'?', ..] => format!("{origin}{path}{location}"),
            _ => {
                let mut directory = parent(path);
                let mut rest = location.trim_start_matches("./");
                while let Some(below) = rest.strip_prefix("../") {
                    (directory, rest) = (parent(directory), below);
                }
                format!("{origin}{directory}/{rest}")
            }
        };
        let Ok(Method::Http(to, _)) = Method::of_service(absolute.as_bytes(), 0) else {
            return Err("it redirects to an invalid URL");
        };
        let same =
            [from.host(own), self.virtual_host(from, own), HttpCheck::default().virtual_host(from, own)];
        if !same.iter().any(|host| host.eq_ignore_ascii_case(&to.host)) {
            return Err("it redirects to another host, which checks do not follow");
        }
        Ok(Url { host: from.host.clone(), ..to })
    }

    pub fn accepts(&self, status: u16) -> bool {
        self.statuses.iter().any(|range| range.contains(&status))
    }

    /// Evaluates the status line of a response. `Err` is one line.
    pub fn judge(&self, response: &[u8]) -> Result<(), String> {
        let line = response.split(|byte| *byte == b'\n').next().unwrap_or_default().trim_ascii();
        if status(line).is_some_and(|code| self.accepts(code)) {
            return Ok(());
        }
        match line.strip_prefix(b"HTTP/").and_then(|rest| rest.splitn(2, |byte| *byte == b' ').nth(1)) {
            Some(status) => Err(escape::line(status).into_owned()),
            None if response.is_empty() => Err("the connection was closed without a response".to_owned()),
            None => Err("the response is not HTTP".to_owned()),
        }
    }
}

impl Default for HttpCheck {
    fn default() -> HttpCheck {
        HttpCheck { headers: Vec::new(), statuses: Vec::from([200..=299; 1]) }
    }
}

impl fmt::Debug for HttpCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<&String> = self.headers.iter().map(|(name, _)| name).collect();
        f.debug_struct("HttpCheck").field("headers", &names).field("statuses", &self.statuses).finish()
    }
}

/// Whether a response has the status 429.
pub fn is_too_many_requests(response: &[u8]) -> bool {
    let line = response.split(|byte| *byte == b'\n').next().unwrap_or_default();
    status(line.trim_ascii()) == Some(429)
}

/// Host and port as the URL has them, or those of the instance if it names no host.
pub fn authority(url: &Url, own: IpAddr) -> String {
    match (url.authority.is_empty() || url.authority.starts_with(':'), &*url.host) {
        (true, "") => SocketAddr::new(own, url.port).to_string(),
        (true, name) => format!("{name}:{}", url.port),
        (false, _) => url.authority.clone(),
    }
}

fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(parent, _)| parent)
}

fn header((name, value): &(Text, Text)) -> Result<(String, String), String> {
    let (name, value) = (name.to_string(), value.to_string());
    let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    if name.is_empty() || !name.bytes().all(is_token) {
        return Err("has an invalid header name: use letters, digits and '-', without a colon".to_owned());
    }
    if FRAMING.iter().any(|framing| framing.eq_ignore_ascii_case(&name)) {
        return Err(format!("cannot set {name}: remove this header"));
    }
    if value.contains(char::is_control) {
        return Err(format!("has a control character in the value of {name}: delete it"));
    }
    Ok((name, value))
}

/// Parses `204`, `200-399` or `3xx`.
fn range(text: &str) -> Option<RangeInclusive<u16>> {
    let text = text.trim().to_ascii_lowercase();
    let (first, last) = text.split_once('-').unwrap_or((&text, &text));
    let code = |text: &str, digits| {
        text.trim().replace("xx", digits).parse().ok().filter(|code| (200..600).contains(code))
    };
    Some(code(first, "00")?..=code(last, "99")?).filter(|range| !range.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::decoder::decode;
    use crate::entry::check::Method;
    use crate::entry::{entries, service};
    use proptest::prelude::*;
    use villein_model::io::http_response::ResponseReader;

    const OWN: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));

    /// The request and the result of a service with these keys, whose server sends `response` and closes. `|` is CRLF.
    fn run(keys: &str, response: &str) -> String {
        let text =
            format!(r#"{{"services": [{{"name": "web", "port": 8080, "check": "http://:8080/up"{keys}}}]}}"#);
        let decoded = decode(text.as_bytes()).expect("the types are right");
        let rules = match entries(&decoded.file.services, service::parse).strict() {
            Ok(rules) => rules,
            Err(why) => return why,
        };
        let Method::Http(url, http) = &rules[0].checks[0].method else { panic!("it is an HTTP check") };
        let mut reader = ResponseReader::default();
        reader.feed(response.replace('|', "\r\n").as_bytes());
        let result = reader.finish().map_err(|error| error.message).and_then(|line| http.judge(&line));
        let result = result.map_or_else(|why| format!("fails: {why}"), |()| "passes".to_owned());
        format!("{} {result}", http.request(url, OWN).replace("\r\n", "|"))
    }

    #[test]
    fn forms_of_http_checks_have_their_results() {
        let (ok, cut) = ("HTTP/1.1 200 OK||", "fails: the connection was closed in the middle");
        for (keys, response, expected) in [
            (
                "",
                ok,
                "GET /up HTTP/1.1|Host: 10.0.0.1:8080|User-Agent: villein|Accept: */*|Connection: close|| passes",
            ),
            (
                r#", "headers": {"host": "shop.example"}"#,
                ok,
                "1.1|User-Agent: villein|Accept: */*|Connection: close|host: shop.example||",
            ),
            (r#", "headers": {"Authorization": "Bearer a b"}"#, ok, "|Authorization: Bearer a b|| passes"),
            (r#", "statuses": "200-399""#, "HTTP/1.1 302 Found|Location: /login||", "passes"),
            (r#", "statuses": "2xx, 401""#, "HTTP/1.1 401 Unauthorized||", "passes"),
            (r#", "statuses": "429""#, ok, "fails: 200 OK"),
            ("", "HTTP/1.1 302 Found||", "fails: 302 Found"),
            ("", "HTTP/1.1 100 Continue||HTTP/1.1 103 Early Hints|Link: </a>||HTTP/1.1 200 OK||", "passes"),
            ("", "HTTP/1.1 103 Early Hints||HTTP/1.1 503 Busy||", "fails: 503 Busy"),
            ("", "HTTP/1.1 103 Early Hints||", "fails: the connection was closed without a response"),
            ("", "HTTP/1.1 101 Switching Protocols||", "fails: 101 Switching Protocols"),
            ("", "HTTP/1.0 204|Content-Length: 5||", "passes"),
            ("", "HTTP/1.0 200 OK\n\nno length", "passes"),
            ("", "HTTP/1.1 200", cut),
            ("", "HTTP/1.1 200 OK|Content-Length: 100||{", cut),
            ("", "HTTP/1.1 200 OK|Transfer-Encoding: chunked||2|ok|", cut),
            (
                "",
                "HTTP/1.1 200 OK|Transfer-Encoding: chunked||ok|",
                "fails: the response has an invalid chunk",
            ),
            ("", "HTTP/1.1 2000 OK||", "fails: 2000 OK"),
            ("", "SSH-2.0 200 OK|", "fails: the response is not HTTP"),
            (r#", "headers": {"A": "b\r\nC: d"}"#, ok, "headers' has a control character in the value of A"),
            (r#", "headers": {"Host:": "a"}"#, ok, "headers' has an invalid header name"),
            (r#", "headers": {"Content-Length": "1"}"#, ok, "headers' cannot set Content-Length"),
            (r#", "statuses": "399-200""#, ok, "statuses' is not a list"),
            (r#", "statuses": "103""#, ok, "statuses' is not a list"),
            (r#", "statuses": "200", "check": "tcp://:1""#, ok, "statuses' needs an HTTP check"),
            (r#", "successes": 0"#, ok, "successes' must be at least 1"),
        ] {
            let found = run(keys, response);
            assert!(found.contains(expected), "{keys} {response}: {found}");
        }
    }

    fn redirect(location: &str) -> Result<Url, &'static str> {
        let Ok(Method::Http(url, http)) = Method::of_service(b"http://app:81/a/b/c?q", 1) else {
            unreachable!()
        };
        http.redirect(&url, location, [10, 0, 0, 1].into())
    }

    #[test]
    fn redirect_is_resolved_against_the_request() {
        for (location, expected) in [
            ("/x?u=http://y", "false 81 /x?u=http://y"),
            ("x", "false 81 /a/b/x"),
            ("./../x", "false 81 /a/x"),
            ("?r", "false 81 /a/b/c?r"),
            ("//APP:82/x#y", "false 82 /x"),
            ("https://app/", "true 443 /"),
            ("http://other:81/", "it redirects to another host, which checks do not follow"),
            ("tcp://app:22", "it redirects to an invalid URL"),
            ("/a b", "it redirects to an invalid URL"),
        ] {
            let shown = |url: Url| format!("{} {} {}", url.is_tls, url.port, url.path);
            assert_eq!(redirect(location).map_or_else(str::to_owned, shown), expected, "{location}");
        }
    }

    proptest! {
        #[test]
        fn redirect_never_changes_the_host(location in "(https?:)?(//)?(app|b)?[a-z0-9:/@.#?\\r\\n ]{0,12}") {
            if let Ok(url) = redirect(&location) {
                prop_assert_eq!(&url.host, "app");
                prop_assert_eq!(HttpCheck::default().request(&url, [10, 0, 0, 1].into()).lines().count(), 6);
            }
        }

        #[test]
        fn no_text_adds_a_line_to_the_request(
            rest in "[a-z:/?#\\[\\]@ \r\n0-9é]{0,8}",
            name in "[a-c:\r\n]{0,2}",
            value in "[a-c: \r\n]{0,3}",
            statuses in "(2|00|xx|-|,| ){0,4}",
        ) {
            let method = Method::of_service(format!("http://{rest}").as_bytes(), 1);
            let configured = HttpCheck::new(&[(name.into(), value.into())], Some(&statuses.into()));
            if let Ok(Method::Http(url, plain)) = method {
                let (http, lines) = configured.map_or((plain, 6), |http| (http, 7));
                let request = http.request(&url, OWN);
                prop_assert_eq!((request.matches('\n').count(), request.matches('\r').count()), (lines, lines));
            }
        }
    }
}
