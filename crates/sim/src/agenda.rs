//! Planned items in the order of their times; items of the same time keep the order in which they were planned.
//!
//! The invariant: no two entries compare equal, so that the order does not depend on the heap.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use villein_core::time::Instant;

/// Bits of an entry that hold the place of its item; they limit the agenda to 16 million items.
const PLACE_BITS: u32 = 24;

/// Priority queue of planned items.
#[derive(Debug)]
pub struct Agenda<T> {
    /// Entries of the queue. One number holds the time, the count of earlier plans and the place of the item, so that
    /// it sorts by them in this order.
    order: BinaryHeap<Reverse<u128>>,
    items: Vec<Option<T>>,
    free: Vec<u32>,
    planned: u64,
    /// Number of the plans before that of the item that was taken last.
    taken: u64,
}

impl<T> Default for Agenda<T> {
    fn default() -> Agenda<T> {
        Agenda { order: BinaryHeap::new(), items: Vec::new(), free: Vec::new(), planned: 0, taken: 0 }
    }
}

impl<T> Agenda<T> {
    /// Plans an item.
    pub fn plan(&mut self, at: Instant, item: T) {
        self.insert(at, self.planned, item);
        self.planned += 1;
    }

    /// Puts back the item that was taken last, for a later time. Items that were planned after it cannot overtake it, so a
    /// process gets its input in order even if it is suspended again before it has resumed.
    pub(crate) fn postpone(&mut self, until: Instant, item: T) {
        self.insert(until, self.taken, item);
    }

    fn insert(&mut self, at: Instant, rank: u64, item: T) {
        let place = self.free.pop().unwrap_or_else(|| {
            assert!(self.items.len() < 1 << PLACE_BITS, "more than 16 million things lie ahead");
            self.items.push(None);
            self.items.len() as u32 - 1
        });
        self.items[place as usize] = Some(item);
        let number = u128::from(rank) << PLACE_BITS | u128::from(place);
        self.order.push(Reverse(u128::from(at.as_nanos()) << 64 | number));
    }

    /// Time of the next item.
    pub fn next(&self) -> Option<Instant> {
        self.order.peek().map(|Reverse(entry)| time(*entry))
    }

    /// Takes the next item, unless it is later than `end`.
    pub fn take(&mut self, end: Instant) -> Option<(Instant, T)> {
        let Reverse(entry) = *self.order.peek().filter(|Reverse(entry)| time(*entry) <= end)?;
        self.order.pop();
        self.taken = entry as u64 >> PLACE_BITS;
        let place = entry as u32 & ((1 << PLACE_BITS) - 1);
        let item = self.items[place as usize].take().expect("each entry has its item");
        self.free.push(place);
        Some((time(entry), item))
    }

    /// Number of planned items.
    pub fn len(&self) -> usize {
        self.order.len()
    }

    /// Whether nothing is planned.
    pub fn is_empty(&self) -> bool {
        self.order.is_empty()
    }
}

#[inline]
fn time(entry: u128) -> Instant {
    Instant::from_nanos((entry >> 64) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn item_that_is_postponed_twice_is_not_overtaken() {
        let at = Instant::from_nanos;
        let mut agenda = Agenda::default();
        agenda.plan(at(1), "first");
        agenda.plan(at(2), "second");
        for until in [3, 4, 4] {
            let (_, item) = agenda.take(at(3)).expect("it is due");
            agenda.postpone(at(until), item);
        }

        assert_eq!(agenda.take(at(4)), Some((at(4), "first")));
        assert_eq!(agenda.take(at(4)), Some((at(4), "second")));
    }

    #[test]
    fn events_are_ordered_by_time_then_insertion() {
        let at = Instant::from_nanos;
        let mut agenda = Agenda::default();
        for (time, item) in [(5, 'a'), (3, 'b'), (5, 'c'), (3, 'd'), (9, 'e')] {
            agenda.plan(at(time), item);
        }
        assert_eq!((agenda.next(), agenda.len()), (Some(at(3)), 5));
        assert_eq!(agenda.take(at(2)), None);
        assert_eq!(agenda.take(at(5)), Some((at(3), 'b')));
        agenda.plan(at(3), 'f');
        agenda.plan(at(5), 'g');
        let rest: Vec<char> = std::iter::from_fn(|| agenda.take(at(5))).map(|(_, item)| item).collect();
        assert_eq!(rest, ['d', 'f', 'a', 'c', 'g']);
        assert_eq!(agenda.take(Instant::NEVER), Some((at(9), 'e')));
        assert!(agenda.is_empty());
    }
}
