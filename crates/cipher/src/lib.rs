//! AES-GCM without type parameters. Only Villein's own crates should use it.
//!
//! Generic code gets the optimisation level of the crate that instantiates it, and unoptimised encryption would take most
//! of the time of a test. This crate is always optimised, so that `villein-core` need not be.

/// For the crates of this workspace, outside the compatibility promise.
#[doc(hidden)]
pub mod internal;
