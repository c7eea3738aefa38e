//! One queue of messages that are each sent a limited number of times, in the order of gossip.md 10.1.

use super::{Echo, Encoded, FullPacket, Token};
use crate::identity::Identity;
use crate::wire::{Dialect, native};
use hashbrown::HashTable;
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

/// Sort key in the order of sending: number of sendings, length as in [`Encoded::len`], serial number.
pub(super) type Rank = (u32, Reverse<usize>, Reverse<u64>);

#[derive(Debug)]
pub(super) struct Item {
    rank: Rank,
    /// All forms, as in [`Encoded`].
    bytes: Box<[u8]>,
    native: Range<usize>,
    /// Fingerprint of the native form.
    fingerprint: u64,
    /// Number of times that other nodes have sent the message to this one.
    heard: u32,
    subject: Option<Identity>,
    token: Option<Token>,
}

impl Item {
    pub(super) fn in_dialect(&self, dialect: Dialect) -> &[u8] {
        match dialect {
            Dialect::Serf => &self.bytes[..self.native.start],
            Dialect::Native => &self.bytes[self.native.clone()],
        }
    }

    /// The mention that may stand for the message. The node at which an event begins sends it whole on all ways.
    pub(super) fn mention(&self) -> Option<&[u8]> {
        Some(&self.bytes[self.native.end..]).filter(|mention| !mention.is_empty() && self.heard > 0)
    }

    /// Lamport time of the message if it is a whole event, and no offer of a long one.
    fn event_ltime(&self) -> Option<u64> {
        let message = self.in_dialect(Dialect::Native);
        if native::is_event(message) { native::event_ltime(message) } else { None }
    }
}

/// Index of an item in its queue, valid until the item is removed.
pub(super) type Place = u32;

/// Invariant: a place refers to an item for as long as the place is stored anywhere.
const HELD: &str = "what is in the order of sending is in the queue";

/// Times that a message counts as heard if it is taken to have spread.
const SPREAD: u32 = u16::MAX as u32;

/// Places whose memory is always kept. A queue mostly holds a message or two; memory for a flood is freed.
const PLACES_KEPT: usize = 16;

/// One transmit-limited queue.
#[derive(Debug, Default)]
pub(super) struct Queue {
    items: Vec<Option<Item>>,
    free: Vec<Place>,
    /// Messages that were sent, and new ones that are not kept apart.
    order: BTreeMap<Rank, Place>,
    /// New messages, never sent yet, in the order in which they came.
    pub(super) news: VecDeque<Place>,
    /// During a flood, `news` in the order of sending, because each new message displaces the last; otherwise empty.
    flood: BTreeMap<Rank, Place>,
    by_subject: BTreeMap<Identity, Place>,
    /// Places by fingerprint; of equal messages, the last one.
    by_fingerprint: HashTable<Place>,
    pushed: u64,
    /// Messages for the packet that is being put together; empty between calls.
    pub(super) taken: Vec<Place>,
}

impl Queue {
    pub(super) fn len(&self) -> usize {
        self.order.len() + self.news.len()
    }

    /// Adds a message that was heard so many times. It displaces an older one of the same `subject`, whose token ends.
    pub(super) fn push(
        &mut self,
        encoded: &Encoded,
        heard: u32,
        about: (Option<Identity>, Option<Token>),
        done: &mut Vec<Token>,
    ) {
        let (subject, token) = about;
        if let Some(earlier) = subject.as_ref().and_then(|subject| self.by_subject.get(subject)) {
            self.drop_waiting(*earlier, done);
        }
        self.pushed += 1;
        let rank = (0, Reverse(encoded.len()), Reverse(self.pushed));
        let Encoded { ref bytes, ref native, fingerprint } = *encoded;
        let item = Item {
            rank,
            bytes: Box::from(&bytes[..]),
            native: native.clone(),
            fingerprint,
            heard,
            subject,
            token,
        };
        let place = self.free.pop().unwrap_or_else(|| {
            self.items.push(None);
            self.items.len() as Place - 1
        });
        if let Some(subject) = &item.subject {
            self.by_subject.insert(subject.clone(), place);
        }
        let Queue { items, by_fingerprint, news, flood, .. } = self;
        items[place as usize] = Some(item);
        news.push_back(place);
        if !flood.is_empty() {
            flood.insert(rank, place);
        }
        let fingerprint_of = |known: &Place| get(items, *known).fingerprint;
        match by_fingerprint.find_mut(fingerprint, |known| fingerprint_of(known) == fingerprint) {
            Some(known) => *known = place,
            None => _ = by_fingerprint.insert_unique(fingerprint, place, fingerprint_of),
        }
    }

