//! Locks for tests that cannot share the machine, or a part of it, with others.

use std::cell::{Cell, RefCell};
use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::thread;

/// Held by each test with containers on Docker's default bridge. One relies on the addresses that Docker gives out, and
/// needs the bridge for itself.
pub(crate) static DEFAULT_BRIDGE: RwLock<()> = RwLock::new(());

/// Tests that count lost requests hold this for writing, so that no other test competes with them for CPU.
static MACHINE: RwLock<()> = RwLock::new(());

thread_local! {
    /// Released when the thread of the test exits.
    static SHARE: RefCell<Option<RwLockReadGuard<'static, ()>>> = const { RefCell::new(None) };
    static HAS_ASKED: Cell<bool> = const { Cell::new(false) };
}

/// Waits while a test has the machine for itself, and keeps such tests waiting until the current one ends.
pub(super) fn share() {
    // Only the thread of a test has a name. A thread that it spawns must not queue behind a writer that waits for the test.
    if thread::current().name().is_some() && !HAS_ASKED.replace(true) {
        SHARE.set(Some(MACHINE.read().unwrap_or_else(PoisonError::into_inner)));
    }
}

/// Waits for the running tests to end, and keeps others from starting until the guard is dropped.
pub(crate) fn exclusive() -> RwLockWriteGuard<'static, ()> {
    HAS_ASKED.set(true);
    SHARE.set(None);
    MACHINE.write().unwrap_or_else(PoisonError::into_inner)
}
