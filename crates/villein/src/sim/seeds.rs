//! Runs one test over many seeds, and reports the first failure.
//!
//! Invariant: a seed runs alone exactly as it does after others, because each has a new simulation.

use super::Simulation;
use super::timeline::{Seconds, Timeline};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::{env, error, fmt, thread};

/// The environment variable that selects one seed.
const SEED_VARIABLE: &str = "VILLEIN_SEED";

/// Runs a test once for each seed, each time in a new [`Simulation`]. See the [module](super) for an example.
///
/// If the environment variable `VILLEIN_SEED` is set, only that seed runs, and a failure shows the whole timeline.
///
/// # Panics
///
/// At the first seed with which the test or a program panics, or an [invariant](Simulation::invariant) is violated. The message has
/// the seed, how to rerun it, and a summary of the [timeline](Simulation::timeline).
#[track_caller]
pub fn check(seeds: impl IntoIterator<Item = u64>, test: impl FnMut(&mut Simulation)) {
    if let Err(failure) = try_check(seeds, test) {
        panic!("{failure}");
    }
}

/// Like [`check`], but returns the failure. Use it to verify that a test finds a known bug.
///
/// # Panics
///
/// If there is no seed, or `VILLEIN_SEED` is not a number.
#[track_caller]
pub fn try_check(
    seeds: impl IntoIterator<Item = u64>,
    mut test: impl FnMut(&mut Simulation),
) -> Result<(), Failure> {
    if let Some(text) = env::var_os(SEED_VARIABLE).filter(|text| !text.is_empty()) {
        let Ok(seed) = text.to_string_lossy().parse() else {
            panic!("{SEED_VARIABLE} must be a number, not '{}'", text.display());
        };
        return run(seed, Timeline::to_string, &mut test);
    }
    let mut seeds = seeds.into_iter().peekable();
    assert!(seeds.peek().is_some(), "a check needs at least one seed");
    seeds.try_for_each(|seed| run(seed, Timeline::summary, &mut test))
}

/// The first failure of [`try_check`]. It displays as the whole report.
#[derive(Clone, PartialEq, Eq)]
pub struct Failure {
    seed: u64,
    message: String,
    report: String,
}

impl Failure {
    /// The seed with which the test fails.
    pub fn seed(&self) -> u64 {
        self.seed
    }

    /// The message of the panic.
    pub fn message(&self) -> &str {
        &self.message
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.report)
    }
}

/// Also the report, because `unwrap` and tests that return an error print this form.
impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.report)
    }
}

impl error::Error for Failure {}

/// Prints the seed and the timeline if a test panics outside [`check`].
impl Drop for Simulation {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("{}\n\n{}", headline(self), self.timeline().summary());
        }
    }
}

fn run(
    seed: u64,
    show: fn(&Timeline) -> String,
    test: &mut impl FnMut(&mut Simulation),
) -> Result<(), Failure> {
    let mut sim = Simulation::new(seed);
    let Err(panic) = catch_unwind(AssertUnwindSafe(|| test(&mut sim))) else { return Ok(()) };
    let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref().copied());
    let message = text.unwrap_or("a panic without a message").to_owned();
    // The test harness names each thread after its test.
    let rerun = match thread::current().name() {
        None | Some("main") => format!("set {SEED_VARIABLE}={seed}"),
        Some(name) => format!("{SEED_VARIABLE}={seed} cargo test {name}"),
    };
    let (headline, timeline) = (headline(&sim), show(&sim.timeline()));
    let report = format!(
        "{headline}: {message}\n\n{timeline}\nTo rerun only this seed, with its whole timeline: {rerun}"
    );
    Err(Failure { seed, message, report })
}

fn headline(sim: &Simulation) -> String {
    let place = sim.timeline().running().map(|host| format!(" in the program of host '{host}'"));
    format!("seed {} failed at {}{}", sim.seed(), Seconds(sim.elapsed()), place.unwrap_or_default())
}
