//! The library, through its public interface.

mod embedded;
mod examples;
mod guest;
mod simulated;
#[path = "../support/mod.rs"]
mod support;
