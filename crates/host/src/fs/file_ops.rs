//! Operations on files that other programs or other agents use too.

use super::atomic_write::{self, Known, Unsaved};
use super::files::{
    check_distinct, exchange, open_regular, path_error, read_opened, read_whole, remove, save,
};
use super::path::{Dir, Entry, existing};
use super::{sidecar, single_mounts};
use crate::limits;
use rustix::fs::OFlags;
use std::fs::{Permissions, TryLockError};
use std::io;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::Path;
use villein_agent::features::files::update::sidecars::is_sidecar;
use villein_agent::io::{Overwrite, Tail};
use villein_model::io::FileOp;

/// Mode of a new directory. Its files have modes of their own.
const DIRECTORY_MODE: u32 = 0o755;

/// Does something with a file that other programs read. Returns the contents of a file that was read, if it exists, or
/// that somebody else has changed, so that it was not replaced.
pub fn work_on(path: &Path, op: FileOp<'_>) -> Result<Option<Vec<u8>>, String> {
    // Opening a pipe may take for ever, and other files wait.
    let read = |bound| read_opened(open_regular(path), path, bound);
    match op {
        FileOp::Read if is_sidecar(path) => return sidecar::read(path),
        FileOp::Keep(bytes) if is_sidecar(path) => sidecar::write(path, bytes.0, &|_| Ok(()))?,
        FileOp::Read | FileOp::Peek => return read(limits::SHARED_FILE),
        FileOp::TestPublic => return Ok(super::files::is_world_readable(path).then(Vec::new)),
        FileOp::ReadTemplate { target } => {
            check_distinct(path, target)?;
            return read(limits::FILE);
        }
        FileOp::Keep(bytes) => save(path, bytes.0)?,
        FileOp::Replace { old: Some(old), new, .. } if single_mounts::is_mounted(path) => {
            return overwrite_with(path, old.0, new.0, false);
        }
        FileOp::Replace { old, new, mode } => return exchange(path, old.map(|old| old.0), new.0, mode),
        FileOp::Remove => remove(path)?,
        FileOp::Take => {
            let found = read(limits::FILE)?;
            remove(path)?;
            return Ok(found);
        }
        FileOp::ReadLocked => return read_locked(path),
        FileOp::Directory { creates } => {
            let found = existing(Dir::open(path)).map_err(|error| path_error("open", path, &error))?;
            if found.is_none() && creates {
                create_directory(path).map_err(|error| path_error("mkdir", path, &error))?;
            }
            return Ok(found.map(|_| Vec::new()));
        }
    }
    Ok(None)
}

/// Creates a directory and its missing parents. The umask must not keep the owners of its files out.
fn create_directory(path: &Path) -> io::Result<()> {
    if let Some(parent) = path.parent().filter(|parent| !parent.as_os_str().is_empty())
        && existing(Dir::open(parent))?.is_none()
    {
        create_directory(parent)?;
    }

    let created = Dir::create_all(path, DIRECTORY_MODE)?;
    created.reopen()?.set_permissions(Permissions::from_mode(DIRECTORY_MODE))?;
    // Some file systems cannot sync a directory.
    let _ = created.sync_parent();
    Ok(())
}

/// Like [`FileOp::Replace`], but through the file's present inode.
pub(crate) fn overwrite(path: &Path, change: &Overwrite) -> Result<Option<Vec<u8>>, String> {
    overwrite_with(path, &change.old.0, &change.new.0, change.is_owned)
}

/// A file that `is_owned` is never reached through a link.
pub(super) fn overwrite_with(
    path: &Path,
    old: &[u8],
    new: &[u8],
    is_owned: bool,
) -> Result<Option<Vec<u8>>, String> {
    let target = if is_owned { Entry::named(path) } else { Entry::target(path) };
    let target = target.map_err(|error| path_error("open", path, &error))?;

    match atomic_write::overwrite(&target, new, Known::Holds(Some(old))) {
        // A file with an owner must first be read again, which applies the ownership.
        Err(Unsaved::Changed(Some(_))) if is_owned => {
            Err(format!("write {}: another process has changed the file", path.display()))
        }
        Err(Unsaved::Changed(Some(now))) => Ok(Some(now)),
        written => written.map(|()| None).map_err(|unsaved| unsaved.message(path)),
    }
}

/// Adds bytes to a file that the agent has written, unless somebody has changed its length or linked it since.
pub(crate) fn append(path: &Path, tail: &Tail) -> Result<(), String> {
    let write = |entry: Entry| {
        let file = entry.open(OFlags::WRONLY)?;
        let found = file.metadata()?;
        if found.len() != tail.offset || !entry.is_only_name(&found)? {
            return Err(io::Error::other("another program has changed it"));
        }

        file.write_all_at(&tail.bytes.0, tail.offset)?;
        if tail.is_durable { file.sync_data() } else { Ok(()) }
    };
    Entry::target(path).and_then(write).map_err(|error| path_error("write", path, &error))
}

/// Reads a file if a process has a lock on it; `None` if nobody has, or there is no file.
fn read_locked(path: &Path) -> Result<Option<Vec<u8>>, String> {
    match open_regular(path) {
        // This lock is gone when the file is closed.
        Ok(file) if matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)) => {
            read_whole(&file, path, limits::FILE).map(Some)
        }
        Ok(_) => Ok(None),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(path_error("open", path, &error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::files::tests::TempDir;
    use crate::os::alone::alone;
    use std::fs::{self, File};
    use villein_model::io::FileContents;

    #[test]
    fn append_refuses_a_file_that_is_missing_changed_or_linked() {
        let dir = TempDir::new();
        let path = dir.at("f");
        let add = |offset| append(&path, &Tail { offset, bytes: FileContents("b".into()), is_durable: true });
        assert!(add(0).is_err());

        fs::write(&path, "a").expect("the directory can be written");
        assert_eq!(add(1), Ok(()));
        assert!(add(1).is_err());

        fs::hard_link(&path, dir.at("backup")).expect("the directory can be written");
        assert!(add(2).is_err());
        assert_eq!(work_on(&path, FileOp::Read), Ok(Some("ab".into())));
    }

    #[test]
    fn file_lock_is_exclusive_and_shows_live_owner() {
        alone(|| {
            let dir = TempDir::new();
            let path = dir.at("f");
            assert_eq!(
                [work_on(&path, FileOp::Take), work_on(&path, FileOp::ReadLocked)],
                [Ok(None), Ok(None)]
            );
            fs::write(&path, "x").expect("the directory can be written");
            assert_eq!(work_on(&path, FileOp::ReadLocked), Ok(None));
            let owner = File::open(&path).expect("it is there");
            owner.lock().expect("nobody else has one");
            assert_eq!(work_on(&path, FileOp::ReadLocked), Ok(Some(b"x".to_vec())));
            drop(owner);
            assert_eq!(work_on(&path, FileOp::ReadLocked), Ok(None));
            assert_eq!(
                [work_on(&path, FileOp::Take), work_on(&path, FileOp::Take)],
                [Ok(Some(b"x".to_vec())), Ok(None)]
            );
        });
    }
}
