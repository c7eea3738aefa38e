//! Finds where one msgpack object ends and the next begins.
//!
//! The protocol has no length prefix (rpc.md 1), so the end of an object is found by reading its markers. `Scanner`
//! does this with the bytes that have arrived, and later goes on where it stopped. It limits size, nesting and list
//! lengths before anything is decoded or memory is reserved (rpc.md 8). [`Decoder`] makes requests from the objects for
//! an agent; [`Objects`] gives the raw objects to a client.
//!
//! Invariant: every byte is scanned once, and a declared length never reserves memory.

use crate::decode;
use crate::request::{Request, RequestHeader};
use rmp::Marker;
use std::fmt;
use std::ops::Range;

/// Limits for one object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Most bytes of the whole object.
    pub object_bytes_max: u64,
    /// Most lists and maps around a value, including the value itself.
    pub depth_max: usize,
    /// Most elements of one list, or keys and values of one map.
    pub list_len_max: u64,
}

impl Limits {
    /// For requests. The largest is a command for another host: up to 1 MiB of input, and the command line.
    pub const REQUEST: Limits = Limits { object_bytes_max: 5 << 18, depth_max: 32, list_len_max: 1 << 16 };

    /// For responses. A member record takes about 200 bytes, and the largest clusters have some ten thousand members
    /// with up to 512 bytes of tags each.
    pub const RESPONSE: Limits = Limits { object_bytes_max: 256 << 20, depth_max: 32, list_len_max: 1 << 20 };
}

/// Error for a stream that is not a valid sequence of requests. The connection is closed without an answer
/// (rpc.md 2.3), and the decoder returns this error from then on. `Display` formats the line for the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FrameError {
    part: Part,
    cause: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Header,
    Body,
}

impl fmt::Display for FrameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.part {
            Part::Header => write!(f, "failed to decode request header: {}", self.cause),
            Part::Body => write!(f, "Failed to evaluate request: decode failed: {}", self.cause),
        }
    }
}

impl std::error::Error for FrameError {}

/// Decodes the requests of one connection for an agent.
#[derive(Debug)]
pub struct Decoder {
    objects: Objects,
    /// Header of a request whose body has not arrived.
    header: Option<RequestHeader>,
    failed: Option<FrameError>,
}

impl Default for Decoder {
    fn default() -> Decoder {
        Decoder::new()
    }
}

impl Decoder {
    /// Creates a decoder for a new connection.
    pub fn new() -> Decoder {
        Decoder { objects: Objects::new(Limits::REQUEST), header: None, failed: None }
    }

    /// Adds received bytes. They are kept until they are read: a caller that reads requests more slowly than they
    /// arrive must watch [`Decoder::buffered`].
    pub fn push(&mut self, bytes: &[u8]) {
        if self.failed.is_none() {
            self.objects.push(bytes);
        }
    }

    /// Number of waiting bytes: complete requests that were not read, and the beginning of the next one.
    pub fn buffered(&self) -> usize {
        self.objects.buffered()
    }

    /// Returns the next complete request, or `None` if more bytes are needed.
    ///
    /// A command without a body is complete after its header. So is an unknown command, which is returned as
    /// [`Request::Unknown`]. Bodies are always read, even of requests that will be refused (rpc.md 4.2).
    pub fn next_request(&mut self) -> Result<Option<(RequestHeader, Request)>, FrameError> {
        if let Some(failed) = &self.failed {
            return Err(failed.clone());
        }
        let request = self.advance().inspect_err(|error| self.failed = Some(error.clone()));

        // An idle client causes no further push.
        self.objects.reclaim();
        request
    }

    /// Bytes that it has allocated for its input.
    pub fn allocated(&self) -> usize {
        self.objects.buffer.capacity()
    }

    /// Checks at the end of the stream that it ended between two requests (rpc.md 2.3).
    pub fn finish(&self) -> Result<(), FrameError> {
        let cause = "unexpected EOF".to_owned();
        match (&self.header, &self.failed) {
            (_, Some(failed)) => Err(failed.clone()),
            (Some(_), None) => Err(FrameError { part: Part::Body, cause }),
            (None, None) if self.objects.buffered() > 0 => Err(FrameError { part: Part::Header, cause }),
            (None, None) => Ok(()),
        }
    }

    fn advance(&mut self) -> Result<Option<(RequestHeader, Request)>, FrameError> {
        loop {
            let part = if self.header.is_some() { Part::Body } else { Part::Header };
            let Some(object) = self.objects.next_object().map_err(|violation| failure(part, violation))?
            else {
                return Ok(None);
            };
            let (header, body) = match self.header.take() {
                Some(header) => (header, Some(object)),
                None => (decode::record(object).map_err(|error| failure(part, error))?, None),
            };
            match Request::decode(&header.command, body).map_err(|error| failure(part, error))? {
                Some(request) => return Ok(Some((header, request))),
                None => self.header = Some(header),
            }
        }
    }
}

