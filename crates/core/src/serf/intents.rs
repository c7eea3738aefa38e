//! Intents about names that are not members yet (gossip.md 13.5).
//!
//! An intent can arrive before the membership layer knows its subject. The latest intent for each name is kept for a
//! while, and decides the first status of the member. The invariant: there are never more than
//! [`limits::RECENT_INTENTS`] names.

use std::collections::{BTreeMap, BTreeSet};

use crate::limits;
use crate::text::Text;
use crate::time::{Duration, Instant};

/// Kind of an intent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Join,
    Leave,
}

/// Source of an intent; a later variant counts more.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum By {
    /// A state lists the node among those that left. It left at some earlier time, and may be back since.
    Conclusion,
    /// A state has a time for the node, which may be that of a join or of a leave. Without any knowledge, the time is
    /// zero.
    #[default]
    State,
    /// A message says it.
    Message,
}

/// Order of intents about a node. The Lamport time counts first, then the source. A node may join at the time after its
/// leave, which is also the time that others give to a leave that they only conclude from a state. They must not take
/// the node for leaving.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct IntentTime {
    pub(super) ltime: u64,
    pub(super) by: By,
}

/// The latest intent about one name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Intent {
    pub(super) kind: Kind,
    pub(super) time: IntentTime,
    heard: Instant,
}

/// Result of remembering an intent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Upsert {
    /// The intent is the latest one now.
    New,
    /// The same intent or a later one is known.
    Old,
    /// There is no room for another name.
    Full,
}

/// The latest intents by name.
#[derive(Clone, Debug, Default)]
pub(super) struct Intents {
    by_name: BTreeMap<Text, Intent>,
    by_age: BTreeSet<(Instant, Text)>,
}

impl Intents {
    pub(super) fn upsert(
        &mut self,
        name: &[u8],
        kind: Kind,
        intent_time: IntentTime,
        now: Instant,
    ) -> Upsert {
        match self.by_name.get(name) {
            Some(known) if intent_time <= known.time => return Upsert::Old,
            None if self.by_name.len() >= limits::RECENT_INTENTS => return Upsert::Full,
            _ => {}
        }
        self.take(name);
        let name = Text::from(name);
        self.by_age.insert((now, name.clone()));
        self.by_name.insert(name, Intent { kind, time: intent_time, heard: now });
        Upsert::New
    }

    /// Removes and returns the intent about a name that has become a member.
    pub(super) fn take(&mut self, name: &[u8]) -> Option<Intent> {
        let (name, intent) = self.by_name.remove_entry(name)?;
        self.by_age.remove(&(intent.heard, name));
        Some(intent)
    }

    /// Time at which the oldest intent arrived.
    pub(super) fn oldest(&self) -> Option<Instant> {
        self.by_age.first().map(|(heard, _)| *heard)
    }

    /// Forgets intents that arrived `timeout` ago or earlier.
    pub(super) fn forget_old(&mut self, now: Instant, timeout: Duration) {
        while let Some((heard, _)) = self.by_age.first()
            && *heard + timeout <= now
        {
            let (_, name) = self.by_age.pop_first().expect("there is a first one");
            self.by_name.remove(&name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const T: [Instant; 3] = [Instant::from_nanos(1), Instant::from_nanos(2), Instant::from_nanos(3)];

    fn at(ltime: u64) -> IntentTime {
        IntentTime { ltime, by: By::Message }
    }

    #[test]
    fn latest_intent_wins() {
        let mut intents = Intents::default();
        assert_eq!(intents.upsert(b"a", Kind::Join, at(4), T[0]), Upsert::New);
        assert_eq!(intents.upsert(b"a", Kind::Leave, at(4), T[1]), Upsert::Old);
        assert_eq!(intents.upsert(b"a", Kind::Leave, at(5), T[1]), Upsert::New);
        assert_eq!(intents.oldest(), Some(T[1]));
        assert_eq!(intents.take(b"a"), Some(Intent { kind: Kind::Leave, time: at(5), heard: T[1] }));
        assert_eq!((intents.take(b"a"), intents.oldest()), (None, None));
        let intent_time = |by| IntentTime { ltime: 5, by };
        assert_eq!(intents.upsert(b"a", Kind::Leave, intent_time(By::Conclusion), T[1]), Upsert::New);
        assert_eq!(intents.upsert(b"a", Kind::Join, intent_time(By::State), T[1]), Upsert::New);
        assert_eq!(intents.upsert(b"a", Kind::Leave, intent_time(By::Message), T[1]), Upsert::New);
        assert_eq!(intents.upsert(b"a", Kind::Join, intent_time(By::State), T[1]), Upsert::Old);
        assert_eq!(
            intents.upsert(b"a", Kind::Leave, IntentTime { ltime: 6, by: By::Conclusion }, T[1]),
            Upsert::New
        );
    }

    #[test]
    fn old_intents_expire() {
        let mut intents = Intents::default();
        intents.upsert(b"a", Kind::Join, at(1), T[0]);
        intents.upsert(b"b", Kind::Join, at(1), T[1]);
        intents.upsert(b"c", Kind::Join, at(1), T[2]);
        intents.forget_old(T[2], Duration::from_nanos(1));
        assert_eq!(intents.oldest(), Some(T[2]));
        assert!(intents.take(b"a").is_none() && intents.take(b"c").is_some());
    }

    #[test]
    fn buffered_intents_are_bounded() {
        let mut intents = Intents::default();
        for number in 0..limits::RECENT_INTENTS {
            assert_eq!(intents.upsert(&number.to_be_bytes(), Kind::Join, at(1), T[0]), Upsert::New);
        }
        assert_eq!(intents.upsert(b"more", Kind::Join, at(1), T[0]), Upsert::Full);
        assert_eq!(intents.upsert(&0usize.to_be_bytes(), Kind::Leave, at(2), T[0]), Upsert::New);
    }
}
