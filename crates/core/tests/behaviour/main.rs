//! Tests of how nodes behave towards each other, with one directory per subject and one file per behaviour.

mod commands;
mod events;
mod gossip;
mod keys;
mod lab;
mod managed_voter;
mod membership;
mod network;
mod node;
mod queries;
mod snapshot;
