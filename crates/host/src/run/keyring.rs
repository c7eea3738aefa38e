//! Writes the keyring file from `encrypt_key`: at the first start, and when the setting is corrected before the first join.
//!
//! Invariant: under the snapshot's lock, the old key is set aside first, the keyring is written next, and the snapshot's record
//! comes last. So a crash loses no key, and at worst leaves a keyring that has to be replaced by hand.

use crate::fs::files;
use crate::fs::snapshot::Snapshot;
use crate::preflight::keyring::Correction;
use std::path::Path;
use villein_config::File;
use villein_config::kept::kept_keys;
use villein_config::values::{self, keyring_text};
use villein_core::crypto::{Key, Keyring};
use villein_core::limits::KEYS;
use villein_core::note::Level;
use villein_core::snapshot::Snapshot as SnapshotContents;

/// Writes a keyring file with this key. If the host has met no member, that is recorded in the snapshot, and in `known`, which
/// holds the snapshot's bytes.
pub(super) fn create(
    path: &Path,
    key: &Key,
    snapshot: Option<&mut Snapshot>,
    known: &mut Vec<u8>,
) -> Result<(), String> {
    files::save(path, keyring_text(&values::keyring(Ok(key.clone()))?).as_bytes())?;

    let line = SnapshotContents::unshared_key_line(key);
    let extended = [known.as_slice(), &line].concat();

    // Without the record the keyring wins, which is safe. The agent reports a snapshot that cannot be written.
    if let Some(snapshot) = snapshot
        && SnapshotContents::parse(&extended, true).is_key_unshared(key)
        && snapshot.append(&line).is_ok()
    {
        *known = extended;
    }
    Ok(())
}

/// Takes a corrected `encrypt_key`, and returns the line for the log. After a failure, the agent starts with the old key.
pub(super) fn correct(file: &File) -> Option<(Level, String)> {
    let correction = Correction::find(file)?;
    let shown = correction.keyring_path.display();
    let backup = correction.keyring_path.with_added_extension("replaced");

    Some(match replace(&correction, &backup, file) {
        Ok(()) => {
            let backup = backup.display();
            let reason = "encrypt_key has changed and this host has never joined a cluster";
            (
                Level::Info,
                format!("Replaced the keyring file {shown}, because {reason}; the old key is in {backup}"),
            )
        }
        Err(why) => (
            Level::Warn,
            format!("cannot write the changed encrypt_key to {shown}, will retry at the next start: {why}"),
        ),
    })
}

fn replace(correction: &Correction<'_>, backup: &Path, file: &File) -> Result<(), String> {
    // The previous agent may have met a member, or changed its keys, until it released the lock.
    let (mut snapshot, mut known) = Snapshot::open(correction.snapshot_path)?;
    if Correction::find(file).as_ref() != Some(correction) {
        return Err("another process has changed the keyring or the snapshot".to_owned());
    }

    set_aside(&correction.old_key, backup)?;
    create(correction.keyring_path, &correction.new_key, Some(&mut snapshot), &mut known)
}

/// Puts a key first in the keyring file `backup`. A snapshot that was unwritable, or was restored, may not show that it was in use.
fn set_aside(key: &Key, backup: &Path) -> Result<(), String> {
    let earlier = files::read(backup)?.map(|bytes| kept_keys(&bytes)).transpose();
    let earlier = earlier.map_err(|_| format!("{} is not a keyring file: move it away", backup.display()))?;

    let others = earlier.iter().flat_map(Keyring::keys).take(KEYS - 1).cloned();
    let keyring = Keyring::new(key.clone(), others).expect("one place is left for the key");
    files::save(backup, keyring_text(&keyring).as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::files::tests::{TempDir, mode};
    use std::fs;

    fn key(byte: u8) -> Key {
        Key::from_bytes(&[byte; 16]).expect("16 bytes are a key")
    }

    fn text(bytes: &[u8]) -> String {
        keyring_text(&Keyring::new(key(bytes[0]), bytes.iter().copied().map(key)).expect("they fit"))
    }

    /// The files of a host whose first start had key 1. No lock is taken, because the child of another test could inherit it.
    fn started() -> TempDir {
        let dir = TempDir::new();
        dir.with("keyring", text(&[1]));
        dir.with("snapshot", SnapshotContents::unshared_key_line(&key(1)));
        dir
    }

    fn restart(dir: &TempDir, byte: u8) -> Option<Level> {
        let file = File {
            encrypt_key: Some(key(byte).to_base64().as_str().into()),
            keyring_file: Some(dir.at("keyring")),
            snapshot_path: Some(dir.at("snapshot")),
            ..File::default()
        };
        correct(&file).map(|(level, _)| level)
    }

    fn read(dir: &TempDir, name: &str) -> String {
        fs::read_to_string(dir.at(name)).expect("it exists")
    }

    #[test]
    fn keyring_corrected_twice_keeps_both_old_keys() {
        let dir = started();
        assert_eq!(
            [1, 2, 2, 3].map(|byte| restart(&dir, byte)),
            [None, Some(Level::Info), None, Some(Level::Info)]
        );
        assert_eq!(read(&dir, "keyring"), text(&[3]));
        assert_eq!(read(&dir, "keyring.replaced"), text(&[2, 1]));
        assert_eq!(mode(&dir.at("keyring.replaced")), 0o600);
    }

    #[test]
    fn keyring_that_may_matter_stays() {
        let changes = [
            ("keyring", text(&[7])),
            ("keyring", text(&[1, 7])),
            ("snapshot", String::new()),
            ("snapshot.voter", String::new()),
            ("snapshot.store", String::new()),
            ("snapshot.join", String::new()),
        ];
        for (name, contents) in changes {
            let dir = started();
            dir.with(name, contents);
            let before = read(&dir, "keyring");
            assert_eq!(restart(&dir, 2), None, "{name}");
            assert_eq!(read(&dir, "keyring"), before, "{name}");
        }
    }

    #[test]
    fn correction_without_a_backup_waits_for_the_next_start() {
        let dir = started();
        dir.with("keyring.replaced", "notes");
        assert_eq!(restart(&dir, 2), Some(Level::Warn));
        assert_eq!(read(&dir, "keyring"), text(&[1]));

        // This is also the state after a crash between the first two writes.
        dir.with("keyring.replaced", text(&[1]));
        assert_eq!(restart(&dir, 2), Some(Level::Info));
        assert_eq!([read(&dir, "keyring"), read(&dir, "keyring.replaced")], [text(&[2]), text(&[1])]);
    }
}
