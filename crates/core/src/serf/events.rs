//! Custom events: a user fires an event at one node, and every node delivers it once (gossip.md 13.9).

use super::Serf;
use super::clock::Clock;
use super::presence::Source;
use super::ring::{Heard, Ring, Slot};
use crate::broadcast::SerfQueue;
use crate::command::{CommandError, CommandId, Reply, Size};
use crate::cx::Cx;
use crate::limits;
use crate::member::Event;
use crate::metric::Metric;
use crate::note::Note;
use crate::snapshot::Delivered;
use crate::swim::{Extent, Swim};
use crate::text::Text;
use crate::time::{Instant, Moment};
use crate::wire::message::{EventSums, Offer, SerfMessage, UserEvent, View};
use std::ops::Range;

/// Name and payload of one event.
#[derive(Clone, Debug)]
pub(super) struct Custom {
    pub(super) name: Text,
    pub(super) payload: Option<Box<[u8]>>,
    /// Fingerprint, as in [`Offer`].
    print: u32,
    /// Whether receivers may merge the event with others of its name.
    coalesce: bool,
    /// The event is known from another node's state, and not from gossip yet.
    is_learnt: bool,
    /// The event was fired no later than this.
    pub(super) fired: Moment,
}

/// Meaning of an event for this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum News {
    /// The event is new, and the application must be told.
    Now,
    /// The event is from before this node's time. It is remembered so that nodes can compare what they know.
    OfBefore,
    /// The event is not new.
    None,
}

/// The event clock, and the events of the last Lamport times.
#[derive(Clone, Debug)]
pub(super) struct Events {
    pub(super) clock: Clock,
    /// The events that were delivered before this node was restarted.
    resumed: Delivered,
    /// Events of earlier times are from before this node's time if they come from a state. They are remembered, and not
    /// delivered.
    began: u64,
    ring: Ring<Custom>,
    /// The part of [`View`] that is about events. It covers all remembered events since its first time, including those
    /// that arrived after it was last requested. Its newest time is 0 if it must be computed again.
    recent: View,
}

/// Number of Lamport times that a view of the events covers: more than are under way at once.
const VIEW: u64 = 64;

/// The first time that a view at this time covers.
fn view_start(event_ltime: u64) -> u64 {
    event_ltime.saturating_sub(VIEW)
}

impl Custom {
    fn new(event: &UserEvent<'_>) -> Custom {
        let Offer { print, .. } = Offer::of(event);
        let (name, payload) = (event.name.into(), event.payload.map(Box::from));
        Custom {
            name,
            payload,
            print,
            coalesce: event.coalesce,
            is_learnt: false,
            fired: Instant::NEVER.into(),
        }
    }

    /// Number of the [part](EventSums::part) of the memory to which the event belongs.
    fn part(&self, ltime: u64) -> usize {
        EventSums::part(ltime, self.payload.as_deref().map_or(0, <[u8]>::len))
    }
}

impl Events {
    pub(super) fn new() -> Events {
        Events {
            clock: Clock::new("event"),
            resumed: Delivered::default(),
            began: 0,
            ring: Ring::new(),
            recent: View::default(),
        }
    }

    /// Records which events were delivered before this node was restarted.
    pub(super) fn resume_after(&mut self, delivered: Delivered) -> Result<(), Note> {
        self.clock.follow(delivered.last())?;
        self.resumed = delivered;
        Ok(())
    }

    /// Remembered events, in the order of the ring.
    pub(super) fn slots(&self) -> impl Iterator<Item = &Slot<Custom>> {
        self.ring.slots()
    }

    /// Summary of the recent events.
    pub(super) fn view(&mut self) -> View {
        let now = self.clock.time();
        if self.recent.event_ltime == now {
            return self.recent;
        }
        let View { event_ltime: before, events: known, .. } = self.recent;
        let (first, since) = (view_start(before), view_start(now));
        let events = if before == 0 || since.saturating_sub(first) > VIEW {
            self.prints(since..now)
        } else {
            // The view already includes the events that arrived in the meantime.
            known ^ self.prints(first..since)
        };
        self.recent = View { members: 0, event_ltime: now, events };
        self.recent
    }

