//! Messages that wait to be gossiped.
//!
//! There are four queues: one of the membership layer, and the Serf layer's intents, queries and events. Each message
//! is sent in a limited number of packets: first those sent least often, of these the longest, then the newest
//! (gossip.md 10.1). New messages, never sent yet, can be taken separately. Invariant: a queue stays within its bound.

use crate::identity::Identity;
use crate::limits;
use crate::scale::retransmit_limit;
use crate::wire::message::Message;
use crate::wire::serf::Batch;
use crate::wire::{Dialect, native, serf};
use hashbrown::HashTable;
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use xxhash_rust::xxh64::xxh64;

/// Bytes that a message needs in a compound in addition to its own (gossip.md 4.7).
pub(crate) const COMPOUND_ENTRY: usize = 2;

/// Identifies a broadcast until it is finished: it was sent as often as the limit says, has spread, or was displaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Token(pub(crate) u64);

/// A message in both dialects, in one piece of memory.
#[derive(Clone, Debug, Default)]
pub(crate) struct Spoken {
    bytes: Vec<u8>,
    /// Offset of the native form.
    native: usize,
    /// Fingerprint of the native form.
    fingerprint: u64,
}

impl Spoken {
    /// Replaces the message.
    pub(crate) fn say(&mut self, message: &Message<'_>) {
        self.bytes.clear();
        serf::encode(message, &mut self.bytes);
        self.native = self.bytes.len();
        native::encode(message, &mut self.bytes);
        self.fingerprint = xxh64(&self.bytes[self.native..], 0);
    }

    /// Length of the longer form in bytes: nearly always that of Serf's dialect.
    pub(crate) fn len(&self) -> usize {
        self.native.max(self.bytes.len() - self.native)
    }
}

/// Sort key in the order of sending: number of sendings, length as in [`Spoken::len`], serial number.
type Rank = (u32, Reverse<usize>, Reverse<u64>);

#[derive(Debug)]
struct Item {
    rank: Rank,
    /// Both forms, as in [`Spoken`].
    bytes: Box<[u8]>,
    native: usize,
    /// Fingerprint of the native form.
    fingerprint: u64,
    /// Number of times that other nodes have sent the message to this one.
    heard: u32,
    subject: Option<Identity>,
    token: Option<Token>,
}

impl Item {
    fn in_dialect(&self, dialect: Dialect) -> &[u8] {
        match dialect {
            Dialect::Serf => &self.bytes[..self.native],
            Dialect::Native => &self.bytes[self.native..],
        }
    }
}

/// Tells whether messages come back from all neighbours. Such a message has spread, and need not be sent any more. But
/// where packets are lost, a message that comes back says little about the others.
#[derive(Clone, Copy, Debug, Default)]
struct Echo {
    /// Number of neighbours that send each message to this node; 0 if unknown.
    tellers: u32,
    /// Number of messages in a row that came back from all neighbours.
    in_a_row: u32,
}

impl Echo {
    /// Number of complete messages in a row after which the next complete one is believed to have spread.
    const TRUSTED: u32 = 2;

    fn is_complete(self, heard: u32) -> bool {
        self.tellers > 0 && heard >= self.tellers
    }

    /// Whether a message that was heard so many times has spread.
    fn ends(self, heard: u32) -> bool {
        self.in_a_row >= Echo::TRUSTED && self.is_complete(heard)
    }

    /// Largest number of sendings. If a message does not come back from all neighbours, packets are lost, and it is
    /// sent more often, most often if it may have reached no node. That takes no more bytes than Serf's agent needs.
    fn limit(self, heard: u32, limit: u32) -> u32 {
        match heard {
            _ if self.tellers == 0 || self.is_complete(heard) => limit,
            0 => limit.saturating_mul(4),
            _ => limit.saturating_mul(2),
        }
    }

    /// A message is not sent any more.
    fn learn(&mut self, heard: u32) {
        self.in_a_row = if self.is_complete(heard) { (self.in_a_row + 1).min(Echo::TRUSTED) } else { 0 };
    }
}

