//! A name in an open directory, and the operations on it.
//!
//! Decides which files may be opened: no hard link that another user could have made, and no pipe where a regular file
//! is expected. Invariant: no operation follows a symbolic link, except a link of `/proc` that the walk has accepted.

use super::walk::{ForeignLink, Last, Walk};
use super::{Dir, descriptor_path, existing, is_trusted, may_be_host_root};
use nix::unistd::{Gid, chown};
use rustix::fs::{
    Access, AtFlags, Mode, OFlags, RenameFlags, accessat, mkdirat, renameat, renameat_with, unlinkat,
};
use rustix::io::Errno;
use std::ffi::{OsStr, OsString};
use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// How often a file is opened if it changes while its links are counted.
const OPEN_ATTEMPTS: usize = 8;

/// The place of a file, which need not exist.
#[derive(Clone, Debug)]
pub struct Entry {
    dir: Dir,
    name: OsString,
    /// The link that has led here. Its user must own the file.
    pub(super) via: Option<ForeignLink>,
    /// Whether this is a link such as `/proc/self/fd/0`, which only the kernel can follow.
    pub(super) is_magic: bool,
}

impl Entry {
    /// The entry to which `path` leads after all links.
    pub fn target(path: &Path) -> io::Result<Entry> {
        Walk::entry(path, Last::Follow)
    }

    /// The entry that `path` names, even if that is a link.
    pub fn named(path: &Path) -> io::Result<Entry> {
        Walk::entry(path, Last::Keep)
    }

    /// Like [`Entry::target`] for a file that is only read, and so may be in no directory, as `/dev/stdin`.
    pub(crate) fn input(path: &Path) -> io::Result<Entry> {
        Walk::entry(path, Last::Input)
    }

    pub(super) fn new(dir: Dir, name: &OsStr) -> Entry {
        assert!(!name.as_bytes().contains(&b'/'), "the kernel gets one component at a time");
        Entry { dir, name: name.to_owned(), via: None, is_magic: false }
    }

    /// Its directory.
    pub fn dir(&self) -> &Dir {
        &self.dir
    }

    pub(crate) fn name(&self) -> &OsStr {
        &self.name
    }

    /// The entry in the same directory whose name has this prefix and suffix.
    #[must_use]
    pub fn sibling(&self, prefix: &str, suffix: &str) -> Entry {
        let mut name = OsString::from(prefix);
        name.push(&self.name);
        name.push(suffix);
        self.dir.entry(name)
    }

    /// What is there now, if anything.
    pub fn metadata(&self) -> io::Result<Option<Metadata>> {
        existing(self.open_unchecked(OFlags::PATH, 0).and_then(|file| file.metadata()))
    }

    /// Whether a regular file is there. Anything else is an error.
    pub(crate) fn has_file(&self) -> io::Result<bool> {
        self.metadata()?.map_or(Ok(false), |found| check_regular(&found).map(|()| true))
    }

    /// Opens an existing regular file.
    pub fn open(&self, flags: OFlags) -> io::Result<File> {
        self.open_regular(flags, 0)
    }

    /// Opens a regular file, or creates it with this mode.
    pub fn open_or_create(&self, flags: OFlags, mode: u32) -> io::Result<File> {
        // Another user's link leads only to a file that exists.
        if self.via.is_some() { self.open(flags) } else { self.open_regular(flags | OFlags::CREATE, mode) }
    }

    /// Creates a file to append to. It fails if anything has this name.
    pub fn create_new(&self, mode: u32) -> io::Result<File> {
        self.open_unchecked(OFlags::WRONLY | OFlags::APPEND | OFlags::CREATE | OFlags::EXCL, mode)
    }

    /// Creates a file to append to, in place of any file or link with this name.
    pub fn recreate(&self, mode: u32) -> io::Result<File> {
        // If the old one cannot be removed, creating the new one fails and reports it.
        let _ = self.remove();
        self.create_new(mode)
    }

    /// Opens a file of any type for reading. A named pipe waits for its writer.
    pub(super) fn open_any(&self) -> io::Result<File> {
        self.open_checked(OFlags::RDONLY, 0)
    }

    /// The same, but refuses another user's named pipe, with which that user could block the caller for ever.
    pub(crate) fn open_unattended(&self) -> io::Result<File> {
        let is_accepted = |found: Metadata| found.is_dir() || (!found.is_file() && is_trusted(found.uid()));
        if self.is_magic || !self.dir.is_shared() || self.metadata()?.is_some_and(is_accepted) {
            return self.open_any();
        }
        self.open(OFlags::RDONLY)
    }

    /// Checks the permission to write, without opening the file.
    pub(crate) fn check_writable(&self) -> io::Result<()> {
        Ok(accessat(&self.dir, self.name(), Access::WRITE_OK, AtFlags::empty())?)
    }

    /// Removes the file or link.
    pub fn remove(&self) -> io::Result<()> {
        Ok(unlinkat(&self.dir, self.name(), AtFlags::empty())?)
    }