/// Most characters of an error text in the log. The text can quote a value of the sender, which may be the whole
/// object.
const CAUSE_CHARS_MAX: usize = 200;

fn failure(part: Part, cause: impl fmt::Display) -> FrameError {
    FrameError { part, cause: cause.to_string().chars().take(CAUSE_CHARS_MAX).collect() }
}

/// Buffer that splits received bytes into complete objects.
#[derive(Debug)]
pub struct Objects {
    buffer: Vec<u8>,
    /// Position of the object that is being scanned; everything before it was returned.
    start: usize,
    scanner: Scanner,
}

/// Memory that the buffer keeps after a large object was returned: more than a normal request or reply needs.
const BUFFER_KEPT_BYTES: usize = 64 << 10;

impl Objects {
    /// Creates an empty buffer.
    pub fn new(limits: Limits) -> Objects {
        Objects { buffer: Vec::new(), start: 0, scanner: Scanner::new(limits) }
    }

    /// Adds received bytes.
    pub fn push(&mut self, bytes: &[u8]) {
        self.reclaim();
        self.buffer.extend_from_slice(bytes);
    }

    /// Number of bytes that were not returned yet.
    pub fn buffered(&self) -> usize {
        self.buffer.len() - self.start
    }

    /// Returns the next complete object, or `None` if more bytes are needed. An error is final.
    pub fn next_object(&mut self) -> Result<Option<&[u8]>, Violation> {
        Ok(self.next_range()?.map(|range| &self.buffer[range]))
    }

    /// Range of the next complete object, for a caller that reads more bytes while there is none.
    pub(crate) fn next_range(&mut self) -> Result<Option<Range<usize>>, Violation> {
        let Some(len) = self.scanner.scan(&self.buffer[self.start..])? else { return Ok(None) };
        let range = self.start..self.start + len;
        self.start = range.end;
        Ok(Some(range))
    }

    /// The object at a range that was just returned. The next push makes the range invalid.
    pub(crate) fn object(&self, range: Range<usize>) -> &[u8] {
        &self.buffer[range]
    }

    /// Removes bytes that were returned. The rest is moved only if at least as many bytes are removed, so on average
    /// each byte is moved a bounded number of times.
    fn reclaim(&mut self) {
        if self.start == self.buffer.len() {
            self.buffer.clear();
            self.buffer.shrink_to(BUFFER_KEPT_BYTES);
            self.start = 0;
        } else if self.start >= self.buffered() {
            self.buffer.drain(..self.start);
            self.buffer.shrink_to(BUFFER_KEPT_BYTES.max(2 * self.buffer.len()));
            self.start = 0;
        }
    }
}

/// Reason why an object is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Violation {
    /// The byte c1, which msgpack never uses.
    Reserved,
    /// The object is longer than [`Limits::object_bytes_max`], or declares such a length.
    TooLarge,
    /// The object is nested more deeply than [`Limits::depth_max`].
    TooDeep,
    /// A list or map longer than [`Limits::list_len_max`].
    TooMany,
    /// An earlier object of the same stream was refused.
    Poisoned,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Violation::Reserved => "invalid MessagePack marker c1",
            Violation::TooLarge => "the object is too large",
            Violation::TooDeep => "the object is nested too deeply",
            Violation::TooMany => "a list or map has too many elements",
            Violation::Poisoned => "an earlier object was refused",
        })
    }
}

impl std::error::Error for Violation {}

/// Finds the end of one object while its bytes arrive in pieces.
#[derive(Debug)]
struct Scanner {
    limits: Limits,
    /// Position up to which the object was scanned. It may be beyond the available bytes, inside a byte string.
    walked: u64,
    /// Number of missing elements in each open list or map, the innermost last. None is zero.
    missing: Vec<u64>,
    poisoned: bool,
}

/// Meaning of a marker and its length bytes.
struct Head {
    /// Length of the marker, its length bytes and the plain bytes that follow.
    bytes: u64,
    /// Elements that follow after them.
    elements: u64,
    /// Whether this is a list or a map.
    opens: bool,
}

impl Scanner {
    fn new(limits: Limits) -> Scanner {
        Scanner { limits, walked: 0, missing: Vec::new(), poisoned: false }
    }

