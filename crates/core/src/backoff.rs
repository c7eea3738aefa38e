//! Exponential backoff: a delay that doubles with each attempt, up to a maximum.
//!
//! It reads no clock and adds no jitter. Invariant: no delay exceeds the maximum, not even the first one.

use crate::time::Duration;

/// A series of delays, and the position in it.
///
/// A caller that counts its attempts anyway needs only [`nth`](Backoff::nth). Others keep a `Backoff` in their state, and call
/// [`next_delay`](Backoff::next_delay) after a failure and [`reset`](Backoff::reset) after a success.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    doublings: u32,
}

impl Backoff {
    /// Delays that begin with `first`, and double up to `max`.
    pub const fn new(first: Duration, max: Duration) -> Backoff {
        Backoff { first, max, doublings: 0 }
    }

    /// Delays that begin with `first`, for a caller that ends the series itself.
    pub const fn unbounded(first: Duration) -> Backoff {
        Backoff::new(first, Duration::MAX)
    }

    /// The longest delay.
    pub const fn max(&self) -> Duration {
        self.max
    }

    /// The delay at position `n` of the series. The first delay is at position 0.
    pub fn nth(&self, n: u32) -> Duration {
        self.first.saturating_mul(2_u32.saturating_pow(n)).min(self.max)
    }

    /// The delay at the current position.
    pub fn delay(&self) -> Duration {
        self.nth(self.doublings)
    }

    /// Doubles the delay.
    pub const fn advance(&mut self) {
        self.doublings = self.doublings.saturating_add(1);
    }

    /// Returns the current delay, and doubles it for the next call.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.delay();
        self.advance();
        delay
    }

    /// Returns to the first delay.
    pub const fn reset(&mut self) {
        self.doublings = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn delay_doubles_up_to_the_maximum() {
        let mut backoff = Backoff::new(SECOND, 10 * SECOND);
        for (position, seconds) in (0..).zip([1, 2, 4, 8, 10, 10]) {
            assert_eq!(backoff.nth(position), seconds * SECOND);
            assert_eq!(backoff.delay(), seconds * SECOND);
            assert_eq!(backoff.next_delay(), seconds * SECOND);
        }
    }

    #[test]
    fn reset_returns_to_the_first_delay() {
        let mut backoff = Backoff::new(SECOND, 10 * SECOND);
        backoff.advance();
        backoff.advance();
        backoff.reset();
        assert_eq!([backoff.next_delay(), backoff.next_delay()], [SECOND, 2 * SECOND]);
    }

    #[test]
    fn maximum_below_the_first_delay_wins() {
        assert_eq!(Backoff::new(5 * SECOND, SECOND).delay(), SECOND);
    }

    #[test]
    fn endless_failures_do_not_overflow() {
        let mut backoff = Backoff { doublings: u32::MAX, ..Backoff::new(SECOND, 10 * SECOND) };
        assert_eq!([backoff.next_delay(), backoff.next_delay()], [10 * SECOND; 2]);
        assert_eq!(Backoff::unbounded(Duration::MAX / 3).nth(2), Duration::MAX);
    }
}
