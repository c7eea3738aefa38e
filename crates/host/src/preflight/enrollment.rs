//! Combines the stored enrollment with `join_token_file`, for the start and for `validate`.
//!
//! Invariant: no file is created or changed.

use super::lints::is_called_serf;
use crate::fs::files;
use crate::fs::snapshot::Snapshot;
use std::path::{Path, PathBuf};
use villein_config::File;
use villein_config::enrollment::{
    Enrollment, KeyringOrigin, LABEL_CONFLICT, NewKey, keyring_path, snapshot_path,
};
use villein_core::crypto::Key;
use villein_core::snapshot::Restored;
use villein_model::join_token::JoinToken;
use villein_model::text::secrets::hide_key_as_path;
use xxhash_rust::xxh64::xxh64;

/// The enrollment with which an agent would start.
pub(crate) struct Resolved {
    /// It has a new key only if the keyring file may be written.
    pub(crate) enrollment: Enrollment,
    pub(crate) warnings: Vec<String>,
}

impl Resolved {
    /// `Err` is the message for the operator.
    pub(crate) fn new(file: &File, stored: Enrollment) -> Result<Resolved, String> {
        let mut resolved = Resolved { enrollment: stored, warnings: Vec::new() };
        let keyring = keyring_path(file);
        let has_keyring = keyring.as_deref().is_some_and(may_exist);
        if let Some(path) = &file.join_token_file {
            resolved.read_token(path, file, has_keyring)?;
        }
        let enrollment = &mut resolved.enrollment;
        match (enrollment.keyring, enrollment.new_key.is_some(), has_keyring) {
            (KeyringOrigin::Created, true, _) | (_, true, false) => {
                enrollment.keyring = KeyringOrigin::Created;
            }
            (_, true, true) => (enrollment.keyring, enrollment.new_key) = (KeyringOrigin::Found, None),
            (KeyringOrigin::Discarded, ..) if has_keyring || file.encrypt_key.is_some() => {
                enrollment.keyring = KeyringOrigin::Configured;
            }
            (KeyringOrigin::Configured, false, true) if has_copied_keyring(file) => {
                enrollment.keyring = KeyringOrigin::Created;
            }
            (KeyringOrigin::Created | KeyringOrigin::Found, false, false) if file.encrypt_key.is_none() => {
                return Err(format!(
                    "the keyring file {} is missing: copy it from a member, or set join_token_file to a current token",
                    keyring.unwrap_or_default().display()
                ));
            }
            _ => {}
        }
        Ok(resolved)
    }

    /// The key that no keyring file has yet.
    pub(crate) fn new_key(&self) -> Option<Key> {
        Key::from_bytes(&self.enrollment.new_key.as_ref()?.0).ok()
    }

    /// The settings that an operator would have written instead. Their seeds choose the address for `"bind": "private"`.
    pub(crate) fn settings(&self, file: &File) -> File {
        let mut file = self.enrollment.apply(file);
        file.retry_join.extend(self.enrollment.seeds().map(Into::into));
        if let Some(key) = self.new_key() {
            file.encrypt_key = Some(key.to_base64().as_str().into());
        }
        file
    }

    fn read_token(&mut self, path: &Path, file: &File, has_keyring: bool) -> Result<(), String> {
        let (enrollment, shown) = (&mut self.enrollment, path.display());
        let decode = |bytes: Vec<u8>| JoinToken::decode(&bytes).map_err(|why| format!("{shown}: {why}"));
        let read = files::read_existing(path).map_err(|why| {
            if path.as_os_str() == JoinToken::HIDDEN {
                "join_token_file is the token itself: save that in a file with mode 600, and set the path"
                    .to_owned()
            } else {
                format!("cannot read the join token: {}", hide_key_as_path(&why, path))
            }
        });
        let token = match read.and_then(decode) {
            Ok(token) => token,
            Err(why) if *enrollment == Enrollment::default() => return Err(why),
            // An enrolled host does not need the file, and provisioning may delete it on purpose.
            Err(why) => {
                self.warnings.extend(may_exist(path).then_some(why));
                return Ok(());
            }
        };
        let hash = Some(xxh64(token.encode().as_bytes(), 0));
        let is_new = hash != enrollment.token_hash;
        let store = enrollment.cluster.as_ref().map(|cluster| cluster.store);
        let is_free = is_new && !has_joined(file);
        if !is_free && store.map_or(!is_new, |store| store != token.cluster.store) {
            let why = match store {
                Some(_) => "belongs to another cluster: run 'villein voters reset' to leave that",
                None => "was reset: run 'villein join -token-file' to join again",
            };
            self.warnings.push(format!("the token in {shown} is ignored, because this host {why}"));
            return Ok(());
        }
        if is_new && file.label.as_ref().is_some_and(|label| **label != *token.cluster.label) {
            return Err(LABEL_CONFLICT.to_owned());
        }
        if is_free || !has_keyring || enrollment.keyring != KeyringOrigin::Created {
            enrollment.new_key.get_or_insert_with(|| NewKey(token.key.as_bytes().to_vec()));
        }
        if is_new {
            (enrollment.cluster, enrollment.token_hash) = (Some(token.cluster), hash);
        }
        Ok(())
    }
}

/// Path of a file beside the snapshot.
pub(crate) fn state_file(file: &File, extension: &str) -> Option<PathBuf> {
    Some(snapshot_path(file)?.with_added_extension(extension))
}

/// Reads the stored enrollment. `Err` is the message for the operator.
pub(crate) fn stored(file: &File) -> Result<Enrollment, String> {
    // An inaccessible directory is reported for the snapshot.
    let Some(path) = state_file(file, Enrollment::EXTENSION).filter(|path| path.exists()) else {
        return Ok(Enrollment::default());
    };
    let is_valid =
        |found: &Enrollment| found.new_key.as_ref().is_none_or(|key| Key::from_bytes(&key.0).is_ok());
    Enrollment::decode(&files::read_existing(&path)?).filter(is_valid).ok_or_else(|| {
        format!("{} is damaged: delete it, and set join_token_file to a current token", path.display())
    })
}

/// Whether a member that has only `encrypt_key` has been given another one's keyring, as after it has missed a rotation.
fn has_copied_keyring(file: &File) -> bool {
    let has_only_key = file.keyring_file.is_none() && file.encrypt_key.is_some();
    has_only_key
        && !is_called_serf()
        && keyring_path(file).is_some_and(|path| path.exists())
        && has_joined(file)
}

fn may_exist(path: &Path) -> bool {
    path.try_exists().unwrap_or(true)
}

/// Whether this host has ever reached a cluster. Until then, a new token replaces a stale one.
pub(crate) fn has_joined(file: &File) -> bool {
    let Some(path) = snapshot_path(file) else { return false };
    let past = Restored::parse(&Snapshot::look(path).unwrap_or_default(), true);
    may_exist(&path.with_added_extension("voter"))
        || !past.seeds.is_empty()
        || past.alive.len() + past.failed.len() + past.away.len() > 1
}
