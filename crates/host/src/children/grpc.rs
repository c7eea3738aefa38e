//! One call of `grpc.health.v1.Health/Check` on a new HTTP/2 connection (RFC 9113), without I/O.
//!
//! It reports the serving status, and the agent decides what that means. Invariants: a status counts only if the call has ended
//! with `grpc-status` 0. No text of the server is reported. The call ends after [`RESPONSE_BYTES`] at the latest.

use loona_hpack::{Decoder, Encoder};
use std::fmt;
use villein_model::io::probe::GrpcCall;

/// Bytes of all frames that are read. It is the initial window of flow control, so no window has to be opened.
const RESPONSE_BYTES: usize = 65_535;

/// HTTP/2's defaults for the payload of a frame, and for the table of headers.
const FRAME_BYTES: usize = 16_384;
const TABLE_BYTES: usize = 4_096;

/// Strings in the headers of a response. Servers send about twenty, and the decoder needs 20 µs for each that is compressed.
const HEADER_STRINGS: usize = 256;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEAD: usize = 9;

/// The only stream. Frames about the connection have 0.
const STREAM: u32 = 1;

// Types of frames.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const CONTINUATION: u8 = 9;

// Flags of frames.
const END_STREAM: u8 = 0x01;
const ACK: u8 = 0x01;
const END_HEADERS: u8 = 0x04;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;

/// The setting `ENABLE_PUSH` with the value 0.
const NO_PUSH: [u8; 6] = [0, 2, 0, 0, 0, 0];

/// The key of field 1 in a protobuf message: as text in the request, and as a number in the response.
const SERVICE_FIELD: u8 = 1 << 3 | 2;
const STATUS_FIELD: u64 = 1 << 3;

const MALFORMED: &str = "the response is not valid gRPC";

/// A call in progress.
pub(super) struct HealthCall {
    /// The start of a frame that is not complete yet.
    input: Vec<u8>,
    /// Bytes of the frames that have been handled.
    consumed: usize,
    decoder: Decoder<'static>,
    /// The parts of a header block so far, and whether the stream ends with it.
    header_block: Vec<u8>,
    ends_stream: bool,
    strings: usize,
    http_status: Option<u16>,
    grpc_status: Option<u16>,
    body: Vec<u8>,
    outcome: Option<Result<&'static str, String>>,
}

impl HealthCall {
    /// Returns the call, and the bytes to send first.
    pub(super) fn new(call: &GrpcCall, is_tls: bool) -> (HealthCall, Vec<u8>) {
        let headers = [
            (":method", "POST"),
            (":scheme", if is_tls { "https" } else { "http" }),
            (":path", "/grpc.health.v1.Health/Check"),
            (":authority", &call.authority),
            ("content-type", "application/grpc"),
            ("te", "trailers"),
            ("user-agent", "villein"),
        ];
        let block = Encoder::new().encode(headers.map(|(name, value)| (name.as_bytes(), value.as_bytes())));

        let mut request = PREFACE.to_vec();
        push_frame(SETTINGS, 0, 0, &NO_PUSH, &mut request);
        push_frame(HEADERS, END_HEADERS, STREAM, &block, &mut request);
        push_frame(DATA, END_STREAM, STREAM, &request_body(&call.service), &mut request);

        let mut decoder = Decoder::new();
        decoder.set_max_allowed_table_size(TABLE_BYTES);
        let call = HealthCall {
            input: Vec::new(),
            consumed: 0,
            decoder,
            header_block: Vec::new(),
            ends_stream: false,
            strings: 0,
            http_status: None,
            grpc_status: None,
            body: Vec::new(),
            outcome: None,
        };
        (call, request)
    }

