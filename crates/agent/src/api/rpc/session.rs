//! One client connection: the state of its requests, and the records that wait to be sent.
//!
//! Requests are handled strictly one after the other (rpc.md 1). While one waits for the node, or while the client does
//! not read, later requests stay undecoded; if these are many, the connection is not read until they become fewer.
//! Responses are written at once. Records of subscriptions wait while too many bytes are being sent, and are dropped
//! when too many records wait (rpc.md 5.3).

use super::access::User;
use super::kv::KvCall;
use super::lists::{Lists, Wanted};
use super::output::Output;
use super::revocation::Holdings;
use super::streams::{Backlog, Monitor, Room, Stream};
use super::watch::Watch;
use crate::api::access::Need;
use crate::api::feed::{Lag, STEP_BYTES, Unread};
use crate::cx::Cx;
use crate::cx::effect::Effect;
use crate::cx::request::RequestId;
use crate::limits::{RPC_BACKLOG_RECORDS, STREAM_BACKLOG_BYTES};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use villein_config::Settings;
use villein_core::io::StreamId;
use villein_core::member::{Event, QueryKey};
use villein_core::note::Level;
use villein_core::time::Instant;
use villein_model::account::Account;
use villein_model::io::{Caller, Conn, ConnOp};
use villein_model::records;
use villein_rpc::response::{ExecRecord, LeaseRecord};
use villein_rpc::{Decoder, Record, Reply, ResponseHeader};

/// Bytes of waiting requests above which a connection is not read. This is enough to keep a client busy that sends many
/// requests without waiting for answers.
pub(super) const RPC_PIPELINE_BYTES: usize = 64 << 10;

/// Member events that wait for one subscription. They may use more room than other records: a client that misses one has a wrong list of
/// members from then on.
const RPC_BACKLOG_MEMBER_RECORDS: usize = 2 * RPC_BACKLOG_RECORDS;

/// Waiting records of one subscription that make a step of the feed. The other half is for queries, which do not wait.
const STEP_RECORDS: usize = RPC_BACKLOG_RECORDS / 2;

/// Queries that one connection may still answer. Each is kept until its deadline; the oldest are dropped first.
const RPC_OPEN_QUERIES: usize = 4096;

/// Result of one step of a session.
#[derive(Debug)]
pub(super) enum Outcome {
    /// The request is handled. The next one may follow unless this one waits for an answer.
    Answered,
    /// The request with this number is answered with a list.
    Lists(u64, Wanted),
    /// The request was refused for its regular expressions, which may have taken long to compile.
    BadFilter,
    /// The request waits until the user of the client is known.
    Held,
    /// The client has closed its side and all requests are handled, or it has shown too many wrong tokens, or has
    /// lost its access: close the connection.
    Finished,
    /// The client made a mistake, described for the log: close the connection.
    Refused(String),
}

/// One client connection.
#[derive(Debug)]
pub(super) struct Session {
    pub(super) conn: u64,
    pub(super) peer: SocketAddr,
    pub(super) user: User,
    decoder: Decoder,
    /// Whether the client has finished writing.
    ended: bool,
    pub(super) greeted: bool,
    pub(super) authenticated: bool,
    /// Whether a reload has withdrawn its access, so that only its holdings remain.
    pub(super) is_revoked: bool,
    pub(super) holdings: Holdings,
    /// The requests that wait for the store.
    pub(super) kv_calls: BTreeMap<u64, KvCall>,
    pub(super) wrong_tokens: u8,
    pub(super) last_wrong_kv_token: Option<Account>,
    /// Whether a request has had an entry of `kv_tokens`.
    pub(super) has_shown_kv_token: bool,
    /// Whether a request waits for the node.
    pub(super) waiting: bool,
    /// Number of that request.
    pub(super) awaited: u64,
    /// Time at which the client last sent something, or got an answer that it waited for.
    pub(super) active_at: Instant,
    pub(super) output: Output,
    /// Whether the driver was told to stop reading.
    paused: bool,
    pub(super) streams: BTreeMap<u64, Stream>,
    pub(super) monitor: Option<Monitor>,
    pub(super) watch: Option<Watch>,
    lag: Lag,
    /// Whether the client has asked for work that must end when it disconnects, such as a command on other hosts or a lease.
    pub(super) has_commands: bool,
    pub(super) program: super::programs::Program,
    /// Calls in which more output of a command follows when the client has read what it has.
    held_calls: Vec<StreamId>,
    /// Waiting records of queries that this client runs.
    answers: Backlog,
    /// Queries that the client may answer, by the `ID` of their record.
    open_queries: BTreeMap<u64, (QueryKey, Instant)>,
    last_query_id: u64,
}

