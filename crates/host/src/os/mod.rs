//! Facts and services of the operating system: clocks, accounts, processes, threads and the service manager.

pub(crate) mod accounts;
#[cfg(any(test, feature = "conformance"))]
pub mod alone;
pub mod clock;
pub mod machine;
pub mod memory;
pub mod mount_table;
pub(crate) mod namespaces;
pub mod notify;
pub(crate) mod pool;
pub mod priority;
pub mod process;
pub mod readers;
pub(crate) mod worker;
mod zone;

use std::sync::atomic::{AtomicBool, Ordering};

/// Whether the C library is linked into this program. It cannot look up hosts, users and groups then.
pub const IS_STATIC: bool = cfg!(target_feature = "crt-static");

static LINKED_STATICALLY: AtomicBool = AtomicBool::new(IS_STATIC);

/// Declares that the binary is linked statically. [`IS_STATIC`] cannot know this if only the final crate was compiled
/// with `crt-static`, which lets a static and a dynamic binary share their compiled libraries.
pub fn declare_static() {
    LINKED_STATICALLY.store(true, Ordering::Relaxed);
}

pub(crate) fn is_static() -> bool {
    LINKED_STATICALLY.load(Ordering::Relaxed)
}
