//! Opens paths so that another user's link gives that user nothing more.
//!
//! Every path that an operator names goes through here. [`walk`] resolves it one component at a time, and decides which
//! links are followed. The result is an open [`Dir`], or an [`Entry`] in one, and all further work is relative to that
//! descriptor. *Another user* is anybody but root and the user of this process.
//!
//! Invariant: each check is made on the descriptor that is then used, so a rename cannot come between the two.

mod dir;
mod entry;
mod walk;

pub use dir::Dir;
pub use entry::Entry;

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Opens the input of a command, which may be a pipe or a device. It takes the place of [`File::open`].
pub fn open_input(path: impl AsRef<Path>) -> io::Result<File> {
    Entry::input(path.as_ref())?.open_any()
}

/// Removes a file. If it is a link, its target stays.
pub fn remove_file(path: impl AsRef<Path>) -> io::Result<()> {
    Entry::named(path.as_ref())?.remove()
}

/// Turns the error for a missing file or directory into `None`.
pub(crate) fn existing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Whether another user owns a directory above this path, and so can break it at any time. This grants nothing, so it may race.
pub(crate) fn is_below_other_user(path: &Path) -> bool {
    let mut owners = path.ancestors().skip(1).filter_map(|dir| Some(dir.metadata().ok()?.uid()));
    owners.any(|uid| !is_trusted(uid) && !may_be_host_root(uid))
}

/// Whether this is root or the user of this process.
pub(crate) fn is_trusted(uid: u32) -> bool {
    uid == 0 || uid == rustix::process::geteuid().as_raw()
}

/// Whether the host's root has this number here. In a user namespace, all unmapped users may share it.
fn may_be_host_root(uid: u32) -> bool {
    std::fs::metadata("/proc").is_ok_and(|proc| proc.uid() == uid)
}

/// A path that leads to this file for as long as it is open.
fn descriptor_path(file: &impl AsRawFd) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}