    /// Drops messages from the end of the order until at most `bound` are left. Returns how many were dropped.
    pub(super) fn prune(&mut self, bound: usize, done: &mut Vec<Token>) -> usize {
        let excess = self.len().saturating_sub(bound);
        for _ in 0..excess {
            let last = self.last().expect("the excess is at most the length");
            self.drop_waiting(last, done);
        }
        excess
    }

    /// The message that is last in the order of sending.
    fn last(&mut self) -> Option<Place> {
        let known = self.order.last_key_value();
        // New messages come before those that were sent.
        if known.is_none_or(|(rank, _)| rank.0 == 0) && self.flood.is_empty() {
            self.flood.extend(self.news.iter().map(|place| (get(&self.items, *place).rank, *place)));
        }
        known.max(self.flood.last_key_value()).map(|(_, place)| *place)
    }

    /// Drops a waiting message, which is not in `taken`.
    fn drop_waiting(&mut self, place: Place, done: &mut Vec<Token>) {
        let rank = get(&self.items, place).rank;
        if self.order.remove(&rank).is_none() {
            let news = self.news.binary_search_by_key(&rank.2.0, |place| get(&self.items, *place).rank.2.0);
            self.news.remove(news.expect("what waits is in the order or news"));
            self.flood.remove(&rank);
        }
        self.forget(place, done);
    }

    /// Drops a message that has been removed from the order of sending.
    fn forget(&mut self, place: Place, done: &mut Vec<Token>) {
        let Item { fingerprint, subject, token, .. } = self.items[place as usize].take().expect(HELD);
        self.free.push(place);
        if let Some(subject) = subject {
            self.by_subject.remove(&subject);
        }
        // The entry may already belong to a later message that is equal.
        if let Ok(known) = self.by_fingerprint.find_entry(fingerprint, |known| *known == place) {
            known.remove();
        }
        done.extend(token);
        if self.free.len() == self.items.len() {
            self.items.clear();
            self.items.shrink_to(PLACES_KEPT);
            self.free.clear();
            self.free.shrink_to(PLACES_KEPT);
        }
    }

    /// Counts that another node sent this message again; `None` if it is not in the queue. A message that has spread is
    /// dropped if this node has sent it.
    pub(super) fn hear(&mut self, fingerprint: u64, echo: Echo, done: &mut Vec<Token>) -> Option<()> {
        let Queue { items, by_fingerprint, .. } = self;
        let place =
            *by_fingerprint.find(fingerprint, |known| get(items, *known).fingerprint == fingerprint)?;
        if get(items, place).heard >= SPREAD {
            // This message is still going round, so others that were taken to have spread may be too.
            self.renew();
        }
        let item = self.items[place as usize].as_mut().expect(HELD);
        item.heard += 1;
        if item.rank.0 > 0 && echo.ends(item.heard) {
            self.drop_waiting(place, done);
        }
        Some(())
    }

    /// Puts new messages into the common order; they are no longer kept apart.
    pub(super) fn mix(&mut self) {
        self.flood.clear();
        while let Some(place) = self.news.pop_front() {
            self.order.insert(get(&self.items, place).rank, place);
        }
    }

    /// Does the same with the messages about some subjects, as if all neighbours had sent them.
    pub(super) fn age(&mut self, is_meant: impl Fn(&Identity) -> bool) {
        let Queue { items, news, order, flood, .. } = self;
        flood.clear();
        news.retain(|place| {
            let item = items[*place as usize].as_mut().expect(HELD);
            let is_old = item.subject.as_ref().is_some_and(&is_meant);
            if is_old {
                item.heard = SPREAD;
                order.insert(item.rank, *place);
            }
            !is_old
        });
    }

    /// Takes that back for those that were not sent yet.
    pub(super) fn renew(&mut self) {
        let Queue { items, news, order, flood, .. } = self;
        flood.clear();
        for (_, place) in order
            .extract_if(.., |rank, place| rank.0 == 0 && get(items, *place).heard >= SPREAD)
            .collect::<Vec<_>>()
        {
            items[place as usize].as_mut().expect(HELD).heard = 0;
            news.push_back(place);
        }
        news.make_contiguous().sort_by_key(|place| get(items, *place).rank.2.0);
    }

    /// Takes out up to `most` messages that fit into `room` bytes, each with `overhead` (gossip.md 10.2), but none of
    /// `news`. Returns the bytes used. The messages are in `taken` until [`put_back`](Queue::put_back).
    pub(super) fn take(&mut self, (overhead, room, most): (usize, usize, usize), dialect: Dialect) -> usize {
        let mut used = 0;
        let mut from: Rank = (0, Reverse(usize::MAX), Reverse(u64::MAX));
        while !self.order.is_empty() && self.taken.len() < most && room > used + overhead {
            // Within one tier the longest comes first. Jumping to the length `free` skips messages that are too long.
            let free = room - used - overhead;
            let start = (from.0, from.1.max(Reverse(free)), from.2);
            let start = if start.1 == from.1 { start } else { (start.0, start.1, Reverse(u64::MAX)) };
            let Some((&rank, &place)) = self.order.range(start..).next() else { break };
            if rank.1.0 > free {
                from = (rank.0, Reverse(free), Reverse(u64::MAX));
                continue;
            }
            self.order.remove(&rank);
            used += overhead + get(&self.items, place).in_dialect(dialect).len();
            from = rank;
            self.taken.push(place);
        }
        used
    }

