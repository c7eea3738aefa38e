//! Members that go and come back: their agents are restarted, or their hosts shut down (native.md 11).
//!
//! Such a member says so itself ([`departure`](super::departure)), and then leaves or fails by Serf's rules, which is
//! all that older nodes see. This file keeps what it said, and sets its [`Phase`], which decides what the application
//! sees. Of all words about one member the latest counts, by Lamport time; at equal times an absence counts more than a
//! plain leave. States carry these words to nodes that missed them. An absence ends with a later join or a later leave
//! message. Each node decides for itself when a member is overdue. The invariant: a member that is expected has a deadline.
//!
//! A restart that is known only from the snapshot may have ended in any way since. It is not passed on, and yields to a
//! report that the member is alive, has failed or has left. A report of life may be about the old process, so the restart
//! resumes if that member goes without having joined again.

use super::entry::{Memory, Phase};
use super::intents::{By, IntentTime};
use super::members::MemberSnapshot;
use super::{Due, Serf};
use crate::cx::Cx;
use crate::limits;
use crate::member::{Absence, Status};
use crate::note::Note;
use crate::snapshot::Details;
use crate::swim::{Extent, Swim, send_to_native};
use crate::text::Text;
use crate::time::{Duration, Instant};
use crate::wire::message::{Absent, Absentees, Alive, Cause, JoinIntent, Message, SerfMessage};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use xxhash_rust::xxh64::xxh64;

/// Probe intervals after a restart in which no failure shows. The new agent needs them to hear and refute what was said of
/// the old one.
const RETURN: u32 = 2;

/// The last word about each member that has one. It is kept as long as the member, so that no older word counts again.
#[derive(Clone, Debug, Default)]
pub(super) struct Absences {
    words: BTreeMap<Text, Announcement>,
    /// Members by the time at which their next step is due.
    due: BTreeSet<(Instant, Text)>,
    /// Whether this node has heard of the absence of its earlier process.
    has_returned: bool,
}

/// The reason for which a member has gone.
#[derive(Clone, Debug)]
pub(super) struct Announcement {
    ltime: u64,
    cause: Cause,
    /// Whether this is a restart that only the snapshot vouches for.
    pub(super) is_restored: bool,
    /// Whether the membership layer has found the member anew since. It does not if it has never lost the member.
    pub(super) is_found: bool,
    /// Time by which the member is to be back.
    pub(super) until: Instant,
    /// The first value of `until`, which a return replaces.
    deadline: Instant,
    /// Time of the next step: a [knock](super::restart_probe), or the end of the wait.
    due: Option<Instant>,
    /// Numbers of the last knocks in a row that met silence, and that the member answered.
    pub(super) silent: u32,
    pub(super) answered: u32,
}

impl Absences {
    pub(super) fn get_mut(&mut self, name: &[u8]) -> Option<&mut Announcement> {
        self.words.get_mut(name)
    }

    pub(super) fn forget(&mut self, name: &[u8]) {
        self.plan(name, None);
        self.words.remove(name);
    }

    /// Whether the agent of a member is being restarted, or has just returned.
    pub(super) fn expects_restart(&self) -> bool {
        let mut expected = self.due.iter().filter_map(|(_, name)| self.words.get(name));
        expected.any(|word| word.cause == Cause::Restart)
    }

    /// The announcements that other nodes are told.
    fn shared(&self) -> impl Iterator<Item = (&Text, &Announcement)> {
        self.words.iter().filter(|(_, word)| !word.is_restored)
    }

    fn put(&mut self, name: &[u8], (ltime, cause): (u64, Cause), until: Instant) {
        self.plan(name, None);
        let word = Announcement {
            ltime,
            cause,
            is_restored: false,
            is_found: false,
            until,
            deadline: until,
            due: None,
            silent: 0,
            answered: 0,
        };
        self.words.insert(name.into(), word);
    }

