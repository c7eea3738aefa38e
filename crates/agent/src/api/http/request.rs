//! Incremental parser for the head of an HTTP/1 request. It keeps only what the routes need.
//!
//! Invariant: any input yields a request, an error response, or a need for more bytes, and at most [`HTTP_HEAD`] bytes are
//! examined.

use super::response::{Refusal, refuse};
use crate::limits::{HTTP_BODY, HTTP_HEAD, HTTP_HEADERS};
use percent_encoding::percent_decode_str;
use std::borrow::Cow;
use villein_core::text::Text;

/// Characters of a `User-Agent` that tell clients apart, and name them.
const HTTP_USER_AGENT: usize = 48;

/// Methods of requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Method {
    Get,
    /// As `Get`, but without the body of the answer.
    Head,
    Post,
    Put,
    Delete,
    Other,
}

/// A request without its body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Request {
    pub(crate) method: Method,
    /// Parts of the path between its slashes, decoded.
    pub(crate) path: Vec<Text>,
    /// Parameters in their order, decoded.
    pub(crate) query: Vec<(Text, Text)>,
    /// Name and port that the client wants to reach.
    pub(crate) host: Option<String>,
    /// The web page that sends the request, if a browser does.
    pub(crate) origin: Option<String>,
    /// Whether it has a header that browsers add and web pages cannot remove.
    pub(crate) is_from_browser: bool,
    /// Token of the header `Authorization`.
    pub(crate) token: Option<Vec<u8>>,
    /// Value of the header `X-Consul-Token`.
    pub(crate) consul_token: Option<Vec<u8>>,
    /// Beginning of the header `User-Agent`.
    pub(crate) user_agent: String,
    pub(crate) accept: String,
    pub(crate) last_event: Option<String>,
    /// Length of the body.
    pub(crate) length: usize,
    /// Whether the body comes in chunks instead.
    pub(crate) is_chunked: bool,
    /// Whether the client waits for a permission to send the body.
    pub(crate) asks_first: bool,
    /// Whether the connection ends with the answer.
    pub(crate) is_last: bool,
    /// Whether the client understands an answer in chunks.
    pub(crate) takes_chunks: bool,
}

impl Request {
    /// Reads a request from the beginning of `bytes`, and returns it with the length of its head. `None` if more bytes
    /// are needed.
    pub(crate) fn read(bytes: &[u8]) -> Result<Option<(Request, usize)>, Refusal> {
        let mut headers = [httparse::EMPTY_HEADER; HTTP_HEADERS];
        let mut parsed = httparse::Request::new(&mut headers);
        let length = match parsed.parse(&bytes[..bytes.len().min(HTTP_HEAD)]) {
            Ok(httparse::Status::Complete(length)) => length,
            Ok(httparse::Status::Partial) if bytes.len() < HTTP_HEAD => return Ok(None),
            Ok(httparse::Status::Partial) | Err(httparse::Error::TooManyHeaders) => {
                return Err(refuse(431, "the request headers are too large"));
            }
            Err(error) => return Err(refuse(400, &format!("malformed HTTP request: {error}"))),
        };
        Request::of(&parsed).map(|request| Some((request, length)))
    }

