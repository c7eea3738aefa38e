//! The everyday tests of the binary: flags, input files, startup, `lock`, and real agents on loopback.
//!
//! They need no root, no third-party program and no io_uring, and none of them is slow. All others are in `crates/e2e`.
//! Tests run in parallel, so each has its own loopback addresses.

/// Makes a test `smol::NAME` from each function that takes a `Runtime`.
macro_rules! agent_tests {
    ($($name:ident),+ $(,)?) => {
        mod smol {
            $(#[test]
            fn $name() {
                super::$name($crate::support::Runtime::Smol);
            })+
        }
    };
}

mod agent_kinds;
mod agents;
mod arguments;
mod command_line;
mod completion;
mod config;
mod generated_files;
mod help;
mod input_files;
mod library;
mod lock;
mod manual;
mod reload;
mod remedies;
mod snapshots;
mod startup;
mod startup_errors;
#[expect(dead_code, reason = "only the system tests run Serf and use io_uring")]
#[path = "../support/mod.rs"]
mod support;
mod user_input;
