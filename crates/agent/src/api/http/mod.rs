//! HTTP for people and programs: members, events, queries, metrics, and the web UI.
//!
//! This file holds all connections and passes each event to the right one. [`routes`] says what a path returns, and
//! [`access`] who may ask. Bytes come in and bytes go out, as on the RPC port. Invariant: a client costs only its own
//! connection, and a bounded amount.

pub(super) mod access;
mod chunks;
mod event_log;
mod lists;
mod metrics;
pub(super) mod permit;
mod query;
pub(crate) mod records;
pub(super) mod request;
pub(super) mod response;
mod routes;
pub(super) mod session;
pub(super) mod transfer;

use self::event_log::EventLog;
use self::lists::Lists;
use self::lists::members::{self, State};
use self::permit::{Permit, Right};
use self::request::Request;
use self::response::{JSON, Response, begin_stream, refuse};
use self::routes::Next;
use self::session::{Activity, Incoming, Session, Wanted, dispensable};
use self::transfer::Transfer;
use crate::cx::Cx;
use crate::cx::effect::{Effect, ReplyTo};
use crate::cx::request::{RegisterError, RequestId, RequestKind, Response as Outcome};
use crate::cx::state_file::{self, StateFile};
use crate::limits::HTTP_SWEEP;
use crate::ops::status::{self, StatusCollector};
use crate::view::View;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use villein_core::command::{Command, Reply};
use villein_core::member::{Event, QueryKey};
use villein_core::note::Level;
use villein_core::time::{Duration, Instant, earliest};
use villein_model::io::{Conn, ConnEvent, ConnOp, FileContents, FileId};
use villein_rpc::request::StatusOf;
use villein_rpc::{Reply as RpcReply, Request as RpcRequest};

/// HTTP connections at once. A browser opens up to six, and each open web UI keeps one. A new connection is never
/// refused: it replaces the one that was silent for the longest time.
const HTTP_CONNECTIONS: usize = 1024;

/// Silence after which a stream gets an empty line, so that its client and the proxies between see that it lives.
const HTTP_SIGN_OF_LIFE: Duration = Duration::from_secs(15);

/// All connections of HTTP clients.
#[derive(Debug, Default)]
pub(crate) struct Http {
    sessions: BTreeMap<u64, Session>,
    journal: Option<EventLog>,
    lists: Lists,
    /// Whether a session may have members in [`Session::ahead`].
    is_ahead: bool,
    queries: BTreeMap<QueryKey, u64>,
    /// Time at which idle connections are looked for.
    sweep: Option<Instant>,
}

impl Http {
    /// Handles an event of a connection.
    pub(crate) fn on_conn(&mut self, conn: u64, event: ConnEvent<'_>, view: View<'_>, cx: &mut Cx<'_>) {
        match event {
            ConnEvent::Accepted { from } => self.accept(conn, from, cx),
            ConnEvent::Failed(_) => self.forget(conn, cx),
            _ if self.sessions.get_mut(&conn).is_some_and(|session| !session.on_event(event, cx)) => {
                self.close(conn, cx);
            }
            _ => {
                self.flush(conn, cx);
                self.run(conn, view, cx);
            }
        }
    }

    fn accept(&mut self, conn: u64, from: SocketAddr, cx: &mut Cx<'_>) {
        if self.sessions.len() >= HTTP_CONNECTIONS {
            // The one that was silent for the longest time has the least to lose.
            let silent = dispensable(self.sessions.values())
                .min_by_key(|session| (session.is_streaming(), session.active_at));
            if let Some(conn) = silent.map(|session| session.conn) {
                cx.counters.rpc += 1;
                cx.log_sparingly(
                    "HTTP connection limit",
                    (Level::Warn, "agent"),
                    "too many HTTP connections: closed the one that was idle longest",
                );
                self.close(conn, cx);
            }
        }
        self.sessions.insert(conn, Session::new(conn, from, cx.clock.now));
        self.sweep.get_or_insert(cx.clock.now + HTTP_SWEEP);
    }

