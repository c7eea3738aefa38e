//! A response on its way to a client, in pieces of about [`HTTP_PIECE_BYTES`].
//!
//! A body that is already encoded has a `Content-Length`, and its clients share it. A long list is encoded only as fast as
//! its client reads, and is sent in chunks. Invariant: a list shows one moment, however long the transfer takes.

use super::response::{JSON, LAST_CHUNK, Response, piece};
use super::services::InstanceList;
use crate::api::consul::KeyList;
use crate::io::Clock;
use crate::limits::HTTP_PIECE_BYTES;
use std::sync::Arc;
use villein_core::internal::store::kv::Found;

#[derive(Debug)]
pub(crate) struct Transfer {
    /// With `rest`, its body is only the first piece.
    pub(crate) response: Response,
    /// Bytes of that body that have been written.
    written: usize,
    rest: Option<Box<List>>,
}

/// JSON that can be too large to encode at once.
#[derive(Debug)]
pub(crate) enum List {
    Instances(InstanceList),
    Keys(KeyList),
}

impl List {
    /// The next piece, which is never empty, and whether it is the last.
    fn next_piece(&mut self) -> (Vec<u8>, bool) {
        match self {
            List::Instances(list) => list.next_piece(),
            List::Keys(list) => list.next_piece(),
        }
    }
}

impl Transfer {
    /// The result of the store that it holds until its last piece.
    pub(super) fn result(&self) -> Option<&Arc<Found>> {
        match self.rest.as_deref()? {
            List::Keys(list) => Some(&list.found),
            List::Instances(_) => None,
        }
    }

    pub(super) fn write_head(&self, in_chunks: bool, is_last: bool, clock: Clock, out: &mut Vec<u8>) {
        let framing = match self.rest {
            None => &format!("Content-Length: {}\r\n", self.response.body.len()),
            Some(_) if in_chunks => "Transfer-Encoding: chunked\r\n",
            // With HTTP/1.0, the body ends with the connection.
            Some(_) => "",
        };
        self.response.write_head(framing, is_last, clock, out);
    }

    /// Appends the next piece of the body. Returns what remains to be sent.
    pub(super) fn write_piece(mut self, in_chunks: bool, out: &mut Vec<u8>) -> Option<Transfer> {
        let unwritten = &self.response.body[self.written..];
        let is_done = match &mut self.rest {
            Some(rest) if unwritten.is_empty() => {
                let (bytes, is_last) = rest.next_piece();
                piece(&bytes, in_chunks, out);
                if is_last && in_chunks {
                    out.extend_from_slice(LAST_CHUNK);
                }
                is_last
            }
            rest => {
                let length = unwritten.len().min(HTTP_PIECE_BYTES);
                piece(&unwritten[..length], in_chunks && rest.is_some(), out);
                self.written += length;
                length == unwritten.len() && rest.is_none()
            }
        };
        (!is_done).then_some(self)
    }
}

impl From<Response> for Transfer {
    fn from(response: Response) -> Transfer {
        Transfer { response, written: 0, rest: None }
    }
}

impl From<List> for Transfer {
    fn from(mut list: List) -> Transfer {
        let (first, is_last) = list.next_piece();
        Transfer { response: Response::new(JSON, first), written: 0, rest: (!is_last).then(|| list.into()) }
    }
}
