//! Runs a test in a process of its own.
//!
//! Tests are threads of one process, and some start programs. Between its fork and its exec, such a child has a copy of
//! every descriptor. So a socket, pipe or locked file that another test closes stays open for a moment.
//! The tests also share one panic hook, which each recorder replaces.

use std::process::Command;
use std::{env, thread};

/// Variable that is set in the process of its own.
const INSIDE: &str = "VILLEIN_TEST_ALONE";

/// Runs the body of the calling test where no other test runs.
pub fn alone(body: impl FnOnce()) {
    if let Err(printed) = run(body) {
        panic!("{printed}");
    }
}

/// `Err` is the output of a test that has failed.
fn run(body: impl FnOnce()) -> Result<(), String> {
    if env::var_os(INSIDE).is_some() {
        body();
        return Ok(());
    }
    let thread = thread::current();
    let test = thread.name().expect("a test's thread has the test's name");
    let program = env::current_exe().expect("it runs");
    let output = Command::new(program).args(["--exact", test]).env(INSIDE, "1").output();
    let output = output.expect("it runs once more");
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    // A name that matches no test would succeed too.
    if output.status.success() && printed.contains(" 1 passed") { Ok(()) } else { Err(printed) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn child_failure_fails_the_test() {
        assert!(
            run(|| panic!("the body has run")).is_err_and(|printed| printed.contains("the body has run"))
        );
    }
}
