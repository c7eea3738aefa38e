//! The library, through its public interface.

mod connection;
mod embedded;
mod examples;
mod guest;
mod programs;
mod simulated;
mod simulated_programs;
mod simulator;
#[path = "../support/mod.rs"]
mod support;