    /// Sets the time of a member's next step, which is never after its time is over.
    pub(super) fn plan(&mut self, name: &[u8], at: Option<Instant>) {
        let Some(word) = self.words.get_mut(name) else { return };
        let at = at.map(|at| at.min(word.until));
        if let Some(before) = std::mem::replace(&mut word.due, at) {
            self.due.remove(&(before, name.into()));
        }
        self.due.extend(at.map(|at| (at, name.into())));
    }
}

impl Serf {
    /// State of the member with this name, if it has said that it comes back and is not back yet.
    pub(crate) fn absence(&self, name: &[u8]) -> Option<Absence> {
        let cause = self.absences.words.get(name)?.cause;
        let (_, entry) = self.members.entry(name)?;
        match (entry.phase, entry.status, cause) {
            (Phase::Restarting, ..) => Some(Absence::Restarting),
            (Phase::Going, ..) | (Phase::Away, Status::Left, _) => Some(Absence::Away),
            (Phase::Overdue, Status::Failed, Cause::Restart) => Some(Absence::NotRestarted),
            (Phase::Overdue, Status::Failed, _) => Some(Absence::NotBack),
            _ => None,
        }
    }

    /// Handles the word of a member itself, and confirms it.
    pub(super) fn on_absent(&mut self, absent: &Absent<'_>, from: SocketAddr, cx: &mut Cx<'_>) {
        if !self.settings.knows_absences || absent.cause == Cause::Leave || *absent.node == *self.home.name {
            return;
        }
        if let Err(note) = self.members.clock.witness(absent.ltime) {
            return cx.note(note);
        }
        self.changing(absent.node, cx, |serf, cx| serf.on_announcement(absent, Phase::Going, cx));
        self.repeat_force_leave(absent.node, cx);
        let noted = JoinIntent { ltime: absent.ltime, node: &self.home.name };
        send_to_native(from, &Message::Serf(SerfMessage::Noted(noted)), cx);
    }

