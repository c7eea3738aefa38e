//! Finds the containers that have a generated file as a mount of its own, and compares their copies with it.
//!
//! It reads the mount table of one process in each namespace, so it needs no container engine. Invariants: the search is bounded,
//! and nothing that is read inside a container is reported, because its processes can make a path lead anywhere.

use crate::fs::atomic_write::DRAFT_AFFIXES;
use crate::limits;
use crate::os::mount_table::{Mount, MountTable, Place};
use crate::os::namespaces::{DETAILS, mount_table, namespace, other_namespaces, read};
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;
use villein_model::io::mounts::{CopyState, FoundMounts, MountedCopy};

/// Hexadecimal digits of a container's ID, and of its usual abbreviation.
const ID_LENGTH: usize = 64;
const SHORT_ID_LENGTH: usize = 12;

pub(super) fn find(paths: &[Vec<u8>]) -> FoundMounts {
    let (processes, gap) = other_namespaces();
    let mut found = FoundMounts { copies: Vec::new(), gap };
    if processes.is_empty() {
        return found;
    }

    let own = mount_table(Path::new("/proc/self"));
    let files = files_by_place(paths, &own);
    for process in processes {
        let table = mount_table(&process);
        for mount in &table.0 {
            let Some(path) = files.get(&mount.source) else { continue };
            let Some(state) = state_of(path, &process, mount) else { continue };
            let path = path.as_os_str().as_bytes().to_vec();
            let copy = MountedCopy { path, holder: describe(&process, &table, &own), state };
            if !found.copies.contains(&copy) {
                found.copies.push(copy);
            }
        }
    }
    found
}

/// The files by each place under which a mount may have them.
fn files_by_place<'a>(paths: &'a [Vec<u8>], own: &MountTable) -> BTreeMap<Place, &'a Path> {
    let mut files = BTreeMap::new();
    for path in paths.iter().map(|path| Path::new(OsStr::from_bytes(path))) {
        let Ok(real) = fs::canonicalize(path) else { continue };
        // A file that is a mount point here too is overwritten, so all namespaces see its changes.
        if own.mount_of(&real).is_some_and(|mount| mount.point == real) {
            continue;
        }
        let (Some(place), Some(name)) = (own.place_of(&real), real.file_name()) else { continue };

        // The old file is exchanged with the draft, and so has the draft's name when it is removed.
        let (prefix, suffix) = DRAFT_AFFIXES;
        let draft = OsString::from_vec([prefix.as_bytes(), name.as_bytes(), suffix.as_bytes()].concat());
        files.insert(place.with_path(place.path.with_file_name(draft)), path);
        files.insert(place, path);
    }
    files
}

/// `None` if the process has ended, or the file is gone.
fn state_of(path: &Path, process: &Path, mount: &Mount) -> Option<CopyState> {
    if !mount.is_deleted {
        return Some(CopyState::Attached);
    }

    let bound = limits::SHARED_FILE as u64;
    let copy = read(&process.join("root").join(mount.point.strip_prefix("/").ok()?), bound);
    match copy {
        Ok(copy) if copy == read(path, bound).ok()? => Some(CopyState::Detached),
        Ok(_) => Some(CopyState::Outdated),
        // The agent replaces a file only to change it.
        Err(_) => namespace(process).map(|_| CopyState::Outdated),
    }
}

/// Names a process by its container, if it has one.
fn describe(process: &Path, table: &MountTable, own: &MountTable) -> String {
    let hostname =
        table.0.iter().find(|mount| mount.point == Path::new("/etc/hostname")).map(|mount| &mount.source);
    let cgroups = read(&process.join("cgroup"), DETAILS).unwrap_or_default();
    let id = container_id(&cgroups).or_else(|| container_id(hostname?.path.as_os_str().as_bytes()));

    let Some(id) = id else {
        let program = read(&process.join("comm"), DETAILS).unwrap_or_default();
        let pid = process.file_name().unwrap_or_default().display();
        return format!("process {pid} ({})", String::from_utf8_lossy(program.trim_ascii()));
    };
    let name = hostname.and_then(|hostname| docker_name(id, &own.path_of(hostname)?));
    format!("container {}", name.as_deref().unwrap_or(&id[..SHORT_ID_LENGTH]))
}

/// The innermost ID in a path.
fn container_id(text: &[u8]) -> Option<&str> {
    let id = text.rsplit(|byte| !byte.is_ascii_hexdigit()).find(|word| word.len() == ID_LENGTH)?;
    str::from_utf8(id).ok()
}

/// Docker keeps a record of each container beside its `hostname` file, which may belong to another container.
fn docker_name(id: &str, hostname: &Path) -> Option<String> {
    let record = read(&hostname.parent()?.with_file_name(id).join("config.v2.json"), DETAILS).ok()?;
    let record = String::from_utf8_lossy(&record);
    let (name, _) = record.split_once(r#""Name":"/"#)?.1.split_once('"')?;
    let is_name = (1..=ID_LENGTH * 2).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
    is_name.then(|| name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn container_id_is_found_with_every_cgroup_driver() {
        let id = "0123456789abcdef".repeat(4);
        for cgroups in [
            "0::/docker/ID\n",
            "0::/system.slice/docker-ID.scope\n",
            "0::/machine.slice/libpod-ID.scope/container\n",
        ] {
            assert_eq!(container_id(cgroups.replace("ID", &id).as_bytes()), Some(&*id), "{cgroups}");
        }
        assert_eq!(container_id(b"0::/system.slice/nginx.service\n"), None);
    }
}