    /// Takes the next bytes, and appends what the server must be sent to `replies`. Returns whether more are needed.
    pub(super) fn feed(&mut self, bytes: &[u8], replies: &mut Vec<u8>) -> bool {
        let mut input = std::mem::take(&mut self.input);
        input.extend_from_slice(bytes);

        let mut rest = &input[..];
        while self.outcome.is_none()
            && let Some((&[high, middle, low, kind, flags, ref stream @ ..], after)) =
                rest.split_first_chunk::<FRAME_HEAD>()
        {
            let length = u32::from_be_bytes([0, high, middle, low]) as usize;
            if let Err(why) = self.check_head(kind, length) {
                self.outcome = Some(Err(why.to_owned()));
                break;
            }
            let Some((payload, after)) = after.split_at_checked(length) else { break };

            let stream = u32::from_be_bytes(*stream) & u32::MAX >> 1;
            self.consumed += FRAME_HEAD + length;
            self.outcome = self.on_frame(kind, flags, stream, payload, replies).transpose();
            rest = after;
        }

        self.input = rest.to_vec();
        self.outcome.is_none()
    }

    /// The name of the serving status, or why there is none. Call it when no more bytes are needed or the connection has closed.
    pub(super) fn finish(self) -> Result<Vec<u8>, String> {
        match self.outcome {
            Some(outcome) => outcome.map(Vec::from),
            None if self.consumed > 0 => {
                Err("the connection was closed in the middle of the response".to_owned())
            }
            None => {
                Err("the connection was closed without a gRPC response; does the server need TLS?".to_owned())
            }
        }
    }

    fn check_head(&self, kind: u8, length: usize) -> Result<(), &'static str> {
        if self.consumed == 0 && (kind != SETTINGS || length > FRAME_BYTES) {
            return Err("the server does not speak HTTP/2; is this its gRPC port, and does it need TLS?");
        }
        if length > FRAME_BYTES || self.consumed + FRAME_HEAD + length > RESPONSE_BYTES {
            return Err("the response is too long");
        }
        Ok(())
    }

    /// Returns the serving status if the call ends with this frame.
    fn on_frame(
        &mut self,
        kind: u8,
        flags: u8,
        stream: u32,
        payload: &[u8],
        replies: &mut Vec<u8>,
    ) -> Result<Option<&'static str>, String> {
        match (kind, stream) {
            (SETTINGS, 0) if flags & ACK == 0 => push_frame(SETTINGS, ACK, 0, &[], replies),
            (PING, 0) if flags & ACK == 0 => push_frame(PING, ACK, 0, payload, replies),
            // A server that shuts down gracefully names the last stream that it still answers.
            (GOAWAY, 0) if payload.starts_with(&[0; 4]) => {
                return Err("the server has refused the call".to_owned());
            }
            (RST_STREAM, STREAM) => return Err("the server has reset the call".to_owned()),
            (DATA, STREAM) => {
                self.body.extend_from_slice(without_padding(flags, payload).ok_or(MALFORMED)?);
                if flags & END_STREAM != 0 {
                    return self.result().map(Some);
                }
            }
            (HEADERS, STREAM) => {
                let priority_bytes = if flags & PRIORITY == 0 { 0 } else { 5 };
                let part = without_padding(flags, payload).and_then(|rest| rest.get(priority_bytes..));
                self.ends_stream = flags & END_STREAM != 0;
                return self.on_header_part(part.ok_or(MALFORMED)?, flags);
            }
            (CONTINUATION, STREAM) => return self.on_header_part(payload, flags),
            _ => {}
        }
        Ok(None)
    }

    fn on_header_part(&mut self, part: &[u8], flags: u8) -> Result<Option<&'static str>, String> {
        self.header_block.extend_from_slice(part);
        if flags & END_HEADERS == 0 {
            return Ok(None);
        }

        let block = std::mem::take(&mut self.header_block);
        self.strings += count_strings(&block).ok_or(MALFORMED)?;
        if self.strings > HEADER_STRINGS {
            return Err("the response has too many headers".to_owned());
        }

        let number = |value: &[u8]| str::from_utf8(value).ok()?.parse().ok();
        let decoded = self.decoder.decode_with_cb(&block, |name, value| match &*name {
            b":status" => self.http_status = number(&value),
            b"grpc-status" => self.grpc_status = number(&value),
            _ => {}
        });
        decoded.map_err(|_| MALFORMED)?;
        self.ends_stream.then(|| self.result()).transpose()
    }

    /// The serving status, once the stream has ended.
    fn result(&self) -> Result<&'static str, String> {
        match (self.http_status, self.grpc_status) {
            (Some(200), Some(0)) => serving_status(&self.body).ok_or_else(|| MALFORMED.to_owned()),
            (_, Some(5)) => {
                Err("the server does not know this service name (gRPC status NOT_FOUND)".to_owned())
            }
            (_, Some(12)) => {
                Err("the server lacks the service grpc.health.v1.Health (gRPC status UNIMPLEMENTED)"
                    .to_owned())
            }
            (_, Some(code @ 1..)) => Err(format!("the call has failed with the gRPC status {code}")),
            (Some(status), _) if status != 200 => {
                Err(format!("the call has failed with the HTTP status {status}"))
            }
            _ => Err(MALFORMED.to_owned()),
        }
    }
}