    /// Summary of all remembered events.
    pub(super) fn sums(&self) -> EventSums {
        let mut parts = vec![0; EventSums::PARTS];
        for slot in self.ring.slots() {
            for event in &slot.items {
                parts[event.part(slot.ltime)] ^= event.print;
            }
        }
        parts.truncate(parts.iter().rposition(|sum| *sum != 0).map_or(0, |last| last + 1));
        EventSums { from: self.ring.floor(), parts }
    }

    /// Returns a function that says which events a peer must get.
    pub(super) fn wanted_in<'e>(&self, extent: &'e Extent) -> impl Fn(u64, &Custom) -> bool + use<'e> {
        let ours = self.sums();
        move |ltime, event| match extent {
            Extent::Part { events: None, .. } => false,
            Extent::Part { events: Some(theirs), .. } => {
                ltime >= theirs.from && ours.differ(theirs, event.part(ltime))
            }
            Extent::Whole | Extent::Summary { .. } => true,
        }
    }

    /// Name of the event of this time that arrived last. It shares the memory of the remembered name.
    fn latest(&self, ltime: u64) -> Option<Text> {
        let slot = self.ring.slots_of(ltime..ltime.saturating_add(1)).next()?;
        slot.items.last().map(|event| event.name.clone())
    }

    /// Records that the last event of this time comes from a state.
    fn learn_last(&mut self, ltime: u64) {
        if let Some(event) = self.ring.heard_at(ltime).last_mut() {
            event.is_learnt = true;
        }
    }

    /// Records that a remembered event was fired no later than this.
    pub(super) fn backdate(&mut self, Offer { ltime, print }: Offer, fired: Moment) {
        for event in self.ring.heard_at(ltime).iter_mut().filter(|event| event.print == print) {
            event.fired = event.fired.min(fired);
        }
    }

    /// Whether events of this time are delivered if they come from a state.
    pub(super) fn accepts(&self, ltime: u64) -> bool {
        ltime >= self.began
    }

    /// Whether gossip now brings an event for the first time that is known from a state. Such an event is passed on
    /// like all others, because the nodes that send it wait until it comes back.
    pub(super) fn take_first_gossip(&mut self, offer: Offer) -> bool {
        let mut learnt = self.ring.heard_at(offer.ltime).iter_mut().filter(|event| event.is_learnt);
        learnt
            .find(|event| event.print == offer.print)
            .is_some_and(|event| std::mem::take(&mut event.is_learnt))
    }

    /// Combined fingerprint of all remembered events of these times.
    fn prints(&self, ltimes: Range<u64>) -> u32 {
        self.ring.slots_of(ltimes).flat_map(|slot| &slot.items).fold(0, |sum, event| sum ^ event.print)
    }

    /// From now on, events from before `ltime` are not delivered if they come from a state.
    pub(super) fn ignore_gossip_before(&mut self, ltime: u64) {
        self.began = self.began.max(ltime);
    }

    /// The event with this time and fingerprint, if it is remembered.
    pub(super) fn find(&self, offer: Offer) -> Option<UserEvent<'_>> {
        let Offer { ltime, print } = offer;
        let slot = self.ring.slots_of(ltime..ltime.saturating_add(1)).next()?;
        let Custom { name, payload, coalesce, .. } = slot.items.iter().find(|event| event.print == print)?;
        Some(UserEvent { ltime, name, payload: payload.as_deref(), coalesce: *coalesce })
    }

    /// Whether this event would be new.
    pub(super) fn lacks(&self, offer: Offer) -> bool {
        let oldest = self.clock.time().saturating_sub(limits::EVENT_BUFFER as u64);
        offer.ltime >= oldest && !self.resumed.contains(offer) && self.find(offer).is_none()
    }

    /// Remembers the event. The error says why the event must be dropped.
    fn hear(&mut self, event: &UserEvent<'_>, source: Source) -> Result<News, Note> {
        let ltime = event.ltime;
        let length = event.name.len() + event.payload.map_or(0, <[u8]>::len);
        if length > limits::LONG_EVENT {
            return Err(Note::SerfMalformed { why: "event exceeds the maximum size".to_owned() });
        }
        self.clock.witness(ltime)?;
        let was_delivered = ltime <= self.resumed.last() && self.resumed.contains(Offer::of(event));
        let is_of_before = was_delivered || (matches!(source, Source::State) && ltime < self.began);
        let now = self.clock.time();
        let bytes = event.payload.unwrap_or_default();
        let is_same = |known: &Custom| {
            *known.name == *event.name && *known.payload.as_deref().unwrap_or_default() == *bytes
        };
        let mut print = 0;
        let make = || {
            let custom = Custom::new(event);
            print = custom.print;
            custom
        };
        match self.ring.hear(ltime, now, length, is_same, make) {
            Heard::New => {
                let viewed = view_start(self.recent.event_ltime);
                if ltime >= viewed {
                    self.recent.events ^= print;
                }
                if self.ring.floor() > viewed {
                    // An event was forgotten that may be part of the view.
                    self.recent.event_ltime = 0;
                }
                Ok(if is_of_before { News::OfBefore } else { News::Now })
            }
            Heard::Known => Ok(News::None),
            Heard::TooOld if is_of_before => Ok(News::None),
            Heard::TooOld => Err(Note::EventTooOld { name: event.name.into(), ltime, now }),
            Heard::Full => Err(Note::SlotFull { what: "events", ltime }),
        }
    }
}