    /// Handles the next request, if it is whole. A further one waits for its turn, so that a client cannot hold the agent up.
    fn run(&mut self, conn: u64, view: View<'_>, cx: &mut Cx<'_>) {
        while let Some(session) = self.sessions.get_mut(&conn) {
            let (request, body) = match session.next_request(cx) {
                Incoming::Request(request, body) => (request, body),
                Incoming::Refused(refusal) => return self.answer(conn, refusal, true, cx),
                Incoming::Nothing => return,
                Incoming::End => return self.close(conn, cx),
            };
            session.count_token(&request, cx);
            session.permit = Some(Permit::new(&request, Right::Native(routes::need(&request))));
            let next = routes::next(&request, &body, session.peer, &mut self.lists, view, cx);
            self.begin(conn, &request, next, cx);

            if self.sessions.get_mut(&conn).is_some_and(|session| session.postpone_next(&mut self.lists, cx))
            {
                return;
            }
        }
    }

    fn begin(&mut self, conn: u64, request: &Request, next: Next, cx: &mut Cx<'_>) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        let id = RequestId { conn: Conn::Http(conn), seq: 0 };
        match next {
            Next::Answer(answer) => self.answer(conn, answer, request.wants_body(), cx),
            Next::List(transfer) => self.answer(conn, transfer, request.wants_body(), cx),
            Next::Events { for_browser, since } => {
                let kind = if for_browser { "text/event-stream" } else { "application/x-ndjson" };
                let mut head = Vec::new();
                begin_stream(kind, session.in_chunks, session.is_last, cx.clock, &mut head);
                session.write(&head, cx);
                if request.wants_body() {
                    session.doing = Activity::Resuming { for_browser, since };
                    self.catch_up(conn, cx);
                } else if session.is_last {
                    self.close(conn, cx);
                }
            }
            Next::Forward { body, may_change } => {
                session.doing =
                    Activity::Looking { has_body: request.wants_body(), wanted: Wanted::Response };
                cx.emit(Effect::Request(Box::new(crate::cx::request::Request { id, may_change, body })));
            }
            Next::AfterStatus(wanted) => {
                session.doing = Activity::Looking { has_body: request.wants_body(), wanted };
                let body = RpcRequest::Status(StatusOf::default());
                cx.emit(Effect::Request(Box::new(crate::cx::request::Request {
                    id,
                    may_change: false,
                    body,
                })));
            }
            Next::Fire(command) => {
                session.doing = Activity::Firing;
                cx.command(ReplyTo::Client(id, RequestKind::Event), command);
            }
            Next::Ask(asking, params) => {
                session.doing = Activity::Asking(asking);
                cx.command(ReplyTo::Client(id, RequestKind::Query), Command::Query(params));
            }
        }
    }

    /// Sends a new stream the events that it has not seen. The state comes first, unless these are all that followed.
    fn catch_up(&mut self, conn: u64, cx: &mut Cx<'_>) {
        let journal = self.journal.get_or_insert_with(|| EventLog::open(cx));
        let Some(session) = self.sessions.get_mut(&conn).filter(|_| !journal.is_reading()) else {
            return;
        };
        let Activity::Resuming { for_browser, since } = &session.doing else { return };
        let sequel = since.as_deref().and_then(|id| journal.since(id));
        let state = sequel.as_ref().is_none_or(|sequel| !sequel.is_whole).then(|| {
            let id = sequel.as_ref().map_or(journal.last_id(), |sequel| &sequel.after);
            let recent = if sequel.is_some() { Vec::new() } else { journal.recent() };
            members::state(id, since.is_some(), &recent, &mut self.lists, cx)
        });
        session.doing = Activity::Streaming { for_browser: *for_browser };
        if let Some(state) = state {
            session.ahead = cx.node.held_members().map(|name| (name.into(), cx.node.member(name))).collect();
            self.is_ahead |= !session.ahead.is_empty();
            self.send_state(conn, state, cx);
        }
        for record in sequel.into_iter().flat_map(|sequel| sequel.records) {
            self.send(conn, &record, cx);
        }
    }

