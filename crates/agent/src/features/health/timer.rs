//! A timer that outlives the agent.
//!
//! Within one boot it runs on measured time, so setting the clock neither shortens nor extends it. It also notes its end as
//! a time of day, because nothing else carries over to the next boot.

use crate::cx::Cx;
use crate::limits::CLOCK_STEP;
use std::fmt;
use villein_core::time::Duration;
use villein_model::drain::fingerprint;

/// The end of the year 9999, in seconds since 1970. No release reads a later end of a drain.
const LAST_DATE: i64 = 253_402_300_799;

/// A reading of the clocks.
#[derive(Clone, Copy, Debug)]
pub(super) struct Now {
    pub(super) unix_seconds: i64,
    uptime: Duration,
    /// Identifies the origin of `uptime`; 0 if the next agent has another one.
    boot: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Timer {
    /// Its end, in seconds since 1970.
    pub(super) until: i64,
    /// The most that can be left of it, if a host boots with a clock that is behind.
    length: Duration,
    /// Its end, as an uptime in `boot`.
    end: Duration,
    boot: Option<u64>,
}

impl Now {
    pub(super) fn of(cx: &Cx<'_>) -> Now {
        let boot = cx.uptime_origin().map_or(0, fingerprint);
        Now { unix_seconds: cx.clock.unix_seconds, uptime: cx.uptime(), boot }
    }

    fn time_to(self, until: i64) -> Duration {
        Duration::from_secs(until.min(LAST_DATE).saturating_sub(self.unix_seconds).try_into().unwrap_or(0))
    }

    fn plus(self, time: Duration) -> i64 {
        self.unix_seconds.saturating_add_unsigned(time.as_secs()).clamp(0, LAST_DATE)
    }
}

impl Timer {
    pub(super) fn after(length: Duration, now: Now) -> Timer {
        Timer {
            until: now.plus(length),
            length,
            end: now.uptime.saturating_add(length),
            boot: Some(now.boot),
        }
    }

    pub(super) fn until(until: i64, now: Now) -> Timer {
        Timer::after(now.time_to(until), now)
    }

    /// Adjusts to a boot or a step of the clock, and returns the time that is left.
    pub(super) fn advance(&mut self, now: Now) -> Duration {
        if self.boot != Some(now.boot) {
            *self = Timer::after(now.time_to(self.until).min(self.length), now);
        }
        // Each time namespace has its own uptime under the same boot ID.
        self.end = self.end.min(now.uptime.saturating_add(self.length));
        let left = self.end.saturating_sub(now.uptime);
        if now.plus(left).abs_diff(self.until) > CLOCK_STEP {
            self.until = now.plus(left);
        }
        left
    }

    pub(super) fn parse(text: &str) -> Option<Timer> {
        let numbers: Option<Vec<u64>> = text.split(' ').map(|number| number.parse().ok()).collect();
        let [until, length, end, boot] = numbers?.try_into().ok()?;
        Some(Timer {
            until: until.try_into().ok()?,
            length: Duration::from_secs(length),
            end: Duration::from_millis(end),
            boot: (boot != 0).then_some(boot),
        })
    }
}

impl fmt::Display for Timer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Timer { until, length, end, boot } = self;
        write!(f, "{until} {} {} {}", length.as_secs(), end.as_nanos().div_ceil(1_000_000), boot.unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn now(unix_seconds: i64, uptime: u64, boot: u64) -> Now {
        Now { unix_seconds, uptime: Duration::from_secs(uptime), boot }
    }

    #[test]
    fn stored_timer_uses_the_time_of_day_only_after_a_boot() {
        let stored = Timer::until(5600, now(5000, 50, 1)).to_string();
        for (now, left, until) in [
            (now(5101, 150, 1), 500, 5600),
            (now(9000, 150, 1), 500, 9500),
            (now(1000, 150, 1), 500, 1500),
            (now(5200, 10, 2), 400, 5600),
            (now(10, 10, 2), 600, 610),
            (now(9000, 10, 2), 0, 9000),
        ] {
            let mut timer = Timer::parse(&stored).expect("it is valid");
            assert_eq!((timer.advance(now).as_secs(), timer.until), (left, until), "{now:?}");
        }
    }

    proptest! {
        #[test]
        fn timer_with_any_numbers_never_exceeds_its_length(text in "([0-9]{1,18} ){3}[012]", today: i64, uptime: u32) {
            let mut timer = Timer::parse(&text).expect("it is valid");
            let length = timer.length;
            prop_assert!(timer.advance(now(today, uptime.into(), 1)) <= length);
        }
    }
}
