//! Time in the core: a number that the driver passes in.
//!
//! An [`Instant`] is the number of nanoseconds since an origin that the driver chose. It never wraps, because
//! arithmetic saturates. If the driver's clock steps back, the node treats it as standing still.

use serde::{Deserialize, Serialize};
use std::ops::Add;
pub use std::time::Duration;

/// First date that can be true, in seconds since 1970 (2020-01-01). An earlier one is of a clock that was never set.
pub const FIRST_DATE: u64 = 1_577_836_800;

/// A point in time: nanoseconds since the driver's origin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Instant(u64);

impl Instant {
    /// The driver's origin.
    pub const ORIGIN: Instant = Instant(0);
    /// A time later than every event.
    pub const NEVER: Instant = Instant(u64::MAX);

    /// The point `nanoseconds` after the origin.
    pub const fn from_nanos(nanoseconds: u64) -> Instant {
        Instant(nanoseconds)
    }

    /// Nanoseconds since the origin.
    pub const fn as_nanos(self) -> u64 {
        self.0
    }

    /// Time since `earlier`; zero if `earlier` is not earlier.
    pub const fn since(self, earlier: Instant) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

/// A point in time that may lie before the driver's origin, because an earlier process has noted it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Moment(i64);

impl Moment {
    /// The point that lies so long before `now`.
    pub(crate) fn before(now: Instant, ago: Duration) -> Moment {
        let ago = i64::try_from(ago.as_nanos()).unwrap_or(i64::MAX);
        Moment(Moment::from(now).0.saturating_sub(ago))
    }

    /// Time from this point to `now`; zero if it lies later.
    pub(crate) fn until(self, now: Instant) -> Duration {
        let passed = i128::from(Moment::from(now).0) - i128::from(self.0);
        Duration::from_nanos(u64::try_from(passed).unwrap_or(0))
    }
}

impl From<Instant> for Moment {
    fn from(at: Instant) -> Moment {
        Moment(i64::try_from(at.0).unwrap_or(i64::MAX))
    }
}

/// The origin stands for all points before it.
impl Add<Duration> for Moment {
    type Output = Instant;

    fn add(self, duration: Duration) -> Instant {
        let sum = i128::from(self.0) + i128::try_from(duration.as_nanos()).unwrap_or(i128::MAX / 2);
        Instant(u64::try_from(sum.max(0)).unwrap_or(u64::MAX))
    }
}

/// The earlier of two points in time, each of which may be missing.
#[inline]
pub(crate) fn earlier(one: Option<Instant>, other: Option<Instant>) -> Option<Instant> {
    match (one, other) {
        (Some(one), Some(other)) => Some(one.min(other)),
        _ => one.or(other),
    }
}

impl Add<Duration> for Instant {
    type Output = Instant;

    fn add(self, duration: Duration) -> Instant {
        Instant(self.0.saturating_add(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)))
    }
}

/// The earliest of some deadlines, for code that runs after every input. `flatten().min()` takes several times the instructions.
#[inline]
pub fn earliest<const N: usize>(deadlines: [Option<Instant>; N]) -> Option<Instant> {
    deadlines.into_iter().fold(None, earlier)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arithmetic_saturates() {
        assert_eq!(Instant::NEVER + Duration::from_secs(1), Instant::NEVER);
        assert_eq!(Instant::ORIGIN + Duration::MAX, Instant::NEVER);
        assert_eq!(Instant::from_nanos(5).since(Instant::from_nanos(9)), Duration::ZERO);
        assert_eq!(Instant::from_nanos(9).since(Instant::from_nanos(5)), Duration::from_nanos(4));
    }

    #[test]
    fn a_moment_may_lie_before_the_origin() {
        let (second, now) = (Duration::from_secs(1), Instant::from_nanos(5_000_000_000));
        let long_ago = Moment::before(now, 8 * second);
        assert!(long_ago < Moment::from(Instant::ORIGIN));
        assert_eq!(
            (long_ago.until(now), long_ago + 10 * second),
            (8 * second, Instant::from_nanos(7_000_000_000))
        );
        assert_eq!(
            (long_ago + second, Moment::from(now).until(Instant::ORIGIN)),
            (Instant::ORIGIN, Duration::ZERO)
        );
        assert_eq!(Moment::before(now, Duration::MAX) + Duration::MAX, Instant::NEVER);
    }
}