/// An event of this node that waits for room, and the command that is answered when the event is fired.
#[derive(Clone, Debug)]
pub(super) struct Waiting {
    command: CommandId,
    name: Text,
    payload: Option<Box<[u8]>>,
    coalesce: bool,
}

impl Serf {
    /// Fires an event, now or when there is room for it. An event that is accepted is not dropped.
    pub(super) fn fire_in_turn(
        &mut self,
        command: CommandId,
        (name, payload, coalesce): (Text, Option<Box<[u8]>>, bool),
        swim: &Swim,
        cx: &mut Cx<'_>,
    ) -> Result<(), CommandError> {
        let length = name.len() + payload.as_deref().map_or(0, <[u8]>::len);
        if self.queued_events.is_empty() && has_room(length, swim, cx) {
            self.fire((&name, payload.as_deref(), coalesce), swim, cx)?;
            cx.out.reply(command, Reply::Done);
            return Ok(());
        }
        // An event that will be refused anyway must not wait, and must not keep others waiting.
        self.check_event((&name, payload.as_deref(), coalesce), swim)?;
        if self.queued_events.len() >= limits::WAITING_COMMANDS.min(limits::EVENT_BYTES / length.max(1)) {
            return Err(CommandError::Busy);
        }
        self.queued_events.push_back(Waiting { command, name, payload, coalesce });
        cx.broadcasts.is_awaited = true;
        Ok(())
    }

    /// Fires the events that have waited, as far as there is room.
    pub(super) fn fire_waiting(&mut self, swim: &Swim, cx: &mut Cx<'_>) {
        let length = |event: &Waiting| event.name.len() + event.payload.as_deref().map_or(0, <[u8]>::len);
        while let Some(first) = self.queued_events.front()
            && has_room(length(first), swim, cx)
            && let Some(Waiting { command, name, payload, coalesce }) = self.queued_events.pop_front()
        {
            let reply = match self.fire((&name, payload.as_deref(), coalesce), swim, cx) {
                Ok(()) => Reply::Done,
                Err(error) => Reply::Failed(error),
            };
            cx.out.reply(command, reply);
        }
        cx.broadcasts.is_awaited = !self.queued_events.is_empty();
    }

    /// Fires an event.
    fn fire(
        &mut self,
        event: (&Text, Option<&[u8]>, bool),
        swim: &Swim,
        cx: &mut Cx<'_>,
    ) -> Result<(), CommandError> {
        let event = self.check_event(event, swim)?;
        self.on_user_event(&event, Source::Message, cx);
        Ok(())
    }

