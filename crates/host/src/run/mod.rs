//! Starts an agent from its settings, and runs it on an event loop.

pub(crate) mod address_watch;
pub mod boot;
pub(crate) mod connections;
pub mod embed;
mod enrollment;
mod handshakes;
mod keyring;
mod listen;
mod process_env;
mod rebind;
pub mod restart;
pub mod serve;
pub mod start;
