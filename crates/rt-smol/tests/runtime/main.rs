//! The event loop with real agents.
//!
//! Each test runs in a process of its own, because it counts or limits the resources of the whole process, or uses its
//! one reactor.

mod connections;
mod example;
mod limits;
