//! One HTTP connection: its requests in order, and the output that the client has not read yet.
//!
//! Invariant: a slow client uses a bounded amount of memory, and its stream is closed at that bound. Large buffers are
//! also charged to its account, with all that they have allocated.

use super::access;
use super::chunks::{Chunks, too_long};
use super::lists::services::Selection;
use super::permit::Permit;
use super::query::PendingQuery;
use super::request::Request;
use super::response::{LAST_CHUNK, Response, piece, refuse};
use super::transfer::{Framing, Transfer};
use crate::api::access::Grant;
use crate::api::feed::{Lag, STEP_BYTES, Unread};
use crate::api::listing::{List, Listings};
use crate::cx::Cx;
use crate::cx::buffers::trim;
use crate::limits::{HTTP_BODY, HTTP_HEAD, RPC_WINDOW_BYTES, STREAM_BACKLOG_BYTES, WRONG_TOKENS};
use std::collections::VecDeque;
use std::net::SocketAddr;
use villein_core::member::Member;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::account::{Account, Ledger};
use villein_model::io::conn::is_on_socket;
use villein_model::io::{Conn, ConnEvent, ConnOp};

/// Time for a whole request, and for the next one on a connection.
const HTTP_IDLE: Duration = Duration::from_secs(60);

/// Bytes of the body of an HTTP request for keys: the largest transaction, as JSON.
const KV_BODY: usize = 5 << 18;

type Body = Vec<u8>;

/// Connections without a request that are spared at the limit. The driver accepts at most 64 before the agent hears of them,
/// so a prompt client's request is read long before its connection is the oldest of these.
const UNIDENTIFIED_CONNECTIONS: usize = 256;

#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) conn: u64,
    pub(crate) peer: SocketAddr,
    /// That of its last request.
    pub(crate) account: Account,
    /// Whether the head of any request has been read.
    has_made_request: bool,
    /// Bytes that are charged to it.
    charged: usize,
    /// Bytes of requests that are not handled yet.
    input: Vec<u8>,
    /// The body of the first of them so far, if it is chunked.
    chunks: Chunks,
    /// Bytes of a body. It is larger while the client shows that it may write values, so that strangers cannot fill the memory.
    body_limit: usize,
    /// Bytes so far of a body that is too large.
    skipped: usize,
    pub(crate) doing: Activity,
    /// What its last request was allowed on.
    pub(crate) permit: Option<Box<Permit>>,
    wrong_tokens: u8,
    /// Whether the connection ends with the present answer.
    pub(crate) is_last: bool,
    /// Whether the present stream is sent in chunks.
    pub(crate) in_chunks: bool,
    /// Whether the client was allowed to send the body of its request.
    is_permitted: bool,
    /// Whether the connection is closed once the client has read everything.
    closes: bool,
    /// Whether nothing is read, because requests of it wait for their turn.
    is_paused: bool,
    /// Time at which the request began that is not whole yet.
    began_at: Option<Instant>,
    /// Time of the last byte from or to the client.
    pub(crate) active_at: Instant,
    /// Members as the stream's state has shown them, if that was ahead of the events.
    pub(crate) ahead: Vec<(Text, Option<Member>)>,
    /// Bytes written since the driver last reported that everything was sent.
    in_flight: usize,
    /// The output that waits until the client has read more, and the bytes of it that are encoded.
    backlog: VecDeque<Output>,
    backlog_bytes: usize,
    lag: Lag,
}

#[derive(Debug)]
enum Output {
    Bytes(Vec<u8>),
    Transfer(Box<Transfer>),
}

/// Present work of a connection.
#[derive(Debug)]
pub(crate) enum Activity {
    /// It reads the next request.
    Reading,
    /// The agent works on a forwarded request.
    Looking { has_body: bool, wanted: Wanted },
    /// An event was given to the node.
    Firing,
    /// Events are wanted, and the journal of the last agent is being read.
    Resuming { for_browser: bool, since: Option<String> },
    /// Events are streamed; for a browser each has the lines of an `EventSource`.
    Streaming { for_browser: bool },
    /// Answers to a query are streamed.
    Asking(PendingQuery),
}