impl fmt::Debug for HealthCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HealthCall").field("consumed", &self.consumed).finish_non_exhaustive()
    }
}

fn push_frame(kind: u8, flags: u8, stream: u32, payload: &[u8], out: &mut Vec<u8>) {
    out.extend(&(payload.len() as u32).to_be_bytes()[1..]);
    out.extend([kind, flags]);
    out.extend(stream.to_be_bytes());
    out.extend(payload);
}

fn without_padding(flags: u8, payload: &[u8]) -> Option<&[u8]> {
    if flags & PADDED == 0 {
        return Some(payload);
    }
    let (padding, rest) = payload.split_first()?;
    rest.get(..rest.len().checked_sub(usize::from(*padding))?)
}

/// The number of literal names and values in a header block (RFC 7541, section 6). `None` if it is truncated.
fn count_strings(mut block: &[u8]) -> Option<usize> {
    let mut count = 0;
    while let Some(first) = block.first() {
        let (prefix_bits, is_literal) = match first {
            0x80.. => (7, false),
            0x40.. => (6, true),
            0x20.. => (5, false),
            _ => (4, true),
        };
        let has_literal_name = prefixed_integer(&mut block, prefix_bits)? == 0;
        let strings = if is_literal { 1 + usize::from(has_literal_name) } else { 0 };
        for _ in 0..strings {
            let length = prefixed_integer(&mut block, 7)?;
            block = block.get(usize::try_from(length).ok()?..)?;
        }
        count += strings;
    }
    Some(count)
}

/// An integer of HPACK, which begins in the low bits of a byte.
fn prefixed_integer(bytes: &mut &[u8], bits: u32) -> Option<u64> {
    let most = (1 << bits) - 1;
    let prefix = u64::from(*bytes.split_off_first()?) & most;
    if prefix < most { Some(prefix) } else { varint(bytes)?.checked_add(most) }
}

/// A `HealthCheckRequest`, after gRPC's prefix: a byte for "not compressed", and the length.
fn request_body(service: &str) -> Vec<u8> {
    let mut message = Vec::new();
    if !service.is_empty() {
        message.push(SERVICE_FIELD);
        let mut length = service.len();
        while length >= 0x80 {
            message.push(length as u8 | 0x80);
            length >>= 7;
        }
        message.push(length as u8);
        message.extend(service.as_bytes());
    }
    [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat()
}

/// Reads a body with one `HealthCheckResponse`. A later version of that message may have further fields.
fn serving_status(body: &[u8]) -> Option<&'static str> {
    let (length, mut message) = body.strip_prefix(&[0])?.split_first_chunk()?;
    if u32::from_be_bytes(*length) as usize != message.len() {
        return None;
    }

    let mut status = 0;
    while !message.is_empty() {
        let key = varint(&mut message)?;
        let skipped = match key & 7 {
            0 => {
                let value = varint(&mut message)?;
                if key == STATUS_FIELD {
                    status = value;
                }
                0
            }
            1 => 8,
            2 => usize::try_from(varint(&mut message)?).ok()?,
            5 => 4,
            _ => return None,
        };
        message = message.get(skipped..)?;
    }

    Some(match status {
        1 => GrpcCall::SERVING,
        2 => "NOT_SERVING",
        3 => "SERVICE_UNKNOWN",
        _ => "UNKNOWN",
    })
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let length = bytes.iter().take(10).position(|byte| byte & 0x80 == 0)? + 1;
    let (own, rest) = bytes.split_at(length);
    *bytes = rest;
    Some(own.iter().rev().fold(0, |value, byte| value << 7 | u64::from(byte & 0x7f)))
}