    /// Scans `bytes`, which begin where the object begins and include all bytes of the last call. Returns the length of
    /// the object once it is complete, and is then ready for the next one.
    fn scan(&mut self, bytes: &[u8]) -> Result<Option<usize>, Violation> {
        if self.poisoned {
            return Err(Violation::Poisoned);
        }
        self.walk(bytes).inspect_err(|_| self.poisoned = true)
    }

    fn walk(&mut self, bytes: &[u8]) -> Result<Option<usize>, Violation> {
        loop {
            if self.walked > 0 && self.missing.is_empty() {
                let whole = usize::try_from(self.walked).ok().filter(|&len| len <= bytes.len());
                if whole.is_some() {
                    self.walked = 0;
                }
                return Ok(whole);
            }
            self.skip_short(bytes);
            let Some(rest) = usize::try_from(self.walked).ok().and_then(|walked| bytes.get(walked..)) else {
                return Ok(None);
            };
            let Some(head) = read_head(rest)? else { return Ok(None) };
            self.step(&head)?;
        }
    }

    /// Skips small numbers and short strings, which are nearly all of a record. The last element of a list or map, and one that
    /// may pass the size limit, are left to [`step`](Scanner::step).
    fn skip_short(&mut self, bytes: &[u8]) {
        let Some(missing) = self.missing.last_mut() else { return };
        let end = self.limits.object_bytes_max.saturating_sub(32).min(bytes.len() as u64);
        let (mut at, mut left) = (self.walked, *missing);
        while left > 1 && at < end {
            at += match bytes[at as usize] {
                0..0x80 => 1,
                fixstr @ 0xa0..0xc0 => 1 + u64::from(fixstr & 0x1f),
                _ => break,
            };
            left -= 1;
        }
        (self.walked, *missing) = (at, left);
    }

    fn step(&mut self, head: &Head) -> Result<(), Violation> {
        self.walked += head.bytes;
        if self.walked > self.limits.object_bytes_max {
            return Err(Violation::TooLarge);
        }
        if let Some(last) = self.missing.last_mut() {
            *last -= 1;
        }
        if head.elements > self.limits.list_len_max {
            return Err(Violation::TooMany);
        }
        if head.opens {
            if self.missing.len() >= self.limits.depth_max {
                return Err(Violation::TooDeep);
            }
            self.missing.push(head.elements);
        }
        while self.missing.last() == Some(&0) {
            self.missing.pop();
        }
        Ok(())
    }
}

/// Reads a marker and its length bytes; `None` if some of them have not arrived.
fn read_head(bytes: &[u8]) -> Result<Option<Head>, Violation> {
    let Some((&first, tail)) = bytes.split_first() else { return Ok(None) };
    let length =
        |width: usize| tail.get(..width).map(|be| be.iter().fold(0, |sum, &byte| sum << 8 | u64::from(byte)));
    let plain = |bytes: u64| Some(Head { bytes, elements: 0, opens: false });
    let list = |bytes: u64, len: u64| Some(Head { bytes, elements: len, opens: true });
    Ok(match Marker::from_u8(first) {
        Marker::Reserved => return Err(Violation::Reserved),
        Marker::FixPos(_) | Marker::FixNeg(_) | Marker::Null | Marker::True | Marker::False => plain(1),
        Marker::U8 | Marker::I8 => plain(2),
        Marker::U16 | Marker::I16 | Marker::FixExt1 => plain(3),
        Marker::FixExt2 => plain(4),
        Marker::U32 | Marker::I32 | Marker::F32 => plain(5),
        Marker::FixExt4 => plain(6),
        Marker::U64 | Marker::I64 | Marker::F64 => plain(9),
        Marker::FixExt8 => plain(10),
        Marker::FixExt16 => plain(18),
        Marker::FixStr(len) => plain(1 + u64::from(len)),
        Marker::Str8 | Marker::Bin8 => length(1).and_then(|len| plain(2 + len)),
        Marker::Str16 | Marker::Bin16 => length(2).and_then(|len| plain(3 + len)),
        Marker::Str32 | Marker::Bin32 => length(4).and_then(|len| plain(5 + len)),
        Marker::Ext8 => length(1).and_then(|len| plain(3 + len)),
        Marker::Ext16 => length(2).and_then(|len| plain(4 + len)),
        Marker::Ext32 => length(4).and_then(|len| plain(6 + len)),
        Marker::FixArray(len) => list(1, u64::from(len)),
        Marker::Array16 => length(2).and_then(|len| list(3, len)),
        Marker::Array32 => length(4).and_then(|len| list(5, len)),
        Marker::FixMap(len) => list(1, 2 * u64::from(len)),
        Marker::Map16 => length(2).and_then(|len| list(3, 2 * len)),
        Marker::Map32 => length(4).and_then(|len| list(5, 2 * len)),
    })
}
