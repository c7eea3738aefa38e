//! Compatibility with earlier releases: their stored files, and their binaries in one cluster with this one.

mod catalog;
mod drains;
mod duties;
mod event_queue;
mod library;
mod mixed_cluster;
mod reused_addresses;
mod stored_0_1;
mod stored_0_3;
mod stored_0_4;
