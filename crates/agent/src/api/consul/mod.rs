//! Consul's API, for tools that know it: a view of the members and instances, registration on this host, and the [`store`].
//!
//! This file holds the connections and their blocking queries. [`routes`] says what a request means, and [`catalog`] and
//! [`local`] what it returns. Invariant: a query that waits costs nothing until its own resource changes.

mod catalog;
mod events;
mod filter;
mod json;
mod keys;
mod leader;
mod lists;
mod local;
mod params;
mod register;
mod routes;
mod store;
mod tags;
pub mod translate;
mod watches;

pub use self::filter::verify_filter;

use self::catalog::Catalog;
use self::events::{Events, UserEvent};
use self::leader::Servers;
use self::lists::{Lists, Members};
use self::routes::{Next, Query};
use self::watches::Watches;
use super::http::permit::Permit;
use super::http::response::Response;
use super::http::session::{Activity, Incoming, Session, Wanted, dispensable};
use super::http::transfer::Transfer;
use crate::cx::Cx;
use crate::cx::effect::{Effect, ReplyTo};
use crate::cx::refusals::Refusals;
use crate::cx::request::{KvClient, RegisterError, RequestId, RequestKind, Response as Outcome};
use crate::limits::HTTP_SWEEP;
use crate::records::discovery::Discovery;
use crate::records::discovery::index::Topic;
use crate::records::discovery::readers::Client;
use crate::view::View;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use villein_core::member::Event;
use villein_core::note::Level;
use villein_core::text::Text;
use villein_core::time::{Instant, earliest};
use villein_model::io::{Conn, ConnEvent, ConnOp};
use villein_model::problem::listed;

/// Connections at once. Prometheus keeps one for each service.
const CONSUL_CONNECTIONS: usize = 4096;

/// Marks the number of a [`Conn::Http`] that was accepted on `consul_addr`.
pub const CONSUL_CONN: u64 = 1 << 62;

/// All connections of the Consul API.
#[derive(Debug, Default)]
pub(crate) struct Consul {
    sessions: BTreeMap<u64, Session>,
    /// The queries that wait, by their connections, topics and timeouts.
    blocked: BTreeMap<u64, (Query, Instant)>,
    by_topic: BTreeSet<(Topic, u64)>,
    by_timeout: BTreeSet<(Instant, u64)>,
    /// Those of them that are due, and wait for an input with time for their responses.
    woken: BTreeSet<u64>,
    /// Those that wait for the agent to know its cluster again. After an error, their clients would pause for up to minutes,
    /// and miss the changes that follow a partition.
    held: BTreeSet<u64>,
    /// The client and the route of each change that the agent has not answered yet.
    changing: BTreeMap<u64, (Client, String)>,
    /// The requests that wait for the store.
    asking: BTreeMap<u64, store::Call>,
    watches: Watches,
    events: Events,
    lists: Lists,
    /// Time at which idle connections and absent readers are looked for.
    sweep: Option<Instant>,
}

/// What a request is served from.
pub(crate) struct Sources<'a> {
    pub(crate) view: View<'a>,
    pub(crate) discovery: &'a mut Discovery,
}

impl Consul {
    pub(crate) fn on_conn(
        &mut self,
        conn: u64,
        event: ConnEvent<'_>,
        from: &mut Sources<'_>,
        cx: &mut Cx<'_>,
    ) {
        match event {
            ConnEvent::Accepted { from: peer } => self.accept(conn, peer, from, cx),
            ConnEvent::Failed(_) => self.forget(conn, from, cx),
            ConnEvent::End if self.is_blocked(conn) => self.close(conn, from, cx),
            _ if self.sessions.get_mut(&conn).is_some_and(|session| !session.on_event(event, cx)) => {
                self.close(conn, from, cx);
            }
            _ => {
                self.flush(conn, from, cx);
                self.run(conn, from, cx);
            }
        }
    }

    /// Whether a client waits for a change.
    pub(crate) fn has_watchers(&self) -> bool {
        self.sessions.keys().any(|conn| self.is_blocked(*conn))
    }

    fn is_blocked(&self, conn: u64) -> bool {
        self.blocked.contains_key(&conn)
            || self.watches.contains(conn)
            || self.asking.get(&conn).is_some_and(|call| call.blocks)
    }

