//! Checks of the configuration against this machine, before any port is opened. The start, `validate` and `reload` share them.

pub(crate) mod enrollment;
mod floating;
pub(crate) mod keyring;
pub(crate) mod lints;
pub(crate) mod plan;
pub(crate) mod reload;
pub(crate) mod review;
mod runnable;
mod tls;
pub mod validate;
pub mod warnings;
