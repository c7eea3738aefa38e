//! The hidden files beside a generated file.
//!
//! Each name begins with a dot and has an extension of its own, so that no program takes it for one of its files.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use villein_model::render::revision::without_revisions;
use villein_model::render::template::shell_word;

/// A kind of such a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sidecar {
    /// What `check` reads.
    Draft,
    /// The same for a preview, which may run beside an update.
    Preview,
    /// What the program has loaded last, until it has loaded the file.
    Backup,
    /// The contents from before the first update.
    Original,
    /// The last edit that an update has overwritten.
    Edited,
}

/// What a backup says about the file beside it.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Backup {
    /// An update has replaced these contents; `None` if there was no file.
    Replaced(Option<Vec<u8>>),
    /// The file was not replaced, was restored, or has been edited since.
    Obsolete,
}

impl Sidecar {
    const ALL: [Sidecar; 5] =
        [Sidecar::Draft, Sidecar::Preview, Sidecar::Backup, Sidecar::Original, Sidecar::Edited];

    fn extension(self) -> &'static str {
        match self {
            Sidecar::Draft => "villein-new",
            Sidecar::Preview => "villein-preview",
            Sidecar::Backup => "villein-old",
            Sidecar::Original => "before-villein",
            Sidecar::Edited => "villein-edited",
        }
    }

    pub(super) fn beside(self, path: &Path) -> PathBuf {
        let mut name = OsString::from(".");
        name.push(path.file_name().unwrap_or_default());
        name.push(".");
        name.push(self.extension());
        path.with_file_name(name)
    }
}

impl Backup {
    /// The first line has the fingerprint of the new contents, and says whether there was a file. The old contents follow.
    pub(super) fn encode(old: Option<&[u8]>, new: Option<&[u8]>) -> Vec<u8> {
        let kind = if old.is_some() { "file" } else { "none" };
        let head = format!("{} {kind}\n", new.map_or_default(fingerprint));
        [head.as_bytes(), old.unwrap_or_default()].concat()
    }

    /// `present` is what the file beside it holds.
    pub(super) fn decode(backup: &[u8], present: Option<&[u8]>) -> Backup {
        let Some(rest) = backup.strip_prefix(present.map_or_default(fingerprint).as_bytes()) else {
            return Backup::Obsolete;
        };
        match rest.strip_prefix(b" file\n") {
            Some(old) => Backup::Replaced(Some(old.to_vec())),
            None if rest == b" none\n" => Backup::Replaced(None),
            None => Backup::Obsolete,
        }
    }

    /// Whether these are its old contents. They get a new revision when they are restored.
    pub(super) fn holds(backup: &[u8], contents: &[u8]) -> bool {
        let head = backup.iter().position(|byte| *byte == b'\n');
        head.is_some_and(|end| without_revisions(&backup[end + 1..]) == without_revisions(contents))
    }
}

/// Whether this is the path of such a file, which is never a link.
pub fn is_sidecar(path: &Path) -> bool {
    let is_hidden = path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
    is_hidden && path.extension().is_some_and(|end| Sidecar::ALL.iter().any(|kind| end == kind.extension()))
}

/// Tells contents from others.
fn fingerprint(bytes: &[u8]) -> String {
    format!("{:08x}-{}", crc32fast::hash(bytes), bytes.len())
}

/// The command line, with the path for each `{}`.
pub(crate) fn check_command(line: &[u8], path: &Path) -> Vec<u8> {
    let path = shell_word(&path.to_string_lossy());
    String::from_utf8_lossy(line).replace("{}", &path).into_bytes()
}
