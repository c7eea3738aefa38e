//! Messages that wait to be gossiped.
//!
//! There are four queues: one of the membership layer, and the Serf layer's intents, queries and events. Each message
//! is sent in a limited number of packets: first those sent least often, of these the longest, then the newest
//! (gossip.md 10.1). New messages, never sent yet, can be taken separately. Invariant: a queue stays within its bound.

mod echo;
mod encoded;
mod queue;

use self::echo::Echo;
pub(crate) use self::encoded::Encoded;
use self::queue::Queue;
use crate::identity::Identity;
use crate::limits;
use crate::scale::retransmit_limit;
use crate::time::Instant;
use crate::wire::Dialect;
use crate::wire::serf::Batch;
use std::collections::VecDeque;
use std::net::SocketAddr;
use xxhash_rust::xxh64::xxh64;

/// Bytes that a message needs in a compound in addition to its own (gossip.md 4.7).
pub(crate) const COMPOUND_ENTRY: usize = 2;

/// Identifies a broadcast until it is finished: it was sent as often as the limit says, has spread, or was displaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Token(pub(crate) u64);

/// A packet that is full of new events.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FullPacket {
    /// Their latest Lamport time.
    pub(crate) ltime: u64,
    /// Serial number of the last one in the event queue.
    pub(crate) serial: u64,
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
    /// Whether a member is known to lack events, so that a burst must leave it time to get them.
    pub(crate) is_throttled: bool,
    /// Whether news of members were taken to have spread, and no other news of a member has come since.
    has_aged: bool,
    letters: VecDeque<Envelope>,
    /// The membership layer's queue, and those of [`SerfQueue`].
    queues: [Queue; 4],
    /// Messages dropped by each queue of the Serf layer since [`take_dropped`](Broadcasts::take_dropped).
    dropped: [usize; 3],
    next_token: u64,
    retransmit_mult: u32,
    /// Time until which [`fill`](Broadcasts::fill) leaves events out, because a burst retransmits them itself.
    pub(crate) events_paused_until: Instant,
    /// Bytes that the last packet of new messages had for them.
    packet_room: usize,
    /// Number of entries in the node table, for the limit of the membership queue.
    pub(crate) nodes: usize,
    /// Number of Serf members in any state, for the limits of the Serf queues.
    pub(crate) serf_members: usize,
}

/// A message of the Serf layer for one node that is too long for a datagram.
#[derive(Debug)]
pub(crate) struct Envelope {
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
            is_throttled: false,
            events_paused_until: Instant::ORIGIN,
            packet_room: 0,
            has_aged: false,
            echo: Echo { senders: 0, in_a_row: Echo::TRUSTED },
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
    pub(crate) fn push_member(&mut self, subject: &Identity, encoded: &Encoded, token: Option<Token>) {
        if std::mem::take(&mut self.has_aged) {
            // Others may be joining too, and then the members do not know each other after all.
            self.queues[0].renew();
        }
        let heard = self.heard(encoded);
        self.queues[0].push(encoded, heard, (Some(subject.clone()), token), &mut self.done);
        self.depths[0] += 1;
        self.count();
    }

