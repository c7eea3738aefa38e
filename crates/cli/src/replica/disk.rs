//! The replica's directory. Only its owner can read it, and only one process has it at a time.

use std::fs::{self, DirBuilder, File, TryLockError};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;
use villein_rpc::system::os_words;
use villein_store::internal::DiskOp;

/// How often and how long to wait for the replica of the previous agent to exit.
const LOCK_TRIES: u32 = 100;
const LOCK_PAUSE: Duration = Duration::from_millis(20);

pub(super) struct Disk {
    path: PathBuf,
    directory: File,
    file: Option<File>,
}

impl Disk {
    /// Creates the directory if it is missing.
    pub(super) fn lock(path: &Path) -> Result<Disk, String> {
        let lock = || {
            DirBuilder::new().recursive(true).mode(0o700).create(path)?;
            File::open(path.join(".."))?.sync_all()?;
            let directory = File::open(path)?;
            for _ in 0..LOCK_TRIES {
                match directory.try_lock() {
                    Ok(()) => return Ok(directory),
                    Err(TryLockError::WouldBlock) => thread::sleep(LOCK_PAUSE),
                    Err(TryLockError::Error(error)) => return Err(error),
                }
            }
            Err(io::Error::other("another replica uses it"))
        };
        Ok(Disk {
            path: path.to_owned(),
            directory: lock().map_err(|error| failure("open", path, &error))?,
            file: None,
        })
    }

    pub(super) fn read(&self) -> Result<Option<Vec<u8>>, String> {
        let path = self.path.join("log");
        match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            result => result.map(Some).map_err(|error| failure("read", &path, &error)),
        }
    }

    /// When the log was last written, in seconds since 1970.
    pub(super) fn modified(&self) -> Option<i64> {
        fs::metadata(self.path.join("log")).ok().map(|metadata| metadata.mtime())
    }

    pub(super) fn perform(&mut self, op: &DiskOp) -> Result<(), String> {
        let at = |name| self.path.join(name);
        let file = || self.file.as_ref().expect("a replica begins by creating its file");
        let result = match op {
            DiskOp::Create => {
                let created =
                    File::options().write(true).create(true).truncate(true).mode(0o600).open(at("log.new"));
                created.map(|file| self.file = Some(file))
            }
            DiskOp::Append(bytes) => file().write_all(bytes),
            DiskOp::Sync => file().sync_data(),
            DiskOp::Commit => fs::rename(at("log.new"), at("log")),
            DiskOp::SetAside => self.set_aside(),
            DiskOp::Remove => fs::remove_file(at("log")),
            DiskOp::SyncDirectory => self.directory.sync_all(),
        };
        result.map_err(|error| failure("write to", &self.path, &error))
    }

    /// An earlier log may be the only copy of some keys, so it is never replaced. The lock keeps the name free.
    fn set_aside(&self) -> io::Result<()> {
        let mut path = self.path.join("log.old");
        let mut number = 0;
        while path.try_exists()? {
            number += 1;
            path = self.path.join(format!("log.old.{number}"));
        }
        fs::rename(self.path.join("log"), path)
    }
}

fn failure(verb: &str, path: &Path, error: &io::Error) -> String {
    format!("cannot {verb} {}: {}", path.display(), os_words(error))
}
