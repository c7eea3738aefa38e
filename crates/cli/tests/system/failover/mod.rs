//! Leases, duties and floating addresses.

mod agent_restarts;
mod floating_address;
mod leases;
mod lock;
