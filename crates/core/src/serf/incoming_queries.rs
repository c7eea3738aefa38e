//! Queries of other nodes, and of this node as any other sees them: heard once, acknowledged, given to the application,
//! answered, relayed (gossip.md 13.10).
//!
//! The invariant: a query is answered at most once and never after its deadline.

use super::clock::Clock;
use super::internal::{is_about_keys, is_harmful};
use super::ring::{Heard, Ring};
use super::{Serf, filters, key_refusal};
use crate::broadcast::{Envelope, SerfQueue};
use crate::command::{CommandError, Reply, Size};
use crate::cx::Cx;
use crate::member::{Event, QueryKey, Status, WireAddr};
use crate::metric::Metric;
use crate::note::Note;
use crate::swim::{USER_KIND, send_user};
use crate::text::Text;
use crate::time::{Duration, Instant};
use crate::wire::message::{Query, Relay, Response, SerfMessage, flags};
use crate::wire::serf::decode_serf;
use crate::{excerpt, limits};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// The first memberlist protocol whose nodes relay responses (gossip.md 13.10).
const RELAY_PROTOCOL: u8 = 5;

/// Largest number of bytes that the length of a payload takes. The length of an empty payload takes one.
const LENGTH: usize = 4;

/// Longest time for which a query may be answered, whatever the query says. No client waits longer.
const LONGEST: Duration = Duration::from_hours(24);

/// The asking node, to which answers to a query go.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct QuerySource {
    pub(super) key: QueryKey,
    pub(super) addr: WireAddr,
    pub(super) port: u16,
    pub(super) node: Text,
    pub(super) relay_factor: u8,
    /// Whether it wants to hear of programs that fail.
    pub(super) wants_failures: bool,
}

impl QuerySource {
    fn socket_addr(&self) -> SocketAddr {
        SocketAddr::new(self.addr.ip(), self.port)
    }
}

/// A query that was given to the application.
#[derive(Clone, Debug)]
struct Pending {
    asker: QuerySource,
    deadline: Instant,
    answered: bool,
}

/// The query clock, the queries of the last Lamport times, and those that the application may answer.
#[derive(Clone, Debug)]
pub(super) struct IncomingQueries {
    pub(super) clock: Clock,
    /// Queries of earlier times are not answered.
    min_time: u64,
    ring: Ring<u32>,
    pending: BTreeMap<QueryKey, Pending>,
    /// Pending queries, sorted by the end of their time.
    order: BTreeSet<(Instant, QueryKey)>,
}

impl IncomingQueries {
    pub(super) fn new() -> IncomingQueries {
        IncomingQueries {
            clock: Clock::new("query"),
            min_time: 0,
            ring: Ring::new(),
            pending: BTreeMap::new(),
            order: BTreeSet::new(),
        }
    }

    /// Records that the queries up to `ltime` were delivered before this node was restarted; 0 for none.
    pub(super) fn resume_after(&mut self, ltime: u64) -> Result<(), Note> {
        self.clock.follow(ltime)?;
        if ltime > 0 {
            self.min_time = ltime + 1;
        }
        Ok(())
    }

    /// Remembers the query. Returns whether it is new; the error says why it must be dropped.
    fn hear(&mut self, query: &Query<'_>) -> Result<bool, Note> {
        let ltime = query.ltime;
        if query.name.len() + query.payload.map_or(0, <[u8]>::len) > limits::USER_EVENT {
            return Err(Note::SerfMalformed { why: "query exceeds the maximum size".to_owned() });
        }
        self.clock.witness(ltime)?;
        if ltime < self.min_time {
            return Ok(false);
        }
        let now = self.clock.time();
        match self.ring.hear(ltime, now, 0, |id| *id == query.id, || query.id) {
            Heard::New => Ok(true),
            Heard::Known => Ok(false),
            Heard::TooOld => Err(Note::QueryTooOld { name: query.name.into(), ltime, now }),
            Heard::Full => Err(Note::SlotFull { what: "queries", ltime }),
        }
    }

