//! Queries of this node: it sends them, and collects acks and answers until their time is over (gossip.md 13.10).
//!
//! A query is identified by its Lamport time. It ends when its time is over, or earlier if all nodes that it is
//! [addressed](super::query_targets) to have answered. An ack only promises an answer, so it does not end the query. The
//! invariant: each node's ack and answer count once, and every query that began ends exactly once.

use std::collections::{BTreeMap, BTreeSet};

use super::conflict::{CONFLICT, Votes};
use super::internal::{PING, PREFIX};
use super::query_targets::addressed;
use super::rotation::Tally;
use super::{Due, Serf};
use crate::command::{CommandError, CommandId, QueryParams, Reply, Size};
use crate::cx::Cx;
use crate::limits;
use crate::member::{Event, QueryKey};
use crate::metric::Metric;
use crate::note::Note;
use crate::scale::query_timeout;
use crate::swim::Swim;
use crate::text::Text;
use crate::time::{Duration, Instant};
use crate::wire::message::{Filter, Query, Response, SerfMessage, flags};
use crate::wire::serf::encode_filter;

/// The first Serf protocol with queries (gossip.md 13.3).
const QUERY_PROTOCOL: u8 = 4;

/// The queries of this node, by Lamport time.
#[derive(Clone, Debug)]
pub(super) struct OutgoingQueries {
    running: BTreeMap<u64, OpenQuery>,
    /// Queries that ended before their time: the id, and the time until which answers may still come.
    ended: BTreeMap<u64, (u32, Instant)>,
}

/// The part of the program for which a query runs.
#[derive(Clone, Debug)]
pub(super) enum Client {
    /// The application, which gets each ack and answer.
    Application(CommandId),
    /// The vote about this node's name. It takes its whole time, because a member that is absent now may come back and
    /// vote.
    Vote(Votes),
    /// A key operation.
    Keys(Tally),
}

impl Client {
    /// Sends the encoded query to nodes that cannot read the gossip of the members, if it is for such nodes.
    fn send_to_newcomers(&self, query: &[u8], cx: &mut Cx<'_>) {
        if let Client::Keys(tally) = self {
            tally.send_to_newcomers(query, cx);
        }
    }
}

#[derive(Clone, Debug)]
struct OpenQuery {
    id: u32,
    deadline: Instant,
    /// Nodes that acknowledged; `None` if no acks were requested.
    acked: Option<BTreeSet<Text>>,
    answered: BTreeSet<Text>,
    /// Nodes that must still answer, and acknowledge if that was requested. Empty from the start if the query must take
    /// its whole time.
    awaited: BTreeSet<Text>,
    /// Time between the last awaited response and the end.
    linger: Duration,
    client: Client,
}

impl OpenQuery {
    /// Records a response. Returns whether it was the last one that was awaited.
    fn record_response(&mut self, from: &Text) -> bool {
        let has_all =
            self.answered.contains(from) && self.acked.as_ref().is_none_or(|acked| acked.contains(from));
        has_all && self.awaited.remove(from) && self.awaited.is_empty()
    }
}

/// Kind of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Collected {
    Ack,
    Answer,
    /// The node has responded before.
    Duplicate,
    /// The query has ended before its time.
    Late,
    /// No such query is running, or it wants no acks.
    Unexpected,
}

impl OutgoingQueries {
    pub(super) fn new() -> OutgoingQueries {
        OutgoingQueries { running: BTreeMap::new(), ended: BTreeMap::new() }
    }

    /// Whether a vote about this node's name is running.
    pub(super) fn is_voting(&self) -> bool {
        self.running.values().any(|running| matches!(running.client, Client::Vote(_)))
    }

    /// Whether a query with this time can begin. At the end of its range the clock stands still, and then a running
    /// query keeps its place.
    fn has_room(&self, ltime: u64) -> bool {
        self.running.len() < limits::RUNNING_QUERIES && !self.running.contains_key(&ltime)
    }