/// Index of an item in its queue, valid until the item is removed.
type Place = u32;

/// Invariant: a place refers to an item for as long as the place is stored anywhere.
const HELD: &str = "what is in the order of sending is in the queue";

/// Places whose memory is always kept. A queue mostly holds a message or two; memory for a flood is freed.
const PLACES_KEPT: usize = 16;

/// One transmit-limited queue.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    items: Vec<Option<Item>>,
    free: Vec<Place>,
    /// Messages that were sent, and new ones that are not kept apart.
    order: BTreeMap<Rank, Place>,
    /// New messages, never sent yet, in the order in which they came.
    news: VecDeque<Place>,
    /// During a flood, `news` in the order of sending, because each new message displaces the last; otherwise empty.
    flood: BTreeMap<Rank, Place>,
    by_subject: BTreeMap<Identity, Place>,
    /// Places by fingerprint; of equal messages, the last one.
    by_fingerprint: HashTable<Place>,
    pushed: u64,
    /// Messages for the packet that is being put together; empty between calls.
    taken: Vec<Place>,
}

impl Queue {
    pub(crate) fn len(&self) -> usize {
        self.order.len() + self.news.len()
    }

    /// Adds a message that was heard so many times. It displaces an older one of the same `subject`, whose token ends.
    fn push(
        &mut self,
        said: &Spoken,
        heard: u32,
        about: (Option<Identity>, Option<Token>),
        done: &mut Vec<Token>,
    ) {
        let (subject, token) = about;
        if let Some(earlier) = subject.as_ref().and_then(|subject| self.by_subject.get(subject)) {
            self.drop_waiting(*earlier, done);
        }
        self.pushed += 1;
        let rank = (0, Reverse(said.len()), Reverse(self.pushed));
        let Spoken { ref bytes, native, fingerprint } = *said;
        let item = Item { rank, bytes: Box::from(&bytes[..]), native, fingerprint, heard, subject, token };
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
    fn prune(&mut self, bound: usize, done: &mut Vec<Token>) -> usize {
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
    fn hear(&mut self, fingerprint: u64, echo: Echo, done: &mut Vec<Token>) -> Option<()> {
        let Queue { items, by_fingerprint, .. } = self;
        let place =
            *by_fingerprint.find(fingerprint, |known| get(items, *known).fingerprint == fingerprint)?;
        let item = items[place as usize].as_mut().expect(HELD);
        item.heard += 1;
        if item.rank.0 > 0 && echo.ends(item.heard) {
            self.drop_waiting(place, done);
        }
        Some(())
    }

    /// Puts new messages into the common order; they are no longer kept apart.
    fn mix(&mut self) {
        self.flood.clear();
        while let Some(place) = self.news.pop_front() {
            self.order.insert(get(&self.items, place).rank, place);
        }
    }

    /// Takes out up to `most` messages that fit into `room` bytes, each with `overhead` (gossip.md 10.2), but none of
    /// `news`. Returns the bytes used. The messages are in `taken` until [`put_back`](Queue::put_back).
    fn take(&mut self, (overhead, room, most): (usize, usize, usize), dialect: Dialect) -> usize {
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
    fn take_news(&mut self, (overhead, room, most): (usize, usize, usize), dialect: Dialect) -> usize {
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

    /// The messages that were taken.
    fn taken(&self) -> impl Iterator<Item = &Item> {
        self.taken.iter().map(|place| get(&self.items, *place))
    }

    /// Counts that the taken messages were sent `times` times, and keeps those that must be sent again.
    fn put_back(&mut self, times: u32, limit: u32, echo: &mut Echo, done: &mut Vec<Token>) {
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

/// The four queues of a node.
#[derive(Debug)]
#[repr(C)] // the fields that each input needs come first, close together
pub(crate) struct Broadcasts {
    /// Number of messages in each queue. It is mostly 0, and then the queue is not looked at.
    depths: [u32; 4],
    done: Vec<Token>,
    /// Fingerprint of the message that is being received.
    arriving: u64,
    echo: Echo,
    /// Whether the queues were empty at some time since the last [`was_empty`](Broadcasts::was_empty).
    was_empty: bool,
    /// Whether new messages are kept apart, and not sent together with older ones.
    pub(crate) holds_news: bool,
    /// Whether an event waits for room in the event queue.
    pub(crate) is_awaited: bool,
    letters: VecDeque<Letter>,
    /// The membership layer's queue, and those of [`SerfQueue`].
    queues: [Queue; 4],
    /// Messages dropped by each queue of the Serf layer since [`take_dropped`](Broadcasts::take_dropped).
    dropped: [usize; 3],
    next_token: u64,
    retransmit_mult: u32,
    /// Number of entries in the node table, for the limit of the membership queue.
    pub(crate) nodes: usize,
    /// Number of Serf members in any state, for the limits of the Serf queues.
    pub(crate) serf_members: usize,
}

/// A message of the Serf layer for one node that is too long for a datagram.
#[derive(Debug)]
pub(crate) struct Letter {
    pub(crate) to: SocketAddr,
    pub(crate) body: Box<[u8]>,
}

/// Queues of the Serf layer, in the order in which they get room in a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SerfQueue {
    Intents = 0,
    Queries = 1,
    Events = 2,
}

impl SerfQueue {
    pub(crate) const ALL: [SerfQueue; 3] = [SerfQueue::Intents, SerfQueue::Queries, SerfQueue::Events];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            SerfQueue::Intents => "Intent",
            SerfQueue::Queries => "Query",
            SerfQueue::Events => "Event",
        }
    }
}

impl Broadcasts {
    pub(crate) fn new(retransmit_mult: u32) -> Broadcasts {
        Broadcasts {
            queues: Default::default(),
            depths: [0; 4],
            was_empty: true,
            dropped: [0; 3],
            done: Vec::new(),
            next_token: 0,
            retransmit_mult,
            nodes: 0,
            serf_members: 0,
            holds_news: false,
            is_awaited: false,
            echo: Echo { tellers: 0, in_a_row: Echo::TRUSTED },
            arriving: 0,
            letters: VecDeque::new(),
        }
    }

    /// A new, unique token.
    pub(crate) fn token(&mut self) -> Token {
        self.next_token += 1;
        Token(self.next_token)
    }

    /// Queues a membership message about `subject`.
    pub(crate) fn push_member(&mut self, subject: &Identity, said: &Spoken, token: Option<Token>) {
        let heard = self.heard(said);
        self.queues[0].push(said, heard, (Some(subject.clone()), token), &mut self.done);
        self.depths[0] += 1;
        self.count();
    }

    /// Queues a Serf message. A full queue drops the message that is last in the order of sending.
    pub(crate) fn push_serf(&mut self, queue: SerfQueue, said: &Spoken, token: Option<Token>) {
        let heard = self.heard(said);
        let chosen = &mut self.queues[1 + queue as usize];
        chosen.push(said, heard, (None, token), &mut self.done);
        self.dropped[queue as usize] += chosen.prune(limits::SERF_QUEUE, &mut self.done);
        self.depths[1 + queue as usize] += 1;
        self.count();
    }

    /// Number of messages that the queue has dropped since the last call because it was full.
    pub(crate) fn take_dropped(&mut self, queue: SerfQueue) -> usize {
        std::mem::take(&mut self.dropped[queue as usize])
    }

    pub(crate) fn depth(&self, queue: SerfQueue) -> usize {
        self.depths[1 + queue as usize] as usize
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.depths == [0; 4]
    }

    /// Whether the queues were empty at some time since the last call.
    pub(crate) fn was_empty(&mut self) -> bool {
        std::mem::take(&mut self.was_empty)
    }

    /// Whether a message waits that was never sent.
    pub(crate) fn has_news(&self) -> bool {
        holding(&self.queues, &self.depths).any(|queue| !queue.news.is_empty())
    }

    /// Stops treating the waiting events as new.
    pub(crate) fn age_events(&mut self) {
        self.queues[1 + SerfQueue::Events as usize].mix();
    }

    /// Drops all events that wait.
    pub(crate) fn forget_events(&mut self) {
        self.age_events();
        self.queues[1 + SerfQueue::Events as usize].prune(0, &mut self.done);
        self.count();
    }

    /// Whether a message must be sent before the next gossip tick.
    pub(crate) fn is_urgent(&self) -> bool {
        self.has_news() || (self.is_awaited && !self.is_empty())
    }

    /// Queues a letter until a stream can carry it. Returns whether there was room.
    pub(crate) fn post(&mut self, letter: Letter) -> bool {
        let has_room = self.letters.len() < limits::LETTERS;
        if has_room {
            self.letters.push_back(letter);
        }
        has_room
    }

    /// The letter that has waited longest.
    pub(crate) fn next_letter(&mut self) -> Option<Letter> {
        self.letters.pop_front()
    }

    pub(crate) fn has_letters(&self) -> bool {
        !self.letters.is_empty()
    }

    /// Drops all messages; they count as sent.
    pub(crate) fn clear(&mut self) {
        for queue in &mut self.queues {
            queue.mix();
            queue.prune(0, &mut self.done);
        }
        self.count();
    }

    /// Counts a broadcast as sent, because no node is left to hear it.
    pub(crate) fn finish(&mut self, token: Token) {
        self.done.push(token);
    }

    /// Whether there is a finished token.
    pub(crate) fn has_finished(&self) -> bool {
        !self.done.is_empty()
    }

    /// Removes the token that finished first, and returns it.
    pub(crate) fn pop_finished(&mut self) -> Option<Token> {
        self.has_finished().then(|| self.done.remove(0))
    }

    /// Handles a message from another node, in the native dialect. Returns whether the same message waits here; if so,
    /// it says nothing new.
    pub(crate) fn hear(&mut self, message: &[u8]) -> bool {
        self.arriving = xxh64(message, 0);
        let Broadcasts { queues, depths, done, echo, arriving, .. } = self;
        let is_known = holding(queues, depths).any(|queue| queue.hear(*arriving, *echo, done).is_some());
        self.count();
        is_known
    }

    /// Adds waiting messages to `batch`, as far as they fit into `room` bytes of a packet (gossip.md 10.3). Calls
    /// `told` with the length of each message of the Serf layer.
    pub(crate) fn fill(&mut self, room: usize, batch: &mut Batch, told: impl FnMut(usize)) {
        if self.is_empty() {
            return;
        }
        let (mut room, mut most) = (room, limits::COMPOUND_PARTS.saturating_sub(batch.len()));
        for queue in holding(&mut self.queues, &self.depths) {
            if !self.holds_news {
                queue.mix();
            }
            room -= queue.take((COMPOUND_ENTRY, room, most), batch.dialect());
            most -= queue.taken.len();
        }
        self.say(batch);
        self.taken(batch.dialect()).for_each(told);
        self.put_back(1);
    }

    /// Sets the number of neighbours that send each message to this node; 0 if unknown.
    pub(crate) fn expect(&mut self, tellers: u32) {
        self.echo.tellers = tellers;
    }

    /// Takes new messages for one packet to several nodes, all of which understand `dialect`. [`say`](Broadcasts::say)
    /// writes them for each node; then [`put_back`](Broadcasts::put_back) returns them.
    pub(crate) fn take_news(&mut self, mut room: usize, dialect: Dialect) {
        let mut most = limits::COMPOUND_PARTS;
        for queue in holding(&mut self.queues, &self.depths) {
            room -= queue.take_news((COMPOUND_ENTRY, room, most), dialect);
            most -= queue.taken.len();
        }
    }

    /// Adds the taken messages to `batch`.
    pub(crate) fn say(&self, batch: &mut Batch) {
        for item in holding(&self.queues, &self.depths).flat_map(Queue::taken) {
            batch.push(item.in_dialect(batch.dialect()));
        }
    }

    /// Lengths of the taken messages of the Serf layer.
    pub(crate) fn taken(&self, dialect: Dialect) -> impl Iterator<Item = usize> {
        let of_serf = holding(&self.queues[1..], &self.depths[1..]).flat_map(Queue::taken);
        of_serf.map(move |item| item.in_dialect(dialect).len() - 1)
    }

    /// Counts that the taken messages were sent `times` times.
    pub(crate) fn put_back(&mut self, times: u32) {
        let limits = [self.nodes, self.serf_members, self.serf_members, self.serf_members];
        for (queue, nodes) in holding(self.queues.iter_mut().zip(limits), &self.depths) {
            if !queue.taken.is_empty() {
                let limit = retransmit_limit(self.retransmit_mult, nodes);
                queue.put_back(times, limit, &mut self.echo, &mut self.done);
            }
        }
        self.count();
    }

    fn count(&mut self) {
        for (queue, depth) in self.queues.iter().zip(&mut self.depths).filter(|(_, depth)| **depth > 0) {
            *depth = queue.len() as u32;
        }
        self.was_empty |= self.is_empty();
    }

    /// Number of nodes that have sent a message when it is queued: 1 if it is the one being received, else 0.
    fn heard(&self, said: &Spoken) -> u32 {
        u32::from(said.fingerprint == self.arriving)
    }
}

/// The queues that are not empty.
fn holding<Q>(queues: impl IntoIterator<Item = Q>, depths: &[u32]) -> impl Iterator<Item = Q> {
    queues.into_iter().zip(depths).filter(|(_, depth)| **depth > 0).map(|(queue, _)| queue)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::{Versions, WireAddr};
    use proptest::prelude::*;

    fn subject(name: &[u8]) -> Identity {
        Identity::new(name, WireAddr::from_ip([127, 0, 0, 1].into()), 7946, Versions::ours(5), &[])
    }

    /// A message of this length that is different from all others.
    fn said(length: usize, number: u64) -> Spoken {
        Spoken { bytes: vec![3; length], native: length, fingerprint: number }
    }

    fn extract(queue: &mut Queue, overhead: usize, room: usize, limit: u32) -> (Vec<usize>, Vec<Token>) {
        queue.mix();
        queue.take((overhead, room, 1000), Dialect::Serf);
        let lengths = queue.taken().map(|item| item.native).collect();
        let mut finished = Vec::new();
        queue.put_back(1, limit, &mut Echo::default(), &mut finished);
        (lengths, finished)
    }

    #[test]
    fn the_recorded_trace_is_followed() {
        let trace: serde_json::Value =
            serde_json::from_str(include_str!("../tests/golden/queue-trace.json")).unwrap();
        let mut queue = Queue::default();
        let steps = trace["steps"].as_array().unwrap();
        assert!(steps.len() > 10);
        for step in steps {
            let number = |key: &str| usize::try_from(step[key].as_u64().unwrap()).unwrap();
            let token = |name: &str| Token(u64::from(name.as_bytes()[0]));
            let names = step["finished"].as_array().cloned().unwrap_or_default();
            let expected: Vec<Token> = names.iter().map(|name| token(name.as_str().unwrap())).collect();
            let mut finished = Vec::new();
            if step["op"] == "queue" {
                let name = step["name"].as_str().unwrap();
                let about = (Some(subject(name.as_bytes())), Some(token(name)));
                queue.push(&said(number("len"), queue.pushed), 0, about, &mut finished);
            } else {
                let (lengths, done) = extract(&mut queue, number("overhead"), number("limit"), 4);
                let wanted: Vec<usize> =
                    step["lens"].as_array().unwrap().iter().map(|n| n.as_u64().unwrap() as usize).collect();
                assert_eq!(lengths, wanted, "{step}");
                assert_eq!(queue.len(), number("left"), "{step}");
                finished = done;
            }
            assert_eq!(finished, expected, "{step}");
        }
    }

    /// The algorithm of gossip.md 10.2 as it is written there, without an index.
    fn naive(items: &mut Vec<(u32, usize, u64)>, overhead: usize, room: usize, limit: u32) -> Vec<usize> {
        let mut used = 0;
        let mut taken = Vec::new();
        let mut tiers: Vec<u32> = items.iter().map(|item| item.0).collect();
        tiers.sort_unstable();
        tiers.dedup();
        for tier in tiers {
            loop {
                let free = room as i64 - used as i64 - overhead as i64;
                let best = items
                    .iter()
                    .copied()
                    .filter(|item| item.0 == tier && item.1 as i64 <= free)
                    .max_by_key(|item| (item.1, item.2));
                let Some(best) = best.filter(|_| free > 0) else { break };
                items.retain(|item| *item != best);
                used += overhead + best.1;
                taken.push(best);
            }
        }
        items.extend(taken.iter().filter(|item| item.0 + 1 < limit).map(|item| (item.0 + 1, item.1, item.2)));
        taken.iter().map(|item| item.1).collect()
    }

    proptest! {
        #[test]
        fn it_agrees_with_the_naive_queue(steps in prop::collection::vec((any::<bool>(), 1usize..60, 0usize..150), 1..60)) {
            let (mut queue, mut model, mut id) = (Queue::default(), Vec::new(), 0);
            for (push, length, room) in steps {
                if push {
                    id += 1;
                    queue.push(&said(length, id), 0, (None, None), &mut Vec::new());
                    model.push((0, length, id));
                } else {
                    prop_assert_eq!(extract(&mut queue, 2, room, 4).0, naive(&mut model, 2, room, 4));
                }
                prop_assert_eq!(queue.len(), model.len());
            }
        }
    }

    /// Old members misread a longer table of lengths (gossip.md 20.1).
    #[test]
    fn a_packet_has_no_more_messages_than_old_members_can_count() {
        let mut broadcasts = Broadcasts::new(1);
        for number in 0..100u8 {
            broadcasts.push_member(&subject(&[number]), &said(2, 1), None);
            broadcasts.push_serf(SerfQueue::Intents, &said(2, 2), None);
            broadcasts.push_serf(SerfQueue::Events, &said(2, 3), None);
        }
        let mut packets = Vec::new();
        while !broadcasts.is_empty() {
            let mut batch = Batch::default();
            broadcasts.fill(1 << 16, &mut batch, |_| {});
            packets.push(batch.len());
        }
        assert_eq!(packets, [127, 127, 46]);
    }

    #[test]
    fn what_was_sent_most_is_dropped_first() {
        let mut broadcasts = Broadcasts::new(4);
        broadcasts.serf_members = 5;
        // The first message is sent in two packets, those after it in one, the others in none.
        let sent = limits::COMPOUND_PARTS;
        let tokens: Vec<Token> = (0..limits::SERF_QUEUE).map(|_| broadcasts.token()).collect();
        for (number, token) in tokens.iter().enumerate() {
            broadcasts.push_serf(SerfQueue::Events, &said(2 + number, 1), Some(*token));
            if number + 1 == sent || number == 0 {
                broadcasts.fill(1 << 20, &mut Batch::default(), |_| {});
            }
        }
        assert_eq!(broadcasts.depth(SerfQueue::Events), limits::SERF_QUEUE);
        // The message that was sent twice is dropped first, then the shortest of those that were sent once. Messages
        // that were never sent stay, though they are shorter.
        for dropped in &tokens[..sent] {
            broadcasts.push_serf(SerfQueue::Events, &said(2, 1), None);
            assert_eq!(broadcasts.pop_finished(), Some(*dropped));
        }
        assert_eq!(broadcasts.depth(SerfQueue::Events), limits::SERF_QUEUE);
    }

    #[test]
    fn a_full_queue_drops_its_last_and_counts_it() {
        let mut broadcasts = Broadcasts::new(4);
        let token = broadcasts.token();
        broadcasts.push_serf(SerfQueue::Events, &said(2, 1), Some(token));
        for _ in 1..limits::SERF_QUEUE {
            broadcasts.push_serf(SerfQueue::Events, &said(3, 1), None);
        }
        assert_eq!(broadcasts.take_dropped(SerfQueue::Events), 0);
        broadcasts.push_serf(SerfQueue::Events, &said(3, 1), None);
        broadcasts.push_serf(SerfQueue::Events, &said(3, 1), None);
        assert_eq!(SerfQueue::ALL.map(|queue| broadcasts.take_dropped(queue)), [0, 0, 2]);
        assert_eq!(broadcasts.take_dropped(SerfQueue::Events), 0);
        assert_eq!(broadcasts.depth(SerfQueue::Events), limits::SERF_QUEUE);
        assert_eq!((broadcasts.pop_finished(), broadcasts.pop_finished()), (Some(token), None));
    }

    #[test]
    fn news_is_had_apart_and_once() {
        let mut broadcasts = Broadcasts::new(4);
        (broadcasts.nodes, broadcasts.serf_members, broadcasts.holds_news) = (5, 5, true);
        broadcasts.push_serf(SerfQueue::Events, &said(9, 1), None);
        let ride = |broadcasts: &mut Broadcasts| {
            let mut batch = Batch::default();
            broadcasts.fill(1000, &mut batch, |_| {});
            batch.len()
        };
        assert_eq!((broadcasts.has_news(), ride(&mut broadcasts)), (true, 0));
        let mut batch = Batch::default();
        broadcasts.take_news(1000, Dialect::Serf);
        broadcasts.say(&mut batch);
        broadcasts.put_back(3);
        assert_eq!((batch.len(), broadcasts.has_news()), (1, false));
        // One of four transmissions is left.
        assert_eq!((ride(&mut broadcasts), ride(&mut broadcasts), broadcasts.is_empty()), (1, 0, true));
    }

    #[test]
    fn what_went_round_is_not_sent_again() {
        let mut spoken = Spoken::default();
        spoken.say(&Message::User(b"x"));
        let native = spoken.bytes[spoken.native..].to_vec();
        let told = |broadcasts: &mut Broadcasts| {
            broadcasts.take_news(1000, Dialect::Native);
            broadcasts.put_back(1);
        };
        for is_own in [true, false] {
            let mut broadcasts = Broadcasts::new(4);
            broadcasts.serf_members = 50;
            broadcasts.expect(2);
            if !is_own {
                assert!(!broadcasts.hear(&native), "nothing is queued yet");
            }
            let token = broadcasts.token();
            broadcasts.push_serf(SerfQueue::Events, &spoken, Some(token));
            assert!(!broadcasts.hear(b"other"));
            told(&mut broadcasts);
            assert!(broadcasts.hear(&native));
            if is_own {
                assert!(!broadcasts.is_empty());
                assert!(broadcasts.hear(&native));
            }
            assert!(broadcasts.is_empty());
            assert_eq!(broadcasts.pop_finished(), Some(token));
        }
    }

    #[test]
    fn what_went_round_before_it_was_told_is_told_once() {
        let mut broadcasts = Broadcasts::new(4);
        broadcasts.serf_members = 50;
        broadcasts.expect(1);
        let mut spoken = Spoken::default();
        spoken.say(&Message::User(b"x"));
        broadcasts.push_serf(SerfQueue::Events, &spoken, None);
        let native = spoken.bytes[spoken.native..].to_vec();
        assert!(broadcasts.hear(&native) && broadcasts.has_news());
        broadcasts.take_news(1000, Dialect::Native);
        broadcasts.put_back(3);
        assert!(broadcasts.is_empty());
    }

    #[test]
    fn an_echo_is_trusted_where_all_come_back() {
        let mut echo = Echo { tellers: 3, in_a_row: Echo::TRUSTED };
        assert!(echo.ends(3) && !echo.ends(2));
        echo.learn(2);
        for _ in 0..Echo::TRUSTED {
            assert!(!echo.ends(3), "one was lost lately");
            echo.learn(3);
        }
        assert!(echo.ends(3));
        assert_eq!([0, 1, 3].map(|heard| echo.limit(heard, 4)), [16, 8, 4]);
        // The number of neighbours is unknown.
        assert!(!Echo { tellers: 0, ..echo }.ends(9));
    }
}
