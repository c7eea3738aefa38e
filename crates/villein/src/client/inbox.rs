//! The events or queries that each of the program's streams has not read yet.
//!
//! Invariant: a stream reports each gap at the place where it is.

use super::Id;
use super::io::Io;
use crate::error::Missed;
use std::collections::{BTreeMap, VecDeque};

/// What may wait in one stream: a quarter of an hour of one event a second, or 64 of the longest.
const ITEMS: usize = 1024;
const BYTES: usize = 4 << 20;

#[derive(Debug)]
pub(crate) struct Inboxes<T>(BTreeMap<Id, Inbox<T>>);

#[derive(Debug)]
struct Inbox<T> {
    name: String,
    /// Each with its size.
    items: VecDeque<(Result<T, Missed>, usize)>,
    bytes: usize,
    /// What was dropped before these.
    lagged: u64,
    has_hidden_gap: bool,
}

impl<T> Default for Inboxes<T> {
    fn default() -> Inboxes<T> {
        Inboxes(BTreeMap::new())
    }
}

impl<T: Clone> Inboxes<T> {
    pub(crate) fn subscribe(&mut self, id: Id, name: &str) {
        self.0.insert(
            id,
            Inbox {
                name: name.to_owned(),
                items: VecDeque::new(),
                bytes: 0,
                lagged: 0,
                has_hidden_gap: false,
            },
        );
    }

    pub(super) fn unsubscribe(&mut self, id: Id) {
        self.0.remove(&id);
    }

    pub(crate) fn next(&mut self, id: Id) -> Option<Result<T, Missed>> {
        let inbox = self.0.get_mut(&id)?;
        if inbox.lagged > 0 {
            return Some(Err(Missed::Lagged(std::mem::take(&mut inbox.lagged))));
        }
        if std::mem::take(&mut inbox.has_hidden_gap) {
            return Some(Err(Missed::Disconnected));
        }
        inbox.pop()
    }

    pub(super) fn push(&mut self, name: &[u8], size: usize, item: &T, io: &mut Io) {
        for (id, inbox) in self.0.iter_mut().filter(|(_, inbox)| inbox.name.as_bytes() == name) {
            inbox.push(Ok(item.clone()), size);
            io.wake(*id);
        }
    }

    pub(super) fn on_gap(&mut self, io: &mut Io) {
        for (id, inbox) in &mut self.0 {
            inbox.push(Err(Missed::Disconnected), 0);
            io.wake(*id);
        }
    }
}

impl<T> Inbox<T> {
    fn push(&mut self, item: Result<T, Missed>, size: usize) {
        self.items.push_back((item, size));
        self.bytes += size;
        while self.items.len() > ITEMS || self.bytes > BYTES {
            match self.pop() {
                Some(Ok(_)) => self.lagged += 1,
                _ => self.has_hidden_gap = true,
            }
        }
    }

    fn pop(&mut self) -> Option<Result<T, Missed>> {
        let (item, size) = self.items.pop_front()?;
        self.bytes -= size;
        Some(item)
    }
}
