//! Runs a unit test in a process of its own.
//!
//! Tests are threads of one process, and some start programs. Between its fork and its exec, such a child has a copy of
//! every descriptor. So a socket or pipe that another test closes stays open for a moment, and nobody is refused.

use std::process::Command;
use std::{env, thread};

/// Variable that is set in the process of its own.
const INSIDE: &str = "VILLEIN_TEST_ALONE";

/// Runs the body of the calling test where no other test runs, so that a descriptor is closed when it is dropped.
pub(crate) fn alone(body: impl FnOnce()) {
    if env::var_os(INSIDE).is_some() {
        return body();
    }
    let thread = thread::current();
    let test = thread.name().expect("a test's thread has the test's name");
    let program = env::current_exe().expect("it runs");
    let output = Command::new(program).args(["--exact", test]).env(INSIDE, "1").output();
    let output = output.expect("it runs once more");
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    // A name that matches no test would succeed too.
    assert!(output.status.success() && said.contains(" 1 passed"), "{said}");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_over_there_is_a_failure_here() {
        let body = || alone(|| assert!(env::var_os(INSIDE).is_none(), "the body has run"));
        if env::var_os(INSIDE).is_some() {
            return body();
        }
        let panic = std::panic::catch_unwind(body).expect_err("the body fails");
        assert!(panic.downcast_ref::<String>().is_some_and(|said| said.contains("the body has run")));
    }
}