    /// Returns the event as it would be fired now, if it is within the limits.
    fn check_event<'e>(
        &mut self,
        (name, payload, coalesce): (&'e Text, Option<&'e [u8]>, bool),
        swim: &Swim,
    ) -> Result<UserEvent<'e>, CommandError> {
        let (limit, room) = (self.settings.user_event_size_limit, self.settings.gossip_room);
        let parts = [("name", name.len()), ("payload", payload.map_or(0, <[u8]>::len))];
        let size = |total| Size::new(parts, total);
        let chosen = parts[0].1 + parts[1].1;
        let event = UserEvent { ltime: self.events.clock.time(), name, payload, coalesce };
        let bytes = self.encode(&SerfMessage::UserEvent(event.clone()));
        let refusal = if chosen > limit {
            Some(CommandError::EventTooLong { limit, size: size(chosen) })
        } else if bytes.len() > limit {
            Some(CommandError::EncodedEventTooLong { limit, size: size(bytes.len()) })
        } else if bytes.len() > room {
            Some(CommandError::FitsNoPacket { what: "user event", size: size(bytes.len()), room })
        } else {
            None
        };
        self.scratch = bytes;
        if let Some(refusal) = refusal {
            self.check_long(refusal, size(chosen), swim)?;
        }
        Ok(event)
    }

    /// Handles an event, whatever its source.
    pub(super) fn on_user_event(&mut self, event: &UserEvent<'_>, source: Source, cx: &mut Cx<'_>) {
        let news = match self.events.hear(event, source) {
            Ok(News::None) => {
                if matches!(source, Source::Message) && self.events.take_first_gossip(Offer::of(event)) {
                    self.spread_event(event, cx);
                }
                return;
            }
            Ok(news) => news,
            Err(note) => return cx.note(note),
        };
        if let Some(new) = self.events.ring.heard_at(event.ltime).last_mut() {
            new.fired = cx.now.into();
        }
        match source {
            Source::Message => self.spread_event(event, cx),
            Source::State => self.events.learn_last(event.ltime),
            Source::Own => {}
        }
        if news == News::OfBefore {
            self.sequence.pass(event.ltime);
            return self.deliver_ready(cx);
        }
        cx.count(Metric::Events, 1.0);
        let UserEvent { ltime, coalesce, .. } = *event;
        // The ring and the delivery share one copy of the name, unless the ring was full of longer events.
        let name = self.events.latest(ltime).unwrap_or_else(|| event.name.into());
        let payload = event.payload.map(Box::from);
        self.deliver_in_turn(ltime, Event::User { ltime, name, payload, coalesce }, cx);
    }
}

