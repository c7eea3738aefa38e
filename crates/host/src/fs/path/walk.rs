//! Resolves a path as the kernel does, but one component at a time.
//!
//! Decides which symbolic links are followed. Those of root and of this process's user lead anywhere.
//!
//! Invariant: another user's link leads only to something that exists and belongs to that user. This holds for the end
//! of a chain of links, and for each `..` after the link.

use super::{Dir, Entry, existing, is_trusted, may_be_host_root};
use crate::limits;
use rustix::fs::{Mode, OFlags, PROC_SUPER_MAGIC, fstatfs, readlinkat};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use villein_model::text::escape;

const DIRECTORY: OFlags = OFlags::PATH.union(OFlags::DIRECTORY);

/// What happens to a link in the last component.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Last {
    Keep,
    Follow,
    /// It is followed, but a link of `/proc` is left to the kernel.
    Input,
}

pub(super) struct Walk {
    current: Dir,
    /// The directories above. `..` returns to them, even if the current one has been moved meanwhile.
    parents: Vec<Dir>,
    /// The link by which another user has chosen the current directory.
    via: Option<ForeignLink>,
    links: usize,
}

impl Walk {
    /// `create` is the mode for missing directories.
    pub(super) fn directory(path: &Path, create: Option<u32>) -> io::Result<Dir> {
        let mut walk = Walk::start(path)?;
        walk.enter_all(path.as_os_str().as_bytes(), create)?;
        Ok(walk.current)
    }

    pub(super) fn entry(path: &Path, last: Last) -> io::Result<Entry> {
        Walk::start(path)?.resolve(path.as_os_str().as_bytes(), last)
    }

    fn start(path: &Path) -> io::Result<Walk> {
        if path.as_os_str().is_empty() {
            return Err(Errno::NOENT.into());
        }
        let current = origin(if path.is_absolute() { "/" } else { "." })?;
        Ok(Walk { current, parents: Vec::new(), via: None, links: 0 })
    }

    fn resolve(&mut self, path: &[u8], last: Last) -> io::Result<Entry> {
        let (parent, name) =
            path.split_at(path.iter().rposition(|&byte| byte == b'/').map_or(0, |at| at + 1));
        if matches!(name, b"" | b"." | b"..") {
            self.enter_all(path, None)?;
            return Ok(self.current.entry("."));
        }

        self.enter_all(parent, None)?;
        let mut entry = self.current.entry(OsStr::from_bytes(name));
        if last == Last::Keep {
            return Ok(entry);
        }
        let Some(link) = self.link(entry.name())? else { return Ok(entry) };

        // The kernel refuses this too (`fs.protected_symlinks`): anybody can occupy a name in /tmp.
        if let Some(foreign) = &link.foreign
            && self.current.is_sticky()
        {
            return Err(foreign.refusal("in a sticky directory"));
        }
        let found = if link.is_magic && last == Last::Input {
            entry.is_magic = true;
            Ok(entry)
        } else {
            self.begin(&link).and_then(|()| self.resolve(&link.target, last))
        };
        match link.foreign {
            Some(foreign) => foreign.restrict(found),
            None => found,
        }
    }

    fn enter_all(&mut self, path: &[u8], create: Option<u32>) -> io::Result<()> {
        path.split(|&byte| byte == b'/').try_for_each(|name| match name {
            b"" | b"." => Ok(()),
            b".." => self.leave(),
            name => self.enter(OsStr::from_bytes(name), create),
        })
    }

    fn enter(&mut self, name: &OsStr, create: Option<u32>) -> io::Result<()> {
        // `O_DIRECTORY` also triggers an automount.
        let error = match self.current.open_at(name, DIRECTORY | OFlags::NOFOLLOW, 0) {
            Ok(file) => {
                let next = Dir::new(file, self.current.path.join(name), self.current.is_fixed)?;
                self.parents.push(std::mem::replace(&mut self.current, next));
                return Ok(());
            }
            Err(error) => error,
        };
        if let Some(mode) = create
            && error.kind() == io::ErrorKind::NotFound
        {
            self.current.entry(name).create_dir(mode)?;
            return self.enter(name, None);
        }

        // Nothing is created on the way to a link's target, which has not been checked yet.
        let Some(link) = self.link(name)? else { return Err(error) };
        let entered = if link.is_magic {
            self.jump(name)
        } else {
            self.begin(&link).and_then(|()| self.enter_all(&link.target, None))
        };
        let Some(foreign) = link.foreign else { return entered };

        entered.map_err(|_| foreign.not_owned())?;
        foreign.check_owner(self.current.uid)?;
        self.via = Some(foreign);
        Ok(())
    }