    /// Remembers a query for its answer, and forgets queries whose time is over. Without room, the query whose time
    /// ends last is dropped. The queries of a flood would ask for much time, while people wait for seconds.
    fn expect(&mut self, asker: QuerySource, deadline: Instant, now: Instant) {
        while let Some((first, key)) = self.order.first().copied()
            && first < now
        {
            self.order.pop_first();
            self.pending.remove(&key);
        }
        if self.order.len() >= limits::PENDING_ANSWERS
            && let Some((_, key)) = self.order.pop_last()
        {
            self.pending.remove(&key);
        }
        self.order.insert((deadline, asker.key));
        self.pending.insert(asker.key, Pending { asker, deadline, answered: false });
    }

    /// The asking node, if the query may be answered at `now`.
    fn asker(&self, key: QueryKey, now: Instant) -> Result<QuerySource, CommandError> {
        let pending = self.pending.get(&key).ok_or(CommandError::UnknownQuery)?;
        if pending.answered {
            return Err(CommandError::AlreadyResponded);
        }
        if now > pending.deadline {
            return Err(CommandError::PastDeadline);
        }
        Ok(pending.asker.clone())
    }

    fn answered(&mut self, key: QueryKey) {
        if let Some(pending) = self.pending.get_mut(&key) {
            pending.answered = true;
        }
    }
}

impl Serf {
    /// Handles a query.
    pub(super) fn on_query(&mut self, query: &Query<'_>, cx: &mut Cx<'_>) {
        let Some(addr) = WireAddr::from_bytes(query.addr) else {
            return cx.note(Note::SerfMalformed { why: "query has no reply address".to_owned() });
        };
        if is_harmful(query) {
            return cx.note(Note::SerfMalformed { why: "key query has no request".to_owned() });
        }
        let is_about_keys = is_about_keys(query.name);
        if is_about_keys && cx.is_plaintext {
            return cx.note(Note::SerfMalformed { why: "key query is not encrypted".to_owned() });
        }
        let allowance = match filters::allowance(query) {
            Ok(allowance) => allowance,
            Err(note) => return cx.note(note),
        };
        match self.incoming_queries.hear(query) {
            Ok(true) => {}
            Ok(false) => return,
            Err(note) => return cx.note(note),
        }
        cx.count(Metric::Queries, 1.0);
        let is_refused = is_about_keys && key_refusal(cx.expelled.is_some(), cx.codec).is_some();
        if query.flags & flags::NO_BROADCAST == 0 && !is_refused {
            self.spread(SerfQueue::Queries, SerfMessage::Query(query.clone()), None, cx);
        }
        match filters::accept(&query.filters, allowance, &self.home.name, &self.home.tags) {
            Ok(true) => {}
            Ok(false) => return,
            Err(note) => return cx.note(note),
        }
        self.snapshot.on_query(query.ltime, cx.now);
        let asker = QuerySource {
            key: QueryKey { ltime: query.ltime, id: query.id },
            addr,
            port: query.port,
            node: query.source_node.into(),
            relay_factor: query.relay_factor,
            wants_failures: query.flags & flags::FAILURES != 0,
        };
        if query.flags & flags::ACK != 0 {
            let ack = self.response(asker.key, flags::ACK, None);
            self.send_response(&asker, &ack, cx);
            self.scratch = ack;
        }
        let name = Text::from(query.name);
        let time = Duration::from_nanos(u64::try_from(query.timeout_ns).unwrap_or(0));
        let deadline = cx.now + time.min(LONGEST);
        if name.starts_with(super::internal::PREFIX) {
            return self.on_internal_query(&asker, &name, query.payload, deadline, cx);
        }
        let (key, payload) = (asker.key, query.payload.map(Box::from));
        self.incoming_queries.expect(asker, deadline, cx.now);
        self.delivery.deliver(Event::Query { key, name, payload, deadline }, cx.now, cx.out);
    }

    /// Sends an answer of the application.
    pub(super) fn respond(
        &mut self,
        key: QueryKey,
        payload: &[u8],
        cx: &mut Cx<'_>,
    ) -> Result<(), CommandError> {
        let asker = self.incoming_queries.asker(key, cx.now)?;
        self.answer(&asker, payload, cx)?;
        self.incoming_queries.answered(key);
        Ok(())
    }

