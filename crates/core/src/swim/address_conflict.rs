//! Names that are claimed at two addresses: finds out whether the holder of the name is still there.
//!
//! A host that crashed may come back at another address while others still take its old one for alive. So a claim for a
//! name with a live holder begins a contest: the holder is pinged by its name. If it answers, it keeps the name, and the
//! layer above hears of the conflict. If it is silent, it becomes a suspect and is [tested](super::check) at once. During
//! this test the claimant must answer too, so an old packet with an old address wins nothing. When the holder is dead,
//! the claim is judged again.
//!
//! If the name is this node's own, the node pings the other claimant, directly and through other members. Only if that
//! one answers, there is a conflict. The invariant: a contest has a timer, or its holder is suspect.

use super::check::Check;
use super::merge::Origin;
use super::table::{Entry, MemberIdx};
use super::{Notice, State, Swim, Timer};
use crate::cx::Cx;
use crate::identity::Identity;
use crate::limits;
use crate::member::WireAddr;
use crate::note::Note;
use crate::wire::message::{Accusation, Alive, IndirectPing, Message, Ping};
use crate::wire::{Dialect, Peer};
use std::net::SocketAddr;

/// A claim for a name that has a live holder.
#[derive(Clone, Debug)]
pub(super) struct ConflictCheck {
    /// The claimant as it announces itself.
    claim: Entry,
    /// Peer that reported the claim when it was asked for its state.
    asked: Option<SocketAddr>,
    /// Sequence number of the pings that must be answered.
    sequence: u32,
}

impl Swim {
    /// Handles a claim for a taken name: begins a contest, or tells the claimant which incarnation it must exceed.
    pub(super) fn on_conflicting_claim(
        &mut self,
        idx: MemberIdx,
        claim: Entry,
        asked: Option<SocketAddr>,
        cx: &mut Cx<'_>,
    ) {
        if !self.table.get(idx).state.is_live() {
            return self.remind(Some(idx), Some(&claim.identity), cx);
        }
        let is_own = claim.identity.name() == self.name.as_bytes();
        if let Some(running) = self.contests.get_mut(&idx) {
            if is_own {
                let is_same = running.claim.identity.socket_addr() == claim.identity.socket_addr();
                running.asked = running.asked.or(asked.filter(|_| is_same));
            } else if claim.incarnation >= running.claim.incarnation {
                running.claim = claim;
            }
            return;
        }
        let is_tested = self.checks_suspects() && self.contests.len() < limits::CHECKS;
        if !is_own && !is_tested {
            return self.report_conflict(idx, &claim, asked, cx);
        }
        self.begin_conflict(idx, claim, asked, cx);
    }

    /// Asks whether the other claimant of this node's name is at this address. The answer is [`Notice::Conflict`] or
    /// [`Notice::ClaimantSilent`].
    pub(crate) fn ask_claimant(&mut self, at: SocketAddr, cx: &mut Cx<'_>) {
        let me = self.table.find(&self.name).expect("this node is in its own table");
        let addr = WireAddr::from_ip(at.ip());
        let claim = Entry {
            identity: Identity::new(self.name.as_bytes(), addr, at.port(), self.versions, &[]),
            ..self.table.get(me).clone()
        };
        self.begin_conflict(me, claim, None, cx);
    }

    fn begin_conflict(&mut self, idx: MemberIdx, claim: Entry, asked: Option<SocketAddr>, cx: &mut Cx<'_>) {
        let sequence = self.next_sequence();
        self.timers.set(Timer::Contest(idx), cx.now + self.awareness.stretch(self.profile.probe_timeout));
        if claim.identity.name() == self.name.as_bytes() {
            self.ping_claimant(&claim.identity, sequence, cx);
        } else {
            self.ping_by_name(&self.table.get(idx).identity.clone(), sequence, cx);
        }
        self.contests.insert(idx, ConflictCheck { claim, asked, sequence });
    }

    /// Pings a node by its name.
    pub(super) fn ping_by_name(&mut self, identity: &Identity, sequence: u32, cx: &mut Cx<'_>) {
        let to = self.peer(identity);
        let source = self.source(to.dialect);
        let ping = Ping { seq: sequence, node: identity.name(), source, ..Ping::default() };
        self.send(to, &Message::Ping(ping), cx);
    }

    /// Pings the node that has this node's name, directly and through others, which may reach it better. All members
    /// understand Serf's dialect, and in it the ping says where it comes from.
    fn ping_claimant(&mut self, claimant: &Identity, sequence: u32, cx: &mut Cx<'_>) {
        let (node, addr) = (claimant.name(), claimant.socket_addr());
        let source = self.source(Dialect::Serf);
        let ping = Ping { seq: sequence, node, source, ..Ping::default() };
        self.send(Peer { addr, dialect: Dialect::Serf }, &Message::Ping(ping), cx);
        self.table.choose(self.profile.indirect_checks, cx.rng, &mut self.chosen, |entry| {
            entry.state == State::Alive && entry.identity.name() != node
        });
        for idx in &self.chosen {
            let to = self.peer(&self.table.get(*idx).identity);
            let request = IndirectPing {
                seq: sequence,
                target: claimant.addr_bytes(),
                port: addr.port(),
                node,
                nack: false,
                source: self.source(to.dialect),
            };
            self.send(to, &Message::IndirectPing(request), cx);
        }
    }

