//! Anti-entropy for terms: agents send each other digests, and exchange their tables if these differ.
//!
//! Invariant: an agent has at most one exchange of its own under way.

use super::{is_peer, send};
use crate::cx::Cx;
use crate::cx::ids::FanOutOwner;
use villein_core::member::MemberHead;
use villein_core::rng::Rng;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::leaders::Table;
use villein_model::peer::PeerMessage;

/// Interval at which an agent sends the digest of its terms to one member: a twentieth of the packets of an idle node.
const LEADER_COMPARISON: Duration = Duration::from_secs(10);

/// Members that are drawn at once for the comparisons of terms, because a draw visits the whole member list.
const LEADER_PARTNERS: usize = 16;

/// Time for which comparisons continue after the last change if no duty has a leader.
const LEADER_LINGER: Duration = Duration::from_mins(10);

/// Shortest time between two exchanges of all terms that an agent starts.
const LEADER_EXCHANGE_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Repair {
    rng: Rng,
    /// The members that get the next digests.
    partners: Vec<Text>,
    compare_at: Option<Instant>,
    changed_at: Instant,
    exchange: Exchange,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Exchange {
    /// There has been none. No partner was found at this number of changes of the member list.
    NotYet(Option<u64>),
    /// The first one is under way, and consumers wait for it.
    Loading,
    Running,
    /// The last one ended at this time.
    Ended(Instant),
}

impl Repair {
    pub(super) fn new(seed: [u8; 32]) -> Repair {
        Repair {
            rng: Rng::new(Rng::new(seed).seed()),
            partners: Vec::new(),
            compare_at: None,
            changed_at: Instant::ORIGIN,
            exchange: Exchange::NotYet(None),
        }
    }

    #[inline]
    pub(super) fn is_loading(&self) -> bool {
        matches!(self.exchange, Exchange::Loading)
    }

    pub(super) fn on_change(&mut self, now: Instant) {
        self.changed_at = now;
        // All agents learn of the first leader at the same time.
        self.compare_at.get_or_insert_with(|| now + self.rng.duration_below(LEADER_COMPARISON));
    }

    pub(super) fn on_tick(&mut self, table: &Table, cx: &mut Cx<'_>) {
        let (now, changes) = (cx.clock.now, Some(cx.node.changes()));
        let expects_duties = cx.voters.exist() || !table.terms().is_empty();
        if expects_duties && matches!(self.exchange, Exchange::NotYet(tried) if tried != changes) {
            self.exchange = Exchange::NotYet(changes);
            if let Some(partner) = self.next_partner(cx) {
                self.exchange(&partner, table, cx);
            }
        }
        if self.compare_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        if let Some(partner) = self.next_partner(cx) {
            send_digest(&partner, table, cx);
        }
        // A leader that has failed may only be partitioned.
        let has_leader = table.open().any(|term| cx.node.member(&term.node).is_some());
        if has_leader || now < self.changed_at + LEADER_LINGER {
            self.compare_at = Some(now + LEADER_COMPARISON);
        }
    }

    fn next_partner(&mut self, cx: &Cx<'_>) -> Option<Text> {
        if self.partners.is_empty() {
            let peers = MemberHead::all(cx.node)
                .filter(|one| is_peer(one, cx) && cx.node.absence(one.name).is_none());
            self.partners = peers.map(|member| member.name.into()).collect();
            self.rng.shuffle(&mut self.partners);
            self.partners.truncate(LEADER_PARTNERS);
            self.partners.shrink_to_fit();
        }
        self.partners.pop()
    }

    /// Sends a member all terms, and asks for its own.
    pub(super) fn exchange(&mut self, name: &[u8], table: &Table, cx: &mut Cx<'_>) {
        let Some(member) = peer_named(name, cx).and_then(|peer| cx.node.member(peer.name)) else { return };
        self.exchange = match self.exchange {
            // Consumers that already answer must not stop again.
            Exchange::NotYet(_) if table.terms().is_empty() && !cx.knows_instances => Exchange::Loading,
            Exchange::NotYet(_) => Exchange::Running,
            Exchange::Ended(at) if at + LEADER_EXCHANGE_PAUSE <= cx.clock.now => Exchange::Running,
            _ => return,
        };
        cx.fan_out(FanOutOwner::Leaders, [(member, PeerMessage::Terms(table.terms().to_vec()))]);
    }

    pub(super) fn on_exchanged(&mut self, now: Instant) {
        self.exchange = Exchange::Ended(now);
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.compare_at
    }
}

pub(super) fn send_digest(name: &[u8], table: &Table, cx: &mut Cx<'_>) {
    if let Some(member) = peer_named(name, cx) {
        let message = PeerMessage::TermsDigest { from: cx.node.name(), digest: table.digest() }.encode();
        send(member.addr, &message, cx);
    }
}

fn peer_named<'a>(name: &[u8], cx: &Cx<'a>) -> Option<MemberHead<'a>> {
    MemberHead::named(cx.node, name).filter(|member| is_peer(member, cx))
}
