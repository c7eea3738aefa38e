//! The Serf layer's part of a full exchange: clocks, intents and recent events (gossip.md 13.13).
//!
//! A state is accepted as a whole or not at all: everything that can make it invalid is checked before anything
//! changes. The invariant: merging a state moves no clock further than the clocks in it allow, however many times it
//! holds.

use std::collections::BTreeMap;

use super::Serf;
use super::presence::Source;
use crate::cx::Cx;
use crate::limits;
use crate::note::Note;
use crate::swim::{Extent, Sums, group};
use crate::time::{Duration, Instant, Moment};
use crate::wire::message::{EventSlot, JoinIntent, LeaveIntent, Offer, SerfMessage, SerfState, UserEvent};
use crate::wire::native;
use crate::wire::serf::{decode_with_rest, encode_serf};

impl Serf {
    /// Appends the part of the state that `extent` asks for; for a [summary](Extent::Summary) that is [`Sums`].
    pub(crate) fn encode_state(&self, extent: &Extent, now: Instant, out: &mut Vec<u8>) {
        if let Extent::Summary { groups } = extent {
            let mut sums = vec![0; *groups];
            for (identity, entry) in self.members.entries() {
                sums[group(identity.name(), *groups)] ^= entry.fingerprint(identity.name(), true) as u32;
            }
            for (name, fingerprint) in self.absence_fingerprints() {
                sums[group(name, *groups)] ^= fingerprint as u32;
            }
            return native::append(&Sums { groups: sums, events: self.events.sums() }, out);
        }
        let wanted = || self.members.entries().filter(|(identity, _)| extent.holds(identity.name()));
        let status_ltimes =
            wanted().map(|(identity, entry)| (identity.name(), entry.status_ltime())).collect();
        let left = wanted().filter(|(identity, entry)| {
            entry.is_listed_as_left() && !self.withholds_restart(identity.name())
        });
        let is_wanted = self.events.wanted_in(extent);
        let mut ages = Vec::new();
        let slots = self.events.slots().filter_map(|slot| {
            let events = slot.items.iter().filter(|event| is_wanted(slot.ltime, event));
            let last = events.clone().map(|event| event.fired).max().filter(|_| self.settings.knows_absences);
            ages.extend(last.map(|fired| fired.until(now).as_secs() as u32));
            let events: Vec<_> =
                events.map(|event| (event.name.as_bytes(), event.payload.as_deref())).collect();
            (!events.is_empty()).then_some(EventSlot { ltime: slot.ltime, events })
        });
        let state = SerfState {
            ltime: self.members.clock.time(),
            event_ltime: self.events.clock.time(),
            query_ltime: self.incoming_queries.clock.time(),
            status_ltimes,
            left_members: left.map(|(identity, _)| identity.name()).collect(),
            events: slots.collect(),
        };
        encode_serf(&SerfMessage::PushPull(state), out);
        native::encode_trailer(&self.absentees(extent, now), &self.testimony(extent, now), &ages, out);
    }

    /// Merges a peer's state. Nothing of it is gossiped, because every node gets it by exchanges of its own.
    pub(super) fn merge_state(&mut self, bytes: &[u8], join: bool, cx: &mut Cx<'_>) {
        let (mut state, rest) = match decode_with_rest(bytes) {
            Ok((SerfMessage::PushPull(state), rest)) => (state, rest),
            Ok(_) => return cx.note(Note::SerfMalformed { why: "push/pull without a state".to_owned() }),
            Err(error) => return cx.note(Note::SerfMalformed { why: error.to_string() }),
        };
        if !is_sound(&state) {
            return cx.note(Note::SerfMalformed {
                why: "state contains Lamport times ahead of its own clocks".to_owned(),
            });
        }
        let is_of_before = self.is_of_before(&state, join, cx.now);
        // A clock shows the time of the next message; the peer has seen the one before.
        let clocks = [
            (&mut self.members.clock, state.ltime.saturating_sub(1)),
            (&mut self.events.clock, state.event_ltime.saturating_sub(1)),
            (&mut self.incoming_queries.clock, state.query_ltime.saturating_sub(1)),
        ];
        if let Some(note) = clocks.iter().find_map(|(clock, seen)| clock.can_follow(*seen).err()) {
            return cx.note(note);
        }
        for (clock, seen) in clocks {
            clock.follow(seen).expect("the clock has just accepted this time");
        }
        let too_long = drop_long_names(&mut state);
        if too_long > 0 {
            let why = format!("state contains {too_long} node names that exceed the maximum length");
            cx.note(Note::SerfMalformed { why });
        }
        if is_of_before {
            if self.is_foreign_to_companions(&state, cx.now) {
                self.notify_companions(&state, cx);
            }
            self.begin_at(state.event_ltime, cx.now);
        }
        if !self.join_time.is_own_state(bytes) {
            self.join_time.end();
        }
        let times = std::mem::take(&mut state.status_ltimes);
        if is_of_before {
            self.note_absent_members(times.iter().map(|(name, _)| *name));
        }
        self.members.share(times.iter().map(|(name, _)| *name));
        let (absentees, testimony, ages) = native::decode_trailer(rest);
        if testimony.is_complete {
            self.on_complete_state(times.iter().map(|(name, _)| *name), cx.now);
        }
        self.merge_absentees(&absentees, &testimony.restarting, state.ltime, cx);
        self.merge_intents(times, &state.left_members, cx);
        self.merge_failures(&testimony.failed, cx);
        self.merge_events(&state.events, &ages, cx);
        // The peer knows no other events from before this time.
        self.sequence.skip_to(state.event_ltime);
        self.deliver_ready(cx);
    }

