//! The deadlines of a guard's lease, in memory that its `hold-address` can read. After a stall, they tell whether to resume.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;

use rustix::fs::{MemfdFlags, memfd_create};
use villein_config::guard::Nanos;
use villein_rpc::response::Held;

/// Variables with the paths of this memory and of the guard's binary.
const DEADLINES: &str = "VILLEIN_GUARD_LEASE";
const BINARY: &str = "VILLEIN_BINARY";

/// Two little-endian numbers: the time at which the work must stop, and the expiry.
#[derive(Debug)]
pub(super) struct SharedLease(File);

impl SharedLease {
    pub(super) fn create() -> io::Result<SharedLease> {
        Ok(SharedLease(memfd_create("deadlines", MemfdFlags::CLOEXEC)?.into()))
    }

    /// That of the guard which has started this process; `None` without one, or under one before release 0.5.
    pub(super) fn inherit() -> Option<SharedLease> {
        File::open(std::env::var_os(DEADLINES)?).ok().map(SharedLease)
    }

    /// Tells a command where to find it. A path leaks no descriptor into other programs.
    pub(super) fn pass_to(&self, command: &mut Command) {
        if let Ok(pid) = fs::read_link("/proc/self") {
            let process = Path::new("/proc").join(pid);
            command
                .env(DEADLINES, process.join(format!("fd/{}", self.0.as_raw_fd())))
                .env(BINARY, process.join("exe"));
        }
    }

    pub(super) fn write(&self, held: &Held) {
        // If this fails, readers keep the earlier deadlines, which is safe.
        let _ = self.0.write_all_at([held.stop, held.until].map(u64::to_le_bytes).as_flattened(), 0);
    }

    /// The expiry of the lease, if work may go on under it.
    pub(super) fn valid_until(&self, now: Nanos) -> Option<Nanos> {
        let read = || {
            let mut bytes = [[0; 8]; 2];
            self.0.read_exact_at(bytes.as_flattened_mut(), 0).ok().map(|()| bytes.map(u64::from_le_bytes))
        };
        // A read that overlaps a write can be torn.
        let [stop, until] = read()?.min(read()?);
        (now < stop).then_some(until)
    }
}
