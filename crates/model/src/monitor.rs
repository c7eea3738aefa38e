//! The scheduler of checks: when a check runs next, and whether its results make it passing or failing.
//!
//! A [`Monitor`] takes the time and the result of a run, and returns a [`Transition`]. Its owner performs the runs, enforces their
//! timeouts and keeps their errors. Each event carries the [`Policy`], because a reload can change it between two runs.
//!
//! Invariants: a monitor has one run at a time, and a run that is cancelled never counts.

use villein_core::backoff::Backoff;
use villein_core::time::{Duration, Instant};

/// A check flaps if it has begun to fail this many times within [`FLAPPING_RUNS`]. Two restarts of a service stay below that.
pub const FLAPPING_ONSETS: u32 = 3;

/// The recent runs that decide whether a check flaps. They take five minutes at the default interval.
pub const FLAPPING_RUNS: u32 = 30;

/// Delay before a check that has never passed is repeated. At a boot, the agent is often up before the service, which would
/// otherwise stay out for a whole interval. The delay doubles, so a long interval costs only a few runs.
const STARTUP_BACKOFF: Backoff = Backoff::unbounded(Duration::from_secs(1));

/// The schedule and the status of one check.
#[derive(Clone, Debug)]
pub struct Monitor {
    status: Status,
    history: History,
    /// Time of the next regular run.
    due: Instant,
    /// Time of the next [extra](Retry::ExtraAtStartup) run.
    extra_due: Option<Instant>,
    /// `None` once the check has passed, or its extra runs are over.
    startup: Option<Backoff>,
    running: Option<Run>,
}

/// What the results of a check add up to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// Neither threshold has been reached yet.
    Unknown,
    Passing,
    Failing,
}

/// The effect of one result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transition {
    /// The check has neither begun nor ceased to be failing.
    None,
    Failed,
    Recovered,
}

/// The numbers by which a check runs.
#[derive(Clone, Copy, Debug)]
pub struct Policy {
    /// Time from the start of one regular run to the start of the next.
    pub interval: Duration,
    /// Consecutive failures that make the check failing.
    pub failures: u32,
    /// Consecutive successes that make the check passing.
    pub successes: u32,
    pub retry: Retry,
}

/// When a check runs after a failure. It never waits for longer than its interval.
#[derive(Clone, Copy, Debug)]
pub enum Retry {
    /// After its interval, as after a success.
    Regular,
    /// After one of these intervals, depending on whether the check is failing yet.
    Fixed { tolerated: Duration, failing: Duration },
    /// A failing check that has never passed has intervals of 1, 2, 4 s and so on.
    BackoffAtStartup,
    /// A check that has never passed has extra runs between the regular ones, 1, 2, 4 s and so on after each failure. They end
    /// when that delay reaches `limit`. Their failures do not count towards the threshold.
    ExtraAtStartup { limit: Duration },
}

#[derive(Clone, Copy, Debug)]
struct Run {
    began: Instant,
    is_extra: bool,
}

impl Monitor {
    /// A check that has this status until its results say otherwise, and runs first at `due`.
    pub fn new(status: Status, due: Instant) -> Monitor {
        Monitor {
            status,
            history: History::default(),
            due,
            extra_due: None,
            startup: Some(STARTUP_BACKOFF),
            running: None,
        }
    }

    pub fn status(&self) -> Status {
        self.status
    }

    pub fn is_failing(&self) -> bool {
        self.status == Status::Failing
    }

    pub fn history(&self) -> &History {
        &self.history
    }

    /// Time of the next run, regular or extra.
    pub fn due(&self) -> Instant {
        self.extra_due.map_or(self.due, |extra| extra.min(self.due))
    }

    /// Notes that a run begins. [`on_result`](Monitor::on_result) or [`cancel`](Monitor::cancel) ends it.
    pub fn on_start(&mut self, now: Instant, interval: Duration) {
        debug_assert!(self.running.is_none(), "a check has one run at a time");

        let is_extra = self.extra_due.take().is_some() && now < self.due;
        if !is_extra {
            self.due = now + interval;
        }
        self.running = Some(Run { began: now, is_extra });
    }

    /// Ends the current run without counting it.
    pub fn cancel(&mut self) {
        self.running = None;
    }

    /// Counts the result of the current run, and schedules the next one.
    ///
    /// # Panics
    ///
    /// If no run has begun.
    pub fn on_result(&mut self, now: Instant, has_passed: bool, policy: &Policy) -> Transition {
        let run = self.running.take().expect("only a run has a result");
        let was_failing = self.is_failing();
        if has_passed {
            self.on_success(run, policy);
        } else {
            self.on_failure(run, now, policy);
        }

        match (was_failing, self.is_failing()) {
            (false, true) => Transition::Failed,
            (true, false) => Transition::Recovered,
            (false, false) | (true, true) => Transition::None,
        }
    }

    /// Counts a whole run at once. This suits an owner whose runs can outlive their monitor.
    pub fn on_run(&mut self, began: Instant, has_passed: bool, policy: &Policy) -> Transition {
        self.on_start(began, policy.interval);
        self.on_result(began, has_passed, policy)
    }

