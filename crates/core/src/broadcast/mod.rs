//! Messages that wait to be gossiped.
//!
//! There are four queues: one of the membership layer, and the Serf layer's intents, queries and events. Each message
//! is sent in a limited number of packets: first those sent least often, of these the longest, then the newest
//! (gossip.md 10.1). New messages, never sent yet, can be taken separately. Invariant: a queue stays within its bound.

mod echo;
mod spoken;
#[cfg(test)]
mod tests;

use self::echo::Echo;
pub(crate) use self::spoken::Spoken;
use crate::identity::Identity;
use crate::limits;
use crate::scale::retransmit_limit;
use crate::wire::Dialect;
use crate::wire::serf::Batch;
use hashbrown::HashTable;
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::ops::Range;
use xxhash_rust::xxh64::xxh64;

/// Bytes that a message needs in a compound in addition to its own (gossip.md 4.7).
pub(crate) const COMPOUND_ENTRY: usize = 2;

/// Identifies a broadcast until it is finished: it was sent as often as the limit says, has spread, or was displaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Token(pub(crate) u64);

/// Sort key in the order of sending: number of sendings, length as in [`Spoken::len`], serial number.
type Rank = (u32, Reverse<usize>, Reverse<u64>);

#[derive(Debug)]
struct Item {
    rank: Rank,
    /// All forms, as in [`Spoken`].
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
    fn in_dialect(&self, dialect: Dialect) -> &[u8] {
        match dialect {
            Dialect::Serf => &self.bytes[..self.native.start],
            Dialect::Native => &self.bytes[self.native.clone()],
        }
    }

    /// The mention that may stand for the message. The node at which an event begins sends it whole on all ways.
    fn mention(&self) -> Option<&[u8]> {
        Some(&self.bytes[self.native.end..]).filter(|mention| !mention.is_empty() && self.heard > 0)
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
        let Spoken { ref bytes, ref native, fingerprint } = *said;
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

    /// Does the same with the messages about some subjects, as if all neighbours had sent them.
    fn age(&mut self, is_meant: impl Fn(&Identity) -> bool) {
        let Queue { items, news, order, flood, .. } = self;
        flood.clear();
        news.retain(|place| {
            let item = items[*place as usize].as_mut().expect(HELD);
            let is_old = item.subject.as_ref().is_some_and(&is_meant);
            if is_old {
                item.heard = u16::MAX.into();
                order.insert(item.rank, *place);
            }
            !is_old
        });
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

    /// Stops treating the waiting news of other members as new. They count as spread, so they are sent once where packets
    /// are not lost.
    pub(crate) fn age_members(&mut self, own: &[u8]) {
        self.queues[0].age(|subject| subject.name() != own);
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

    /// Counts that another node has mentioned this event, if it waits here.
    pub(crate) fn hear_mention(&mut self, event: &Spoken) {
        self.queues[1 + SerfQueue::Events as usize].hear(event.fingerprint, self.echo, &mut self.done);
        self.count();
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
        self.say(batch, false);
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

    /// Adds the taken messages to `batch`; if it is `brief`, only the mentions of those that have one.
    pub(crate) fn say(&self, batch: &mut Batch, brief: bool) {
        for item in holding(&self.queues, &self.depths).flat_map(Queue::taken) {
            let mention = if brief { item.mention() } else { None };
            batch.push(mention.unwrap_or_else(|| item.in_dialect(batch.dialect())));
        }
    }

    /// Whether a taken message has a mention.
    pub(crate) fn can_be_brief(&self) -> bool {
        self.queues[1 + SerfQueue::Events as usize].taken().any(|item| item.mention().is_some())
    }

    /// Whether a message of the Serf layer waits that was never sent.
    pub(crate) fn has_serf_news(&self) -> bool {
        holding(&self.queues[1..], &self.depths[1..]).any(|queue| !queue.news.is_empty())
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
