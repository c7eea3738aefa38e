//! Finds the end of the response to an HTTP check (RFC 9112 6.3), and keeps its final status line.
//!
//! A driver feeds it what it reads from the connection. The agent judges the status line. Invariant: the reader finishes
//! after [`CHECK_RESPONSE`] bytes at the latest. It keeps the body only if it must search or report it.
//!
//! `httparse` does not read the head, because a check accepts any HTTP version and malformed headers, and must report the
//! first line of a server that speaks another protocol.

use super::probe::PROBE_BODY;
use super::{PROBE_ANSWER, ProbeError, ProbeErrorKind};

/// Bytes that are kept of a header of a check's response. A redirect to a login page may have a long query.
const CHECK_HEADER: usize = 2048;

/// Characters of a redirect's target that a failed check shows.
const REDIRECT_SHOWN: usize = 120;

/// Bytes of a response that an HTTP check reads. Health pages are shorter, and an endless stream must not occupy a core.
const CHECK_RESPONSE: usize = 1 << 20;

const CUT_OFF: &str = "the connection was closed in the middle of the response";

/// Turns the error of a response into that of a redirect, if the response is one.
pub fn with_redirect(error: ProbeError, status_line: &[u8], location: &[u8]) -> ProbeError {
    if !matches!(status(status_line), Some(300..=399)) {
        return error;
    }
    let target = public_target(location);
    if target.is_empty() {
        return error;
    }
    let message = format!("{error}; it redirects to {target}");
    ProbeError::new(ProbeErrorKind::Redirect { target }, message)
}

/// The header `Location` as every user may read it: short, printable, and without its credentials and query.
fn public_target(location: &[u8]) -> String {
    let page =
        location.split(|byte| !byte.is_ascii_graphic() || b"?#;'".contains(byte)).next().unwrap_or_default();
    let mut page = String::from_utf8_lossy(page).into_owned();
    if let Some(start) = page.find("//").map(|at| at + 2)
        && let Some(end) = page[start..].split('/').next().and_then(|authority| authority.rfind('@'))
    {
        page.replace_range(start..=start + end, "");
    }
    page.truncate(REDIRECT_SHOWN);
    page
}

/// An incremental reader of one response. Interim responses (1xx) are skipped.
#[derive(Debug, Default)]
pub struct ResponseReader {
    part: Part,
    /// The beginning of the current line.
    line: Vec<u8>,
    status_line: Vec<u8>,
    location: Vec<u8>,
    /// Whether the request was `HEAD`, whose response announces a body and has none.
    is_head: bool,
    length: Option<u64>,
    is_chunked: bool,
    is_compressed: bool,
    total: usize,
    search: Option<Box<Search>>,
}

/// A text that the body must contain, and the body so far.
#[derive(Debug)]
struct Search {
    text: String,
    body: Vec<u8>,
}