    /// Takes the words behind a state whose member clock shows `clock`. They must be taken before its intents.
    /// `restarting` has the addresses and tags that go with announced restarts.
    pub(super) fn merge_absentees(
        &mut self,
        Absentees(all): &Absentees<'_>,
        restarting: &[Alive<'_>],
        clock: u64,
        cx: &mut Cx<'_>,
    ) {
        if !self.settings.knows_absences {
            return;
        }
        for absent in all.iter().filter(|absent| absent.ltime < clock) {
            if *absent.node != *self.home.name {
                self.changing(absent.node, cx, |serf, cx| {
                    serf.adopt_restarting(absent, restarting, cx);
                    // The state itself may not list the member as left: see `Entry::is_listed_as_left`.
                    let has_left = absent.cause == Cause::Leave
                        && serf.awaits(absent.node)
                        && serf.is_latest_leave(absent);
                    // Without its absence the member would have failed, until the intents of this state are merged.
                    if has_left || absent.cause == Cause::Leave && serf.members.phase(absent.node).is_open() {
                        let said = IntentTime { ltime: absent.ltime, by: By::Message };
                        drop(serf.members.leave_intent(absent.node, said, None, cx.now));
                    }
                    serf.on_announcement(absent, Phase::Away, cx);
                    // The nodes of the same state did not have the member. From now on its word decides.
                    if has_left {
                        serf.members.vanish_as_left(absent.node, cx.now);
                    } else if serf.awaits(absent.node) && serf.members.phase(absent.node).is_open() {
                        serf.members.vanish(absent.node, cx.now);
                    }
                });
            } else if absent.cause != Cause::Leave && self.leaving.is_here() {
                self.announce_return(absent.ltime, cx);
            }
        }
    }

    /// Whether this node has heard that its earlier process announced an absence.
    pub(super) fn has_returned(&self) -> bool {
        self.absences.has_returned
    }

    /// Ends the absence that an earlier process of this node announced at `ltime`. The join is two steps later, so that it
    /// counts also for nodes that get it from a state.
    fn announce_return(&mut self, ltime: u64, cx: &mut Cx<'_>) {
        self.absences.has_returned = true;
        let next = ltime + 1;
        let is_told = self.members.entry(&self.home.name).is_some_and(|(_, own)| own.ltime > next);
        if !is_told && self.members.clock.witness(next).is_ok() {
            self.announce(cx);
        }
    }

    /// Whether this announcement is later than everything that is known about its member.
    pub(super) fn is_latest(&self, absent: &Absent<'_>) -> bool {
        let rank = |ltime, cause| (ltime, cause != Cause::Leave);
        let is_older = |known: &Announcement| {
            (rank(known.ltime, known.cause), !known.is_restored) < (rank(absent.ltime, absent.cause), true)
        };
        self.members.entry(absent.node).is_none_or(|(_, entry)| !entry.has_joined_after(absent.ltime))
            && self.absences.words.get(absent.node).is_none_or(is_older)
    }

    /// Whether nothing later than this leave is known about its member. Gossip may have brought the same leave already.
    fn is_latest_leave(&self, leave: &Absent<'_>) -> bool {
        let is_same = |known: &Announcement| (known.ltime, known.cause) == (leave.ltime, Cause::Leave);
        self.members.entry(leave.node).is_some_and(|(_, entry)| !entry.has_joined_after(leave.ltime))
            && self
                .absences
                .words
                .get(leave.node)
                .is_none_or(|known| known.ltime < leave.ltime || is_same(known))
    }

    /// Whether the member is absent only according to a restart in the snapshot.
    pub(super) fn has_restored_restart(&self, name: &[u8]) -> bool {
        self.absences.words.get(name).is_some_and(|word| word.is_restored)
            && self.members.phase(name).is_open()
    }

    /// Whether the member is restarting, and states do not say so. Then they must not list it as left either: without the
    /// announcement, a reader would take the leave of the old process for a real one.
    pub(super) fn withholds_restart(&self, name: &[u8]) -> bool {
        self.has_restored_restart(name) && self.members.phase(name) == Phase::Restarting
    }

    /// Takes a word if it is the latest one. `shutdown` is the phase in which a shutdown begins.
    pub(super) fn on_announcement(&mut self, absent: &Absent<'_>, shutdown: Phase, cx: &mut Cx<'_>) {
        let Absent { ltime, node, cause, within_ms } = *absent;
        let Some((_, entry)) = self.members.entry(node) else { return };
        if !self.is_latest(absent) {
            return;
        }
        let within = Duration::from_millis(within_ms);
        let (phase, within) = match cause {
            Cause::Leave => (Phase::None, Duration::ZERO),
            _ if within.is_zero() => (Phase::Overdue, within),
            Cause::Restart => (Phase::Restarting, within.min(limits::RESTART)),
            Cause::Shutdown => (if entry.plain.is_here() { shutdown } else { Phase::Away }, within),
        };
        self.members.set_phase(node, phase, cx.now);
        self.expect(node, (ltime, cause), within, cx);
        match phase {
            _ if *node == *self.home.name => {}
            Phase::Restarting => cx.note(Note::MemberRestarts { name: node.into() }),
            Phase::Going | Phase::Away => cx.note(Note::MemberShutsDown { name: node.into(), within }),
            Phase::None | Phase::Overdue | Phase::Returning | Phase::Back => {}
        }
    }

    /// Keeps the word of a member whose phase is set, and waits so long for it if it is expected.
    pub(super) fn expect(&mut self, name: &[u8], word: (u64, Cause), within: Duration, cx: &mut Cx<'_>) {
        self.absences.put(name, word, cx.now + within);
        match self.members.phase(name) {
            _ if *name == *self.home.name => {}
            Phase::Restarting => {
                let pause = self.restart_probe_interval();
                self.plan_step(name, cx.now + self.settings.probe_interval + cx.rng.duration_below(pause));
            }
            Phase::Going | Phase::Away => self.plan_step(name, Instant::NEVER),
            Phase::None | Phase::Overdue | Phase::Returning | Phase::Back => {}
        }
    }

    /// Handles a leave message about a member. Returns whether it has ended an absence.
    pub(super) fn end_absence(&mut self, name: &[u8], ltime: u64, now: Instant) -> bool {
        let Some((identity, entry)) = self.members.entry(name) else { return false };
        let can_be_absent = self.settings.knows_absences && identity.versions().know_absences();
        let is_latest = self.absences.words.get(name).map_or(can_be_absent, |known| known.ltime < ltime);
        if !is_latest || entry.has_joined_after(ltime) {
            return false;
        }
        let was_open = entry.phase.is_open();
        self.absences.put(name, (ltime, Cause::Leave), now);
        // This may be a copy of a message that still waits for its word (`weigh_leave`).
        if was_open || now >= self.missed_absences.until {
            self.members.set_phase(name, Phase::None, now);
        }
        was_open
    }

    /// Decides whether a new leave message shows at once. A node that has just been restarted may get it before the word
    /// that it belongs to, so there the member stays alive.
    pub(super) fn weigh_leave(&mut self, name: &[u8], now: Instant) {
        if !self.members.phase(name).is_open() && *name != *self.home.name {
            let phase = if now < self.missed_absences.until { Phase::Back } else { Phase::None };
            self.members.set_phase(name, phase, now);
        }
    }

    /// Ends the absence of a member that is here and has said so since. A program that knows no absences cannot be the
    /// one that announced it. A member is not told of a restored restart, so it would never say that this is over.
    pub(super) fn notice_return(&mut self, name: &[u8], cx: &mut Cx<'_>) {
        let Some(word) = self.absences.words.get_mut(name) else { return };
        let Some((identity, entry)) = self.members.entry(name) else { return };

        // The process that was found is still the one that announced the restart, because it leaves with the same time.
        if word.is_restored && entry.plain == Status::Leaving && entry.status_ltime() == word.ltime {
            return self.resume_restart(name, cx.now);
        }

        let is_here = entry.plain.is_here() && entry.memory == Memory::Found;
        let is_another =
            word.is_restored || entry.has_joined_after(word.ltime) || !identity.versions().know_absences();
        if !(entry.phase.is_open() && is_here && is_another) {
            return;
        }
        // The next process has come before the failure of the last one was detected, so this is the only sign of it.
        if !word.is_found
            && matches!(entry.phase, Phase::Restarting | Phase::Going)
            && *name != *self.home.name
        {
            cx.note(Note::MemberRestarted { name: name.into() });
        }
        if entry.phase == Phase::Restarting {
            self.members.set_phase(name, Phase::Returning, cx.now);
            word.until = cx.now + self.settings.probe_interval.saturating_mul(RETURN);
            self.plan_step(name, Instant::NEVER);
        } else {
            self.members.set_phase(name, Phase::Back, cx.now);
            self.absences.plan(name, None);
        }
    }

    /// Expects a member again that goes after its restored restart seemed to be over. Without a later join, the report
    /// that it was alive may have been about the process that announced the restart.
    pub(super) fn resume_restart(&mut self, name: &[u8], now: Instant) {
        let Some(word) = self.absences.words.get_mut(name) else { return };
        let Some((identity, entry)) = self.members.entry(name) else { return };

        let seemed_over = word.is_restored && entry.plain.is_here() && !entry.phase.is_open();
        let is_another = entry.has_joined_after(word.ltime) || !identity.versions().know_absences();
        if seemed_over && !is_another && now < word.deadline {
            word.until = word.deadline;
            self.members.set_phase(name, Phase::Restarting, now);
            self.plan_step(name, now + self.settings.probe_interval);
        }
    }

    /// Has the snapshot say whether this member is absent.
    pub(super) fn store_absence(&mut self, seen: &MemberSnapshot, cx: &mut Cx<'_>) {
        let name = seen.identity.name();
        let Some(word) = self.absences.words.get(name) else { return };
        let is_kept = self.members.phase(name) == Phase::Restarting
            || (self.members.phase(name).is_open() && !seen.status.is_here());
        let left = word.until.since(cx.now).as_millis().div_ceil(1000) as u64;
        let kept = is_kept.then(|| Details {
            until: if cx.date > 0 { cx.date.saturating_add(left) } else { 0 },
            announced: word.ltime,
            is_shutdown: word.cause == Cause::Shutdown,
            ..Details::default()
        });
        self.snapshot.on_absence(seen, kept, cx);
    }

    /// The words that a state of this extent carries: open absences, and leaves, which may end the absences that a
    /// reader still knows.
    pub(super) fn absentees(&self, extent: &Extent, now: Instant) -> Absentees<'_> {
        let told =
            self.absences.shared().filter(|(name, _)| extent.holds(name)).filter_map(|(name, word)| {
                let phase = self.members.phase(name);
                let has_left = word.cause == Cause::Leave && self.members.plain(name) == Status::Left;
                let left = if phase.is_expected() { word.until.since(now).as_millis().max(1) } else { 0 };
                let within_ms = u64::try_from(left).unwrap_or(u64::MAX);
                (phase.is_open() || has_left).then_some(Absent {
                    ltime: word.ltime,
                    node: name,
                    cause: word.cause,
                    within_ms,
                })
            });
        Absentees(told.collect())
    }

