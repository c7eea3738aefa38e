//! Compatibility with Serf: its agents, its clients and its recorded output.

mod bare_node;
mod booted_hosts;
mod commands;
mod encryption;
mod event_replay;
mod exec;
mod instances;
mod key_rotation;
mod library;
mod malformed_gossip;
mod mixed_cluster;
mod partitions;
mod query_responses;
mod restarts;
mod reused_addresses;
mod rpc_client;
mod serfclient;
mod services;
mod snapshots;
mod transcripts;