    /// Handles a ping that this node has sent to itself: the address at which others know it is still its own, beside the
    /// one that it announces. Nobody else can say that the node is not there any more.
    pub(super) fn on_own_ping(&mut self, sequence: u32, cx: &mut Cx<'_>) {
        let found = self.contests.iter().find(|(_, contest)| contest.sequence == sequence);
        let Some(idx) = found.map(|(idx, _)| *idx) else { return };
        let ConflictCheck { claim, .. } = self.drop_conflict(idx).expect("the contest was just found");
        cx.note(Note::OldAddress { at: claim.identity.socket_addr() });
        self.incarnation = self.incarnation.max(claim.incarnation);
        self.quit_address(cx);
    }

    /// Handles an ack that belongs to no probe. Returns whether it belongs to a contest.
    pub(super) fn on_conflict_ack(&mut self, sequence: u32, cx: &mut Cx<'_>) -> bool {
        let found = self.contests.iter().find(|(_, contest)| contest.sequence == sequence);
        let Some(idx) = found.map(|(idx, _)| *idx) else { return false };
        let ConflictCheck { claim, asked, .. } = self.drop_conflict(idx).expect("the contest was just found");
        self.report_conflict(idx, &claim, asked, cx);
        true
    }

    /// Handles the silence of a holder or claimant, or judges a claim again after the holder is gone.
    pub(super) fn on_conflict_due(&mut self, idx: MemberIdx, cx: &mut Cx<'_>) {
        let Some(ConflictCheck { claim, .. }) = self.contests.get(&idx) else { return };
        let identity = claim.identity.clone();
        // The list reset may have forgotten a holder that is gone.
        let holder = self.table.find(identity.name()).filter(|idx| self.table.get(*idx).state.is_live());
        if holder.is_some() && identity.name() != self.name.as_bytes() {
            return self.suspect_holder(idx, cx);
        }
        let ConflictCheck { claim, .. } = self.drop_conflict(idx).expect("the contest was just found");
        if holder.is_some() {
            return cx.notices.push(Notice::ClaimantSilent { at: identity.socket_addr() });
        }
        let alive = Alive {
            incarnation: claim.incarnation,
            node: identity.name(),
            addr: identity.addr_bytes(),
            port: identity.port(),
            meta: identity.meta(),
            vsn: identity.version_bytes(),
        };
        self.alive(&alive, Origin::Peer, cx);
    }

    /// Accuses the silent holder of a contested name, and tests it.
    fn suspect_holder(&mut self, idx: MemberIdx, cx: &mut Cx<'_>) {
        let Entry { identity, incarnation, .. } = self.table.get(idx).clone();
        let me = self.name.clone();
        self.suspect(&Accusation { incarnation, node: identity.name(), from: &me }, cx);
        if self.suspicions.get(&idx).is_some_and(|suspicion| suspicion.check.is_none()) {
            self.begin_check(idx, true, cx);
        }
    }

    /// Ends the suspicion of a holder that this node has tested in vain. No others need to confirm it, because another
    /// node has the name and answers.
    pub(super) fn fail_unreachable_holder(&mut self, idx: MemberIdx, cx: &Cx<'_>) {
        let has_failed = |suspicion: &super::Suspicion| suspicion.check.is_some_and(Check::has_failed);
        if self.contests.contains_key(&idx) && self.suspicions.get(&idx).is_some_and(has_failed) {
            self.timers.set(Timer::Suspicion(idx), cx.now);
        }
    }

    /// Makes sure that a claim is judged again, now that the holder of the name is gone. Others hear of that first, or
    /// they would begin contests of their own.
    pub(super) fn vacate(&mut self, idx: MemberIdx, cx: &Cx<'_>) {
        if self.contests.contains_key(&idx) {
            self.timers.set(Timer::Contest(idx), cx.now + self.profile.gossip_interval.saturating_mul(2));
        }
    }

    /// The claimant of a node's name, if there is one.
    pub(super) fn claimant(&self, idx: MemberIdx) -> Option<&Identity> {
        self.contests.get(&idx).map(|contest| &contest.claim.identity)
    }

    pub(super) fn drop_conflict(&mut self, idx: MemberIdx) -> Option<ConflictCheck> {
        let contest = self.contests.remove(&idx)?;
        self.timers.cancel(Timer::Contest(idx));
        Some(contest)
    }

    fn report_conflict(&mut self, idx: MemberIdx, claim: &Entry, asked: Option<SocketAddr>, cx: &mut Cx<'_>) {
        let holder = self.table.get(idx);
        let node = holder.identity.name();
        let theirs = claim.identity.socket_addr();
        cx.note(Note::AddressConflict {
            node: node.into(),
            ours: holder.identity.socket_addr(),
            theirs,
            state: holder.state as u8,
        });
        let (addr, port) = (claim.identity.addr(), theirs.port());
        cx.notices.push(Notice::Conflict { node: node.into(), addr, port, asked });
    }
}
