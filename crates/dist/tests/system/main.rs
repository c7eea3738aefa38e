//! Tests that need other programs: `cargo xtask test --system`.

mod packaging;
