//! Follows changes, and remembers them.
//!
//! - `history` and `journal` have the last day's changes of members and the evidence of their failures, and `history_file` keeps
//!   both across a restart. `timeline` derives the health of one instance from them.
//! - `departures` has what the member list no longer shows. `gaps` dates what this agent has missed. `power_cut` and
//!   `own_services` find the departures that have had no witness.
//! - `service_events` and `catch_up` bring handlers and event streams up to date with services and members. `catalog_file`,
//!   `queued_departures` and `stored_changes` decide when the state files may follow.
//! - `discovery` tracks the indexes and readers of the Consul API.
//! - `own_list` assembles this host's list in the catalog, and `notifiers` follows who else runs its handlers of `problem`.
//!
//! A record reads and writes its own state file, and probes nothing. It does not judge what it has seen: that is left to
//! `problems`, which reads it through the [`View`](crate::view::View).

pub mod catalog_file;
pub mod catch_up;
pub mod departures;
pub(crate) mod discovery;
mod gaps;
pub(crate) mod history;
pub mod history_file;
pub(crate) mod journal;
pub(crate) mod notifiers;
pub(crate) mod own_list;
mod own_services;
mod power_cut;
pub(crate) mod queued_departures;
pub(crate) mod service_events;
pub(crate) mod stored_changes;
pub(crate) mod timeline;
