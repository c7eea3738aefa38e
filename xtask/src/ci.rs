//! `cargo xtask ci`: all checks that a change must pass.
//!
//! A single build leaves cores idle, because crates wait for each other. The simulator and the distribution have their own
//! build directories, so they run in the background, and their output is printed when they finish. The tests run last and
//! alone, because some of them are sensitive to timing. Invariant: no process outlives this command.

use crate::{cargo, tidy};
use std::fmt::Write as _;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

/// Tasks that run in the background. The distribution, which some tests install, is first, because its link uses only one core.
/// Then come ten seeds whose runs must not have changed, 200 worlds with faults, 500 with leases, 300 with whole agents, their
/// planted bugs, a rolling deployment, and a thousand nodes that join at once.
const BACKGROUND: [&[&str]; 8] = [
    &["dist"],
    &["sim", "digests"],
    &["sim", "swarm", "--seeds=200"],
    &["sim", "leases", "--seeds=500"],
    &["sim", "agents", "--seeds=300"],
    &["sim", "agents", "--planted"],
    &["sim", "agents", "--rollout=200", "--servers=20"],
    &["sim", "bootstrap"],
];

/// Runs all checks; returns whether they passed.
pub(crate) fn run() -> bool {
    cargo(&["fmt", "--all", "--check"], &[]) && tidy::run() && build() && crate::test()
}

/// Runs the lints and simulations, and builds the tests and the distribution.
fn build() -> bool {
    let has_failed = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let background = scope.spawn(|| {
            let mut log = String::new();
            let passed = BACKGROUND
                .iter()
                .all(|arguments| !has_failed.load(Ordering::Relaxed) && quietly(arguments, &mut log));
            (passed, log)
        });
        let passed = cargo(&["clippy", "--workspace", "--all-targets", "--", "-D", "warnings"], &[])
            && library_without_simulator()
            && cargo(
                &["doc", "--workspace", "--features=sim", "--no-deps", "--document-private-items"],
                &[("RUSTDOCFLAGS", "-D warnings")],
            )
            && cargo(&["test", "--workspace", "--no-run"], &[])
            && crate::run(&[], "villein-api", &[])
            && cargo(&["package", "--workspace", "--no-verify", "--allow-dirty", "--quiet"], &[]);
        has_failed.store(!passed, Ordering::Relaxed);
        let (others_passed, log) = background.join().expect("the background thread does not panic");
        println!("{log}");
        passed && others_passed
    })
}

/// Lints the crate `villein` as its users build it. Its own tests always enable all features.
fn library_without_simulator() -> bool {
    // With the binary's package, third-party crates have the features with which they are checked already.
    ["--package=villein-cli", "--no-default-features"]
        .iter()
        .all(|flag| cargo(&["clippy", "--package=villein", flag, "--lib", "--", "-D", "warnings"], &[]))
}

/// Runs an xtask command and appends its output to `log`; returns whether it passed.
fn quietly(arguments: &[&str], log: &mut String) -> bool {
    // Building the tests replaces this binary, so its path may no longer exist.
    let output = Command::new("/proc/self/exe").args(arguments).output();
    match output {
        Ok(output) => {
            for text in [&output.stderr, &output.stdout] {
                log.push_str(&String::from_utf8_lossy(text));
            }
            output.status.success()
        }
        Err(error) => {
            let _ = write!(log, "cargo xtask {}: {error}", arguments.join(" "));
            false
        }
    }
}
