//! Replaces a file atomically.
//!
//! A temporary file beside the target is written, synced and renamed, so a reader sees either the old or the new
//! contents, even after a crash. Mode, group and owner are preserved where the system allows. Concurrent changes by
//! other programs are not lost: they are reported to the caller.
//!
//! Invariant: a file is written in place, where a crash could truncate it, only on request, as for a file that a container mounts, or if it
//! cannot be replaced: its directory is not writable, it is a mount point, as in containers, or its ACL or label cannot be copied.

use crate::fs::attributes;
use crate::fs::files::{path_error, read_whole};
use crate::fs::path::{Entry, existing};
use crate::limits;
use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, fallocate};
use rustix::fs::OFlags;
use std::fs::{File, Permissions};
use std::io::{self, Read, Seek, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

/// What precedes and follows the name of a file in that of its draft.
pub(crate) const DRAFT_AFFIXES: (&str, &str) = (".", ".villein");

/// Replaces a file that holds what is known of it.
pub(crate) fn replace(path: &Path, bytes: &[u8], mode: u32, known: Known<'_>) -> Result<(), Unsaved> {
    let target = Entry::target(path).map_err(Failure::of("open"))?;

    // A read-only file could still be replaced, but its owner wants it to stay as it is.
    let old = existing(target.open(OFlags::WRONLY)).map_err(Failure::of("open"))?;
    let exists = old.is_some();

    match rename_draft(&target, bytes, (old, mode), known, &|_| Ok(())) {
        Err(Unsaved::Failed(failure)) if exists && failure.is_unreplaceable() => {
            overwrite(&target, bytes, known)
        }
        replaced => replaced,
    }
}

/// Changes a file that holds what is known of it, and keeps its inode.
pub(super) fn overwrite(target: &Entry, bytes: &[u8], known: Known<'_>) -> Result<(), Unsaved> {
    known.check(target)?;
    let file = target.open(OFlags::RDWR).map_err(Failure::of("open"))?;
    Ok(write_in_place(file, bytes)?)
}

/// `prepare` gets the draft while that is still empty.
pub(super) fn rename_draft(
    target: &Entry,
    bytes: &[u8],
    (old, mode): (Option<File>, u32),
    known: Known<'_>,
    prepare: &dyn Fn(&File) -> Result<(), Failure>,
) -> Result<(), Unsaved> {
    let (prefix, suffix) = DRAFT_AFFIXES;
    let mut draft = AtomicWrite::create(target.sibling(prefix, suffix), PRIVATE)?;
    match old {
        Some(old) => draft.copy_metadata(&old)?,
        None => draft.allow(mode)?,
    }
    prepare(draft.file())?;
    draft.fill(bytes)?;
    // The disk takes a while, in which other programs may have added lines.
    known.check(target)?;
    match known {
        Known::Holds(Some(_)) => draft.exchange(target, known),
        _ => Ok(draft.put(target).map(drop)?),
    }
}

/// Knowledge about the contents of a file.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Known<'a> {
    Nothing,
    /// `None` if there is no file.
    Holds(Option<&'a [u8]>),
}

impl Known<'_> {
    /// Checks whether the file still holds this.
    fn check(self, entry: &Entry) -> Result<(), Unsaved> {
        let Known::Holds(known) = self else { return Ok(()) };
        let file = existing(entry.open(OFlags::RDONLY)).map_err(Failure::of("open"))?;
        let now =
            file.map(|file| read_whole(&file, entry.name().as_ref(), limits::SHARED_FILE)).transpose()?;
        if now.as_deref() == known { Ok(()) } else { Err(Unsaved::Changed(now)) }
    }
}

/// Why a file was not replaced.
#[derive(Debug)]
pub(crate) enum Unsaved {
    /// The message says why.
    Refused(String),
    Failed(Failure),
    /// Somebody else has changed it, and it holds this now; `None` if it is gone.
    Changed(Option<Vec<u8>>),
}

impl Unsaved {
    pub(crate) fn message(&self, path: &Path) -> String {
        match self {
            Unsaved::Refused(why) => why.clone(),
            Unsaved::Failed(failure) => failure.message(path),
            Unsaved::Changed(_) => {
                format!("write {}: another process removed the file during the update", path.display())
            }
        }
    }
}

impl From<String> for Unsaved {
    fn from(why: String) -> Unsaved {
        Unsaved::Refused(why)
    }
}

impl From<Failure> for Unsaved {
    fn from(failure: Failure) -> Unsaved {
        Unsaved::Failed(failure)
    }
}