impl Session {
    pub(super) fn new(conn: u64, (peer, caller): (SocketAddr, Caller), now: Instant) -> Session {
        Session {
            conn,
            peer,
            user: User::new(caller),
            decoder: Decoder::new(),
            ended: false,
            greeted: false,
            authenticated: false,
            is_revoked: false,
            holdings: Holdings::default(),
            kv_calls: BTreeMap::new(),
            wrong_tokens: 0,
            last_wrong_kv_token: None,
            has_shown_kv_token: false,
            waiting: false,
            awaited: 0,
            active_at: now,
            output: Output::new(conn),
            paused: false,
            streams: BTreeMap::new(),
            monitor: None,
            watch: None,
            lag: Lag::default(),
            has_commands: false,
            program: super::programs::Program::default(),
            held_calls: Vec::new(),
            answers: Backlog::default(),
            open_queries: BTreeMap::new(),
            last_query_id: 0,
        }
    }

    /// Whether the handshake, or the authentication if a token is required, is still missing.
    pub(super) fn is_greeting(&self, settings: &Settings) -> bool {
        !(self.is_revoked || self.has_shown_kv_token || self.greeted && self.is_admitted(settings))
    }

    /// Whether its next request must be small. A large one may be a write that ends with an entry of `kv_tokens`.
    pub(super) fn is_limited_to_greeting(&self, settings: &Settings) -> bool {
        self.is_greeting(settings) && !(self.greeted && settings.dynamic.has_kv_token())
    }

    /// Whether the client has no subscription, command or lease, and does not wait for an answer.
    pub(super) fn is_idle(&self) -> bool {
        self.streams.is_empty()
            && self.monitor.is_none()
            && self.watch.is_none()
            && !self.waiting
            && !self.has_commands
            && !self.output.has_list()
    }

    /// Bytes of records that wait for the client to read.
    pub(super) fn backlog_bytes(&self) -> usize {
        self.streams.values().map(|stream| stream.backlog.bytes()).sum::<usize>() + self.answers.bytes()
    }

    /// The time at which the client fell a step behind its events, if it has not caught up since.
    pub(super) fn behind_since(&mut self, now: Instant) -> Option<Instant> {
        let is_subscribed = self.watch.is_some() || !self.streams.is_empty();
        let unread = if self.has_room() || !is_subscribed {
            Unread::Little
        } else if self.output.unread() + self.backlog_bytes() >= STEP_BYTES
            || self.streams.values().any(|stream| stream.backlog.len() >= STEP_RECORDS)
        {
            Unread::Step
        } else {
            Unread::PartOfStep
        };
        self.lag.observe(unread, now)
    }

    fn room(&self, all: usize) -> Room {
        Room { connection: STREAM_BACKLOG_BYTES.saturating_sub(self.backlog_bytes()), all }
    }

    /// Bytes of waiting requests.
    pub(super) fn buffered(&self) -> usize {
        self.decoder.buffered()
    }

    /// Bytes that are allocated for them.
    pub(super) fn allocated(&self) -> usize {
        self.decoder.allocated()
    }

    pub(super) fn receive(&mut self, bytes: &[u8], now: Instant) {
        self.active_at = now;
        self.decoder.push(bytes);
    }

