//! The binary of the latest release, in one cluster with this one. Only `.ci/run --full` runs this area.

mod catalog;
mod drains;
mod duties;
mod elections;
mod event_queue;
mod library;
mod mixed_cluster;
mod notifications;
mod reload;
mod reports;
pub(crate) mod reused_addresses;
mod rolling;
mod signed_exec;
mod store;
