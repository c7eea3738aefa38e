//! An open directory, and who else can change it.

use super::walk::Walk;
use super::{Entry, descriptor_path, is_trusted};
use rustix::fs::{Access, AtFlags, Mode, OFlags, accessat, openat};
use std::ffi::{OsStr, OsString};
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const STICKY: u32 = 0o1000;

/// A directory that stays the same, whatever happens to its path.
#[derive(Clone, Debug)]
pub struct Dir {
    /// Opened with `O_PATH`, which needs no permission to read.
    file: Arc<File>,
    /// The path by which it was reached, after all links.
    pub(super) path: PathBuf,
    pub(super) uid: u32,
    mode: u32,
    /// Whether no other user can redirect `path`, or replace a file of ours in it.
    pub(super) is_fixed: bool,
}

impl Dir {
    /// Opens a directory.
    pub fn open(path: &Path) -> io::Result<Dir> {
        Walk::directory(path, None)
    }

    /// Opens a directory. It and its parents are created with this mode if they are missing.
    pub fn create_all(path: &Path, mode: u32) -> io::Result<Dir> {
        Walk::directory(if path.as_os_str().is_empty() { Path::new(".") } else { path }, Some(mode))
    }

    pub(super) fn new(file: File, path: PathBuf, is_parent_fixed: bool) -> io::Result<Dir> {
        let found = file.metadata()?;
        let mut dir =
            Dir { file: Arc::new(file), path, uid: found.uid(), mode: found.mode(), is_fixed: false };
        dir.is_fixed = is_parent_fixed && (!dir.is_shared() || dir.is_sticky());
        Ok(dir)
    }

    /// The entry with this name, which need not exist. If it is a link, it is not followed.
    pub fn entry(&self, name: impl AsRef<OsStr>) -> Entry {
        Entry::new(self.clone(), name.as_ref())
    }

    /// Opens the directory for reading, so that it can be locked.
    pub fn reopen(&self) -> io::Result<File> {
        self.open_at(".".as_ref(), OFlags::DIRECTORY, 0)
    }

    /// Makes the creation, renaming or removal of its entries durable.
    pub fn sync(&self) -> io::Result<()> {
        self.reopen()?.sync_all()
    }

    /// Makes its own creation durable.
    pub fn sync_parent(&self) -> io::Result<()> {
        self.open_at("..".as_ref(), OFlags::DIRECTORY, 0)?.sync_all()
    }

    /// The names of its entries, in no order.
    pub(crate) fn names(&self) -> io::Result<impl Iterator<Item = io::Result<OsString>> + use<>> {
        Ok(fs::read_dir(self.pinned_path())?.map(|entry| entry.map(|entry| entry.file_name())))
    }

    /// Checks that files can be created in it.
    pub(crate) fn check_writable(&self) -> io::Result<()> {
        Ok(accessat(self, ".", Access::WRITE_OK | Access::EXEC_OK, AtFlags::empty())?)
    }

    /// Whether another user can add entries. The bits of the group include what an ACL grants.
    pub(crate) fn is_shared(&self) -> bool {
        !is_trusted(self.uid) || self.mode & 0o022 != 0
    }

    /// Whether other users can replace only their own entries, as in `/tmp`.
    pub(crate) fn is_sticky(&self) -> bool {
        is_trusted(self.uid) && self.mode & STICKY != 0
    }

    /// Moves the descriptor to this number or a higher one.
    pub(crate) fn renumbered(&self, lowest: i32) -> io::Result<Dir> {
        let file = File::from(rustix::io::fcntl_dupfd_cloexec(self, lowest)?);
        Ok(Dir { file: Arc::new(file), ..self.clone() })
    }

    /// A path that no other user can redirect while `self` lives.
    pub(super) fn pinned_path(&self) -> PathBuf {
        if self.is_fixed { self.path.clone() } else { descriptor_path(&*self.file) }
    }

    pub(super) fn open_at(&self, name: &OsStr, flags: OFlags, mode: u32) -> io::Result<File> {
        let open = || openat(self, name, flags | OFlags::CLOEXEC, Mode::from_raw_mode(mode));
        Ok(rustix::io::retry_on_intr(open)?.into())
    }
}

impl AsFd for Dir {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}
