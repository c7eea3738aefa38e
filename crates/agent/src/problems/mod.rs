//! Derives problems from state.
//!
//! - `host` lists the problems that this host knows of itself, and `reports` carries them to other agents.
//! - `cluster` merges those of all hosts, and adds what only others can see.
//! - `causes` says what explains a problem, and how it has ended.
//! - Each file beside them has one subject, such as duties or sites, and contributes to the host's list and to the cluster's.
//!
//! Invariant: nothing here acts, or keeps state between inputs. It gets only a shared [`Cx`](crate::cx::Cx), so asking for the
//! problems never changes them. `cargo xtask tidy` enforces that.

pub(crate) mod causes;
pub(crate) mod cluster;
pub(crate) mod connectivity;
mod containers;
pub(crate) mod duties;
pub(crate) mod host;
pub(crate) mod instances;
pub(crate) mod jobs;
pub(crate) mod keyless;
mod reach;
pub(crate) mod reports;
pub(crate) mod site_failure;
pub(crate) mod sites;
pub(crate) mod store;
mod voters;
