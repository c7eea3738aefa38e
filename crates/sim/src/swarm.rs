//! Many worlds with faults of all kinds, and rules that must hold in all of them.
//!
//! Each world is drawn from its own seed: first its [options], then its [faults](Fault), each kind of which strikes
//! half of the worlds. The [`trial`] of a world has two parts. During the faults nothing forbidden may happen; after
//! them the cluster must recover in time. A broken rule is printed with the command that reproduces it.

mod coverage;
mod faults;
mod options;
mod trace;
mod trial;

pub use faults::Fault;

use crate::report::numbers::{count, seconds};
use crate::seed::Seed;
use crate::{progress, say};
use coverage::Coverage;
use indicatif::ProgressBar;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use trace::Trace;
use trial::Outcome;
use villein_sorted::internal::SortedSet;

/// Purpose, in one line.
pub const ABOUT: &str = "check the protocol's rules in many small clusters with injected faults";

/// Number of worlds from which on a campaign fails if a fault, a note or a rule never came up.
const WHOLE: u64 = 200;

/// Options.
#[derive(Clone, Debug, clap::Args)]
#[command(next_help_heading = "Options for `swarm`")]
pub struct Campaign {
    /// Number of random worlds to run
    #[arg(long, value_name = "N", default_value_t = 20)]
    pub seeds: u64,
    /// Comma-separated kinds of faults to disable; the rest of the run is unchanged
    #[arg(long, value_name = "FAULTS", value_delimiter = ',', value_enum)]
    pub without: Vec<Fault>,
    /// Print a line-by-line trace of the world
    #[arg(long)]
    pub trace: bool,
}

/// Results of all worlds so far.
#[derive(Default)]
struct Tally {
    worlds: u64,
    coverage: Coverage,
    virtual_time: f64,
    inputs: u64,
    failures: u64,
}

impl Tally {
    /// Adds the result of a world, and returns the description of its failure, if it failed.
    fn add(&mut self, outcome: Result<Outcome, String>) -> Option<String> {
        self.worlds += 1;
        let failure = match outcome {
            Ok(outcome) => {
                self.coverage.merge(&outcome.coverage);
                self.virtual_time += outcome.virtual_time.as_secs_f64();
                self.inputs += outcome.inputs;
                outcome.violation.map(|violation| violation.to_string())
            }
            Err(panic) => Some(format!("panicked: {panic}")),
        };
        self.failures += u64::from(failure.is_some());
        failure
    }
}

/// Runs a campaign, and returns whether every rule held in every world.
pub fn run(seed: &Seed, arguments: &Campaign) -> Result<bool, String> {
    let without: SortedSet<Fault> = arguments.without.iter().copied().collect();
    let next = AtomicU64::new(0);
    let result = Mutex::new(Tally::default());
    let bar = if arguments.trace { ProgressBar::hidden() } else { progress::bar("worlds", arguments.seeds) };
    let live = || {
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= arguments.seeds {
                return;
            }
            // A single world uses the seed itself, so that the printed command reproduces it.
            let name = if arguments.seeds == 1 { seed.to_string() } else { format!("{seed}/{number}") };
            let outcome = live_safely(&Seed::new(&name), &without, arguments.trace);
            let mut tally = result.lock().expect("nobody panics while holding it");
            if let Some(failure) = tally.add(outcome) {
                bar.suspend(|| say::line(format_args!("{failure}\n    {}", again(&name, arguments))));
            }
            bar.set_position(tally.worlds);
            bar.set_message(format!("{} of {}", count(tally.worlds), count(arguments.seeds)));
        }
    };
    let threads = thread::available_parallelism().map_or(1, usize::from).min(arguments.seeds as usize);
    thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(live))));
    bar.finish_and_clear();
    let tally = result.into_inner().expect("nobody panicked while holding it");
    let gaps = if arguments.seeds >= WHOLE { tally.coverage.gaps(&without) } else { Vec::new() };
    say::line(summary(&tally, &gaps));
    Ok(tally.failures == 0 && gaps.is_empty())
}

fn summary(tally: &Tally, gaps: &[String]) -> String {
    let unseen = match gaps {
        [] => String::new(),
        gaps => format!("not covered by these worlds: {}\n", gaps.join(", ")),
    };
    let verdict = match tally.failures {
        0 => "every rule held".to_owned(),
        failures => format!("{failures} worlds broke a rule"),
    };
    format!(
        "{}{} worlds, {} of virtual time, {} inputs\n{unseen}{verdict}",
        tally.coverage.table(),
        count(tally.worlds),
        seconds(tally.virtual_time),
        count(tally.inputs)
    )
}

/// Digests of ten worlds with faults, one line for each: its seed and its [`Digest`](crate::digest::Digest). They are
/// equal on every machine and for every build profile.
pub fn digests() -> String {
    let line = |seed: u8| format!("{seed} {}", trial::digest(&Seed::new(seed.to_string())));
    (0..10).map(line).collect::<Vec<String>>().join("\n") + "\n"
}

/// Command that reproduces a world.
fn again(name: &str, arguments: &Campaign) -> String {
    let faults: Vec<String> = arguments.without.iter().copied().map(Fault::name).collect();
    let without = if faults.is_empty() { String::new() } else { format!(" --without {}", faults.join(",")) };
    format!("cargo xtask sim swarm --seeds 1 --seed '{name}'{without} --trace")
}

fn live_safely(seed: &Seed, without: &SortedSet<Fault>, is_traced: bool) -> Result<Outcome, String> {
    let live = || {
        if is_traced { trial::live(seed, without, &mut Trace) } else { trial::live(seed, without, &mut ()) }
    };
    catch_unwind(AssertUnwindSafe(live)).map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        text.or(panic.downcast_ref::<&str>().copied()).unwrap_or("no panic message").to_owned()
    })
}
