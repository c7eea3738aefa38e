//! Lamport clocks: a clock shows a number that is later than everything seen (gossip.md 13.4).
//!
//! The invariant: a clock never goes back, and nothing moves it further at once than [`limits`] allow. So one hostile
//! or damaged message cannot use up the range. A later time is refused and changes nothing, because a node whose clock
//! is ahead of all others takes their events for old ones. A state holds many times; the exchange checks that none of
//! them is beyond the clock that comes with them.

use crate::limits;
use crate::note::Note;

/// One of a node's three clocks.
#[derive(Clone, Debug)]
pub(super) struct Clock {
    name: &'static str,
    time: u64,
}

impl Clock {
    /// A new clock; `name` is for the notes.
    pub(super) fn new(name: &'static str) -> Clock {
        Clock { name, time: 1 }
    }

    /// Time that the next message of this node carries.
    pub(super) fn time(&self) -> u64 {
        self.time
    }

    /// Returns the time for a message of this node, and moves the clock on.
    pub(super) fn tick(&mut self) -> u64 {
        let time = self.time;
        self.time = time.saturating_add(1);
        time
    }

    /// Moves the clock past the time of a message. The error says why the message must be dropped instead.
    pub(super) fn witness(&mut self, ltime: u64) -> Result<(), Note> {
        self.check(ltime, limits::CLOCK_JUMP)?;
        self.pass(ltime);
        Ok(())
    }

    /// Checks whether the clock can [`follow`](Clock::follow) another one.
    pub(super) fn can_follow(&self, ltime: u64) -> Result<(), Note> {
        self.check(ltime, limits::CLOCK_LEAP)
    }

    /// Moves the clock past everything that another node has seen, or that this node had seen before a restart. The
    /// error says why the data with that time must be dropped instead.
    pub(super) fn follow(&mut self, ltime: u64) -> Result<(), Note> {
        self.can_follow(ltime)?;
        self.pass(ltime);
        Ok(())
    }

    fn check(&self, ltime: u64, furthest: u64) -> Result<(), Note> {
        if ltime.saturating_sub(self.time) > furthest {
            return Err(Note::ClockJump { clock: self.name, ltime, ours: self.time });
        }
        Ok(())
    }

    fn pass(&mut self, ltime: u64) {
        self.time = self.time.max(ltime.saturating_add(1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn lamport_clock_advances_just_past_observed_times() {
        let mut clock = Clock::new("event");
        for (seen, time) in [(0, 1), (1, 2), (1, 2), (7, 8), (3, 8)] {
            assert_eq!(clock.witness(seen), Ok(()));
            assert_eq!(clock.time(), time, "after {seen}");
        }
        assert_eq!((clock.tick(), clock.time()), (8, 9));
    }

    #[test]
    fn a_jump_is_refused_and_changes_nothing() {
        let mut clock = Clock::new("query");
        let ltime = 2 + limits::CLOCK_JUMP;
        assert_eq!(clock.witness(ltime), Err(Note::ClockJump { clock: "query", ltime, ours: 1 }));
        assert!(clock.witness(u64::MAX).is_err());
        assert_eq!(clock.time(), 1);
        assert_eq!(clock.witness(ltime - 1), Ok(()));
        assert_eq!(clock.time(), ltime);
    }

    #[test]
    fn push_pull_may_advance_the_clock_further() {
        let mut clock = Clock::new("query");
        assert!(clock.follow(2 + limits::CLOCK_LEAP).is_err());
        assert_eq!(clock.time(), 1);
        assert_eq!(clock.follow(1 + limits::CLOCK_LEAP), Ok(()));
        assert_eq!(clock.time(), 2 + limits::CLOCK_LEAP);
    }

    proptest! {
        #[test]
        fn lamport_clock_is_monotonic(seen in prop::collection::vec(any::<u64>(), 0..20)) {
            let mut clock = Clock::new("member");
            for ltime in seen {
                let before = clock.time();
                if clock.witness(ltime).is_ok() {
                    prop_assert!(clock.time() > ltime && clock.time() >= before);
                } else {
                    prop_assert_eq!(clock.time(), before);
                }
            }
        }
    }
}
