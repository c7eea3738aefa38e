//! Operations on files that other programs or other agents use too.

use super::files::{
    check_distinct, exchange, open_regular, path_error, read_opened, read_whole, remove, save,
};
use super::sidecar;
use crate::limits;
use std::fs::TryLockError;
use std::io;
use std::path::Path;
use villein_agent::internal::features::files::round::is_sidecar;
use villein_agent::io::FileOp;

/// Does something with a file that other programs read. Returns the contents of a file that was read, if it exists, or
/// that somebody else has changed, so that it was not replaced.
pub fn work_on(path: &Path, op: FileOp<'_>) -> Result<Option<Vec<u8>>, String> {
    // Opening a pipe may take for ever, and other files wait.
    let read = |bound| read_opened(open_regular(path), path, bound);
    match op {
        FileOp::Read if is_sidecar(path) => return sidecar::read(path),
        FileOp::Keep(bytes) if is_sidecar(path) => sidecar::write(path, bytes.0, &|_| Ok(()))?,
        FileOp::Read => return read(limits::SHARED_FILE),
        FileOp::ReadTemplate { target } => {
            check_distinct(path, target)?;
            return read(limits::FILE);
        }
        FileOp::Keep(bytes) => save(path, bytes.0)?,
        FileOp::Replace { old, new, mode } => return exchange(path, old.map(|old| old.0), new.0, mode),
        FileOp::Remove => remove(path)?,
        FileOp::Take => {
            let found = read(limits::FILE)?;
            remove(path)?;
            return Ok(found);
        }
        FileOp::ReadLocked => return read_locked(path),
    }
    Ok(None)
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