    fn accept(&mut self, conn: u64, peer: SocketAddr, from: &mut Sources<'_>, cx: &mut Cx<'_>) {
        if self.sessions.len() >= CONSUL_CONNECTIONS {
            let silent = dispensable(self.sessions.values())
                .min_by_key(|session| (self.is_blocked(session.conn), session.active_at));
            if let Some(conn) = silent.map(|session| session.conn) {
                cx.counters.rpc += 1;
                let text = "too many connections to the Consul API: closed the one that was idle longest";
                cx.log_sparingly("Consul connection limit", (Level::Warn, "agent"), text);
                self.close(conn, from, cx);
            }
        }
        self.sessions.insert(conn, Session::new(conn, peer, cx.clock.now));
        self.sweep.get_or_insert(cx.clock.now + HTTP_SWEEP);
    }

    /// Handles the next request, if it is complete. A further one waits for its turn, so that a client cannot hold the agent up.
    fn run(&mut self, conn: u64, from: &mut Sources<'_>, cx: &mut Cx<'_>) {
        while let Some(session) = self.sessions.get_mut(&conn) {
            let (mut request, body) = match session.next_request(cx) {
                Incoming::Request(request, body) => (request, body),
                Incoming::Refused(refusal) => {
                    let client =
                        Client { address: session.peer.ip().to_canonical(), user_agent: String::new() };
                    record(&(client, "a request".to_owned()), &refusal, cx);
                    return self.answer(conn, refusal, true, from, cx);
                }
                Incoming::Nothing => return,
                Incoming::End => return self.close(conn, from, cx),
            };
            request.token = request.any_token().map(<[u8]>::to_vec);
            session.count_token(&request, cx);
            let (client, has_body) = (RequestId { conn: Conn::Http(conn), seq: 0 }, request.wants_body());
            session.doing = Activity::Looking { has_body, wanted: Wanted::Response };
            let next = routes::next(&mut request, &body, (client, session.peer), from, cx);
            session.permit =
                next.as_ref().ok().and_then(Next::right).map(|right| Permit::new(&request, right));
            let origin = || (routes::client(&request, session.peer), routes::describe(&request));
            match next.inspect_err(|refusal| record(&origin(), refusal, cx)).unwrap_or_else(Next::Answer) {
                Next::Answer(response) => self.answer(conn, response, has_body, from, cx),
                Next::Read(query) => {
                    if let Some(field) = query.read.partly_known_field(cx.node.name()) {
                        cx.faults.record_partial_filter(&origin().0.to_string(), field, cx.clock.now);
                    }
                    self.read(conn, query, from, cx);
                }
                Next::Watch(watch) if watch.is_current(&self.events, from, cx) => {
                    self.watches.insert(conn, watch, cx.clock.now);
                }
                Next::Watch(watch) => {
                    self.answer(conn, watch.response(&self.events, from, cx), has_body, from, cx);
                }
                Next::Members { is_pretty } => {
                    let reader = Members::open(is_pretty, &mut self.lists, cx);
                    self.answer(conn, reader, has_body, from, cx);
                }
                Next::Fire(event) => {
                    self.changing.insert(conn, origin());
                    cx.command(ReplyTo::Client(client, RequestKind::Event), self.events.fire(conn, event));
                }
                Next::Store(request, call) => {
                    if call.expects_session_to_outlive_host() {
                        cx.faults.record_unchecked_session(&origin().0.to_string(), cx.clock.now);
                    }
                    self.asking.insert(conn, call);
                    cx.emit(Effect::AskStore(KvClient::Api(client), Some(request)));
                }
                Next::Change(effect) => {
                    self.changing.insert(conn, origin());
                    cx.emit(effect);
                }
            }

            if self.sessions.get_mut(&conn).is_some_and(|session| session.postpone_next(&mut self.lists, cx))
            {
                return;
            }
        }
    }

