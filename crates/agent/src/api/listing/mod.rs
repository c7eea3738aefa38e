//! Responses that list the cluster or the store. Encoding one at once could stall the agent for longer than a lease tolerates.
//!
//! A [`List`] takes a snapshot when it is asked for, and encodes that in [`Step`]s. Each client has a [`Reader`], and gets its
//! next piece when it has read the previous one. The first step follows the request at once. All others wait for a tick, so
//! every other input comes before them.
//!
//! Invariants: a response shows one moment, however long its transfer takes. An input does at most two steps for each protocol.
//! Readers of one list share its snapshot and its recent pieces, and one that stops holds only the snapshot.

pub(super) mod by_service;
mod step;
#[cfg(test)]
mod tests;

pub(super) use self::step::{Frame, Layout, Step};

use self::step::Position;
use crate::cx::buffers::Shared;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Debug;
use std::sync::Arc;
use villein_core::time::{Duration, Instant};
use villein_model::limits::{STEP_BYTES, STEP_WORK};

/// Bytes of encoded pieces that each protocol keeps, and again of the snapshots that nobody reads. Clients that are further
/// apart than this encode their pieces themselves.
const LISTING_CACHE_BYTES: usize = 8 << 20;

/// Bytes at the beginning of a list that are kept for a later client. The rest is kept only while several clients read it.
const LISTING_KEPT_BYTES: usize = 2 << 20;

/// Interval after which a list that no client has asked for is dropped.
const LISTING_SWEEP: Duration = Duration::from_secs(5);

/// The lists of one protocol.
pub(crate) trait List: Debug {
    /// All that decides the bytes, beside the state of the cluster.
    type Key: Clone + Debug + Ord;

    /// Bytes of snapshots above which a new list displaces those that nobody reads.
    const KEPT_BYTES: usize = LISTING_CACHE_BYTES;

    /// Does one step. Returns whether the list ends with it.
    fn step(&mut self, step: &mut Step) -> bool;

    /// Bytes that its snapshot and its key take, roughly.
    fn weight(&self) -> usize;
}

/// Numbers that change whenever the state behind a key does.
pub(crate) type Version = [u64; 2];

/// The lists that are being read or may be asked for again.
#[derive(Debug)]
pub(crate) struct Listings<L: List> {
    lists: BTreeMap<u64, Entry<L>>,
    last_id: u64,
    /// The list that the next request with each key gets, unless its version has passed.
    current: BTreeMap<L::Key, (Version, u64)>,
    /// All other lists. They end with their last reader.
    transient: BTreeSet<u64>,
    /// Sum of the weights of all lists.
    weight: usize,
    pieces: Pieces,
    /// The connections that wait for a step, and the one whose turn it is.
    waiting: VecDeque<u64>,
    turn: Option<u64>,
    /// Work that the present input has done.
    work: usize,
    sweep: Option<Instant>,
}

#[derive(Debug)]
struct Entry<L> {
    list: L,
    /// Each reader has a copy, so its count says how many there are.
    snapshot: Arc<Shared>,
    /// Whether a client has asked for it since the last sweep.
    is_used: bool,
}

/// The place of one client in a list.
#[derive(Debug)]
pub(crate) struct Reader {
    list: u64,
    position: Position,
    is_new: bool,
    snapshot: Arc<Shared>,
}

/// The bytes of one step, which may be none.
#[derive(Clone, Debug)]
pub(crate) struct Piece {
    pub(crate) bytes: Arc<[u8]>,
    pub(crate) is_last: bool,
    end: Position,
}

/// Recently encoded pieces, by their list and their beginning.
#[derive(Debug, Default)]
struct Pieces {
    all: BTreeMap<(u64, Position), Piece>,
    oldest_first: VecDeque<(u64, Position)>,
    bytes: usize,
}

impl<L: List> Default for Listings<L> {
    fn default() -> Self {
        Listings {
            lists: BTreeMap::new(),
            last_id: 0,
            current: BTreeMap::new(),
            transient: BTreeSet::new(),
            weight: 0,
            pieces: Pieces::default(),
            waiting: VecDeque::new(),
            turn: None,
            work: 0,
            sweep: None,
        }
    }
}

impl<L: List> Listings<L> {
    /// Begins to read the list with this key. `snapshot` makes it, unless this version is at hand.
    pub(crate) fn open(&mut self, key: L::Key, version: Version, snapshot: impl FnOnce() -> L) -> Reader {
        match self.current.get(&key) {
            Some(&(known, id)) if known == version => return self.reader(id),
            Some(&(_, outdated)) => {
                self.current.remove(&key);
                self.transient.insert(outdated);
            }
            None => {}
        }

        let id = self.insert(snapshot);
        self.current.insert(key, (version, id));
        self.reader(id)
    }

    /// Begins to read a list that is not kept for later clients. It joins the readers of one that `is_same` accepts.
    pub(crate) fn share(&mut self, is_same: impl Fn(&L) -> bool, snapshot: impl FnOnce() -> L) -> Reader {
        let known = self.transient.iter().copied().find(|id| is_same(&self.lists[id].list));
        let id = known.unwrap_or_else(|| self.insert(snapshot));
        self.transient.insert(id);
        self.reader(id)
    }

    /// Makes room first, so that the memory of old snapshots serves the new one.
    fn insert(&mut self, snapshot: impl FnOnce() -> L) -> u64 {
        self.drop_transient();
        if self.weight > L::KEPT_BYTES {
            self.drop_current(|entry| !entry.has_readers());
        }

        // A snapshot costs about one look at an element for each of its cache lines.
        let list = snapshot();
        let bytes = list.weight() + size_of::<Entry<L>>();
        self.work += bytes / 64;
        self.weight += bytes;
        self.last_id += 1;
        self.lists.insert(self.last_id, Entry { list, snapshot: Arc::new(Shared { bytes }), is_used: true });
        self.last_id
    }

