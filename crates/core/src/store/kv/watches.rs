//! The reads of one agent that wait for a change. All that wait for the same scope share one watch at a replica.
//!
//! A watch carries only an index. Invariant: a read that it wakes is then made like any other, so it is as consistent.

use std::collections::{BTreeMap, BTreeSet};

use super::limits::{PATIENCE, REQUESTS, WATCHES};
use super::message::ListedWatch;
use super::request::{Block, Error, Limit, Read, Scope};
use crate::time::Instant;

#[derive(Debug, Default)]
pub(super) struct Watches {
    waiters: BTreeMap<u64, Waiter>,
    /// Their ends, and the beginnings of those that need a quorum.
    timeouts: BTreeSet<(Instant, u64)>,
    strict: BTreeSet<(Instant, u64)>,
    scopes: BTreeMap<Scope, Watch>,
    /// The scopes by the number of their question, and those that need a new one.
    numbers: BTreeMap<u64, Scope>,
    unasked: BTreeSet<Scope>,
    /// The waiters whose reads are due.
    pub(super) woken: Vec<(u64, Waiter)>,
}

#[derive(Debug)]
pub(super) struct Waiter {
    pub(super) read: Read,
    pub(super) since: Instant,
    index: u64,
    until: Instant,
}

#[derive(Debug, Default)]
struct Watch {
    waiters: BTreeSet<u64>,
    number: u64,
    /// The answer to the question with that number.
    index: Option<u64>,
    /// The most advanced answer so far.
    newest: Option<Observation>,
}

/// The index of a scope at a replica that has applied the log so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Observation {
    applied: u64,
    index: u64,
}

impl Watches {
    pub(super) fn add(
        &mut self,
        id: u64,
        read: Read,
        Block { index, wait }: Block,
        now: Instant,
    ) -> Result<(), Error> {
        let scope = read.query.scope();
        match self.scopes.get(&scope) {
            _ if self.waiters.len() >= REQUESTS => return Err(Error::Exceeds(Limit::Requests)),
            None if self.scopes.len() >= WATCHES => return Err(Error::Exceeds(Limit::Watches)),
            None => _ = self.unasked.insert(scope.clone()),
            Some(_) => {}
        }
        self.timeouts.insert((now + wait, id));
        if !read.is_stale {
            self.strict.insert((now, id));
        }
        self.waiters.insert(id, Waiter { read, since: now, index, until: now + wait });
        let watch = self.scopes.entry(scope).or_default();
        watch.waiters.insert(id);
        if watch.index > Some(index) {
            self.wake(id);
        }
        Ok(())
    }

    pub(super) fn remove(&mut self, id: u64) -> Option<Waiter> {
        let waiter = self.waiters.remove(&id)?;
        self.timeouts.remove(&(waiter.until, id));
        self.strict.remove(&(waiter.since, id));
        let scope = waiter.read.query.scope();
        let watch = self.scopes.get_mut(&scope)?;
        watch.waiters.remove(&id);
        if watch.waiters.is_empty() {
            self.numbers.remove(&watch.number);
            self.unasked.remove(&scope);
            self.scopes.remove(&scope);
        }
        Some(waiter)
    }

    /// Ends the watch with this number, if there is one, and returns its waiters.
    pub(super) fn remove_all(&mut self, number: u64) -> BTreeSet<u64> {
        let watch = self.numbers.get(&number).and_then(|scope| self.scopes.get(scope));
        let waiters = watch.map_or_default(|watch| watch.waiters.clone());
        for id in &waiters {
            self.remove(*id);
        }
        waiters
    }

    fn wake(&mut self, id: u64) {
        let waiter = self.remove(id);
        self.woken.extend(waiter.map(|waiter| (id, waiter)));
    }

    /// Handles the index of a scope at a replica that has applied the log so far.
    pub(super) fn on_index(&mut self, number: u64, index: u64, applied: u64) {
        let Some(watch) = self.numbers.get(&number).and_then(|scope| self.scopes.get_mut(scope)) else {
            return;
        };
        // An index falls in a recovery, and a client may have brought a higher one from another store.
        let has_changed =
            watch.newest.is_some_and(|newest| newest.applied <= applied && newest.index != index);
        watch.index = Some(index);
        watch.newest = watch.newest.max(Some(Observation { applied, index }));
        let is_due = |id: &u64| {
            let known = self.waiters[id].index;
            known < index || (has_changed && known != index)
        };
        for id in watch.waiters.iter().copied().filter(is_due).collect::<Vec<_>>() {
            self.wake(id);
        }
    }

    /// The replica no longer has the watch with this number.
    pub(super) fn on_ended(&mut self, number: u64) {
        self.unasked.extend(self.numbers.remove(&number));
    }

    pub(super) fn on_new_replica(&mut self) {
        self.unasked.extend(std::mem::take(&mut self.numbers).into_values());
    }

    /// Gives this number to a scope that needs a question.
    pub(super) fn next_question(&mut self, number: u64) -> Option<Scope> {
        let scope = self.unasked.pop_first()?;
        let watch = self.scopes.get_mut(&scope)?;
        watch.number = number;
        watch.index = None;
        self.numbers.insert(number, scope.clone());
        Some(scope)
    }

    pub(super) fn has(&self, number: u64) -> bool {
        self.numbers.contains_key(&number)
    }

    pub(super) fn listing(&self) -> Vec<ListedWatch> {
        debug_assert!(self.unasked.is_empty(), "every scope has a question, or the ping would end its watch");
        self.scopes.values().map(|watch| ListedWatch { number: watch.number, index: watch.index }).collect()
    }

    /// Wakes those whose time is over, and returns those that have had no quorum since `contact` for too long.
    pub(super) fn expire(&mut self, contact: Instant, now: Instant) -> Vec<u64> {
        while let Some(&(_, id)) = self.timeouts.first().filter(|(until, _)| *until <= now) {
            self.wake(id);
        }
        let mut failed = Vec::new();
        while let Some(&(_, id)) =
            self.strict.first().filter(|(since, _)| contact.max(*since) + PATIENCE <= now)
        {
            self.remove(id);
            failed.push(id);
        }
        failed
    }

    pub(super) fn deadline(&self, contact: Instant) -> Option<Instant> {
        debug_assert_eq!(self.timeouts.len(), self.waiters.len(), "every read that waits has an end");
        let (until, _) = self.timeouts.first()?;
        Some(self.strict.first().map_or(*until, |(since, _)| (contact.max(*since) + PATIENCE).min(*until)))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiters.is_empty()
    }

    pub(super) fn needs_quorum(&self) -> bool {
        !self.strict.is_empty()
    }
}
