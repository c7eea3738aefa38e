//! `SNAPSHOT.readers`: the readers that the next agent expects back, so that a drain right after a restart waits for them too.
//!
//! A missing or damaged file counts as empty.

use super::readers::{Readers, Subscription};
use crate::cx::Cx;
use crate::cx::state_file::{Outcome, StateFile};
use villein_core::wire::native;
use villein_model::io::{FileContents, FileId};

/// First bytes of the file. The subscriptions follow in postcard.
const MAGIC: &[u8] = b"villein readers 1\n";

#[derive(Debug, Default)]
pub(super) struct ReadersFile {
    pub(super) is_reading: bool,
    is_read: bool,
}

impl ReadersFile {
    pub(super) fn start(&mut self, cx: &mut Cx<'_>) {
        self.is_reading = StateFile::Readers.open(cx.settings.answers_consul, cx);
    }

    pub(super) fn on_file(
        &mut self,
        id: FileId,
        result: &Result<Option<FileContents>, &str>,
        readers: &mut Readers,
        cx: &mut Cx<'_>,
    ) {
        let Some(Outcome::Read(file)) = StateFile::Readers.on_file(id, result, cx) else { return };
        (self.is_reading, self.is_read) = (false, true);
        if let Some(saved) =
            file.and_then(|file| postcard::from_bytes::<Vec<Subscription>>(file.strip_prefix(MAGIC)?).ok())
        {
            let missing = &mut cx.faults.missing_readers;
            missing.extend(saved.iter().map(|one| (one.kind(), (one.client.to_string(), cx.clock.now))));
            for back in readers.expected(cx.clock.now) {
                back.on_seen(cx);
            }
            readers.restore(saved, cx.clock.now);
        }
    }

    /// Writes the file if it lacks a change.
    pub(super) fn flush(&self, readers: &Readers, cx: &mut Cx<'_>) {
        if !self.is_read {
            return;
        }
        let (expected, mut file) = (readers.expected(cx.clock.now).collect::<Vec<_>>(), MAGIC.to_vec());
        if expected.is_empty() {
            return StateFile::Readers.remove(cx);
        }
        native::append(&expected, &mut file);
        StateFile::Readers.write(file, cx);
    }
}