    /// Names of the members that are known to be restarting, sorted.
    pub(super) fn restarting(&self) -> impl Iterator<Item = &Text> {
        self.absences
            .shared()
            .map(|(name, _)| name)
            .filter(|name| self.members.phase(name) == Phase::Restarting)
    }

    /// Fingerprints of the open absences, by name. With them a comparison finds a word that one side has missed.
    pub(super) fn absence_fingerprints(&self) -> impl Iterator<Item = (&[u8], u64)> {
        let open = self.absences.shared().filter(|(name, _)| self.members.phase(name).is_open());
        open.map(|(name, word)| (name.as_bytes(), xxh64(name, !word.ltime)))
    }

    /// Sets the time of the next step for a member that is expected.
    pub(super) fn plan_step(&mut self, name: &[u8], at: Instant) {
        self.absences.plan(name, Some(at));
        self.await_steps();
    }

    fn await_steps(&mut self) {
        if let Some((at, _)) = self.absences.due.first() {
            self.timers.set(Due::Absence, *at);
        }
    }

    /// Takes the steps that are due.
    pub(super) fn on_absence_due(&mut self, swim: &mut Swim, cx: &mut Cx<'_>) {
        while let Some((_, name)) = self.absences.due.first().filter(|(at, _)| *at <= cx.now).cloned() {
            if self.absences.words[&name].until <= cx.now {
                self.on_overdue(&name, cx);
            } else {
                self.probe_restarting(&name, swim, cx);
            }
        }
        self.await_steps();
    }