/// What the input of a connection holds.
#[derive(Debug)]
pub(crate) enum Incoming {
    /// A request with its body.
    Request(Box<Request>, Body),
    /// Bytes that are no valid request. The connection ends with this answer.
    Refused(Response),
    /// No complete request, or the previous one is not answered yet.
    Nothing,
    /// The client has no further request.
    End,
}

/// What the client of a forwarded request gets.
#[derive(Debug)]
pub(crate) enum Wanted {
    /// The agent's response.
    Response,
    /// These instances, with the reasons from the status.
    Services(Box<Selection>),
    /// The releases that the hosts have reported for the status.
    Releases,
}

impl Session {
    pub(crate) fn new(conn: u64, peer: SocketAddr, now: Instant) -> Session {
        Session {
            conn,
            peer,
            account: if is_on_socket(peer) { Account::Operator } else { Account::Anonymous },
            has_made_request: false,
            charged: 0,
            input: Vec::new(),
            chunks: Chunks::default(),
            body_limit: HTTP_BODY,
            skipped: 0,
            doing: Activity::Reading,
            permit: None,
            wrong_tokens: 0,
            ahead: Vec::new(),
            is_last: false,
            in_chunks: false,
            is_permitted: false,
            closes: false,
            is_paused: false,
            began_at: None,
            active_at: now,
            in_flight: 0,
            backlog: VecDeque::new(),
            backlog_bytes: 0,
            lag: Lag::default(),
        }
    }

    /// Takes data, room or the end of the input. Returns whether the connection stays open, and needs a [`flush`](Session::flush).
    pub(crate) fn on_event(&mut self, event: ConnEvent<'_>, cx: &mut Cx<'_>) -> bool {
        let stays_open = match event {
            ConnEvent::Data(bytes) => {
                self.active_at = cx.clock.now;
                // Bytes behind the request for a stream are never read.
                if !self.is_streaming() {
                    self.began_at.get_or_insert(cx.clock.now);
                    self.input.extend_from_slice(bytes);
                }
                // The request that is next gets a reason instead.
                let limit = if self.is_free() || !self.is_over_allowance(cx) { self.body_limit } else { 0 };
                self.input.len() <= HTTP_HEAD + limit
            }
            ConnEvent::Drained => {
                self.in_flight = 0;
                true
            }
            // A client that has sent its request may close its side and still read the answer.
            ConnEvent::End => {
                self.is_last = true;
                !(self.is_streaming() || self.input.is_empty() && self.is_free())
            }
            _ => true,
        };
        self.meter(cx);
        stays_open
    }

    /// Frees unused room, and charges for the rest. Small buffers are bounded well enough by the number of connections.
    fn meter(&mut self, cx: &mut Cx<'_>) {
        trim(&mut self.input);
        if self.backlog.is_empty() {
            self.backlog.shrink_to_fit();
        }

        let backlog = self.backlog_bytes + self.backlog.capacity() * size_of::<Output>();
        let input = Some(self.input.capacity() + self.chunks.allocated()).filter(|bytes| *bytes > HTTP_HEAD);
        let output = (!self.has_room()).then_some(self.in_flight + backlog);
        let bytes = input.unwrap_or(0) + output.unwrap_or(0);

        // Even an equal charge is renewed, because the account changes with the request.
        if self.charged > 0 || bytes > 0 {
            self.charged = bytes;
            cx.buffers.release(Conn::Http(self.conn));
            cx.buffers.add(Conn::Http(self.conn), self.account, bytes);
        }
    }

    fn identified_account(&self) -> Option<Account> {
        (self.has_made_request || self.account == Account::Operator).then_some(self.account)
    }

    fn is_over_allowance(&self, cx: &Cx<'_>) -> bool {
        self.charged > 0 && cx.buffers.is_full(self.account)
    }

