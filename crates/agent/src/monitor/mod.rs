//! Examines what lies outside the agent, and keeps the results. `problems` judges them.
//!
//! - `sites` runs the site checks. `backends` connects to the backends that generated files list.
//! - `local_state` examines this host: its configuration on disk (`config`, `refused`), its certificates (`tls`), the
//!   permissions of its secrets (`secret_files`), and whether its state files can be written.

pub(crate) mod backends;
pub(crate) mod config;
pub(crate) mod local_state;
pub mod refused;
pub(crate) mod secret_files;
pub(crate) mod sites;
pub(crate) mod tls;