/// Mode of a new file that only its owner may read.
pub(crate) const PRIVATE: u32 = 0o600;

/// Failed operation with its reason.
#[derive(Debug)]
pub(crate) struct Failure {
    verb: &'static str,
    error: io::Error,
}

impl Failure {
    /// Makes the failure of an operation named `verb`.
    pub(crate) fn of(verb: &'static str) -> impl FnOnce(io::Error) -> Failure {
        move |error| Failure { verb, error }
    }

    /// Whether the error means that no file can be created or renamed there. The existing file may still be writable.
    pub(crate) fn is_unreplaceable(&self) -> bool {
        use io::ErrorKind::{PermissionDenied, ReadOnlyFilesystem, ResourceBusy};
        matches!(self.error.kind(), PermissionDenied | ReadOnlyFilesystem | ResourceBusy)
    }

    /// Message with the path that the operator knows.
    pub(crate) fn message(&self, path: &Path) -> String {
        path_error(self.verb, path, &self.error)
    }
}

/// File that replaces another one when it is complete, and is removed otherwise.
#[derive(Debug)]
pub(crate) struct AtomicWrite {
    entry: Entry,
    file: Option<File>,
}

impl AtomicWrite {
    /// Creates an empty draft, and removes one that a crash has left. Writes append to it.
    pub(crate) fn create(entry: Entry, mode: u32) -> Result<AtomicWrite, Failure> {
        let file = entry.recreate(mode).map_err(Failure::of("open"))?;
        Ok(AtomicWrite { entry, file: Some(file) })
    }

    /// Takes over the attributes of the old file, and its mode, group and owner if it may. If the group cannot be kept, the
    /// new group gets only the rights of all others, because the group's rights were meant for the old one.
    pub(crate) fn copy_metadata(&self, source: &File) -> Result<(), Failure> {
        let old = source.metadata().map_err(Failure::of("stat"))?;
        let file = self.file();
        let own = file.metadata().map_err(Failure::of("stat"))?;
        let mut mode = old.mode() & 0o7777;
        if own.uid() != old.uid() {
            // The draft is still ours, so these bits would let the old owner run it with our rights.
            mode &= !0o6000;
        }
        if own.gid() != old.gid() && fchown(file, None, Some(old.gid())).is_err() {
            mode &= !0o070 | (mode & 0o007) << 3;
        }
        attributes::copy(source, file).map_err(|errno| {
            let error = io::Error::from(errno);
            let is_full = matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded);
            // A refusal has the old file written in place, where it keeps its attributes.
            Failure::of("setxattr")(if is_full { error } else { Errno::EPERM.into() })
        })?;
        file.set_permissions(Permissions::from_mode(mode)).map_err(Failure::of("chmod"))?;
        if own.uid() != old.uid() {
            // Only root can change the owner. For other users the file belongs to them from now on.
            let _ = fchown(file, Some(old.uid()), None);
        }
        Ok(())
    }

    /// Gives the file this mode, whatever the umask is.
    pub(crate) fn allow(&self, mode: u32) -> Result<(), Failure> {
        self.file().set_permissions(Permissions::from_mode(mode)).map_err(Failure::of("chmod"))
    }

    /// Writes all bytes, and waits until they are on the disk.
    pub(crate) fn fill(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        let mut file = self.file();
        file.write_all(bytes).and_then(|()| file.sync_all()).map_err(Failure::of("write"))
    }

    /// Renames the draft to `target`.
    pub(crate) fn put(mut self, target: &Entry) -> Result<File, Failure> {
        self.entry.rename(target).map_err(Failure::of("rename"))?;
        // Some file systems cannot sync a directory. The new content is there in any case.
        let _ = target.dir().sync();
        Ok(self.file.take().expect("a draft has its file until it is put"))
    }

    /// Puts the draft in the place of `target`, unless somebody has changed that in the last moment: the two files are
    /// exchanged, and exchanged again if the old one does not hold what is known of it.
    fn exchange(self, target: &Entry, known: Known<'_>) -> Result<(), Unsaved> {
        let exchange = || self.entry.exchange(target);
        if exchange().is_err() {
            // Not every file system can do that.
            return Ok(self.put(target).map(drop)?);
        }
        if let Err(changed) = known.check(&self.entry) {
            exchange().map_err(Failure::of("rename"))?;
            return Err(changed);
        }
        let _ = target.dir().sync();
        Ok(())
    }

    pub(crate) fn file(&self) -> &File {
        self.file.as_ref().expect("a draft has its file until it is put")
    }
}

