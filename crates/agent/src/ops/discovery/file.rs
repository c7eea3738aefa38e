//! `SNAPSHOT.readers`: the readers that the next agent expects back, so that a drain right after a restart waits for them too.
//!
//! A missing or damaged file counts as empty, and a failed write is not repeated before the next change.

use super::readers::Readers;
use crate::cx::Cx;
use crate::cx::ids::FileOwner;
use crate::io::{Contents, FileContents, FileId, FileOp};
use std::path::PathBuf;
use villein_core::time::Instant;
use villein_core::wire::native;

/// First bytes of the file. The subscriptions follow in postcard.
const MAGIC: &[u8] = b"villein readers 1\n";

#[derive(Debug, Default)]
pub(super) struct ReadersFile {
    path: Option<PathBuf>,
    pub(super) reading: Option<FileId>,
    /// Checksum of what it holds; `None` if there is no file.
    sum: Option<u32>,
}

impl ReadersFile {
    /// Begins to read the file. One that was copied from another host is removed instead.
    pub(super) fn start(&mut self, cx: &mut Cx<'_>) {
        self.path = cx.settings.state_file("readers").filter(|_| cx.settings.answers_consul);
        let Some(path) = self.path.clone() else { return };
        let id = cx.ids.new_file(FileOwner::Readers);
        cx.out.file(id, path, if cx.settings.is_state_copied { FileOp::Remove } else { FileOp::Read });
        self.reading = Some(id);
    }

    pub(super) fn on_file(
        &mut self,
        id: FileId,
        result: &Result<Option<FileContents>, &str>,
        readers: &mut Readers,
        now: Instant,
    ) {
        if self.reading.take_if(|reading| *reading == id).is_some()
            && let Ok(Some(FileContents(file))) = result
        {
            self.sum = Some(crc32fast::hash(file));
            let saved = file.strip_prefix(MAGIC).and_then(|rest| postcard::from_bytes(rest).ok());
            readers.restore(saved.unwrap_or_default(), now);
        }
    }

    /// Writes the file if it lacks a change.
    pub(super) fn flush(&mut self, readers: &Readers, cx: &mut Cx<'_>) {
        let Some(path) = self.path.clone().filter(|_| self.reading.is_none()) else { return };
        let (expected, mut file) = (readers.expected(cx.clock.now).collect::<Vec<_>>(), MAGIC.to_vec());
        native::append(&expected, &mut file);
        let sum = (!expected.is_empty()).then(|| crc32fast::hash(&file));
        if std::mem::replace(&mut self.sum, sum) != sum {
            let op = if sum.is_some() { FileOp::Keep(Contents(&file)) } else { FileOp::Remove };
            cx.out.file(cx.ids.new_file(FileOwner::Readers), path, op);
        }
    }
}