    /// Handles the end of the client's input: its subscriptions end, but its earlier requests are still answered.
    pub(super) fn end_input(&mut self) {
        self.ended = true;
        self.end_subscriptions();
    }

    pub(super) fn end_subscriptions(&mut self) {
        self.streams.clear();
        self.monitor = None;
        self.watch = None;
        self.answers = Backlog::default();
    }

    /// Handles the next request. `None` if there is none or it has to wait.
    pub(super) fn step(&mut self, cx: &mut Cx<'_>) -> Option<Outcome> {
        if self.is_revoked && self.holdings.is_empty() {
            return Some(Outcome::Finished);
        }
        if self.is_busy() {
            return None;
        }
        match self.decoder.next_request() {
            Err(error) => Some(Outcome::Refused(error.to_string())),
            Ok(Some((header, request))) => Some(self.evaluate(header.seq, request, cx)),
            Ok(None) if self.ended => Some(match self.decoder.finish() {
                Ok(()) => Outcome::Finished,
                Err(error) => Outcome::Refused(error.to_string()),
            }),
            Ok(None) => None,
        }
    }

    /// Whether requests have to wait, for the answer to an earlier one or until the client has read more.
    fn is_busy(&self) -> bool {
        self.waiting || !self.has_room()
    }

    /// Stops and resumes reading, so that a client with many waiting requests cannot send more.
    pub(super) fn pace(&mut self, is_postponed: bool, cx: &mut Cx<'_>) {
        let full = (is_postponed || self.is_busy()) && self.buffered() >= RPC_PIPELINE_BYTES;
        if full != self.paused {
            self.paused = full;
            let conn = Conn::Rpc(self.conn);
            cx.out.on(conn, if full { ConnOp::Pause } else { ConnOp::Resume });
        }
    }

    /// Marks the request as waiting for the node.
    pub(super) fn wait(&mut self, seq: u64) -> RequestId {
        self.waiting = true;
        self.awaited = seq;
        RequestId { conn: Conn::Rpc(self.conn), seq }
    }

    /// Takes note that a forwarded request gets its answer.
    pub(super) fn end_wait(&mut self, seq: u64, now: Instant) {
        self.waiting &= self.program.overtaken.remove(&seq);
        self.active_at = now;
    }

    /// Answers the waiting request.
    pub(super) fn answer_waiting(
        &mut self,
        seq: u64,
        result: Result<(), String>,
        body: Option<&Reply>,
        cx: &mut Cx<'_>,
    ) {
        self.end_wait(seq, cx.clock.now);
        match result {
            Ok(()) => self.respond(&ResponseHeader::ok(seq), body, cx),
            Err(why) => self.respond(&ResponseHeader::error(seq, why), body, cx),
        }
    }

    /// Writes a response.
    pub(super) fn respond(&mut self, header: &ResponseHeader, body: Option<&Reply>, cx: &mut Cx<'_>) {
        let mut bytes = Vec::new();
        header.encode(&mut bytes);
        if let Some(body) = body {
            body.encode(&mut bytes);
        }
        self.write(&bytes, cx);
    }

    pub(super) fn write(&mut self, bytes: &[u8], cx: &mut Cx<'_>) {
        self.output.write(bytes, cx);
    }

    /// Writes a response or record whose body is a list.
    pub(super) fn write_list(
        &mut self,
        seq: u64,
        wanted: Wanted,
        account: Account,
        lists: &mut Lists,
        cx: &mut Cx<'_>,
    ) {
        let mut header = Vec::new();
        ResponseHeader::ok(seq).encode(&mut header);
        let (reader, before) = (wanted.open(lists, cx), self.output.unread());
        self.output.write_list(header, reader, account, lists, cx);
        self.charge(account, before, cx);
    }