    /// Stops waiting for a member.
    pub(super) fn on_overdue(&mut self, name: &[u8], cx: &mut Cx<'_>) {
        self.absences.plan(name, None);
        let phase = match self.members.phase(name) {
            Phase::Returning => Phase::Back,
            phase if phase.is_expected() => Phase::Overdue,
            phase => phase,
        };
        self.changing(name, cx, |serf, cx| serf.members.set_phase(name, phase, cx.now));
    }
}

#[cfg(test)]
mod tests {
    use super::super::presence::Source;
    use super::super::tests::alone;
    use super::*;
    use crate::identity::Identity;
    use crate::member::{Versions, WireAddr};
    use crate::wire::message::LeaveIntent;
    use crate::wire::serf::decode_with_rest;

    const ANNOUNCED: u64 = 5;

    #[derive(Clone, Copy)]
    enum Step {
        Found,
        Joins(u64),
        Leaves(u64),
        Wait(Duration),
    }

    /// The status of a member whose restart is in the snapshot, if it is lost after these steps.
    fn status_when_lost(steps: &[Step]) -> Status {
        alone(|serf, cx| {
            let node = b"b";
            let addr = WireAddr::from_ip([127, 0, 0, 2].into());
            let member = Identity::new(node, addr, 7946, Versions::agent(5), Identity::NO_TAGS);
            serf.members.restore(member.clone(), (Status::Alive, Phase::Restarting), cx.now.into());
            serf.expect(node, (ANNOUNCED, Cause::Restart), limits::RESTART, cx);
            serf.absences.get_mut(node).expect("the member is expected").is_restored = true;

            for step in steps {
                match *step {
                    Step::Found => serf.on_joined(&member, cx),
                    Step::Joins(ltime) => {
                        serf.on_join_intent(&JoinIntent { ltime, node }, Source::Message, cx);
                    }
                    Step::Leaves(ltime) => {
                        serf.on_leave_intent(&LeaveIntent { ltime, node, prune: false }, Source::Message, cx);
                    }
                    Step::Wait(time) => {
                        cx.now = Instant::ORIGIN + time;
                        serf.on_overdue(node, cx);
                    }
                }
            }
            serf.on_lost(&member, cx);

            assert_eq!(serf.restarting().count(), 0, "the restart is not passed on");
            let status = serf.members.status(node);
            assert_eq!(serf.absence(node), (status == Status::Alive).then_some(Absence::Restarting));
            assert_eq!(lists_a_leave(serf, cx.now), status == Status::Left, "the state agrees");
            status
        })
    }

