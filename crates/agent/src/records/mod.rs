//! Follows changes, and remembers them.
//!
//! - `history` and `journal` have the last day's changes of members and the evidence of their failures, and `history_file` keeps
//!   both across a restart. `timeline` derives the health of one instance from them.
//! - `departures` has what the member list no longer shows. `late_departures` decides what of it is news after an absence,
//!   and `own_services` lets other agents decide that too.
//! - `service_events` and `catch_up` bring handlers and event streams up to date with services and members. `catalog_file`,
//!   `queued_departures` and `stored_changes` decide when the state files may follow.
//! - `discovery` tracks the indexes and readers of the Consul API.
//! - `own_list` assembles this host's list in the catalog, and `notifiers` follows who else runs its handlers of `problem`.
//! - `sites` runs the site checks, and keeps their results. `backends` does the same for the backends that generated files list.
//! - `local_state`, with `config` and `tls`, has the facts about this host that belong to no feature.
//!
//! A record may read the reports of all features, and may act to keep itself current. It does not judge what it has seen: that
//! is left to `problems`, which reads it through the [`View`].

pub(crate) mod backends;
pub mod catalog_file;
pub mod catch_up;
pub(crate) mod config;
pub mod departures;
pub(crate) mod discovery;
pub(crate) mod history;
pub mod history_file;
mod input;
pub(crate) mod journal;
mod late_departures;
pub(crate) mod local_state;
pub(crate) mod notifiers;
pub(crate) mod own_list;
mod own_services;
pub(crate) mod queued_departures;
pub mod refused;
pub(crate) mod secret_files;
pub(crate) mod service_events;
pub(crate) mod sites;
pub(crate) mod stored_changes;
pub(crate) mod timeline;
pub(crate) mod tls;
mod view;

pub(crate) use self::input::Input;
pub(crate) use self::view::View;