    /// Queues a Serf message. A full queue drops the message that is last in the order of sending.
    pub(crate) fn push_serf(&mut self, queue: SerfQueue, encoded: &Encoded, token: Option<Token>) {
        let heard = self.heard(encoded);
        let chosen = &mut self.queues[1 + queue as usize];
        chosen.push(encoded, heard, (None, token), &mut self.done);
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
    pub(crate) fn has_unsent(&self) -> bool {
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
        self.has_aged = true;
    }

    /// Drops all events that wait.
    pub(crate) fn forget_events(&mut self) {
        self.age_events();
        self.queues[1 + SerfQueue::Events as usize].prune(0, &mut self.done);
        self.count();
    }

    /// Drops all queries that wait.
    pub(crate) fn forget_queries(&mut self) {
        let queue = &mut self.queues[1 + SerfQueue::Queries as usize];
        queue.mix();
        queue.prune(0, &mut self.done);
        self.count();
    }

    /// Whether a message must be sent before the next gossip tick.
    pub(crate) fn is_urgent(&self) -> bool {
        self.has_unsent() || (self.is_awaited && !self.is_empty())
    }

    /// Queues a letter until a stream can carry it. Returns whether there was room.
    pub(crate) fn post(&mut self, letter: Envelope) -> bool {
        let has_room = self.letters.len() < limits::LETTERS;
        if has_room {
            self.letters.push_back(letter);
        }
        has_room
    }

    /// The letter that has waited longest.
    pub(crate) fn next_envelope(&mut self) -> Option<Envelope> {
        self.letters.pop_front()
    }

    pub(crate) fn has_envelopes(&self) -> bool {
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
    pub(crate) fn hear_mention(&mut self, event: &Encoded) {
        self.queues[1 + SerfQueue::Events as usize].hear(event.fingerprint, self.echo, &mut self.done);
        self.count();
    }

    /// Adds waiting messages to `batch`, as far as they fit into `room` bytes of a packet (gossip.md 10.3). Calls
    /// `told` with the length of each message of the Serf layer.
    pub(crate) fn fill(&mut self, now: Instant, room: usize, batch: &mut Batch, told: impl FnMut(usize)) {
        if self.is_empty() {
            return;
        }
        let (mut room, mut most) = (room, limits::COMPOUND_PARTS.saturating_sub(batch.len()));
        let mut depths = self.depths;
        if now < self.events_paused_until {
            depths[1 + SerfQueue::Events as usize] = 0;
        }
        for queue in holding(&mut self.queues, &depths) {
            if !self.holds_news {
                queue.mix();
            }
            room -= queue.take((COMPOUND_ENTRY, room, most), batch.dialect());
            most -= queue.taken.len();
        }
        self.add_taken(batch, false);
        self.taken(batch.dialect()).for_each(told);
        self.put_back(1);
    }

    /// Whether an event up to this serial number still needs transmissions.
    pub(crate) fn has_overdue(&self, serial: u64) -> bool {
        self.queues[1 + SerfQueue::Events as usize].overdue(serial).next().is_some()
    }

    /// Takes such events for one packet in the native dialect, as [`take_unsent`](Broadcasts::take_unsent) takes new ones.
    pub(crate) fn take_overdue(&mut self, serial: u64, room: usize) {
        let events = &mut self.queues[1 + SerfQueue::Events as usize];
        events.take_overdue(serial, (COMPOUND_ENTRY, room, limits::COMPOUND_PARTS), self.echo);
    }

    /// Sets the number of neighbours that send each message to this node; 0 if unknown.
    pub(crate) fn expect(&mut self, senders: u32) {
        self.echo.senders = senders;
    }

    /// Takes new messages for one packet to several nodes, all of which understand `dialect`. [`add_taken`](Broadcasts::add_taken)
    /// writes them for each node; then [`put_back`](Broadcasts::put_back) returns them.
    pub(crate) fn take_unsent(&mut self, mut room: usize, dialect: Dialect) {
        self.packet_room = room;
        let mut most = limits::COMPOUND_PARTS;
        for queue in holding(&mut self.queues, &self.depths) {
            room -= queue.take_unsent((COMPOUND_ENTRY, room, most), dialect);
            most -= queue.taken.len();
        }
    }

    /// The next packet of new events, if there are enough to fill it.
    pub(crate) fn next_full_packet(&self) -> Option<FullPacket> {
        let events = &self.queues[1 + SerfQueue::Events as usize];
        events.next_full_packet((COMPOUND_ENTRY, self.packet_room, limits::COMPOUND_PARTS))
    }

    /// Adds the taken messages to `batch`; if it is `brief`, only the mentions of those that have one.
    pub(crate) fn add_taken(&self, batch: &mut Batch, brief: bool) {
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
    pub(crate) fn has_unsent_serf(&self) -> bool {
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
    fn heard(&self, encoded: &Encoded) -> u32 {
        u32::from(encoded.fingerprint == self.arriving)
    }
}

/// The queues that are not empty.
fn holding<Q>(queues: impl IntoIterator<Item = Q>, depths: &[u32]) -> impl Iterator<Item = Q> {
    queues.into_iter().zip(depths).filter(|(_, depth)| **depth > 0).map(|(queue, _)| queue)
}
