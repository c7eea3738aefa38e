//! Scenarios that need another program: `cargo xtask test --system`.

#[expect(dead_code, reason = "the scenarios use the rest")]
#[path = "../scenarios/lab/mod.rs"]
mod lab;
#[path = "../scenarios/status/states.rs"]
mod states;
mod ui;
