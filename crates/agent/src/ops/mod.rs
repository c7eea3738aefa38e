//! Answers the commands that span features, and sends alerts.
//!
//! - `status`, `doctor`, `why`, `config`, `reload` and `drain` (its barrier) answer the commands of those names.
//! - `security` answers `doctor -security`.
//! - `alerts` tells the handlers of `problem` what `status` finds.
//!
//! No feature knows of them. Each is a [`Part`](crate::cx::part::Part).

pub(crate) mod alerts;
pub(crate) mod config;
pub(crate) mod doctor;
pub(crate) mod drain;
pub(crate) mod reload;
pub(crate) mod security;
pub mod status;
pub mod why;