    /// Charges what was written since [`Output::unread`] was `before`, if the client is behind.
    pub(super) fn charge(&self, account: Account, before: usize, cx: &mut Cx<'_>) {
        if !self.has_room() {
            cx.buffers.add(Conn::Rpc(self.conn), account, self.output.unread() - before);
        }
    }

    /// Sends what waits, after the client has read more or a list has its turn.
    pub(super) fn flush(&mut self, lists: &mut Lists, cx: &mut Cx<'_>) {
        self.output.flush(lists, cx);
        if self.has_room() {
            cx.buffers.release(Conn::Rpc(self.conn));
        }
        while self.has_room() {
            let streams = self.streams.values_mut().map(|stream| &mut stream.backlog);
            let Some(bytes) = std::iter::once(&mut self.answers).chain(streams).find_map(Backlog::pop) else {
                break;
            };
            self.write(&bytes, cx);
        }
        if self.has_room() {
            self.held_calls.drain(..).for_each(|call| cx.emit(Effect::ResumeOutput(call)));
        }
        self.pump_monitor(cx);
    }

    /// Sends records of a command that runs on another host. These are never dropped: the next part of an output is
    /// asked for when the client has room.
    pub(super) fn put_exec(
        &mut self,
        seq: u64,
        records: &[ExecRecord],
        more: Option<StreamId>,
        cx: &mut Cx<'_>,
    ) {
        for record in records {
            self.write(&encoded(seq, &Record::Exec(record.clone())), cx);
        }
        if let Some(call) = more {
            if self.has_room() { cx.emit(Effect::ResumeOutput(call)) } else { self.held_calls.push(call) }
        }
    }

