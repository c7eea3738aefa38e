//! A point in time that may precede the start of this process, which an [`Instant`] cannot.
//!
//! Records that come from an earlier run, or from an agent that has run for longer, need it.

use villein_core::time::{Duration, Instant};

/// Nanoseconds since the driver's origin; negative before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(i64);

impl Moment {
    /// The moment that is `age` old at `now`.
    pub fn before(now: Instant, age: Duration) -> Moment {
        Moment(Moment::from(now).0 - i64::try_from(age.as_nanos()).unwrap_or(i64::MAX))
    }

    /// Time since `earlier`; zero if `earlier` is not earlier.
    pub fn since(self, earlier: Moment) -> Duration {
        Duration::from_nanos(u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0))
    }

    /// Time from this moment until `now`.
    pub fn age(self, now: Instant) -> Duration {
        Moment::from(now).since(self)
    }
}

impl From<Instant> for Moment {
    fn from(instant: Instant) -> Moment {
        Moment(i64::try_from(instant.as_nanos()).unwrap_or(i64::MAX))
    }
}