/// The body of the fuzz target.
#[cfg(any(test, feature = "conformance"))]
pub mod fuzz {
    use super::{
        CONTINUATION, DATA, END_HEADERS, END_STREAM, GrpcCall, HEADERS, HealthCall, PADDED, PING, SETTINGS,
        STREAM, push_frame,
    };

    /// Checks that a response means the same however it is split, and that the replies are no longer than it.
    pub fn check(bytes: &[u8]) {
        let (result, replies) = run(bytes, usize::MAX);
        assert!(replies.len() <= bytes.len() && !result.as_ref().is_err_and(|why| why.contains('\n')));
        assert_eq!((result, replies), run(bytes, 3));
    }

    /// The response of a healthy server, which uses padding, a ping, a continuation and Huffman's code.
    pub fn seed() -> Vec<u8> {
        let mut bytes = Vec::new();
        push_frame(SETTINGS, 0, 0, &[], &mut bytes);
        push_frame(PING, 0, 0, b"12345678", &mut bytes);
        push_frame(HEADERS, END_HEADERS, STREAM, &[0x88], &mut bytes);
        push_frame(DATA, PADDED, STREAM, &[2, 0, 0, 0, 0, 2, 8, 1, 0, 0], &mut bytes);
        push_frame(HEADERS, END_STREAM, STREAM, &[0x40, 0x88, 0x9a, 0xca, 0xc8, 0xb2], &mut bytes);
        push_frame(CONTINUATION, END_HEADERS, STREAM, &[0x12, 0x34, 0xda, 0x8f, 1, b'0'], &mut bytes);
        bytes
    }

    /// The result and the replies, if the response arrives in pieces of this size.
    pub(super) fn run(response: &[u8], piece: usize) -> (Result<Vec<u8>, String>, Vec<u8>) {
        let (mut call, _) =
            HealthCall::new(&GrpcCall { authority: "a".to_owned(), service: String::new() }, false);
        let mut replies = Vec::new();
        let _ = response.chunks(piece).all(|piece| call.feed(piece, &mut replies));
        (call.finish(), replies)
    }
}

#[cfg(test)]
mod tests {
    use super::fuzz::{check, run, seed};
    use super::*;
    use proptest::prelude::*;

    fn response(status: &str, message: Option<&[u8]>, grpc_status: Option<&str>) -> Vec<u8> {
        let (mut bytes, mut encoder) = (Vec::new(), Encoder::new());
        let mut block = |name: &str, value: &str| encoder.encode([(name.as_bytes(), value.as_bytes())]);
        push_frame(SETTINGS, 0, 0, &[], &mut bytes);
        push_frame(HEADERS, END_HEADERS, STREAM, &block(":status", status), &mut bytes);
        if let Some(message) = message {
            push_frame(DATA, 0, STREAM, &[&[0, 0, 0, 0, message.len() as u8], message].concat(), &mut bytes);
        }
        match grpc_status {
            Some(code) => {
                push_frame(
                    HEADERS,
                    END_HEADERS | END_STREAM,
                    STREAM,
                    &block("grpc-status", code),
                    &mut bytes,
                );
            }
            None => push_frame(DATA, END_STREAM, STREAM, &[], &mut bytes),
        }
        bytes
    }

