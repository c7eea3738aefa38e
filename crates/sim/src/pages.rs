//! The settings of the allocator: huge pages, and larger caches.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

/// glibc's settings that have it ask the kernel for huge pages, and keep more free blocks in each thread. Agents allocate and
/// free far more than its default of seven blocks of a size for each input.
const TUNABLES: (&str, &str) = ("GLIBC_TUNABLES", "glibc.malloc.hugetlb=1:glibc.malloc.tcache_count=1024");

/// Restarts this program with huge pages, unless the environment already configures glibc's allocator. The state of a
/// thousand nodes is spread over 100 MB; with small pages a third of the time is lost to address translation.
pub fn enlarge() {
    let (name, value) = TUNABLES;
    if std::env::var_os(name).is_none()
        && let Ok(program) = std::env::current_exe()
    {
        // `exec` returns only if it fails. Then the simulation runs with small pages, which is slower.
        let _ = Command::new(program).args(std::env::args_os().skip(1)).env(name, value).exec();
    }
}