    /// Ends its charges, because the connection is gone.
    pub(crate) fn release(&self, cx: &mut Cx<'_>) {
        cx.buffers.release(Conn::Http(self.conn));
        if !self.backlog.is_empty() {
            cx.buffers.release_snapshot(Conn::Http(self.conn), None);
        }
    }

    pub(crate) fn next_request(&mut self, cx: &mut Cx<'_>) -> Incoming {
        if !self.is_free() {
            self.pace(false, cx);
            return Incoming::Nothing;
        }
        let incomplete = if self.is_last { Incoming::End } else { Incoming::Nothing };
        let read = self.read_request(cx);
        self.meter(cx);
        if !matches!(read, Ok(Some((_, Some(_))))) {
            self.pace(false, cx);
        }
        let (request, body) = match read {
            Ok(Some(read)) => read,
            Ok(None) => return incomplete,
            Err(refusal) => {
                self.is_last = true;
                return Incoming::Refused(refusal);
            }
        };
        let Some(body) = body else {
            if request.asks_first && !self.is_permitted && !self.is_last {
                self.is_permitted = true;
                self.write(b"HTTP/1.1 100 Continue\r\n\r\n", cx);
            }
            return incomplete;
        };
        self.is_permitted = false;
        self.began_at = (!self.input.is_empty()).then_some(cx.clock.now);
        self.is_last |= request.is_last;
        self.in_chunks = request.takes_chunks;
        Incoming::Request(Box::new(request), body)
    }

    /// The next request once its head is complete. With its body, it is taken out of the input.
    fn read_request(&mut self, cx: &mut Cx<'_>) -> Result<Option<(Request, Option<Body>)>, Response> {
        let Some((request, head)) = Request::read(&self.input)? else { return Ok(None) };
        self.account = access::account(&request, self.peer, cx.settings);
        self.has_made_request = true;
        if request.is_for_keys() {
            let may_write = access::grant(&request, self.peer, cx.settings).writes();
            self.body_limit = if may_write { KV_BODY } else { HTTP_BODY };
        }
        let limit = if request.is_for_keys() { self.body_limit } else { HTTP_BODY };
        // A reload may raise the limit after a part of the body was skipped.
        if request.length > limit || self.skipped > 0 {
            // A client that is still sending would see only a reset. OpenTofu needs the reason, to split its state.
            self.skipped += self.input.drain(head..).len();
            let is_sending = !request.asks_first && self.skipped < request.length;
            return if is_sending { Ok(None) } else { Err(self.refuse_body(&request, too_long(limit), cx)) };
        }
        let end = head + request.length;
        let body = if request.is_chunked {
            // It may also lower the limit below what has arrived.
            let fed = if self.chunks.received() > limit {
                Err(too_long(limit))
            } else {
                self.chunks.feed(&self.input[head..], limit)
            };
            let used = fed.map_err(|refusal| self.refuse_body(&request, refusal, cx))?;
            self.input.drain(head..head + used);
            self.chunks.take()
        } else {
            self.input.get(head..end).map(<[u8]>::to_vec)
        };
        if body.is_some() {
            self.input.drain(..end);
        } else if self.account != Account::Operator && self.is_over_allowance(cx) {
            return Err(refuse(
                429,
                "too many large requests and unread responses with this token; try again",
            ));
        }
        Ok(Some((request, body)))
    }

    /// Names the token instead of the size, if the limit is low only because the client may not write.
    fn refuse_body(&mut self, request: &Request, refusal: Response, cx: &mut Cx<'_>) -> Response {
        if refusal.status != 413 || !request.is_for_keys() || self.body_limit == KV_BODY {
            return refusal;
        }
        self.count_token(&Request { token: request.any_token().map(<[u8]>::to_vec), ..request.clone() }, cx);

        let obstacle = access::loopback_obstacle(request, self.peer, cx.settings, Grant::writes);
        let why =
            obstacle.as_deref().unwrap_or("this request needs a token that may write keys: see kv_tokens");
        refuse(403, &format!("Permission denied: {why}"))
    }

