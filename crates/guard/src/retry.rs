//! Decides when a host whose work has failed may preempt a degraded leader again (leases.md 7).
//!
//! Each attempt interrupts that leader, so attempts become rarer. Invariant: the delay is no longer than the failures have
//! lasted, within its bounds, however many there were.

use super::SECOND;
use villein_config::guard::Nanos;

const DELAY_MIN: Nanos = 10 * SECOND;
const DELAY_MAX: Nanos = 300 * SECOND;

/// A series of failures, and the delay after the last one.
#[derive(Clone, Copy, Debug, Default)]
pub(super) enum RetryDelay {
    /// The next failure begins a series.
    #[default]
    None,
    /// This host must not preempt yet.
    Waiting(Series),
    /// It may preempt, and waits longer if it fails again.
    Over(Series),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Series {
    first_failure: Nanos,
    last_failure: Nanos,
    delay: Nanos,
}

impl RetryDelay {
    pub(super) fn on_failure(&mut self, now: Nanos) {
        let series = match *self {
            RetryDelay::None => Series { first_failure: now, last_failure: now, delay: DELAY_MIN },
            RetryDelay::Waiting(Series { first_failure, delay, .. })
            | RetryDelay::Over(Series { first_failure, delay, .. }) => {
                // Hosts that all fail pass the lease around within seconds, so the count says nothing about the outage.
                let delay = (delay * 2).min(now.saturating_sub(first_failure)).clamp(DELAY_MIN, DELAY_MAX);
                Series { first_failure, last_failure: now, delay }
            }
        };
        *self = RetryDelay::Waiting(series);
    }

    /// The whole delay, while it lasts.
    pub(super) fn current(self) -> Option<Nanos> {
        match self {
            RetryDelay::Waiting(series) => Some(series.delay),
            RetryDelay::None | RetryDelay::Over(_) => None,
        }
    }

    /// Ends the delay when it is due, and later the series. `is_active` says whether an attempt is under way.
    pub(super) fn poll(&mut self, now: Nanos, is_active: bool) {
        if now < self.deadline(is_active) {
            return;
        }
        *self = match *self {
            RetryDelay::Waiting(series) => RetryDelay::Over(series),
            RetryDelay::None | RetryDelay::Over(_) => RetryDelay::None,
        };
    }

    /// Time at which [`poll`](RetryDelay::poll) has something to do.
    pub(super) fn deadline(self, is_active: bool) -> Nanos {
        match self {
            RetryDelay::Waiting(series) => series.last_failure + series.delay,
            RetryDelay::Over(series) if !is_active => series.last_failure + series.delay + DELAY_MAX,
            RetryDelay::None | RetryDelay::Over(_) => Nanos::MAX,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The delay in seconds after a failure at this time.
    fn fail(retry: &mut RetryDelay, now: Nanos) -> Option<Nanos> {
        retry.on_failure(now);
        retry.current().map(|delay| delay / SECOND)
    }

    #[test]
    fn delay_of_lasting_failures_grows_to_five_minutes() {
        let (mut retry, mut now) = (RetryDelay::None, SECOND);
        for expected in [10, 10, 20, 40, 80, 160, 300, 300] {
            assert_eq!(fail(&mut retry, now), Some(expected));
            now = retry.deadline(false);
            retry.poll(now, false);
            assert_eq!(retry.current(), None);
        }

        // No attempt was needed for five minutes, so the next failure is another incident.
        now += DELAY_MAX;
        retry.poll(now, false);
        assert_eq!((fail(&mut retry, now), fail(&mut retry, now + SECOND)), (Some(10), Some(10)));
    }

    #[test]
    fn delay_of_quick_failures_is_no_longer_than_they_have_lasted() {
        let mut retry = RetryDelay::None;
        let delays: Vec<Option<Nanos>> = (0..=20).map(|second| fail(&mut retry, second * SECOND)).collect();
        assert_eq!(delays.into_iter().max(), Some(Some(20)));
    }
}
