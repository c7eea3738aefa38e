//! Tests that need io_uring: `cargo xtask test --system`.

mod runtimes;

use std::env;
use std::io::{self, Write};
use std::sync::{Mutex, MutexGuard, PoisonError};
use villein_rt_glommio::Glommio;

/// Keeps the other tests waiting. The conformance suite counts and limits the resources of the whole process.
fn exclusive() -> MutexGuard<'static, ()> {
    static PROCESS: Mutex<()> = Mutex::new(());
    PROCESS.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Makes an event loop, or skips the test.
fn event_loop() -> Option<Glommio> {
    Glommio::new().inspect_err(|why| skip(why)).ok()
}

/// Prints that a test is skipped, or fails if `VILLEIN_REQUIRE_INTEROP` is set.
fn skip(reason: &str) {
    assert!(env::var_os("VILLEIN_REQUIRE_INTEROP").is_none(), "{reason}");
    // The test runner would hide the output of `eprintln!`.
    let _ = writeln!(io::stderr(), "SKIPPED: {reason}");
}
