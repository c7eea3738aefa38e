//! Encoded responses, which clients share for as long as the index of their resource stays the same.

use super::catalog::Read;
use crate::limits::CONSUL_CACHE_BYTES;
use std::sync::Arc;
use villein_sorted::internal::SortedMap;

#[derive(Debug, Default)]
pub(super) struct Cache {
    entries: SortedMap<Read, Entry>,
    bytes: usize,
}

#[derive(Debug)]
struct Entry {
    index: u64,
    body: Arc<[u8]>,
    /// Its share of the limit.
    bytes: usize,
    /// Whether a client has asked for it since the last sweep.
    is_used: bool,
}

impl Cache {
    /// The response at this index, which `render` encodes if necessary.
    pub(super) fn get(&mut self, read: &Read, index: u64, render: impl FnOnce() -> Vec<u8>) -> Arc<[u8]> {
        if read.depends_on_coordinates() {
            return render().into();
        }
        if let Some(entry) = self.entries.get_mut(read).filter(|entry| entry.index == index) {
            entry.is_used = true;
            return entry.body.clone();
        }
        let body: Arc<[u8]> = render().into();
        let bytes = body.len() + read.size();
        self.bytes -= self.entries.remove(read).map_or(0, |old| old.bytes);
        if self.bytes + bytes > CONSUL_CACHE_BYTES {
            *self = Cache::default();
        }
        self.bytes += bytes;
        self.entries.insert(read.clone(), Entry { index, body: body.clone(), bytes, is_used: true });
        body
    }

    /// Drops the responses that nobody has asked for since the last call.
    pub(super) fn sweep(&mut self) {
        self.entries.retain(|_, entry| std::mem::take(&mut entry.is_used));
        self.bytes = self.entries.values().map(|entry| entry.bytes).sum();
    }
}
