//! Leases, duties and floating addresses.

mod address_groups;
mod agent_restarts;
mod cloud_address;
mod cron_jobs;
mod duty_checks;
mod duty_traffic;
mod floating_address;
mod full_load_balancers;
mod hold_address;
mod leases;
mod lock;
mod outages;
mod pair;
mod priority;
mod redis;
mod reload;
mod site_checks;
