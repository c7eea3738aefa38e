//! The replica's file (store.md 5): a first record with its identity and a snapshot, and then a record for each batch.
//!
//! One file has no states in between: a rename replaces the snapshot and the entries together. Invariant: a batch is written
//! only after the one before it is synced. So a bad record is a torn write if nothing follows it, and damage otherwise.
//!
//! The number of the format is the highest version of the log in the file. An older release refuses the file by that number, and
//! leaves it alone. It would take an entry that it does not know for damage.

use crate::log::{HardState, Log};
use crate::state::{Entry, State, is_supported};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use villein_core::store::{LogId, LogVersion, ReplicaId, kv};
use villein_core::text::Text;
use xxhash_rust::xxh64::xxh64;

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
    /// Rename `log` to `log.old`, or if that exists to the first free one of `log.old.1`, `log.old.2` and so on.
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

/// What a file still has.
#[derive(Debug)]
pub struct Salvage {
    pub keys: BTreeMap<Text, kv::Entry>,
    /// If not, any key or value may be wrong.
    pub is_first_intact: bool,
    /// The offset of the damage, if later writes are missing.
    pub lost_from: Option<usize>,
}

/// The end of the open file.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Cursor {
    offset: usize,
    /// Checksum of the last record, which seeds the next one.
    chain: u64,
    /// Seeds the checksums of lengths, so that neither a value nor a block of an earlier file can pass for a record.
    salt: u64,
    format: LogVersion,
    /// Bytes after the first record.
    pub(crate) appended: usize,
}

/// What one sync adds to the file. The entries replace those from their first index on.
#[derive(Serialize, Deserialize)]
struct Batch<Entries> {
    hard_state: HardState,
    entries: Entries,
}

/// The body of the first record, after its format. In all formats but the first, the version of the snapshot follows.
#[derive(Deserialize)]
struct FirstRecord {
    salt: u64,
    header: Header,
    snapshot: Option<State>,
    batch: Batch<Vec<Entry>>,
}

impl Cursor {
    /// Replaces the file by one with the applied state and the entries after it. `salt` is random.
    pub(crate) fn rewrite(&mut self, header: &Header, log: &Log, salt: u64) -> Vec<DiskOp> {
        *self = Cursor { format: log.last_version(), ..Cursor::default() };
        let batch = Batch { hard_state: log.hard_state, entries: log.since(log.applied() + 1) };
        // These are the fields of `FirstRecord`. The salt applies from the next record on, because a reader finds it here.
        let first = (self.format, salt, header, &log.state, batch);
        let record = if self.format == LogVersion::FIRST {
            self.record(&first)
        } else {
            self.record(&(first, log.version()))
        };
        self.salt = salt;
        vec![DiskOp::Create, DiskOp::Append(record), DiskOp::Sync, DiskOp::Commit, DiskOp::SyncDirectory]
    }

    /// Whether the file's format allows the entries from this index on.
    pub(crate) fn can_append(&self, log: &Log, index: u64) -> bool {
        log.since(index).iter().all(|entry| entry.command.log_version() <= self.format)
    }

    /// Appends the hard state, and the entries from this index on.
    pub(crate) fn append(&mut self, log: &Log, index: u64) -> Vec<DiskOp> {
        let record = self.record(&Batch { hard_state: log.hard_state, entries: log.since(index) });
        self.appended += record.len();
        vec![DiskOp::Append(record), DiskOp::Sync]
    }

    fn record(&mut self, value: &impl Serialize) -> Vec<u8> {
        let mut record = vec![0; HEAD];
        villein_core::wire::native::append(value, &mut record);
        let (head, body) = record.split_at_mut(HEAD);
        let length =
            u32::try_from(body.len()).expect("the store's limits keep a record below 4 GiB").to_le_bytes();
        let check = self.length_check(self.offset, length);
        self.offset += HEAD + body.len();
        self.chain = xxh64(body, self.chain);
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
        let mut after = *self;
        let body = after.next_unchecked(file).filter(|body| xxh64(body, self.chain) == after.chain)?;
        *self = after;
        Some(body)
    }

