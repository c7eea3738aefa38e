//! The drafts and backups beside a generated file.
//!
//! Their names are predictable, so another user may have put something there first. Invariant: a sidecar is always
//! written as a new file. It never follows a link, and takes no owner or mode from what it replaces.

use super::atomic_write::{Failure, Known, PRIVATE, rename_draft};
use super::files::{path_error, read_opened};
use super::path::{Entry, is_trusted};
use crate::limits;
use rustix::fs::OFlags;
use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// Reads a backup. What Villein cannot have written counts as missing, so the next backup replaces it.
pub(super) fn read(path: &Path) -> Result<Option<Vec<u8>>, String> {
    let open = || -> io::Result<File> {
        let entry = Entry::named(path)?;
        if entry.metadata()?.is_some_and(|found| found.is_symlink()) {
            return Err(io::ErrorKind::NotFound.into());
        }

        // Elsewhere, a user who can forge the backup can replace the generated file too.
        let file = entry.open(OFlags::RDONLY)?;
        if entry.dir().is_sticky() && !is_trusted(file.metadata()?.uid()) {
            return Err(io::ErrorKind::NotFound.into());
        }
        Ok(file)
    };
    read_opened(open(), path, limits::SHARED_FILE)
}

/// `prepare` gets the file while that is still empty and private.
pub(super) fn write(
    path: &Path,
    bytes: &[u8],
    prepare: &dyn Fn(&File) -> Result<(), Failure>,
) -> Result<(), String> {
    let entry = Entry::named(path).map_err(|error| path_error("open", path, &error))?;
    rename_draft(&entry, bytes, (None, PRIVATE), Known::Nothing, prepare)
        .map_err(|unsaved| unsaved.message(path))
}