    fn merge_events(&mut self, slots: &[EventSlot<'_>], ages: &[u32], cx: &mut Cx<'_>) {
        let ages = ages
            .iter()
            .map(|age| Duration::from_secs((*age).into()))
            .chain(std::iter::repeat(Duration::ZERO));
        let mut slots: Vec<_> = slots.iter().zip(ages).collect();
        // They come in the order of the peer's ring, which may begin at any time.
        slots.sort_by_key(|(slot, _)| slot.ltime);
        if let Some((old, _)) = slots.iter().rfind(|(_, age)| self.predates_node(*age, cx.now))
            && self.events.accepts(old.ltime)
        {
            self.begin_at(old.ltime + 1, cx.now);
        }
        for (EventSlot { ltime, events }, age) in slots {
            for &(name, payload) in events {
                let event = UserEvent { ltime: *ltime, name, payload, coalesce: false };
                self.on_user_event(&event, Source::State, cx);
                if !age.is_zero() {
                    self.events.backdate(Offer::of(&event), Moment::before(cx.now, age));
                }
            }
        }
    }

    fn merge_intents<'s>(&mut self, mut joined: Vec<(&'s [u8], u64)>, left: &[&'s [u8]], cx: &mut Cx<'_>) {
        // Villein's nodes send them sorted. If a name is there twice, its last time counts.
        if !left.is_empty() || !joined.is_sorted_by(|one, next| one.0 < next.0) {
            let mut times: BTreeMap<&[u8], u64> = joined.into_iter().collect();
            for node in left {
                // The peer's time counts as that of a join, and the leave is the next step.
                let ltime = times.remove(node).unwrap_or(0).saturating_add(1);
                self.on_leave_intent(&LeaveIntent { ltime, node, prune: false }, Source::State, cx);
                self.on_reported_left(node, cx);
            }
            joined = times.into_iter().collect();
        }
        self.members.retain_news(&mut joined);
        for (node, ltime) in joined {
            self.on_join_intent(&JoinIntent { ltime, node }, Source::State, cx);
        }
    }
}

/// Removes entries with names that are too long for this program, and returns their number. The rest of the state
/// counts, because other nodes may have admitted such a node.
fn drop_long_names(state: &mut SerfState<'_>) -> usize {
    let count = |state: &SerfState<'_>| state.status_ltimes.len() + state.left_members.len();
    let before = count(state);
    state.status_ltimes.retain(|(name, _)| name.len() <= limits::NAME);
    state.left_members.retain(|name| name.len() <= limits::NAME);
    before - count(state)
}

