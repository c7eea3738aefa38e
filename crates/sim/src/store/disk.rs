//! A replica's directory, with a page cache.
//!
//! Invariant: a power loss keeps what was synced. Of the rest it keeps any part, and of unsynced renames any first few.

use villein_core::rng::Rng;
use villein_store::DiskOp;

#[derive(Clone, Debug, Default)]
struct File {
    cached: Vec<u8>,
    durable: Vec<u8>,
    /// Offset of the last write that was synced.
    last_batch: usize,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Directory {
    /// The last one is open.
    files: Vec<File>,
    /// The file named `log` on the disk, and after each unsynced rename.
    synced: Option<usize>,
    renames: Vec<Option<usize>>,
    /// Number of logs that were set aside.
    pub(super) kept: usize,
}

impl Directory {
    fn current(&self) -> Option<usize> {
        self.renames.last().copied().unwrap_or(self.synced)
    }

    fn open_file(&mut self) -> &mut File {
        self.files.last_mut().expect("a replica creates its file first")
    }

    /// What a process reads.
    pub(super) fn log(&self) -> Option<&[u8]> {
        self.current().map(|file| &self.files[file].cached[..])
    }

    /// What is left if a power loss takes all that it can.
    pub(super) fn durable_log(&self) -> Option<&[u8]> {
        self.synced.map(|file| &self.files[file].durable[..])
    }

    pub(super) fn perform(&mut self, op: &DiskOp) {
        match op {
            DiskOp::Create => self.files.push(File::default()),
            DiskOp::Append(bytes) => self.open_file().cached.extend(bytes),
            DiskOp::Sync => {
                let file = self.open_file();
                file.last_batch = file.durable.len();
                file.durable.extend(&file.cached[file.last_batch..]);
            }
            DiskOp::Commit => self.renames.push(Some(self.files.len() - 1)),
            DiskOp::SetAside | DiskOp::Remove => {
                self.kept += usize::from(*op == DiskOp::SetAside);
                self.renames.push(None);
            }
            DiskOp::SyncDirectory => (self.synced, self.renames) = (self.current(), Vec::new()),
        }
    }

    pub(super) fn fail(&mut self, op: &DiskOp, rng: &mut Rng) {
        match op {
            DiskOp::Append(bytes) => self.open_file().cached.extend(&bytes[..rng.below(bytes.len())]),
            // Linux marks the pages as clean, so no later sync writes them.
            DiskOp::Sync => {
                let file = self.open_file();
                file.durable.resize(file.cached.len(), 0);
            }
            _ => {}
        }
    }

    /// Returns whether a write was torn or lost, and whether a rename was lost.
    pub(super) fn lose_power(&mut self, rng: &mut Rng) -> (bool, bool) {
        let before = self.current();
        self.renames.truncate(rng.below(self.renames.len() + 1));
        self.perform(&DiskOp::SyncDirectory);
        let is_torn = self.synced.is_some_and(|file| self.files[file].tear(rng));
        (is_torn, before != self.synced)
    }

    /// Spares the last batch, where damage is beyond the guarantee (store.md 4).
    pub(super) fn flip_bit(&mut self, rng: &mut Rng) {
        let Some(file) = self.synced.map(|file| &mut self.files[file]) else { return };
        let end = if file.last_batch == 0 { file.durable.len().min(32) } else { file.last_batch };
        if end > 0 {
            let (at, bit) = (rng.below(end), 1 << rng.below(8));
            file.durable[at] ^= bit;
            file.cached[at] ^= bit;
        }
    }

    /// Puts the first file back, whose log is empty.
    pub(super) fn roll_back(&mut self) {
        self.renames.clear();
        self.synced = self.synced.map(|_| 0);
    }
}

impl File {
    fn tear(&mut self, rng: &mut Rng) -> bool {
        let mut tail = self.cached[self.durable.len()..].to_vec();
        let cut = rng.below(tail.len() + 1);
        match rng.below(6) {
            0 => tail.clear(),
            1 => tail.truncate(cut),
            2 => tail[..cut].fill(0),
            3 => tail[cut..].fill(0),
            4 => tail[cut..].fill_with(|| rng.u64() as u8),
            _ => {}
        }
        self.durable.extend(tail);
        std::mem::replace(&mut self.cached, self.durable.clone()) != self.durable
    }
}
