//! Decides whether a corrected `encrypt_key` replaces the keyring file, for the start and for `validate`.
//!
//! Invariant: the keyring file wins, unless the snapshot shows that it was created from that setting, is unchanged, and has
//! never reached a member. So a file that is missing or unreadable never causes a replacement.

use super::enrollment::state_file;
use crate::fs::files;
use crate::fs::snapshot::Snapshot;
use std::path::Path;
use villein_config::enrollment::{Enrollment, snapshot_path};
use villein_config::kept::kept_keys;
use villein_config::{File, values};
use villein_core::crypto::Key;
use villein_core::snapshot::Snapshot as SnapshotContents;

/// A replacement of the keyring file that the next start makes.
#[derive(PartialEq)]
pub(crate) struct Correction<'a> {
    pub(crate) keyring_path: &'a Path,
    pub(crate) snapshot_path: &'a Path,
    pub(crate) old_key: Key,
    pub(crate) new_key: Key,
}

impl<'a> Correction<'a> {
    /// `None` if the keyring file stays as it is. Takes no lock, and changes no file.
    pub(crate) fn find(file: &'a File) -> Option<Correction<'a>> {
        let keyring_path = file.keyring_file.as_deref()?;
        let snapshot_path = snapshot_path(file)?;
        let new_key = values::key(file).ok()??.ok()?;
        if !keyring_path.is_file() || has_token_or_store(file) {
            return None;
        }

        let keyring = kept_keys(&files::read_existing(keyring_path).ok()?).ok()?;
        let old_key = keyring.primary().clone();
        if keyring.keys().len() > 1 || old_key == new_key {
            return None;
        }

        let past = SnapshotContents::parse(&Snapshot::look(snapshot_path).ok()?, true);
        past.is_key_unshared(&old_key).then_some(Correction { keyring_path, snapshot_path, old_key, new_key })
    }
}

/// A lone host with a store may have given its key out in join tokens. A host with a token follows the rules for tokens.
fn has_token_or_store(file: &File) -> bool {
    let extensions = ["voter", "store", Enrollment::EXTENSION];
    let mut paths = extensions.into_iter().filter_map(|extension| state_file(file, extension));
    file.join_token_file.is_some() || paths.any(|path| path.try_exists().unwrap_or(true))
}
