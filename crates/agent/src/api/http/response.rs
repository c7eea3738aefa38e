//! Encodes HTTP/1.1 responses: complete ones with a `Content-Length`, and streams in chunks.

use serde_json::json;
use std::borrow::Cow;
use std::sync::Arc;
use villein_model::io::Clock;
use villein_model::text::time::utc;

/// Type of answers that programs read.
pub(crate) const JSON: &str = "application/json";

/// A complete answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Response {
    pub(crate) status: u16,
    /// Value of `Content-Type`.
    pub(crate) kind: &'static str,
    /// Further headers, each with its line end.
    pub(crate) headers: Cow<'static, str>,
    pub(crate) body: Arc<[u8]>,
}

/// An answer that says why a request is refused.
pub(crate) type Refusal = Response;

/// Refuses a request for this reason.
pub(crate) fn refuse(status: u16, why: &str) -> Refusal {
    let body = format!("{}\n", json!({"error": why}));
    let headers = match status {
        401 => "WWW-Authenticate: Bearer\r\n",
        503 => "Retry-After: 1\r\n",
        _ => "",
    };
    Response { status, kind: JSON, headers: headers.into(), body: body.into_bytes().into() }
}

impl Response {
    /// A successful answer.
    pub(crate) fn new(kind: &'static str, body: impl Into<Arc<[u8]>>) -> Response {
        Response { status: 200, kind, headers: "".into(), body: body.into() }
    }

    /// Appends its head. `framing` is the header that says where the body ends.
    pub(super) fn write_head(&self, framing: &str, is_last: bool, clock: Clock, out: &mut Vec<u8>) {
        head(self.status, self.kind, &[&date(clock.unix_seconds), framing, &self.headers], is_last, out);
    }
}

/// Appends the head of a stream. Without chunks, the end of the connection is the end of the stream.
pub(crate) fn begin_stream(kind: &str, in_chunks: bool, is_last: bool, clock: Clock, out: &mut Vec<u8>) {
    let chunks = if in_chunks { "Transfer-Encoding: chunked\r\n" } else { "" };
    // Without this header some proxies gather what they should pass on.
    head(
        200,
        kind,
        &[&date(clock.unix_seconds), chunks, "X-Accel-Buffering: no\r\n"],
        is_last || !in_chunks,
        out,
    );
}

/// Appends a piece of a stream, which is not empty.
pub(crate) fn piece(bytes: &[u8], in_chunks: bool, out: &mut Vec<u8>) {
    if in_chunks {
        out.extend_from_slice(format!("{:x}\r\n", bytes.len()).as_bytes());
    }
    out.extend_from_slice(bytes);
    if in_chunks {
        out.extend_from_slice(b"\r\n");
    }
}

/// The end of a stream in chunks.
pub(crate) const LAST_CHUNK: &[u8] = b"0\r\n\r\n";

/// The header `Date` (RFC 9110 5.6.7).
fn date(unix_seconds: i64) -> String {
    format!("Date: {} GMT\r\n", utc(unix_seconds).strftime("%a, %d %b %Y %T"))
}

fn head(status: u16, kind: &str, headers: &[&str], is_last: bool, out: &mut Vec<u8>) {
    let reason = match status {
        200 => "OK",
        400 => "Bad Request",
        401 => "Unauthorized",
        403 => "Forbidden",
        404 => "Not Found",
        405 => "Method Not Allowed",
        409 => "Conflict",
        411 => "Length Required",
        413 => "Content Too Large",
        429 => "Too Many Requests",
        431 => "Request Header Fields Too Large",
        500 => "Internal Server Error",
        501 => "Not Implemented",
        507 => "Insufficient Storage",
        _ => "Service Unavailable",
    };
    let connection = if is_last { "Connection: close\r\n" } else { "" };
    let headers = headers.concat();
    let text = format!(
        "HTTP/1.1 {status} {reason}\r\nContent-Type: {kind}\r\nCache-Control: no-store\r\n\
         X-Content-Type-Options: nosniff\r\n{headers}{connection}\r\n"
    );
    out.extend_from_slice(text.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::http::transfer::{Framing, Transfer};

    #[test]
    fn answers_have_their_length_and_streams_have_chunks() {
        let mut out = Vec::new();
        let clock = Clock {
            now: villein_core::time::Instant::ORIGIN,
            unix_seconds: 784_111_777,
            offset_seconds: 3600,
        };
        let mut transfer = Transfer::from(refuse(401, "no \"token\""));
        assert!(transfer.write_own(Framing { in_chunks: true, is_last: true, clock }, &mut out));
        let text = String::from_utf8(out).expect("it is text");
        assert!(text.starts_with("HTTP/1.1 401 Unauthorized\r\n") && text.contains("Connection: close\r\n"));
        assert!(text.contains("Date: Sun, 06 Nov 1994 08:49:37 GMT\r\nContent-Length: 25\r\n"), "{text}");
        assert!(text.ends_with("\r\n\r\n{\"error\":\"no \\\"token\\\"\"}\n"), "{text}");
        let mut out = Vec::new();
        piece(&[b'x'; 17], true, &mut out);
        assert_eq!(out, b"11\r\nxxxxxxxxxxxxxxxxx\r\n");
    }
}
