//! Checks that the crate `villein` compiles for macOS.
//!
//! That needs a second target and a second build, so it is not part of `ci`. Nothing is linked or run.

use crate::cargo;

const MACOS: &str = "aarch64-apple-darwin";

pub(crate) fn run() -> Result<(), String> {
    let check = ["check", "--package=villein", "--locked", "--target", MACOS];
    for features in [&["--no-default-features"][..], &[], &["--all-features"]] {
        if !cargo::run(&[&check, features].concat()) {
            return Err(format!("the check for macOS has failed; it needs `rustup target add {MACOS}`"));
        }
    }
    Ok(())
}