    /// The same, even if its checksum is wrong.
    fn next_unchecked<'a>(&mut self, file: &'a [u8]) -> Option<&'a [u8]> {
        let length = self.length_at(file, self.offset)?;
        let (sum, rest) = file[self.offset + HEAD / 2..].split_first_chunk()?;
        let body = rest.get(..length)?;

        self.offset += HEAD + length;
        self.chain = u64::from_le_bytes(*sum);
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
        Some([format, first @ ..]) if is_supported(LogVersion(*format)) => {
            replay(first, Cursor { format: LogVersion(*format), ..cursor }, file).ok_or(Unreadable::Damaged)
        }
        Some([format, ..]) => Err(Unreadable::Format(*format)),
        _ => Err(Unreadable::Damaged),
    }
}

/// Reads the keys of a file as far as it is intact, including those of entries that are not known to be committed.
pub fn salvage(file: &[u8]) -> Result<Salvage, Unreadable> {
    let mut cursor = Cursor::default();
    // Most keys are in the first record, so a single flipped bit would otherwise cost them all.
    let is_first_intact = Cursor::default().next(file).is_some();
    let (format, first) = match cursor.next_unchecked(file) {
        Some([format, first @ ..]) if is_supported(LogVersion(*format)) => (LogVersion(*format), first),
        Some([format, ..]) if is_first_intact => return Err(Unreadable::Format(*format)),
        _ => return Err(Unreadable::Damaged),
    };
    cursor.format = format;
    let (_, mut log) = begin(first, &mut cursor).ok_or(Unreadable::Damaged)?;
    let is_whole = add_batches(&mut log, &mut cursor, file).is_some();
    log.apply(u64::MAX);
    let keys = log.state.map_or_default(|state| state.data.into_entries());
    Ok(Salvage { keys, is_first_intact, lost_from: (!is_whole).then_some(cursor.offset) })
}

/// Returns `None` if the file is damaged.
fn replay(first: &[u8], mut cursor: Cursor, file: &[u8]) -> Option<(Header, Log)> {
    let (header, mut log) = begin(first, &mut cursor)?;
    add_batches(&mut log, &mut cursor, file)?;
    log.apply(log.hard_state.commit);
    Some((header, log))
}

/// Decodes the first record.
fn begin(first: &[u8], cursor: &mut Cursor) -> Option<(Header, Log)> {
    let (FirstRecord { salt, header, snapshot, batch }, rest) = postcard::take_from_bytes(first).ok()?;
    let version = if cursor.format == LogVersion::FIRST {
        LogVersion::FIRST
    } else {
        postcard::from_bytes(rest).ok()?
    };
    if header.id == 0 {
        return None;
    }
    cursor.salt = salt;
    let mut log = Log::default();
    if let Some(state) = snapshot {
        log.install(state.complete(version)?);
    }
    add(&mut log, batch)?;
    Some((header, log))
}

/// Adds all further records. Returns `None` if one is damaged; the log then has those before it.
fn add_batches(log: &mut Log, cursor: &mut Cursor, file: &[u8]) -> Option<()> {
    while let Some(body) = cursor.next(file) {
        add(log, postcard::from_bytes(body).ok()?)?;
    }
    // A bad record that is followed by another was synced, so its entries may have been acknowledged.
    (!cursor.is_followed(file)).then_some(())
}

/// Returns `None` if no replica can have written this batch after those of the log. So no file reaches an assertion of [`Log`].
fn add(log: &mut Log, Batch { hard_state, entries }: Batch<Vec<Entry>>) -> Option<()> {
    if let Some(first) = entries.first() {
        let replaces_committed = first.index <= log.hard_state.commit;
        let leaves_gap = first.index > log.position().index + 1;
        if log.state.is_none()
            || replaces_committed
            || leaves_gap
            || !Entry::are_valid(&entries, first.index - 1)
        {
            return None;
        }
        log.append(entries);
    }
    let possible_commits = log.hard_state.commit..=log.position().index;
    if !possible_commits.contains(&hard_state.commit) {
        return None;
    }
    log.hard_state = hard_state;
    Some(())
}
