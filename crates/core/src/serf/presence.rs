//! Members that come and go: the consequences of the membership layer's notices and of intents (gossip.md 13.5, 13.6).
//!
//! The member table has the rules; this file tells others and the application. The invariant: each change of a member
//! goes through [`Serf::changing`], so the application hears of exactly the changes that it can see.

use super::entry::{Entry, Phase};
use super::intents::{By, IntentTime};
use super::members::{MemberSnapshot, Verdict};
use super::{Due, Serf};
use crate::broadcast::SerfQueue;
use crate::cx::Cx;
use crate::identity::Identity;
use crate::member::{MemberEventKind, Status};
use crate::metric::Metric;
use crate::note::Note;
use crate::swim::send_user;
use crate::time::Duration;
use crate::wire::message::{JoinIntent, LeaveIntent, SerfMessage};

/// A member that comes back within this time after its failure is flapping (gossip.md 17.2).
const FLAP_TIMEOUT: Duration = Duration::from_mins(1);

/// Time after which a leave is doubted. By default, a leave is over after a few seconds.
const LEAVE_TIMEOUT: Duration = Duration::from_mins(1);

/// Source of an intent or an event.
#[derive(Clone, Copy, Debug)]
pub(super) enum Source {
    /// A message, which is passed on.
    Message,
    /// This node, which tells others in another way.
    Own,
    /// The state of another node.
    State,
}

impl Serf {
    /// Handles a node that the membership layer has found.
    pub(super) fn on_joined(&mut self, node: &Identity, cx: &mut Cx<'_>) {
        let name = node.name();
        self.on_found(node, cx);
        let is_flapping = self.members.failed_since(name, cx.now).is_some_and(|gone| gone < FLAP_TIMEOUT);
        if let Some(seen) = self.members.make_room(name) {
            self.reaped(&seen, cx);
        }
        self.note_if_new(node, cx.now);
        if *name != *self.home.name {
            self.tenure.since.get_or_insert(cx.now);
        }
        let was_restarted = self.members.phase(name) == Phase::Restarting && !self.awaits(name);
        if let Some(announcement) = self.absences.get_mut(name) {
            announcement.is_found = true;
        }
        if !self.changing(name, cx, |serf, cx| serf.members.appear(node.clone(), cx.now)) {
            return cx.note(Note::MembersFull { name: name.into() });
        }
        if was_restarted {
            cx.note(Note::MemberRestarted { name: name.into() });
        }
        if is_flapping {
            cx.count(Metric::MemberFlap, 1.0);
        }
        self.call_off_prune(name, cx);
        cx.broadcasts.serf_members = self.members.len();
        self.await_leave(name, cx);
    }

    /// Handles a node that the membership layer has lost.
    pub(super) fn on_gone(&mut self, name: &[u8], cx: &mut Cx<'_>) {
        if self.members.get(name).is_none() {
            // There was no room for the node, or it was pruned. The coordinate from its acks is still there.
            return cx.coordinates.forget(name);
        }
        self.changing(name, cx, |serf, cx| serf.members.vanish(name, cx.now));
    }

    /// Handles a node whose identity has changed.
    pub(super) fn on_updated(&mut self, node: &Identity, cx: &mut Cx<'_>) {
        self.changing(node.name(), cx, |serf, _| serf.members.change(node.clone()));
    }

