//! Tests of a suspect: some members that hear of a suspicion ping the suspect at once, again and again, so that the
//! cluster soon knows whether it has failed.
//!
//! A member that gets no answer for long enough accuses the suspect too, as a failed probe would. When it has tested the
//! suspect itself and enough others have accused it, the failure is proven, and the suspicion ends. The pings tell the
//! suspect that it is accused, so one that is there refutes. The time follows from the silence that is forgiven
//! ([`failure_after`](crate::config::Profile::failure_after)). A host may also answer that nothing listens at the
//! address, to a datagram and to a connection: then the process is gone, and it only has the time to start again.
//!
//! A node that is slow itself must not accuse others. So it pings another member at the same time, and silence counts
//! only if that one answers. With a bad health score the test takes longer. For the same reason a suspicion that ends
//! without proof ends with a last question. The invariant: a test belongs to a suspicion, and has a timer while it runs.

use super::rules::State;
use super::suspicion::Suspicion;
use super::table::{Entry, MemberIdx};
use super::{Swim, Timer, flush};
use crate::cx::Cx;
use crate::exchange_error::ExchangeError;
use crate::limits;
use crate::note::Note;
use crate::text::Text;
use crate::time::{Duration, Instant};
use crate::wire::message::{Accusation, Message, Ping};
use crate::wire::{Dialect, Peer};
use std::collections::btree_map::Entry as MapEntry;
use std::net::SocketAddr;

/// Unanswered pings that a test takes. If a fifth of all packets is lost, a suspect that is there misses so many only
/// once in two hundred tests.
const PINGS: u32 = 5;

/// Pings after which a test gives up, because this node hears nobody, or others do not confirm what it found.
const MOST_PINGS: u32 = 4 * PINGS;

/// Time for which a host must refuse datagrams and connections. An agent that is restarted is back before.
const REFUSAL: Duration = Duration::from_secs(1);

/// A running test.
#[derive(Clone, Copy, Debug)]
pub(super) struct Check {
    /// Sequence number of all pings to the suspect.
    sequence: u32,
    /// Time between two pings.
    gap: Duration,
    pings: u32,
    /// Time of the last ping.
    asked: Instant,
    /// Sequence number of the last ping to another member; `None` once it is answered.
    control: Option<u32>,
    /// Pings that only the other member answered.
    unanswered: u32,
    /// The last ping was one of these.
    hears: bool,
    /// First and last time at which the host refused a datagram and a connection.
    refused: Option<(Instant, Instant)>,
    /// A note says what this test has found.
    is_reported: bool,
}

impl Check {
    /// Whether the suspect has failed, as far as this node can find out alone.
    pub(super) fn has_failed(self) -> bool {
        (self.hears && self.unanswered >= PINGS) || self.is_refused()
    }

    /// Whether the host has refused everything for long enough.
    fn is_refused(self) -> bool {
        self.refused.is_some_and(|(first, last)| last.since(first) >= REFUSAL)
    }

    /// Begins anew, after this node did not run for a while.
    pub(super) fn restart(&mut self) {
        *self = Check { pings: 0, unanswered: 0, refused: None, ..*self };
    }
}

/// The note about what this node has found before it accuses another one.
pub(super) fn accusation(node: Text, is_refused: bool) -> Note {
    if is_refused { Note::FoundRefusing { node } } else { Note::FoundSilent { node } }
}

/// Whether a connection failed because nothing listens at the address.
pub(super) fn is_refused(result: &Result<(), ExchangeError>) -> bool {
    result.as_ref().is_err_and(ExchangeError::is_refusal)
}

impl Swim {
    /// Begins to test a new suspect, if that is the part of this node.
    pub(super) fn begin_check(&mut self, idx: MemberIdx, is_accuser: bool, cx: &mut Cx<'_>) {
        if !self.checks_suspects()
            || !(is_accuser || self.table.is_checker(&self.name, idx, limits::WITNESSES))
        {
            return;
        }
        let own = cx.coordinates.own();
        let known = cx.coordinates.get(self.table.get(idx).identity.name());
        // The suspect says itself how far it is away.
        let round_trip =
            known.map_or(Duration::ZERO, |other| own.distance(other)).min(self.profile.probe_timeout);
        // The probe has taken the first part of the silence.
        let rest = self.profile.failure_after.saturating_sub(self.profile.probe_interval);
        let gap = (rest / PINGS).max(2 * round_trip).max(self.profile.probe_timeout / 10);
        self.start_check(idx, gap, cx);
    }

