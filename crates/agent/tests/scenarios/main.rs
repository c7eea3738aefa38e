//! Scenarios of whole agents in a simulated world, with one module per subject. `lab` is their environment.

mod access;
mod compat;
mod consul;
mod dns;
mod duties;
mod events_file;
mod exec;
mod files;
mod floating_address;
mod handlers;
mod hosts_file;
mod http;
mod lab;
mod leaders;
mod lifecycle;
mod lint;
mod mdns;
mod partitions;
mod replay;
mod rpc_sessions;
mod rpc_transcripts;
mod send_failures;
mod service_view;
mod services;
mod status;
mod voters;
