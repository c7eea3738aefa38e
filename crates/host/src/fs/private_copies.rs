//! Renews the private copies of the configuration that an agent under `hardening.conf` reads, for `villein reload`.
//!
//! New copies are staged in a directory of their own, and replace the others only when the agent has applied them.
//! Invariant: this runs as root in a directory that the agent's user can write, so each operation names one entry of a
//! directory that is already open, and follows no link.

use super::files::read_config;
use rustix::fs::{self, AtFlags, Dir, FlockOperation, Mode, OFlags, Uid};
use rustix::io::Errno;
use std::ffi::CString;
use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::OwnedFd;
use std::path::Path;
use villein_model::io::ConfigFile;
use villein_rpc::reload::STAGED;
use villein_rpc::system::os_words;

const DIRECTORY: OFlags = OFlags::DIRECTORY.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// Copies that wait for the agent's verdict. Dropping this removes those that were not committed.
#[derive(Debug)]
pub struct StagedCopies {
    /// Its lock keeps a second command from staging.
    copies: OwnedFd,
    staged: OwnedFd,
}

impl StagedCopies {
    /// Copies the files of `originals` that the unit would copy. `Err` is the message for the operator.
    pub fn stage(originals: &Path, copies: &Path) -> Result<StagedCopies, String> {
        let files = read_config(&[originals.to_owned()])?.files;
        StagedCopies::write(&files, copies).map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => {
                "Another reload or dry run is in progress; try again when it has ended.".to_owned()
            }
            _ => format!("Error copying the configuration to {}: {}", copies.display(), os_words(&error)),
        })
    }

    fn write(files: &[ConfigFile], copies: &Path) -> io::Result<StagedCopies> {
        let copies = fs::open(copies, DIRECTORY, Mode::empty())?;
        fs::flock(&copies, FlockOperation::NonBlockingLockExclusive)?;
        let owner = Uid::from_raw(fs::fstat(&copies)?.st_uid);

        // A command that was killed has left its directory.
        match fs::mkdirat(&copies, STAGED, Mode::RWXU) {
            Ok(()) | Err(Errno::EXIST) => {}
            Err(errno) => return Err(errno.into()),
        }
        let staged = fs::openat(&copies, STAGED, DIRECTORY, Mode::empty())?;
        let this = StagedCopies { copies, staged };
        this.clear()?;
        fs::fchmod(&this.staged, Mode::from_raw_mode(0o755))?;

        for file in files {
            let name = Path::new(&file.path).file_name().expect("it was listed in a directory");
            // The unit's `*.json` matches no hidden file.
            if !name.as_encoded_bytes().starts_with(b".") {
                let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
                let copy = fs::openat(&this.staged, name, flags, Mode::RUSR)?;
                fs::fchown(&copy, Some(owner), None)?;
                File::from(copy).write_all(&file.bytes)?;
            }
        }
        Ok(this)
    }

    /// Makes the staged copies the ones that SIGHUP reads.
    pub fn commit(self) -> io::Result<()> {
        let names = json_names(&self.staged)?;
        for name in &names {
            fs::renameat(&self.staged, name, &self.copies, name)?;
        }
        for name in json_names(&self.copies)?.iter().filter(|name| !names.contains(name)) {
            fs::unlinkat(&self.copies, name, AtFlags::empty())?;
        }
        Ok(())
    }

    fn clear(&self) -> io::Result<()> {
        for name in json_names(&self.staged)? {
            fs::unlinkat(&self.staged, &name, AtFlags::empty())?;
        }
        Ok(())
    }
}

impl Drop for StagedCopies {
    fn drop(&mut self) {
        // The next command clears what remains.
        let _ = self.clear();
        let _ = fs::unlinkat(&self.copies, STAGED, AtFlags::REMOVEDIR);
    }
}

fn json_names(directory: &OwnedFd) -> io::Result<Vec<CString>> {
    let mut names = Vec::new();
    for entry in Dir::read_from(directory)? {
        let name = entry?.file_name().to_owned();
        if name.as_bytes().ends_with(b".json") {
            names.push(name);
        }
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::files::tests::TempDir;

    fn contents(directory: &Path) -> Vec<(String, String)> {
        let entries =
            std::fs::read_dir(directory).expect("it exists").map(|entry| entry.expect("it is listed"));
        let mut all: Vec<_> = entries
            .map(|entry| {
                (
                    entry.file_name().display().to_string(),
                    std::fs::read_to_string(entry.path()).unwrap_or_default(),
                )
            })
            .collect();
        all.sort();
        all
    }

    fn directories() -> (TempDir, TempDir) {
        let (originals, copies) = (TempDir::new(), TempDir::new());
        originals.with("a.json", "new");
        originals.with(".hidden.json", "hidden");
        copies.with("a.json", "old");
        copies.with("removed.json", "old");
        (originals, copies)
    }

    #[test]
    fn staged_copies_without_a_commit_leave_no_trace() {
        let (originals, copies) = directories();
        let before = contents(copies.path());

        let staged = StagedCopies::stage(originals.path(), copies.path()).expect("it can be written");
        assert_eq!(contents(&copies.at(STAGED)), [("a.json".to_owned(), "new".to_owned())]);
        assert!(
            StagedCopies::stage(originals.path(), copies.path())
                .is_err_and(|why| why.starts_with("Another reload"))
        );

        drop(staged);
        assert_eq!(contents(copies.path()), before);
    }

    #[test]
    fn commit_replaces_all_copies() {
        let (originals, copies) = directories();
        StagedCopies::stage(originals.path(), copies.path())
            .expect("it can be written")
            .commit()
            .expect("it can be renamed");
        assert_eq!(contents(copies.path()), [("a.json".to_owned(), "new".to_owned())]);
    }

    #[test]
    fn link_in_place_of_the_staging_directory_is_not_followed() {
        let ((originals, copies), elsewhere) = (directories(), TempDir::new());
        std::os::unix::fs::symlink(elsewhere.path(), copies.at(STAGED)).expect("it can be written");
        assert!(StagedCopies::stage(originals.path(), copies.path()).is_err());
        assert_eq!(contents(elsewhere.path()), []);
    }
}