    /// Ends a running query. Late responses are recognized until its time is over.
    fn end(&mut self, ltime: u64, now: Instant) -> Option<OpenQuery> {
        let running = self.running.remove(&ltime)?;
        if now < running.deadline {
            self.ended.retain(|_, (_, deadline)| now <= *deadline);
            if self.ended.len() >= limits::ENDED_QUERIES {
                self.ended.pop_first();
            }
            self.ended.insert(ltime, (running.id, running.deadline));
        }
        Some(running)
    }

    fn collect(&mut self, response: &Response<'_>, now: Instant) -> Collected {
        let ended = self.ended.get(&response.ltime);
        if ended.is_some_and(|(id, deadline)| *id == response.id && now <= *deadline) {
            return Collected::Late;
        }
        let Some(running) = self.running.get_mut(&response.ltime) else { return Collected::Unexpected };
        if running.id != response.id || now > running.deadline {
            return Collected::Unexpected;
        }
        let is_ack = response.flags & flags::ACK != 0;
        let seen = match (is_ack, &mut running.acked) {
            (true, Some(acked)) => acked,
            (true, None) => return Collected::Unexpected,
            (false, _) => &mut running.answered,
        };
        if seen.contains(response.from) {
            return Collected::Duplicate;
        }
        // There cannot be more honest nodes than this.
        if seen.len() >= limits::NODES {
            return Collected::Unexpected;
        }
        seen.insert(response.from.into());
        if is_ack { Collected::Ack } else { Collected::Answer }
    }
}

impl Serf {
    /// Sends a query.
    pub(super) fn ask(
        &mut self,
        client: Client,
        params: &QueryParams,
        swim: &mut Swim,
        cx: &mut Cx<'_>,
    ) -> Result<(), CommandError> {
        let is_users = matches!(client, Client::Application(_));
        if is_users && params.name.starts_with(PREFIX) && !is_harmless(params) {
            return Err(CommandError::ReservedQueryName);
        }
        if self.settings.protocol < QUERY_PROTOCOL {
            return Err(CommandError::NotSupported);
        }
        let ltime = self.incoming_queries.clock.time();
        if !self.outgoing_queries.has_room(ltime) {
            return Err(CommandError::Busy);
        }
        let timeout =
            params.timeout.unwrap_or_else(|| query_timeout(self.settings.gossip_interval, swim.live_nodes()));
        let (addr, port) = swim.own_addr();
        let filters = encoded_filters(params);
        if filters.len() > limits::EXPRESSIONS {
            return Err(CommandError::TooManyFilters(limits::EXPRESSIONS));
        }
        let name = self.home.name.clone();
        let query = Query {
            ltime,
            id: (cx.rng.u64() >> 33) as u32,
            addr: addr.as_bytes(),
            port,
            source_node: &name,
            filters: filters.iter().map(Vec::as_slice).collect(),
            flags: if params.ack { flags::ACK } else { 0 }
                | if params.failures { flags::FAILURES } else { 0 },
            relay_factor: params.relay_factor,
            timeout_ns: i64::try_from(timeout.as_nanos()).unwrap_or(i64::MAX),
            name: &params.name,
            payload: params.payload.as_deref(),
        };
        let mut bytes = Vec::new();
        crate::wire::serf::encode_serf(&SerfMessage::Query(query.clone()), &mut bytes);
        self.check_length(&query, bytes.len())?;
        let key = QueryKey { ltime, id: query.id };
        if let Client::Application(command) = client {
            cx.out.reply(command, Reply::QueryStarted { key });
        }
        client.send_to_newcomers(&bytes, cx);
        let awaited = match client {
            Client::Vote(_) => Ok(BTreeSet::new()),
            Client::Application(_) | Client::Keys(_) => addressed(params, &self.members),
        };
        let (refused, awaited) =
            awaited.map_or_else(|note| (Some(note), BTreeSet::new()), |awaited| (None, awaited));
        let (deadline, acked) = (cx.now + timeout, params.ack.then(BTreeSet::new));
        let (answered, linger) = (BTreeSet::new(), params.linger);
        let running = OpenQuery { id: key.id, deadline, acked, answered, awaited, linger, client };
        self.outgoing_queries.running.insert(ltime, running);
        if let Some(note) = refused {
            // The other nodes would only report the same error.
            cx.note(note);
            self.incoming_queries.clock.tick();
            self.on_query_over(ltime, cx);
            return Ok(());
        }
        self.timers.set(Due::Query(ltime), deadline);
        // This node also handles its own query. That moves the clock on, so that no two of its queries share a time.
        self.on_query(&query, cx);
        Ok(())
    }

