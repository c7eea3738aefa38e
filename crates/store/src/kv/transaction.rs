//! Transactions, with the meaning that Consul gives each verb.
//!
//! Invariant: one that fails has changed nothing, and one that needs no more room never fails for lack of it.

use super::data::{Data, below, item};
use villein_core::internal::store::kv::{
    Conflict, Entry, Error, Found, Item, Limit, Op, Scope, Verb, limits,
};
use villein_core::text::Text;

/// The keys that were changed, in order, each with its entry before.
type Undo = Vec<(Text, Option<Entry>)>;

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
        let (before, mut undo) = (self.usage(), Undo::new());
        let result = run(ops, |op| {
            self.check(op)?;
            self.perform(op, index, &mut undo);
            Ok(self.result(op))
        });
        let result = result.and_then(|items| match self.usage() {
            after if after.keys > before.keys.max(limits::KEYS) => Err(Error::Exceeds(Limit::Keys)),
            after if after.bytes > before.bytes.max(limits::BYTES) => Err(Error::Exceeds(Limit::Bytes)),
            _ => Ok(items),
        });
        for (key, old) in undo.into_iter().rev() {
            match result {
                Ok(_) => self.record(key, index, changed),
                Err(_) => _ = self.replace(&key, old),
            }
        }
        result
    }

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

    fn perform(&mut self, op: &Op, index: u64, undo: &mut Undo) {
        let old = self.entries.get(&op.key);
        let deleted: Vec<Text> = match op.verb {
            Verb::Delete | Verb::DeleteCas(_) => old.map(|_| op.key.clone()).into_iter().collect(),
            Verb::DeleteTree => below(&self.entries, &op.key).map(|(key, _)| key.clone()).collect(),
            verb if verb.writes() => {
                let mut new = old.cloned().unwrap_or_else(|| Entry { create_index, ..Entry::default() });
                (new.value, new.flags) = (op.value.clone(), op.flags);
                match (verb, &new.session) {
                    (Verb::Lock(id), None) => {
                        (new.session, new.lock_index) = (Some(id.into()), new.lock_index.saturating_add(1));
                    }
                    (Verb::Unlock(_), _) => new.session = None,
                    _ => {}
                }
                // A write that changes nothing wakes no watcher.
                if old != Some(&new) {
                    undo.push((op.key.clone(), self.replace(&op.key, Some(Entry { modify_index, ..new }))));
                }
                return;
            }
            _ => return,
        };
        undo.extend(deleted.into_iter().map(|key| (key.clone(), self.replace(&key, None))));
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

fn run(ops: &[Op], mut perform: impl FnMut(&Op) -> Result<Vec<Item>, Conflict>) -> Result<Vec<Item>, Error> {
    let (mut all, mut weight) = (Vec::new(), 0);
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
