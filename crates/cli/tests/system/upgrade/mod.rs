//! Compatibility with earlier releases: the stored files of all, and the binary of the latest in one cluster with this one.
//!
//! The area `older` runs the same scenarios with the binaries of the other releases.

pub(crate) mod catalog;
pub(crate) mod drains;
pub(crate) mod duties;
pub(crate) mod event_queue;
pub(crate) mod library;
pub(crate) mod mixed_cluster;
pub(crate) mod reused_addresses;
mod store;
