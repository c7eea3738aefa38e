//! The RPC port: client connections, their requests and subscriptions (rpc.md).
//!
//! This file holds all connections and passes each event to the right one; a [`Session`] is one connection.
//! `villein-rpc` defines the messages and their encoding.
//!
//! Invariant: input from a client, and records that it does not read, cost only its own connection, and a bounded
//! amount.

mod access;
mod commands;
mod keys;
mod kv;
mod lists;
mod output;
mod programs;
mod revocation;
mod selection;
mod session;
pub(crate) mod stats;
mod streams;
mod watch;

use self::access::Account;
pub(crate) use self::commands::equal_in_constant_time;
use self::lists::{Lists, Wanted};
use self::session::{Outcome, Session};
use crate::api::access::Need;
use crate::cx::Cx;
use crate::cx::effect::{Effect, ReplyTo};
use crate::cx::request::{RequestKind, Response};
use crate::limits::{
    RPC_BACKLOG_TOTAL, RPC_CONNECTIONS, RPC_HANDSHAKE, RPC_INPUT_BYTES, RPC_LOOK_UP, RPC_QUERIES,
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use villein_config::Settings;
use villein_core::command::{Command, Reply};
use villein_core::member::{Event, QueryKey};
use villein_core::note::Level;
use villein_core::time::{Instant, earliest};
use villein_model::io::{Caller, Conn, ConnEvent, ConnOp};
use villein_model::limits::ACCOUNT_BUFFERS;
use villein_model::text::escape;
use villein_rpc::response::{Joined, QueryAnswer, QueryRecord};
use villein_rpc::{Record, Reply as Body};

/// Bytes that are allocated for the unfinished RPC requests of all clients without full access.
const RPC_INPUT_TOTAL: usize = ACCOUNT_BUFFERS;

/// Bytes of requests that an RPC connection may have even beyond that: a full pipeline, and what arrives until reading stops.
const RPC_INPUT_SMALL: usize = 2 * session::RPC_PIPELINE_BYTES;

/// Bytes of requests that a client may send before its handshake and authentication: many times the size of these two.
/// Unauthenticated clients on all connections together fill 4 MiB.
const RPC_GREETING_BYTES: usize = 16 << 10;

/// All RPC connections.
#[derive(Debug, Default)]
pub(crate) struct Rpc {
    sessions: BTreeMap<u64, Session>,
    lists: Lists,
    /// Connections without a completed handshake and authentication, with their deadlines, in the order of these.
    greeting: VecDeque<(Instant, u64)>,
    /// Connections whose users are being looked up, with the ends of their time, in the order of these.
    unknown: VecDeque<(Instant, u64)>,
    /// Client request to which each running query belongs. Queries of clients that have disconnected go on.
    queries: BTreeMap<QueryKey, Ticket>,
    /// Number of the log line up to which all monitors are up to date.
    lines_seen: u64,
    /// Whether the node has been waiting for members of its snapshot.
    has_awaited: bool,
    /// Why the view was stale when the programs were last told.
    stale: Option<villein_model::contact::StaleReason>,
}

/// A request on one of the connections.
#[derive(Clone, Copy, Debug)]
struct Ticket {
    conn: u64,
    seq: u64,
}

impl Rpc {
    /// Whether a client is known to have the permission for the leases of duties.
    pub(crate) fn may_hold_duties(&self, conn: Conn, settings: &Settings) -> bool {
        let Conn::Rpc(conn) = conn else { return false };
        self.sessions.get(&conn).is_some_and(|session| session.may(Need::Keys, settings))
    }

    /// Whether a client follows the events or the state of the cluster.
    pub(crate) fn has_watchers(&self) -> bool {
        self.sessions.values().any(|session| !session.streams.is_empty() || session.watch.is_some())
    }

    /// Handles an event of a connection.
    pub(crate) fn on_conn(&mut self, conn: u64, event: ConnEvent<'_>, cx: &mut Cx<'_>) {
        match event {
            ConnEvent::Accepted { from } => return self.accept(conn, (from, Caller::Unknown), cx),
            ConnEvent::Client { from, caller } => return self.accept(conn, (from, caller), cx),
            ConnEvent::Identified { name, in_group } => {
                return self.on_identified(conn, Account { name: name.into(), in_group }, cx);
            }
            _ => {}
        }
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        match event {
            ConnEvent::Data(bytes) => {
                session.program.on_data();
                session.receive(bytes, cx.clock.now);
            }
            // The operator has interrupted the command, so a change that is still being previewed must not take effect.
            ConnEvent::End if session.holdings.awaits_reload() => return self.close(conn, cx),
            ConnEvent::End => session.end_input(),
            ConnEvent::Drained => {
                session.output.on_drained();
                cx.buffers.release(Conn::Rpc(conn));
                session.flush(&mut self.lists, cx);
            }
            ConnEvent::Failed(_) => {
                self.forget(conn, cx);
                return;
            }
            ConnEvent::Accepted { .. }
            | ConnEvent::Client { .. }
            | ConnEvent::Identified { .. }
            | ConnEvent::Connected => return,
        }
        self.run(conn, cx);
    }

    fn accept(&mut self, conn: u64, (from, caller): (SocketAddr, Caller), cx: &mut Cx<'_>) {
        if self.sessions.len() >= RPC_CONNECTIONS {
            self.make_room(cx);
        }
        if cx.log.admits_ordinary("accepted clients", (Level::Info, "agent.ipc"), cx.clock.now) {
            cx.log(Level::Info, "agent.ipc", &format!("Accepted client: {from}"));
        }
        cx.telemetry.count("agent.ipc.accept", cx.clock);
        self.sessions.insert(conn, Session::new(conn, (from, caller), cx.clock.now));
        self.greeting.push_back((cx.clock.now + RPC_HANDSHAKE, conn));
    }

    /// Closes a connection to make room for a new one, so that a client with many connections cannot lock others out.
    fn make_room(&mut self, cx: &mut Cx<'_>) {
        let Some((session, what)) = self.least_needed(cx.settings) else { return };
        let (conn, peer) = (session.conn, session.peer);
        let why = format!("Too many RPC connections: closed the {what} connection from {peer}");
        self.close_with_reason(conn, &why, cx);
    }

    /// Selects the connection that is closed for a new client, with a word for the log. The first choice is a
    /// connection without a completed handshake and authentication, the second an idle one; in each group, the one that
    /// has been silent for the longest time. If all are busy, the choice falls on the address with the most
    /// connections, and there on the connection of middle age. So connections that were there before a flood survive,
    /// and so do new ones if a client has left many old ones open. While clients without full access have most of the
    /// connections, it is one of theirs.
    fn least_needed(&self, settings: &Settings) -> Option<(&Session, &'static str)> {
        let asking: BTreeSet<u64> = self.queries.values().map(|ticket| ticket.conn).collect();
        let is_stranger = |session: &&Session| !session.may(Need::Keys, settings);
        let is_flooded = self.sessions.values().filter(is_stranger).count() > RPC_CONNECTIONS / 2;
        let sessions = || self.sessions.values().filter(|session| !is_flooded || is_stranger(session));
        let silence = |session: &&Session| (session.active_at, session.conn);
        if let Some(silent) = sessions().filter(|session| session.is_greeting(settings)).min_by_key(silence) {
            return Some((silent, "silent"));
        }
        let is_idle = |session: &&Session| session.is_idle() && !asking.contains(&session.conn);
        if let Some(idle) = sessions().filter(is_idle).min_by_key(silence) {
            return Some((idle, "idle"));
        }
        let mut held: BTreeMap<IpAddr, Vec<&Session>> = BTreeMap::new();
        for session in sessions() {
            held.entry(session.peer.ip()).or_default().push(session);
        }
        let most = held.into_values().max_by_key(Vec::len)?;
        Some((most[most.len() / 2], "busy"))
    }

    /// Closes the connection of a client that made a mistake or must make room.
    fn close_with_reason(&mut self, conn: u64, why: &str, cx: &mut Cx<'_>) {
        cx.counters.rpc += 1;
        cx.log_sparingly("refused clients", (Level::Err, "agent.ipc"), &escape::line(why.as_bytes()));
        self.close(conn, cx);
    }

    /// Carries out the waiting requests one after the other, until one has to wait or the input's time is over.
    fn run(&mut self, conn: u64, cx: &mut Cx<'_>) {
        let mut is_postponed = false;
        while !is_postponed
            && let Some(session) = self.sessions.get_mut(&conn)
            && let Some(outcome) = session.step(cx)
        {
            self.settle(conn, outcome, cx);
            is_postponed = !self.lists.has_time()
                && self.sessions.get(&conn).is_some_and(|session| session.buffered() > 0);
        }
        if is_postponed {
            self.lists.postpone(conn);
        }

        if let Some(session) = self.sessions.get(&conn) {
            if session.buffered() > RPC_INPUT_BYTES {
                self.close_with_reason(conn, "Closed a connection: too many pending requests", cx);
            } else if self.exceeds_input_allowance(session, cx.settings) {
                self.close_with_reason(
                    conn,
                    "Closed a connection: too many large requests are unfinished",
                    cx,
                );
            } else if session.is_limited_to_greeting(cx.settings) && session.buffered() > RPC_GREETING_BYTES {
                self.close_with_reason(
                    conn,
                    "Closed a connection: oversized request before the handshake or authentication",
                    cx,
                );
            }
        }
        if let Some(session) = self.sessions.get_mut(&conn) {
            session.pace(is_postponed, cx);
            if !session.is_greeting(cx.settings) {
                self.greeting.retain(|&(_, greeting)| greeting != conn);
            }
        }
    }

    /// Whether a large request must give way. Its token is unknown until it is complete, so all clients without full access share
    /// one allowance.
    fn exceeds_input_allowance(&self, session: &Session, settings: &Settings) -> bool {
        if session.buffered() <= RPC_INPUT_SMALL || session.may(Need::Keys, settings) {
            return false;
        }
        let restricted = self.sessions.values().filter(|other| !other.may(Need::Keys, settings));
        restricted.map(Session::allocated).sum::<usize>() > RPC_INPUT_TOTAL
    }

    fn settle(&mut self, conn: u64, outcome: Outcome, cx: &mut Cx<'_>) {
        match outcome {
            Outcome::Answered => {}
            Outcome::Lists(seq, wanted @ Wanted::Filtered { .. }) => {
                self.list(conn, seq, wanted, cx);
                self.lists.use_up_time();
            }
            Outcome::Lists(seq, wanted) => self.list(conn, seq, wanted, cx),
            Outcome::BadFilter => self.lists.use_up_time(),
            Outcome::Held => self.unknown.push_back((cx.clock.now + RPC_LOOK_UP, conn)),
            Outcome::Finished => self.close(conn, cx),
            Outcome::Refused(why) => self.close_with_reason(conn, &why, cx),
        }
    }

    fn list(&mut self, conn: u64, seq: u64, wanted: Wanted, cx: &mut Cx<'_>) {
        if let Some(session) = self.sessions.get_mut(&conn) {
            session.write_list(seq, wanted, session.account(cx.settings), &mut self.lists, cx);
        }
    }

    /// Continues the lists that wait for their turn. The last call of each input.
    pub(crate) fn continue_lists(&mut self, is_tick: bool, cx: &mut Cx<'_>) {
        while is_tick && let Some(conn) = self.lists.next_turn() {
            if let Some(session) = self.sessions.get_mut(&conn) {
                session.flush(&mut self.lists, cx);
                self.run(conn, cx);
            }
        }
        self.lists.end_input(cx.clock.now);
    }

    /// Handles what this host knows of the user of a client.
    fn on_identified(&mut self, conn: u64, account: Account, cx: &mut Cx<'_>) {
        self.unknown.retain(|&(_, unknown)| unknown != conn);
        if let Some(session) = self.sessions.get_mut(&conn)
            && let Some(outcome) = session.identify(account, cx)
        {
            self.settle(conn, outcome, cx);
            self.run(conn, cx);
        }
        self.check_subscriptions(conn, cx);
    }

    fn close(&mut self, conn: u64, cx: &mut Cx<'_>) {
        if self.forget(conn, cx) {
            cx.out.on(Conn::Rpc(conn), ConnOp::Close);
        }
    }

    fn forget(&mut self, conn: u64, cx: &mut Cx<'_>) -> bool {
        self.greeting.retain(|&(_, greeting)| greeting != conn);
        self.unknown.retain(|&(_, unknown)| unknown != conn);
        cx.buffers.release(Conn::Rpc(conn));
        cx.buffers.release_snapshot(Conn::Rpc(conn), None);
        let session = self.sessions.remove(&conn);
        if session.as_ref().is_some_and(|session| session.has_commands) {
            cx.emit(Effect::Disconnected(Conn::Rpc(conn)));
        }
        session.is_some()
    }

    /// Closes all connections before the process ends.
    pub(crate) fn close_all(&mut self, cx: &mut Cx<'_>) {
        for conn in std::mem::take(&mut self.sessions).into_keys() {
            cx.out.on(Conn::Rpc(conn), ConnOp::Close);
        }
    }

    /// Sends a client the response to its request `seq`, or a record that follows it.
    pub(crate) fn respond(&mut self, conn: u64, seq: u64, response: Response, cx: &mut Cx<'_>) {
        let is_withheld = |session: &Session| session.is_revoked && !session.holdings.cover(seq, &response);
        if self.sessions.get(&conn).is_some_and(is_withheld) {
            return;
        }
        if let Some(session) = self.sessions.get_mut(&conn)
            && !matches!(response, Response::Interim(_))
        {
            session.holdings.on_response(seq);
        }

        let ticket = Ticket { conn, seq };
        match response {
            Response::Done(result) => self.answer(ticket, result, None, cx),
            Response::Unregistered(_, why) | Response::Unavailable(why) => {
                self.answer(ticket, Err(why), None, cx);
            }
            Response::Body(body) => self.answer(ticket, Ok(()), Some(&body), cx),
            Response::Interim(body) => {
                if let Some(session) = self.sessions.get_mut(&conn) {
                    session.respond(&villein_rpc::response::ResponseHeader::ok(seq), Some(&body), cx);
                }
            }
            Response::Status(status) => {
                self.answer(ticket, Ok(()), Some(&Body::Status((*status).clone())), cx);
            }
            Response::Joined(result) => {
                let num = result.as_ref().map_or(0, |&count| i32::try_from(count).unwrap_or(i32::MAX));
                self.answer(ticket, result.map(drop), Some(&Body::Joined(Joined { num })), cx);
            }
            Response::Node(kind, reply) => self.on_reply(ticket, kind, &reply, cx),
            Response::Exec { records, more } => {
                if let Some(session) = self.sessions.get_mut(&conn) {
                    session.put_exec(seq, &records, more, cx);
                }
            }
            Response::ExecNonce(nonce) => {
                if let Some(session) = self.sessions.get_mut(&conn) {
                    session.put_nonce(seq, &nonce, cx);
                }
            }
            Response::Kv(answer) => {
                if let Some(session) = self.sessions.get_mut(&conn) {
                    session.put_kv(seq, answer, &mut self.lists, cx);
                }
            }
            Response::GuardOrder(order) => {
                if let Some(session) = self.sessions.get_mut(&conn) {
                    session.put_order(seq, order, cx);
                }
            }
            Response::Lease(record) => self.put_lease(conn, seq, record, cx),
        }
    }

    /// Answers a request that waited for the node.
    fn on_reply(&mut self, ticket: Ticket, awaited: RequestKind, reply: &Reply, cx: &mut Cx<'_>) {
        match reply {
            Reply::Failed(why) => {
                let text = commands::refusal(awaited, why, cx);
                let body = keys::body_without_answers(awaited);
                self.answer(ticket, Err(text), body.as_ref(), cx);
            }
            Reply::Keys(report) => {
                let (outcome, body) = keys::answer(awaited, report);
                self.answer(ticket, outcome, Some(&body), cx);
            }
            Reply::QueryStarted { key } => {
                self.queries.insert(*key, ticket);
                if self.queries.len() > RPC_QUERIES {
                    self.end_a_query(cx);
                }
                self.answer(ticket, Ok(()), None, cx);
            }
            Reply::Done
            | Reply::Cut { .. }
            | Reply::Joined { .. }
            | Reply::Calling { .. }
            | Reply::Sealed(_) => {
                self.answer(ticket, Ok(()), None, cx);
            }
        }
    }

    /// Ends a running query to make room: a query of a client that has disconnected, or else the oldest one of the
    /// client with the most queries. So no client can block the others.
    fn end_a_query(&self, cx: &mut Cx<'_>) {
        let mut running = BTreeMap::new();
        for ticket in self.queries.values() {
            *running.entry(ticket.conn).or_insert(0_usize) += 1;
        }
        let weight = |&(conn, count): &(&u64, &usize)| (!self.sessions.contains_key(conn), *count);
        let heaviest = running.iter().max_by_key(weight).map(|(&conn, _)| conn);
        if let Some((&key, _)) = self.queries.iter().find(|(_, ticket)| Some(ticket.conn) == heaviest) {
            cx.command(ReplyTo::Nobody, Command::EndQuery(key));
        }
    }

    fn answer(&mut self, ticket: Ticket, result: Result<(), String>, body: Option<&Body>, cx: &mut Cx<'_>) {
        if let Some(session) = self.sessions.get_mut(&ticket.conn) {
            session.answer_waiting(ticket.seq, result, body, cx);
            self.run(ticket.conn, cx);
        }
    }

    /// Sends an event to the streams whose filters match, and results of a query to the client that sent the query.
    pub(crate) fn on_event(&mut self, event: &Event, cx: &mut Cx<'_>) {
        let (key, record) = match event {
            Event::QueryAck { key, from } => {
                (key, QueryRecord::Answer(QueryAnswer::Ack { from: from.clone() }))
            }
            Event::QueryResponse { key, from, payload, is_cut } => {
                let (from, payload) = (from.clone(), payload.as_deref().map(<[u8]>::to_vec));
                (key, QueryRecord::Answer(QueryAnswer::Response { from, payload, is_cut: *is_cut }))
            }
            Event::QueryFailed { key, from, why } => {
                (key, QueryRecord::Answer(QueryAnswer::Failure { from: from.clone(), why: why.clone() }))
            }
            Event::QueryDone { key } => (key, QueryRecord::Done),
            event => {
                self.watch_event(event, cx);
                let mut rooms = self.rooms(cx.settings);
                for session in self.sessions.values_mut() {
                    let room = &mut rooms[class(session, cx.settings)];
                    session.on_event(event, room, cx);
                }
                return;
            }
        };
        let Some(ticket) = self.queries.get(key).copied() else { return };
        if record == QueryRecord::Done {
            self.queries.remove(key);
        }
        let rooms = self.rooms(cx.settings);
        if let Some(session) = self.sessions.get_mut(&ticket.conn) {
            let room = rooms[class(session, cx.settings)];
            session.put_answer(ticket.seq, &Record::Answer(record), room, cx);
        }
    }

    /// The latest time at which a client fell a step behind its events, of those that have not caught up.
    pub(crate) fn behind_since(&mut self, now: Instant) -> Option<Instant> {
        self.sessions.values_mut().filter_map(|session| session.behind_since(now)).max()
    }

    /// Bytes of records that may still wait on all connections of each [`class`].
    fn rooms(&self, settings: &Settings) -> [usize; 2] {
        let mut rooms = [RPC_BACKLOG_TOTAL; 2];
        for session in self.sessions.values() {
            let room = &mut rooms[class(session, settings)];
            *room = room.saturating_sub(session.backlog_bytes());
        }
        rooms
    }

    /// Sends new log lines to all monitors.
    pub(crate) fn pump_monitors(&mut self, cx: &mut Cx<'_>) {
        if self.lines_seen == cx.log.end() {
            return;
        }
        for session in self.sessions.values_mut() {
            session.report_missed_lines(cx);
        }
        self.lines_seen = cx.log.end();
        for session in self.sessions.values_mut() {
            session.pump_monitor(cx);
        }
    }

    /// Number of the first log line that some monitor has not read.
    pub(crate) fn unread(&self) -> u64 {
        let monitors = self.sessions.values().filter_map(|session| session.monitor.as_ref());
        monitors.map(|monitor| monitor.next).min().unwrap_or(u64::MAX)
    }

    /// Closes connections whose handshake or authentication has not come in time. Users who are not found in time count as
    /// strangers.
    pub(crate) fn on_tick(&mut self, cx: &mut Cx<'_>) {
        self.confirm_lists(cx);
        self.report_state(cx);
        while let Some(&(until, conn)) = self.greeting.front()
            && until <= cx.clock.now
        {
            self.close_with_reason(
                conn,
                "Closed a connection: timed out waiting for the handshake or token",
                cx,
            );
        }
        while let Some(&(until, conn)) = self.unknown.front()
            && until <= cx.clock.now
        {
            let text = "Timed out looking up a client's user and groups";
            cx.log_sparingly("unknown users", (Level::Warn, "agent.ipc"), text);
            self.on_identified(conn, Account::default(), cx);
        }
    }

    /// Time at which the next of them is due.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let [greeting, unknown] = [&self.greeting, &self.unknown].map(|waiting| Some(waiting.front()?.0));
        earliest([greeting, unknown, self.lists.deadline()])
    }
}

/// Tells the clients with full access from the others, which must not cost them their records.
fn class(session: &Session, settings: &Settings) -> usize {
    session.may(Need::Keys, settings).into()
}