    /// Starts a test, unless too many run.
    fn start_check(&mut self, idx: MemberIdx, gap: Duration, cx: &mut Cx<'_>) {
        if self.suspicions.values().filter(|suspicion| suspicion.check.is_some()).count() < limits::CHECKS {
            let sequence = self.next_sequence();
            let check = Check {
                sequence,
                gap,
                pings: 0,
                asked: cx.now,
                control: None,
                unanswered: 0,
                hears: false,
                refused: None,
                is_reported: false,
            };
            self.suspicions.get_mut(&idx).expect("a suspect has a suspicion").check = Some(check);
            self.on_check_due(idx, cx);
        }
    }

    /// Whether a suspicion whose time is over goes on, because this node may have missed the refutation. Then the
    /// suspect and another member are pinged once more. The suspicion ends when only the other one answers, or at its
    /// latest time.
    pub(super) fn must_ask_again(&mut self, idx: MemberIdx, cx: &mut Cx<'_>) -> bool {
        let suspicion = self.suspicions.get(&idx).expect("the timer lives as long as the suspicion");
        let is_sure = suspicion.is_proven() || suspicion.check.is_some_and(|check| check.hears);
        let is_last = cx.now >= suspicion.end();
        let (me, is_tested) = (self.name.as_bytes(), suspicion.check.is_some());
        let can_answer = |entry: &Entry| entry.state == State::Alive && entry.identity.name() != me;
        if is_sure
            || is_last
            || !self.checks_suspects()
            || !self.table.iter().any(|(_, entry)| can_answer(entry))
        {
            return false;
        }
        if !is_tested {
            self.start_check(idx, self.profile.probe_timeout, cx);
            // There may be too many suspects to ask.
            if self.suspicions[&idx].check.is_none() {
                return false;
            }
        }
        let end = self.suspicions[&idx].end();
        self.timers.set(Timer::Suspicion(idx), end.min(cx.now + self.profile.probe_timeout));
        true
    }

    /// Whether this node tests suspects at all. One that behaves like Serf's agent does not.
    pub(super) fn checks_suspects(&self) -> bool {
        self.versions.are_native() && !self.profile.failure_after.is_zero()
    }

    /// Judges the silence of the suspect, and pings it again.
    pub(super) fn on_check_due(&mut self, idx: MemberIdx, cx: &mut Cx<'_>) {
        let control = self.next_sequence();
        let Some(Suspicion { check: place, .. }) = self.suspicions.get_mut(&idx) else { return };
        let Some(check) = place else { return };
        if check.pings >= MOST_PINGS {
            *place = None;
            return;
        }
        check.hears = check.pings > 0 && check.control.is_none();
        // A host that refuses is asked faster. That must not shorten the silence that is forgiven.
        let waited = cx.now.since(std::mem::replace(&mut check.asked, cx.now));
        check.unanswered += u32::from(check.hears && waited >= check.gap);
        check.pings += 1;
        check.control = Some(control);
        let Check { sequence, gap, refused, .. } = *check;
        let has_failed = check.has_failed();
        let refuses = refused.is_some_and(|(_, last)| cx.now.since(last) < REFUSAL);
        let wait = if refuses { REFUSAL / 2 } else { self.awareness.stretch(gap) };
        self.timers.set(Timer::Check(idx), cx.now + wait);
        if has_failed {
            self.accuse(idx, cx);
        }
        self.ping_suspect(idx, sequence, cx);
        self.ping_another(idx, control, cx);
    }

    /// Handles an ack that belongs to no probe. Returns whether it belongs to a test. A suspect that answers is not
    /// tested any more, because the ping told it to refute.
    pub(super) fn on_check_ack(&mut self, sequence: u32) -> bool {
        for (idx, Suspicion { check: place, .. }) in &mut self.suspicions {
            let Some(check) = place else { continue };
            if check.control.take_if(|control| *control == sequence).is_some() {
                return true;
            }
            if check.sequence == sequence {
                *place = None;
                self.timers.cancel(Timer::Check(*idx));
                return true;
            }
        }
        false
    }

    /// Handles the news that a host refused a datagram, because nothing listens at this address: asks the host over TCP
    /// too.
    pub(super) fn on_check_refused(&mut self, by: SocketAddr, cx: &mut Cx<'_>) {
        let suspects = self.suspicions.iter();
        let mut tested = suspects.filter_map(|(idx, suspicion)| Some((*idx, suspicion.check?)));
        let found = tested.find(|(idx, _)| self.table.get(*idx).identity.socket_addr() == by);
        let Some((idx, Check { sequence, .. })) = found else { return };
        if self.streams.has_room() {
            let node = self.table.get(idx).identity.name().into();
            self.ping_by_stream(by, node, sequence, cx.now + self.profile.probe_timeout, cx);
        }
    }