impl Drop for AtomicWrite {
    fn drop(&mut self) {
        if self.file.is_some() {
            // If this fails, the next draft removes the file first.
            let _ = self.entry.remove();
        }
    }
}

/// Overwrites a file, and then cuts off the rest, so that a reader never finds it empty. If that fails, the old bytes
/// come back.
fn write_in_place(mut file: File, bytes: &[u8]) -> Result<(), Failure> {
    let mut old = Vec::new();
    file.read_to_end(&mut old).map_err(Failure::of("read"))?;
    // On a full disk nothing may be touched. Not every file system can reserve space.
    let length = bytes.len().max(1) as i64;
    let reserved = fallocate(&file, FallocateFlags::FALLOC_FL_KEEP_SIZE, 0, length);
    if let Err(full @ (Errno::ENOSPC | Errno::EDQUOT)) = reserved {
        return Err(Failure::of("write")(full.into()));
    }
    let mut write = |bytes: &[u8]| {
        file.rewind()?;
        file.write_all(bytes)?;
        file.set_len(bytes.len() as u64)?;
        file.sync_all()
    };
    let written = write(bytes).map_err(Failure::of("write"));
    if written.is_err() {
        // The first failure is the one to report.
        let _ = write(&old);
    }
    written
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::files::tests::TempDir;
    use crate::fs::files::{exchange, read};
    use std::fs;

    fn entry(path: &Path) -> Entry {
        Entry::named(path).expect("its directory exists")
    }

    #[test]
    fn concurrent_appends_survive() {
        let dir = TempDir::new();
        let path = dir.with("hosts", "one\n");
        let exchanged =
            |old: Option<&str>, new: &str| exchange(&path, old.map(str::as_bytes), new.as_bytes(), 0o644);
        assert_eq!(exchanged(Some("one\n"), "two\n"), Ok(None));
        assert_eq!(exchanged(Some("one\n"), "three\n"), Ok(Some(b"two\n".to_vec())));
        assert_eq!(exchanged(None, "three\n"), Ok(Some(b"two\n".to_vec())));
        // The last moment: the file was looked at, and then a line came.
        let draft =
            AtomicWrite::create(entry(&dir.at("draft")), PRIVATE).expect("the directory can be written");
        let changed = draft.exchange(&entry(&path), Known::Holds(Some(b"")));
        assert!(matches!(changed, Err(Unsaved::Changed(Some(now))) if now == b"two\n"));
        assert_eq!((dir.names(), read(&path)), (vec!["hosts".to_owned()], Ok(Some(b"two\n".to_vec()))));
        fs::remove_file(&path).expect("it is there");
        assert!(
            exchanged(Some("two\n"), "x")
                .expect_err("it is gone")
                .ends_with("removed the file during the update")
        );
    }

    #[test]
    fn read_only_directory_allows_overwrite() {
        for (errno, is_about_the_place) in [
            (Errno::EACCES, true),
            (Errno::EPERM, true),
            (Errno::EROFS, true),
            (Errno::EBUSY, true),
            // Written in place on a full disk, the old content would be lost.
            (Errno::ENOSPC, false),
            (Errno::ENOENT, false),
        ] {
            let failure = Failure { verb: "open", error: errno.into() };
            assert_eq!(failure.is_unreplaceable(), is_about_the_place, "{errno}");
        }
        let dir = TempDir::new();
        let path = dir.with("tags.json", "a longer text");
        overwrite(&entry(&path), b"short", Known::Nothing).expect("it is ours");
        assert_eq!(read(&path), Ok(Some(b"short".to_vec())));
    }

    #[test]
    fn abandoned_draft_is_removed() {
        let dir = TempDir::new();
        let target = dir.with("target", "old");
        let mut draft =
            AtomicWrite::create(entry(&dir.at("draft")), PRIVATE).expect("the directory can be written");
        draft.fill(b"new").expect("there is room");
        drop(draft);
        assert_eq!(dir.names(), ["target"]);
        let draft =
            AtomicWrite::create(entry(&dir.at("draft")), PRIVATE).expect("the directory can be written");
        fs::create_dir(dir.at("gone")).expect("the directory can be written");
        let gone = entry(&dir.at("gone/x"));
        fs::remove_dir(dir.at("gone")).expect("it is empty");
        let failure = draft.put(&gone).expect_err("there is no such directory");
        assert_eq!(
            failure.message(&target),
            format!("rename {}: no such file or directory", target.display())
        );
        assert_eq!((dir.names(), read(&target)), (vec!["target".to_owned()], Ok(Some(b"old".to_vec()))));
    }
}
