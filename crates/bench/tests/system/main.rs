//! Tests that need root: `cargo xtask test --system`.

mod network;