/// Whether all times are earlier than the clock that comes with them. That is true for every correct node: its clock is
/// later than everything that it has seen, and starts at 1.
fn is_sound(state: &SerfState<'_>) -> bool {
    let (members, events) = (state.ltime.max(1), state.event_ltime.max(1));
    state.status_ltimes.iter().all(|(_, ltime)| *ltime < members)
        && state.events.iter().all(|slot| slot.ltime < events)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broadcast::SerfQueue;
    use crate::config::Config;
    use crate::identity::Identity;
    use crate::member::{Status, Versions, WireAddr};
    use crate::serf::intents::{By, IntentTime};
    use crate::serf::members::Verdict;
    use crate::time::Instant;
    use crate::wire::message::EventSums;

    /// Node `a`, with the members `a` and `b`. It has been in their cluster for long.
    fn serf() -> Serf {
        let config = Config::new("a".into(), WireAddr::from_ip([127, 0, 0, 1].into()), 7946);
        let mut serf = Serf::new(&config, crate::snapshot::Snapshot::default(), Instant::ORIGIN);
        for name in ["a", "b"] {
            let identity =
                Identity::new(name.as_bytes(), config.addr, config.port, Versions::ours(5), &[0xff, 0x80]);
            assert!(serf.members.appear(identity, Instant::ORIGIN));
        }
        serf.join_time.end();
        serf
    }

    /// Merges a state, and returns the names of the notes. The state must not cause gossip about events.
    fn merge(serf: &mut Serf, state: SerfState<'_>, join: bool) -> Vec<&'static str> {
        let mut bytes = Vec::new();
        encode_serf(&SerfMessage::PushPull(state), &mut bytes);
        merge_bytes(serf, &bytes, join)
    }

    fn merge_bytes(serf: &mut Serf, bytes: &[u8], join: bool) -> Vec<&'static str> {
        crate::serf::tests::alone(|_, cx| {
            serf.merge_state(bytes, join, cx);
            assert_eq!(cx.broadcasts.depth(SerfQueue::Events), 0);
            let note =
                |action| if let crate::io::Action::Note(note) = action { Some(note.name()) } else { None };
            cx.out.actions().filter_map(note).collect()
        })
    }

    fn times(serf: &Serf) -> [u64; 3] {
        [serf.members.clock.time(), serf.events.clock.time(), serf.incoming_queries.clock.time()]
    }

    #[test]
    fn clocks_catch_up_and_do_not_overtake() {
        let mut serf = serf();
        let state = SerfState { ltime: 7, event_ltime: 0, query_ltime: 3, ..SerfState::default() };
        assert!(merge(&mut serf, state, false).is_empty());
        assert_eq!(times(&serf), [7, 1, 3]);
        // A state with one impossible clock is not merged at all.
        for (ltime, event_ltime, query_ltime) in [(u64::MAX, 9, 9), (9, u64::MAX, 9), (9, 9, u64::MAX)] {
            let state = SerfState {
                ltime,
                event_ltime,
                query_ltime,
                status_ltimes: vec![(b"b", 5)],
                left_members: vec![b"b"],
                ..SerfState::default()
            };
            assert_eq!(merge(&mut serf, state, false), ["ClockJump"]);
            assert_eq!((times(&serf), serf.members.status(b"b")), ([7, 1, 3], Status::Alive));
        }
    }

    /// One event may move the clocks of all nodes that are there by the largest step for an event.
    #[test]
    fn new_and_lagging_nodes_adopt_distant_clocks() {
        let (mut one, mut newcomer, mut laggard) = (serf(), serf(), serf());
        for serf in [&mut one, &mut laggard] {
            serf.events.clock.witness(4).unwrap();
        }
        one.events.clock.witness(5).unwrap();
        for clock in [&mut one.events.clock, &mut one.incoming_queries.clock] {
            for _ in 0..1000 {
                clock.witness(clock.time() + limits::CLOCK_JUMP).unwrap();
            }
        }
        let mut bytes = Vec::new();
        one.encode_state(&Extent::Whole, Instant::ORIGIN, &mut bytes);
        for serf in [&mut newcomer, &mut laggard] {
            assert!(merge_bytes(serf, &bytes, false).is_empty());
            assert_eq!(times(serf), times(&one));
        }
        let file = format!("event-clock: {}\n", one.events.clock.time() - 1);
        let restored = crate::snapshot::Restored::parse(file.as_bytes(), false);
        let config = Config::new("a".into(), WireAddr::from_ip([127, 0, 0, 1].into()), 7946);
        let again = Serf::new(&config, restored.into(), Instant::ORIGIN);
        assert_eq!(again.events.clock.time(), one.events.clock.time());
    }

    #[test]
    fn a_state_with_times_beyond_its_clocks_is_refused() {
        let mut serf = serf();
        let slot = |ltime| EventSlot { ltime, events: vec![(&b"x"[..], None)] };
        let state = |status, event| SerfState {
            ltime: 7,
            event_ltime: 7,
            status_ltimes: vec![(&b"b"[..], status)],
            events: vec![slot(event)],
            ..SerfState::default()
        };
        for (status, event) in [(7, 3), (limits::CLOCK_JUMP, 3), (3, 7)] {
            assert_eq!(merge(&mut serf, state(status, event), false), ["SerfMalformed"]);
            assert_eq!(times(&serf), [1, 1, 1], "nothing has moved");
        }
        // Each entry is within reach of the one before; together they would use up the range.
        let names: Vec<String> = (0..1000).map(|number| format!("n{number:04}")).collect();
        let ladder = (1..).map(|step: u64| step * limits::CLOCK_JUMP);
        let status_ltimes = names.iter().map(String::as_bytes).zip(ladder).collect();
        let state_of_steps = SerfState { ltime: 7, status_ltimes, ..SerfState::default() };
        assert_eq!(merge(&mut serf, state_of_steps, false), ["SerfMalformed"]);
        assert_eq!(times(&serf), [1, 1, 1]);
        assert!(merge(&mut serf, state(6, 6), false).is_empty());
        assert_eq!(times(&serf), [7, 7, 1]);
    }

    #[test]
    fn left_members_count_one_lamport_time_later() {
        let mut serf = serf();
        let left = |ltime| SerfState {
            ltime: ltime + 1,
            status_ltimes: vec![(&b"b"[..], ltime)],
            left_members: vec![b"b"],
            ..SerfState::default()
        };
        let joined = |ltime| SerfState { left_members: Vec::new(), ..left(ltime) };
        assert!(merge(&mut serf, joined(5), false).is_empty());
        assert!(merge(&mut serf, left(4), false).is_empty());
        assert_eq!(serf.members.plain(b"b"), Status::Alive);
        assert!(merge(&mut serf, left(5), false).is_empty());
        assert_eq!((serf.members.plain(b"b"), serf.members.clock.time()), (Status::Leaving, 7));
        assert!(merge(&mut serf, joined(5), false).is_empty());
        assert_eq!(serf.members.plain(b"b"), Status::Leaving);
        assert!(merge(&mut serf, joined(6), false).is_empty());
        assert_eq!(serf.members.plain(b"b"), Status::Alive);
        assert!(merge(&mut serf, left(5), false).is_empty());
        assert_eq!(serf.members.plain(b"b"), Status::Alive, "that leave was before");
        // This node has not left, whatever others think.
        let own = SerfState { left_members: vec![b"a"], ..SerfState::default() };
        assert_eq!(merge(&mut serf, own, false), ["RefutedLeave"]);
        assert_eq!(serf.members.status(b"a"), Status::Alive);
    }

    #[test]
    fn leave_outlasts_the_time_that_a_peer_has_concluded_from_it() {
        let mut serf = serf();
        let state = |ltime| SerfState {
            ltime: ltime + 1,
            status_ltimes: vec![(&b"b"[..], ltime)],
            ..SerfState::default()
        };
        let lists_a_leave = |serf: &Serf| serf.members.entries().any(|(_, entry)| entry.is_listed_as_left());
        merge(&mut serf, SerfState { left_members: vec![b"b"], ..state(5) }, false);
        serf.members.vanish(b"b", Instant::ORIGIN);

        merge(&mut serf, state(6), false);
        assert!(lists_a_leave(&serf));
        merge(&mut serf, state(7), false);
        assert!(!lists_a_leave(&serf), "a later time is a join");
    }

    #[test]
    fn concluded_leave_is_not_passed_on_as_a_return() {
        let (mut informed, mut unaware) = (serf(), serf());
        let left = || SerfState {
            ltime: 6,
            status_ltimes: vec![(&b"b"[..], 5)],
            left_members: vec![b"b"],
            ..SerfState::default()
        };
        merge(&mut informed, left(), false);
        assert_eq!(informed.members.plain(b"b"), Status::Leaving);

        let mut bytes = Vec::new();
        informed.encode_state(&Extent::Whole, Instant::ORIGIN, &mut bytes);
        merge_bytes(&mut unaware, &bytes, false);
        unaware.members.vanish(b"b", Instant::ORIGIN);
        assert_eq!(unaware.members.status(b"b"), Status::Failed);

        merge(&mut unaware, left(), false);
        assert_eq!(unaware.members.status(b"b"), Status::Left);
    }

    #[test]
    fn foreign_time_about_this_node_is_refuted_once() {
        let mut serf = serf();
        let state = || SerfState { ltime: 8, status_ltimes: vec![(b"a", 7)], ..SerfState::default() };
        assert_eq!(merge(&mut serf, state(), false), ["RefutedTime"]);
        assert_eq!(serf.members.clock.time(), 9);
        assert!(merge(&mut serf, state(), false).is_empty());
        let echo = SerfState { ltime: 9, status_ltimes: vec![(b"a", 8)], ..SerfState::default() };
        assert!(merge(&mut serf, echo, false).is_empty());
        assert_eq!(serf.members.clock.time(), 9);
    }

    #[test]
    fn push_pull_sends_only_differing_events() {
        let long = vec![b'x'; 2000];
        let event = |ltime| EventSlot { ltime, events: vec![(b"e", (ltime % 2 == 0).then_some(&long[..]))] };
        let all = |but: Option<u64>| {
            let events = (1..300).filter(|ltime| Some(*ltime) != but).map(event).collect();
            SerfState { event_ltime: 300, events, ..SerfState::default() }
        };
        let (mut one, mut other) = (serf(), serf());
        assert!(merge(&mut one, all(None), false).is_empty());
        assert!(merge(&mut other, all(Some(151)), false).is_empty());
        let part_for = |teller: &Serf, events| {
            let mut bytes = Vec::new();
            teller.encode_state(
                &Extent::Part { groups: 1, wanted: vec![], events },
                Instant::ORIGIN,
                &mut bytes,
            );
            bytes
        };
        let told = |bytes: &[u8]| match crate::wire::serf::decode_serf(bytes) {
            Ok(SerfMessage::PushPull(state)) => {
                state.events.iter().map(|slot| slot.ltime).collect::<Vec<_>>()
            }
            other => panic!("{other:?}"),
        };
        assert!(told(&part_for(&one, None)).is_empty());
        let bytes = part_for(&one, Some(other.events.sums()));
        let times: Vec<u64> = (128..160).filter(|ltime| ltime % 2 == 1).collect();
        assert_eq!(told(&bytes), times);
        assert!(merge_bytes(&mut other, &bytes, false).is_empty());
        assert!(told(&part_for(&other, Some(one.events.sums()))).is_empty());
        let newcomer = EventSums { from: 150, parts: vec![] };
        assert_eq!(told(&part_for(&one, Some(newcomer))), (150..300).collect::<Vec<u64>>());
    }

    #[test]
    fn encoded_state_merges_on_another_node() {
        let mut one = serf();
        let events =
            (3..6).map(|ltime| EventSlot { ltime, events: vec![(b"deploy", None), (b"x", Some(b"1"))] });
        let state = SerfState { event_ltime: 6, events: events.collect(), ..SerfState::default() };
        assert!(merge(&mut one, state, false).is_empty());
        let mut bytes = Vec::new();
        one.encode_state(&Extent::Whole, Instant::ORIGIN, &mut bytes);
        let mut other = serf();
        assert!(merge_bytes(&mut other, &bytes, true).is_empty());
        assert_eq!(times(&other), times(&one));
        let mut again = Vec::new();
        other.encode_state(&Extent::Whole, Instant::ORIGIN, &mut again);
        assert_eq!(again, bytes);
        assert_eq!(other.events.slots().count(), 3);
    }

    #[test]
    fn invalid_node_names_are_skipped() {
        let mut serf = serf();
        let in_state = |ltime| IntentTime { ltime, by: By::State };
        let (long, longest) = (vec![b'x'; limits::NAME + 1], vec![b'x'; limits::NAME]);
        let state = SerfState {
            ltime: 6,
            status_ltimes: vec![(&long, 5), (b"b", 5), (&longest, 5)],
            left_members: vec![&long, b"b"],
            ..SerfState::default()
        };
        assert_eq!(merge(&mut serf, state, false), ["SerfMalformed"]);
        assert_eq!(serf.members.plain(b"b"), Status::Leaving);
        assert_eq!(serf.members.join_intent(&longest, in_state(1), None, Instant::ORIGIN), Ok(Verdict::Old));
        let unknown = serf.members.join_intent(&long, in_state(1), None, Instant::ORIGIN);
        assert_eq!(unknown, Ok(Verdict::Remembered));
    }

    #[test]
    fn malformed_state_is_logged() {
        let mut serf = serf();
        assert_eq!(merge_bytes(&mut serf, &[2, 0xc1], false), ["SerfMalformed"]);
        assert_eq!(merge_bytes(&mut serf, &[1, 0x80], false), ["SerfMalformed"]);
        let state = |ltime| SerfState {
            event_ltime: ltime + 1,
            events: vec![EventSlot { ltime, events: vec![(&b"x"[..], None)] }],
            ..SerfState::default()
        };
        assert!(merge(&mut serf, state(1 + limits::EVENT_BUFFER as u64 * 2), false).is_empty());
        assert_eq!(merge(&mut serf, state(1), false), ["EventTooOld"]);
    }
}
