//! Decides from the runs of one check whether a change has broken what it tests.
//!
//! A [`Baseline`] counts the runs before the change, and a [`Window`] compares all runs after it with those. Both take the
//! time and a result, and return a decision.
//!
//! Invariant: failures count against a change only if they last longer than a program needs to restart, and are clearly more
//! frequent than before.

use villein_config::entry::check::CheckRule;
use villein_core::time::{Duration, Instant};
use villein_model::monitor::History;

/// Time for which a reload watches the checks afterwards. By default, HAProxy tests each backend within 2 s, and gives up after 2 s more.
const VERIFY_WINDOW: Duration = Duration::from_secs(5);

/// A change is bad if a check fails so often in a row, and for so long. A reload of a program on a busy machine takes less.
const VERIFY_FAILURES: (u32, Duration) = (3, Duration::from_secs(4));

/// Runs of a check before a change. In round robin, they reach each of as many backends.
const BASELINE_RUNS: u32 = 8;

/// Time after which no further run of a check begins before a change, because the change waits for them.
const BASELINE_TIME: Duration = Duration::from_secs(1);

/// Separate series of failures after which a check counts as intermittent. A restart or a busy moment causes fewer.
const VERIFY_BURSTS: u32 = 4;

/// Successes in a row that end the watch of a check that has failed after a change.
const VERIFY_RECOVERY: u32 = 6;

/// Time beyond its tolerance for which a check is watched while it neither recovers nor clearly fails.
const VERIFY_EXTENSION: Duration = Duration::from_secs(15);

/// The most to which a check's own `failures` and `every` extend the time of [`VERIFY_FAILURES`].
const VERIFY_TOLERANCE: Duration = Duration::from_mins(1);

const THROTTLED: &str = "the site limits its requests, and has answered with status 429";

/// The result of one run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Passed,
    Failed(String),
    /// Status 429. Our own requests may have caused it, so it says nothing about the change.
    Throttled,
}

/// What follows from the runs so far. The texts are for people.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    RunAgain,
    Passed,
    Failed(String),
    /// The check can neither confirm nor condemn the change.
    Unknown(String),
}

/// The runs before a change. They never fail: a check that does not work is of no use.
#[derive(Clone, Debug, Default)]
pub(super) struct Baseline {
    first_began: Option<Instant>,
    tally: Tally,
}

/// The runs after a change.
#[derive(Debug)]
pub(super) struct Window {
    before: Tally,
    opened: Instant,
    /// How long the check may fail without any blame for the change.
    tolerance: Duration,
    tally: Tally,
    first_failure: Option<Instant>,
    /// The number of times that it has begun to fail.
    bursts: u32,
    history: History,
}

#[derive(Clone, Debug, Default)]
struct Tally {
    runs: u32,
    failures: u32,
    last_error: String,
}

impl Baseline {
    pub(super) fn on_run(&mut self, outcome: Outcome, began: Instant, now: Instant) -> Decision {
        let first_began = *self.first_began.get_or_insert(began);
        let is_throttled = outcome == Outcome::Throttled;
        self.tally.count(outcome);

        let Tally { runs, failures, last_error } = &self.tally;
        if !is_throttled && *runs < BASELINE_RUNS && now.since(first_began) < BASELINE_TIME {
            Decision::RunAgain
        } else if *runs == 0 {
            Decision::Unknown(THROTTLED.to_owned())
        } else if failures == runs {
            Decision::Unknown(format!("it failed before the change: {last_error}"))
        } else if failures * 2 > *runs {
            Decision::Unknown(format!("it failed {failures} of {runs} runs before the change: {last_error}"))
        } else {
            Decision::Passed
        }
    }

    /// Begins to judge the runs from now on. A check's own settings may allow it to fail for longer than usual.
    pub(super) fn window(&self, rule: &CheckRule, now: Instant) -> Window {
        let (least_failures, _) = VERIFY_FAILURES;
        self.window_with(rule.every * rule.failures.saturating_sub(least_failures), now)
    }

    fn window_with(&self, own_tolerance: Duration, now: Instant) -> Window {
        let (_, least_tolerance) = VERIFY_FAILURES;
        Window {
            before: self.tally.clone(),
            opened: now,
            tolerance: own_tolerance.clamp(least_tolerance, VERIFY_TOLERANCE),
            tally: Tally::default(),
            first_failure: None,
            bursts: 0,
            history: History::default(),
        }
    }
}