    /// Repeats the state to streams that began between two changes of a member. Events merge such changes, so they do not
    /// lead on from the state in between.
    fn correct_streams(&mut self, cx: &mut Cx<'_>) {
        if cx.node.holds_member_events() || !std::mem::take(&mut self.is_ahead) {
            return;
        }
        let misled = self.sessions.values_mut().filter_map(|session| {
            let shown = std::mem::take(&mut session.ahead);
            shown.iter().any(|(name, member)| cx.node.member(name) != *member).then_some(session.conn)
        });
        for conn in misled.collect::<Vec<_>>() {
            let Some(journal) = &self.journal else { return };
            let state = members::state(journal.last_id(), false, &[], &mut self.lists, cx);
            self.send_state(conn, state, cx);
        }
    }

    /// Handles the end of an operation on a file, which may be the journal of the last agent.
    pub(crate) fn on_file(
        &mut self,
        id: FileId,
        result: &Result<Option<FileContents>, &str>,
        cx: &mut Cx<'_>,
    ) {
        let Some(state_file::Outcome::Read(file)) = StateFile::Stream.on_file(id, result, cx) else { return };
        let Some(journal) = &mut self.journal else { return };
        journal.resume(file.unwrap_or_default(), cx.clock.unix_seconds);
        for conn in self.sessions.keys().copied().collect::<Vec<_>>() {
            self.catch_up(conn, cx);
        }
    }

