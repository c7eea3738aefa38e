//! The extended tests are in `crates/e2e`. Cargo builds a binary only for the test targets of its own package, so this empty one
//! makes `cargo test --workspace --test extended` build the binary that they run.