impl Window {
    pub(super) fn on_run(&mut self, outcome: Outcome, began: Instant, now: Instant) -> Decision {
        let has_failed = matches!(outcome, Outcome::Failed(_));
        let is_throttled = outcome == Outcome::Throttled;
        self.count(outcome, began);
        if has_failed {
            return self.evaluate_failure(now);
        }

        // A load balancer needs some seconds to find its backends down, so only a run that begins after those ends the window.
        let age = began.since(self.opened);
        if age < VERIFY_WINDOW {
            return Decision::RunAgain;
        }

        let Tally { runs, failures, last_error } = &self.tally;
        if *runs == 0 {
            Decision::Unknown(THROTTLED.to_owned())
        } else if self.is_healthy() {
            Decision::Passed
        } else if age < self.tolerance + VERIFY_EXTENSION {
            Decision::RunAgain
        } else if is_throttled {
            Decision::Unknown(format!("it failed {failures} of {runs} runs ({last_error}), and {THROTTLED}"))
        } else {
            Decision::Unknown(format!(
                "it fails now and then, too rarely to blame the change: {}",
                self.rates()
            ))
        }
    }

    fn count(&mut self, outcome: Outcome, began: Instant) {
        if outcome != Outcome::Throttled {
            let has_passed = outcome == Outcome::Passed;
            if !has_passed && self.history.failures() == 0 {
                self.bursts += 1;
                self.first_failure.get_or_insert(began);
            }
            self.history.record(has_passed, began);
        }
        self.tally.count(outcome);
    }

    /// A failure never ends the window in favour of the change, because it may be the first of many.
    fn evaluate_failure(&self, now: Instant) -> Decision {
        if self.is_down(now) {
            Decision::Failed(self.tally.last_error.clone())
        } else if self.keeps_failing(now) {
            Decision::Failed(self.rates())
        } else {
            Decision::RunAgain
        }
    }

    /// Whether it fails without a break. A check that was flaky before needs a longer series to rule out chance.
    fn is_down(&self, now: Instant) -> bool {
        let Some(since) = self.history.failing_since() else { return false };
        let (least_failures, _) = VERIFY_FAILURES;
        self.history.failures() >= least_failures + 3 * self.before.failures
            && now.since(since) >= self.tolerance
    }

    /// Whether it fails again and again, as when some of the backends are broken.
    fn keeps_failing(&self, now: Instant) -> bool {
        // The backends of a program that has restarted may return one by one.
        let lasts =
            self.first_failure.is_some_and(|first| now.since(first) >= self.tolerance + VERIFY_WINDOW);

        // A few runs give only a rough rate, so the margin is wider for a check that is known to be flaky.
        let margin = if self.before.failures == 0 { 25 } else { 40 };
        lasts && self.bursts >= VERIFY_BURSTS && self.tally.percent() >= self.before.percent() + margin
    }

    /// Whether it passes now, and has either recovered or fails no more often than before.
    fn is_healthy(&self) -> bool {
        if self.history.failures() > 0 {
            return false;
        }
        self.history.successes() >= VERIFY_RECOVERY || self.tally.percent() <= self.before.percent()
    }

    fn rates(&self) -> String {
        let (after, before) = (&self.tally, &self.before);
        format!(
            "{} (in {} of {} runs, and in {} of {} before)",
            after.last_error, after.failures, after.runs, before.failures, before.runs
        )
    }
}

