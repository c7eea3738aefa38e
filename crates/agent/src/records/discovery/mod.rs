//! Service discovery by clients that poll or watch: when each resource has last changed, and who has fetched that change.
//!
//! The Consul API serves from it, and the drain barrier waits for its readers. It does nothing until the first request.

pub(crate) mod entries;
mod file;
pub(crate) mod index;
pub(crate) mod readers;

use self::file::ReadersFile;
use self::index::Index;
use self::readers::Readers;
use crate::cx::Cx;
use crate::cx::part::{Input, Part};
use villein_model::io::{FileContents, FileId};

#[derive(Debug)]
pub(crate) struct Discovery {
    pub(crate) index: Index,
    pub(crate) readers: Readers,
    file: ReadersFile,
}

impl Discovery {
    pub(crate) fn new(seed: [u8; 32]) -> Discovery {
        Discovery { index: Index::new(seed), readers: Readers::default(), file: ReadersFile::default() }
    }

    fn on_file(&mut self, id: FileId, result: &Result<Option<FileContents>, &str>, cx: &mut Cx<'_>) {
        self.file.on_file(id, result, &mut self.readers, cx);
    }

    /// Whether the readers of the previous agent are known.
    pub(crate) fn is_restored(&self) -> bool {
        !self.file.is_reading
    }

    /// Forgets the readers that have gone, and stores the others for the next agent.
    pub(crate) fn sweep(&mut self, cx: &mut Cx<'_>) {
        self.readers.sweep(&self.index, cx.clock.now);
        self.file.flush(&self.readers, cx);
    }
}

impl Part for Discovery {
    type Peers<'a> = ();

    #[inline(always)]
    fn handle(&mut self, input: Input<'_>, (): Self::Peers<'_>, cx: &mut Cx<'_>) {
        match input {
            Input::Start => self.file.start(cx),
            Input::Exit => self.sweep(cx),
            Input::File(id, result) => self.on_file(id, result, cx),
            _ => {}
        }
    }
}
