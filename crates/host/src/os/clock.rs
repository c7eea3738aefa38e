//! Clocks of the machine, in the units of the agent.
//!
//! Measured time counts from the moment when the clock was made, and never steps back. Time for people is UTC with the
//! offset of the local zone, which is looked up again when the second changes. The zone itself is read only once,
//! because reading a clock must not wait for a disk.

use crate::limits;
use crate::os::zone;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use nix::time::{ClockId, clock_gettime};
use std::time::{Duration, Instant};
use villein_core::time::Instant as Virtual;
use villein_model::io::Clock as Reading;

/// Reads both clocks.
#[derive(Clone, Debug)]
pub struct Clock {
    origin: Instant,
    zone: TimeZone,
    /// Second for which the offset of the local zone was looked up, and that offset in seconds.
    offset: (i64, i32),
    /// Time by which `CLOCK_BOOTTIME` was ahead when that was last told.
    ahead: Option<Duration>,
}

impl Clock {
    /// Makes a clock that starts now, in the time zone of the machine, or in UTC if there is none.
    pub fn new() -> Clock {
        Clock::with(zone::local())
    }

    fn with(zone: TimeZone) -> Clock {
        Clock { origin: Instant::now(), zone, offset: (i64::MIN, 0), ahead: None }
    }

    /// Reads the clocks.
    pub fn read(&mut self) -> Reading {
        let wall = Timestamp::now();
        let unix_seconds = wall.as_second();
        if self.offset.0 != unix_seconds {
            self.offset = (unix_seconds, self.zone.to_offset(wall).seconds());
        }
        Reading { now: self.now(), unix_seconds, offset_seconds: self.offset.1 }
    }

    /// Measured time since the clock was made.
    pub fn now(&self) -> Virtual {
        Virtual::from_nanos(u64::try_from(self.origin.elapsed().as_nanos()).unwrap_or(u64::MAX))
    }

    /// Time by which `CLOCK_BOOTTIME` is ahead of [`now`](Clock::now), if it was not told yet or has grown because the
    /// machine slept.
    pub fn slept(&mut self) -> Option<Duration> {
        let ahead = self.ahead();
        let is_news = self.ahead.is_none_or(|reported| ahead > reported + limits::CLOCKS_APART);
        is_news.then(|| *self.ahead.insert(ahead))
    }

    /// Reads both clocks within a moment, as far as the scheduler lets it.
    fn ahead(&self) -> Duration {
        let mut reading = (Duration::MAX, Duration::ZERO);
        for _ in 0..limits::CLOCK_READINGS {
            let before = self.origin.elapsed();
            // Where a sandbox hides this clock, the machine does not sleep.
            let boot = clock_gettime(ClockId::CLOCK_BOOTTIME).map_or(before, Duration::from);
            let took = self.origin.elapsed().saturating_sub(before);
            if took < reading.0 {
                reading = (took, boot.saturating_sub(before));
            }
            if took < limits::CLOCKS_APART / 2 {
                break;
            }
        }
        reading.1
    }

    /// The same point in time for the system's clock; `None` for [`Virtual::NEVER`].
    pub fn system(&self, at: Virtual) -> Option<Instant> {
        if at == Virtual::NEVER {
            return None;
        }
        self.origin.checked_add(Duration::from_nanos(at.as_nanos()))
    }
}

impl Default for Clock {
    fn default() -> Clock {
        Clock::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn monotonic_time_converts_both_ways() {
        let clock = Clock::new();
        let before = clock.now();
        let system = clock.system(before).expect("it is not far away");
        assert!(system <= Instant::now());
        assert!(clock.now() >= before);
        assert_eq!(clock.system(Virtual::NEVER), None);
    }

    #[test]
    fn suspend_is_reported_once() {
        let mut clock = Clock::new();
        let ahead = clock.slept().expect("it is told at first");
        assert_eq!(clock.slept(), None);
        clock.ahead = ahead.checked_sub(Duration::from_secs(1));
        assert!(clock.slept().is_some_and(|again| again + Duration::from_secs(1) > ahead));
    }

    #[test]
    fn offset_matches_time_zone() {
        let mut clock = Clock::with(TimeZone::fixed(jiff::tz::offset(-5)));
        let reading = clock.read();
        assert_eq!(reading.offset_seconds, -5 * 3600);
        assert!(reading.unix_seconds > 1_700_000_000);
    }
}
