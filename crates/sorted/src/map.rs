//! A map that keeps its entries in order, in a list of short vectors.
//!
//! A lookup is two binary searches. An insertion or a removal also moves the entries of one chunk, and the list of chunks
//! changes only when one is split or merged.
//!
//! Invariant: two neighbouring chunks have more than `MERGED_MAX` entries together, and only a sole chunk may be empty.

use crate::entry::{Entry, OccupiedEntry, VacantEntry};
use crate::iter::{IntoIter, IntoKeys, Iter, IterMut, Keys, Range, Values, ValuesMut};
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::{Bound, Index, RangeBounds};

/// The most entries in a chunk. A map of 5,000 hosts then has about as many chunks as a chunk has entries.
pub(crate) const CHUNK_MAX: usize = 64;

/// Neighbours with at most this many entries are merged, so that memory follows the number of entries.
pub(crate) const MERGED_MAX: usize = CHUNK_MAX / 2;

/// A replacement for `BTreeMap` with up to tens of thousands of entries. Each method does what its namesake there does.
#[derive(Clone)]
pub struct SortedMap<K, V> {
    pub(crate) chunks: Vec<Vec<(K, V)>>,
    len: usize,
}

/// Where an entry is, or would be inserted. `index` equals the length of its chunk only at the end of the map.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub(crate) chunk: usize,
    pub(crate) index: usize,
}

impl Position {
    pub(crate) const START: Position = Position { chunk: 0, index: 0 };
}

impl<K, V> SortedMap<K, V> {
    /// An empty map, which does not allocate.
    pub const fn new() -> Self {
        SortedMap { chunks: Vec::new(), len: 0 }
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no entries.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Removes all entries, and frees their memory.
    pub fn clear(&mut self) {
        *self = SortedMap::new();
    }

    /// The entries, in the order of their keys.
    pub fn iter(&self) -> Iter<'_, K, V> {
        Iter {
            range: Range { chunks: &self.chunks, front: Position::START, back: self.end() },
            len: self.len,
        }
    }

