//! Many small worlds in which hosts want leases and much goes wrong: there are never more holders than allowed,
//! and never two hosts at work or with a floating address.

mod addresses;
mod duty;
pub mod faults;
mod grants;
mod guards;
mod health;
mod inject;
pub(crate) mod kernel;
pub mod planted;
mod rules;
mod scheduled;
pub mod world;

use crate::campaign::{self, Verdict};
use crate::report::numbers::{count, seconds};
use crate::say;
use crate::seed::Seed;
use faults::Fault;
use std::collections::BTreeMap;
use std::sync::Mutex;

/// Purpose, in one line.
pub const ABOUT: &str = "check that leases stay exclusive in many small clusters with injected faults";

/// Number of worlds from which on a campaign fails if a fault or a rule never came up.
const WHOLE: u64 = 200;

#[derive(Default)]
struct Tally {
    verdict: Verdict,
    struck: BTreeMap<Fault, u64>,
    checked: BTreeMap<&'static str, u64>,
    time: f64,
    inputs: u64,
}

/// Runs a campaign of so many worlds, and returns whether every rule held in every world.
pub fn run(seed: &Seed, worlds: u64, is_traced: bool) -> bool {
    run_without(seed, worlds, &[], is_traced)
}

/// The same without these kinds of faults.
pub fn run_without(seed: &Seed, worlds: u64, without: &[Fault], is_traced: bool) -> bool {
    let tally = Mutex::new(Tally::default());
    campaign::run(seed, worlds, is_traced, |seed| {
        let outcome = world::live(&seed, None, without, is_traced);
        let failures = tally.lock().expect("nobody panics while holding it").add(&outcome);
        let mut failure = outcome.broken?;

        let mut without = without.to_vec();
        if failures <= campaign::FAILURES_SHRUNK && !is_traced {
            let fails = |without: &[Fault]| world::live(&seed, None, without, false).broken;
            without = campaign::needless_faults(&Fault::ALL, &without, &mut failure, fails);
        }
        let flag = campaign::without_flag(without.into_iter().map(Fault::name));
        Some(format!("{failure}\n    cargo xtask sim leases --seeds 1 --seed '{seed}'{flag} --trace"))
    });

    let tally = tally.into_inner().expect("nobody panicked while holding it");
    let is_missing =
        |fault: &Fault| worlds >= WHOLE && !without.contains(fault) && !tally.struck.contains_key(fault);
    let gaps: Vec<String> = Fault::ALL.into_iter().filter(is_missing).map(Fault::name).collect();
    say::line(tally.summary(&gaps));
    tally.verdict.failures == 0 && gaps.is_empty()
}

impl Tally {
    /// Adds a world, and returns the number of failures so far.
    fn add(&mut self, outcome: &world::Outcome) -> u64 {
        self.verdict.add(outcome.hosts, outcome.broken.is_some());
        self.time += outcome.time.as_secs_f64();
        self.inputs += outcome.inputs;
        outcome.struck.iter().for_each(|fault| *self.struck.entry(*fault).or_default() += 1);
        outcome.checked.iter().for_each(|(rule, count)| *self.checked.entry(rule).or_default() += count);
        self.verdict.failures
    }

    fn summary(&self, gaps: &[String]) -> String {
        let faults =
            self.struck.iter().map(|(fault, worlds)| format!("  {:>9} {}\n", count(*worlds), fault.name()));
        let rules = self.checked.iter().map(|(rule, times)| format!("  {:>9} {rule}\n", count(*times)));
        let gaps =
            if gaps.is_empty() { String::new() } else { format!("never came up: {}\n", gaps.join(", ")) };
        format!(
            "worlds per injected fault:\n{}checks per rule:\n{}{} of virtual time, {} inputs\n{gaps}{}",
            faults.collect::<String>(),
            rules.collect::<String>(),
            seconds(self.time),
            count(self.inputs),
            self.verdict.text("hosts")
        )
    }
}
