//! Operations on files, and their contents.

use super::raw;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::{Path, PathBuf};

/// Operation on a file that other programs read.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub enum FileOp<'a> {
    /// Read the whole file. It need not exist.
    Read,
    /// Write these contents, whatever the file holds. Only its owner may read a new file.
    Keep(Contents<'a>),
    /// Replace the file atomically. If it no longer holds `old`, it stays, and the answer is what it holds.
    Replace {
        /// Contents of the file when it was read; `None` if there was none.
        old: Option<Contents<'a>>,
        /// The new contents.
        new: Contents<'a>,
        /// Mode of a new file. An old one keeps its own.
        mode: u32,
    },
    /// Remove the file, if it exists.
    Remove,
    /// Read the whole file and remove it, so that nobody reads it again. It need not exist.
    Take,
    /// Read the file if a process has a lock on it (`flock(2)`). Without one it counts as missing.
    ReadLocked,
    /// Read a template. That fails if it is the same file as its target.
    ReadTemplate {
        /// File that is made of the template.
        #[serde(skip)]
        target: &'a Path,
    },
    /// Like `Read`, but the file does not get the ownership that comes with the operation.
    Peek,
    /// Find out whether every user can read the file. The answer is empty contents if so, and otherwise none.
    TestPublic,
    /// Find out whether there is a directory. The answer is empty contents if there was one, and otherwise none.
    Directory {
        /// Whether a missing one is created, with its parents. Every user may enter those.
        creates: bool,
    },
}

/// [`FileOp`] with bytes of its own, from the agent's outbox to the thread that performs it.
#[derive(Debug)]
pub struct OwnedFileOp(Owned);

#[derive(Debug)]
enum Owned {
    Plain(FileOp<'static>),
    Keep(FileContents),
    Replace { old: Option<FileContents>, new: FileContents, mode: u32 },
    ReadTemplate(PathBuf),
}

impl OwnedFileOp {
    /// Copies an operation.
    pub fn of(op: FileOp<'_>) -> OwnedFileOp {
        let own = |bytes: Contents<'_>| FileContents(bytes.0.to_vec());
        OwnedFileOp(match op {
            FileOp::Read => Owned::Plain(FileOp::Read),
            FileOp::Remove => Owned::Plain(FileOp::Remove),
            FileOp::Take => Owned::Plain(FileOp::Take),
            FileOp::Peek => Owned::Plain(FileOp::Peek),
            FileOp::TestPublic => Owned::Plain(FileOp::TestPublic),
            FileOp::Directory { creates } => Owned::Plain(FileOp::Directory { creates }),
            FileOp::ReadLocked => Owned::Plain(FileOp::ReadLocked),
            FileOp::Keep(bytes) => Owned::Keep(own(bytes)),
            FileOp::Replace { old, new, mode } => Owned::Replace { old: old.map(own), new: own(new), mode },
            FileOp::ReadTemplate { target } => Owned::ReadTemplate(target.to_owned()),
        })
    }

    /// The operation.
    pub fn op(&self) -> FileOp<'_> {
        match &self.0 {
            Owned::Plain(op) => *op,
            Owned::Keep(bytes) => FileOp::Keep(Contents(&bytes.0)),
            Owned::Replace { old, new, mode } => FileOp::Replace {
                old: old.as_ref().map(|old| Contents(&old.0)),
                new: Contents(&new.0),
                mode: *mode,
            },
            Owned::ReadTemplate(target) => FileOp::ReadTemplate { target },
        }
    }
}

/// Contents of a file, possibly secret: `Debug` shows only their length.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Contents<'a>(#[serde(serialize_with = "raw")] pub &'a [u8]);

impl fmt::Debug for Contents<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

/// Contents of a file that was read, possibly secret: `Debug` shows only their length.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileContents(#[serde(serialize_with = "raw")] pub Vec<u8>);

impl fmt::Debug for FileContents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Contents(&self.0).fmt(f)
    }
}
