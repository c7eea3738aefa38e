//! The replica's file (store.md 5): a first record with its identity and a snapshot, and then a record for each batch.
//!
//! One file has no states in between: a rename replaces the snapshot and the entries together. Invariant: a batch is written
//! only after the one before it is synced. So a bad record is a torn write if nothing follows it, and damage otherwise.

use crate::log::{HardState, Log};
use crate::state::{Entry, State};
use serde::{Deserialize, Serialize};
use villein_core::internal::store::{LogId, ReplicaId};
use villein_core::text::Text;
use xxhash_rust::xxh64::xxh64;

const FORMAT: u8 = 1;

/// Bytes before a record's body: its length, a checksum of that, and a checksum of the body.
const HEAD: usize = 16;

/// An operation in the replica's directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskOp {
    /// Create or truncate `log.new`. It is the open file from now on.
    Create,
    /// Append to the open file.
    Append(Vec<u8>),
    /// `fdatasync` of the open file.
    Sync,
    /// Rename `log.new` to `log`.
    Commit,
    /// Rename `log` to `log.old`.
    SetAside,
    /// Remove `log`.
    Remove,
    SyncDirectory,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    pub owner: Text,
    pub id: ReplicaId,
    pub log: LogId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unreadable {
    Damaged,
    /// A later release has written it, in this format.
    Format(u8),
}

/// The end of the open file.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cursor {
    offset: usize,
    /// Checksum of the last record, which seeds the next one.
    chain: u64,
    /// Seeds the checksums of lengths, so that neither a value nor a block of an earlier file can pass for a record.
    salt: u64,
    /// Bytes after the first record.
    pub(crate) appended: usize,
}

type Batch = (HardState, Vec<Entry>);

impl Cursor {
    /// Replaces the file by one with the applied state and the entries after it. `salt` is random.
    pub(crate) fn rewrite(&mut self, header: &Header, log: &Log, salt: u64) -> Vec<DiskOp> {
        *self = Cursor::default();
        let record =
            self.record(&(FORMAT, salt, header, &log.state, log.hard_state, log.since(log.applied() + 1)));
        self.salt = salt;
        vec![DiskOp::Create, DiskOp::Append(record), DiskOp::Sync, DiskOp::Commit, DiskOp::SyncDirectory]
    }

    /// Appends the hard state, and the entries from this index on.
    pub(crate) fn append(&mut self, log: &Log, index: u64) -> Vec<DiskOp> {
        let record = self.record(&(log.hard_state, log.since(index)));
        self.appended += record.len();
        vec![DiskOp::Append(record), DiskOp::Sync]
    }

    fn record(&mut self, value: &impl Serialize) -> Vec<u8> {
        let mut record = vec![0; HEAD];
        villein_core::wire::native::append(value, &mut record);
        let (head, body) = record.split_at_mut(HEAD);
        let length = (body.len() as u32).to_le_bytes();
        let check = self.length_check(self.offset, length);
        (self.offset, self.chain) = (self.offset + HEAD + body.len(), xxh64(body, self.chain));
        head.copy_from_slice(&[&length[..], &check, &self.chain.to_le_bytes()].concat());
        record
    }

    fn length_check(&self, offset: usize, length: [u8; 4]) -> [u8; 4] {
        (xxh64(&length, self.salt ^ offset as u64) as u32).to_le_bytes()
    }

    /// The length of the body, if a record begins at this offset.
    fn length_at(&self, file: &[u8], offset: usize) -> Option<usize> {
        let (length, rest) = file.get(offset..)?.split_first_chunk()?;
        (*rest.first_chunk()? == self.length_check(offset, *length))
            .then(|| u32::from_le_bytes(*length) as usize)
    }

    /// The body of the next record, if that is whole.
    fn next<'a>(&mut self, file: &'a [u8]) -> Option<&'a [u8]> {
        let length = self.length_at(file, self.offset)?;
        let (sum, rest) = file[self.offset + HEAD / 2..].split_first_chunk()?;
        let body = rest.get(..length).filter(|body| xxh64(body, self.chain) == u64::from_le_bytes(*sum))?;
        (self.offset, self.chain) = (self.offset + HEAD + length, u64::from_le_bytes(*sum));
        Some(body)
    }

    /// Whether another batch was begun after the bad one at the cursor.
    fn is_followed(&self, file: &[u8]) -> bool {
        match self.length_at(file, self.offset) {
            Some(length) => self.offset + HEAD + length < file.len(),
            None => (self.offset + HEAD..file.len()).any(|offset| self.length_at(file, offset).is_some()),
        }
    }
}

/// Reads a file, and applies the entries that it knows to be committed.
pub fn read(file: &[u8]) -> Result<(Header, Log), Unreadable> {
    let mut cursor = Cursor::default();
    match cursor.next(file) {
        Some([FORMAT, first @ ..]) => replay(first, cursor, file).ok_or(Unreadable::Damaged),
        Some([format, ..]) => Err(Unreadable::Format(*format)),
        _ => Err(Unreadable::Damaged),
    }
}

fn replay(first: &[u8], mut cursor: Cursor, file: &[u8]) -> Option<(Header, Log)> {
    let (salt, header, state, batch): (u64, Header, Option<State>, Batch) =
        postcard::from_bytes(first).ok()?;
    cursor.salt = salt;
    let mut log = Log::default();
    if let Some(state) = state {
        state.is_valid().then(|| log.install(state))?;
    }
    add(&mut log, batch)?;
    while let Some(body) = cursor.next(file) {
        add(&mut log, postcard::from_bytes(body).ok()?)?;
    }
    log.apply(log.hard_state.commit);
    (header.id != 0 && !cursor.is_followed(file)).then_some((header, log))
}

/// Returns `None` if no replica can have written this batch after those of the log.
fn add(log: &mut Log, (hard_state, entries): Batch) -> Option<()> {
    if let Some(first) = entries.first() {
        let fits =
            log.state.is_some() && (log.hard_state.commit + 1..=log.position().1 + 1).contains(&first.index);
        (fits && Entry::are_valid(&entries, first.index - 1)).then(|| log.append(entries))?;
    }
    (log.hard_state.commit..=log.position().1)
        .contains(&hard_state.commit)
        .then(|| log.hard_state = hard_state)
}
