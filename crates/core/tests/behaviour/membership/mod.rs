//! Joins, leaves, failures, restarts and name conflicts.

mod address_change;
mod address_reuse;
mod convergence;
mod failure_detection;
mod failure_recovery;
mod hurried_leave;
mod intents;
mod large_cluster;
mod leave;
mod mass_restart;
mod name_conflict;
mod restart;
mod return_after_partition;
mod stale_leave;
mod suspend;