impl Tally {
    fn count(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Passed => self.runs += 1,
            Outcome::Failed(why) => {
                self.runs += 1;
                self.failures += 1;
                self.last_error = why;
            }
            Outcome::Throttled => {}
        }
    }

    /// The share of failures, rounded up.
    fn percent(&self) -> u32 {
        (self.failures * 100).div_ceil(self.runs.max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ops::reload::probes::VERIFY_PAUSE;

    /// The results of a script: `.` passes, `x` fails, `t` times out, and `4` is throttled. What follows `|` repeats for ever.
    fn runs(script: &str) -> impl Iterator<Item = (Outcome, Duration)> {
        let (once, repeated) = script.split_once('|').unwrap_or(("", script));
        once.chars().chain(repeated.chars().cycle()).take(1000).map(|run| match run {
            '.' => (Outcome::Passed, Duration::ZERO),
            'x' => (Outcome::Failed("503".to_owned()), Duration::ZERO),
            't' => (Outcome::Failed("timed out".to_owned()), Duration::from_secs(5)),
            _ => (Outcome::Throttled, Duration::ZERO),
        })
    }

    /// The first decision that ends the runs, with the whole seconds that it has taken.
    fn decide(
        script: &str,
        pause: Duration,
        mut on_run: impl FnMut(Outcome, Instant, Instant) -> Decision,
    ) -> (&'static str, u64) {
        let mut began = Instant::ORIGIN;
        for (outcome, length) in runs(script) {
            let now = began + length;
            let word = match on_run(outcome, began, now) {
                Decision::RunAgain => {
                    began = now + pause;
                    continue;
                }
                Decision::Passed => "passed",
                Decision::Failed(_) => "failed",
                Decision::Unknown(_) => "unknown",
            };
            return (word, now.since(Instant::ORIGIN).as_secs());
        }
        panic!("{script} never ends");
    }

    fn baseline(script: &str) -> (Baseline, (&'static str, u64)) {
        let mut baseline = Baseline::default();
        let end = decide(script, Duration::ZERO, |outcome, began, now| baseline.on_run(outcome, began, now));
        (baseline, end)
    }

    fn evaluate(before: &str, after: &str, tolerance: Duration) -> (&'static str, u64) {
        let mut window = baseline(before).0.window_with(tolerance, Instant::ORIGIN);
        decide(after, VERIFY_PAUSE, |outcome, began, now| window.on_run(outcome, began, now))
    }

    #[test]
    fn check_is_used_if_half_of_its_runs_pass_before_the_change() {
        for (script, expected) in [
            (".", ("passed", 0)),
            ("x|.", ("passed", 0)),
            (".x", ("passed", 0)),
            ("..|4", ("passed", 0)),
            ("xx.", ("unknown", 0)),
            ("x", ("unknown", 0)),
            ("t", ("unknown", 5)),
            ("4", ("unknown", 0)),
        ] {
            assert_eq!(baseline(script).1, expected, "{script}");
        }
    }

    #[test]
    fn change_is_evaluated_by_all_runs_of_its_window() {
        for (case, before, after, expected) in [
            ("nothing fails", ".", ".", ("passed", 5)),
            ("a restart", ".", "xxxxxxx|.", ("passed", 6)),
            ("backends return one by one", ".", "xxx.x.x.x|.", ("passed", 7)),
            ("a busy machine", ".", "..t.t|.", ("passed", 15)),
            ("an outage", ".", "x", ("failed", 4)),
            ("a late outage", ".", "..........|x", ("failed", 9)),
            ("a program hangs", ".", "t", ("failed", 16)),
            ("two of three backends", ".", "xx.", ("failed", 9)),
            ("one of three backends", ".", "..x", ("failed", 10)),
            ("one of five backends", ".", "....x", ("unknown", 19)),
            ("as flaky as before", "..x", "..x", ("unknown", 19)),
            ("less flaky", ".x", "..x", ("passed", 5)),
            ("much flakier", "...x", "xxxx.", ("failed", 9)),
            ("flaky, and then down", ".x", "x", ("failed", 7)),
            ("a rate limit", ".", "...|4", ("passed", 5)),
            ("only a rate limit", ".", "4", ("unknown", 5)),
            ("a failure, and a rate limit", ".", "x|4", ("unknown", 19)),
            ("an outage behind a rate limit", ".", "x4", ("failed", 4)),
        ] {
            assert_eq!(evaluate(before, after, Duration::ZERO), expected, "{case}");
        }
    }

    #[test]
    fn own_tolerance_of_a_check_is_honoured_up_to_a_limit() {
        assert_eq!(evaluate(".", "xxxxxxxxxxxxxxxxxxxx|.", Duration::from_secs(20)), ("passed", 12));
        assert_eq!(evaluate(".", "x", Duration::from_secs(20)), ("failed", 20));
        assert_eq!(evaluate(".", "x", Duration::from_hours(1)), ("failed", 60));
    }

    #[test]
    fn every_disturbance_within_the_tolerance_passes() {
        for bits in 0..=u8::MAX {
            let start: String = (0..8).map(|at| if bits >> at & 1 == 1 { 'x' } else { '.' }).collect();
            assert_eq!(evaluate(".", &format!("{start}|."), Duration::ZERO).0, "passed", "{start}");
        }
    }
}
