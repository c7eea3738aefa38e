//! Keeps the checks of a host apart. Several may ask one server, where they would queue and time out because of each other.
//!
//! Each check has a phase of its own within its interval. Invariant: a passing check reaches its phase by running early, never late.
//! Only first runs are delayed, and the runs of a failing check that has timed out beside others.

use std::collections::BTreeSet;

use super::check::Check;
use villein_core::time::{Duration, Instant};

/// Checks whose first runs begin together. A host with a few checks is then in service as early as possible.
const CHECK_FIRST_BURST: usize = 4;

/// Pause between the first runs of further checks.
const CHECK_FIRST_GAP: Duration = Duration::from_millis(250);

/// Time within which all first runs begin, however many there are.
const CHECK_FIRST_RUNS: Duration = Duration::from_secs(4);

/// Longest time over which checks are spread that have timed out beside each other.
const CHECK_CONTENDED: Duration = Duration::from_secs(10);

/// Other checks explain a timeout only if they have overlapped the run for at least the timeout divided by this.
const CHECK_OVERLAP_SHARE: u32 = 4;

/// The phases of checks are multiples of this, so that hundreds of checks share their wake-ups.
const CHECK_PHASE_STEP: Duration = Duration::from_millis(20);

/// The place of a check among those of its host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Slot(u32);

impl Slot {
    /// The first time after `now` that has its phase.
    pub(super) fn next(self, interval: Duration, now: Instant) -> Instant {
        // The multiples of the golden ratio are spread evenly however many there are, so a new check moves no other one.
        const GOLDEN: u32 = 0x9e37_79b9;

        let (interval, step) = (interval.as_nanos(), CHECK_PHASE_STEP.as_nanos());
        let phase = ((u128::from(self.0.wrapping_mul(GOLDEN)) * interval) >> u32::BITS) / step * step;
        let elapsed = (u128::from(now.as_nanos()) + interval - phase) % interval;
        now + Duration::from_nanos(u64::try_from(interval - elapsed).unwrap_or(u64::MAX))
    }
}

/// What follows from a run that has timed out while other checks were running. It may only have waited behind them.
#[derive(Debug, Default)]
pub(super) struct Contention {
    /// When the latest run began.
    started: Instant,
    /// Time for which other checks have run beside it, apart from the present overlap.
    overlap: Duration,
    /// Set while another check runs.
    overlaps_since: Option<Instant>,
    /// Whether a first run was discarded already. A second timeout counts, so that a hung service still fails.
    has_repeated: bool,
    /// No run begins earlier.
    not_before: Instant,
}

impl Contention {
    pub(super) fn on_start(&mut self, now: Instant) {
        self.started = now;
        self.overlap = Duration::ZERO;
        self.overlaps_since = None;
    }

    fn total_overlap(&self, now: Instant) -> Duration {
        self.overlap + self.overlaps_since.map_or(Duration::ZERO, |since| now.since(since))
    }

    /// Whether the run that ends now may have used up its time behind other checks. Quick ones cannot have held it up.
    pub(super) fn explains_timeout(&self, timeout: Duration, now: Instant) -> bool {
        now.since(self.started) >= timeout && self.total_overlap(now) >= timeout / CHECK_OVERLAP_SHARE
    }

    /// Has a first run repeated, after the server has worked off all first runs. Returns false if that was done before.
    pub(super) fn repeat_once(&mut self, slot: Slot, interval: Duration) -> bool {
        if std::mem::replace(&mut self.has_repeated, true) {
            return false;
        }
        self.back_off(slot, interval, self.started + interval.min(CHECK_CONTENDED));
        true
    }

    /// Keeps the next run apart from those of other checks. Quick retries would keep the server overloaded.
    pub(super) fn back_off(&mut self, slot: Slot, interval: Duration, from: Instant) {
        self.not_before = slot.next(interval.min(CHECK_CONTENDED), from);
    }

    pub(super) fn end_delay(&mut self) {
        self.not_before = Instant::ORIGIN;
    }

    /// The time at which a run may begin that is due at this one.
    pub(super) fn delay(&self, due: Instant) -> Instant {
        due.max(self.not_before)
    }
}

/// Takes note of the checks that run at the same time. Call it after runs have begun or ended.
pub(super) fn note_overlaps<'a>(checks: impl Iterator<Item = &'a mut Check>, now: Instant) {
    let mut running = checks.filter(|check| check.loads_a_server());
    let (first, second) = (running.next(), running.next());
    let since = second.is_some().then_some(now);
    for Check { contention, .. } in first.into_iter().chain(second).chain(running) {
        contention.overlap = contention.total_overlap(now);
        contention.overlaps_since = since;
    }
}

/// Schedules the first runs of new and reset checks, and gives each a slot. A lone check needs none.
pub(super) fn place<'a>(checks: impl Iterator<Item = &'a mut Check>, now: Instant) {
    let mut checks: Vec<_> = checks.filter(|check| check.may_load_a_server()).collect();

    if checks.len() > 1 {
        let taken: BTreeSet<Slot> = checks.iter().filter_map(|check| check.slot).collect();
        let mut free = (0..=u32::MAX).map(Slot).filter(|slot| !taken.contains(slot));
        for check in checks.iter_mut().filter(|check| check.slot.is_none()) {
            check.slot = free.next();
        }
    }

    checks.retain(|check| check.needs_place());
    let gap = CHECK_FIRST_GAP.min(CHECK_FIRST_RUNS / checks.len().max(1) as u32);
    for (at, check) in checks.into_iter().enumerate() {
        check.place(now + gap * (at + 1).saturating_sub(CHECK_FIRST_BURST) as u32);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn phase_comes_within_one_interval_and_then_stays(slot: u32, millis in 100..100_000_u64, now in 0..1_u64 << 55) {
            let (slot, interval, now) = (Slot(slot), Duration::from_millis(millis), Instant::from_nanos(now));
            let next = slot.next(interval, now);
            prop_assert!(now < next && next <= now + interval);
            prop_assert_eq!(slot.next(interval, next), next + interval);
        }

        #[test]
        fn any_number_of_slots_is_spread_over_the_interval(count in 2..200_u32) {
            let interval = Duration::from_secs(300);
            let mut times: Vec<_> = (0..count).map(|slot| Slot(slot).next(interval, Instant::ORIGIN)).collect();
            times.sort_unstable();
            prop_assert!(times.windows(2).all(|pair| pair[1].since(pair[0]) >= interval / count / 3));
        }
    }
}
