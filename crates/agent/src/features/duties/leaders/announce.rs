//! Sends the changes of this host's terms directly to all members, in batches.
//!
//! Invariant: a further change joins the current pass and does not restart it, so the last members are never starved.

use super::{is_peer, send};
use crate::cx::Cx;
use crate::limits::{SPREAD_AT_ONCE, SPREAD_PAUSE};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use villein_core::limits::LEASE_PACKET;
use villein_core::member::MemberHead;
use villein_core::time::Instant;
use villein_model::leaders::{Table, Term, TermId};
use villein_model::peer::PeerMessage;

/// Times that a leader sends a change to each member. At 1 % packet loss, one member in 10,000 then needs a comparison.
const LEADER_ANNOUNCEMENTS: usize = 2;

#[derive(Debug, Default)]
pub(super) struct Announcer {
    /// The terms to send, each with the number of members that it has been sent to, counting repetitions.
    sent: BTreeMap<TermId, usize>,
    peers: Vec<SocketAddr>,
    /// Position of the next batch in `peers`.
    cursor: usize,
    next: Instant,
}

impl Announcer {
    pub(super) fn add(&mut self, id: TermId) {
        self.sent.insert(id, 0);
    }

    pub(super) fn is_in_first_pass(&self) -> bool {
        self.sent.values().any(|sent| *sent < self.peers.len().max(1))
    }

    pub(super) fn on_tick(&mut self, table: &Table, cx: &mut Cx<'_>) {
        if self.deadline().is_none_or(|due| cx.clock.now < due) {
            return;
        }
        if self.sent.values().any(|sent| *sent == 0) {
            let peers = MemberHead::all(cx.node).filter(|member| is_peer(member, cx));
            self.peers = peers.map(|member| member.addr).collect();
        }
        let messages = messages(self.sent.keys().filter_map(|id| table.get(id)));
        let batch = self.peers.len().min(SPREAD_AT_ONCE);
        for _ in 0..batch {
            self.cursor = (self.cursor + 1) % self.peers.len();
            for message in &messages {
                send(self.peers[self.cursor], message, cx);
            }
        }
        self.next = cx.clock.now + SPREAD_PAUSE;
        self.sent.retain(|_, sent| {
            *sent += batch;
            *sent < LEADER_ANNOUNCEMENTS * self.peers.len()
        });
        if self.sent.is_empty() {
            self.peers = Vec::new();
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        (!self.sent.is_empty()).then_some(self.next)
    }
}

/// Packs terms into messages that each fit into a datagram.
fn messages<'a>(terms: impl Iterator<Item = &'a Term>) -> Vec<Box<[u8]>> {
    let mut parts: Vec<(usize, Vec<Term>)> = Vec::new();
    for term in terms {
        let size = PeerMessage::Terms(vec![term.clone()]).encode().len();
        match parts.last_mut().filter(|(used, _)| used + size <= LEASE_PACKET) {
            Some((used, part)) => {
                *used += size;
                part.push(term.clone());
            }
            None => parts.push((size, vec![term.clone()])),
        }
    }
    parts.into_iter().map(|(_, part)| PeerMessage::Terms(part).encode()).collect()
}