    /// Makes a change to the member with this name, and reports what the application sees of it.
    pub(super) fn changing<T>(
        &mut self,
        name: &[u8],
        cx: &mut Cx<'_>,
        change: impl FnOnce(&mut Serf, &mut Cx<'_>) -> T,
    ) -> T {
        // The application has not heard of a member of an earlier life.
        let before = self.members.seen(name).filter(|_| !self.awaits(name));
        let result = change(self, cx);
        self.notice_return(name, cx);
        let Some(seen) = self.members.seen(name) else { return result };
        if !self.awaits(name) {
            let unknown = || MemberSnapshot { status: Status::None, ..seen.clone() };
            self.report_change(before.unwrap_or_else(unknown), &seen, cx);
        }
        self.store_absence(&seen, cx);
        result
    }

    /// Reports the difference between a member as the application knows it and as it is.
    fn report_change(&mut self, before: MemberSnapshot, seen: &MemberSnapshot, cx: &mut Cx<'_>) {
        use Status::{Alive, Failed, Leaving, Left};
        let (name, ip) = (|| seen.name(), seen.identity.addr().ip());
        let (kind, metric, note) = match (before.status, seen.status) {
            (Alive | Leaving, Alive | Leaving)
                if before.identity.socket_addr() != seen.identity.socket_addr() =>
            {
                return self.on_relocated(before, seen, cx);
            }
            // Another version of the program makes no difference to the application (gossip.md 9.2).
            (Alive | Leaving, Alive | Leaving) if before.identity.meta() == seen.identity.meta() => return,
            (Alive | Leaving, Alive | Leaving) => {
                (MemberEventKind::Update, Metric::MemberUpdate, Note::MemberUpdated { name: name() })
            }
            (_, Alive | Leaving) => {
                (MemberEventKind::Join, Metric::MemberJoin, Note::MemberJoined { name: name(), ip })
            }
            (Alive | Leaving, Left) => {
                (MemberEventKind::Leave, Metric::MemberLeft, Note::MemberLeft { name: name(), ip })
            }
            (Failed, Left) => {
                (MemberEventKind::Leave, Metric::MemberLeave, Note::MemberForcedLeft { name: name(), ip })
            }
            (Alive | Leaving | Left, Failed) => {
                self.expect_return(cx);
                (MemberEventKind::Failed, Metric::MemberFailed, Note::MemberFailed { name: name(), ip })
            }
            // A member of an earlier life was there before it failed.
            (Status::None, Failed) => {
                let was = MemberSnapshot { status: Alive, ..seen.clone() };
                self.report_change(before, &was, cx);
                return self.report_change(was, seen, cx);
            }
            // One that has left meanwhile was never there for this life of the application.
            (Status::None, Left) => return self.snapshot.forget(name(), cx),
            (Left, Left) | (Failed, Failed) | (_, Status::None) => return,
        };
        cx.count(metric, 1.0);
        cx.note(note);
        self.report(kind, before, seen, cx);
    }

    /// Tells the application that a member has another address: a list of members loses the old one and gets the new
    /// one.
    fn on_relocated(&mut self, before: MemberSnapshot, seen: &MemberSnapshot, cx: &mut Cx<'_>) {
        let left = MemberSnapshot { status: Status::Left, ..before.clone() };
        self.report(MemberEventKind::Leave, before, &left, cx);
        self.report(MemberEventKind::Join, left, seen, cx);
    }

    /// Handles the intent that a node leaves, or must be forgotten.
    pub(super) fn on_leave_intent(&mut self, intent: &LeaveIntent<'_>, source: Source, cx: &mut Cx<'_>) {
        let home = self.home.name.clone();
        let by = if matches!(source, Source::State) { By::Conclusion } else { By::Message };
        let intent_time = IntentTime { ltime: intent.ltime, by };
        let stays = self.leaving.is_here().then_some(&*home);
        let verdict = self.changing(intent.node, cx, |serf, cx| {
            let verdict = serf.members.leave_intent(intent.node, intent_time, stays, cx.now)?;
            // A state says "left" of absent members too, at ever later times. Only a message is a new leave.
            let is_new = by == By::Message && verdict != Verdict::Refute;
            let has_ended = is_new && serf.end_absence(intent.node, intent.ltime, cx.now);
            if is_new && verdict == Verdict::Applied {
                serf.weigh_leave(intent.node, cx.now);
            }
            Ok(if has_ended { Verdict::Applied } else { verdict })
        });
        match verdict {
            Ok(Verdict::Applied) => {
                // The leave that belongs to an absence comes from another node, and never prunes.
                if intent.prune || matches!(source, Source::Own) {
                    self.stop_awaiting_word(intent.node, cx);
                }
                if intent.prune {
                    self.prune(intent.node, cx);
                }
                self.await_leave(intent.node, cx);
                self.forward_intent(SerfMessage::Leave(intent.clone()), source, cx);
            }
            Ok(Verdict::Refute) => {
                cx.note(Note::RefutedLeave);
                self.announce(cx);
            }
            verdict => {
                self.after_intent(verdict, (intent.node, SerfMessage::Leave(intent.clone())), source, cx);
            }
        }
    }

    /// Handles the intent that a node has joined, or stays. A state does not say whether its time is that of a join or
    /// of a leave.
    ///
    /// A state may have a time for this node that is later than all of its own intents. Then some member may have
    /// applied a leave that this node never heard of. This node announces once more that it stays, or that member would
    /// never consider it alive again. A gossiped intent says what it is, and needs no answer. If it were answered, two
    /// nodes with one name would answer each other forever.
    pub(super) fn on_join_intent(&mut self, intent: &JoinIntent<'_>, source: Source, cx: &mut Cx<'_>) {
        let home = self.home.name.clone();
        let by = if matches!(source, Source::State) { By::State } else { By::Message };
        let intent_time = IntentTime { ltime: intent.ltime, by };
        let stays = (by == By::State && self.leaving.is_here()).then_some(&*home);
        match self.changing(intent.node, cx, |serf, cx| {
            serf.members.join_intent(intent.node, intent_time, stays, cx.now)
        }) {
            Ok(Verdict::Refute) => {
                cx.note(Note::RefutedTime { ltime: intent.ltime });
                self.announce(cx);
            }
            verdict => {
                if self.members.plain(intent.node) == Status::Alive {
                    self.call_off_prune(intent.node, cx);
                }
                self.after_intent(verdict, (intent.node, SerfMessage::Join(intent.clone())), source, cx);
            }
        }
    }

    /// Makes sure that a member that is leaving is checked again when it should be gone.
    fn await_leave(&mut self, name: &[u8], cx: &mut Cx<'_>) {
        if self.members.plain(name) == Status::Leaving && !self.timers.contains(Due::Leaving) {
            self.timers.set(Due::Leaving, cx.now + LEAVE_TIMEOUT);
        }
    }

    /// Gossips again about the members that are leaving. A member that stays may never have heard of its leave, and
    /// states do not mention it, because the member may have announced its return at the same Lamport time. Now it can
    /// refute.
    pub(super) fn remind_leavers(&mut self, cx: &mut Cx<'_>) {
        let leaving: Vec<(Identity, Entry)> = self.members.leaving().collect();
        for (identity, entry) in leaving {
            let intent =
                SerfMessage::Leave(LeaveIntent { ltime: entry.ltime, node: identity.name(), prune: false });
            if entry.is_leave_concluded() {
                // Every other node would take gossip for the member's own announcement, and stop sending it traffic.
                let bytes = self.encode(&intent);
                send_user(identity.socket_addr(), &bytes, cx);
                self.scratch = bytes;
            } else {
                self.spread(SerfQueue::Intents, intent, None, cx);
            }
            self.await_leave(identity.name(), cx);
        }
    }

    /// Announces that this node is a member and stays one.
    pub(super) fn announce(&mut self, cx: &mut Cx<'_>) {
        let name = self.home.name.clone();
        let intent = JoinIntent { ltime: self.members.clock.time(), node: &name };
        self.on_join_intent(&intent, Source::Message, cx);
    }

    fn after_intent(
        &mut self,
        verdict: Result<Verdict, Note>,
        (node, intent): (&[u8], SerfMessage<'_>),
        source: Source,
        cx: &mut Cx<'_>,
    ) {
        match verdict {
            Ok(Verdict::Applied | Verdict::Remembered) => self.forward_intent(intent, source, cx),
            Ok(Verdict::Old | Verdict::Refute) => {}
            Ok(Verdict::Full) => cx.note(Note::IntentsFull { name: node.into() }),
            Err(note) => cx.note(note),
        }
    }

    fn forward_intent(&mut self, intent: SerfMessage<'_>, source: Source, cx: &mut Cx<'_>) {
        if matches!(source, Source::Message) {
            self.spread(SerfQueue::Intents, intent, None, cx);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::alone;
    use super::*;
    use crate::coordinate::Coordinate;
    use crate::limits;
    use crate::member::{Versions, WireAddr};

    fn identity(name: &str) -> Identity {
        let addr = WireAddr::from_ip([127, 0, 0, 1].into());
        Identity::new(name.as_bytes(), addr, 7946, Versions::ours(5), &[0xff, 0x80])
    }

    /// A node that found no room in the member table is probed nevertheless, so it has a coordinate.
    #[test]
    fn gone_non_member_leaves_no_coordinate() {
        alone(|serf, cx| {
            let round_trip = Duration::from_millis(1);
            cx.coordinates.update(b"other", &Coordinate::ORIGIN, round_trip, cx.rng).unwrap();
            serf.on_gone(b"other", cx);
            assert_eq!(cx.coordinates.get(b"other"), None);
        });
    }

    #[test]
    fn longest_gone_member_is_evicted_for_new_ones() {
        alone(|serf, cx| {
            for number in 0..limits::NODES {
                assert!(serf.members.appear(identity(&format!("n{number}")), cx.now));
            }
            serf.on_joined(&identity("early"), cx);
            assert_eq!(serf.members.status(b"early"), Status::None, "all are here");
            for name in ["n3", "n2", "n1"] {
                cx.now = cx.now + Duration::from_secs(1);
                let intent = LeaveIntent { ltime: 1, node: b"n2", prune: false };
                serf.on_leave_intent(&intent, Source::Message, cx);
                serf.on_gone(name.as_bytes(), cx);
            }
            serf.on_joined(&identity("n2"), cx);
            serf.on_joined(&identity("new"), cx);
            let status = |name: &str| serf.members.status(name.as_bytes());
            let expected = [Status::Alive, Status::Alive, Status::None, Status::Failed];
            assert_eq!(["new", "n2", "n3", "n1"].map(status), expected);
            serf.on_joined(&identity("newer"), cx);
            assert_eq!(serf.members.status(b"n1"), Status::None);
            assert_eq!(serf.members.len(), limits::NODES);
        });
    }
}
