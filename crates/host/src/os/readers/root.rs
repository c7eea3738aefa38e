//! The file system as another process sees it, which may be in a container.
//!
//! That process controls what its paths lead to. Invariant: only regular files and directories are opened for reading, and all
//! work is charged to a budget. Once that is spent, every path is absent.

use super::procfs;
use crate::limits;
use glob::{MatchOptions, Pattern};
use rustix::fs::{Mode, OFlags, ResolveFlags, open, openat, openat2};
use rustix::io::Errno;
use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use villein_model::io::processes::{Gap, ProcessId};

/// A descriptor that only names a file. Opening it has no effect on a pipe or a device.
const HANDLE: OFlags = OFlags::PATH.union(OFlags::CLOEXEC);

/// How often a path is resolved if something is renamed or mounted meanwhile.
const ATTEMPTS: usize = 8;

/// Identifies a file in all namespaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Inode {
    device: u64,
    number: u64,
}

impl Inode {
    pub(super) fn of(metadata: &Metadata) -> Inode {
        Inode { device: metadata.dev(), number: metadata.ino() }
    }
}

#[derive(Debug)]
pub(super) struct Root {
    dir: OwnedFd,
    /// The working directory, from this root.
    cwd: PathBuf,
    paths_left: usize,
    bytes_left: u64,
}

/// What a path has led to.
#[derive(Debug)]
pub(super) struct Found {
    handle: File,
    pub(super) metadata: Metadata,
}

impl Found {
    /// Leads to this very file, whatever has happened to its name.
    fn pinned_path(&self) -> String {
        format!("/proc/self/fd/{}", self.handle.as_raw_fd())
    }
}

impl Root {
    /// `None` if the process has ended.
    pub(super) fn of(id: ProcessId) -> Result<Option<Root>, Gap> {
        let (Some(root), Some(cwd)) = (procfs::link(id, "root")?, procfs::link(id, "cwd")?) else {
            return Ok(None);
        };
        let cwd = Path::new("/").join(cwd.strip_prefix(&root).unwrap_or(&cwd));
        procfs::unless_ended(id, Root::at(Path::new(&procfs::path(id, "root")), cwd))
    }

    /// The root that a process had before it called chroot; `None` if it has not, or has ended.
    pub(super) fn before_chroot(id: ProcessId) -> Result<Option<Root>, Gap> {
        let depth = procfs::link(id, "root")?.map_or(0, |root| root.components().skip(1).count());
        if depth == 0 {
            return Ok(None);
        }
        let outer = procfs::path(id, "root") + &"/..".repeat(depth);
        procfs::unless_ended(id, Root::at(Path::new(&outer), "/".into()))
    }

    pub(super) fn at(dir: &Path, cwd: PathBuf) -> io::Result<Root> {
        let dir = open(dir, HANDLE, Mode::empty())?;
        Ok(Root { dir, cwd, paths_left: limits::READER_PATHS, bytes_left: limits::READER_BYTES })
    }

    /// Follows links as the process would: an absolute one starts at its root.
    pub(super) fn find(&mut self, path: &Path) -> Result<Option<Found>, Gap> {
        if !self.charge() {
            return Ok(None);
        }
        let found = self.resolve(&self.cwd.join(path)).map_err(io::Error::from).and_then(|handle| {
            let handle = File::from(handle);
            Ok(Found { metadata: handle.metadata()?, handle })
        });
        if_present(found)
    }

    fn resolve(&self, path: &Path) -> Result<OwnedFd, Errno> {
        for _ in 0..ATTEMPTS {
            match openat2(&self.dir, path, HANDLE, Mode::empty(), ResolveFlags::IN_ROOT) {
                Err(Errno::AGAIN) => {}
                // Linux before 5.6 and some seccomp filters lack the call. An absolute link then starts at our own root.
                Err(Errno::NOSYS | Errno::PERM) => {
                    let relative = Path::new(".").join(path.strip_prefix("/").unwrap_or(path));
                    return openat(&self.dir, relative, HANDLE, Mode::empty());
                }
                resolved => return resolved,
            }
        }
        Err(Errno::AGAIN)
    }

    /// Anything but a regular file reads as empty. So does a file of `/proc`, which has no size and may block.
    pub(super) fn read(&mut self, found: &Found) -> Result<Vec<u8>, Gap> {
        let length = found.metadata.len().min(self.bytes_left);
        let mut bytes = Vec::new();
        if found.metadata.is_file() && length > 0 {
            self.bytes_left -= length;
            if_present(
                File::open(found.pinned_path()).and_then(|file| file.take(length).read_to_end(&mut bytes)),
            )?;
        }
        Ok(bytes)
    }

    /// The paths that a pattern stands for, as in glob(3). They need not exist.
    pub(super) fn expand(&mut self, pattern: &Path) -> Result<Vec<PathBuf>, Gap> {
        let mut paths = vec![PathBuf::new()];
        for component in pattern.components() {
            let Some(pattern) = pattern_in(&component.as_os_str().to_string_lossy()) else {
                for path in &mut paths {
                    path.push(component);
                }
                continue;
            };
            let mut matches = Vec::new();
            for directory in &paths {
                matches.extend(self.list(directory, &pattern)?);
            }
            paths = matches;
        }
        Ok(paths)
    }

    /// The paths in a directory whose names match. A wildcard matches no hidden file, such as the agent's drafts.
    pub(super) fn list(&mut self, directory: &Path, pattern: &Pattern) -> Result<Vec<PathBuf>, Gap> {
        let options = MatchOptions { require_literal_leading_dot: true, ..MatchOptions::new() };
        let Some(found) = self.find(directory)?.filter(|found| found.metadata.is_dir()) else {
            return Ok(Vec::new());
        };

        let mut paths = Vec::new();
        for entry in if_present(fs::read_dir(found.pinned_path()))?.into_iter().flatten() {
            let Some(entry) = if_present(entry)?.filter(|_| self.charge()) else { break };
            let name = entry.file_name();
            if pattern.matches_with(&name.to_string_lossy(), options) {
                paths.push(directory.join(name));
            }
        }
        Ok(paths)
    }

    /// Whether the budget allows one more path.
    fn charge(&mut self) -> bool {
        self.paths_left = self.paths_left.saturating_sub(1);
        self.paths_left > 0
    }
}

/// `None` for a plain name, or one that is no valid pattern and so stands for itself.
fn pattern_in(component: &str) -> Option<Pattern> {
    if !component.contains(['*', '?', '[']) {
        return None;
    }
    // The library gives `**` a meaning of its own, and knows only one of the two ways to negate a class.
    let mut characters: Vec<char> = component.replace("[^", "[!").chars().collect();
    characters.dedup_by(|next, previous| *next == '*' && *previous == '*');
    Pattern::new(&String::from_iter(characters)).ok()
}

/// `None` if the path leads nowhere, for the process as for us.
fn if_present<T>(result: io::Result<T>) -> Result<Option<T>, Gap> {
    match result.map_err(|error| Errno::from_io_error(&error)) {
        Ok(value) => Ok(Some(value)),
        Err(Some(
            Errno::NOENT | Errno::NOTDIR | Errno::LOOP | Errno::XDEV | Errno::NAMETOOLONG | Errno::INVAL,
        )) => Ok(None),
        Err(Some(Errno::ACCESS | Errno::PERM)) => Err(Gap::NoPermission),
        Err(_) => Err(Gap::Unanswered),
    }
}
