//! The lane `lint`: the checks that run none of the product's code.

use crate::{cargo, deny, tidy};
use std::process::Command;

/// What clippy checks.
const CLIPPY: [&[&str]; 5] = [
    &["--workspace", "--all-targets"],
    // `--all-targets` leaves out targets with `test = false`, even if `--test` names them.
    &["--workspace", "--test=system", "--test=extended"],
    // The crate `villein` as its users build it: its own tests enable all features. With the binary's package,
    // third-party crates have the features with which they are checked already.
    &["--package=villein", "--package=villein-cli", "--lib"],
    &["--package=villein", "--no-default-features", "--lib"],
    // The simulator and the benchmark as `cargo xtask campaign` and `bench` build them: without the features that the binary enables.
    &["--package=villein-sim", "--package=villein-bench"],
];

/// The checks that take seconds.
pub(super) fn quick() -> bool {
    cargo::run(&["fmt", "--all", "--check"]) && tidy::run()
}

/// The other checks.
pub(super) fn thorough() -> bool {
    let doc = ["doc", "--workspace", "--all-features", "--no-deps", "--document-private-items"];
    deny::check_policy()
        && CLIPPY.iter().all(|targets| with_clippy(&mut cargo::announced(&[&["check"], *targets].concat())))
        && with_clippy(cargo::announced(&doc).env("RUSTDOCFLAGS", "-D warnings"))
        && cargo::run(&["package", "--workspace", "--no-verify", "--allow-dirty", "--quiet"])
}

/// Runs a command with the variables that `cargo clippy -- -Dwarnings` sets. Rustdoc needs the metadata of each crate, and
/// with the same wrapper cargo reuses clippy's instead of checking the whole workspace again.
fn with_clippy(command: &mut Command) -> bool {
    command.env("RUSTC_WORKSPACE_WRAPPER", "clippy-driver").env("CLIPPY_ARGS", "-Dwarnings");
    cargo::succeeds(command)
}