    fn of(parsed: &httparse::Request<'_, '_>) -> Result<Request, Refusal> {
        let is_1_1 = parsed.version == Some(1);
        let (path, query) = target(parsed.path.unwrap_or_default());
        let mut request = Request {
            method: match parsed.method {
                Some("GET") => Method::Get,
                Some("HEAD") => Method::Head,
                Some("POST") => Method::Post,
                Some("PUT") => Method::Put,
                Some("DELETE") => Method::Delete,
                _ => Method::Other,
            },
            path,
            query,
            host: None,
            origin: None,
            is_from_browser: false,
            token: None,
            consul_token: None,
            user_agent: String::new(),
            accept: String::new(),
            last_event: None,
            length: 0,
            is_chunked: false,
            asks_first: false,
            is_last: !is_1_1,
            takes_chunks: is_1_1,
        };
        let mut has_length = false;
        for header in parsed.headers.iter() {
            let value = || String::from_utf8_lossy(header.value).trim().to_owned();
            match header.name.to_ascii_lowercase().as_str() {
                "host" if request.host.is_some() => return Err(refuse(400, "duplicate Host header")),
                "host" => request.host = Some(value()),
                "origin" => request.origin = Some(value()),
                "sec-fetch-site" => request.is_from_browser = true,
                "authorization" => request.token = token(header.value),
                "x-consul-token" => request.consul_token = Some(header.value.trim_ascii().to_vec()),
                "user-agent" => request.user_agent = value().chars().take(HTTP_USER_AGENT).collect(),
                "accept" => request.accept = value(),
                "last-event-id" => request.last_event = Some(value()).filter(|id| !id.is_empty()),
                "connection" => {
                    request.is_last |=
                        value().split(',').any(|option| option.trim().eq_ignore_ascii_case("close"));
                }
                "expect" => request.asks_first = is_1_1 && value().eq_ignore_ascii_case("100-continue"),
                "transfer-encoding"
                    if is_1_1 && !request.is_chunked && value().eq_ignore_ascii_case("chunked") =>
                {
                    request.is_chunked = true;
                }
                "transfer-encoding" => {
                    return Err(refuse(411, "send a Content-Length, or a chunked body with HTTP/1.1"));
                }
                "content-length" => {
                    // Two lengths would let a proxy and this agent see different requests.
                    let length = value().parse().ok().filter(|_| !has_length);
                    request.length =
                        length.ok_or_else(|| refuse(400, "invalid or duplicate Content-Length"))?;
                    has_length = true;
                }
                _ => {}
            }
        }
        request.validated(has_length)
    }

    fn validated(self, has_length: bool) -> Result<Request, Refusal> {
        if self.length > HTTP_BODY && !self.is_for_keys() {
            return Err(super::chunks::too_long(HTTP_BODY));
        }
        if has_length && self.is_chunked {
            return Err(refuse(400, "a chunked body must not have a Content-Length"));
        }
        if self.takes_chunks && self.host.is_none() {
            return Err(refuse(400, "HTTP/1.1 needs a Host header: send 'Host: localhost'"));
        }
        Ok(self)
    }

    /// Whether its body may hold values of the store, which have a limit of their own.
    pub(super) fn is_for_keys(&self) -> bool {
        self.path.get(1).is_some_and(|part| *part == "kv" || *part == "txn")
    }

    /// The token, from wherever Consul's clients put it.
    pub(crate) fn any_token(&self) -> Option<&[u8]> {
        let all = [
            self.parameter("token").map(Text::as_bytes),
            self.consul_token.as_deref(),
            self.token.as_deref(),
        ];
        all.into_iter().flatten().find(|token| !token.is_empty())
    }

    pub(crate) fn wants_body(&self) -> bool {
        self.method != Method::Head
    }

    /// The last value of a parameter.
    pub(crate) fn parameter(&self, name: &str) -> Option<&Text> {
        self.query.iter().rev().find(|(known, _)| *known == *name).map(|(_, value)| value)
    }

    /// The value of a boolean parameter.
    pub(crate) fn flag(&self, name: &str, default: bool) -> Result<bool, String> {
        match self.parameter(name).map(Text::as_bytes) {
            None => Ok(default),
            Some(b"true") => Ok(true),
            Some(b"false") => Ok(false),
            Some(_) => Err(format!("{name} must be true or false")),
        }
    }

    /// All values of a parameter.
    pub(crate) fn parameters(&self, name: &str) -> impl Iterator<Item = &Text> {
        self.query.iter().filter(move |(known, _)| *known == *name).map(|(_, value)| value)
    }
}

