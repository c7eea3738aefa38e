//! The system tests of the binary, by area. They need root, other programs or io_uring, or take long.
//!
//! `cargo xtask test --system [AREA]` runs them. A missing prerequisite prints `SKIPPED`, or fails the test if
//! `VILLEIN_REQUIRE_INTEROP` is set.

/// Makes a test `MODULE::NAME` on this event loop from each function that takes a `Runtime`.
macro_rules! tests_on {
    ($module:ident, $runtime:ident, $($name:ident),+) => {
        mod $module {
            $(#[test]
            fn $name() {
                if $crate::support::Runtime::$runtime.is_available() {
                    super::$name($crate::support::Runtime::$runtime);
                }
            })+
        }
    };
}

mod consul;
mod docker;
mod failover;
mod harness;
mod network;
mod packaging;
mod runtimes;
mod serf;
mod services;
mod stored;
#[path = "../../../cli/tests/support/mod.rs"]
mod support;
mod ui;
mod upgrade;
