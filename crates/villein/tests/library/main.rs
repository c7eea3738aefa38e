//! The library, through its public interface.

mod connection;
mod embedded;
mod examples;
mod guest;
mod simulated;
mod simulator;
#[path = "../support/mod.rs"]
mod support;
