//! Delivery of events to the application: merged, or at once (gossip.md 13.8).
//!
//! Member events of a short time become one event per kind, see [`member_changes`](super::member_changes). Of the user events that may be
//! merged, the latest ones of each name are delivered. All other events pass at once. The invariants: nothing is held
//! without a deadline for its delivery, and no user event overtakes a held one that happened before it.

use std::collections::BTreeMap;

use super::member_changes::MemberChanges;
use super::members::{MemberSnapshot, Members};
use crate::config::Coalesce;
use crate::cx::Cx;
use crate::io::Outbox;
use crate::limits;
use crate::member::{Event, Member, MemberEventKind};
use crate::text::Text;
use crate::time::{Duration, Instant, earlier};

/// Longest wait for the failure of a member whose address a new one has. Handlers that keep lists of addresses must hear of
/// the failure first.
const SUCCESSION: Duration = Duration::from_secs(10);

/// The last stage before the application.
#[derive(Clone, Debug)]
pub(super) struct Delivery {
    settings: Option<Coalesce>,
    members: MemberChanges,
    member_window: Window,
    users: UserEvents,
    user_window: Window,
    /// Member events as they have happened, for an application that takes them; `None` for any other.
    unmerged: Option<Vec<(MemberEventKind, MemberSnapshot)>>,
}

impl Delivery {
    pub(super) fn new(settings: Option<Coalesce>) -> Delivery {
        Delivery {
            settings,
            members: MemberChanges::default(),
            member_window: Window::default(),
            users: UserEvents::default(),
            user_window: Window::default(),
            unmerged: None,
        }
    }

    /// Takes an event. It reaches the application now, or by the [`deadline`](Delivery::deadline).
    pub(super) fn deliver(&mut self, event: Event, now: Instant, out: &mut Outbox) {
        let Some(settings) = self.settings else { return out.event(event) };
        match event {
            Event::User { ltime, name, payload, coalesce: true } => {
                self.users.hold(ltime, name, payload);
                self.user_window.extend(settings, now);
                if self.users.held >= limits::COALESCED {
                    self.flush_users(u64::MAX, out);
                }
            }
            event => {
                if let Event::User { ltime, .. } = event {
                    self.flush_users(ltime, out);
                }
                out.event(event);
            }
        }
    }

    /// Takes an event about one member; `before` is the member before the change.
    pub(super) fn deliver_member(
        &mut self,
        kind: MemberEventKind,
        before: MemberSnapshot,
        seen: &MemberSnapshot,
        cx: &mut Cx<'_>,
    ) {
        if let Some(unmerged) = &mut self.unmerged {
            unmerged.push((kind, seen.clone()));
        }
        let Some(settings) = self.settings else {
            return cx.out.event(Event::Members { kind, members: vec![seen.member()] });
        };
        self.members.hold(kind, before);
        self.member_window.extend(settings, cx.now);
    }

    /// Begins to collect member events as they happen, starting with the join of this node.
    pub(super) fn collect_unmerged(&mut self, own: Option<MemberSnapshot>) {
        self.unmerged = Some(own.map(|own| (MemberEventKind::Join, own)).into_iter().collect());
    }

    pub(super) fn has_unmerged(&self) -> bool {
        self.unmerged.as_ref().is_some_and(|unmerged| !unmerged.is_empty())
    }

    pub(super) fn take_unmerged(&mut self) -> Vec<(MemberEventKind, Member)> {
        let all = self.unmerged.as_mut().map_or_default(std::mem::take);
        all.into_iter().map(|(kind, seen)| (kind, seen.member())).collect()
    }

    /// Time at which held events must be delivered.
    pub(super) fn deadline(&self) -> Option<Instant> {
        earlier(self.member_window.deadline, self.user_window.deadline)
    }

    /// Lamport time of the oldest user event that is held.
    pub(super) fn first_held(&self) -> Option<u64> {
        self.users.latest.values().map(|(ltime, _)| *ltime).min()
    }

    /// Whether the application has not been told the last change of a member yet.
    pub(super) fn holds_members(&self) -> bool {
        self.member_window.deadline.is_some()
    }

    /// Names of the members whose changes are held.
    pub(super) fn held_members(&self) -> impl Iterator<Item = &[u8]> {
        self.members.names()
    }

