//! Support for tests that cannot share the machine, or a part of it, with others.
//!
//! `cargo xtask test` runs each test in its own process, so a lock between tests must be a file.

use std::fs::{self, File};
use std::path::Path;

/// A lock on Docker's default bridge, which each test with containers there holds.
pub(crate) struct DefaultBridge(File);

impl DefaultBridge {
    pub(crate) fn shared() -> DefaultBridge {
        let bridge = DefaultBridge::open();
        bridge.0.lock_shared().expect("the file system has locks");
        bridge
    }

    /// For a test that relies on the addresses that Docker assigns.
    pub(crate) fn exclusive() -> DefaultBridge {
        let bridge = DefaultBridge::open();
        bridge.0.lock().expect("the file system has locks");
        bridge
    }

    fn open() -> DefaultBridge {
        let dir = Path::new(env!("CARGO_TARGET_TMPDIR"));
        let file = fs::create_dir_all(dir).and_then(|()| File::create(dir.join("default-bridge.lock")));
        DefaultBridge(file.expect("the target directory is writable"))
    }
}

/// Fails if the runner has started this test beside many others. Whatever counts lost requests or expects a timely drain
/// calls this. Plain `cargo test` has no phases, and is fit only for single tests.
#[track_caller]
pub(crate) fn assert_quiet() {
    let is_shared = std::env::var_os("VILLEIN_TEST_PHASE").is_some_and(|phase| phase == "shared");
    assert!(!is_shared, "this test needs a quiet machine: add it to QUIET in xtask/src/tiers/schedule.rs");
}