    /// Sends a record to a stream, which is closed if its client does not read.
    fn send(&mut self, conn: u64, record: &[u8], cx: &mut Cx<'_>) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        let is_sent = match session.doing {
            Activity::Streaming { for_browser: true } => session.stream(&for_browser(record), cx),
            Activity::Resuming { .. } => return,
            _ => session.stream(record, cx),
        };
        if !is_sent {
            cx.counters.records += 1;
            let text = "closed an HTTP event stream: the client is not reading it";
            cx.log_sparingly("slow HTTP clients", (Level::Warn, "agent"), text);
            self.forget(conn, cx);
            cx.out.on(Conn::Http(conn), ConnOp::Abort);
        }
    }

    /// Sends a stream the record with all members. Later records wait behind it.
    fn send_state(&mut self, conn: u64, State { head, members }: State, cx: &mut Cx<'_>) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        let (head, end): (_, &[u8]) = match session.doing {
            Activity::Streaming { for_browser: true } => (event_source_fields(&head).into_bytes(), b"\n\n"),
            _ => (head, b"\n"),
        };

        session.stream_list(Transfer::in_record(head, members, end));
        self.flush(conn, cx);
    }

    fn answer(&mut self, conn: u64, answer: impl Into<Transfer>, has_body: bool, cx: &mut Cx<'_>) {
        if let Some(session) = self.sessions.get_mut(&conn) {
            session.answer(answer.into(), has_body);
            self.flush(conn, cx);
        }
    }

    fn flush(&mut self, conn: u64, cx: &mut Cx<'_>) {
        if self.sessions.get_mut(&conn).is_some_and(|session| session.flush(&mut self.lists, cx)) {
            self.close(conn, cx);
        }
    }

    /// Continues the lists that wait for their turn. The last call of each input.
    pub(crate) fn continue_lists(&mut self, is_tick: bool, view: View<'_>, cx: &mut Cx<'_>) {
        while is_tick && let Some(conn) = self.lists.next_turn() {
            self.flush(conn, cx);
            self.run(conn, view, cx);
        }
        self.lists.end_input(cx.clock.now);
    }

    /// Sends a client the response to the request that it waits for.
    pub(crate) fn respond(
        &mut self,
        conn: u64,
        response: Outcome,
        collector: &StatusCollector,
        view: View<'_>,
        cx: &mut Cx<'_>,
    ) {
        let response = match response {
            Outcome::Node(_, reply) => return self.on_reply(conn, &reply, view, cx),
            Outcome::Status(status) => match self.sessions.get(&conn).map(|session| &session.doing) {
                Some(Activity::Looking { wanted: Wanted::Releases, .. }) => {
                    routes::releases(collector, cx).into()
                }
                Some(Activity::Looking { wanted: Wanted::Services(selection), .. }) => {
                    selection.respond(Some(&status), &mut self.lists, view, cx)
                }
                _ => Response::new(JSON, status::json(&status).into_bytes()).into(),
            },
            Outcome::Body(RpcReply::Duties(list)) => routes::duties(&list, cx).into(),
            Outcome::Body(RpcReply::Stats(stats)) => routes::info(stats).into(),
            Outcome::Body(RpcReply::Voters(voters)) => routes::voters(&voters).into(),
            Outcome::Unavailable(why) => refuse(503, &why).into(),
            Outcome::Done(Ok(())) => Response::new(JSON, b"{}\n".to_vec()).into(),
            Outcome::Unregistered(error, why) => {
                let status = match error {
                    RegisterError::Invalid => 400,
                    RegisterError::Denied => 403,
                    RegisterError::Unknown => 404,
                    RegisterError::Conflict | RegisterError::Full => 409,
                    RegisterError::NotStored => 507,
                };
                refuse(status, &why).into()
            }
            // The only error is a name that no member has.
            Outcome::Done(Err(why)) => refuse(404, &why).into(),
            other => unreachable!("no route makes a request with the response {other:?}"),
        };
        if let Some(Session { doing: Activity::Looking { has_body, .. }, .. }) = self.sessions.get(&conn) {
            self.answer(conn, response, *has_body, cx);
            self.run(conn, view, cx);
        }
    }

    /// Handles the node's reply to the command of a client.
    fn on_reply(&mut self, conn: u64, reply: &Reply, view: View<'_>, cx: &mut Cx<'_>) {
        match reply {
            Reply::Failed(why) => self.answer(conn, refuse(400, &why.to_string()), true, cx),
            Reply::QueryStarted { key } => {
                let Some(session) = self.sessions.get_mut(&conn) else {
                    return cx.command(ReplyTo::Nobody, Command::EndQuery(*key));
                };
                self.queries.insert(*key, conn);
                let mut head = Vec::new();
                begin_stream("application/x-ndjson", session.in_chunks, session.is_last, cx.clock, &mut head);
                session.write(&head, cx);
                return;
            }
            _ => self.answer(conn, Response::new(JSON, b"{}\n".to_vec()), true, cx),
        }
        self.run(conn, view, cx);
    }

    /// Sends an event to all streams, and answers to the client that asked.
    pub(crate) fn on_event(&mut self, event: &Event, view: View<'_>, cx: &mut Cx<'_>) {
        let (Event::QueryAck { key, .. }
        | Event::QueryResponse { key, .. }
        | Event::QueryFailed { key, .. }
        | Event::QueryDone { key }) = event
        else {
            return self.publish(|cx| records::event(event, cx.clock, cx.node), cx);
        };
        let Some(&conn) = self.queries.get(key) else { return };
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        let Activity::Asking(asking) = &mut session.doing else { return };
        let Some((record, is_last)) = asking.record(event) else { return };
        self.send(conn, &record, cx);
        if is_last {
            self.queries.remove(key);
            if self.sessions.get_mut(&conn).is_some_and(|session| session.end_stream(cx)) {
                return self.close(conn, cx);
            }
            self.run(conn, view, cx);
        }
    }

    /// The latest time at which a client fell a step behind its events, of those that have not caught up.
    pub(crate) fn behind_since(&mut self, now: Instant) -> Option<Instant> {
        self.sessions.values_mut().filter_map(|session| session.behind_since(now)).max()
    }

    /// Sends the record with these fields to all streams, and keeps it for those that come back.
    pub(crate) fn publish(
        &mut self,
        fields: impl FnOnce(&Cx<'_>) -> Option<Map<String, Value>>,
        cx: &mut Cx<'_>,
    ) {
        if !cx.settings.answers_http && self.journal.is_none() {
            return;
        }
        let journal = self.journal.get_or_insert_with(|| EventLog::open(cx));
        let Some(fields) = fields(cx) else { return };
        let record = journal.push(fields);
        let streams = self.sessions.values().filter(|session| session.is_streaming());
        for conn in streams.map(|session| session.conn).collect::<Vec<_>>() {
            self.send(conn, &record, cx);
        }
    }

    /// Closes the streams and unfinished responses that the new settings do not allow.
    pub(crate) fn on_reload(&mut self, cx: &mut Cx<'_>) {
        let revoked = self.sessions.values().filter(|session| session.is_revoked(cx));
        for conn in revoked.map(|session| session.conn).collect::<Vec<_>>() {
            self.close(conn, cx);
        }
    }

    /// Closes idle connections, and sends streams a sign of life.
    pub(crate) fn on_tick(&mut self, cx: &mut Cx<'_>) {
        self.correct_streams(cx);
        if self.sweep.take_if(|at| *at <= cx.clock.now).is_none() {
            return;
        }
        let silent = |session: &Session| cx.clock.now.since(session.active_at);
        let idle = self.sessions.values().filter(|session| session.is_idle(cx.clock.now));
        let idle: Vec<u64> = idle.map(|session| session.conn).collect();
        let quiet = self
            .sessions
            .values()
            .filter(|session| session.is_streaming() && silent(session) >= HTTP_SIGN_OF_LIFE);
        let quiet: Vec<u64> = quiet.map(|session| session.conn).collect();
        for conn in idle {
            self.close(conn, cx);
        }
        for conn in quiet {
            self.send(conn, b"\n", cx);
        }
        self.sweep = (!self.sessions.is_empty()).then_some(cx.clock.now + HTTP_SWEEP);
    }

    /// Whether a client follows the events.
    pub(crate) fn has_watchers(&self) -> bool {
        self.sessions.values().any(Session::is_streaming)
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        earliest([self.sweep, self.lists.deadline()])
    }

    /// Closes all connections and keeps the journal, before the process ends.
    pub(crate) fn close_all(&mut self, cx: &mut Cx<'_>) {
        self.correct_streams(cx);
        if let Some(journal) = &self.journal {
            journal.close(cx);
        }
        for conn in std::mem::take(&mut self.sessions).into_keys() {
            cx.out.on(Conn::Http(conn), ConnOp::Close);
        }
    }

    fn close(&mut self, conn: u64, cx: &mut Cx<'_>) {
        self.forget(conn, cx);
        cx.out.on(Conn::Http(conn), ConnOp::Close);
    }

    /// Forgets a connection, and ends its query.
    fn forget(&mut self, conn: u64, cx: &mut Cx<'_>) {
        if let Some(session) = self.sessions.remove(&conn) {
            session.release(cx);
        }
        let asked: Vec<QueryKey> =
            self.queries.iter().filter(|(_, asker)| **asker == conn).map(|(key, _)| *key).collect();
        for key in asked {
            self.queries.remove(&key);
            cx.command(ReplyTo::Nobody, Command::EndQuery(key));
        }
    }
}

/// A record as an `EventSource` reads it: with its identifier, so that the browser can go on after a pause.
fn for_browser(record: &[u8]) -> Vec<u8> {
    let record = record.trim_ascii_end();
    if record.is_empty() {
        return b":\n\n".to_vec();
    }
    format!("{}\n\n", event_source_fields(record)).into_bytes()
}

/// The lines for a record, or for its beginning.
fn event_source_fields(record: &[u8]) -> String {
    let text = String::from_utf8_lossy(record);
    let id = text.strip_prefix("{\"id\":\"").and_then(|rest| rest.split('"').next()).unwrap_or_default();
    format!("id: {id}\ndata: {text}")
}