    /// Delivers what is due.
    pub(super) fn on_tick(&mut self, members: &Members, now: Instant, out: &mut Outbox) {
        if self.user_window.deadline.is_some_and(|at| at <= now) {
            self.flush_users(u64::MAX, out);
        }
        let Window { first: Some(first), deadline: Some(due) } = self.member_window else { return };
        if due <= now && now < first + SUCCESSION && self.members.has_heir(members) {
            self.member_window.deadline = Some(first + SUCCESSION);
        } else if due <= now {
            self.flush_members(members, out);
        }
    }

    /// Delivers everything that is held.
    pub(super) fn flush(&mut self, members: &Members, out: &mut Outbox) {
        self.flush_users(u64::MAX, out);
        self.flush_members(members, out);
    }

    /// Delivers the user events up to this Lamport time.
    fn flush_users(&mut self, until: u64, out: &mut Outbox) {
        self.users.report(until, out);
        if self.users.held == 0 {
            self.user_window = Window::default();
        }
    }

    fn flush_members(&mut self, members: &Members, out: &mut Outbox) {
        self.member_window = Window::default();
        self.members.report(members, out);
    }
}

/// Time of the first held event, and the time by which it must be delivered.
#[derive(Clone, Copy, Debug, Default)]
struct Window {
    first: Option<Instant>,
    deadline: Option<Instant>,
}

impl Window {
    /// Records a new event: the quiescent time begins again, the period goes on.
    fn extend(&mut self, settings: Coalesce, now: Instant) {
        let first = *self.first.get_or_insert(now);
        self.deadline = Some((first + settings.period).min(now + settings.quiescent));
    }
}

type Payload = Option<Box<[u8]>>;

/// For each name, the events of the highest Lamport time.
#[derive(Clone, Debug, Default)]
struct UserEvents {
    latest: BTreeMap<Text, (u64, Vec<Payload>)>,
    held: usize,
}

impl UserEvents {
    fn hold(&mut self, ltime: u64, name: Text, payload: Payload) {
        let (latest, payloads) = self.latest.entry(name).or_insert((ltime, Vec::new()));
        if ltime < *latest {
            return;
        }
        if ltime > *latest {
            self.held -= payloads.len();
            *latest = ltime;
            payloads.clear();
        }
        payloads.push(payload);
        self.held += 1;
    }

