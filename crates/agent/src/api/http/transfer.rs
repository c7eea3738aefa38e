//! A response on its way to a client, piece by piece.
//!
//! A body that is complete with its first piece has a `Content-Length`. A longer list is sent in chunks.

use super::response::{JSON, LAST_CHUNK, Response, piece};
use crate::api::listing::Reader;
use std::sync::Arc;
use villein_model::io::Clock;
use villein_model::limits::STEP_BYTES;

#[derive(Debug)]
pub(crate) struct Transfer {
    /// With a `reader`, its body is empty, or the beginning of a record.
    pub(crate) response: Response,
    pub(super) reader: Option<Reader>,
    stage: Stage,
    /// Bytes of the response's own body that have been written.
    written: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Head,
    /// For the method `HEAD`.
    HeadOnly,
    Body,
    /// The list is a part of a record in a stream, and this end follows it.
    InRecord(&'static [u8]),
}

/// What the connection allows.
#[derive(Clone, Copy, Debug)]
pub(super) struct Framing {
    pub(super) in_chunks: bool,
    /// Whether it ends with this response.
    pub(super) is_last: bool,
    pub(super) clock: Clock,
}

impl Transfer {
    pub(super) fn in_record(beginning: Vec<u8>, reader: Reader, end: &'static [u8]) -> Transfer {
        Transfer {
            response: Response::new(JSON, beginning),
            reader: Some(reader),
            stage: Stage::InRecord(end),
            written: 0,
        }
    }

    pub(super) fn omit_body(&mut self) {
        self.stage = Stage::HeadOnly;
    }

    /// Appends the next part of a response that has no reader. Returns whether it is complete.
    pub(super) fn write_own(&mut self, framing: Framing, out: &mut Vec<u8>) -> bool {
        let body = &self.response.body;
        if self.stage != Stage::Body {
            self.response.write_head(&content_length(body), framing.is_last, framing.clock, out);
        }
        if std::mem::replace(&mut self.stage, Stage::Body) == Stage::HeadOnly {
            return true;
        }

        let end = body.len().min(self.written + STEP_BYTES);
        out.extend_from_slice(&body[self.written..end]);
        self.written = end;
        end == body.len()
    }

    /// Appends a piece that its reader has got. Returns whether the response is complete.
    pub(super) fn write_piece(
        &mut self,
        bytes: &[u8],
        is_last: bool,
        framing: Framing,
        out: &mut Vec<u8>,
    ) -> bool {
        // An empty chunk would end the body.
        if bytes.is_empty() && !is_last {
            return false;
        }

        let mut in_chunks = framing.in_chunks;
        if let Stage::InRecord(end) = self.stage {
            // A short record stays one chunk, which simple clients read as a line.
            let beginning = &self.response.body[self.written..];
            self.written = self.response.body.len();
            piece(&[beginning, bytes, if is_last { end } else { &[] }].concat(), in_chunks, out);
            return is_last;
        }

        if matches!(self.stage, Stage::Head | Stage::HeadOnly) {
            in_chunks &= !is_last;
            let header = match (is_last, in_chunks) {
                (true, _) => content_length(bytes),
                (false, true) => "Transfer-Encoding: chunked\r\n".to_owned(),
                // With HTTP/1.0, the body ends with the connection.
                (false, false) => String::new(),
            };
            self.response.write_head(&header, framing.is_last, framing.clock, out);
            if std::mem::replace(&mut self.stage, Stage::Body) == Stage::HeadOnly {
                return true;
            }
        }

        if !bytes.is_empty() {
            piece(bytes, in_chunks, out);
        }
        if is_last && in_chunks {
            out.extend_from_slice(LAST_CHUNK);
        }
        is_last
    }
}

impl From<Response> for Transfer {
    fn from(response: Response) -> Transfer {
        Transfer { response, reader: None, stage: Stage::Head, written: 0 }
    }
}

impl From<Reader> for Transfer {
    fn from(reader: Reader) -> Transfer {
        Transfer { reader: Some(reader), ..Response::new(JSON, Arc::<[u8]>::default()).into() }
    }
}

fn content_length(body: &[u8]) -> String {
    format!("Content-Length: {}\r\n", body.len())
}