    fn leave(&mut self) -> io::Result<()> {
        match self.parents.pop() {
            Some(parent) => self.current = parent,
            None => self.jump("..".as_ref())?,
        }
        self.via.as_ref().map_or(Ok(()), |link| link.check_owner(self.current.uid))
    }

    /// Lets the kernel take one step, to a directory whose parents are not known.
    fn jump(&mut self, name: &OsStr) -> io::Result<()> {
        let file = self.current.open_at(name, DIRECTORY, 0)?;
        self.current = Dir::new(file, self.current.path.join(name), false)?;
        self.parents.clear();
        Ok(())
    }

    /// Goes to where a link's target begins.
    fn begin(&mut self, link: &Link) -> io::Result<()> {
        if link.target.starts_with(b"/") {
            self.current = origin("/")?;
            self.parents.clear();
            self.via = None;
        }
        // Such a link may pass through any directory, because its end is checked.
        if link.foreign.is_some() {
            self.via = None;
        }
        Ok(())
    }

    /// Reads the link with this name, if it is one. Its owner and its target come from one descriptor.
    fn link(&mut self, name: &OsStr) -> io::Result<Option<Link>> {
        let dir = &self.current;
        let Some(file) = existing(dir.open_at(name, OFlags::PATH | OFlags::NOFOLLOW, 0))? else {
            return Ok(None);
        };
        let found = file.metadata()?;
        if !found.is_symlink() {
            return Ok(None);
        }
        self.links += 1;
        if self.links > limits::LINKS {
            return Err(Errno::LOOP.into());
        }

        // In a user namespace, /dev/stdin and /proc/self belong to an unmapped user.
        let is_of_system =
            matches!(dir.path.to_str(), Some("/dev" | "/proc")) && may_be_host_root(found.uid());
        let is_foreign = !is_trusted(found.uid()) && !is_of_system;
        let owner = ForeignLink { path: dir.path.join(name), uid: found.uid() };

        // A hard link to root's symbolic link belongs to root, whoever has made it.
        if is_trusted(found.uid()) && dir.is_shared() && !dir.entry(name).is_only_name(&found)? {
            return Err(owner.refusal("that another user may have put there as a hard link"));
        }
        Ok(Some(Link {
            target: readlinkat(&file, "", Vec::new())?.into_bytes(),
            is_magic: fstatfs(dir).is_ok_and(|system| system.f_type == PROC_SUPER_MAGIC),
            foreign: is_foreign.then_some(owner),
        }))
    }
}

fn origin(path: &str) -> io::Result<Dir> {
    let file = rustix::fs::open(path, DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
    Dir::new(file.into(), path.into(), true)
}

struct Link {
    target: Vec<u8>,
    /// Whether it is in `/proc`, where the target may be a description such as `pipe:[7]`.
    is_magic: bool,
    foreign: Option<ForeignLink>,
}

/// A symbolic link of another user.
#[derive(Clone, Debug)]
pub(super) struct ForeignLink {
    path: PathBuf,
    uid: u32,
}

impl ForeignLink {
    /// Checks the owner of what the link has led to.
    pub(super) fn check_owner(&self, uid: u32) -> io::Result<()> {
        if uid == self.uid { Ok(()) } else { Err(self.not_owned()) }
    }

    /// Checks the file that the link has led to, and has it checked again whenever it is opened.
    fn restrict(self, found: io::Result<Entry>) -> io::Result<Entry> {
        let mut entry = found.map_err(|_| self.not_owned())?;
        let Ok(Some(target)) = entry.metadata() else { return Err(self.not_owned()) };
        self.check_owner(target.uid())?;
        if let Some(next) = &entry.via {
            next.check_owner(self.uid)?;
        }
        entry.via = Some(self);
        Ok(entry)
    }

    /// Every failure behind the link has this text, so that its user learns nothing about private directories.
    fn not_owned(&self) -> io::Error {
        self.refusal("to something that this user does not own")
    }

    fn refusal(&self, why: &str) -> io::Error {
        let path = escape::line(self.path.as_os_str().as_bytes());
        io::Error::other(format!(
            "{path} is a link of user {} {why} (check the target's owner, remove the link, or use a path without it)",
            self.uid
        ))
    }
}
