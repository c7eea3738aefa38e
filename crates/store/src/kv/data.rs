//! The keys, the sessions and their locks.
//!
//! Invariants: within one log, the index of a scope rises with each change in it, and never falls. `bytes`, `locks` and `sum` follow
//! from the keys, which only [`Data::replace`] changes.

use crate::digest;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use villein_core::store::kv::{
    Change, Entry, Error, Item, Limit, Op, Query, Scope, Session, SessionId, Usage, limits,
};
use villein_core::text::Text;
use villein_core::time::Duration;

/// Deleted keys that are remembered. Forgetting some only raises the indexes of other prefixes.
pub(super) const TOMBSTONES: usize = 4096;

/// The work of copying an item into a result, in bytes that would take as long.
const ITEM_WEIGHT: usize = 512;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Data {
    pub(super) entries: BTreeMap<Text, Entry>,
    /// Bytes of all keys and values.
    bytes: usize,
    /// The index at which each of the recently deleted keys was deleted.
    tombstones: BTreeMap<Text, u64>,
    /// The last deletion that may be forgotten. No scope has a lower index, so forgetting never lowers one.
    floor: u64,
    pub(super) sessions: BTreeMap<SessionId, Session>,
    /// The last change of `sessions`.
    sessions_index: u64,
    /// The locked keys, by their holders.
    locks: BTreeSet<Lock>,
    /// The length of each lock delay, by the index at which it began.
    pub(super) delays: BTreeMap<u64, Duration>,
    /// The keys that cannot be locked, each with the index of its delay.
    pub(super) delayed: BTreeMap<Text, u64>,
    /// The wrapping sum of the hashes of all keys and sessions.
    #[serde(skip)]
    sum: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Lock {
    holder: SessionId,
    key: Text,
}

impl Lock {
    fn of(key: &Text, entry: &Entry) -> Option<Lock> {
        let holder = entry.session.as_deref().copied()?;
        Some(Lock { holder, key: key.clone() })
    }
}

impl Data {
    /// Whether what follows from the keys agrees with them.
    pub(crate) fn is_consistent(&self) -> bool {
        let bytes: usize = self.entries.iter().map(|(key, entry)| size(key, entry)).sum();
        let locks: BTreeSet<Lock> =
            self.entries.iter().filter_map(|(key, entry)| Lock::of(key, entry)).collect();
        bytes == self.bytes && locks == self.locks
    }

    /// Restores the sum after deserialization.
    pub(crate) fn sum_contents(&mut self) {
        let keys = self.entries.iter().map(|(key, entry)| digest::of_key(key, entry));
        self.sum = keys.chain(self.sessions.values().map(digest::of_session)).fold(0, u64::wrapping_add);
    }

    pub(crate) fn digest(&self) -> u64 {
        let [tombstones, delays, delayed] =
            [self.tombstones.len(), self.delays.len(), self.delayed.len()].map(|count| count as u64);
        digest::of_numbers(&[self.floor, self.sessions_index, tombstones, delays, delayed], self.sum)
    }

    /// Whether the keys of a later state prove another history than that of these, which are those after entry `index`.
    /// Keys that have changed since then prove nothing.
    pub(crate) fn contradicts(&self, later: &Data, index: u64) -> bool {
        let is_explained = |(key, entry): (&Text, &Entry)| {
            let own = self.entries.get(key);
            if entry.modify_index <= index {
                own == Some(entry)
            } else {
                entry.create_index > index || own.is_some_and(|own| own.create_index == entry.create_index)
            }
        };
        let is_kept_or_deleted =
            |key: &Text| later.entries.contains_key(key) || later.index(&Scope::Key(key.clone())) > index;
        !(later.entries.iter().all(is_explained) && self.entries.keys().all(is_kept_or_deleted))
    }

    /// Continues in a new log. Any key may have been lost before it.
    pub(crate) fn restart(&mut self, index: u64) {
        self.floor = index;
        self.sessions_index = index;
    }

    pub(crate) fn into_entries(self) -> BTreeMap<Text, Entry> {
        self.entries
    }

    pub(crate) fn usage(&self) -> Usage {
        Usage { keys: self.entries.len(), bytes: self.bytes, sessions: self.sessions.len() }
    }

    /// The last change within a scope. A deletion counts, or a blocking query would miss it.
    pub(super) fn index(&self, scope: &Scope) -> u64 {
        match scope {
            Scope::Key(key) => match (self.entries.get(key), self.tombstones.get(key)) {
                (Some(entry), _) => entry.modify_index,
                (None, Some(deleted)) => self.floor.max(*deleted),
                (None, None) => self.floor,
            },
            Scope::Tree(prefix) => {
                let modified = below(&self.entries, prefix).map(|(_, entry)| entry.modify_index);
                let deleted = below(&self.tombstones, prefix).map(|(_, index)| *index);
                modified.chain(deleted).fold(self.floor, u64::max)
            }
            Scope::Sessions => self.sessions_index,
        }
    }

    /// Whether the items that a query goes through weigh more than this. It stops counting there.
    pub(super) fn is_heavier(&self, query: &Query, weight_max: usize) -> bool {
        let mut weight = 0;
        let mut exceeds = |bytes: usize| {
            weight += ITEM_WEIGHT + bytes;
            weight > weight_max
        };
        let scope_exceeds = |scope: Scope| match scope {
            Scope::Key(key) => self.entries.get(&key).is_some_and(|entry| exceeds(size(&key, entry))),
            Scope::Tree(prefix) => {
                below(&self.entries, &prefix).any(|(key, entry)| exceeds(size(key, entry)))
            }
            Scope::Sessions => self.sessions.values().any(|session| exceeds(session.name.len())),
        };
        let scopes = match query {
            Query::Session(_) => Vec::new(),
            Query::Transaction(ops) => ops.iter().map(Op::scope).collect(),
            Query::Get(_) | Query::Names { .. } => vec![query.scope()],
        };
        scopes.into_iter().any(scope_exceeds)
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
                self.replace_session(session.id, Some(session.clone()));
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

    /// Removes a session, and releases or deletes the keys that it holds.
    pub(crate) fn end_session(&mut self, id: SessionId, index: u64, changed: &mut Vec<Scope>) {
        let Some(session) = self.replace_session(id, None) else { return };
        self.sessions_index = index;
        changed.push(Scope::Sessions);
        for key in self.keys_held_by(id).cloned().collect::<Vec<_>>() {
            let entry = self.entries.get(&key).expect("a locked key exists");
            let released =
                (!session.deletes).then(|| Entry { session: None, modify_index: index, ..entry.clone() });
            self.replace(&key, released);
            // The holder may not know yet that its session has ended, so no other one gets the key at once.
            if !session.lock_delay.is_zero() {
                self.delays.insert(index, session.lock_delay);
                self.delayed.insert(key.clone(), index);
            }
            self.record(key, index, changed);
        }
        assert!(self.keys_held_by(id).next().is_none(), "a session that has ended holds no key");
    }

    fn replace_session(&mut self, id: SessionId, session: Option<Session>) -> Option<Session> {
        let old = self.sessions.remove(&id);
        let [added, removed] = [&session, &old].map(|session| session.as_ref().map_or(0, digest::of_session));
        self.sum = self.sum.wrapping_add(added).wrapping_sub(removed);
        self.sessions.extend(session.map(|session| (id, session)));
        old
    }

    fn keys_held_by(&self, holder: SessionId) -> impl Iterator<Item = &Text> {
        let first = Lock { holder, key: Text::default() };
        self.locks.range(first..).take_while(move |lock| lock.holder == holder).map(|lock| &lock.key)
    }

    pub(crate) fn end_delay(&mut self, began: u64) {
        self.delays.remove(&began);
        self.delayed.retain(|_, index| *index != began);
    }

    /// Sets or removes an entry, and returns the one before. Putting that back undoes it.
    pub(super) fn replace(&mut self, key: &Text, entry: Option<Entry>) -> Option<Entry> {
        let old = self.entries.remove(key);
        if let Some(old) = &old {
            self.bytes = self.bytes.checked_sub(size(key, old)).expect("every key is counted");
            self.sum = self.sum.wrapping_sub(digest::of_key(key, old));
            if let Some(lock) = Lock::of(key, old) {
                let was_listed = self.locks.remove(&lock);
                assert!(was_listed, "every lock is listed under its holder");
            }
        }
        if let Some(new) = entry {
            self.bytes += size(key, &new);
            self.sum = self.sum.wrapping_add(digest::of_key(key, &new));
            self.locks.extend(Lock::of(key, &new));
            self.entries.insert(key.clone(), new);
        }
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
            self.forget_older_tombstones();
        }
        changed.push(Scope::Key(key));
    }

    fn forget_older_tombstones(&mut self) {
        let mut indexes: Vec<u64> = self.tombstones.values().copied().collect();
        let (_, median, _) = indexes.select_nth_unstable(TOMBSTONES / 2);
        self.floor = self.floor.max(*median);
        self.tombstones.retain(|_, index| *index > self.floor);
    }
}

/// The bytes of a key that count towards the store's limit.
fn size(key: &Text, entry: &Entry) -> usize {
    key.len() + entry.value.len()
}

/// The items whose keys begin with this prefix.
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
