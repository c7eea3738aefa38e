//! Generated files with an `owner`, a `group` or a `mode`.
//!
//! Their directory often belongs to that user, who could put a link to any other file in their place. Invariant: no file is given
//! away through a symbolic or a hard link.

use super::atomic_write::{Failure, Known, Unsaved, rename_draft};
use super::files::{path_error, read_whole};
use super::path::{Entry, existing};
use super::{file_ops, sidecar, single_mounts};
use crate::limits;
use crate::os::accounts::{group_named, user_named};
use rustix::fs::OFlags;
use std::fs::{File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;
use villein_model::io::FileOp;
use villein_model::io::ownership::Ownership;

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
    if !ownership.has_owner() {
        if let (Some(mode), FileOp::Read | FileOp::Replace { .. }) = (ownership.mode, op) {
            narrow(path, mode)?;
        }
        return file_ops::work_on(path, op);
    }

    let (user, group) =
        (ownership.user.as_deref().map(uid).transpose()?, ownership.group.as_deref().map(gid).transpose()?);
    let apply = |file: &File| apply(file, (user, group), ownership.mode);
    let refused = |error: io::Error| path_error("open", path, &error);

    match op {
        FileOp::Read | FileOp::Peek => {
            let opened = existing(Entry::named(path).and_then(|entry| open(&entry)));
            let Some(file) = opened.map_err(refused)? else { return Ok(None) };
            if op == FileOp::Read {
                apply(&file).map_err(|failure| failure.message(path))?;
            }
            read_whole(&file, path, limits::FILE).map(Some)
        }
        FileOp::Keep(draft) => sidecar::write(path, draft.0, &apply).map(|()| None),
        FileOp::Replace { old, new, mode } => {
            let entry = Entry::named(path).map_err(refused)?;
            let file = existing(open(&entry)).map_err(refused)?;
            if let (Some(file), Some(old)) = (&file, old)
                && single_mounts::is_mounted(path)
            {
                apply(file).map_err(|failure| failure.message(path))?;
                return file_ops::overwrite_with(path, old.0, new.0, true);
            }

            match rename_draft(&entry, new.0, (file, mode), Known::Holds(old.map(|old| old.0)), &apply) {
                // The next round begins with a read, which applies the ownership to the changed file.
                Err(Unsaved::Changed(_)) => {
                    Err(format!("write {}: another process has changed the file", path.display()))
                }
                replaced => replaced.map(|()| None).map_err(|unsaved| unsaved.message(path)),
            }
        }
        other => file_ops::work_on(path, other),
    }
}

/// Takes the permissions that `mode` lacks from an existing file. It adds none, because an operator may have withdrawn them.
fn narrow(path: &Path, mode: u32) -> Result<(), String> {
    let excess = 0o777 & !mode;
    let narrow = || {
        let entry = Entry::target(path)?;
        if !entry.metadata()?.is_some_and(|found| found.is_file() && found.mode() & excess != 0) {
            return Ok(());
        }

        let file = entry.open(OFlags::RDONLY)?;
        let found = file.metadata()?;
        if !entry.is_only_name(&found)? {
            return Err(io::Error::other("it has a hard link (remove that, or run chmod yourself)"));
        }
        file.set_permissions(Permissions::from_mode(found.mode() & 0o7777 & !excess))
    };
    existing(narrow()).map(drop).map_err(|error| path_error("chmod", path, &error))
}

fn open(entry: &Entry) -> io::Result<File> {
    let refusal = || {
        io::Error::other(
            "with an owner or a group, it must be a regular file, and no link (remove it, or use another path)",
        )
    };
    if entry.metadata()?.is_some_and(|found| !found.is_file()) {
        return Err(refusal());
    }

    let file = entry.open(OFlags::RDONLY)?;
    if entry.is_only_name(&file.metadata()?)? { Ok(file) } else { Err(refusal()) }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::files::tests::TempDir;
    use std::fs;
    use villein_model::io::Contents;

    #[test]
    fn mode_narrows_an_existing_file_and_never_widens_one() {
        let replace = |mode| FileOp::Replace { old: Some(Contents(b"old")), new: Contents(b"new"), mode };
        for (present, mode, expected) in [(0o644, 0o600, 0o600), (0o600, 0o644, 0o600), (0o664, 0o750, 0o640)]
        {
            for op in [FileOp::Read, replace(mode)] {
                let dir = TempDir::new();
                let path = dir.with("file", "old");
                fs::set_permissions(&path, Permissions::from_mode(present)).expect("it is ours");

                let ownership = Ownership { user: None, group: None, mode: Some(mode) };
                assert!(work_on(&path, op, &ownership).is_ok());
                assert_eq!(fs::metadata(&path).expect("it exists").mode() & 0o777, expected, "{op:?}");
            }
        }
    }
}