    /// Whether it is still being served on a right that the settings no longer give. Its next request is checked anyway.
    pub(crate) fn is_revoked(&self, cx: &Cx<'_>) -> bool {
        let is_served = !matches!(self.doing, Activity::Reading) || !self.backlog.is_empty();
        is_served && self.permit.as_ref().is_some_and(|permit| !permit.is_valid(self.peer, cx.settings))
    }

    /// Counts a wrong token. After a few, the connection ends.
    pub(crate) fn count_token(&mut self, request: &Request, cx: &mut Cx<'_>) {
        if access::has_wrong_token(request, self.peer, cx.settings) {
            cx.count_wrong_token(self.peer);
            self.wrong_tokens += 1;
            self.is_last |= self.wrong_tokens >= WRONG_TOKENS;
        }
    }

    /// Answers the present request, with the next [`flush`](Session::flush).
    pub(crate) fn answer(&mut self, mut transfer: Transfer, has_body: bool) {
        if !has_body {
            transfer.omit_body();
        }
        self.backlog_bytes += transfer.response.body.len();
        self.backlog.push_back(Output::Transfer(transfer.into()));
        self.doing = Activity::Reading;
        self.closes = self.is_last;
    }

    /// Whether the client has taken too long to read a piece of a response, or to send its next request. One that comes
    /// byte by byte has no more time.
    pub(crate) fn is_idle(&self, now: Instant) -> bool {
        let since = self.began_at.filter(|_| self.is_free()).unwrap_or(self.active_at);
        matches!(self.doing, Activity::Reading) && now.since(since) >= HTTP_IDLE
    }

    /// Whether the next request may be handled. An unfinished transfer leaves no room.
    /// Ends a request, which may have been costly. Returns whether the client has sent another, which must wait for its turn.
    pub(crate) fn postpone_next<L: List>(&mut self, lists: &mut Listings<L>, cx: &mut Cx<'_>) -> bool {
        lists.use_up_time();
        let has_next = self.is_free() && !self.input.is_empty();
        if has_next {
            lists.postpone(self.conn);
        }
        self.pace(has_next, cx);
        has_next
    }

    /// Stops reading while its requests wait for their turn, so that they cannot exceed the limit of its input.
    fn pace(&mut self, is_postponed: bool, cx: &mut Cx<'_>) {
        if std::mem::replace(&mut self.is_paused, is_postponed) != is_postponed {
            cx.out.on(Conn::Http(self.conn), if is_postponed { ConnOp::Pause } else { ConnOp::Resume });
        }
    }

    fn is_free(&self) -> bool {
        matches!(self.doing, Activity::Reading) && self.has_room()
    }

    pub(crate) fn is_streaming(&self) -> bool {
        matches!(self.doing, Activity::Streaming { .. } | Activity::Resuming { .. })
    }

    /// The time at which the client fell a step behind its events, if it has not caught up since.
    pub(super) fn behind_since(&mut self, now: Instant) -> Option<Instant> {
        let unread = if self.has_room() || !self.is_streaming() {
            Unread::Little
        } else if self.backlog_bytes >= STEP_BYTES {
            Unread::Step
        } else {
            Unread::PartOfStep
        };
        self.lag.observe(unread, now)
    }

    fn has_room(&self) -> bool {
        self.in_flight < RPC_WINDOW_BYTES && self.backlog.is_empty()
    }

    pub(crate) fn write(&mut self, bytes: &[u8], cx: &mut Cx<'_>) {
        let was_below = self.in_flight < RPC_WINDOW_BYTES;
        self.in_flight += bytes.len();
        self.active_at = cx.clock.now;
        cx.out.write(Conn::Http(self.conn), bytes);
        if was_below && self.in_flight >= RPC_WINDOW_BYTES {
            cx.out.on(Conn::Http(self.conn), ConnOp::Drain);
        }
    }

