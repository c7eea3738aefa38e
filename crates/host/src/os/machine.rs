//! Name and properties of this machine.

use crate::limits;
use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::unistd::gethostname;
use std::env::consts;
use std::fs;
use std::os::fd::{BorrowedFd, RawFd};
use std::thread;
use villein_config::Machine;

/// The host name; `localhost` if there is none.
pub fn host_name() -> String {
    let name = gethostname().map_or_default(|name| name.to_string_lossy().into_owned());
    if name.is_empty() { "localhost".to_owned() } else { name }
}

/// Fingerprint of `/etc/machine-id`, which is confidential itself; 0 if the machine has no ID.
pub(crate) fn fingerprint() -> u64 {
    let id = fs::read("/etc/machine-id").unwrap_or_default();
    // An image has an empty file, or the word `uninitialized`.
    Some(id.trim_ascii()).filter(|id| id.len() == 32).map_or(0, |id| xxhash_rust::xxh64::xxh64(id, 0))
}

/// Operating system, architecture and number of processors, for `stats`.
pub fn machine() -> Machine {
    Machine {
        os: consts::OS.to_owned(),
        arch: shared_name(consts::ARCH).to_owned(),
        cpu_count: thread::available_parallelism().map_or(1, usize::from),
        pid: std::process::id(),
    }
}

/// Raises this process's limit of open files to [`limits::OPEN_FILES`], or as far as the system allows. The usual limit
/// is meant for programs that wait with `select`, and is too low for all connections and children.
pub fn allow_open_files() {
    allow_more_open_files(0);
}

/// The same, with room for this many further connections.
pub(crate) fn allow_more_open_files(more: usize) {
    let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else { return };
    let wanted = hard.min(limits::OPEN_FILES + more as u64);
    if soft < wanted {
        // If this fails, some connections and children fail later, and report it.
        let _ = setrlimit(Resource::RLIMIT_NOFILE, wanted, hard);
    }
}

/// Keeps children from inheriting the descriptors that this process has open, including those that it inherited itself:
/// a handler has its three standard descriptors and no others (agent.md 12.2). Descriptors opened later are not
/// inherited anyway.
pub fn keep_descriptors() {
    const STANDARD: RawFd = 2;
    let Ok(open) = fs::read_dir("/proc/self/fd") else { return };
    let numbers = open.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse::<RawFd>().ok());
    for number in numbers.filter(|number| *number > STANDARD) {
        #[expect(unsafe_code, reason = "there is no other way to name a descriptor that nobody here owns")]
        // SAFETY: the descriptor is used for one call, which only sets a flag, and which fails if the descriptor has
        // been closed in the meantime.
        let borrowed = unsafe { BorrowedFd::borrow_raw(number) };
        // If the descriptor is closed by now, there is nothing to do.
        let _ = fcntl(borrowed, FcntlArg::F_SETFD(FdFlag::FD_CLOEXEC));
    }
}

/// Name of the architecture as the other agents of a cluster spell it (rpc.md 6.19).
fn shared_name(arch: &str) -> &str {
    match arch {
        "x86_64" => "amd64",
        "x86" => "386",
        "aarch64" => "arm64",
        "powerpc64" => "ppc64",
        other => other,
    }
}

/// Name of the user who runs this process, or its number if it has no name.
pub fn user_name() -> String {
    let user = nix::unistd::getuid();
    let named = crate::os::accounts::user_numbered(user).ok().flatten();
    named.map_or_else(|| format!("user {user}"), |named| named.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_file_limit_is_only_raised() {
        let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).expect("there is a limit");
        let wanted = hard.min(limits::OPEN_FILES);
        for (before, after) in [(wanted / 2, wanted), (hard, hard)] {
            setrlimit(Resource::RLIMIT_NOFILE, before, hard).expect("it is below the hard one");
            allow_open_files();
            assert_eq!(getrlimit(Resource::RLIMIT_NOFILE), Ok((after, hard)));
        }
    }

    #[test]
    fn architecture_names_match_scripts() {
        for (ours, shared) in [("x86_64", "amd64"), ("aarch64", "arm64"), ("riscv64", "riscv64")] {
            assert_eq!(shared_name(ours), shared);
        }
        let machine = machine();
        assert_eq!(machine.os, "linux");
        assert!(machine.cpu_count >= 1);
    }
}
