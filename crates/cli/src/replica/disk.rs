//! The replica's directory. Only its owner can read it, and only one process has it at a time.

use rustix::fs::OFlags;
use std::fs::{File, TryLockError};
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;
use villein_host::fs::path::{Dir, Entry};
use villein_rpc::system::os_words;
use villein_store::DiskOp;

/// How often and how long to wait for the replica of the previous agent to exit.
const LOCK_TRIES: u32 = 100;
const LOCK_PAUSE: Duration = Duration::from_millis(20);

pub(super) struct Disk {
    path: PathBuf,
    directory: Dir,
    /// The same directory, locked.
    locked: File,
    file: Option<File>,
}

impl Disk {
    /// Creates the directory if it is missing.
    pub(super) fn lock(path: &Path) -> Result<Disk, String> {
        let lock = || {
            let directory = Dir::create_all(path, 0o700)?;
            directory.sync_parent()?;
            let locked = directory.reopen()?;
            for _ in 0..LOCK_TRIES {
                match locked.try_lock() {
                    Ok(()) => return Ok(Disk { path: path.to_owned(), directory, locked, file: None }),
                    Err(TryLockError::WouldBlock) => thread::sleep(LOCK_PAUSE),
                    Err(TryLockError::Error(error)) => return Err(error),
                }
            }
            Err(io::Error::other("another replica uses it"))
        };
        lock().map_err(|error| failure("open", path, &error))
    }

    pub(super) fn read(&self) -> Result<Option<Vec<u8>>, String> {
        let path = self.path.join("log");
        let mut bytes = Vec::new();
        match Entry::target(&path).and_then(|log| log.open(OFlags::RDONLY)?.read_to_end(&mut bytes)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            result => result.map(|_| Some(bytes)).map_err(|error| failure("read", &path, &error)),
        }
    }

    /// When the log was last written, in seconds since 1970.
    pub(super) fn modified(&self) -> Option<i64> {
        self.directory.entry("log").metadata().ok()?.map(|metadata| metadata.mtime())
    }

    pub(super) fn perform(&mut self, op: &DiskOp) -> Result<(), String> {
        let at = |name: &str| self.directory.entry(name);
        let file = || self.file.as_ref().expect("a replica begins by creating its file");
        let result = match op {
            DiskOp::Create => at("log.new").recreate(0o600).map(|file| self.file = Some(file)),
            DiskOp::Append(bytes) => file().write_all(bytes),
            DiskOp::Sync => file().sync_data(),
            DiskOp::Commit => at("log.new").rename(&at("log")),
            DiskOp::SetAside => self.set_aside(),
            DiskOp::Remove => at("log").remove(),
            DiskOp::SyncDirectory => self.locked.sync_all(),
        };
        result.map_err(|error| failure("write to", &self.path, &error))
    }

    /// An earlier log may be the only copy of some keys, so it is never replaced. The lock keeps the name free.
    fn set_aside(&self) -> io::Result<()> {
        let mut aside = self.directory.entry("log.old");
        let mut number = 0;
        while aside.metadata()?.is_some() {
            number += 1;
            aside = self.directory.entry(format!("log.old.{number}"));
        }
        self.directory.entry("log").rename(&aside)
    }
}

fn failure(verb: &str, path: &Path, error: &io::Error) -> String {
    format!("cannot {verb} {}: {}", path.display(), os_words(error))
}
