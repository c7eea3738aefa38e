//! Faults of the network, and malformed input.

mod fuzz_corpus;
mod swarm;