    /// Sends the nonce that the client is to sign. `ExecRecord` is frozen, so it travels as a line, in base64.
    pub(super) fn put_nonce(&mut self, seq: u64, nonce: &[u8], cx: &mut Cx<'_>) {
        let line = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, nonce);
        self.write(&encoded(seq, &Record::Log(line.into())), cx);
    }

    /// Sends an order to a guard.
    pub(super) fn put_order(&mut self, seq: u64, order: Vec<u8>, cx: &mut Cx<'_>) {
        self.write(&encoded(seq, &Record::Log(order.into())), cx);
    }

    /// Sends a record about a lease. While the client does not read, it gets no news of a lease that goes on: a later
    /// record says the same.
    pub(super) fn put_lease(&mut self, seq: u64, record: LeaseRecord, cx: &mut Cx<'_>) {
        if self.has_room()
            || self.keeps_up()
            || !matches!(record, LeaseRecord::Held(_) | LeaseRecord::Waiting(_))
        {
            self.write(&encoded(seq, &Record::Lease(record)), cx);
        }
    }

    /// Sends an event once to each stream whose filter matches. Bytes of records that have to wait are subtracted from
    /// `all`.
    pub(super) fn on_event(&mut self, event: &Event, all: &mut usize, cx: &mut Cx<'_>) {
        let mut room = self.room(*all);
        let is_about_members = matches!(event, Event::Members { .. });
        let most = if is_about_members { RPC_BACKLOG_MEMBER_RECORDS } else { RPC_BACKLOG_RECORDS };
        let wanted: Vec<u64> = self
            .streams
            .iter()
            .filter(|(_, stream)| stream.filter.matches(event))
            .map(|(&seq, _)| seq)
            .collect();
        for seq in wanted {
            let id = match event {
                Event::Query { key, deadline, .. } => self.remember_query(*key, *deadline, cx.clock.now),
                _ => 0,
            };
            let Some(record) = records::of_event(event, id) else { return };
            let bytes = encoded(seq, &record);
            if self.has_room() && self.streams.get(&seq).is_some_and(|stream| stream.backlog.is_empty()) {
                self.write(&bytes, cx);
            } else if let Some(stream) = self.streams.get_mut(&seq)
                && !stream.backlog.push(bytes, most, &mut room)
            {
                cx.counters.records += 1;
                if let Some(total) = stream.backlog.dropped.add(cx.clock.now, 1) {
                    let text = format!("Dropping event to ipc.client: {} ({total} so far)", self.peer);
                    cx.log_hidden(self.conn, Level::Warn, "agent.ipc", &text);
                }
            }
        }
        *all = room.all;
    }

    /// Sends a record of a query that this client runs. The record that ends a query is never dropped.
    pub(super) fn put_answer(&mut self, seq: u64, record: &Record, all: usize, cx: &mut Cx<'_>) {
        if self.ended || self.is_revoked {
            return;
        }
        let mut room = self.room(all);
        let bytes = encoded(seq, record);
        if (self.has_room() || self.keeps_up()) && self.answers.is_empty() {
            self.write(&bytes, cx);
        } else if matches!(record, Record::Answer(villein_rpc::response::QueryRecord::Done)) {
            self.answers.push_always(bytes);
        } else if !self.answers.push(bytes, RPC_BACKLOG_RECORDS, &mut room) {
            cx.counters.records += 1;
            if let Some(total) = self.answers.dropped.add(cx.clock.now, 1) {
                let text = format!("Dropping query record to ipc.client: {} ({total} so far)", self.peer);
                cx.log_hidden(self.conn, Level::Warn, "agent.ipc", &text);
            }
        }
    }

    pub(super) fn has_room(&self) -> bool {
        self.output.has_room()
    }

    /// Logs how many lines the monitor missed because the client reads too slowly.
    pub(super) fn report_missed_lines(&mut self, cx: &mut Cx<'_>) {
        let first = cx.log.first();
        let Some(monitor) = &mut self.monitor else { return };
        let missed = first.saturating_sub(monitor.next);
        monitor.next = monitor.next.max(first);
        cx.counters.records += missed;
        if missed > 0
            && let Some(total) = monitor.missed.add(cx.clock.now, missed)
        {
            let text = format!("Dropping logs to ipc.client: {} ({total} lines so far)", self.peer);
            cx.log_hidden(self.conn, Level::Warn, "agent.ipc", &text);
        }
    }

    /// Sends the monitor its next lines, as far as there is room.
    pub(super) fn pump_monitor(&mut self, cx: &mut Cx<'_>) {
        while self.has_room()
            && let Some(monitor) = &mut self.monitor
        {
            let (seq, number) = (monitor.seq, monitor.next.max(cx.log.first()));
            let Some(line) = cx.log.line(number) else { return };
            monitor.next = number + 1;
            let is_wanted = line.level >= monitor.level && line.hidden_from != Some(self.conn);
            if is_wanted && (!line.names_keys() || self.may(Need::Keys, cx.settings)) {
                let bytes = encoded(seq, &Record::Log(line.text.as_str().into()));
                self.write(&bytes, cx);
            }
        }
    }

    /// Gives a query an `ID` for this client (rpc.md 5.5).
    pub(super) fn remember_query(&mut self, key: QueryKey, deadline: Instant, now: Instant) -> u64 {
        self.last_query_id += 1;
        if self.open_queries.len() >= RPC_OPEN_QUERIES {
            self.open_queries.retain(|_, (_, deadline)| *deadline > now);
        }
        if self.open_queries.len() >= RPC_OPEN_QUERIES {
            self.open_queries.pop_first();
        }
        self.open_queries.insert(self.last_query_id, (key, deadline));
        self.last_query_id
    }

    /// The query with this `ID`, until its deadline.
    pub(super) fn open_query(&mut self, id: u64, now: Instant) -> Option<QueryKey> {
        let &(key, deadline) = self.open_queries.get(&id)?;
        if deadline <= now {
            self.open_queries.remove(&id);
            return None;
        }
        Some(key)
    }
}

pub(super) fn encoded(seq: u64, record: &Record) -> Vec<u8> {
    let mut bytes = Vec::new();
    ResponseHeader::ok(seq).encode(&mut bytes);
    record.encode(&mut bytes);
    bytes
}