    #[test]
    fn strings_of_headers_are_counted_before_they_are_decoded() {
        let long = "v".repeat(300);
        let headers = [(":status", "200"), ("content-type", "application/grpc"), ("x-trace", &long)];
        let block = Encoder::new().encode(headers.map(|(name, value)| (name.as_bytes(), value.as_bytes())));
        assert_eq!((count_strings(&block), count_strings(&block[..block.len() - 1])), (Some(3), None));

        // Each field has an empty name and an empty value, both compressed.
        let result = |fields: usize| {
            let mut bytes = seed()[..FRAME_HEAD].to_vec();
            push_frame(
                HEADERS,
                END_HEADERS | END_STREAM,
                STREAM,
                &[0, 0x80, 0x80].repeat(fields),
                &mut bytes,
            );
            run(&bytes, usize::MAX).0.unwrap_err()
        };
        assert_eq!(result(HEADER_STRINGS / 2), MALFORMED);
        assert_eq!(result(HEADER_STRINGS / 2 + 1), "the response has too many headers");
    }

    #[test]
    fn grpc_response_has_a_status_only_if_the_call_has_succeeded() {
        let after_settings = |kind, stream, payload: &[u8], count| {
            let mut bytes = seed()[..FRAME_HEAD].to_vec();
            (0..count).for_each(|_| push_frame(kind, 0, stream, payload, &mut bytes));
            bytes
        };
        for (bytes, expected) in [
            (seed(), "SERVING"),
            (response("200", Some(&[8, 2]), Some("0")), "NOT_SERVING"),
            (response("200", Some(&[]), Some("0")), "UNKNOWN"),
            (response("200", Some(&[0x12, 2, 8, 1, 0x18, 1, 8, 3]), Some("0")), "SERVICE_UNKNOWN"),
            (response("200", Some(&[8, 1]), Some("14")), "the call has failed with the gRPC status 14"),
            (response("200", Some(&[8, 1]), None), MALFORMED),
            (response("200", None, Some("0")), MALFORMED),
            (response("200", None, Some("5")), "the server does not know this service name"),
            (response("200", None, Some("12")), "the server lacks the service"),
            (response("502", None, None), "the call has failed with the HTTP status 502"),
            (seed()[..seed().len() - 1].to_vec(), "the connection was closed in the middle"),
            (b"HTTP/1.1 400 Bad Request\r\n\r\n".to_vec(), "the server does not speak HTTP/2"),
            (Vec::new(), "the connection was closed without a gRPC response"),
            (after_settings(GOAWAY, 0, &[0; 8], 1), "the server has refused the call"),
            (after_settings(RST_STREAM, STREAM, &[0; 4], 1), "the server has reset the call"),
            (after_settings(PING, 0, &[0; 8], 4000), "the response is too long"),
        ] {
            let found =
                run(&bytes, 5).0.map_or_else(|why| why, |name| String::from_utf8_lossy(&name).into_owned());
            assert!(found.starts_with(expected), "{expected}: {found}");
        }
    }

    #[test]
    fn settings_and_pings_are_acknowledged() {
        assert_eq!(run(&seed(), 1).1, b"\0\0\0\x04\x01\0\0\0\0\0\0\x08\x06\x01\0\0\0\x0012345678");
    }

    #[test]
    fn long_service_name_has_a_length_of_two_bytes() {
        assert_eq!(request_body(""), [0; 5]);
        assert_eq!(request_body(&"a".repeat(200))[..9], [0, 0, 0, 0, 203, 0x0a, 0xc8, 1, b'a']);
    }

    proptest! {
        #[test]
        fn damaged_grpc_response_means_the_same_in_any_pieces(changes in prop::collection::vec(any::<(usize, u8)>(), 1..4)) {
            let mut bytes = seed();
            for (at, byte) in changes {
                let length = bytes.len();
                bytes[at % length] = byte;
            }
            check(&bytes);
        }
    }
}
