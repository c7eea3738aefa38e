//! The client's side of a connection, without input or output: it numbers requests, and tells answers from records.
//!
//! The protocol marks neither, so the kind of an object follows from the requests that are open. The caller moves the
//! bytes, and decides how long to wait. Invariant: memory is kept only for requests that have no answer yet.

use crate::framing::{Limits, Objects};
use crate::request::{ReplyShape, Request};
use crate::response::{Record, ResponseHeader, refusal};
use crate::text::Text;
use std::collections::BTreeMap;
use std::ops::Range;

/// Requests of one connection, and what the agent has sent so far.
#[derive(Debug)]
pub struct Session {
    pub(crate) objects: Objects,
    /// Number of the last request. They are counted from 1, as in Serf's client.
    pub(crate) seq: u64,
    open: BTreeMap<u64, ReplyShape>,
    /// Header whose body has not arrived yet.
    header: Option<ResponseHeader>,
    /// Place of the body of the last answer.
    body: Option<Range<usize>>,
}

/// Message of an agent about a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// The answer, with its error text, which is empty for success. [`Session::body`] has the rest.
    Answer(Text),
    /// A record of what the request has begun.
    Record(Record),
}

impl Default for Session {
    fn default() -> Session {
        let objects = Objects::new(Limits::RESPONSE);
        Session { objects, seq: 0, open: BTreeMap::new(), header: None, body: None }
    }
}

impl Session {
    /// Appends a request, which the caller sends. Returns its number.
    pub fn ask(&mut self, request: &Request, out: &mut Vec<u8>) -> u64 {
        self.seq += 1;
        request.encode(self.seq, out);
        self.open.insert(self.seq, request.reply_shape());
        self.seq
    }

    /// Expects another answer with a body to the last request, because its answer was an interim one.
    pub(crate) fn reopen(&mut self) {
        self.open.insert(self.seq, ReplyShape::Body);
    }

    /// Takes bytes that the agent has sent.
    pub fn push(&mut self, bytes: &[u8]) {
        self.body = None;
        self.objects.push(bytes);
    }

    /// Numbers of the requests that have no answer yet.
    pub fn open(&self) -> impl ExactSizeIterator<Item = u64> {
        self.open.keys().copied()
    }

    /// Body of the answer that was returned last, if it has one.
    pub fn body(&self) -> Option<&[u8]> {
        Some(self.objects.object(self.body.clone()?))
    }

    /// Returns the next complete response, with the number of its request. `Err` says how the bytes break the protocol;
    /// the session is of no use then.
    pub fn response(&mut self) -> Result<Option<(u64, Response)>, String> {
        self.body = None;
        while let Some(range) = self.objects.next_range().map_err(|why| why.to_string())? {
            let object = self.objects.object(range.clone());
            if let Some(ResponseHeader { seq, error }) = self.header.take() {
                if self.open.remove(&seq).is_none() {
                    let record = Record::decode(object).map_err(|why| why.to_string())?;
                    return Ok(Some((seq, Response::Record(record))));
                }
                self.body = Some(range);
                return Ok(Some((seq, Response::Answer(error))));
            }
            let header = ResponseHeader::decode(object).map_err(|why| why.to_string())?;
            let has_body = match self.open.get(&header.seq) {
                Some(ReplyShape::Header) => false,
                Some(ReplyShape::BodyWithError) => {
                    !refusal::WITHOUT_BODY.iter().any(|text| header.error == *text)
                }
                Some(ReplyShape::Body) => header.error.is_empty(),
                None if header.error.is_empty() && (1..=self.seq).contains(&header.seq) => true,
                // Serf answers twice when it takes the body of a refused request for a header (rpc.md 4.2).
                None => continue,
            };
            if !has_body {
                self.open.remove(&header.seq);
                return Ok(Some((header.seq, Response::Answer(header.error))));
            }
            self.header = Some(header);
        }
        Ok(None)
    }
}