/// Token behind `Bearer `.
fn token(value: &[u8]) -> Option<Vec<u8>> {
    let (scheme, token) = value.split_at_checked(7)?;
    scheme.eq_ignore_ascii_case(b"bearer ").then(|| token.trim_ascii().to_vec())
}

/// Splits the target of a request. Browsers and proxies may send a whole address, of which only the path counts.
fn target(target: &str) -> (Vec<Text>, Vec<(Text, Text)>) {
    let local = target.split_once("://").and_then(|(_, rest)| rest.find('/').map(|at| &rest[at..]));
    let target = local.filter(|_| !target.starts_with('/')).unwrap_or(target);
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let parts = path.split('/').skip(1).map(|part| decoded(part, false));
    let pair = |pair: &str| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        (decoded(name, true), decoded(value, true))
    };
    (parts.collect(), query.split('&').filter(|pair| !pair.is_empty()).map(pair).collect())
}

/// Decodes `%XX`, and `+` in a query. Anything else stays as it is.
pub(crate) fn decoded(text: &str, is_query: bool) -> Text {
    let text = if is_query { Cow::Owned(text.replace('+', " ")) } else { Cow::Borrowed(text) };
    percent_decode_str(&text).collect::<Vec<u8>>().into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const POST: &[u8] =
        b"POST /v1/events/a%2Fb+c?coalesce=false&tag=role%3Dweb&tag=x+y HTTP/1.1\r\nHost: localhost:7380\r\n\
        Authorization: bearer  s e \r\ncontent-length: 5\r\nExpect: 100-continue\r\n\r\nhello";

    fn read(bytes: &[u8]) -> Request {
        Request::read(bytes).expect("it is right").expect("it is whole").0
    }

    #[test]
    fn a_request_is_read() {
        let (request, length) = Request::read(POST).expect("it is right").expect("it is whole");
        assert_eq!(&POST[length..], b"hello");
        assert_eq!(request.path, ["v1", "events", "a/b+c"].map(Text::from));
        assert_eq!(request.parameter("coalesce"), Some(&Text::from("false")));
        let tags: Vec<&Text> = request.parameters("tag").collect();
        assert_eq!(tags, [&Text::from("role=web"), &Text::from("x y")]);
        assert_eq!(request.token.as_deref(), Some(&b"s e"[..]));
        assert!(request.length == 5 && request.asks_first && !request.is_last && request.takes_chunks);
        let old = read(b"GET http://web1:7380/metrics HTTP/1.0\r\n\r\n");
        assert!(old.is_last && !old.takes_chunks && old.path == ["metrics"].map(Text::from));
    }

    #[test]
    fn unsupported_requests_are_refused() {
        for (text, status) in [
            ("GET\r\n\r\n", 400),
            ("GET / HTTP/1.1\r\nHost: a\r\nHost: b\r\n\r\n", 400),
            ("POST / HTTP/1.1\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n", 400),
            ("POST / HTTP/1.1\r\nContent-Length: -1\r\n\r\n", 400),
            ("POST / HTTP/1.1\r\nContent-Length: 99999999\r\n\r\n", 413),
            ("POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\nContent-Length: 1\r\n\r\n", 400),
        ] {
            assert_eq!(Request::read(text.as_bytes()).map_err(|why| why.status), Err(status), "{text}");
        }
        let endless = [&b"GET / HTTP/1.1\r\n"[..], &vec![b'a'; HTTP_HEAD]].concat();
        assert_eq!(Request::read(&endless).map_err(|why| why.status), Err(431));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..80), cut in 0..POST.len()) {
            let _ = Request::read(&bytes);
            let _ = Request::read(&[&POST[..cut], &bytes[..]].concat());
        }

        /// However the bytes are cut, the request is the same.
        #[test]
        fn partial_request_needs_more_input(cut in 0..POST.len() - 5) {
            prop_assert_eq!(Request::read(&POST[..cut]), Ok(None));
        }
    }
}