    /// Sends a piece of a stream, or keeps it until the client has read more. Returns false if the client is too slow.
    pub(crate) fn stream(&mut self, bytes: &[u8], cx: &mut Cx<'_>) -> bool {
        let mut sent = Vec::with_capacity(bytes.len() + 16);
        piece(bytes, self.in_chunks, &mut sent);
        if self.has_room() {
            self.write(&sent, cx);
            return true;
        }
        self.backlog_bytes += sent.len();
        self.backlog.push_back(Output::Bytes(sent));
        self.meter(cx);
        self.backlog_bytes <= STREAM_BACKLOG_BYTES && !self.is_over_allowance(cx)
    }

    /// Continues a stream with a record that has a list, from the next [`flush`](Session::flush) on.
    pub(super) fn stream_list(&mut self, record: Transfer) {
        self.backlog_bytes += record.response.body.len();
        self.backlog.push_back(Output::Transfer(record.into()));
    }

    /// Ends a stream. Returns whether the connection can be closed now.
    pub(crate) fn end_stream(&mut self, cx: &mut Cx<'_>) -> bool {
        self.doing = Activity::Reading;
        if self.in_chunks {
            if self.has_room() {
                self.write(LAST_CHUNK, cx);
            } else {
                self.backlog_bytes += LAST_CHUNK.len();
                self.backlog.push_back(Output::Bytes(LAST_CHUNK.to_vec()));
            }
        }
        self.closes = self.is_last && !self.backlog.is_empty();
        self.is_last && !self.closes
    }

    /// Writes waiting output until the window is full, or a list has to wait for its turn. Returns whether the connection can be
    /// closed now.
    pub(crate) fn flush<L: List>(&mut self, listings: &mut Listings<L>, cx: &mut Cx<'_>) -> bool {
        if self.backlog.is_empty() {
            return self.closes;
        }

        let conn = Conn::Http(self.conn);
        let framing = Framing { in_chunks: self.in_chunks, is_last: self.is_last, clock: cx.clock };
        while self.in_flight < RPC_WINDOW_BYTES
            && let Some(output) = self.backlog.front_mut()
        {
            let mut bytes = Vec::new();
            let is_complete = match output {
                Output::Bytes(waiting) => {
                    self.backlog_bytes -= waiting.len();
                    bytes = std::mem::take(waiting);
                    true
                }
                Output::Transfer(transfer) => match &mut transfer.reader {
                    None => transfer.write_own(framing, &mut bytes),
                    Some(reader) => {
                        let Some(piece) = listings.next(self.conn, reader) else { break };
                        transfer.write_piece(&piece.bytes, piece.is_last, framing, &mut bytes)
                    }
                },
            };

            if is_complete && let Some(Output::Transfer(transfer)) = self.backlog.pop_front() {
                self.backlog_bytes -= transfer.response.body.len();
                if let Some(reader) = &transfer.reader {
                    cx.buffers.release_snapshot(conn, Some(reader.snapshot()));
                }
            }
            // A client is not idle while its list is being prepared.
            self.active_at = cx.clock.now;
            if !bytes.is_empty() {
                self.write(&bytes, cx);
            }
        }

        if let Some(Output::Transfer(transfer)) = self.backlog.front()
            && let Some(reader) = &transfer.reader
        {
            cx.buffers.add_snapshot(conn, self.account, reader.snapshot());
        }
        self.meter(cx);
        self.closes && self.backlog.is_empty()
    }
}

/// The connections of which one makes room for a new one, so that a flood displaces only itself.
///
/// These are the connections of the account that has most. A connection has no account until its first request has been read,
/// and may well be about to show a token. So such connections give way only if they are a flood themselves.
pub(crate) fn dispensable<'a>(
    sessions: impl Iterator<Item = &'a Session> + Clone,
) -> impl Iterator<Item = &'a Session> {
    let (mut ledger, mut unidentified) = (Ledger::default(), 0);
    for session in sessions.clone() {
        match session.identified_account() {
            Some(account) => ledger.add(account, 1),
            None => unidentified += 1,
        }
    }

    let largest = if unidentified > UNIDENTIFIED_CONNECTIONS { None } else { ledger.largest() };
    sessions.filter(move |session| session.identified_account() == largest)
}