    fn reader(&mut self, id: u64) -> Reader {
        let entry = self.lists.get_mut(&id).expect("an indexed list exists");
        entry.is_used = true;
        Reader { list: id, position: Position::default(), is_new: true, snapshot: entry.snapshot.clone() }
    }

    /// The next piece for a client that has room for it. Without one, the connection gets a [turn](Listings::next_turn) later.
    pub(crate) fn next(&mut self, conn: u64, reader: &mut Reader) -> Option<Piece> {
        let is_due = std::mem::take(&mut reader.is_new) || self.turn == Some(conn);
        if !is_due || !self.has_time() {
            self.postpone(conn);
            return None;
        }

        let known = self.pieces.all.get(&(reader.list, reader.position)).cloned();
        let piece = known.unwrap_or_else(|| self.step(reader));
        // Even a known piece is copied and written.
        self.work += 1 + piece.bytes.len() * (STEP_WORK / 16) / STEP_BYTES;
        reader.position = piece.end;
        if piece.is_last && self.transient.contains(&reader.list) && reader.is_alone() {
            self.transient.remove(&reader.list);
            self.remove(reader.list);
        }
        Some(piece)
    }

    fn step(&mut self, reader: &Reader) -> Piece {
        let entry = self.lists.get_mut(&reader.list).expect("a list outlives its readers");
        let mut step = Step::new(reader.position);
        let is_last = entry.list.step(&mut step);
        self.work += step.work();

        let piece = Piece { end: step.position(), bytes: step.bytes.into(), is_last };
        let is_kept = !self.transient.contains(&reader.list) && reader.position.offset < LISTING_KEPT_BYTES;
        // A step that only prepares ends where it began, and its result is in the list.
        if (is_kept || !reader.is_alone()) && (is_last || piece.end != reader.position) {
            self.pieces.insert((reader.list, reader.position), piece.clone());
        }
        piece
    }

    /// Gives a connection a [turn](Listings::next_turn) later, for its next piece or its next request.
    pub(crate) fn postpone(&mut self, conn: u64) {
        if !self.waiting.contains(&conn) {
            self.waiting.push_back(conn);
        }
    }

    /// Uses up the time of the present input, after a request that may have been costly.
    pub(crate) fn use_up_time(&mut self) {
        self.work = self.work.max(STEP_WORK);
    }

    /// Whether the present input may do more work for lists.
    pub(crate) fn has_time(&self) -> bool {
        self.work < STEP_WORK
    }

    /// The connection that gets its next piece now. Only a tick asks for it.
    pub(crate) fn next_turn(&mut self) -> Option<u64> {
        self.turn = if self.has_time() { self.waiting.pop_front() } else { None };
        self.turn
    }

    /// Gives the next input its own time, and drops the lists that nobody asks for any more.
    pub(crate) fn end_input(&mut self, now: Instant) {
        self.work = 0;
        self.turn = None;
        if self.sweep.take_if(|at| *at <= now).is_some() {
            self.drop_transient();
            self.drop_current(|entry| !std::mem::take(&mut entry.is_used) && !entry.has_readers());
            self.pieces.oldest_first.retain(|key| self.pieces.all.contains_key(key));
        }
        if !self.lists.is_empty() {
            self.sweep.get_or_insert(now + LISTING_SWEEP);
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        if self.waiting.is_empty() { self.sweep } else { Some(Instant::ORIGIN) }
    }

    fn drop_transient(&mut self) {
        for id in std::mem::take(&mut self.transient) {
            if self.lists[&id].has_readers() {
                self.transient.insert(id);
            } else {
                self.remove(id);
            }
        }
    }

    fn drop_current(&mut self, is_dropped: fn(&mut Entry<L>) -> bool) {
        for (key, (version, id)) in std::mem::take(&mut self.current) {
            if is_dropped(self.lists.get_mut(&id).expect("an indexed list exists")) {
                self.remove(id);
            } else {
                self.current.insert(key, (version, id));
            }
        }
    }

    fn remove(&mut self, id: u64) {
        let entry = self.lists.remove(&id).expect("a list is removed once");
        self.weight -= entry.snapshot.bytes;
        self.pieces.remove_list(id);
    }
}

impl<L> Entry<L> {
    fn has_readers(&self) -> bool {
        Arc::strong_count(&self.snapshot) > 1
    }
}

impl Reader {
    /// The memory that it holds together with the other readers of its list.
    pub(crate) fn snapshot(&self) -> &Arc<Shared> {
        &self.snapshot
    }

    fn is_alone(&self) -> bool {
        Arc::strong_count(&self.snapshot) == 2
    }
}

impl Piece {
    fn weight(&self) -> usize {
        self.bytes.len() + 2 * size_of::<((u64, Position), Piece)>()
    }
}

impl Pieces {
    fn insert(&mut self, key: (u64, Position), piece: Piece) {
        self.bytes += piece.weight();
        self.all.insert(key, piece);
        self.oldest_first.push_back(key);
        while self.bytes > LISTING_CACHE_BYTES
            && let Some(oldest) = self.oldest_first.pop_front()
        {
            self.remove(oldest);
        }
    }

    fn remove_list(&mut self, id: u64) {
        let own = (id, Position::default())..(id + 1, Position::default());
        for key in self.all.range(own).map(|(key, _)| *key).collect::<Vec<_>>() {
            self.remove(key);
        }
    }

    fn remove(&mut self, key: (u64, Position)) {
        self.bytes -= self.all.remove(&key).map_or(0, |piece| piece.weight());
    }
}
