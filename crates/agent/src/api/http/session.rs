//! One HTTP connection: its requests in order, and the output that the client has not read yet.
//!
//! Invariant: a slow client uses a bounded amount of memory, and its stream is closed at that bound.

use super::query::PendingQuery;
use super::response::{LAST_CHUNK, piece};
use super::services::Selection;
use crate::cx::Cx;
use crate::io::{Conn, ConnOp};
use crate::limits::{HTTP_BACKLOG_BYTES, RPC_WINDOW_BYTES};
use std::collections::VecDeque;
use std::net::SocketAddr;
use villein_core::member::Member;
use villein_core::text::Text;
use villein_core::time::Instant;

#[derive(Debug)]
pub(super) struct Session {
    pub(super) conn: u64,
    pub(super) peer: SocketAddr,
    /// Bytes of requests that are not handled yet.
    pub(super) input: Vec<u8>,
    pub(super) doing: Doing,
    pub(super) wrong_tokens: u8,
    /// Whether the connection ends with the present answer.
    pub(super) is_last: bool,
    /// Whether the present stream is sent in chunks.
    pub(super) in_chunks: bool,
    /// Whether the client was allowed to send the body of its request.
    pub(super) is_permitted: bool,
    /// Whether the connection is closed once the client has read everything.
    pub(super) closes: bool,
    /// Time at which the request began that is not whole yet.
    pub(super) began_at: Option<Instant>,
    /// Time of the last byte from or to the client.
    pub(super) active_at: Instant,
    /// Members as the stream's state has shown them, if that was ahead of the events.
    pub(super) ahead: Vec<(Text, Option<Member>)>,
    /// Bytes written since the driver last reported that everything was sent.
    in_flight: usize,
    backlog: VecDeque<Vec<u8>>,
    backlog_bytes: usize,
}

/// Present work of a connection.
#[derive(Debug)]
pub(super) enum Doing {
    /// It reads the next request.
    Reading,
    /// The agent works on a forwarded request. With `services`, its status only supplies the reasons for them.
    Looking { has_body: bool, services: Option<Selection> },
    /// An event was given to the node.
    Firing,
    /// Events are wanted, and the journal of the last agent is being read.
    Resuming { for_browser: bool, since: Option<String> },
    /// Events are streamed; for a browser each has the lines of an `EventSource`.
    Streaming { for_browser: bool },
    /// Answers to a query are streamed.
    Asking(PendingQuery),
}

impl Session {
    pub(super) fn new(conn: u64, peer: SocketAddr, now: Instant) -> Session {
        Session {
            conn,
            peer,
            input: Vec::new(),
            doing: Doing::Reading,
            wrong_tokens: 0,
            ahead: Vec::new(),
            is_last: false,
            in_chunks: false,
            is_permitted: false,
            closes: false,
            began_at: None,
            active_at: now,
            in_flight: 0,
            backlog: VecDeque::new(),
            backlog_bytes: 0,
        }
    }

    /// Whether the next request may be handled.
    pub(super) fn is_free(&self) -> bool {
        matches!(self.doing, Doing::Reading) && self.has_room()
    }

    pub(super) fn is_streaming(&self) -> bool {
        matches!(self.doing, Doing::Streaming { .. } | Doing::Resuming { .. })
    }

    fn has_room(&self) -> bool {
        self.in_flight < RPC_WINDOW_BYTES && self.backlog.is_empty()
    }

    pub(super) fn write(&mut self, bytes: &[u8], cx: &mut Cx<'_>) {
        let was_below = self.in_flight < RPC_WINDOW_BYTES;
        self.in_flight += bytes.len();
        self.active_at = cx.clock.now;
        cx.out.write(Conn::Http(self.conn), bytes);
        if was_below && self.in_flight >= RPC_WINDOW_BYTES {
            cx.out.on(Conn::Http(self.conn), ConnOp::Drain);
        }
    }

    /// Sends a piece of a stream, or keeps it until the client has read more. Returns false if the client is too slow.
    pub(super) fn stream(&mut self, bytes: &[u8], cx: &mut Cx<'_>) -> bool {
        let mut sent = Vec::with_capacity(bytes.len() + 16);
        piece(bytes, self.in_chunks, &mut sent);
        if self.has_room() {
            self.write(&sent, cx);
            return true;
        }
        self.backlog_bytes += sent.len();
        self.backlog.push_back(sent);
        self.backlog_bytes <= HTTP_BACKLOG_BYTES
    }

    /// Ends a stream. Returns whether the connection can be closed now.
    pub(super) fn end_stream(&mut self, cx: &mut Cx<'_>) -> bool {
        self.doing = Doing::Reading;
        if self.in_chunks {
            if self.has_room() {
                self.write(LAST_CHUNK, cx);
            } else {
                self.backlog.push_back(LAST_CHUNK.to_vec());
            }
        }
        self.closes = self.is_last && !self.backlog.is_empty();
        self.is_last && !self.closes
    }

    /// Handles the report that everything written was sent. Returns whether the connection can be closed now.
    pub(super) fn on_drained(&mut self, cx: &mut Cx<'_>) -> bool {
        self.in_flight = 0;
        while self.in_flight < RPC_WINDOW_BYTES
            && let Some(bytes) = self.backlog.pop_front()
        {
            self.backlog_bytes = self.backlog_bytes.saturating_sub(bytes.len());
            self.write(&bytes, cx);
        }
        self.closes && self.backlog.is_empty()
    }
}
