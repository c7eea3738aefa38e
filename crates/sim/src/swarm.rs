//! Many worlds with faults of all kinds, and rules that must hold in all of them.
//!
//! Each world is drawn from its own seed: first its [options], then its [faults](Fault), each kind of which strikes
//! half of the worlds. The [`trial`] of a world has two parts. During the faults nothing forbidden may happen; after
//! them the cluster must recover in time. A second, smaller cluster then sees a minority of its hosts return after an [`absence`].
//! A broken rule is printed with the command that reproduces it.

mod absence;
mod coverage;
mod faults;
mod options;
mod trace;
mod trial;

pub use faults::Fault;

use crate::campaign::{self, Verdict};
use crate::report::numbers::{count, seconds};
use crate::say;
use crate::seed::Seed;
use crate::world::Watcher;
use clap::ValueEnum;
use coverage::Coverage;
use options::Options;
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use trace::Trace;
use trial::Outcome;

/// Purpose, in one line.
pub const ABOUT: &str = "check the protocol's rules in clusters with injected faults";

/// Options.
#[derive(Clone, Debug, clap::Args)]
pub struct Campaign {
    /// Number of random worlds to run
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..))]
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
    verdict: Verdict,
    coverage: Coverage,
    virtual_time: f64,
    inputs: u64,
}

impl Tally {
    /// Adds the result of a world, and returns the description of its failure, if it failed.
    fn add(&mut self, nodes: usize, outcome: Result<Outcome, String>) -> Option<String> {
        let failure = match outcome {
            Ok(outcome) => {
                self.coverage.merge(&outcome.coverage);
                self.virtual_time += outcome.virtual_time.as_secs_f64();
                self.inputs += outcome.inputs;
                outcome.violation.map(|violation| violation.to_string())
            }
            Err(panic) => Some(format!("panicked: {panic}")),
        };
        self.verdict.add(nodes, failure.is_some());
        failure
    }
}

/// Runs a campaign, and returns whether every rule held in every world.
pub fn run(seed: &Seed, arguments: &Campaign) -> Result<bool, String> {
    Ok(run_with_size(seed, arguments, None))
}

/// The same, with this number of nodes in each world instead of a random one.
pub fn run_with_size(seed: &Seed, arguments: &Campaign, nodes: Option<usize>) -> bool {
    let without: BTreeSet<Fault> = arguments.without.iter().copied().collect();
    let tally = Mutex::new(Tally::default());
    campaign::run(seed, arguments.seeds, arguments.trace, |seed| {
        let options = Options::draw(&seed, nodes);
        let (size, outcome) = (options.size(), live_safely(&seed, &options, &without, arguments.trace));
        let mut tally = tally.lock().expect("nobody panics while holding it");
        let mut failure = tally.add(size, outcome)?;
        let failures = tally.verdict.failures;
        drop(tally);

        let mut without = arguments.without.clone();
        if failures <= campaign::FAILURES_SHRUNK && !arguments.trace {
            let fails = |without: &[Fault]| {
                let outcome = live_safely(&seed, &options, &without.iter().copied().collect(), false);
                Tally::default().add(size, outcome)
            };
            without = campaign::needless_faults(Fault::value_variants(), &without, &mut failure, fails);
        }
        Some(format!("{failure}\n    {}", again(&seed, &without, nodes)))
    });

    let tally = tally.into_inner().expect("nobody panicked while holding it");
    let gaps = tally.coverage.gaps(arguments.seeds, &without);
    say::line(summary(&tally, &gaps));
    tally.verdict.failures == 0 && gaps.is_empty()
}

fn summary(tally: &Tally, gaps: &[String]) -> String {
    let unseen = match gaps {
        [] => String::new(),
        gaps => format!("not covered by these worlds: {}\n", gaps.join(", ")),
    };
    let verdict = tally.verdict.text("nodes");
    format!(
        "{}{} of virtual time, {} inputs\n{unseen}{verdict}",
        tally.coverage.table(),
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
fn again(seed: &Seed, without: &[Fault], nodes: Option<usize>) -> String {
    let without = campaign::without_flag(without.iter().copied().map(Fault::name));
    let nodes = nodes.map_or_default(|nodes| format!(" --nodes {nodes}"));
    format!("cargo xtask sim swarm --seeds 1 --seed '{seed}'{nodes}{without} --trace")
}

/// Runs both clusters of a world.
fn live(seed: &Seed, options: &Options, without: &BTreeSet<Fault>, watch: &mut impl Watcher) -> Outcome {
    let mut outcome = trial::live(seed, options.clone(), without, watch);
    if outcome.violation.is_none() && !without.contains(&Fault::Part) {
        let second = absence::live(seed, options, absence::Plan::draw(seed), watch);
        outcome.violation = second.violation;
        outcome.coverage.merge(&second.coverage);
        outcome.virtual_time += second.virtual_time;
        outcome.inputs += second.inputs;
    }
    outcome
}

fn live_safely(
    seed: &Seed,
    options: &Options,
    without: &BTreeSet<Fault>,
    is_traced: bool,
) -> Result<Outcome, String> {
    let run = || {
        if is_traced {
            live(seed, options, without, &mut Trace)
        } else {
            live(seed, options, without, &mut ())
        }
    };
    catch_unwind(AssertUnwindSafe(run)).map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        text.or(panic.downcast_ref::<&str>().copied()).unwrap_or("no panic message").to_owned()
    })
}
