//! What the disk still lacks, and the messages that wait for it.
//!
//! One batch is written at a time, and all that happens meanwhile joins the next. Invariant: a batch is complete only when the
//! disk has the term, the vote and the entries as they were when its last message was made.

use crate::file::{Cursor, DiskOp, Header};
use crate::log::{HardState, Log};
use raft::eraftpb::{Message, MessageType};
use villein_core::rng::Rng;
use villein_core::store::Position;
use villein_core::time::{Duration, Instant};

/// Messages that wait for the disk. The engine repeats those that are dropped.
const HELD: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct Writes {
    cursor: Cursor,
    in_flight: Option<InFlight>,
    next: Batch,
    /// The log's hard state and last entry as they are on the disk, or on their way to it.
    submitted: HardState,
    submitted_position: Position,
    /// The term that is known to be on the disk.
    synced_term: u64,
    last_write_time: Duration,
}

#[derive(Debug)]
struct InFlight {
    batch: Batch,
    since: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Batch {
    extent: Extent,
    /// The engine's number for the last `Ready` in it, and the term at that time.
    pub(super) ready: u64,
    term: u64,
    pub(super) messages: Vec<Message>,
}

/// What a batch must store. Each includes the later ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Extent {
    WholeFile,
    /// The entries from this index on.
    Entries(u64),
    HardState,
    #[default]
    Nothing,
}

/// How the next batch has begun.
pub(super) enum Begun {
    Writing(Vec<DiskOp>),
    /// The disk has all that its messages need.
    Complete(Batch),
}

impl Batch {
    pub(super) fn has_written_whole_file(&self) -> bool {
        self.extent == Extent::WholeFile
    }
}

impl Writes {
    /// Begins by rewriting the file. After a crash or a failed sync, what was read from it may be only in the page cache.
    pub(super) fn open(header: &Header, log: &Log, salt: u64, now: Instant) -> (Writes, Vec<DiskOp>) {
        let mut writes = Writes::default();
        let ops = writes.cursor.rewrite(header, log, salt);
        writes.submit(Batch { extent: Extent::WholeFile, ..Batch::default() }, log, now);
        (writes, ops)
    }

    /// A new log has replaced the old one, so nothing that waits for the disk means anything.
    pub(super) fn restart(&mut self) {
        if let Some(in_flight) = &mut self.in_flight {
            in_flight.batch = Batch::default();
        }
        self.next = Batch { extent: Extent::WholeFile, ..Batch::default() };
        self.synced_term = 0;
    }

    /// Has the next batch store at least this.
    pub(super) fn require(&mut self, extent: Extent) {
        self.next.extent = self.next.extent.min(extent);
    }

    /// Adds a `Ready` of the engine to the next batch.
    pub(super) fn add_ready(&mut self, number: u64, term: u64) {
        assert!(number > self.next.ready, "the engine's results are stored in their order");
        self.next.ready = number;
        self.next.term = term;
    }

    /// Keeps a message until the next batch is complete.
    pub(super) fn hold(&mut self, message: Message) {
        // The engine sends nothing else to a follower until it hears what has become of its snapshot.
        if self.next.messages.len() < HELD || message.msg_type == MessageType::MsgSnapshot {
            self.next.messages.push(message);
        }
    }

    pub(super) fn synced_term(&self) -> u64 {
        self.synced_term
    }

    pub(super) fn submitted_commit(&self) -> u64 {
        self.submitted.commit
    }

    /// Whether the disk has this term and vote.
    pub(super) fn has_synced_vote(&self, hard_state: HardState) -> bool {
        let is_submitted = self.submitted.has_same_vote(hard_state);
        is_submitted && (self.in_flight.is_none() || self.synced_term == hard_state.term)
    }

    /// The time that the disk has needed for its last batch.
    pub(super) fn last_write_time(&self) -> Duration {
        self.last_write_time
    }

    /// Begins the next batch, unless the disk is busy or there is none. After `log_bytes` of batches it rewrites the file.
    pub(super) fn begin(
        &mut self,
        header: &Header,
        log: &Log,
        log_bytes: usize,
        rng: &mut Rng,
        now: Instant,
    ) -> Option<Begun> {
        let is_empty = self.next.extent == Extent::Nothing && self.next.ready == 0;
        if self.in_flight.is_some() || is_empty {
            return None;
        }
        let batch = std::mem::take(&mut self.next);
        let has_room = self.cursor.appended < log_bytes;
        let ops = match batch.extent {
            Extent::Nothing => {
                assert!(log.hard_state.has_same_vote(self.submitted), "a new term or vote is written");
                assert_eq!(log.position(), self.submitted_position, "new entries are written");
                return Some(Begun::Complete(self.complete(batch)));
            }
            Extent::HardState if has_room => self.cursor.append(log, log.position().index + 1),
            Extent::Entries(first) if has_room && self.cursor.can_append(log, first) => {
                self.cursor.append(log, first)
            }
            Extent::HardState | Extent::Entries(_) | Extent::WholeFile => {
                self.cursor.rewrite(header, log, rng.u64())
            }
        };
        self.submit(batch, log, now);
        Some(Begun::Writing(ops))
    }

    /// Returns the batch that the disk has synced.
    pub(super) fn on_written(&mut self, now: Instant) -> Option<Batch> {
        let InFlight { batch, since } = self.in_flight.take()?;
        self.last_write_time = now.since(since);
        Some(self.complete(batch))
    }

    fn submit(&mut self, batch: Batch, log: &Log, now: Instant) {
        // A reader of the file tells a torn write from damage by this.
        assert!(self.in_flight.is_none(), "a batch is written only after the one before it is synced");
        self.in_flight = Some(InFlight { batch, since: now });
        self.submitted = log.hard_state;
        self.submitted_position = log.position();
    }

    fn complete(&mut self, batch: Batch) -> Batch {
        self.synced_term = self.synced_term.max(batch.term);
        batch
    }
}