    /// Answers a query, unless its client has the present state and wants to wait for the next one.
    fn read(&mut self, conn: u64, query: Query, from: &mut Sources<'_>, cx: &mut Cx<'_>) {
        let Discovery { index, readers, .. } = &mut *from.discovery;
        if let Some(subscription) = &query.subscription {
            subscription.on_seen(cx);
        }
        let is_known = cx.stale_services().is_none();
        if is_known {
            index.activate(cx);
        }
        // Any other index may be from before a restart, or from another agent.
        if is_known && query.index == Some(index.of(&query.topic)) {
            if let Some(subscription) = &query.subscription {
                readers.on_blocked(subscription, conn, index, cx.clock.now);
            }
        } else if !is_known && query.index.is_some_and(|index| index > 0) {
            if let Some(subscription) = &query.subscription {
                readers.on_held(subscription, conn, cx.clock.now);
            }
            self.held.insert(conn);
        } else {
            return self.finish(conn, query, from, cx);
        }

        let until = cx.clock.now + query.wait;
        self.by_topic.insert((query.topic.clone(), conn));
        self.by_timeout.insert((until, conn));
        self.blocked.insert(conn, (query, until));
    }

    fn finish(&mut self, conn: u64, query: Query, from: &mut Sources<'_>, cx: &mut Cx<'_>) {
        let Discovery { index, readers, .. } = &mut *from.discovery;
        let response: Transfer = if let Some(reason) = cx.stale_services() {
            if let Some(subscription) = query.subscription {
                readers.on_refused(subscription, conn, cx.clock.now);
            }
            // After an error, clients keep their lists. After an empty list, they drop everything.
            refuse(503, reason.text()).into()
        } else if catalog::is_missing(&query.read, index, cx) {
            refuse(
                404,
                "this agent has no coordinate of that node: it is no member, or has not been probed yet",
            )
            .into()
        } else {
            let mut transfer = Transfer::from(Catalog::open(&query.read, index, &mut self.lists, cx));
            if let Some(subscription) = query.subscription {
                readers.on_read(subscription, conn, index, cx.clock.now);
            }
            transfer.response = with_index(transfer.response, index.of(&query.topic));
            transfer
        };
        self.answer(conn, response, query.has_body, from, cx);
    }

    fn unblock(&mut self, conn: u64) -> Option<Query> {
        let (query, until) = self.blocked.remove(&conn)?;
        self.by_topic.remove(&(query.topic.clone(), conn));
        self.by_timeout.remove(&(until, conn));
        self.woken.remove(&conn);
        self.held.remove(&conn);
        Some(query)
    }

    /// Sends a client the outcome of its change.
    pub(crate) fn respond(&mut self, conn: u64, outcome: Outcome, from: &mut Sources<'_>, cx: &mut Cx<'_>) {
        let response = match outcome {
            Outcome::Kv(answer) => {
                let Some(call) = self.asking.remove(&conn) else { return };
                // A stale read also succeeds without a quorum.
                let lacks_leader = answer.is_read
                    && Servers::of_store(from.view, cx).is_some_and(|servers| servers.leader.is_none());
                let outcome = cx.buffers.admit(answer, |key| call.shows_value(key));
                let response = call.response(&outcome, !lacks_leader, &mut self.lists);
                self.answer(conn, response, call.has_body, from, cx);
                return self.run(conn, from, cx);
            }
            Outcome::Node(_, reply) => {
                let Some(response) = self.events.on_fired(conn, &reply, cx.node.stats().event_time) else {
                    return;
                };
                response
            }
            Outcome::Done(Ok(())) => done(),
            Outcome::Unregistered(
                RegisterError::Invalid | RegisterError::Conflict | RegisterError::Full,
                why,
            ) => refuse(400, &why),
            Outcome::Unregistered(RegisterError::Denied, why) => routes::denied(&why),
            Outcome::Unregistered(RegisterError::Unknown, why) => refuse(404, &why),
            Outcome::Unregistered(RegisterError::NotStored, why) | Outcome::Done(Err(why)) => {
                refuse(500, &why)
            }
            other => unreachable!("no route makes a request with the response {other:?}"),
        };
        if let Some(origin) = self.changing.remove(&conn) {
            record(&origin, &response, cx);
        }
        self.answer(conn, response, true, from, cx);
        self.run(conn, from, cx);
    }