    /// The entries with mutable values, in the order of their keys.
    pub fn iter_mut(&mut self) -> IterMut<'_, K, V> {
        IterMut { chunk: [].iter_mut(), rest: self.chunks.iter_mut() }
    }

    /// The keys, in order.
    pub fn keys(&self) -> Keys<'_, K, V> {
        Keys(self.iter())
    }

    /// The values, in the order of their keys.
    pub fn values(&self) -> Values<'_, K, V> {
        Values(self.iter())
    }

    /// The mutable values, in the order of their keys.
    pub fn values_mut(&mut self) -> ValuesMut<'_, K, V> {
        ValuesMut(self.iter_mut())
    }

    /// Takes the keys, in order.
    pub fn into_keys(self) -> IntoKeys<K, V> {
        IntoKeys(self.into_iter())
    }

    /// Takes the values, in the order of their keys.
    pub fn into_values(self) -> impl DoubleEndedIterator<Item = V> + ExactSizeIterator {
        self.into_iter().map(|(_, value)| value)
    }

    /// The entry with the lowest key.
    pub fn first_key_value(&self) -> Option<(&K, &V)> {
        self.iter().next()
    }

    /// The entry with the highest key.
    pub fn last_key_value(&self) -> Option<(&K, &V)> {
        self.iter().next_back()
    }

    /// The entry with the lowest key, for changing or removing it.
    pub fn first_entry(&mut self) -> Option<OccupiedEntry<'_, K, V>> {
        if self.is_empty() { None } else { Some(OccupiedEntry { map: self, at: Position::START }) }
    }

    /// Removes the entry with the lowest key.
    pub fn pop_first(&mut self) -> Option<(K, V)> {
        if self.is_empty() { None } else { Some(self.remove_at(Position::START)) }
    }

    /// Removes the entry with the highest key.
    pub fn pop_last(&mut self) -> Option<(K, V)> {
        let Position { chunk, index } = self.end();
        Some(self.remove_at(Position { chunk, index: index.checked_sub(1)? }))
    }

    /// Keeps only the entries that `keep` accepts. It sees them in order.
    pub fn retain(&mut self, mut keep: impl FnMut(&K, &mut V) -> bool) {
        self.sweep(&mut |key, value| !keep(key, value), &mut |_| ());
    }

    /// Removes the entries that `is_taken` selects, and returns them in order. Unlike `extract_if`, it is not lazy.
    pub fn take_if(&mut self, mut is_taken: impl FnMut(&K, &mut V) -> bool) -> Vec<(K, V)> {
        let mut taken = Vec::new();
        self.sweep(&mut is_taken, &mut |entry| taken.push(entry));
        taken
    }

    /// With `dyn`, all callers share one copy of this function.
    fn sweep(&mut self, is_removed: &mut dyn FnMut(&K, &mut V) -> bool, removed: &mut dyn FnMut((K, V))) {
        let mut at = Position::START;
        while at.chunk < self.chunks.len() {
            let chunk = &mut self.chunks.as_mut_slice()[at.chunk];
            if at.index == chunk.len() {
                let has_merged = self.merge_into_previous(at.chunk);
                at = Position { chunk: at.chunk + usize::from(!has_merged), index: 0 };
                continue;
            }

            let (key, value) = &mut chunk.as_mut_slice()[at.index];
            if is_removed(key, value) {
                self.len -= 1;
                removed(chunk.remove(at.index));
            } else {
                at.index += 1;
            }
        }
    }

    fn end(&self) -> Position {
        match self.chunks.as_slice() {
            [] => Position::START,
            [before @ .., last] => Position { chunk: before.len(), index: last.len() },
        }
    }

    // Indexing a slice is built into the compiler, while indexing a vector instantiates several functions.
    pub(crate) fn at(&self, at: Position) -> &(K, V) {
        &self.chunks.as_slice()[at.chunk].as_slice()[at.index]
    }

    pub(crate) fn value_at(&mut self, at: Position) -> &mut V {
        &mut self.chunks.as_mut_slice()[at.chunk].as_mut_slice()[at.index].1
    }

    pub(crate) fn insert_at(&mut self, mut at: Position, key: K, value: V) -> &mut V {
        if self.chunks.is_empty() {
            self.chunks.insert(0, Vec::new());
        }

        // Splitting before the insertion keeps the chunk's capacity from doubling once more.
        let chunk = &mut self.chunks.as_mut_slice()[at.chunk];
        if chunk.len() == CHUNK_MAX {
            const HALF: usize = CHUNK_MAX / 2;
            let upper = chunk.split_off(HALF);
            self.chunks.insert(at.chunk + 1, upper);
            if at.index > HALF {
                at = Position { chunk: at.chunk + 1, index: at.index - HALF };
            }
        }

        self.chunks.as_mut_slice()[at.chunk].insert(at.index, (key, value));
        self.len += 1;
        self.value_at(at)
    }

    pub(crate) fn remove_at(&mut self, at: Position) -> (K, V) {
        let entry = self.chunks.as_mut_slice()[at.chunk].remove(at.index);
        self.len -= 1;
        self.merge_into_previous(at.chunk + 1);
        self.merge_into_previous(at.chunk);
        entry
    }

    /// Merges a chunk with the one before it if the invariant demands that, and returns whether it did.
    fn merge_into_previous(&mut self, chunk: usize) -> bool {
        let chunks = self.chunks.as_slice();
        if chunk == 0 || chunk == chunks.len() {
            return false;
        }

        let (previous, own) = (chunks[chunk - 1].len(), chunks[chunk].len());
        if previous > 0 && own > 0 && previous + own > MERGED_MAX {
            return false;
        }

        let mut entries = self.chunks.remove(chunk);
        self.chunks.as_mut_slice()[chunk - 1].append(&mut entries);
        true
    }
}

