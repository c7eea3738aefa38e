//! Transactions, with the meaning that Consul gives each verb.
//!
//! Invariant: one that fails has changed nothing, and one that needs no more room never fails for lack of it.

use super::data::{Data, below, item};
use villein_core::store::kv::{Conflict, Entry, Error, Found, Item, Limit, Op, Scope, Usage, Verb, limits};
use villein_core::text::Text;

/// What restores one key.
struct Undo {
    key: Text,
    before: Option<Entry>,
}

impl Data {
    /// Runs operations that only read.
    pub(super) fn inspect(&self, ops: &[Op]) -> Result<Vec<Item>, Error> {
        run(ops, |op| self.check(op).map(|()| self.result(op)))
    }

    pub(super) fn transact(
        &mut self,
        ops: &[Op],
        index: u64,
        changed: &mut Vec<Scope>,
    ) -> Result<Vec<Item>, Error> {
        let before = self.usage();
        let mut undo_log = Vec::new();
        let result = run(ops, |op| {
            self.check(op)?;
            self.perform(op, index, &mut undo_log);
            Ok(self.result(op))
        });
        let result = result.and_then(|items| check_room(before, self.usage()).map(|()| items));
        // A key may have changed several times, so its first entry must be restored last.
        for Undo { key, before } in undo_log.into_iter().rev() {
            if result.is_ok() {
                self.record(key, index, changed);
            } else {
                self.replace(&key, before);
            }
        }
        assert!(result.is_ok() || self.usage() == before, "a transaction that fails has changed nothing");
        result
    }

    /// Whether the condition of an operation holds.
    fn check(&self, op: &Op) -> Result<(), Conflict> {
        let entry = self.entries.get(&op.key);
        let holder = entry.and_then(|entry| entry.session.as_deref().copied());
        Err(match (op.verb, entry) {
            (Verb::Cas(0) | Verb::CheckNotExists, Some(_)) => Conflict::Exists,
            (Verb::Cas(1..) | Verb::Get | Verb::CheckIndex(_) | Verb::CheckSession(_), None) => {
                Conflict::Missing
            }
            (Verb::Cas(index) | Verb::DeleteCas(index) | Verb::CheckIndex(index), Some(entry))
                if entry.modify_index != index =>
            {
                Conflict::Modified
            }
            (Verb::Lock(id), _) if !self.sessions.contains_key(&id) => Conflict::NoSession,
            (Verb::Lock(id), _) if holder.is_some_and(|holder| holder != id) => Conflict::Locked,
            (Verb::Lock(_), _) if self.delayed.contains_key(&op.key) => Conflict::Delayed,
            (Verb::Unlock(id) | Verb::CheckSession(id), _) if holder != Some(id) => Conflict::NotHeld,
            _ => return Ok(()),
        })
    }

    /// Makes the change of an operation whose condition holds.
    fn perform(&mut self, op: &Op, index: u64, undo_log: &mut Vec<Undo>) {
        let old = self.entries.get(&op.key);
        let (keys, new) = match op.verb {
            Verb::Delete | Verb::DeleteCas(_) if old.is_some() => (vec![op.key.clone()], None),
            Verb::DeleteTree => (below(&self.entries, &op.key).map(|(key, _)| key.clone()).collect(), None),
            Verb::Set | Verb::Cas(_) | Verb::Lock(_) | Verb::Unlock(_) => {
                let new = written(old, op, index);
                // A write that changes nothing wakes no watcher.
                if old == Some(&new) {
                    return;
                }
                (vec![op.key.clone()], Some(Entry { modify_index: index, ..new }))
            }
            _ => return,
        };
        for key in keys {
            let before = self.replace(&key, new.clone());
            undo_log.push(Undo { key, before });
        }
    }

    /// Only the verbs that get a value return one.
    fn result(&self, op: &Op) -> Vec<Item> {
        let entry = || self.entries.get(&op.key).cloned().unwrap_or_default();
        match op.verb {
            Verb::Delete | Verb::DeleteCas(_) | Verb::DeleteTree | Verb::CheckNotExists => Vec::new(),
            Verb::GetTree => below(&self.entries, &op.key).map(item).collect(),
            Verb::Get | Verb::GetOrEmpty => vec![Item::Key(op.key.clone(), entry())],
            _ => vec![Item::Key(op.key.clone(), Entry { value: Text::default(), ..entry() })],
        }
    }
}

/// The entry after an operation that stores a value, with the `modify_index` of the one before.
fn written(old: Option<&Entry>, op: &Op, index: u64) -> Entry {
    let mut new = old.cloned().unwrap_or_else(|| Entry { create_index: index, ..Entry::default() });
    new.value = op.value.clone();
    new.flags = op.flags;
    match (op.verb, new.session.as_deref().copied()) {
        (Verb::Lock(id), None) => {
            new.session = Some(id.into());
            new.lock_index = new.lock_index.saturating_add(1);
        }
        (Verb::Lock(id), Some(holder)) => assert_eq!(id, holder, "a lock is never taken from its holder"),
        (Verb::Unlock(id), holder) => {
            assert_eq!(Some(id), holder, "only its holder releases a lock");
            new.session = None;
        }
        _ => {}
    }
    new
}

/// Only growth is refused, so that a full store can still be cleaned up.
fn check_room(before: Usage, after: Usage) -> Result<(), Error> {
    if after.keys > before.keys.max(limits::KEYS) {
        return Err(Error::Exceeds(Limit::Keys));
    }
    if after.bytes > before.bytes.max(limits::BYTES) {
        return Err(Error::Exceeds(Limit::Bytes));
    }
    Ok(())
}

/// Collects the results of all operations, up to the first that fails.
fn run(ops: &[Op], mut perform: impl FnMut(&Op) -> Result<Vec<Item>, Conflict>) -> Result<Vec<Item>, Error> {
    let mut all = Vec::new();
    let mut weight = 0;
    for (at, op) in ops.iter().enumerate() {
        let items = perform(op).map_err(|conflict| Error::Conflict(at as u8, conflict))?;
        weight += items.iter().map(Item::weight).sum::<usize>();
        if weight > Found::HEAVIEST {
            return Err(Error::Exceeds(Limit::Result));
        }
        all.extend(items);
    }
    Ok(all)
}
