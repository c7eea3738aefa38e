//! Generated files with an `owner` or a `group`.
//!
//! Their directory often belongs to that user, who could put a link to any other file in their place. Invariant: no file is given
//! away through a symbolic or a hard link.

use super::atomic_write::{Failure, Known, PRIVATE, Unsaved, rename_draft};
use super::file_ops;
use super::files::{path_error, read_whole};
use crate::limits;
use crate::os::accounts::{group_named, user_named};
use nix::fcntl::OFlag;
use std::fs::{File, Metadata, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::Path;
use villein_agent::internal::io::Ownership;
use villein_agent::io::FileOp;

pub(crate) fn uid(name: &str) -> Result<u32, String> {
    let found = user_named(name).ok().flatten().map(|user| user.uid.as_raw());
    found.or(name.parse().ok()).ok_or_else(|| format!("user {name} does not exist on this host"))
}

pub(crate) fn gid(name: &str) -> Result<u32, String> {
    group_named(name)
        .map(Into::into)
        .or(name.parse().ok())
        .ok_or_else(|| format!("group {name} does not exist on this host"))
}

/// Like [`file_ops::work_on`]. A read applies the ownership too, because the contents may be right already.
pub(crate) fn work_on(path: &Path, op: FileOp<'_>, ownership: &Ownership) -> Result<Option<Vec<u8>>, String> {
    let (user, group) =
        (ownership.user.as_deref().map(uid).transpose()?, ownership.group.as_deref().map(gid).transpose()?);
    let (old, apply) = (open(path)?, |file: &File| apply(file, (user, group), ownership.mode));
    let (new, mode, known) = match op {
        FileOp::Read => {
            let Some((file, _)) = old else { return Ok(None) };
            apply(&file).map_err(|failure| failure.message(path))?;
            return read_whole(&file, path, limits::FILE).map(Some);
        }
        FileOp::Keep(new) => (new, PRIVATE, Known::Nothing),
        FileOp::Replace { old, new, mode } => (new, mode, Known::Holds(old.map(|old| old.0))),
        other => return file_ops::work_on(path, other),
    };
    match rename_draft(path, new.0, (old.as_ref().map(|(_, found)| found), mode), known, &apply) {
        // That comparison follows links, so what it has read must not become a backup.
        Err(Unsaved::Changed(_)) => {
            Err(format!("write {}: another process has changed the file", path.display()))
        }
        replaced => replaced.map(|()| None).map_err(|unsaved| unsaved.message(path)),
    }
}

fn open(path: &Path) -> Result<Option<(File, Metadata)>, String> {
    let file =
        OpenOptions::new().read(true).custom_flags((OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK).bits()).open(path);
    match file.and_then(|file| file.metadata().map(|found| (file, found))) {
        Ok((file, found)) if found.is_file() && found.nlink() == 1 => Ok(Some((file, found))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) if !path.is_symlink() => Err(path_error("open", path, &error)),
        _ => Err(format!(
            "open {}: with an owner or a group, it must be a regular file, and no link",
            path.display()
        )),
    }
}

/// Changes only what differs, because services watch their files.
fn apply(file: &File, (user, group): (Option<u32>, Option<u32>), mode: Option<u32>) -> Result<(), Failure> {
    let found = file.metadata().map_err(Failure::of("stat"))?;
    if user.is_some_and(|user| user != found.uid()) || group.is_some_and(|group| group != found.gid()) {
        fchown(file, user, group).map_err(Failure::of("chown"))?;
    }
    let present = found.mode() & 0o777;
    match mode.unwrap_or(if group.is_some() { present | 0o040 } else { present }) {
        wanted if wanted == present => Ok(()),
        wanted => file.set_permissions(Permissions::from_mode(wanted)).map_err(Failure::of("chmod")),
    }
}
