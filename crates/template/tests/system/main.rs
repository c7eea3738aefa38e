//! Tests that need another program or much time: `cargo xtask test --system`.

#[path = "../ansible/cases.rs"]
mod cases;
#[path = "../support/members.rs"]
mod members;
mod services;