    /// Checks whether a query of `total` bytes is within the limit, and fits into a packet.
    fn check_length(&self, query: &Query<'_>, total: usize) -> Result<(), CommandError> {
        let (limit, room) = (self.settings.query_size_limit, self.settings.gossip_room);
        let size = || {
            let filters: usize = query.filters.iter().map(|filter| filter.len()).sum();
            let mut parts =
                vec![("name", query.name.len()), ("payload", query.payload.map_or(0, <[u8]>::len))];
            parts.extend((filters > 0).then_some(("filters", filters)));
            Size::new(parts, total)
        };
        if total > limit {
            return Err(CommandError::QueryTooLong { limit, size: size() });
        }
        if total > room {
            return Err(CommandError::FitsNoPacket { what: "query", size: size(), room });
        }
        Ok(())
    }

    /// Handles a response to a query of this node.
    pub(super) fn on_response(&mut self, response: &Response<'_>, cx: &mut Cx<'_>) {
        let Response { ltime, id, .. } = *response;
        let (key, from) = (QueryKey { ltime, id }, Text::from(response.from));
        let collected = self.outgoing_queries.collect(response, cx.now);
        let event = match collected {
            Collected::Unexpected => return cx.note(Note::ResponseUnexpected { ltime, id, from }),
            Collected::Late => return cx.note(Note::ResponseLate { from }),
            Collected::Duplicate => return cx.note(Note::ResponseDuplicate { from }),
            Collected::Ack => {
                cx.count(Metric::QueryAcks, 1.0);
                Event::QueryAck { key, from: from.clone() }
            }
            Collected::Answer if response.flags & flags::FAILED != 0 => Event::QueryFailed {
                key,
                from: from.clone(),
                why: response.payload.unwrap_or_default().into(),
            },
            Collected::Answer => {
                cx.count(Metric::QueryResponses, 1.0);
                let payload = response.payload.map(Box::from);
                let is_cut = response.flags & flags::CUT != 0;
                Event::QueryResponse { key, from: from.clone(), payload, is_cut }
            }
        };
        let running = self
            .outgoing_queries
            .running
            .get_mut(&ltime)
            .expect("what is collected belongs to a query that runs");
        let payload = response.payload.unwrap_or_default();
        match &mut running.client {
            Client::Application(_) => self.delivery.deliver(event, cx.now, cx.out),
            Client::Vote(votes) => votes.count(payload, self.home.socket_addr()),
            // A node that was not there when the operation began was not asked.
            Client::Keys(tally) if running.awaited.contains(&from) => tally.count(from.clone(), payload),
            Client::Keys(_) => {}
        }
        if running.record_response(&from) {
            self.timers.set(Due::Query(ltime), running.deadline.min(cx.now + running.linger));
        }
    }

    /// Ends a query of which the application wants no more answers.
    pub(super) fn end_query(&mut self, key: QueryKey, cx: &mut Cx<'_>) {
        let is_users = |running: &&OpenQuery| matches!(running.client, Client::Application(_));
        if self
            .outgoing_queries
            .running
            .get(&key.ltime)
            .filter(is_users)
            .is_some_and(|running| running.id == key.id)
        {
            self.timers.cancel(Due::Query(key.ltime));
            self.on_query_over(key.ltime, cx);
        }
    }

