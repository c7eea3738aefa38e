//! Reads and removes `SNAPSHOT.drains`, in which releases 0.5 to 0.9 have kept a copy of the drains. It has drains that the
//! snapshot lacks if a release before 0.5 has rewritten the snapshot since.
//!
//! The file is [`HEADER`], a line in the format of [`SavedHealth`], and `ADDRESS MACHINE NAME` of its owner. The snapshot's
//! owner says nothing about it: a clone may die between claiming the snapshot and removing this file.
//!
//! Invariant: it never overrides a snapshot that is marked as complete, and a recovery marks the snapshot. So a file that could
//! not be removed cannot bring back a drain that has ended.

use std::collections::BTreeSet;

use super::drains::Drains;
use super::saved::{Author, SavedHealth};
use crate::cx::Cx;
use crate::cx::state_file::{Outcome, StateFile};
use villein_core::snapshot::Owner;
use villein_model::io::{FileContents, FileId};

const HEADER: &str = "villein drains 1\n";

#[derive(Debug, Default)]
pub(super) struct Backup {
    author: Author,
    phase: Phase,
}

#[derive(Debug, Default)]
enum Phase {
    #[default]
    Closed,
    /// Requests do not wait for the disk. These are their targets, for which the file is out of date.
    Reading(BTreeSet<String>),
    /// The snapshot on the disk may still lack the recovered drains. So the file stays until the next start, or until a request
    /// makes it out of date.
    Recovered,
}

impl Backup {
    pub(super) fn new(author: Author) -> Backup {
        Backup { author, phase: Phase::Closed }
    }

    pub(super) fn open(&mut self, cx: &mut Cx<'_>) {
        if StateFile::Drains.open(true, cx) {
            self.phase = Phase::Reading(BTreeSet::new());
        }
    }

    /// The author that the snapshot must name.
    pub(super) fn author(&self) -> Author {
        self.author
    }

    /// Whether the next agent could recover a drain from the file that a request has changed.
    pub(super) fn may_undo_request(&self) -> bool {
        let has_request = matches!(&self.phase, Phase::Reading(changed) if !changed.is_empty());
        has_request && self.author != Author::Current
    }

    pub(super) fn on_request(&mut self, target: String, cx: &mut Cx<'_>) {
        match &mut self.phase {
            Phase::Closed => {}
            Phase::Reading(changed) => _ = changed.insert(target),
            Phase::Recovered => {
                StateFile::Drains.remove(cx);
                self.phase = Phase::Closed;
            }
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
        let Some(Outcome::Read(file)) = StateFile::Drains.on_file(id, result, cx) else { return false };
        let Phase::Reading(changed) = std::mem::take(&mut self.phase) else { return false };
        let Some(file) = file else { return false };

        let text = decode(file, cx.settings.state_owner.as_ref());
        let Some(text) = text.filter(|_| self.author != Author::Current) else {
            StateFile::Drains.remove(cx);
            return false;
        };

        let mut backup = Drains::restored(&SavedHealth::parse(text).services);
        for target in &changed {
            backup.end(target);
        }
        drains.recover(backup, self.author, &cx.settings.dynamic.services);
        self.author = Author::Current;
        self.phase = Phase::Recovered;
        true
    }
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
        let file = b"villein drains 1\nservice @blue drained\n10.0.0.1:7946 7 web 1\n\xff\n";
        for same in [owner(name, 1), owner(name, 2), owner(b"web2", 1)] {
            assert_eq!(decode(file, Some(&same)), Some(text));
        }
        assert_eq!(decode(file, Some(&owner(b"web2", 2))), None);
    }
}
