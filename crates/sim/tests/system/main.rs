//! Simulations that take too long for the everyday tests: `cargo xtask test --system`.

mod failover;
mod network;
mod services;
