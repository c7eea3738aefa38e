//! Clusters of real agents: ours alone in network namespaces, and ours with real `serf` agents; on every event loop
//! (`runtime`).

mod addresses;
mod answers;
mod bad_input;
#[path = "../booted/mod.rs"]
mod booted;
mod commands;
mod consul;
mod containers;
mod docker;
mod doctor;
mod duties;
mod encrypted;
mod exec;
mod floating;
mod following;
mod hostile;
mod http;
mod instances;
mod kept_events;
mod library;
mod lists;
mod mixed;
mod moves;
mod names;
mod namespaces;
mod networks;
mod notify;
mod odd_files;
mod odd_snapshots;
mod other_glibc;
mod page;
mod pasts;
mod permissions;
mod recordings;
mod released;
mod released_0_3;
mod restarts;
mod reused;
mod rotation;
#[path = "../runtime/mod.rs"]
mod runtime;
mod runtimes;
mod serfclient;
mod service;
mod services;
mod snapshots;
mod srv;
#[path = "../support/mod.rs"]
mod support;
mod systems;
mod takeover;
#[path = "../transcript/mod.rs"]
mod transcript;
mod transcripts;
mod trip_ups;
mod validated;
mod why;
mod words;
