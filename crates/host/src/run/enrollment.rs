//! Completes a pending change of the enrollment, before the agent reads any state.
//!
//! Invariant: files change only under the snapshot's lock, and a change stays pending until all its steps are durable. So the
//! next start completes one that was interrupted.

use crate::fs::files::{self, path_error};
use crate::fs::path::{Dir, Entry};
use crate::fs::snapshot::Snapshot;
use crate::limits;
use crate::preflight::enrollment::{Resolved, has_joined, state_file, stored};
use crate::preflight::plan::check_snapshot;
use std::fs::TryLockError;
use std::path::Path;
use std::{io, thread};
use villein_config::enrollment::{Discard, Enrollment, KeyringOrigin, keyring_path, snapshot_path};
use villein_config::values::{binds_private, keyring, keyring_text};
use villein_config::{File, UNJOINED_EXTENSION};

/// The records of a snapshot that describe this host, and not its cluster.
const HOST_RECORDS: [&[u8]; 4] = [b"# owner: ", b"# drained: ", b"# drained-edit: ", b"# own-tags: "];

/// Returns the enrollment for this run. `Err` is the message for the operator.
pub(super) fn complete(file: &File) -> Result<Resolved, String> {
    let mut before = stored(file)?;
    if let Some((discard, path)) = before.discard.take().zip(snapshot_path(file)) {
        let (mut snapshot, known) = lock(path)?;
        let lines = known.split_inclusive(|byte| *byte == b'\n');
        let kept: Vec<_> =
            lines.filter(|line| HOST_RECORDS.iter().any(|key| line.starts_with(key))).collect();
        snapshot.replace(&kept.concat())?;
        if discard == Discard::Cluster {
            before = reset(file, path, &before)?;
        }
        save(file, &before)?;
    }
    let mut resolved = Resolved::new(file, before.clone())?;
    let has_key_to_store = resolved.enrollment.new_key.is_some();
    let has_changed = resolved.enrollment != before || before.new_key.is_some();
    if has_changed && !has_key_to_store {
        // The host has its key, so it can do all its work. The next start derives the same change again.
        let saved =
            snapshot_path(file).map(lock).transpose().and_then(|_lock| save(file, &resolved.enrollment));
        resolved.warnings.extend(
            saved
                .err()
                .map(|why| format!("cannot store the join token, will retry at the next start: {why}")),
        );
    } else if has_changed {
        let _lock = snapshot_path(file).map(lock).transpose()?;
        save(file, &resolved.enrollment)?;
        if let Some((key, path)) = resolved.new_key().zip(keyring_path(file)) {
            files::save(&path, keyring_text(&keyring(Ok(key))?).as_bytes())?;
            resolved.enrollment.new_key = None;
            save(file, &resolved.enrollment)?;
        }
    }
    Ok(resolved)
}

/// Whether this host has the packages' `bind`, and has never had a peer. `known` is its snapshot, which must be locked.
///
/// A snapshot cannot show that, because it forgets members that have left. So a file marks the host before its snapshot has
/// any contents, and the agent removes that file when it meets a member. A snapshot of an earlier release has no such mark.
pub(super) fn is_unjoined(file: &File, known: &[u8]) -> Result<bool, String> {
    let Some(mark) = state_file(file, UNJOINED_EXTENSION).filter(|_| binds_private(file)) else {
        return Ok(false);
    };
    if mark.exists() {
        // The agent may have been killed before it could remove the mark.
        return if has_joined(file) { remove(&mark).map(|()| false) } else { Ok(true) };
    }
    if known.is_empty() {
        files::save(&mark, b"")?;
    }
    Ok(known.is_empty())
}

fn lock(path: &Path) -> Result<(Snapshot, Vec<u8>), String> {
    let (snapshot, known) = Snapshot::open(path)?;
    check_snapshot(path, &known).map(|()| (snapshot, known))
}

fn save(file: &File, enrollment: &Enrollment) -> Result<(), String> {
    match state_file(file, Enrollment::EXTENSION) {
        Some(path) if *enrollment == Enrollment::default() => remove(&path),
        Some(path) => files::save(&path, enrollment.encode().as_bytes()),
        None => Ok(()),
    }
}

/// Removes the state of the cluster, and returns what remains of the enrollment. Lease files stay, because forgetting a vote is unsafe.
fn reset(file: &File, snapshot: &Path, enrollment: &Enrollment) -> Result<Enrollment, String> {
    remove_store(&snapshot.with_added_extension("store"))?;
    for extension in ["voter", "catalog", "leaders", "standbys", "departures", "values"] {
        remove(&snapshot.with_added_extension(extension))?;
    }
    // The host is about to lose its key, so it must not admit strangers either.
    if binds_private(file) {
        files::save(&snapshot.with_added_extension(UNJOINED_EXTENSION), b"")?;
    }
    let mut rest = Enrollment { token_hash: enrollment.token_hash, ..Enrollment::default() };
    if matches!(enrollment.keyring, KeyringOrigin::Created | KeyringOrigin::Discarded) {
        keyring_path(file).map_or(Ok(()), |path| remove(&path))?;
        if file.keyring_file.is_some() || file.join_token_file.is_some() {
            rest.keyring = KeyringOrigin::Discarded;
        }
    }
    Ok(rest)
}

/// Removes the store once the previous agent's replica has released it.
fn remove_store(path: &Path) -> Result<(), String> {
    let dir = match Dir::open(path).and_then(|dir| dir.reopen()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        opened => opened.map_err(|error| path_error("open", path, &error))?,
    };
    let (attempts, pause) = limits::REPLICA_EXIT;
    for _ in 0..attempts {
        if !matches!(dir.try_lock(), Err(TryLockError::WouldBlock)) {
            let removed = Entry::named(path).and_then(|entry| entry.remove_tree());
            return removed.map_err(|error| path_error("remove", path, &error));
        }
        thread::sleep(pause);
    }
    Err(format!("remove {}: a replica is still running; stop it, and start the agent again", path.display()))
}

fn remove(path: &Path) -> Result<(), String> {
    files::remove(path)?;
    // Some file systems cannot sync a directory.
    let _ = Entry::named(path).and_then(|entry| entry.dir().sync());
    Ok(())
}
