//! Compatibility with earlier releases: their stored files, and their binaries in one cluster with this one.

mod catalog;
mod drains;
mod duties;
mod event_queue;
mod exec;
mod instances;
mod library;
mod mixed_cluster;
mod restarts;
mod reused_addresses;
mod services;
mod stored_0_1;
mod stored_0_3;
mod stored_0_4;
mod voters;
