//! The binary of the latest release.
//!
//! Invariant: only the area `upgrade` runs it, so the default CI run does not need it.

use super::{available, target};
use crate::support::run;
use std::process::Command;
use std::thread;

/// `.ci/releases` has the same version and variable, with the commit.
const VERSION: &str = "0.9.0";
const VARIABLE: &str = "VILLEIN_RELEASED_0_9";

/// The path of the binary: the one in the variable, or else the one that `.ci/releases` has built. Reports a missing one.
pub(crate) fn released_binary() -> Option<String> {
    // The thread of a test has its name, unless all tests run on the main thread.
    if let Some(test) = thread::current().name().filter(|name| *name != "main") {
        assert!(test.starts_with("upgrade::"), "tests with {VERSION} belong in the area `upgrade`");
    }

    let built = target().join(format!("released/{VERSION}/villein"));
    let provided = std::env::var(VARIABLE).ok().filter(|path| !path.is_empty());
    let binary = provided.or_else(|| built.exists().then(|| built.display().to_string()));
    available(
        &format!("release {VERSION} (built by `.ci/releases`, or named by {VARIABLE})"),
        binary.is_some(),
    );

    binary.inspect(|binary| {
        let printed = run(Command::new(binary).arg("version")).stdout;
        assert_eq!(printed.lines().next(), Some(VERSION), "{binary} is not the latest release");
    })
}
