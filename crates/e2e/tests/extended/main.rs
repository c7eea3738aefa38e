//! Tests that take minutes each. `cargo xtask test --extended [AREA]` runs them; CI only lints them.

mod consul;
mod docker;
mod failover;
#[expect(dead_code, unused_imports, unused_macros, reason = "the system tests use the rest")]
#[path = "../system/harness/mod.rs"]
mod harness;
mod packaging;
#[expect(dead_code, reason = "the system tests use the rest")]
#[path = "../../../cli/tests/support/mod.rs"]
mod support;
