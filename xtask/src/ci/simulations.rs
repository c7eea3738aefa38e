//! The simulations of CI. Every run has each kind of world; `--full` has four times as many, a larger fleet, and a
//! deeper search.
//!
//! The default run has a fixed seed, so that it fails only for a change. `--full` has new worlds for each commit.

use crate::cargo;
use std::env;
use std::process::Command;
use std::time::Instant;

/// Each kind of random world, and how many of it a full run has.
const RANDOM_WORLDS: [(&str, u32); 9] = [
    ("swarm", 200),
    ("leases", 500),
    ("store", 500),
    ("agents", 300),
    ("agents --store=managed", 30),
    ("agents --store=lost", 30),
    ("agents --operator", 200),
    ("agents --elections", 200),
    ("agents --bootstrap", 100),
];

/// Ten seeds whose runs must not have changed, all schedules of two faults on leases and a sample of those on generated
/// files, the planted bugs, the saved plans, a rolling deployment, a fleet, a thousand nodes that join at once, and a large
/// world with faults.
const FIXED: [&str; 9] = [
    "digests",
    "search",
    "files --sample=200",
    "agents --planted",
    "agents --plan=crates/sim/tests/plans",
    "agents --rollout=200 --servers=20",
    "fleet --hosts=30,100",
    "bootstrap",
    "swarm --nodes=300 --seeds=1",
];

/// At the five instants of the default run, three faults would take an hour.
const DEEP_SEARCH: &str = "search --faults=3 --instants=3";

/// Each of its schedules runs a whole agent, so the default run has only a sample.
const FILES_SEARCH: &str = "files";

const LARGE_FLEET: &str = "fleet --hosts=30,300";
const LARGE_SWARM: &str = "swarm --nodes=2000 --seeds=1";

/// `VILLEIN_SEED` belongs to `villein::sim`, whose tests in the same run would read it too.
const SEED_VARIABLE: &str = "VILLEIN_WORLDS_SEED";

/// Runs the lane `sim`.
pub(super) fn run_default() -> bool {
    let random = RANDOM_WORLDS.map(|(kind, count)| format!("{kind} --seeds={}", count.div_ceil(4)));
    FIXED.into_iter().all(simulate) && random.iter().all(|line| simulate(line))
}

/// Runs the lane `worlds`.
pub(super) fn run_full() -> bool {
    let seed = new_seed();
    println!("ci: the random worlds have the seed {seed}; set {SEED_VARIABLE} to choose it");
    RANDOM_WORLDS.iter().all(|(kind, count)| simulate(&format!("{kind} --seeds={count} --seed={seed}")))
        && simulate(&format!("{LARGE_SWARM} --seed={seed}"))
        && simulate(LARGE_FLEET)
        && simulate(DEEP_SEARCH)
        && simulate(FILES_SEARCH)
}

/// The seed of the caller, or else the commit. Sources without their history have the default seed.
fn new_seed() -> String {
    let commit = || {
        let output =
            Command::new("git").args(["rev-parse", "HEAD"]).current_dir(crate::root()).output().ok()?;
        String::from_utf8(output.stdout).ok()
    };
    let word = |text: String| Some(text.split_whitespace().next()?.to_owned());
    env::var(SEED_VARIABLE).ok().and_then(word).or_else(|| word(commit()?)).unwrap_or_else(|| "1".to_owned())
}

/// The simulator has been built with the tests. Asking cargo for it would wait for the lanes that run meanwhile.
fn simulate(line: &str) -> bool {
    println!("\n$ cargo xtask sim {line}");
    let started = Instant::now();

    // At a low priority, it takes the time that the other lanes leave, and does not delay their agents.
    let mut command = Command::new("nice");
    command.args(["-n", "10"]).arg(cargo::binary("villein-sim")).args(line.split(' '));
    let (passed, cpu) = super::cpu::measure(|| cargo::succeeds(command.current_dir(crate::root())));

    println!("ci: sim {line} took {} s, and {} s of CPU time", started.elapsed().as_secs(), cpu.as_secs());
    passed
}
