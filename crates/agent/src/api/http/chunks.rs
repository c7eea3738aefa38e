//! Decodes a request body that comes in chunks (RFC 9112 7.1). Extensions and trailers are skipped.
//!
//! Invariants: each byte is read once, and memory is bounded by the caller's limit. Lines end with CRLF and nothing else, so that a
//! proxy cannot see another end of the request.

use super::response::{Refusal, refuse};
use crate::limits::HTTP_HEADERS;
use villein_model::io::http_response::chunk_size;

/// Bytes of a line in a chunked body: the size of a chunk with its extensions, or a trailer.
const HTTP_CHUNK_LINE: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct Chunks {
    part: Part,
    line: Vec<u8>,
    body: Vec<u8>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Part {
    #[default]
    Size,
    /// So many bytes of the chunk are still to come.
    Data(usize),
    DataEnd,
    /// So many trailers have come.
    Trailers(usize),
    Done,
}

impl Chunks {
    /// Takes the next bytes, and returns how many of them belong to the body.
    pub(super) fn feed(&mut self, bytes: &[u8], limit: usize) -> Result<usize, Refusal> {
        for (at, &byte) in bytes.iter().enumerate() {
            match self.part {
                Part::Done => return Ok(at),
                Part::Data(left) => {
                    self.body.push(byte);
                    self.part = if left == 1 { Part::DataEnd } else { Part::Data(left - 1) };
                }
                _ if byte == b'\n' => self.part = self.end_line(limit)?,
                _ if self.line.len() == HTTP_CHUNK_LINE => return Err(malformed()),
                _ => self.line.push(byte),
            }
        }
        Ok(bytes.len())
    }

    /// Bytes of the body so far.
    pub(super) fn received(&self) -> usize {
        self.body.len()
    }

    /// Bytes that are allocated for the body so far.
    pub(super) fn allocated(&self) -> usize {
        self.body.capacity()
    }

    /// Returns the body if it is complete, and is then ready for the next one.
    pub(super) fn take(&mut self) -> Option<Vec<u8>> {
        (self.part == Part::Done).then(|| std::mem::take(self).body)
    }

    fn end_line(&mut self, limit: usize) -> Result<Part, Refusal> {
        let line = std::mem::take(&mut self.line);
        let line = line.strip_suffix(b"\r").filter(|line| !line.contains(&b'\r')).ok_or_else(malformed)?;
        match (self.part, line) {
            (Part::Size, _) => match chunk_size(line).ok_or_else(malformed)? {
                0 => Ok(Part::Trailers(0)),
                size if size > limit.saturating_sub(self.body.len()) as u64 => Err(too_long(limit)),
                size => Ok(Part::Data(size as usize)),
            },
            (Part::DataEnd, []) => Ok(Part::Size),
            (Part::Trailers(_), []) => Ok(Part::Done),
            (Part::Trailers(count), _) if count < HTTP_HEADERS => Ok(Part::Trailers(count + 1)),
            _ => Err(malformed()),
        }
    }
}

fn malformed() -> Refusal {
    refuse(400, "the request body has a malformed chunk")
}

pub(super) fn too_long(limit: usize) -> Refusal {
    refuse(413, &format!("the request body is too large: it exceeds {limit} bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// The body and the number of bytes used, or the status of the refusal.
    fn decode(bytes: &[u8], piece: usize) -> Result<(Option<Vec<u8>>, usize), u16> {
        let mut chunks = Chunks::default();
        let used = bytes
            .chunks(piece)
            .map(|piece| chunks.feed(piece, crate::limits::HTTP_BODY).map_err(|refusal| refusal.status))
            .sum::<Result<_, _>>()?;
        Ok((chunks.take(), used))
    }

    #[test]
    fn ambiguous_or_oversized_chunks_are_refused() {
        for text in [
            "\r\n",
            ";a\r\n",
            "10000000000000001\r\n",
            "+1\r\n",
            "0x1\r\n",
            " 1\r\n",
            "1\n",
            "1;a\rb\r\n",
            "1\r\nab\r\n",
            "0\r\n\n",
            &"0".repeat(2000),
        ] {
            assert_eq!(decode(text.as_bytes(), 1), Err(400), "{text:?}");
        }
        for text in ["10001\r\n", "1\r\na\r\n10000\r\n", "ffffffffffffffff\r\n"] {
            assert_eq!(decode(text.as_bytes(), 1), Err(413), "{text:?}");
        }
    }

    proptest! {
        #[test]
        fn body_is_restored_and_the_next_request_is_left(
            parts in prop::collection::vec((prop::collection::vec(any::<u8>(), 1..40), "( ?;[a-z=]{0,5})?"), 0..5),
            trailers in "(A: b\r\n){0,2}",
            piece in 1..50_usize,
        ) {
            let chunk = |(data, extension): &(Vec<u8>, String)| [format!("{:02X}{extension}\r\n", data.len()).as_bytes(), data, b"\r\n"].concat();
            let bytes: Vec<u8> = parts.iter().flat_map(chunk).chain(format!("0\r\n{trailers}\r\nGET").into_bytes()).collect();
            let (body, end) = (parts.into_iter().flat_map(|(data, _)| data).collect(), bytes.len() - 3);
            prop_assert_eq!(decode(&bytes, piece), Ok((Some(body), end)));
            prop_assert_eq!(decode(&bytes[..end - 1], piece), Ok((None, end - 1)));
        }

        #[test]
        fn result_does_not_depend_on_packet_boundaries(text in "([012f;x]{0,2}(\r\n|\r\n|\n|\r)){0,8}", piece in 2..9_usize) {
            prop_assert_eq!(decode(text.as_bytes(), piece), decode(text.as_bytes(), 1));
        }
    }
}
