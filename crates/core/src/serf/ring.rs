//! Items that were heard at the last Lamport times, so that none is handled twice (gossip.md 13.9, 13.10).
//!
//! There is one slot per Lamport time modulo [`limits::EVENT_BUFFER`]. An item that is older than the ring reaches is
//! refused, because it may have been heard before. A slot holds a bounded number of items, and all slots together a
//! bounded number of bytes. If there are more, the ring reaches back less far.

use crate::limits;
use std::ops::Range;

/// Result of adding an item to a ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Heard {
    /// The item is new, and is remembered now.
    New,
    /// The item is known already.
    Known,
    /// The item is older than the ring reaches.
    TooOld,
    /// The item's slot is full.
    Full,
}

/// All items of one Lamport time.
#[derive(Clone, Debug, Default)]
pub(super) struct Slot<T> {
    pub(super) ltime: u64,
    pub(super) items: Vec<T>,
    bytes: usize,
}

impl<T> Slot<T> {
    /// Empties the slot. Returns the number of bytes that it held.
    fn clear(&mut self) -> usize {
        self.items.clear();
        std::mem::take(&mut self.bytes)
    }
}

/// The items of the last Lamport times.
#[derive(Clone, Debug)]
pub(super) struct Ring<T> {
    /// Only as many slots as were needed, because many nodes hear few items or none.
    slots: Vec<Slot<T>>,
    /// Bytes in all slots.
    bytes: usize,
    /// Items of earlier times have been forgotten to make room.
    floor: u64,
}

impl<T> Ring<T> {
    pub(super) fn new() -> Ring<T> {
        Ring { slots: Vec::new(), bytes: 0, floor: 0 }
    }

    /// Remembers an item of `ltime` that takes `bytes` in addition to its own size, unless there is one for which
    /// `is_same` holds. `now` is the clock, which is already past `ltime`.
    pub(super) fn hear(
        &mut self,
        ltime: u64,
        now: u64,
        bytes: usize,
        is_same: impl Fn(&T) -> bool,
        make: impl FnOnce() -> T,
    ) -> Heard {
        let size = limits::EVENT_BUFFER as u64;
        if ltime < now.saturating_sub(size).max(self.floor) {
            return Heard::TooOld;
        }
        let place = (ltime % size) as usize;
        if place >= self.slots.len() {
            self.slots.resize_with(place + 1, || Slot { ltime: 0, items: Vec::new(), bytes: 0 });
        }
        let slot = &mut self.slots[place];
        if slot.ltime != ltime {
            slot.ltime = ltime;
            self.bytes -= slot.clear();
        }
        if slot.items.iter().any(is_same) {
            return Heard::Known;
        }
        if slot.items.len() >= limits::EVENTS_PER_SLOT {
            return Heard::Full;
        }
        if slot.items.capacity() == 0 {
            // Nearly all slots hold one item.
            slot.items = Vec::with_capacity(1);
        }
        slot.items.push(make());
        let bytes = bytes + size_of::<T>();
        slot.bytes += bytes;
        self.bytes += bytes;
        while self.bytes > limits::EVENT_BYTES {
            self.forget_oldest();
        }
        Heard::New
    }

    /// Items that were heard at this time.
    pub(super) fn heard_at(&mut self, ltime: u64) -> &mut [T] {
        let slot = self.slots.get_mut((ltime % limits::EVENT_BUFFER as u64) as usize);
        slot.filter(|slot| slot.ltime == ltime).map_or(&mut [], |slot| &mut slot.items)
    }

    fn forget_oldest(&mut self) {
        let held = self.slots.iter_mut().filter(|slot| !slot.items.is_empty());
        let oldest = held.min_by_key(|slot| slot.ltime).expect("what holds bytes holds items");
        self.bytes -= oldest.clear();
        self.floor = oldest.ltime.saturating_add(1);
    }

    /// Items of earlier times have been forgotten to make room.
    pub(super) fn floor(&self) -> u64 {
        self.floor
    }

    /// The slots of these times. There must not be more times than the ring has slots.
    pub(super) fn slots_of(&self, ltimes: Range<u64>) -> impl Iterator<Item = &Slot<T>> {
        ltimes.filter_map(|ltime| {
            self.slots.get((ltime % limits::EVENT_BUFFER as u64) as usize).filter(|slot| slot.ltime == ltime)
        })
    }

    /// The slots that are not empty, in the order of the ring.
    pub(super) fn slots(&self) -> impl Iterator<Item = &Slot<T>> {
        self.slots.iter().filter(|slot| !slot.items.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hear(ring: &mut Ring<u32>, ltime: u64, now: u64, item: u32) -> Heard {
        ring.hear(ltime, now, 0, |known| *known == item, || item)
    }

    #[test]
    fn window_reaches_back_exactly_its_size() {
        let mut ring = Ring::new();
        assert_eq!(hear(&mut ring, 4488, 5001, 1), Heard::TooOld);
        assert_eq!(hear(&mut ring, 4489, 5001, 1), Heard::New);
        assert_eq!(hear(&mut ring, 4489, 5001, 1), Heard::Known);
        // A young ring takes everything.
        assert_eq!(hear(&mut ring, 0, 512, 1), Heard::New);
        assert_eq!(hear(&mut ring, 0, 513, 2), Heard::TooOld);
    }

    #[test]
    fn a_newer_time_takes_the_slot() {
        let mut ring = Ring::new();
        assert_eq!(hear(&mut ring, 5, 6, 1), Heard::New);
        assert_eq!(hear(&mut ring, 5, 6, 2), Heard::New);
        assert_eq!(hear(&mut ring, 517, 518, 1), Heard::New);
        let held: Vec<_> = ring.slots().map(|slot| (slot.ltime, slot.items.clone())).collect();
        assert_eq!(held, [(517, vec![1])]);
    }

    #[test]
    fn bytes_are_bounded_and_duplicates_stay_rejected() {
        let mut ring = Ring::new();
        let third = limits::EVENT_BYTES / 3 - size_of::<u32>();
        let mut hear = |ltime, item| ring.hear(ltime, 100, third, |known| *known == item, || item);
        for ltime in [7, 5, 9] {
            assert_eq!(hear(ltime, 1), Heard::New);
        }
        // The oldest item is forgotten first, even if it has just arrived.
        assert_eq!((hear(3, 1), hear(3, 1), hear(4, 1)), (Heard::New, Heard::TooOld, Heard::New));
        assert_eq!((hear(5, 1), hear(6, 1)), (Heard::Known, Heard::New));
        assert_eq!((hear(5, 1), hear(5, 2), hear(6, 1)), (Heard::TooOld, Heard::TooOld, Heard::Known));
        // A slot that is reused gives its bytes back.
        assert_eq!(hear(7 + limits::EVENT_BUFFER as u64, 1), Heard::New);
        assert_eq!(hear(6, 1), Heard::Known);
        let held: Vec<_> = ring.slots().map(|slot| slot.ltime).collect();
        assert_eq!(held, [6, 519, 9]);
    }

    #[test]
    fn a_slot_is_bounded() {
        let mut ring = Ring::new();
        for item in 0..limits::EVENTS_PER_SLOT as u32 {
            assert_eq!(hear(&mut ring, 9, 10, item), Heard::New);
        }
        assert_eq!(hear(&mut ring, 9, 10, u32::MAX), Heard::Full);
        assert_eq!(hear(&mut ring, 9, 10, 0), Heard::Known);
    }
}
