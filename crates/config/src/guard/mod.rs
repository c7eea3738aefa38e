//! The contract between a guard and whoever starts it: an agent for a duty or a job, or the foreground process of `villein lock`.
//!
//! The guard itself is in `villein-guard`, on which no agent depends.

pub mod protocol;
mod spec;

pub use self::spec::{GUARD, GuardSpec, ORDER};
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

/// Variable that tells a guard's commands the name of their lease.
pub const LEASE_NAME: &str = "VILLEIN_LEASE_NAME";

/// Nanoseconds of `CLOCK_BOOTTIME`, or between two of its readings.
pub type Nanos = u64;

/// The options of a guard that cannot change while it runs.
#[derive(Clone, Debug, Default)]
pub struct Wishes {
    /// Whether this is a duty of the configuration. Its guard stays until it is asked to exit.
    pub is_duty: bool,
    /// Whether the guard only stops what a dead one has left, and requests no new lease.
    pub only_clears: bool,
    /// Whether to wait until the lease is available.
    pub waits: bool,
    /// Whether nothing is logged when another host has the lease.
    pub is_quiet: bool,
    /// Whether a holder of lower priority is preempted.
    pub takes_back: bool,
    /// Whether there is a `-stop`.
    pub has_stop: bool,
    /// Whether there is a `-fence`.
    pub has_fence: bool,
    /// Whether the lease is kept after the command has succeeded, as with `-start`.
    pub serves: bool,
    /// Time between two runs of `-check`, and the longest time for each.
    pub check: Option<Nanos>,
    /// Time between SIGTERM and SIGKILL.
    pub grace: Nanos,
    /// Time by which the lease is longer, because what runs under it needs that to stop.
    pub ends_in: Nanos,
    /// Shortest time for which the lease is kept from the start of the command on.
    pub at_least: Nanos,
    /// Whether this is a run of a scheduled job, which starts only after the agent has claimed it.
    pub is_job: bool,
    /// Time after which the command of a job is stopped.
    pub timeout: Option<Nanos>,
}

/// Part of a file's name that is the same for all guards of this lease, and of no other one.
pub fn file_name(lease: &[u8]) -> String {
    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_".contains(byte);
    let plain = lease.iter().take(40).map(|byte| if is_plain(byte) { char::from(*byte) } else { '_' });
    format!("{}-{:08x}", plain.collect::<String>(), crc32fast::hash(lease))
}

/// File on which the guard of a duty has a lock for as long as it lives. `folder` is the beginning of its path, as the
/// guard is told it.
pub fn guard_file(folder: &[u8], name: &[u8]) -> PathBuf {
    let own = format!(".{}.guard", file_name(name));
    OsString::from_vec([folder, own.as_bytes()].concat()).into()
}

/// Private file with the current `rpc_auth`, which exists only if guards need that. `folder` is as in [`guard_file`].
pub fn token_file(folder: &[u8]) -> PathBuf {
    OsString::from_vec([folder, b".token"].concat()).into()
}

/// The request `lock-state` has no field for the cause, and guards outlive an upgrade of their agent. So this beginning of
/// the reason is part of the protocol.
pub const CHECK_PREFIX: &str = "its check ";

/// Whether the reason that a guard has sent is a failure of `check`.
pub fn is_check_failure(reason: &[u8]) -> bool {
    reason.starts_with(CHECK_PREFIX.as_bytes())
}
