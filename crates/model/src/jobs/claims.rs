//! The instants of a job that must not run again.
//!
//! The latest instant alone would do if all clocks were right. But a host whose clock is a year ahead would then stop the job
//! for a year. So this is a set of ranges, and the time between them stays free.
//!
//! Invariant: an instant that is covered stays covered.

use serde::{Deserialize, Serialize};

/// Ranges that are kept apart. Each outage and each jump of a clock begins one.
const RANGES: usize = 8;

/// Sorted, and without overlaps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Claims(Vec<Range>);

/// It includes both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Range {
    first: i64,
    last: i64,
}

impl Claims {
    /// The end of the last range that begins by this time.
    pub(super) fn end_by(&self, time: i64) -> Option<i64> {
        self.0.iter().filter(|range| range.first <= time).map(|range| range.last).max()
    }

    pub(super) fn cover(&mut self, first: i64, last: i64) {
        debug_assert!(first <= last);
        let mut merged = Range { first, last };
        for other in self.0.extract_if(.., |other| other.first <= last && first <= other.last) {
            merged = merged.with(other);
        }
        self.0.push(merged);
        self.0.sort_by_key(|range| range.first);

        // The gap that closes may contain the true time, and the job would pause until its end. So it is the shortest one.
        while self.0.len() > RANGES {
            let gap_before = |at: &usize| self.0[*at].first.saturating_sub(self.0[at - 1].last);
            let at = (1..self.0.len()).min_by_key(gap_before).expect("there are several ranges");
            let later = self.0.remove(at);
            self.0[at - 1] = self.0[at - 1].with(later);
        }
    }

    /// Whether a stored value is one that agents write.
    pub(super) fn is_valid(&self) -> bool {
        self.0.len() <= RANGES
            && self.0.iter().all(|range| range.first <= range.last)
            && self.0.is_sorted_by(|earlier, later| earlier.last < later.first)
    }
}

impl Range {
    fn with(self, other: Range) -> Range {
        Range { first: self.first.min(other.first), last: self.last.max(other.last) }
    }
}