    /// Keeps a user event for `event/list`.
    pub(crate) fn on_event(&mut self, event: &Event, now: Instant) {
        if let Event::User { ltime, name, payload, .. } = event {
            let event = UserEvent { name: name.clone(), payload: payload.clone().unwrap_or_default() };
            self.events.on_event(event, *ltime);
            self.watches.on_change(now);
        }
    }

    /// Takes note that a registration or a container of this host may have changed.
    pub(crate) fn on_instances_changed(&mut self, now: Instant) {
        self.watches.on_change(now);
    }

    /// Ends the requests and unfinished responses that the new settings do not allow.
    pub(crate) fn on_reload(&mut self, from: &mut Sources<'_>, cx: &mut Cx<'_>) {
        self.watches.on_change(cx.clock.now);
        let revoked = self.sessions.values().filter(|session| session.is_revoked(cx));
        for conn in revoked.map(|session| session.conn).collect::<Vec<_>>() {
            // A write gets no refusal, because it may still take effect.
            if self.is_blocked(conn)
                && let Some(session) = self.sessions.get_mut(&conn)
                && let Activity::Looking { has_body, .. } = session.doing
            {
                let why =
                    "Permission denied: a reload of the agent has withdrawn this access: use a current token";
                session.is_last = true;
                session.answer(refuse(403, why).into(), has_body);
                session.flush(&mut self.lists, cx);
            }
            self.close(conn, from, cx);
        }
    }

    /// Answers the queries whose resource has changed or whose time is over, and continues the lists that wait for their turn.
    pub(crate) fn on_tick(&mut self, is_tick: bool, from: &mut Sources<'_>, cx: &mut Cx<'_>) {
        // The queries of one change come before those of the next, so that none of them starves.
        if self.woken.is_empty() && self.wake_deadline(from.discovery).is_some_and(|due| due <= cx.clock.now)
        {
            self.wake(from, cx);
        }
        if !self.held.is_empty() && cx.stale_services().is_none() {
            from.discovery.index.activate(cx);
            self.woken.append(&mut self.held);
        }
        while self.lists.has_time()
            && let Some(conn) = self.woken.pop_first()
        {
            if cx.stale_services().is_some() && cx.clock.now < self.blocked[&conn].1 {
                self.held.insert(conn);
                continue;
            }
            let query = self.unblock(conn).expect("a woken query is still blocked");
            self.finish(conn, query, from, cx);
            self.run(conn, from, cx);
        }

        while is_tick && let Some(conn) = self.lists.next_turn() {
            self.flush(conn, from, cx);
            self.run(conn, from, cx);
        }
        self.lists.end_input(cx.clock.now);
    }

    /// Finds the queries that are due, and closes idle connections.
    fn wake(&mut self, from: &mut Sources<'_>, cx: &mut Cx<'_>) {
        let now = cx.clock.now;
        for (conn, watch) in self.watches.take_due(&self.events, from, cx) {
            self.answer(conn, watch.response(&self.events, from, cx), watch.has_body, from, cx);
            self.run(conn, from, cx);
        }

        let index = &mut from.discovery.index;
        let changed = index.take_changed(cx);
        self.woken.extend(self.by_timeout.range(..=(now, u64::MAX)).map(|(_, conn)| *conn));
        let watchers = |topic: Topic| self.by_topic.range((topic.clone(), 0)..=(topic, u64::MAX));
        let woken: Vec<_> = if changed.has_all {
            self.by_topic.iter().collect()
        } else {
            changed.topics.into_iter().flat_map(watchers).collect()
        };
        // A query that has arrived since the change is up to date.
        let woken =
            woken.into_iter().filter(|(topic, conn)| self.blocked[conn].0.index != Some(index.of(topic)));
        self.woken.extend(woken.map(|(_, conn)| *conn));
        if self.sweep.take_if(|at| *at <= now).is_some() {
            from.discovery.sweep(cx);
            self.sweep =
                (!self.sessions.is_empty() || !from.discovery.readers.is_empty()).then_some(now + HTTP_SWEEP);
            let idle = self.sessions.values().filter(|session| session.is_idle(now));
            for conn in idle.map(|session| session.conn).collect::<Vec<_>>() {
                self.close(conn, from, cx);
            }
        }
    }