impl<K: Ord, V> SortedMap<K, V> {
    /// The value of a key.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let Ok(at) = self.search(key) else { return None };
        Some(&self.at(at).1)
    }

    /// The mutable value of a key.
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        let Ok(at) = self.search(key) else { return None };
        Some(self.value_at(at))
    }

    /// The stored key that equals `key`, and its value.
    pub fn get_key_value<Q: Ord + ?Sized>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        let Ok(at) = self.search(key) else { return None };
        let (key, value) = self.at(at);
        Some((key, value))
    }

    /// Whether the key has a value.
    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.search(key).is_ok()
    }

    /// Sets the value of a key, and returns the previous value. A stored key that is equal stays.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        match self.search(&key) {
            Ok(at) => Some(std::mem::replace(self.value_at(at), value)),
            Err(at) => {
                self.insert_at(at, key, value);
                None
            }
        }
    }

    /// The place of a key, whether or not it has a value.
    pub fn entry(&mut self, key: K) -> Entry<'_, K, V> {
        match self.search(&key) {
            Ok(at) => Entry::Occupied(OccupiedEntry { map: self, at }),
            Err(at) => Entry::Vacant(VacantEntry { map: self, at, key }),
        }
    }

    /// Removes a key, and returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let Ok(at) = self.search(key) else { return None };
        Some(self.remove_at(at).1)
    }

    /// Removes a key, and returns the stored key and its value.
    pub fn remove_entry<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<(K, V)>
    where
        K: Borrow<Q>,
    {
        let Ok(at) = self.search(key) else { return None };
        Some(self.remove_at(at))
    }

    /// The entries whose keys are within the bounds, in order. There are none if the bounds are reversed.
    pub fn range(&self, bounds: impl RangeBounds<K>) -> Range<'_, K, V> {
        let before = |key: &K| self.search(key).unwrap_or_else(|at| at);
        let after = |key: &K| self.search(key).map_or_else(|at| at, |at| successor(&self.chunks, at));
        let front = match bounds.start_bound() {
            Bound::Included(key) => before(key),
            Bound::Excluded(key) => after(key),
            Bound::Unbounded => Position::START,
        };
        let back = match bounds.end_bound() {
            Bound::Included(key) => after(key),
            Bound::Excluded(key) => before(key),
            Bound::Unbounded => self.end(),
        };
        Range { chunks: &self.chunks, front, back: back.max(front) }
    }

    /// Like `insert`, but a stored key that is equal is replaced too.
    pub(crate) fn replace(&mut self, key: K, value: V) {
        match self.search(&key) {
            Ok(at) => self.chunks.as_mut_slice()[at.chunk].as_mut_slice()[at.index] = (key, value),
            Err(at) => _ = self.insert_at(at, key, value),
        }
    }

    /// Where the key is, or else where it belongs. The standard binary search would instantiate a dozen functions.
    fn search<Q: Ord + ?Sized>(&self, key: &Q) -> Result<Position, Position>
    where
        K: Borrow<Q>,
    {
        let chunks = self.chunks.as_slice();
        if self.len == 0 {
            return Err(Position::START);
        }

        // Find the first chunk that does not end below the key, or else the last chunk.
        let (mut chunk, mut last) = (0, chunks.len() - 1);
        while chunk < last {
            let middle = chunk + (last - chunk) / 2;
            let entries = chunks[middle].as_slice();
            match key.cmp(entries[entries.len() - 1].0.borrow()) {
                Ordering::Greater => chunk = middle + 1,
                _ => last = middle,
            }
        }

        let entries = chunks[chunk].as_slice();
        let (mut index, mut end) = (0, entries.len());
        while index < end {
            let middle = index + (end - index) / 2;
            match key.cmp(entries[middle].0.borrow()) {
                Ordering::Greater => index = middle + 1,
                Ordering::Equal => return Ok(Position { chunk, index: middle }),
                Ordering::Less => end = middle,
            }
        }
        Err(Position { chunk, index })
    }
}

/// The position after that of an entry.
#[inline]
pub(crate) fn successor<T>(chunks: &[Vec<T>], Position { chunk, index }: Position) -> Position {
    if index + 1 == chunks[chunk].len() && chunk + 1 < chunks.len() {
        Position { chunk: chunk + 1, index: 0 }
    } else {
        Position { chunk, index: index + 1 }
    }
}

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> Self {
        SortedMap::new()
    }
}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SortedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for SortedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && self.iter().zip(other).all(|(one, other)| one == other)
    }
}

impl<K: Eq, V: Eq> Eq for SortedMap<K, V> {}

impl<K: PartialOrd, V: PartialOrd> PartialOrd for SortedMap<K, V> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        self.iter().partial_cmp(other)
    }
}

impl<K: Ord, V: Ord> Ord for SortedMap<K, V> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.iter().cmp(other)
    }
}

impl<K: Hash, V: Hash> Hash for SortedMap<K, V> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.len.hash(state);
        for entry in self {
            entry.hash(state);
        }
    }
}

impl<K: Ord + Borrow<Q>, Q: Ord + ?Sized, V> Index<&Q> for SortedMap<K, V> {
    type Output = V;

    fn index(&self, key: &Q) -> &V {
        self.get(key).expect("the map has the key")
    }
}

impl<K: Ord, V> Extend<(K, V)> for SortedMap<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

/// Of equal keys, the last one stays. That matters for names that compare equal in different spellings.
impl<K: Ord, V> FromIterator<(K, V)> for SortedMap<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = SortedMap::new();
        for (key, value) in entries {
            map.replace(key, value);
        }
        map
    }
}

impl<K: Ord, V, const N: usize> From<[(K, V); N]> for SortedMap<K, V> {
    fn from(entries: [(K, V); N]) -> Self {
        entries.into_iter().collect()
    }
}

impl<K, V> IntoIterator for SortedMap<K, V> {
    type Item = (K, V);
    type IntoIter = IntoIter<K, V>;

    fn into_iter(mut self) -> IntoIter<K, V> {
        // Most maps have one chunk, and then nothing is copied.
        let mut entries = if self.chunks.is_empty() { Vec::new() } else { self.chunks.remove(0) };
        for chunk in &mut self.chunks {
            entries.append(chunk);
        }
        entries.into_iter()
    }
}

impl<'a, K, V> IntoIterator for &'a SortedMap<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = Iter<'a, K, V>;

    fn into_iter(self) -> Iter<'a, K, V> {
        self.iter()
    }
}

impl<'a, K, V> IntoIterator for &'a mut SortedMap<K, V> {
    type Item = (&'a K, &'a mut V);
    type IntoIter = IterMut<'a, K, V>;

    fn into_iter(self) -> IterMut<'a, K, V> {
        self.iter_mut()
    }
}
