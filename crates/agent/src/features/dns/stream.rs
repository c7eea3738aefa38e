//! A DNS connection over TCP, where each message is prefixed with its length (RFC 1035 4.2.2).
//!
//! A resolver may pipeline its queries (RFC 7766). Invariant: a resolver that does not read costs one window of responses and
//! one query; after that its connection is not read either.

use crate::cx::buffers::trim;
use crate::io::Outbox;
use crate::limits::DNS_WINDOW_BYTES;
use std::net::SocketAddr;
use villein_core::time::Instant;
use villein_model::io::{Conn, ConnOp};

/// One connection.
#[derive(Debug)]
pub(super) struct Stream {
    conn: Conn,
    pub(super) peer: SocketAddr,
    /// Time of the last event.
    pub(super) active_at: Instant,
    input: Vec<u8>,
    /// Bytes written since all earlier ones were known to be sent.
    unsent: usize,
    /// Whether the connection is not read until the resolver has read its answers.
    waits: bool,
    /// Whether it is not read until its first question can be answered.
    is_deferred: bool,
    /// Whether the resolver will ask no more.
    has_ended: bool,
}

/// What has become of one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Served {
    Answered,
    /// It stays first in the stream, and is served again later.
    Deferred,
    NoQuestion,
}

impl Stream {
    pub(super) fn new(number: u64, peer: SocketAddr, now: Instant) -> Stream {
        let (conn, input) = (Conn::Dns(number), Vec::new());
        Stream {
            conn,
            peer,
            active_at: now,
            input,
            unsent: 0,
            waits: false,
            is_deferred: false,
            has_ended: false,
        }
    }

    pub(super) fn receive(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
    }

    pub(super) fn end_input(&mut self) {
        self.has_ended = true;
    }

    pub(super) fn on_drained(&mut self, out: &mut Outbox) {
        self.unsent = 0;
        if std::mem::take(&mut self.waits) {
            out.on(self.conn, ConnOp::Resume);
        }
    }

    /// Answers all questions that have arrived, until the resolver has to read. `answer` writes into `buffer`.
    /// Returns whether the connection is still needed.
    pub(super) fn serve(
        &mut self,
        mut answer: impl FnMut(&[u8], &mut Vec<u8>, &mut Outbox) -> Served,
        buffer: &mut Vec<u8>,
        out: &mut Outbox,
    ) -> bool {
        if std::mem::take(&mut self.is_deferred) {
            out.on(self.conn, ConnOp::Resume);
        }

        let mut rest = &self.input[..];
        while !self.waits
            && let Some((question, after)) = first(rest)
        {
            match answer(question, buffer, out) {
                Served::Answered => rest = after,
                Served::NoQuestion => return false,
                Served::Deferred => {
                    self.is_deferred = true;
                    out.on(self.conn, ConnOp::Pause);
                    break;
                }
            }
            out.write(self.conn, &(buffer.len() as u16).to_be_bytes());
            out.write(self.conn, buffer);
            self.unsent += 2 + buffer.len();
            if self.unsent > DNS_WINDOW_BYTES {
                self.waits = true;
                out.on(self.conn, ConnOp::Pause);
                out.on(self.conn, ConnOp::Drain);
            }
        }
        let taken = self.input.len() - rest.len();
        self.input.drain(..taken);
        trim(&mut self.input);
        self.waits || self.is_deferred || !self.has_ended
    }

    pub(super) fn is_deferred(&self) -> bool {
        self.is_deferred
    }

    pub(super) fn close(self, out: &mut Outbox) {
        out.on(self.conn, ConnOp::Close);
    }
}

/// The first message of a stream, and everything behind it; `None` if it is not complete.
fn first(stream: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = stream.split_first_chunk::<2>()?;
    rest.split_at_checked(usize::from(u16::from_be_bytes(*length)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answered_query_leaves_no_memory() {
        let mut stream = Stream::new(1, ([127, 0, 0, 1], 53).into(), Instant::default());
        stream.receive(&vec![0xff; 2 + 0xffff]);
        assert!(stream.serve(|_, _, _| Served::Answered, &mut Vec::new(), &mut Outbox::new()));
        assert_eq!(stream.input.capacity(), 0);
    }
}
