//! The system tests are in `crates/e2e`. Cargo builds a binary only for the test targets of its own package, so this empty one
//! makes `cargo test --workspace --test system` build the binary that they run.