    /// Says that there is no answer because a program has failed.
    pub(super) fn respond_failed(
        &mut self,
        key: QueryKey,
        why: &[u8],
        cx: &mut Cx<'_>,
    ) -> Result<(), CommandError> {
        let asker = self.incoming_queries.asker(key, cx.now)?;
        if asker.wants_failures {
            let why = excerpt::beginning(why, limits::FAILURE);
            self.send_answer(&asker, flags::FAILED, why, cx)?;
            self.incoming_queries.answered(key);
        }
        Ok(())
    }

    /// Sends the output of a program as the answer. `length` is the length of the whole output, of which `output` may
    /// be only the beginning.
    pub(super) fn respond_with_output(
        &mut self,
        key: QueryKey,
        output: &[u8],
        length: u64,
        cx: &mut Cx<'_>,
    ) -> Result<Reply, CommandError> {
        let asker = self.incoming_queries.asker(key, cx.now)?;
        let answered = if output.len() as u64 == length {
            self.answer(&asker, output, cx)
        } else {
            let length = usize::try_from(length).unwrap_or(usize::MAX);
            let size = Size::new([("payload", length)], length);
            Err(CommandError::ResponseTooLong { limit: self.answer_limit(&asker, cx), size })
        };
        let reply = match answered {
            // Serf's agent sends nothing in this case.
            Err(CommandError::ResponseTooLong { .. }) if self.home.versions.are_native() => {
                Reply::Cut { sent: self.answer_in_part(&asker, output, length, cx)? }
            }
            answered => answered.map(|()| Reply::Done)?,
        };
        self.incoming_queries.answered(key);
        Ok(reply)
    }

    /// Sends an answer if it is short enough: in a datagram, or over a stream if the asking node supports that.
    pub(super) fn answer(
        &mut self,
        asker: &QuerySource,
        payload: &[u8],
        cx: &mut Cx<'_>,
    ) -> Result<(), CommandError> {
        self.send_answer(asker, 0, payload, cx)
    }

    /// Sends as much of an answer as the asking node accepts. Returns the number of bytes.
    fn answer_in_part(
        &mut self,
        asker: &QuerySource,
        output: &[u8],
        length: u64,
        cx: &mut Cx<'_>,
    ) -> Result<usize, CommandError> {
        let limit = self.answer_limit(asker, cx);
        if self.takes_envelopes(asker) {
            let part = excerpt::beginning(output, limit);
            return self.send_answer(asker, flags::CUT, part, cx).map(|()| part.len());
        }
        let empty = self.response(asker.key, 0, Some(b""));
        let room = limit.saturating_sub(empty.len() + LENGTH);
        self.scratch = empty;
        let part = excerpt::with_notice(output, length, room);
        let part = part.unwrap_or_else(|| output.to_vec());
        self.send_answer(asker, 0, &part, cx).map(|()| part.len())
    }

    /// Largest size of an answer to this node, in bytes: of the encoded response in a datagram, or of the payload in a
    /// letter.
    fn answer_limit(&self, asker: &QuerySource, cx: &Cx<'_>) -> usize {
        let limit = self.settings.query_response_size_limit;
        if self.takes_envelopes(asker) {
            limits::ANSWER.max(limit)
        } else {
            limit.min(limits::DATAGRAM - USER_KIND - cx.codec.overhead())
        }
    }

    fn send_answer(
        &mut self,
        asker: &QuerySource,
        flags: u32,
        payload: &[u8],
        cx: &mut Cx<'_>,
    ) -> Result<(), CommandError> {
        let (takes_letters, limit) = (self.takes_envelopes(asker), self.answer_limit(asker, cx));
        let response = self.response(asker.key, flags, Some(payload));
        let may_be_relayed = response.len() <= self.settings.query_response_size_limit;
        // A datagram that the network must split is lost if any of its pieces is lost.
        let is_letter = takes_letters && !(may_be_relayed && response.len() <= self.settings.gossip_room);
        let outcome = if is_letter && payload.len() <= limit {
            let letter = Envelope { to: asker.socket_addr(), body: Box::from(&response[..]) };
            if cx.broadcasts.post(letter) { Ok(()) } else { Err(CommandError::Busy) }
        } else if !is_letter && response.len() <= limit {
            send_user(asker.socket_addr(), &response, cx);
            Ok(())
        } else {
            let size = Size::new([("payload", payload.len())], response.len());
            Err(CommandError::ResponseTooLong { limit, size })
        };
        if outcome.is_ok() && may_be_relayed {
            self.have_relayed(asker, &response, cx);
        }
        self.scratch = response;
        outcome
    }

