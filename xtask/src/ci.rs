//! `cargo xtask ci`: everything that a change must pass.
//!
//! Decides the order. One build leaves cores idle, because crates wait for each other. The simulator and the distribution
//! have build folders of their own, so they run in the background, and their output is shown when they have ended. The
//! tests run last and alone, because some of them measure time. Invariant: no process outlives this command.

use crate::{cargo, tidy};
use std::fmt::Write as _;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

/// Commands of this program that run in the background: ten seeds whose runs must not have changed, 200 worlds with
/// faults, 500 with leases, 300 with whole agents, their planted faults, a rolling deployment, a thousand nodes that
/// join at once, and the distribution, which some tests install.
const BACKGROUND: [&[&str]; 8] = [
    &["sim", "digests"],
    &["sim", "swarm", "--seeds=200"],
    &["sim", "leases", "--seeds=500"],
    &["sim", "agents", "--seeds=300"],
    &["sim", "agents", "--planted"],
    &["sim", "agents", "--rollout=200", "--servers=20"],
    &["sim", "bootstrap"],
    &["dist"],
];

/// Runs all checks; returns whether they passed.
pub(crate) fn run() -> bool {
    cargo(&["fmt", "--all", "--check"], &[]) && tidy::run() && build() && crate::test()
}

/// Checks and builds everything but the tests' runs.
fn build() -> bool {
    let has_failed = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let background = scope.spawn(|| {
            let mut said = String::new();
            let passed = BACKGROUND
                .iter()
                .all(|words| !has_failed.load(Ordering::Relaxed) && quietly(words, &mut said));
            (passed, said)
        });
        let passed = cargo(&["clippy", "--workspace", "--all-targets", "--", "-D", "warnings"], &[])
            && cargo(
                &["doc", "--workspace", "--no-deps", "--document-private-items"],
                &[("RUSTDOCFLAGS", "-D warnings")],
            )
            && cargo(&["test", "--workspace", "--no-run"], &[])
            && crate::run(&[], "villein-api", &[]);
        has_failed.store(!passed, Ordering::Relaxed);
        let (others_passed, said) = background.join().expect("the background thread does not panic");
        println!("{said}");
        passed && others_passed
    })
}

/// Runs a command of this program and appends its output to `said`; returns whether it passed.
fn quietly(words: &[&str], said: &mut String) -> bool {
    let output = std::env::current_exe().and_then(|program| Command::new(program).args(words).output());
    match output {
        Ok(output) => {
            for text in [&output.stderr, &output.stdout] {
                said.push_str(&String::from_utf8_lossy(text));
            }
            output.status.success()
        }
        Err(error) => {
            let _ = write!(said, "cargo xtask {}: {error}", words.join(" "));
            false
        }
    }
}