    /// Handles the result of a connection to a suspect.
    pub(super) fn on_check_connected(
        &mut self,
        sequence: u32,
        result: &Result<(), ExchangeError>,
        cx: &mut Cx<'_>,
    ) {
        let mut running = self.suspicions.iter_mut().filter_map(|(idx, suspicion)| {
            let check = suspicion.check.as_mut()?;
            (check.sequence == sequence).then_some((*idx, check))
        });
        let Some((idx, check)) = running.next() else { return };
        if !is_refused(result) {
            check.refused = None;
            return;
        }
        let is_first = check.refused.is_none();
        let (first, _) = *check.refused.get_or_insert((cx.now, cx.now));
        check.refused = Some((first, cx.now));
        if check.has_failed() {
            self.accuse(idx, cx);
        } else if is_first {
            self.timers.set(Timer::Check(idx), cx.now + REFUSAL / 2);
        }
    }

    /// Accuses a suspect that this node has tested, and ends the suspicion if enough others did the same.
    fn accuse(&mut self, idx: MemberIdx, cx: &mut Cx<'_>) {
        let Entry { identity, incarnation, .. } = self.table.get(idx).clone();
        let running = self.suspicions.get_mut(&idx).and_then(|suspicion| suspicion.check.as_mut());
        if let Some(check) = running.filter(|check| !check.is_reported) {
            check.is_reported = true;
            cx.note(accusation(identity.name().into(), check.is_refused()));
        }
        let me = self.name.clone();
        self.suspect(&Accusation { incarnation, node: identity.name(), from: &me }, cx);
        self.await_end(idx, cx);
        self.fail_unreachable_holder(idx, cx);
    }

    /// Answers the suspicion of a node that has been dead for a while with this node's own. The sender has missed the
    /// failure, and would get no confirmation, because dead nodes are not tested.
    ///
    /// The answer is no *dead*, which would take a live node out after a partition. It is sent once in a probe interval,
    /// so two nodes that both know of the failure do not keep answering each other.
    pub(super) fn confirm_late_suspicion(&mut self, to: Peer, claim: &Accusation<'_>, cx: &mut Cx<'_>) {
        let Some(idx) = self.table.find(claim.node) else { return };
        let (known, interval) = (self.table.get(idx), self.profile.probe_interval);
        let is_late = known.state == State::Dead
            && known.incarnation >= claim.incarnation
            && cx.now.since(known.changed) >= interval;
        if !is_late || !self.checks_suspects() || to.dialect != Dialect::Native {
            return;
        }
        self.confirmed.retain(|_, at| cx.now.since(*at) < interval);
        if let MapEntry::Vacant(entry) = self.confirmed.entry(idx) {
            entry.insert(cx.now);
            let own = Accusation { incarnation: claim.incarnation, node: claim.node, from: &self.name };
            self.send(to, &Message::Suspect(own), cx);
        }
    }

    /// Sets the timer of a suspicion whose end may have changed.
    pub(super) fn await_end(&mut self, idx: MemberIdx, cx: &Cx<'_>) {
        let suspicion = self.suspicions.get(&idx).expect("a suspect has a suspicion");
        self.timers.set(Timer::Suspicion(idx), suspicion.deadline().max(cx.now));
    }

    /// Pings a suspect. The accusation is sent along, so that the suspect can refute at once.
    pub(super) fn ping_suspect(&self, idx: MemberIdx, sequence: u32, cx: &mut Cx<'_>) {
        let Entry { identity, incarnation, .. } = self.table.get(idx);
        let (node, to) = (identity.name(), self.peer(identity));
        let ping = Ping { seq: sequence, node, source: self.source(to.dialect), view: cx.view };
        cx.out.batch.speak(to.dialect);
        cx.out.batch.push_message(&Message::Ping(ping));
        let suspect = Accusation { incarnation: *incarnation, node, from: &self.name };
        cx.out.batch.push_message(&Message::Suspect(suspect));
        flush(to.addr, identity.versions().memberlist_max() >= 5, cx);
    }

    /// Pings a random member that nobody suspects. Its answer shows that this node hears others. If another node claims
    /// the suspect's name, that one must answer.
    fn ping_another(&mut self, suspect: MemberIdx, sequence: u32, cx: &mut Cx<'_>) {
        if let Some(claimant) = self.claimant(suspect).cloned() {
            return self.ping_by_name(&claimant, sequence, cx);
        }
        let me = &self.name;
        self.table.choose(1, cx.rng, &mut self.chosen, |entry| {
            entry.state == State::Alive && entry.identity.name() != me.as_bytes()
        });
        for idx in &self.chosen {
            let identity = &self.table.get(*idx).identity;
            let to = self.peer(identity);
            let ping = Ping {
                seq: sequence,
                node: identity.name(),
                source: self.source(to.dialect),
                ..Ping::default()
            };
            self.send(to, &Message::Ping(ping), cx);
        }
    }
}
