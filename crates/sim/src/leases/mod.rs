//! Many small worlds in which hosts want leases and much goes wrong: there are never more holders than allowed,
//! and never two hosts at work or with a floating address.

mod addresses;
mod duty;
mod faults;
mod guards;
mod inject;
pub(crate) mod kernel;
pub(crate) mod planted;
mod rules;
mod scheduled;
pub(crate) mod world;

use crate::report::numbers::{count, seconds};
use crate::seed::Seed;
use crate::{progress, say};
use faults::Fault;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use villein_sorted::internal::SortedMap;

/// Purpose, in one line.
pub const ABOUT: &str = "check that leases stay exclusive in many small clusters with injected faults";

/// Number of worlds from which on a campaign fails if a fault or a rule never came up.
const WHOLE: u64 = 200;

#[derive(Default)]
struct Tally {
    worlds: u64,
    failures: u64,
    struck: SortedMap<Fault, u64>,
    checked: SortedMap<&'static str, u64>,
    time: f64,
    inputs: u64,
}

/// Runs a campaign of so many worlds, and returns whether every rule held in every world.
pub fn run(seed: &Seed, worlds: u64, is_traced: bool) -> bool {
    let next = AtomicU64::new(0);
    let tally = Mutex::new(Tally::default());
    let bar = progress::bar("worlds", worlds);
    let live = || {
        loop {
            let number = next.fetch_add(1, Ordering::Relaxed);
            if number >= worlds {
                return;
            }
            // A single world uses the seed itself, so that the printed command reproduces it.
            let name = if worlds == 1 { seed.to_string() } else { format!("{seed}/{number}") };
            let outcome = world::live(&Seed::new(&name), None, is_traced);
            let mut tally = tally.lock().expect("nobody panics while holding it");
            tally.worlds += 1;
            tally.time += outcome.time.as_secs_f64();
            tally.inputs += outcome.inputs;
            outcome.struck.iter().for_each(|fault| *tally.struck.entry(*fault).or_default() += 1);
            outcome.checked.iter().for_each(|(rule, count)| *tally.checked.entry(rule).or_default() += count);
            if let Some(broken) = outcome.broken {
                tally.failures += 1;
                let again = format!("cargo xtask sim leases --seeds 1 --seed '{name}' --trace");
                bar.suspend(|| say::line(format_args!("{broken}\n    {again}")));
            }
            bar.set_position(tally.worlds);
        }
    };
    let threads = thread::available_parallelism().map_or(1, usize::from).min(worlds as usize);
    thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(live))));
    bar.finish_and_clear();
    let tally = tally.into_inner().expect("nobody panicked while holding it");
    say::line(summary(&tally));
    tally.failures == 0 && (worlds < WHOLE || tally.struck.len() == Fault::ALL.len())
}

fn summary(tally: &Tally) -> String {
    let faults = tally.struck.iter().map(|(fault, worlds)| format!("  {:>9} {fault:?}\n", count(*worlds)));
    let rules = tally.checked.iter().map(|(rule, times)| format!("  {:>9} {rule}\n", count(*times)));
    let verdict = match tally.failures {
        0 => "every rule held".to_owned(),
        failures => format!("{failures} worlds broke a rule"),
    };
    format!(
        "worlds per injected fault:\n{}checks per rule:\n{}{} worlds, {} of virtual time, {} inputs\n{verdict}",
        faults.collect::<String>(),
        rules.collect::<String>(),
        count(tally.worlds),
        seconds(tally.time),
        count(tally.inputs)
    )
}