    /// Delivers the events up to this Lamport time, in the order in which they happened. Events of one time come from
    /// several nodes, and none was the first. Their names and payloads decide, so that the order is the same
    /// everywhere.
    fn report(&mut self, until: u64, out: &mut Outbox) {
        let mut due = Vec::new();
        self.latest.retain(|name, (ltime, payloads)| {
            if *ltime <= until {
                due.extend(payloads.drain(..).map(|payload| (*ltime, name.clone(), payload)));
            }
            *ltime > until
        });
        self.held -= due.len();
        due.sort_unstable();
        for (ltime, name, payload) in due {
            out.event(Event::User { ltime, name, payload, coalesce: true });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::io::Action;
    use crate::member::QueryKey;
    use crate::time::Duration;

    const PERIOD: Duration = Duration::from_secs(3);
    const QUIET: Duration = Duration::from_secs(1);

    fn at(milliseconds: u64) -> Instant {
        Instant::ORIGIN + Duration::from_millis(milliseconds)
    }

    fn custom(ltime: u64, name: &str, payload: &str, coalesce: bool) -> Event {
        Event::User { ltime, name: name.into(), payload: Some(payload.as_bytes().into()), coalesce }
    }

    fn bench() -> (Delivery, Outbox) {
        (Delivery::new(Some(Coalesce { period: PERIOD, quiescent: QUIET })), Outbox::new())
    }

    /// What was delivered, in short words; empties the outbox.
    fn delivered(out: &mut Outbox) -> Vec<String> {
        let words = |action| match action {
            Action::Event(Event::User { ltime, name, payload, .. }) => {
                format!("{name}@{ltime}: {}", String::from_utf8_lossy(payload.as_ref().unwrap()))
            }
            other => format!("{other:?}"),
        };
        let all = out.actions().map(words).collect();
        out.clear();
        all
    }

    #[test]
    fn flush_comes_after_one_quiet_second_or_three_at_most() {
        let (mut delivery, mut out) = bench();
        assert_eq!(delivery.deadline(), None);
        delivery.deliver(custom(1, "a", "x", true), at(0), &mut out);
        assert_eq!(delivery.deadline(), Some(at(1000)));
        for step in 1..=4 {
            delivery.deliver(custom(1 + step, "b", "x", true), at(step * 700), &mut out);
        }
        assert_eq!(delivery.deadline(), Some(at(3000)));
        delivery.on_tick(&Members::new(), at(2999), &mut out);
        assert!(out.is_empty());
        delivery.on_tick(&Members::new(), at(3000), &mut out);
        assert_eq!(delivered(&mut out), ["a@1: x", "b@5: x"]);
        assert_eq!(delivery.deadline(), None);
    }

    #[test]
    fn user_events_of_the_highest_time_win() {
        let (mut delivery, mut out) = bench();
        for (ltime, payload) in [(2, "old"), (3, "one"), (1, "older"), (3, "two")] {
            delivery.deliver(custom(ltime, "deploy", payload, true), at(0), &mut out);
        }
        delivery.deliver(custom(1, "alert", "x", true), at(500), &mut out);
        assert!(out.is_empty());
        delivery.on_tick(&Members::new(), at(1500), &mut out);
        assert_eq!(delivered(&mut out), ["alert@1: x", "deploy@3: one", "deploy@3: two"]);
        delivery.flush(&Members::new(), &mut out);
        assert!(out.is_empty());
    }

    #[test]
    fn coalesced_events_keep_their_order() {
        let (mut delivery, mut out) = bench();
        // Gossip brings them to each node in another order. Two of them were fired at the same time.
        let mut events =
            [(5, "stop", "1"), (6, "start", "1"), (4, "warn", "1"), (6, "clear", "1"), (7, "stop", "2")];
        for _ in 0..events.len() {
            events.rotate_left(1);
            for (ltime, name, payload) in events {
                delivery.deliver(custom(ltime, name, payload, true), at(0), &mut out);
            }
            delivery.flush(&Members::new(), &mut out);
            assert_eq!(delivered(&mut out), ["warn@4: 1", "clear@6: 1", "start@6: 1", "stop@7: 2"]);
        }
    }

    #[test]
    fn plain_event_never_overtakes_a_coalesced_one() {
        let (mut delivery, mut out) = bench();
        for (ltime, name) in [(8, "later"), (5, "stop"), (4, "halt")] {
            delivery.deliver(custom(ltime, name, "x", true), at(0), &mut out);
        }
        delivery.deliver(custom(6, "start", "x", false), at(1), &mut out);
        assert_eq!(delivered(&mut out), ["halt@4: x", "stop@5: x", "start@6: x"]);
        assert_eq!(delivery.deadline(), Some(at(1000)));
        delivery.deliver(custom(9, "last", "x", false), at(2), &mut out);
        assert_eq!(delivered(&mut out), ["later@8: x", "last@9: x"]);
        assert_eq!(delivery.deadline(), None);
    }

    #[test]
    fn other_events_are_delivered_at_once() {
        let (mut delivery, mut out) = bench();
        delivery.deliver(custom(1, "now", "x", false), at(0), &mut out);
        delivery.deliver(Event::QueryDone { key: QueryKey { ltime: 1, id: 2 } }, at(0), &mut out);
        assert_eq!(out.actions().count(), 2);
        let mut plain = Delivery::new(None);
        out.clear();
        plain.deliver(custom(1, "now", "x", true), at(0), &mut out);
        assert_eq!(delivered(&mut out), ["now@1: x"]);
        assert_eq!(plain.deadline(), None);
    }

    #[test]
    fn a_flood_of_user_events_is_delivered_early() {
        let (mut delivery, mut out) = bench();
        for number in 0..limits::COALESCED {
            assert!(out.is_empty());
            delivery.deliver(custom(1, &number.to_string(), "x", true), at(0), &mut out);
        }
        assert_eq!(out.actions().count(), limits::COALESCED);
        assert_eq!(delivery.deadline(), None);
    }
}
