//! Tests that need root and other programs: `cargo xtask test --system`.

mod services;
