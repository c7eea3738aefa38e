//! Tests that need root, a feature of the machine, or much time: `cargo xtask test --system`.

mod runtimes;

use std::env;
use std::io::{self, Write};

/// Prints that a test is skipped, or fails if `VILLEIN_REQUIRE_INTEROP` is set.
fn skip(reason: &str) {
    assert!(env::var_os("VILLEIN_REQUIRE_INTEROP").is_none(), "{reason}");
    // The test runner would hide the output of `eprintln!`.
    let _ = writeln!(io::stderr(), "SKIPPED: {reason}");
}