    /// Moves the next regular run to this time.
    pub fn run_at(&mut self, at: Instant) {
        self.due = at;
    }

    /// Moves the next regular run to this time, unless it is due earlier.
    pub fn run_by(&mut self, latest: Instant) {
        self.due = self.due.min(latest);
    }

    /// Moves the next regular run to this time, unless it is due later.
    pub fn postpone(&mut self, earliest: Instant) {
        self.due = self.due.max(earliest);
    }

    /// Overrides the status with one that is known without a run.
    pub fn set_status(&mut self, status: Status) {
        self.status = status;
    }

    /// Begins to count anew. The status and the schedule stay.
    pub fn clear_history(&mut self) {
        self.history = History::default();
    }

    /// Returns to the shortest delay, if the check has never passed.
    pub fn reset_backoff(&mut self) {
        if let Some(backoff) = &mut self.startup {
            backoff.reset();
        }
    }

    /// Discards all results, and makes the check due. A failing check stays failing until it has passed.
    pub fn reset(&mut self, now: Instant) {
        let status = if self.is_failing() { Status::Failing } else { Status::Unknown };
        *self = Monitor { running: self.running, ..Monitor::new(status, now) };
    }

    fn on_success(&mut self, run: Run, policy: &Policy) {
        self.history.record(true, run.began);
        if self.history.successes >= policy.successes {
            self.status = Status::Passing;
        }

        self.startup = None;
        // Several required successes show that a service is stable only if they are an interval apart.
        if run.is_extra {
            self.due = run.began + policy.interval;
        }
    }

    fn on_failure(&mut self, run: Run, now: Instant, policy: &Policy) {
        if run.is_extra {
            // An extra run follows a failure, and must not use up the failures that the operator tolerates.
            self.history.onsets <<= 1;
        } else {
            self.history.record(false, run.began);
        }
        if self.history.failures >= policy.failures {
            self.status = Status::Failing;
        }

        match policy.retry {
            Retry::Regular => {}
            Retry::Fixed { tolerated, failing } => {
                self.run_by(run.began + if self.is_failing() { failing } else { tolerated });
            }
            Retry::BackoffAtStartup => {
                // Failures that are still tolerated keep their interval, or they would be used up sooner.
                if self.is_failing()
                    && let Some(delay) = self.startup.as_mut().map(Backoff::next_delay)
                {
                    self.run_by(run.began + delay);
                }
            }
            Retry::ExtraAtStartup { limit } => {
                self.startup.take_if(|backoff| backoff.delay() >= limit);
                self.extra_due = self.startup.as_mut().map(|backoff| now + backoff.next_delay());
            }
        }
    }
}

/// A check of which nothing is known, and which is due at once.
impl Default for Monitor {
    fn default() -> Monitor {
        Monitor::new(Status::Unknown, Instant::ORIGIN)
    }
}

/// The recent results of a check, without any threshold.
#[derive(Clone, Debug, Default)]
pub struct History {
    failures: u32,
    successes: u32,
    failing_since: Option<Instant>,
    /// A bit for each recent run, the latest lowest. It is set if the run failed right after a success.
    onsets: u64,
}

impl History {
    /// Counts a run that began at this time.
    pub fn record(&mut self, has_passed: bool, began: Instant) {
        let is_onset = !has_passed && self.successes > 0;
        self.onsets = self.onsets << 1 | u64::from(is_onset);

        if has_passed {
            self.successes = self.successes.saturating_add(1);
            self.failures = 0;
            self.failing_since = None;
        } else {
            self.failures = self.failures.saturating_add(1);
            self.successes = 0;
            self.failing_since.get_or_insert(began);
        }
    }

    /// Whether no run has been counted.
    pub fn is_empty(&self) -> bool {
        self.failures == 0 && self.successes == 0
    }

    /// Failures since the last success.
    pub fn failures(&self) -> u32 {
        self.failures
    }

    /// Successes since the last failure.
    pub fn successes(&self) -> u32 {
        self.successes
    }

    /// The start of the first failed run since the last success.
    pub fn failing_since(&self) -> Option<Instant> {
        self.failing_since
    }

