//! Finds the mount namespaces of this host through its processes, and says whether the agent sees all of those.
//!
//! Invariant: the search is bounded, and reads only `/proc`, never the file system of a container.

use super::mount_table::MountTable;
use crate::limits;
use rustix::fs::OFlags;
use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io::{self, Read};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use villein_model::io::mounts::MountGap;

/// The kernel gives its first PID namespace a fixed number.
const HOST_PID_NAMESPACE: &str = "pid:[4026531836]";

/// Bytes of a process's name, its cgroups, or Docker's record of a container that are worth reading.
pub(crate) const DETAILS: u64 = 1 << 20;

/// Whether the agent runs in a container, or `/proc` hides the processes of other users.
pub(crate) fn hides_processes() -> bool {
    let is_on_host =
        fs::read_link("/proc/self/ns/pid").is_ok_and(|link| link == Path::new(HOST_PID_NAMESPACE));
    !is_on_host || fs::read_dir("/proc/1").is_err()
}

/// The directory in `/proc` of one process in each other mount namespace, and why there may be more.
pub(crate) fn other_namespaces() -> (Vec<PathBuf>, Option<MountGap>) {
    let is_process =
        |path: &PathBuf| path.file_name().is_some_and(|name| name.as_bytes().iter().all(u8::is_ascii_digit));
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let mut processes = entries.map(|entry| entry.path()).filter(is_process);

    let mut seen = BTreeSet::new();
    seen.extend(namespace(Path::new("/proc/self")));
    let mut found = Vec::new();
    for process in processes.by_ref().take(limits::MOUNT_PROCESSES) {
        if namespace(&process).is_some_and(|namespace| seen.insert(namespace)) {
            found.push(process);
        }
        if found.len() == limits::MOUNT_NAMESPACES {
            break;
        }
    }

    let gap = if processes.next().is_some() {
        Some(MountGap::TooMany)
    } else {
        hides_processes().then_some(MountGap::HiddenProcesses)
    };
    (found, gap)
}

/// Tells mount namespaces apart; `None` for a process that has ended.
pub(crate) fn namespace(process: &Path) -> Option<Vec<u8>> {
    match fs::read_link(process.join("ns/mnt")) {
        Ok(link) => Some(link.into_os_string().into_vec()),
        // Only root may see the namespaces of other users. Each container has a cgroup of its own, which everybody may see.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            read(&process.join("cgroup"), DETAILS).ok()
        }
        Err(_) => None,
    }
}

pub(crate) fn mount_table(process: &Path) -> MountTable {
    // A process that has ended meanwhile has no mounts.
    MountTable::parse(&read(&process.join("mountinfo"), limits::MOUNT_TABLE).unwrap_or_default())
}

/// Reads the beginning of a regular file. A container could have a pipe or a device there.
pub(crate) fn read(path: &Path, bound: u64) -> io::Result<Vec<u8>> {
    if !fs::metadata(path)?.is_file() {
        return Err(io::ErrorKind::InvalidInput.into());
    }

    let flags = (OFlags::NONBLOCK | OFlags::NOCTTY).bits() as i32;
    let mut bytes = Vec::new();
    OpenOptions::new().read(true).custom_flags(flags).open(path)?.take(bound).read_to_end(&mut bytes)?;
    Ok(bytes)
}