    /// Whether the asking node speaks the native dialect with this one, so that it accepts letters.
    fn takes_envelopes(&self, asker: &QuerySource) -> bool {
        let known =
            self.members.get(&asker.node).filter(|(known, _)| known.socket_addr() == asker.socket_addr());
        self.home.versions.are_native() && known.is_some_and(|(known, _)| known.versions().are_native())
    }

    /// Encodes a response of this node. The caller must put the memory back into `scratch`.
    pub(super) fn response(&mut self, key: QueryKey, flags: u32, payload: Option<&[u8]>) -> Vec<u8> {
        let from = self.home.name.clone();
        let response = Response { ltime: key.ltime, id: key.id, from: &from, flags, payload };
        self.encode(&SerfMessage::Response(response))
    }

    /// Sends a response directly, and through as many members as the asking node wants.
    fn send_response(&mut self, asker: &QuerySource, response: &[u8], cx: &mut Cx<'_>) {
        send_user(asker.socket_addr(), response, cx);
        self.have_relayed(asker, response, cx);
    }

    /// Sends a response through as many members as the asking node wants.
    fn have_relayed(&mut self, asker: &QuerySource, response: &[u8], cx: &mut Cx<'_>) {
        let to = asker.socket_addr();
        let wanted = usize::from(asker.relay_factor);
        if wanted == 0 || self.members.len() <= wanted {
            return;
        }
        let relay =
            Relay { addr: asker.addr.as_bytes(), port: asker.port, name: &asker.node, inner: response };
        let bytes = self.encode(&SerfMessage::Relay(relay));
        if bytes.len() > self.settings.query_response_size_limit {
            // The response itself is on its way.
            return cx.note(Note::RelayRefused { to, why: "the relay message is too large" });
        }
        for to in self.relays(wanted, cx) {
            send_user(to, &bytes, cx);
        }
    }

    /// Up to `wanted` random members that can relay.
    fn relays(&self, wanted: usize, cx: &mut Cx<'_>) -> Vec<SocketAddr> {
        let able = self.members.entries().filter(|(identity, entry)| {
            entry.plain == Status::Alive
                && identity.versions().memberlist_max() >= RELAY_PROTOCOL
                && identity.name() != self.home.name.as_bytes()
        });
        let mut able: Vec<SocketAddr> = able.map(|(identity, _)| identity.socket_addr()).collect();
        cx.rng.shuffle(&mut able);
        able.truncate(wanted);
        able
    }

    /// Passes on the response of another member. This node sends only to members, and only responses, so that no other
    /// host can be flooded through it (gossip.md 20.3).
    pub(super) fn on_relay(&mut self, relay: &Relay<'_>, cx: &mut Cx<'_>) {
        let Some(addr) = WireAddr::from_bytes(relay.addr) else {
            return cx
                .note(Note::SerfMalformed { why: "relay message has no destination address".to_owned() });
        };
        let to = SocketAddr::new(addr.ip(), relay.port);
        if !self.is_member(relay.name, to) {
            return cx.note(Note::RelayRefused { to, why: "the destination is not a member" });
        }
        if !matches!(decode_serf(relay.inner), Ok(SerfMessage::Response(_))) {
            return cx.note(Note::RelayRefused { to, why: "the message is not a query response" });
        }
        send_user(to, relay.inner, cx);
    }