    /// Whether the check often begins to fail, even if it never fails long enough to count as failing.
    pub fn is_flapping(&self) -> bool {
        let recent = self.onsets & ((1 << FLAPPING_RUNS) - 1);
        recent.count_ones() >= FLAPPING_ONSETS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const POLICY: Policy =
        Policy { interval: Duration::from_secs(10), failures: 3, successes: 2, retry: Retry::Regular };
    const EXTRA: Policy = Policy { retry: Retry::ExtraAtStartup { limit: POLICY.interval }, ..POLICY };

    fn at(seconds: u32) -> Instant {
        Instant::ORIGIN + seconds * SECOND
    }

    /// Runs the check once per character, as soon as it is due; `+` passes. Returns the second of each run.
    fn run(monitor: &mut Monitor, policy: &Policy, results: &str) -> Vec<u64> {
        let mut times = Vec::new();
        for result in results.chars() {
            let now = monitor.due();
            monitor.on_run(now, result == '+', policy);
            times.push(now.since(Instant::ORIGIN).as_secs());
        }
        times
    }

    fn after(policy: &Policy, results: &str) -> Monitor {
        let mut monitor = Monitor::default();
        run(&mut monitor, policy, results);
        monitor
    }

    fn times(policy: &Policy, results: &str) -> Vec<u64> {
        run(&mut Monitor::default(), policy, results)
    }

    #[test]
    fn status_changes_only_after_enough_consecutive_results() {
        for (results, status) in [
            ("+", Status::Unknown),
            ("--+--", Status::Unknown),
            ("++", Status::Passing),
            ("++--+--", Status::Passing),
            ("++---", Status::Failing),
            ("---+-+", Status::Failing),
            ("---++", Status::Passing),
        ] {
            assert_eq!(after(&POLICY, results).status(), status, "{results}");
        }
    }

    #[test]
    fn transition_is_returned_once() {
        let mut monitor = Monitor::default();
        let transitions = "++----+++".chars().map(|result| monitor.on_run(at(0), result == '+', &POLICY));
        let changes: Vec<_> = transitions.enumerate().filter(|(_, one)| *one != Transition::None).collect();
        assert_eq!(changes, [(4, Transition::Failed), (7, Transition::Recovered)]);
    }

    #[test]
    fn interval_counts_from_the_start_of_a_run() {
        let mut monitor = Monitor::default();
        monitor.on_start(at(2), POLICY.interval);
        monitor.on_result(at(7), false, &POLICY);
        assert_eq!((monitor.due(), monitor.history().failing_since()), (at(12), Some(at(2))));
    }

    #[test]
    fn fixed_retry_depends_on_the_status() {
        let policy = Policy { retry: Retry::Fixed { tolerated: SECOND, failing: 5 * SECOND }, ..POLICY };
        assert_eq!(times(&policy, "+----++"), [0, 10, 11, 12, 17, 22, 32]);
    }

    #[test]
    fn startup_backoff_begins_at_the_threshold_and_ends_with_a_success() {
        let policy = Policy { retry: Retry::BackoffAtStartup, ..POLICY };
        assert_eq!(times(&policy, "--------"), [0, 10, 20, 21, 23, 27, 35, 45]);
        assert_eq!(times(&policy, "---+--"), [0, 10, 20, 21, 31, 41]);

        for (results, expected) in [("-----", [27, 28]), ("---+", [31, 41])] {
            let mut monitor = after(&policy, results);
            monitor.reset_backoff();
            assert_eq!(run(&mut monitor, &policy, "--"), expected, "{results}");
        }
    }

    #[test]
    fn extra_runs_lie_between_the_regular_ones_and_do_not_count() {
        assert_eq!(times(&EXTRA, "-------"), [0, 1, 3, 7, 10, 20, 30]);
        assert_eq!(after(&EXTRA, "-----").history().failures(), 2);
        assert_eq!(times(&EXTRA, "--+--"), [0, 1, 3, 13, 23], "a success begins a whole interval");
    }

    #[test]
    fn extra_run_is_delayed_from_the_end_of_a_failure() {
        let mut monitor = Monitor::default();
        monitor.on_start(at(0), EXTRA.interval);
        monitor.on_result(at(5), false, &EXTRA);
        assert_eq!(monitor.due(), at(6));
    }

    #[test]
    fn cancelled_run_does_not_count() {
        let mut monitor = Monitor::default();
        monitor.on_start(at(0), POLICY.interval);
        monitor.cancel();
        assert!(monitor.history().is_empty());
        assert_eq!(run(&mut monitor, &POLICY, "+"), [10]);
    }

    #[test]
    fn reset_forgets_a_success_but_not_a_failure() {
        for (results, status) in [("++", Status::Unknown), ("+---", Status::Failing)] {
            let mut monitor = after(&EXTRA, results);
            monitor.reset(at(100));
            assert_eq!((monitor.status(), monitor.history().is_empty()), (status, true));
            assert_eq!(run(&mut monitor, &EXTRA, "--"), [100, 101]);
        }
    }

    #[test]
    fn next_run_moves_only_in_the_given_direction() {
        let mut monitor = Monitor::new(Status::Unknown, at(10));
        monitor.run_by(at(20));
        monitor.postpone(at(5));
        assert_eq!(monitor.due(), at(10));
        monitor.run_by(at(5));
        assert_eq!(monitor.due(), at(5));
        monitor.postpone(at(20));
        assert_eq!(monitor.due(), at(20));
    }

    #[test]
    fn check_flaps_after_three_onsets_in_thirty_runs() {
        let is_flapping = |results: &str| after(&POLICY, results).history().is_flapping();
        assert!(!is_flapping("-+---+---"));
        assert!(is_flapping(&format!("+-+-+-{}", "+".repeat(25))));
        assert!(!is_flapping(&format!("+-+-+-{}", "+".repeat(26))));
    }
}
