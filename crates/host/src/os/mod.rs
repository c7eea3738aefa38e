//! Facts and services of the operating system: clocks, accounts, processes, threads and the service manager.

pub(crate) mod accounts;
#[cfg(test)]
pub(crate) mod alone;
pub(crate) mod clock;
pub(crate) mod machine;
pub(crate) mod memory;
pub(crate) mod notify;
pub(crate) mod process;
pub(crate) mod worker;
mod zone;

/// Whether the C library is linked into this program. It cannot look up hosts, users and groups then.
pub const IS_STATIC: bool = cfg!(target_feature = "crt-static");
