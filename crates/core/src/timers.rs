//! Deadlines by key. Each key has at most one deadline. Deadlines fire in the order of time, and equal ones in the
//! order in which they were set.
//!
//! The invariant: two sorted lists hold the same deadlines. Most of the time there are fewer than ten, and they change
//! with each packet; lists then need fewer instructions than a heap or a tree. With thousands of deadlines, an
//! insertion moves memory.

use crate::time::Instant;

/// Time of a deadline, and the serial number of the call that set it.
type Due = (Instant, u64);

/// A set of deadlines by key `K`. Setting a key again moves its deadline.
#[derive(Clone, Debug)]
pub(crate) struct Timers<K> {
    /// Sorted by time; the next deadline is the last element.
    order: Vec<(Due, K)>,
    /// Sorted by key, ascending.
    by_key: Vec<(K, Due)>,
    set_count: u64,
}

impl<K: Copy + Ord> Timers<K> {
    pub(crate) fn new() -> Timers<K> {
        Timers { order: Vec::new(), by_key: Vec::new(), set_count: 0 }
    }

    pub(crate) fn set(&mut self, key: K, at: Instant) {
        self.set_count += 1;
        let due = (at, self.set_count);
        match self.find(key) {
            Ok(place) => {
                let earlier = std::mem::replace(&mut self.by_key[place].1, due);
                self.order.remove(self.place(earlier));
            }
            Err(place) => self.by_key.insert(place, (key, due)),
        }
        self.order.insert(self.place(due), (due, key));
    }

    pub(crate) fn cancel(&mut self, key: K) {
        if let Ok(place) = self.find(key) {
            let (_, due) = self.by_key.remove(place);
            self.order.remove(self.place(due));
        }
    }

    /// Whether `key` has a deadline.
    pub(crate) fn contains(&self, key: K) -> bool {
        self.find(key).is_ok()
    }

    /// Time of the next deadline.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.order.last().map(|((at, _), _)| *at)
    }

    /// Removes the first deadline that is due at `now`, and returns its key.
    pub(crate) fn pop_due(&mut self, now: Instant) -> Option<K> {
        let (_, key) = self.order.pop_if(|((at, _), _)| *at <= now)?;
        self.by_key.remove(self.find(key).expect("both lists hold the same"));
        Some(key)
    }

    fn find(&self, key: K) -> Result<usize, usize> {
        self.by_key.binary_search_by_key(&key, |(known, _)| *known)
    }

    /// Index of this deadline in `order`, or the index at which it belongs.
    fn place(&self, due: Due) -> usize {
        self.order.partition_point(|(other, _)| *other > due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn timers_behave_like_a_sorted_list(steps in prop::collection::vec((0u8..6, 0u64..50, any::<bool>()), 0..80)) {
            let mut timers = Timers::new();
            let mut list: Vec<(u64, usize, u8)> = Vec::new();
            for (step, (key, at, set)) in steps.into_iter().enumerate() {
                list.retain(|(_, _, k)| *k != key);
                if set {
                    timers.set(key, Instant::from_nanos(at));
                    list.push((at, step, key));
                } else {
                    timers.cancel(key);
                }
            }
            list.sort_unstable();
            prop_assert!((0..6).all(|key| timers.contains(key) == list.iter().any(|(_, _, k)| *k == key)));
            prop_assert_eq!(timers.next(), list.first().map(|(at, ..)| Instant::from_nanos(*at)));
            let mut fired = Vec::new();
            while let Some(key) = timers.pop_due(Instant::from_nanos(30)) {
                fired.push(key);
            }
            let due: Vec<u8> = list.iter().filter(|(at, ..)| *at <= 30).map(|(.., key)| *key).collect();
            prop_assert_eq!(fired, due);
        }
    }

    #[test]
    fn cancelled_timers_do_not_accumulate() {
        let mut timers = Timers::new();
        timers.set(0, Instant::from_nanos(1));
        for step in 0..10_000 {
            timers.set(1, Instant::from_nanos(1_000_000 + step));
            timers.set(2, Instant::from_nanos(2_000_000 - step));
            timers.cancel(2);
            assert_eq!((timers.order.len(), timers.by_key.len()), (2, 2));
        }
        assert_eq!(timers.pop_due(Instant::NEVER), Some(0));
        assert_eq!(timers.pop_due(Instant::NEVER), Some(1));
        assert_eq!((timers.pop_due(Instant::NEVER), timers.next()), (None, None));
    }
}
