//! Queries that arrive before a new agent knows its members and instances.
//!
//! After a restart they already wait in the socket, and SERVFAIL would fail them moments before the answer is known. So they
//! are held until it is. A datagram is held only if its answer would be SERVFAIL. A connection is not read meanwhile,
//! because its answers keep their order. Queries that wait for the addresses of [external names](super::targets) are held here too.
//!
//! Invariant: nothing else is held for longer than [`DNS_HOLD`] after the start, or once the agent has known everything.

use super::message::Outcome;
use super::{Dns, Input};
use crate::cx::Cx;
use crate::io::Outbox;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use villein_core::time::{Duration, Instant};
use villein_model::io::{Conn, ConnOp};

/// Time after the start in which a query waits for the members and instances. The C library waits 5 s for an answer.
const DNS_HOLD: Duration = Duration::from_secs(4);

/// Queries that wait for the start or for an external name, and the length of each in bytes: the lookups of a busy host during a restart, in half a MiB.
const DNS_HELD: (usize, usize) = (1024, 512);

/// The queries and connections that wait.
#[derive(Debug)]
pub(super) struct Held {
    /// End of the wait; `None` once it is over.
    until: Option<Instant>,
    /// Whether no member is missing from the member list.
    is_complete: bool,
    datagrams: Vec<(SocketAddr, Box<[u8]>)>,
    conns: BTreeSet<u64>,
}

impl Held {
    pub(super) fn new(start: Instant) -> Held {
        let until = Some(start + DNS_HOLD);
        Held { until, is_complete: false, datagrams: Vec::new(), conns: BTreeSet::new() }
    }

    /// Holds a query if this answer to it is SERVFAIL, and there is time and room. Returns whether it is held.
    pub(super) fn holds(&mut self, from: SocketAddr, query: &[u8], answer: &[u8], now: Instant) -> bool {
        let is_unsure = answer.get(3).is_some_and(|flags| flags & 0xf == Outcome::Unsure as u8);
        self.is_open(now) && is_unsure && self.hold(from, query)
    }

    /// Holds a query until the next [`Dns::retry`], if there is room. Returns whether there was.
    pub(super) fn hold(&mut self, from: SocketAddr, query: &[u8]) -> bool {
        let (count, length) = DNS_HELD;
        let has_room = self.datagrams.len() < count && query.len() <= length;
        if has_room {
            self.datagrams.push((from, query.into()));
        }
        has_room
    }

    /// Pauses a connection if the wait is not over. Returns whether it is held.
    pub(super) fn holds_conn(&mut self, conn: u64, now: Instant, out: &mut Outbox) -> bool {
        if self.is_open(now) && self.conns.insert(conn) {
            out.on(Conn::Dns(conn), ConnOp::Pause);
        }
        self.conns.contains(&conn)
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.until.filter(|_| !self.datagrams.is_empty() || !self.conns.is_empty())
    }

    fn is_open(&self, now: Instant) -> bool {
        self.until.is_some_and(|until| now < until)
    }
}

impl Dns {
    /// Answers what can be answered, now that the agent knows more or less than before.
    pub(super) fn on_knowledge(&mut self, is_complete: bool, cx: &mut Cx<'_>) {
        self.held.is_complete = is_complete;
        if is_complete && cx.stale_services().is_none() { self.release(cx) } else { self.retry(cx) }
    }

    /// Ends the wait if its time is over.
    pub(super) fn expire_held(&mut self, cx: &mut Cx<'_>) {
        if self.held.deadline().is_some_and(|until| until <= cx.clock.now) {
            self.release(cx);
        }
    }

    /// Ends the wait for good, and answers everything, if need be with SERVFAIL.
    pub(super) fn release(&mut self, cx: &mut Cx<'_>) {
        self.held.until = None;
        self.retry(cx);
        for conn in std::mem::take(&mut self.held.conns) {
            if self.streams.contains_key(&conn) {
                cx.out.on(Conn::Dns(conn), ConnOp::Resume);
                self.serve(conn, self.held.is_complete, cx);
            }
        }
    }

    /// Answers the queries that have waited for an external name, unless they need another one.
    pub(super) fn on_target_known(&mut self, cx: &mut Cx<'_>) {
        self.retry(cx);
        let deferred = self.streams.iter().filter(|(_, stream)| stream.is_deferred());
        for conn in deferred.map(|(conn, _)| *conn).collect::<Vec<_>>() {
            self.serve(conn, self.held.is_complete, cx);
        }
    }

    fn retry(&mut self, cx: &mut Cx<'_>) {
        let is_complete = self.held.is_complete;
        for (from, query) in std::mem::take(&mut self.held.datagrams) {
            self.handle(Input::Datagram { from, bytes: &query, is_complete }, cx);
        }
    }
}
