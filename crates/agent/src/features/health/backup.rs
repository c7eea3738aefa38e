//! `SNAPSHOT.drains`: a copy of the drains that an older release may drop when it rewrites the snapshot.
//!
//! The file is [`HEADER`], a line in the format of [`SavedHealth`], and `ADDRESS MACHINE NAME` of its owner. The snapshot's
//! owner says nothing about it: a clone may die between claiming the snapshot and removing this file.
//!
//! Invariant: it never overrides a snapshot that this release has written, so a file that is behind cannot bring back a drain
//! that has ended.

use super::drains::Drains;
use super::saved::{Author, SavedHealth};
use crate::cx::Cx;
use crate::cx::state_file::{Outcome, StateFile};
use crate::io::{FileContents, FileId};
use villein_core::internal::Owner;
use villein_sorted::internal::SortedSet;

const HEADER: &str = "villein drains 1\n";

#[derive(Debug, Default)]
pub(super) struct Backup {
    author: Author,
    phase: Phase,
    /// Whether the file lacks a change, so that a rollback would lose it.
    pub(super) is_behind: bool,
}

#[derive(Debug, Default)]
enum Phase {
    #[default]
    Closed,
    /// Requests do not wait for the disk. These are their targets, for which the file is out of date.
    Reading(SortedSet<String>),
    Open,
}

impl Backup {
    pub(super) fn new(author: Author) -> Backup {
        Backup { author, phase: Phase::Closed, is_behind: false }
    }

    pub(super) fn open(&mut self, cx: &mut Cx<'_>) {
        if StateFile::Drains.open(true, cx) {
            self.phase = Phase::Reading(SortedSet::new());
        }
    }

    pub(super) fn on_request(&mut self, target: String, cx: &mut Cx<'_>) {
        StateFile::Drains.sync(cx);
        if let Phase::Reading(changed) = &mut self.phase {
            changed.insert(target);
            self.is_behind = true;
        }
    }

    /// Recovers the lost drains when the file has been read. Returns whether they must be stored and published.
    pub(super) fn on_file(
        &mut self,
        id: FileId,
        result: &Result<Option<FileContents>, &str>,
        drains: &mut Drains,
        cx: &mut Cx<'_>,
    ) -> bool {
        let outcome = StateFile::Drains.on_file(id, result, cx);
        self.is_behind = StateFile::Drains.is_behind(cx);
        let Some(Outcome::Read(file)) = outcome else { return false };
        let Phase::Reading(changed) = std::mem::replace(&mut self.phase, Phase::Open) else { return false };
        let Some(text) = file.and_then(|file| decode(file, cx.settings.state_owner.as_ref())) else {
            return !changed.is_empty();
        };
        let mut backup = Drains::restored(&SavedHealth::parse(text).services);
        for target in &changed {
            backup.end(target);
        }
        drains.recover(backup, self.author, &cx.settings.dynamic.services);
        self.author = Author::Current;
        true
    }

    /// Updates the file, and returns the author that the snapshot must name.
    pub(super) fn store(&mut self, drains: &Drains, cx: &mut Cx<'_>) -> Author {
        if matches!(self.phase, Phase::Open) {
            let saved = SavedHealth { services: drains.backup(), ..SavedHealth::default() };
            if saved.services.is_empty() {
                StateFile::Drains.remove(cx);
            } else {
                StateFile::Drains.write(encode(&saved, cx.settings.state_owner.as_ref()), cx);
                self.author = Author::Current;
            }
            self.is_behind = StateFile::Drains.is_behind(cx);
        }
        self.author
    }
}

fn encode(saved: &SavedHealth, owner: Option<&Owner>) -> Vec<u8> {
    let mut bytes = format!("{HEADER}{saved}\n").into_bytes();
    if let Some(Owner { name, addr, machine }) = owner {
        bytes.extend([format!("{addr} {machine} ").as_bytes(), name, b"\n"].concat());
    }
    bytes
}

/// The line with the drains; `None` if the file is damaged or another host's.
fn decode<'a>(file: &'a [u8], reader: Option<&Owner>) -> Option<&'a str> {
    let mut parts = file.strip_prefix(HEADER.as_bytes())?.splitn(2, |byte| *byte == b'\n');
    let (line, owner) = (parts.next()?, parts.next().and_then(decode_owner));
    let is_copy = owner.zip(reader).is_some_and(|(owner, reader)| owner.is_another_than(reader));
    str::from_utf8(line).ok().filter(|_| !is_copy)
}

fn decode_owner(bytes: &[u8]) -> Option<Owner> {
    let mut fields = bytes.strip_suffix(b"\n")?.splitn(3, |byte| *byte == b' ');
    let addr = str::from_utf8(fields.next()?).ok()?.parse().ok()?;
    let machine = str::from_utf8(fields.next()?).ok()?.parse().ok()?;
    Some(Owner { name: fields.next()?.to_vec().into(), addr, machine })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_counts_after_a_rename_or_move_but_not_on_a_clone() {
        let owner = |name: &[u8], host| Owner {
            name: name.to_vec().into(),
            addr: ([10, 0, 0, host], 7946).into(),
            machine: 7,
        };
        let (name, text) = (b"web 1\n\xff", "service @blue drained");
        let file = encode(&SavedHealth::parse(text), Some(&owner(name, 1)));
        for same in [owner(name, 1), owner(name, 2), owner(b"web2", 1)] {
            assert_eq!(decode(&file, Some(&same)), Some(text));
        }
        assert_eq!(decode(&file, Some(&owner(b"web2", 2))), None);
    }
}
