//! The keys, the sessions and their locks.
//!
//! Invariant: within one log, the index of a scope rises with each change in it, and never falls.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use villein_core::internal::store::kv::{
    Change, Entry, Error, Item, Limit, Query, Scope, Session, SessionId, Usage, limits,
};
use villein_core::text::Text;
use villein_core::time::Duration;

/// Deleted keys that are remembered. Forgetting some only raises the indexes of other prefixes.
pub(super) const TOMBSTONES: usize = 4096;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Data {
    pub(super) entries: BTreeMap<Text, Entry>,
    /// Of their keys and values.
    bytes: usize,
    /// When keys were deleted, and the last deletion that is forgotten.
    tombstones: BTreeMap<Text, u64>,
    floor: u64,
    pub(super) sessions: BTreeMap<SessionId, Session>,
    sessions_index: u64,
    locks: BTreeSet<(SessionId, Text)>,
    /// The lock delays by the index at which they began, and the keys in each.
    pub(super) delays: BTreeMap<u64, Duration>,
    pub(super) delayed: BTreeMap<Text, u64>,
}

impl Data {
    /// Continues in a new log. Any key may have been lost before it.
    pub(crate) fn restart(&mut self, index: u64) {
        (self.floor, self.sessions_index) = (index, index);
    }

    pub(crate) fn usage(&self) -> Usage {
        Usage { keys: self.entries.len(), bytes: self.bytes, sessions: self.sessions.len() }
    }

    pub(super) fn index(&self, scope: &Scope) -> u64 {
        match scope {
            Scope::Key(key) => self.entries.get(key).map_or_else(
                || self.tombstones.get(key).map_or(self.floor, |index| self.floor.max(*index)),
                |entry| entry.modify_index,
            ),
            Scope::Tree(prefix) => {
                let changed = below(&self.entries, prefix).map(|(_, entry)| entry.modify_index);
                changed
                    .chain(below(&self.tombstones, prefix).map(|(_, index)| *index))
                    .fold(self.floor, u64::max)
            }
            Scope::Sessions => self.sessions_index,
        }
    }

    pub(super) fn read(&self, query: &Query) -> Result<Vec<Item>, Error> {
        let session = |session: &Session| Item::Session(session.clone().into());
        Ok(match query {
            Query::Get(Scope::Key(key)) => self.entries.get_key_value(key).map(item).into_iter().collect(),
            Query::Get(Scope::Tree(prefix)) => below(&self.entries, prefix).map(item).collect(),
            Query::Get(Scope::Sessions) => self.sessions.values().map(session).collect(),
            Query::Session(id) => self.sessions.get(id).map(session).into_iter().collect(),
            Query::Names { prefix, separator } => {
                let mut names: Vec<&[u8]> =
                    below(&self.entries, prefix).map(|(key, _)| name(key, prefix.len(), separator)).collect();
                names.dedup();
                let blank = Entry::default();
                names.into_iter().map(|name| Item::Key(name.into(), blank.clone())).collect()
            }
            Query::Transaction(ops) => return self.inspect(ops),
        })
    }

    /// Applies the entry with this index, and adds what it has changed to `changed`.
    pub(crate) fn write(
        &mut self,
        change: &Change,
        index: u64,
        changed: &mut Vec<Scope>,
    ) -> Result<Vec<Item>, Error> {
        match change {
            Change::Transaction(ops) => self.transact(ops, index, changed),
            Change::CreateSession(_) if self.sessions.len() >= limits::SESSIONS => {
                Err(Error::Exceeds(Limit::Sessions))
            }
            Change::CreateSession(session) => {
                let lock_delay = session.lock_delay.min(limits::LOCK_DELAY);
                let session = Session { lock_delay, index, ..Session::clone(session) };
                self.sessions.insert(session.id, session.clone());
                self.sessions_index = index;
                changed.push(Scope::Sessions);
                Ok(vec![Item::Session(session.into())])
            }
            Change::DestroySession(id) => {
                self.end_session(*id, index, changed);
                Ok(Vec::new())
            }
        }
    }

    pub(crate) fn end_session(&mut self, id: SessionId, index: u64, changed: &mut Vec<Scope>) {
        let Some(session) = self.sessions.remove(&id) else { return };
        self.sessions_index = index;
        changed.push(Scope::Sessions);
        let held = self.locks.range((id, Text::default())..).take_while(|(holder, _)| *holder == id);
        for key in held.map(|(_, key)| key.clone()).collect::<Vec<_>>() {
            let kept = self.entries.get(&key).filter(|_| !session.deletes).cloned();
            self.replace(&key, kept.map(|entry| Entry { session: None, modify_index, ..entry }));
            if !session.lock_delay.is_zero() {
                self.delays.insert(index, session.lock_delay);
                self.delayed.insert(key.clone(), index);
            }
            self.record(key, index, changed);
        }
    }

    pub(crate) fn end_delay(&mut self, began: u64) {
        self.delays.remove(&began);
        self.delayed.retain(|_, index| *index != began);
    }

    /// Sets or removes an entry, and returns the one before. Putting that back undoes it.
    pub(super) fn replace(&mut self, key: &Text, entry: Option<Entry>) -> Option<Entry> {
        let size = |entry: &Option<Entry>| entry.as_ref().map_or(0, |entry| key.len() + entry.value.len());
        let lock = |entry: &Option<Entry>| Some((**entry.as_ref()?.session.as_ref()?, key.clone()));
        let (added, new_lock) = (size(&entry), lock(&entry));
        let old = match entry {
            Some(entry) => self.entries.insert(key.clone(), entry),
            None => self.entries.remove(key),
        };
        self.bytes = self.bytes.saturating_sub(size(&old)).saturating_add(added);
        if let Some(lock) = lock(&old) {
            self.locks.remove(&lock);
        }
        self.locks.extend(new_lock);
        old
    }

    /// Makes the change of a key final.
    pub(super) fn record(&mut self, key: Text, index: u64, changed: &mut Vec<Scope>) {
        if self.entries.contains_key(&key) {
            self.tombstones.remove(&key);
        } else {
            self.tombstones.insert(key.clone(), index);
        }
        if self.tombstones.len() > TOMBSTONES {
            let mut indexes: Vec<u64> = self.tombstones.values().copied().collect();
            self.floor = self.floor.max(*indexes.select_nth_unstable(TOMBSTONES / 2).1);
            self.tombstones.retain(|_, index| *index > self.floor);
        }
        changed.push(Scope::Key(key));
    }
}

pub(super) fn below<'a, T>(
    map: &'a BTreeMap<Text, T>,
    prefix: &'a [u8],
) -> impl Iterator<Item = (&'a Text, &'a T)> {
    map.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded))
        .take_while(move |(key, _)| key.starts_with(prefix))
}

pub(super) fn item((key, entry): (&Text, &Entry)) -> Item {
    Item::Key(key.clone(), entry.clone())
}

/// A key up to and including its first separator after `start`.
fn name<'a>(key: &'a [u8], start: usize, separator: &[u8]) -> &'a [u8] {
    let found = key[start..].windows(separator.len().max(1)).position(|part| part == separator);
    found.map_or(key, |at| &key[..start + at + separator.len()])
}