    pub(crate) fn deadline(&self, discovery: &Discovery) -> Option<Instant> {
        let woken = (!self.woken.is_empty()).then_some(Instant::ORIGIN);
        earliest([woken, self.wake_deadline(discovery), self.lists.deadline()])
    }

    fn wake_deadline(&self, discovery: &Discovery) -> Option<Instant> {
        let watched = self
            .by_timeout
            .first()
            .map(|(until, _)| discovery.index.deadline().map_or(*until, |due| due.min(*until)));
        earliest([watched, self.watches.deadline(), self.sweep])
    }

    /// The section of `villein info`.
    pub(crate) fn stats(&self, discovery: &Discovery, now: Instant) -> BTreeMap<Text, Text> {
        let clients: BTreeSet<String> =
            discovery.readers.expected(now).map(|one| one.client.to_string()).collect();
        let values = [
            ("connections", self.sessions.len().to_string()),
            (
                "blocking_queries",
                self.sessions.keys().filter(|conn| self.is_blocked(**conn)).count().to_string(),
            ),
            ("readers", listed(&clients.into_iter().map(Text::from).collect::<Vec<_>>())),
            ("untracked_requests", discovery.readers.untracked.to_string()),
        ];
        values.into_iter().map(|(key, value)| (key.into(), value.into())).collect()
    }

    /// Closes all connections, before the process ends.
    pub(crate) fn close_all(&mut self, cx: &mut Cx<'_>) {
        for conn in std::mem::take(self).sessions.into_keys() {
            cx.out.on(Conn::Http(conn), ConnOp::Close);
        }
    }

    fn answer(
        &mut self,
        conn: u64,
        response: impl Into<Transfer>,
        has_body: bool,
        from: &mut Sources<'_>,
        cx: &mut Cx<'_>,
    ) {
        if let Some(session) = self.sessions.get_mut(&conn) {
            session.answer(response.into(), has_body);
            self.flush(conn, from, cx);
        }
    }

    fn flush(&mut self, conn: u64, from: &mut Sources<'_>, cx: &mut Cx<'_>) {
        if self.sessions.get_mut(&conn).is_some_and(|session| session.flush(&mut self.lists, cx)) {
            self.close(conn, from, cx);
        }
    }

    fn close(&mut self, conn: u64, from: &mut Sources<'_>, cx: &mut Cx<'_>) {
        self.forget(conn, from, cx);
        cx.out.on(Conn::Http(conn), ConnOp::Close);
    }

    fn forget(&mut self, conn: u64, from: &mut Sources<'_>, cx: &mut Cx<'_>) {
        if self.asking.remove(&conn).is_some() {
            cx.emit(Effect::Disconnected(Conn::Http(conn)));
        }
        if let Some(session) = self.sessions.remove(&conn) {
            session.release(cx);
        }
        self.changing.remove(&conn);
        self.watches.remove(conn);
        let blocked = self.unblock(conn).and_then(|query| query.subscription);
        from.discovery.readers.on_closed(conn, blocked.as_ref());
    }
}

/// Makes a response visible to the operator if it is a refusal. An agent that is not ready says so itself.
fn record((client, route): &(Client, String), response: &Response, cx: &mut Cx<'_>) {
    if ![200, 503].contains(&response.status) {
        Refusals::record(&client.to_string(), route, String::from_utf8_lossy(&response.body).trim_end(), cx);
    }
}

fn with_index(response: Response, index: u64) -> Response {
    with_index_and_leader(response, index, true)
}

fn with_index_and_leader(response: Response, index: u64, has_leader: bool) -> Response {
    let headers = format!(
        "X-Consul-Index: {index}\r\nX-Consul-KnownLeader: {has_leader}\r\nX-Consul-LastContact: 0\r\n"
    );
    Response { headers: headers.into(), ..response }
}

/// An error. Consul's clients show its text as it is.
fn refuse(status: u16, why: &str) -> Response {
    let headers = if status == 503 { "Retry-After: 1\r\n" } else { "" };
    Response {
        status,
        kind: "text/plain; charset=utf-8",
        headers: headers.into(),
        body: why.as_bytes().into(),
    }
}

/// The response to a change that has succeeded.
fn done() -> Response {
    refuse(200, "")
}