    /// Removes a directory with its contents. The standard library follows no link in it.
    pub(crate) fn remove_tree(&self) -> io::Result<()> {
        fs::remove_dir_all(self.pinned_path())
    }

    /// Renames the file, which replaces any file or link at `to`.
    pub fn rename(&self, to: &Entry) -> io::Result<()> {
        Ok(renameat(&self.dir, self.name(), &to.dir, to.name())?)
    }

    /// Swaps two files atomically.
    pub(crate) fn exchange(&self, other: &Entry) -> io::Result<()> {
        Ok(renameat_with(&self.dir, self.name(), &other.dir, other.name(), RenameFlags::EXCHANGE)?)
    }

    /// Creates a directory, unless something has this name.
    pub(crate) fn create_dir(&self, mode: u32) -> io::Result<()> {
        match mkdirat(&self.dir, self.name(), Mode::from_raw_mode(mode)) {
            Err(Errno::EXIST) => Ok(()),
            result => Ok(result?),
        }
    }

    /// A path for calls that take no descriptor. No other user can redirect its directory while `self` lives.
    pub(crate) fn pinned_path(&self) -> PathBuf {
        self.dir.pinned_path().join(&self.name)
    }

    /// The same through `/proc`, whose length does not depend on the directory.
    pub(crate) fn short_path(&self) -> PathBuf {
        descriptor_path(&self.dir.as_fd()).join(&self.name)
    }

    /// Sets the mode of a socket that this process has bound here, and its group if that is permitted.
    pub(crate) fn share_socket(&self, mode: u32, group: Option<Gid>) -> io::Result<()> {
        let socket = self.open_unchecked(OFlags::PATH, 0)?;
        let found = socket.metadata()?;
        if !found.file_type().is_socket() || !self.is_only_name(&found)? {
            return Err(io::Error::other("another process has replaced the socket"));
        }

        // `fchmod` takes no descriptor of `O_PATH`, and a socket's file cannot be opened otherwise.
        let path = if self.dir.is_fixed { self.pinned_path() } else { descriptor_path(&socket) };
        fs::set_permissions(&path, Permissions::from_mode(mode))?;
        if group.is_some() {
            // Only root, or a member of the group, can do that. Otherwise the socket is for the agent's own group.
            let _ = chown(&path, None, group);
        }
        Ok(())
    }

    /// Whether an open file has no name but this one. Its link count alone does not tell, because a user can remove a
    /// hard link as soon as it has been opened.
    pub(crate) fn is_only_name(&self, opened: &Metadata) -> io::Result<bool> {
        let state = |of: &Metadata| (of.dev(), of.ino(), of.nlink(), of.ctime(), of.ctime_nsec());
        Ok(opened.nlink() <= 1 && self.metadata()?.is_some_and(|now| state(&now) == state(opened)))
    }

    fn open_regular(&self, mut flags: OFlags, mode: u32) -> io::Result<File> {
        // Opening a pipe may take for ever, and another user can bring one after this check.
        self.has_file()?;
        flags.set(OFlags::NONBLOCK, self.dir.is_shared());

        let file = self.open_checked(flags, mode)?;
        check_regular(&file.metadata()?)?;
        Ok(file)
    }

    fn open_checked(&self, flags: OFlags, mode: u32) -> io::Result<File> {
        assert!(!flags.contains(OFlags::TRUNC), "a file is not changed before it is checked");
        for _ in 0..OPEN_ATTEMPTS {
            let file = self.open_unchecked(flags | OFlags::NOCTTY, mode)?;
            let found = file.metadata()?;
            if let Some(link) = &self.via {
                link.check_owner(found.uid())?;
            }

            if self.allows_hard_links(&found, flags) || self.is_only_name(&found)? {
                return Ok(file);
            }
            if found.nlink() > 1 {
                return Err(io::Error::other(
                    "it is a hard link in a directory that another user can write to (remove it, or replace it with a copy)",
                ));
            }
        }
        Err(io::Error::other("another process keeps changing the file"))
    }

    fn allows_hard_links(&self, found: &Metadata, flags: OFlags) -> bool {
        if self.is_magic || !self.dir.is_shared() || found.is_dir() {
            return true;
        }
        // Writing to a pipe changes its times, and opening it again would lose its data.
        if !found.is_file() {
            return found.nlink() <= 1;
        }

        // Nix links equal files in a group-writable directory of root. Reading a public file discloses nothing.
        let is_public_read = !flags.intersects(OFlags::WRONLY | OFlags::RDWR) && found.mode() & 0o004 != 0;
        is_public_read && (is_trusted(self.dir.uid) || may_be_host_root(self.dir.uid))
    }

    fn open_unchecked(&self, mut flags: OFlags, mode: u32) -> io::Result<File> {
        flags.set(OFlags::NOFOLLOW, !self.is_magic);
        self.dir.open_at(&self.name, flags, mode)
    }
}

fn check_regular(found: &Metadata) -> io::Result<()> {
    if found.is_dir() {
        return Err(Errno::ISDIR.into());
    }
    if found.is_file() { Ok(()) } else { Err(io::Error::other("not a regular file")) }
}
