//! The files that the agent has written into each mirrored directory, kept in `SNAPSHOT.mirrors`.
//!
//! A directory has one list for each prefix, because the keys of one prefix say nothing about the files of another.
//! Invariant: a damaged file counts as missing, so it can only keep a file from being removed.

use crate::cx::Cx;
use crate::cx::file_stamps::FileKey;
use crate::cx::state_file::{Outcome, StateFile};
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use villein_config::entry::file::FileRule;
use villein_core::store::encode;
use villein_model::io::{FileContents, FileId};
use villein_model::render::mirrored::file_name;
use xxhash_rust::xxh64::xxh64;

/// First bytes of the file. The checksum of the rest follows, and then the [`Lists`] in postcard.
const MAGIC: &[u8] = b"villein mirrors 1\n";

/// The names, by their directory and their prefix.
type Lists = BTreeMap<(Vec<u8>, Vec<u8>), BTreeSet<String>>;

#[derive(Debug, Default)]
pub(in crate::features::files) struct Records {
    stage: Stage,
    lists: Lists,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Unused,
    Loading,
    Ready,
}

impl Records {
    /// Begins to read the file once an entry needs it.
    pub(in crate::features::files) fn begin(&mut self, cx: &mut Cx<'_>) {
        if self.stage == Stage::Unused && cx.settings.dynamic.files.iter().any(FileRule::is_mirror) {
            self.stage = if StateFile::Mirrors.open(true, cx) { Stage::Loading } else { Stage::Ready };
        }
    }

    pub(in crate::features::files) fn is_loading(&self) -> bool {
        self.stage == Stage::Loading
    }

    /// Handles the end of an operation, if it is one of this part.
    pub(in crate::features::files) fn on_file(
        &mut self,
        id: FileId,
        result: &Result<Option<FileContents>, &str>,
        cx: &mut Cx<'_>,
    ) {
        if let Some(Outcome::Read(file)) = StateFile::Mirrors.on_file(id, result, cx) {
            self.lists = file.and_then(decode).unwrap_or_default();
            self.stage = Stage::Ready;
        }
    }

    /// `None` if nothing is known about this entry.
    pub(super) fn names(&self, rule: &FileRule) -> Option<&BTreeSet<String>> {
        self.lists.get(&key(rule))
    }

    pub(super) fn set(&mut self, rule: &FileRule, names: BTreeSet<String>, cx: &mut Cx<'_>) {
        debug_assert_eq!(self.stage, Stage::Ready, "no update begins before the file is read");
        if self.names(rule) != Some(&names) {
            self.lists.insert(key(rule), names);
            StateFile::Mirrors.write(seal(&encode(&self.lists)), cx);
        }
    }

    /// The files of an entry; none unless it is a mirror.
    pub(in crate::features::files) fn files(&self, rule: &FileRule) -> impl Iterator<Item = FileKey> {
        self.names(rule).into_iter().flatten().map(|name| FileKey::of(&rule.plan.path.join(name)))
    }
}

fn key(rule: &FileRule) -> (Vec<u8>, Vec<u8>) {
    // A final slash makes no other directory.
    let directory: PathBuf = rule.plan.path.components().collect();
    (directory.as_os_str().as_bytes().to_vec(), rule.prefix().map_or_default(|prefix| prefix.to_vec()))
}

fn seal(body: &[u8]) -> Vec<u8> {
    [MAGIC, &xxh64(body, 0).to_le_bytes(), body].concat()
}

fn decode(file: &[u8]) -> Option<Lists> {
    let (sum, body) = file.strip_prefix(MAGIC)?.split_first_chunk()?;
    if u64::from_le_bytes(*sum) != xxh64(body, 0) {
        return None;
    }
    let lists: Lists = postcard::from_bytes(body).ok()?;
    let are_valid = lists.values().flatten().all(|name| file_name(name.as_bytes()).is_ok());
    are_valid.then_some(lists)
}

/// Decodes and encodes what follows the checksum, for the fuzzer.
pub fn rewrite(body: &[u8]) -> Option<Vec<u8>> {
    decode(&seal(body)).as_ref().map(encode)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// The directory `/d` has the file `a` of the prefix `p/`.
    const BODY: &[u8] = b"\x01\x02/d\x02p/\x01\x01a";

    #[test]
    fn first_format_is_read() {
        let expected = [((b"/d".to_vec(), b"p/".to_vec()), ["a".to_owned()].into())];
        assert_eq!(decode(&seal(BODY)), Some(expected.into()));
    }

    #[test]
    fn name_outside_its_directory_is_refused() {
        assert_eq!(rewrite(b"\x01\x02/d\x02p/\x01\x04../a"), None);
    }

    proptest! {
        #[test]
        fn damaged_file_is_ignored(at in 0..seal(BODY).len(), change in 1..=u8::MAX) {
            let mut file = seal(BODY);
            file[at] ^= change;
            prop_assert_eq!((decode(&file), decode(&file[..at])), (None, None));
        }
    }
}