    /// Whether the member with this name is at this address. An empty name stands for any member.
    pub(crate) fn is_member(&self, name: &[u8], at: SocketAddr) -> bool {
        if name.is_empty() {
            return self.members.entries().any(|(identity, _)| identity.socket_addr() == at);
        }
        self.members.get(name).is_some_and(|(identity, _)| identity.socket_addr() == at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(ltime: u64) -> QueryKey {
        QueryKey { ltime, id: 1 }
    }

    fn asker(ltime: u64) -> QuerySource {
        QuerySource {
            key: key(ltime),
            addr: WireAddr::from_ip([127, 0, 0, 1].into()),
            port: 7946,
            node: "a".into(),
            relay_factor: 0,
            wants_failures: false,
        }
    }

    fn query(ltime: u64, id: u32) -> Query<'static> {
        Query {
            ltime,
            id,
            addr: &[127, 0, 0, 1],
            port: 7946,
            source_node: b"a",
            filters: Vec::new(),
            flags: 0,
            relay_factor: 0,
            timeout_ns: 1,
            name: b"uptime",
            payload: None,
        }
    }

    #[test]
    fn duplicate_query_is_ignored() {
        let mut incoming_queries = IncomingQueries::new();
        let rows = [((5, 1), true), ((5, 1), false), ((5, 2), true), ((6, 1), true), ((1, 1), true)];
        for ((ltime, id), news) in rows {
            assert_eq!(incoming_queries.hear(&query(ltime, id)), Ok(news), "{ltime} {id}");
        }
        assert_eq!(incoming_queries.hear(&query(5000, 1)), Ok(true));
        let note = Note::QueryTooOld { name: "uptime".into(), ltime: 4488, now: 5001 };
        assert_eq!(incoming_queries.hear(&query(4488, 1)), Err(note));
        assert_eq!(incoming_queries.hear(&query(4489, 1)), Ok(true));
    }

    #[test]
    fn response_is_accepted_once_and_before_the_deadline() {
        let at = Instant::from_nanos;
        let mut incoming_queries = IncomingQueries::new();
        incoming_queries.expect(asker(5), at(100), at(1));
        assert_eq!(incoming_queries.asker(key(6), at(1)), Err(CommandError::UnknownQuery));
        assert_eq!(incoming_queries.asker(key(5), at(100)), Ok(asker(5)));
        assert_eq!(incoming_queries.asker(key(5), at(101)), Err(CommandError::PastDeadline));
        incoming_queries.answered(key(5));
        assert_eq!(incoming_queries.asker(key(5), at(1)), Err(CommandError::AlreadyResponded));
    }

    #[test]
    fn oversized_queries_are_refused() {
        let mut incoming_queries = IncomingQueries::new();
        let payload = vec![0; limits::USER_EVENT];
        let long = Query { name: b"", payload: Some(&payload), ..query(3, 1) };
        assert_eq!(incoming_queries.hear(&long), Ok(true));
        let too_long = Query { name: b"x", id: 2, ..long };
        assert!(matches!(incoming_queries.hear(&too_long), Err(Note::SerfMalformed { .. })));
    }

    #[test]
    fn a_query_is_forgotten_after_its_time() {
        let at = Instant::from_nanos;
        let mut incoming_queries = IncomingQueries::new();
        incoming_queries.expect(asker(1), at(100), at(1));
        incoming_queries.expect(asker(2), at(20), at(1));
        incoming_queries.expect(asker(3), at(100), at(20));
        assert_eq!(incoming_queries.pending.len(), 3, "the second one may be answered now");
        incoming_queries.expect(asker(4), at(100), at(21));
        assert_eq!(incoming_queries.asker(key(2), at(21)), Err(CommandError::UnknownQuery));
        assert_eq!((incoming_queries.pending.len(), incoming_queries.order.len()), (3, 3));
    }

    #[test]
    fn query_with_the_latest_deadline_is_evicted() {
        let mut incoming_queries = IncomingQueries::new();
        let flood = limits::PENDING_ANSWERS as u64;
        for ltime in 0..flood {
            incoming_queries.expect(asker(ltime), Instant::NEVER, Instant::ORIGIN);
        }
        for ltime in flood..flood + 3 {
            incoming_queries.expect(asker(ltime), Instant::from_nanos(9), Instant::ORIGIN);
        }
        for ltime in flood..flood + 3 {
            assert!(incoming_queries.asker(key(ltime), Instant::ORIGIN).is_ok());
        }
        assert_eq!(incoming_queries.asker(key(flood - 1), Instant::ORIGIN), Err(CommandError::UnknownQuery));
        assert_eq!(
            (incoming_queries.pending.len(), incoming_queries.order.len()),
            (flood as usize, flood as usize)
        );
    }
}
