//! `cargo xtask campaign`: runs random worlds of every kind until its time is up.
//!
//! A failure stops nothing. Its output, with the command that repeats the shrunk world, stays in `target/campaign`, and so does
//! the plan of each failing world of whole agents.

use crate::cargo;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// Each kind of world, and how many of it a round has. Whole agents get most of the time, because they have the most features.
const ROUND: [(&str, u32); 9] = [
    ("agents", 1000),
    ("agents --operator", 200),
    ("agents --elections", 100),
    ("agents --bootstrap", 50),
    ("agents --store=managed", 50),
    ("agents --store=lost", 50),
    ("leases", 1000),
    ("store", 500),
    ("swarm", 100),
];

/// Runs rounds for so many minutes after the build. A batch that has begun is completed.
pub(crate) fn run(minutes: &str, seed: &str) -> Result<(), String> {
    let minutes: u64 = minutes.parse().map_err(|_| format!("'{minutes}' is no whole number of minutes"))?;
    if !cargo::run(&["build", "--profile=sim", "--package=villein-sim"]) {
        return Err("the build of villein-sim failed".to_owned());
    }

    let simulator = crate::target_dir().join("sim/villein-sim");
    let directory = crate::target_dir().join("campaign");
    let end = Instant::now() + Duration::from_secs(minutes.saturating_mul(60).min(u32::MAX.into()));
    let batches = batches(seed).take_while(|_| Instant::now() < end);
    match run_batches(&simulator, batches, &directory)? {
        0 => Ok(()),
        failures => {
            Err(format!("{failures} batches have failed; their output is in {}", directory.display()))
        }
    }
}

/// Worlds of one kind, with a seed that no other batch has.
struct Batch {
    kind: &'static str,
    worlds: u32,
    seed: String,
}

fn batches(seed: &str) -> impl Iterator<Item = Batch> {
    let kinds = ROUND.into_iter().cycle();
    kinds.zip(1..).map(move |((kind, worlds), number)| Batch {
        kind,
        worlds,
        seed: format!("{seed}-{number}"),
    })
}

/// Returns the number of batches that have failed.
fn run_batches(
    simulator: &Path,
    batches: impl Iterator<Item = Batch>,
    directory: &Path,
) -> Result<u32, String> {
    let mut failures = 0;
    for Batch { kind, worlds, seed } in batches {
        let mut command = Command::new(simulator);
        command.args(kind.split(' ')).arg(format!("--seeds={worlds}")).arg(format!("--seed={seed}"));
        // The other kinds draw their faults as they go, so they have no plan beyond their command.
        if kind == "agents" || kind.contains("--store") {
            command.arg("--keep").arg(directory);
        }

        let output =
            command.output().map_err(|error| format!("cannot run {}: {error}", simulator.display()))?;
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        println!("{kind} --seed={seed}: {}", text.lines().last().unwrap_or("no output"));
        if output.status.success() {
            continue;
        }

        failures += 1;
        let path = directory.join(format!("{}.txt", seed.replace('/', "-")));
        let saved = fs::create_dir_all(directory).and_then(|()| fs::write(&path, text));
        saved.map_err(|error| format!("cannot write {}: {error}", path.display()))?;
        println!("    FAILED: see {}", path.display());
    }
    Ok(failures)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn campaign_goes_on_after_a_failure_and_keeps_each() {
        let parent = tempfile::tempdir().expect("the temporary directory can be made");
        let directory = parent.path().join("campaign");
        assert_eq!(run_batches(Path::new("true"), batches("a").take(2), &directory), Ok(0));
        assert!(!directory.exists());

        let count = ROUND.len() + 1;
        assert_eq!(run_batches(Path::new("false"), batches("a").take(count), &directory), Ok(count as u32));
        assert_eq!(fs::read_dir(&directory).expect("it was created").count(), count);
    }
}