/// Whether an event of this length can be gossiped soon, or there is no other node to hear it. Long events wait for
/// each other, so that the nodes that offer them still remember all that are under way.
fn has_room(length: usize, swim: &Swim, cx: &Cx<'_>) -> bool {
    let most = limits::EVENTS_UNDER_WAY.min(limits::EVENT_BYTES / 2 / length.max(1));
    cx.broadcasts.depth(SerfQueue::Events) < most || !swim.others_live()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn event<'a>(ltime: u64, name: &'a str, payload: Option<&'a [u8]>) -> UserEvent<'a> {
        UserEvent { ltime, name: name.as_bytes(), payload, coalesce: false }
    }

    #[test]
    fn duplicate_event_is_ignored() {
        let mut events = Events::new();
        let rows = [
            (event(3, "deploy", None), true),
            (event(3, "deploy", None), false),
            // An empty payload counts as none.
            (event(3, "deploy", Some(b"")), false),
            (event(3, "deploy", Some(b"1")), true),
            (event(3, "alert", None), true),
            (event(4, "deploy", None), true),
            (event(1, "deploy", None), true),
        ];
        for (event, is_news) in rows {
            let news = if is_news { News::Now } else { News::None };
            assert_eq!(events.hear(&event, Source::Message), Ok(news), "{event:?}");
        }
        // The permission to merge makes no difference.
        assert_eq!(
            events.hear(&UserEvent { coalesce: true, ..event(4, "deploy", None) }, Source::Message),
            Ok(News::None)
        );
        assert_eq!(events.clock.time(), 5);
    }

    #[test]
    fn old_events_are_dropped_and_noted() {
        let mut events = Events::new();
        assert_eq!(events.hear(&event(5000, "x", None), Source::Message), Ok(News::Now));
        let note = Note::EventTooOld { name: "x".into(), ltime: 4488, now: 5001 };
        assert_eq!(events.hear(&event(4488, "x", None), Source::Message), Err(note));
        assert_eq!(events.hear(&event(4489, "x", None), Source::Message), Ok(News::Now));
    }

    #[test]
    fn oversized_events_are_refused() {
        let mut events = Events::new();
        let payload = vec![0; limits::LONG_EVENT];
        assert!(matches!(
            events.hear(&event(3, "x", Some(&payload)), Source::Message),
            Err(Note::SerfMalformed { .. })
        ));
        assert_eq!(events.clock.time(), 1);
        assert_eq!(events.hear(&event(3, "x", Some(&payload[1..])), Source::Message), Ok(News::Now));
    }

    #[test]
    fn a_flood_of_large_events_stays_small() {
        let mut events = Events::new();
        let payload = vec![0; limits::USER_EVENT - 1];
        for ltime in 1..=limits::EVENT_BUFFER as u64 {
            for name in 0..64 {
                let event = UserEvent { ltime, name: &[name], payload: Some(&payload), coalesce: false };
                assert_eq!(events.hear(&event, Source::Message), Ok(News::Now));
            }
        }
        let lengths = events.slots().map(|slot| slot.items.len() * limits::USER_EVENT);
        let held: usize = lengths.sum();
        assert!(held <= limits::EVENT_BYTES && held > limits::EVENT_BYTES / 2, "{held}");
    }

    proptest! {
        /// A view always covers all remembered events of its times, in whatever order they arrive.
        #[test]
        fn view_summarizes_the_buffered_events(
            steps in prop::collection::vec((0u64..40, 0u8..3, 0usize..9, any::<bool>()), 0..200),
        ) {
            let mut events = Events::new();
            let long = vec![0; limits::LONG_EVENT - 1];
            for (back, name, length, is_seen) in steps {
                let ahead = if back == 39 { limits::EVENT_BUFFER as u64 } else { 2 };
                let ltime = (events.clock.time() + ahead).saturating_sub(back);
                let payload = if length > 5 { &long[length..] } else { &long[..length] };
                let _ = events.hear(&UserEvent { ltime, name: &[name], payload: Some(payload), coalesce: false }, Source::Message);
                if name == 2 && length == 5 {
                    events.ignore_gossip_before(ltime);
                }
                if is_seen {
                    let view = events.view();
                    prop_assert_eq!(view.events, events.prints(view_start(view.event_ltime)..view.event_ltime));
                }
            }
        }
    }

    #[test]
    fn events_from_before_a_join_are_ignored() {
        let mut events = Events::new();
        events.ignore_gossip_before(7);
        events.ignore_gossip_before(5);
        assert_eq!(events.hear(&event(6, "x", None), Source::State), Ok(News::OfBefore));
        assert_eq!(events.hear(&event(6, "x", None), Source::Message), Ok(News::None));
        assert_eq!(events.hear(&event(7, "x", None), Source::State), Ok(News::Now));
        assert_eq!(events.slots().map(|slot| slot.ltime).collect::<Vec<_>>(), [6, 7]);
        // Gossip does not carry old events, so this one is new.
        assert_eq!(events.hear(&event(5, "x", None), Source::Message), Ok(News::Now));
        let mut events = Events::new();
        events.resume_after(Delivered::up_to(6)).unwrap();
        assert_eq!(events.hear(&event(6, "x", None), Source::Message), Ok(News::OfBefore));
        assert_eq!(events.hear(&event(7, "x", None), Source::Message), Ok(News::Now));
    }
}