    fn lists_a_leave(serf: &Serf, now: Instant) -> bool {
        let mut bytes = Vec::new();
        serf.encode_state(&Extent::Whole, now, &mut bytes);
        let Ok((SerfMessage::PushPull(state), _)) = decode_with_rest(&bytes) else {
            panic!("this is no state: {bytes:?}");
        };
        !state.left_members.is_empty()
    }

    #[test]
    fn awaited_member_that_announces_a_shutdown_is_leaving() {
        alone(|serf, cx| {
            let node = b"b";
            let addr = WireAddr::from_ip([127, 0, 0, 2].into());
            let member = Identity::new(node, addr, 7946, Versions::ours(5), Identity::NO_TAGS);
            serf.members.restore(member.clone(), (Status::Alive, Phase::None), cx.now.into());

            let absent = Absent { ltime: ANNOUNCED, node, cause: Cause::Shutdown, within_ms: 60_000 };
            serf.on_absent(&absent, member.socket_addr(), cx);

            assert!(serf.awaits(node));
            assert_eq!(
                (serf.members.status(node), serf.absence(node)),
                (Status::Leaving, Some(Absence::Away))
            );
        });
    }

    #[test]
    fn restored_restart_outlasts_only_its_own_leave() {
        for (ltime, status) in [(ANNOUNCED, Status::Alive), (ANNOUNCED + 3, Status::Left)] {
            assert_eq!(status_when_lost(&[Step::Found, Step::Leaves(ltime)]), status);
            assert_eq!(status_when_lost(&[Step::Leaves(ltime), Step::Found]), status);
        }
    }

    #[test]
    fn restored_restart_resumes_until_a_join_or_its_deadline() {
        let soon = Step::Wait(Duration::from_secs(3));

        assert_eq!(status_when_lost(&[Step::Found, soon]), Status::Alive);
        assert_eq!(status_when_lost(&[Step::Found, Step::Joins(ANNOUNCED + 2), soon]), Status::Failed);
        assert_eq!(status_when_lost(&[Step::Found, Step::Wait(limits::RESTART)]), Status::Failed);
    }
}
