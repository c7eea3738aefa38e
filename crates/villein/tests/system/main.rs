//! Tests that need root: `cargo xtask test --system`.

mod runtimes;
#[expect(dead_code, reason = "the everyday tests use the rest")]
#[path = "../support/mod.rs"]
mod support;
