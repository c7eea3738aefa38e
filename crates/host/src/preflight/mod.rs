//! Checks of the configuration against this machine, before any port is opened. The start and `validate` share them.

pub(crate) mod enrollment;
pub(crate) mod keyring;
pub(crate) mod lints;
pub(crate) mod plan;
mod runnable;
mod tls;
pub(crate) mod validate;
pub(crate) mod warnings;
