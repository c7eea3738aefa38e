//! Remembers that this host has had signing keys, so that removing the last one does not open `exec` to all members.
//!
//! Only the existence of `SNAPSHOT.signed-exec` counts, so damage to its contents opens nothing. A clone keeps the file.
//! Invariant: only `"require_signature": false` makes a host forget that it has had keys.

use crate::cx::Cx;
use crate::cx::state_file::{Outcome, StateFile};
use villein_model::io::{FileContents, FileId};

const CONTENTS: &[u8] = b"villein signed-exec 1\n";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyHistory {
    /// No decision has depended on the file yet.
    Unread,
    Reading,
    /// The next request or reload tries again.
    Unreadable,
    NoKeys,
    HadKeys,
}

impl KeyHistory {
    /// Records what the settings say, or reads the file if they leave the question open.
    pub(super) fn on_settings(&mut self, cx: &mut Cx<'_>) {
        let allowed = &cx.settings.dynamic.exec;
        if !allowed.keys.is_empty() {
            *self = KeyHistory::HadKeys;
            StateFile::SignedExec.write(CONTENTS.to_vec(), cx);
        } else if allowed.requires_signature == Some(false) {
            *self = KeyHistory::NoKeys;
            StateFile::SignedExec.remove(cx);
        } else if allowed.is_on() && matches!(self, KeyHistory::Unread | KeyHistory::Unreadable) {
            self.read(cx);
        }
    }

    /// Repeats a read that has failed, because the disk may have recovered. The request waits for the result.
    pub(super) fn on_request(&mut self, cx: &mut Cx<'_>) {
        if *self == KeyHistory::Unreadable {
            self.read(cx);
        }
    }

    fn read(&mut self, cx: &mut Cx<'_>) {
        let is_reading = StateFile::SignedExec.open(true, cx);
        *self = if is_reading { KeyHistory::Reading } else { KeyHistory::NoKeys };
    }

    pub(super) fn on_file(
        &mut self,
        id: FileId,
        result: &Result<Option<FileContents>, &str>,
        cx: &mut Cx<'_>,
    ) {
        let outcome = StateFile::SignedExec.on_file(id, result, cx);

        // A reload during the read may have decided already.
        if matches!(outcome, Some(Outcome::Read(_))) && *self == KeyHistory::Reading {
            *self = match result {
                Ok(Some(_)) => KeyHistory::HadKeys,
                Ok(None) => KeyHistory::NoKeys,
                Err(_) => KeyHistory::Unreadable,
            };
        }
    }
}