    /// Ends a query, because its time is over or all awaited responses have come.
    pub(super) fn on_query_over(&mut self, ltime: u64, cx: &mut Cx<'_>) {
        let Some(OpenQuery { id, client, awaited, .. }) = self.outgoing_queries.end(ltime, cx.now) else {
            return;
        };
        match client {
            Client::Application(_) => {
                let key = QueryKey { ltime, id };
                self.delivery.deliver(Event::QueryDone { key }, cx.now, cx.out);
            }
            Client::Vote(votes) => self.on_vote_over(votes, cx),
            Client::Keys(tally) => self.on_rotated(tally, awaited, cx),
        }
    }
}

/// Whether this is an internal query that users may send (gossip.md 13.11): one that only asks for an ack, or one that
/// asks what members know of a name.
fn is_harmless(params: &QueryParams) -> bool {
    let has_payload = params.payload.as_ref().is_some_and(|payload| !payload.is_empty());
    *params.name == *PING.as_bytes() && params.payload.is_none()
        || *params.name == *CONFLICT.as_bytes() && has_payload
}

/// Encodes the filters: at most one for nodes, then one per tag.
fn encoded_filters(params: &QueryParams) -> Vec<Vec<u8>> {
    let encoded = |filter: &Filter<'_>| {
        let mut bytes = Vec::new();
        encode_filter(filter, &mut bytes);
        bytes
    };
    let nodes: Vec<&[u8]> = params.nodes.iter().map(Text::as_bytes).collect();
    let nodes = (!nodes.is_empty()).then(|| encoded(&Filter::Nodes(nodes)));
    let tags = params.tags.iter().map(|(tag, expr)| encoded(&Filter::Tag { tag, expr }));
    nodes.into_iter().chain(tags).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::serf::conflict::CONFLICT;

    const NOW: Instant = Instant::from_nanos(50);

    fn outgoing_queries(acks: bool) -> OutgoingQueries {
        let mut outgoing_queries = OutgoingQueries::new();
        let running = OpenQuery {
            id: 7,
            deadline: Instant::from_nanos(100),
            acked: acks.then(BTreeSet::new),
            answered: BTreeSet::new(),
            awaited: BTreeSet::new(),
            linger: Duration::ZERO,
            client: Client::Application(CommandId(1)),
        };
        outgoing_queries.running.insert(3, running);
        outgoing_queries
    }

    fn response(from: &str, flags: u32) -> Response<'_> {
        Response { ltime: 3, id: 7, from: from.as_bytes(), flags, payload: None }
    }

    #[test]
    fn each_node_counts_once_for_ack_and_answer() {
        let mut outgoing_queries = outgoing_queries(true);
        let rows = [
            (response("a", flags::ACK), Collected::Ack),
            (response("a", flags::ACK), Collected::Duplicate),
            (response("a", 0), Collected::Answer),
            (response("a", 0), Collected::Duplicate),
            (response("b", 0), Collected::Answer),
            // Unknown flags mean nothing.
            (response("c", 4), Collected::Answer),
            (Response { id: 8, ..response("d", 0) }, Collected::Unexpected),
            (Response { ltime: 4, ..response("d", 0) }, Collected::Unexpected),
        ];
        for (response, collected) in rows {
            assert_eq!(outgoing_queries.collect(&response, NOW), collected, "{response:?}");
        }
    }

    #[test]
    fn late_responses_and_unwanted_acks_do_not_count() {
        let mut outgoing_queries = outgoing_queries(false);
        assert_eq!(outgoing_queries.collect(&response("a", flags::ACK), NOW), Collected::Unexpected);
        assert_eq!(
            outgoing_queries.collect(&response("a", 0), Instant::from_nanos(101)),
            Collected::Unexpected
        );
        assert_eq!(outgoing_queries.collect(&response("a", 0), Instant::from_nanos(100)), Collected::Answer);
    }

    #[test]
    fn each_target_owes_a_response_and_an_ack_if_requested() {
        for acks in [true, false] {
            let mut outgoing_queries = outgoing_queries(acks);
            outgoing_queries.running.get_mut(&3).unwrap().awaited = ["a".into(), "b".into()].into();
            let mut is_over = |response: &Response<'_>| {
                outgoing_queries.collect(response, NOW);
                outgoing_queries.running.get_mut(&3).unwrap().record_response(&response.from.into())
            };
            assert!(!is_over(&response("a", 0)));
            assert!(!is_over(&response("a", flags::ACK)));
            // A node that is not awaited makes no difference.
            assert!(!is_over(&response("c", flags::ACK)) && !is_over(&response("c", 0)));
            // The last node's answer may arrive before its ack.
            assert_eq!(is_over(&response("b", 0)), !acks);
            assert_eq!(is_over(&response("b", flags::ACK)), acks);
        }
    }

    #[test]
    fn a_query_that_ended_early_is_remembered_for_its_time() {
        let at = Instant::from_nanos;
        let mut outgoing_queries = outgoing_queries(false);
        assert!(outgoing_queries.end(3, NOW).is_some() && outgoing_queries.end(3, NOW).is_none());
        assert_eq!(outgoing_queries.collect(&response("a", 0), at(100)), Collected::Late);
        assert_eq!(outgoing_queries.collect(&response("a", flags::ACK), at(100)), Collected::Late);
        assert_eq!(outgoing_queries.collect(&response("a", 0), at(101)), Collected::Unexpected);
        assert_eq!(
            outgoing_queries.collect(&Response { id: 8, ..response("a", 0) }, NOW),
            Collected::Unexpected
        );
        // Only the newest queries are remembered, and none whose time is over.
        let running = self::outgoing_queries(false).running.remove(&3).unwrap();
        let deadline = at(1000);
        for ltime in 4..4 + limits::ENDED_QUERIES as u64 {
            outgoing_queries.running.insert(ltime, OpenQuery { deadline, ..running.clone() });
            outgoing_queries.end(ltime, NOW);
        }
        assert_eq!(outgoing_queries.ended.len(), limits::ENDED_QUERIES);
        assert_eq!(outgoing_queries.collect(&response("a", 0), NOW), Collected::Unexpected);
        outgoing_queries.running.insert(9999, OpenQuery { deadline: at(3000), ..running.clone() });
        outgoing_queries.end(9999, at(1001));
        assert_eq!(outgoing_queries.ended.len(), 1);
        // No answers can come to a query whose time is over.
        outgoing_queries.running.insert(10_000, running);
        outgoing_queries.end(10_000, at(1002));
        assert_eq!(outgoing_queries.ended.len(), 1);
    }

    #[test]
    fn a_running_query_keeps_its_place() {
        let mut outgoing_queries = outgoing_queries(false);
        assert_eq!((outgoing_queries.has_room(3), outgoing_queries.has_room(4)), (false, true));
        for ltime in 4..3 + limits::RUNNING_QUERIES as u64 {
            outgoing_queries.running.insert(ltime, outgoing_queries.running[&3].clone());
        }
        assert!(!outgoing_queries.has_room(0));
    }

    #[test]
    fn filters_are_for_nodes_and_then_for_tags() {
        let decode = |params: &QueryParams| -> Vec<String> {
            let filters = encoded_filters(params);
            filters
                .iter()
                .map(|filter| match crate::wire::serf::decode_filter(filter).unwrap() {
                    Filter::Nodes(names) => format!("{} nodes", names.len()),
                    Filter::Tag { tag, .. } => String::from_utf8_lossy(tag).into_owned(),
                })
                .collect()
        };
        assert!(decode(&QueryParams::default()).is_empty());
        let tags = vec![("role".into(), "web".into()), ("dc".into(), "eu".into())];
        let params = QueryParams { nodes: vec!["a".into(), "b".into()], tags, ..QueryParams::default() };
        assert_eq!(decode(&params), ["2 nodes", "role", "dc"]);
    }

    #[test]
    fn ping_is_the_only_internal_query_open_to_users() {
        let ping = QueryParams { name: PING.into(), ..QueryParams::default() };
        assert!(is_harmless(&ping));
        assert!(!is_harmless(&QueryParams { payload: Some([].into()), ..ping }));
        assert!(!is_harmless(&QueryParams { name: CONFLICT.into(), ..QueryParams::default() }));
    }
}