    /// Does the same with `news`: the oldest first, so that none waits forever; the packet begins with the newest.
    pub(super) fn take_unsent(
        &mut self,
        (overhead, room, most): (usize, usize, usize),
        dialect: Dialect,
    ) -> usize {
        let mut used = 0;
        while let Some(place) = self.news.front()
            && let Item { rank, .. } = get(&self.items, *place)
            && self.taken.len() < most
            && used + overhead + rank.1.0 <= room
        {
            used += overhead + get(&self.items, *place).in_dialect(dialect).len();
            self.flood.remove(rank);
            self.taken.extend(self.news.pop_front());
        }
        self.taken.reverse();
        used
    }

    /// The packet that [`take_unsent`](Queue::take_unsent) would make, if it is full of whole events: the next one does not
    /// fit, or none follows and the longest would not fit again.
    pub(super) fn next_full_packet(
        &self,
        (overhead, room, most): (usize, usize, usize),
    ) -> Option<FullPacket> {
        let (mut used, mut longest) = (0, 0);
        let mut packet: Option<FullPacket> = None;
        for (count, place) in self.news.iter().enumerate() {
            let item = get(&self.items, *place);
            let (_, Reverse(length), Reverse(serial)) = item.rank;
            if count == most || used + overhead + length > room {
                return packet;
            }

            let ltime = item.event_ltime()?.max(packet.map_or(0, |so_far| so_far.ltime));
            packet = Some(FullPacket { ltime, serial });
            used += overhead + item.in_dialect(Dialect::Native).len();
            longest = longest.max(length);
        }
        if used + overhead + longest > room { packet } else { None }
    }

    /// The whole events up to this serial number that were sent and are still here, in the order of sending.
    pub(super) fn overdue(&self, serial: u64) -> impl Iterator<Item = Place> {
        let early = self.order.iter().filter(move |(rank, _)| rank.2.0 <= serial);
        early.map(|(_, place)| *place).filter(|place| get(&self.items, *place).event_ltime().is_some())
    }

    /// Takes out as many of these as fit into a packet in the native dialect.
    pub(super) fn take_overdue(
        &mut self,
        serial: u64,
        (overhead, room, most): (usize, usize, usize),
        echo: Echo,
    ) {
        let mut taken = std::mem::take(&mut self.taken);

        // An event that has not come back from all neighbours may be missing there, so it goes first.
        let is_complete = |place: &Place| echo.is_complete(get(&self.items, *place).heard);
        let incomplete = self.overdue(serial).filter(|place| !is_complete(place));
        let complete = self.overdue(serial).filter(is_complete);
        let mut used = 0;
        for place in incomplete.chain(complete).take(most) {
            let item = get(&self.items, place);
            if used + overhead + item.rank.1.0 > room {
                break;
            }
            used += overhead + item.in_dialect(Dialect::Native).len();
            taken.push(place);
        }

        for place in &taken {
            self.order.remove(&get(&self.items, *place).rank);
        }
        self.taken = taken;
    }

    /// The messages that were taken.
    pub(super) fn taken(&self) -> impl Iterator<Item = &Item> {
        self.taken.iter().map(|place| get(&self.items, *place))
    }

    /// Counts that the taken messages were sent `times` times, and keeps those that must be sent again.
    pub(super) fn put_back(&mut self, times: u32, limit: u32, echo: &mut Echo, done: &mut Vec<Token>) {
        let mut taken = std::mem::take(&mut self.taken);
        for place in taken.drain(..) {
            let Item { rank, heard, token, .. } = self.items[place as usize].as_mut().expect(HELD);
            let is_first = rank.0 == 0;
            rank.0 += times;
            if rank.0 >= limit {
                // It may be sent again, but its token does not wait for nodes that may be gone.
                done.extend(token.take());
            }
            if rank.0 < echo.limit(*heard, limit) && !echo.ends(*heard) {
                self.order.insert(*rank, place);
                continue;
            }
            // A message that was just sent for the first time cannot have come back.
            if !is_first {
                echo.learn(*heard);
            }
            self.forget(place, done);
        }
        self.taken = taken;
    }
}

fn get(items: &[Option<Item>], place: Place) -> &Item {
    items[place as usize].as_ref().expect(HELD)
}

#[cfg(test)]
mod tests;
