//! Addresses, topologies and network faults.

mod address_changes;
mod addresses;
mod busy_ports;
mod discovery;
mod doctor;
mod exec;
mod firewall;
mod join_errors;
mod kernel;
mod member_events;
mod own_address;
pub(crate) mod signed_exec;
pub(crate) mod ssh_agent;
mod topologies;