impl Search {
    fn is_found(&self) -> bool {
        String::from_utf8_lossy(&self.body).contains(&self.text)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Part {
    #[default]
    StatusLine,
    Headers,
    /// So many bytes of the body or of a chunk are still to come.
    Data(u64),
    ChunkSize,
    ChunkEnd,
    Trailers,
    UntilClose,
    Done,
    Failed(&'static str),
}

impl ResponseReader {
    /// A reader for the response to this request.
    pub fn new(request: &str) -> ResponseReader {
        ResponseReader { is_head: request.starts_with("HEAD "), ..ResponseReader::default() }
    }

    /// Makes it search the body for this text, unless that is empty.
    #[must_use]
    pub fn expecting(self, text: &str) -> ResponseReader {
        let search = (!text.is_empty()).then(|| Box::new(Search { text: text.to_owned(), body: Vec::new() }));
        ResponseReader { search, ..self }
    }

    /// Makes it keep the body.
    #[must_use]
    pub fn keeping_body(mut self) -> ResponseReader {
        self.search.get_or_insert_with(|| Box::new(Search { text: String::new(), body: Vec::new() }));
        self
    }

    /// The beginning of the body, if it was kept.
    pub fn body_start(&self) -> &[u8] {
        let body = self.search.as_ref().map_or(&[][..], |search| &search.body);
        &body[..body.len().min(PROBE_BODY)]
    }

    /// The header `Location`; empty if there is none.
    pub fn location(&self) -> &[u8] {
        &self.location
    }

    /// Takes the next bytes. Returns whether more are needed.
    pub fn feed(&mut self, bytes: &[u8]) -> bool {
        for &byte in bytes {
            if let (Some(search), Part::Data(_) | Part::UntilClose) = (&mut self.search, self.part) {
                search.body.push(byte);
            }
            self.part = match self.part {
                Part::Done | Part::Failed(_) => break,
                Part::StatusLine | Part::Headers if self.total == CHECK_RESPONSE => {
                    Part::Failed("the headers of the response are too long")
                }
                _ if self.total == CHECK_RESPONSE => Part::Done,
                Part::Data(1) if self.is_chunked => Part::ChunkEnd,
                Part::Data(1) => Part::Done,
                Part::Data(left) => Part::Data(left - 1),
                Part::UntilClose => Part::UntilClose,
                _ if byte == b'\n' => self.end_line(),
                part => {
                    let limit = if part == Part::Headers { CHECK_HEADER } else { PROBE_ANSWER };
                    self.line.extend((self.line.len() < limit).then_some(byte));
                    part
                }
            };
            self.total += 1;
        }
        !matches!(self.part, Part::Done | Part::Failed(_))
    }

    /// Returns the final status line, or the first line of a response that is not HTTP. Call it when no more bytes are
    /// needed or the connection has closed. `Err` says why the response is incomplete, or that it lacks the expected text.
    pub fn finish(self) -> Result<Vec<u8>, ProbeError> {
        match self.part {
            Part::Done | Part::UntilClose => match status(&self.status_line) {
                Some(code) if self.search.as_ref().is_some_and(|search| !search.is_found()) => {
                    Err(self.missing_text(code))
                }
                _ => Ok(self.status_line),
            },
            Part::Failed(why) => Err(ProbeError::other(why)),
            Part::StatusLine if !self.line.starts_with(b"HTTP/") => Ok(self.line),
            _ => Err(ProbeError::other(CUT_OFF)),
        }
    }

    fn missing_text(&self, status: u16) -> ProbeError {
        let mut message = format!("the response has the status {status}, and lacks the text of 'contains'");
        if self.is_compressed {
            message.push_str("; its body is compressed");
        }
        let kind = ProbeErrorKind::MissingText { status, is_compressed: self.is_compressed };
        with_redirect(ProbeError::new(kind, message), &self.status_line, &self.location)
    }

    fn end_line(&mut self) -> Part {
        let line = std::mem::take(&mut self.line);
        let line = line.trim_ascii();
        match self.part {
            Part::StatusLine => {
                (self.status_line, self.length, self.is_chunked) = (line.to_vec(), None, false);
                self.is_compressed = false;
                if status(line).is_some() { Part::Headers } else { Part::Done }
            }
            Part::Headers if line.is_empty() => self.body(),
            Part::Headers if line.get(..9).is_some_and(|name| name.eq_ignore_ascii_case(b"location:")) => {
                self.location = line[9..].trim_ascii().to_vec();
                Part::Headers
            }
            Part::Headers => self.header(&String::from_utf8_lossy(line).to_ascii_lowercase()),
            Part::ChunkSize => match chunk_size(line) {
                Some(0) => Part::Trailers,
                Some(size) => Part::Data(size),
                None => Part::Failed("the response has an invalid chunk"),
            },
            Part::ChunkEnd if line.is_empty() => Part::ChunkSize,
            Part::ChunkEnd => Part::Failed("the response has an invalid chunk"),
            Part::Trailers if line.is_empty() => Part::Done,
            part => part,
        }
    }

    fn header(&mut self, line: &str) -> Part {
        match line.split_once(':') {
            Some(("content-length", value)) => self.length = value.trim().parse().ok(),
            Some(("transfer-encoding", value)) => self.is_chunked = value.ends_with("chunked"),
            Some(("content-encoding", value)) => {
                self.is_compressed = !matches!(value.trim(), "" | "identity");
            }
            _ => {}
        }
        Part::Headers
    }

    fn body(&self) -> Part {
        match (status(&self.status_line), self.length) {
            (Some(101 | 204 | 304), _) => Part::Done,
            (Some(100..200), _) => Part::StatusLine,
            _ if self.is_head => Part::Done,
            _ if self.is_chunked => Part::ChunkSize,
            (_, Some(0)) => Part::Done,
            (_, Some(length)) => Part::Data(length),
            (_, None) => Part::UntilClose,
        }
    }
}

/// The status code in a status line.
pub fn status(line: &[u8]) -> Option<u16> {
    let code = line.strip_prefix(b"HTTP/")?.split(|byte| *byte == b' ').nth(1)?;
    str::from_utf8(code).ok().filter(|code| code.len() == 3)?.parse().ok().filter(|code| *code >= 100)
}

/// The size in the line that begins a chunk, given without its line end (RFC 9112 7.1).
pub fn chunk_size(line: &[u8]) -> Option<u64> {
    // The parser takes a line without digits for the last chunk.
    if !line.first()?.is_ascii_hexdigit() {
        return None;
    }

    match httparse::parse_chunk_size(&[line, b"\r\n"].concat()) {
        Ok(httparse::Status::Complete((_, size))) => Some(size),
        Ok(httparse::Status::Partial) | Err(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn endless_response_is_bounded() {
        for (head, endless, expected) in [
            ("HTTP/1.1 200 OK\r\n\r\n", "data", Ok(b"HTTP/1.1 200 OK".to_vec())),
            ("", "HTTP/1.1 102 Processing\r\n\r\n", Err("the headers of the response are too long")),
        ] {
            let mut reader = ResponseReader::default();
            reader.feed(head.as_bytes());
            while reader.feed(endless.as_bytes()) {}
            assert_eq!(reader.finish(), expected.map_err(ProbeError::other));
        }
    }

    #[test]
    fn expected_text_counts_only_in_the_body() {
        for (response, is_found) in [
            ("HTTP/1.1 200 OK|Content-Length: 9||a Welcome", true),
            ("HTTP/1.0 200 OK||Welcome home", true),
            ("HTTP/1.1 200 OK|Transfer-Encoding: chunked||3|Wel|4|come|0||", true),
            ("HTTP/1.1 200 OK|Content-Length: 0||Welcome", false),
            ("HTTP/1.1 200 Welcome|Server: Welcome||welcome", false),
        ] {
            let mut reader = ResponseReader::default().expecting("Welcome");
            reader.feed(response.replace('|', "\r\n").as_bytes());
            assert_eq!(reader.finish().is_ok(), is_found, "{response}");
        }
    }

    proptest! {
        #[test]
        fn a_framed_response_is_complete_exactly_at_its_last_byte(
            interim in 0..3_usize,
            chunks in prop::collection::vec("[a0\r\n]{1,20}", 0..4),
            is_chunked: bool,
        ) {
            let mut text = "HTTP/1.1 103 Early Hints\r\nContent-Length: 9\r\n\r\n".repeat(interim) + "HTTP/1.1 200 OK\r\n";
            if is_chunked {
                let framed: Vec<String> = chunks.iter().map(|chunk| format!("{:x};a=b\r\n{chunk}\r\n", chunk.len())).collect();
                text.extend(["Transfer-Encoding: chunked\r\n\r\n", &framed.concat(), "0\r\nA: b\r\n\r\n"]);
            } else {
                text.extend(["content-LENGTH: ", &chunks.concat().len().to_string(), "\r\n\r\n", &chunks.concat()]);
            }
            let mut reader = ResponseReader::default();
            let end = text.bytes().position(|byte| !reader.feed(&[byte]));
            prop_assert_eq!((end, reader.finish()), (Some(text.len() - 1), Ok(b"HTTP/1.1 200 OK".to_vec())));
        }
    }
}
