//! Network in memory for tests with several nodes. Packets and the data of streams arrive in the order of sending.
//!
//! The tests decide which nodes reach each other, and when time passes. A node is identified by its index. Invariant:
//! as with real sockets, a node gets no events of a stream that it has closed.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use villein_core::io::{Input, StreamEvent, StreamId, StreamOp};
use villein_core::rng::Rng;
use villein_core::time::{Duration, Instant};

/// Most bytes of a stream that arrive at once.
const PIECE: usize = 700;

/// Bytes of the IP and UDP headers of a datagram.
const HEADERS: usize = 28;

/// Packet or event of a stream on its way to a node.
#[derive(Clone, Debug)]
pub(crate) enum Delivery {
    Datagram {
        from: SocketAddr,
        bytes: Vec<u8>,
    },
    Stream {
        id: StreamId,
        update: StreamUpdate,
    },
    /// Nothing listens at this address.
    Refused {
        by: SocketAddr,
    },
}

/// Event of a stream, with its data.
#[derive(Clone, Debug)]
pub(crate) enum StreamUpdate {
    Accepted(SocketAddr),
    Connected,
    Data(Vec<u8>),
    End,
    Failed(&'static str),
}

impl Delivery {
    /// Input for the node.
    pub(crate) fn input(&self) -> Input<'_> {
        match self {
            Delivery::Datagram { from, bytes } => Input::Datagram { from: *from, bytes },
            Delivery::Refused { by } => Input::Refused { by: *by },
            Delivery::Stream { id, update } => {
                let event = match update {
                    StreamUpdate::Accepted(from) => StreamEvent::Accepted { from: *from },
                    StreamUpdate::Connected => StreamEvent::Connected,
                    StreamUpdate::Data(bytes) => StreamEvent::Data(bytes),
                    StreamUpdate::End => StreamEvent::End,
                    StreamUpdate::Failed(why) => StreamEvent::Failed(why),
                };
                Input::Stream { id: *id, event }
            }
        }
    }
}

/// One end of a stream: the node, and the stream's id there.
pub(crate) type End = (usize, StreamId);

/// One direction of a slow link. It limits only datagrams.
#[derive(Clone, Copy, Debug)]
struct SlowLink {
    bits_per_second: u64,
    /// Longest wait in its queue. A datagram that would wait longer is dropped.
    buffer: Duration,
    busy_until: Instant,
}

impl SlowLink {
    /// Time at which a datagram has passed the link; `None` if it is dropped.
    fn pass(&mut self, at: Instant, length: usize) -> Option<Instant> {
        if self.busy_until.since(at) > self.buffer {
            return None;
        }
        let nanos = length as u64 * 8 * 1_000_000_000 / self.bits_per_second;
        self.busy_until = self.busy_until.max(at) + Duration::from_nanos(nanos);
        Some(self.busy_until)
    }
}

#[derive(Debug)]
pub(crate) struct Network {
    latency: Duration,
    /// Share of the datagrams that are lost at random.
    pub(crate) loss: f64,
    rng: Rng,
    uplinks: BTreeMap<usize, SlowLink>,
    downlinks: BTreeMap<usize, SlowLink>,
    /// Bytes of all datagrams between nodes so far, with their headers.
    pub(crate) datagram_bytes: usize,
    /// By the time of arrival, and by the order of sending.
    under_way: BTreeMap<(Instant, u64), (usize, Delivery)>,
    /// The other end of each end that is not closed.
    pub(crate) ends: BTreeMap<End, End>,
    /// Number of parcels and accepted streams so far.
    count: u64,
    /// Number of streams that were connected.
    pub(crate) connections: usize,
}

impl Network {
    pub(crate) fn new(latency: Duration) -> Network {
        Network {
            latency,
            loss: 0.0,
            rng: Rng::new([3; 32]),
            uplinks: BTreeMap::new(),
            downlinks: BTreeMap::new(),
            datagram_bytes: 0,
            under_way: BTreeMap::new(),
            ends: BTreeMap::new(),
            count: 0,
            connections: 0,
        }
    }

    /// Puts a node behind a slow link, whose queues hold datagrams for `buffer`.
    pub(crate) fn slow_down(&mut self, node: usize, bits_per_second: u64, buffer: Duration) {
        let link = SlowLink { bits_per_second, buffer, busy_until: Instant::ORIGIN };
        self.uplinks.insert(node, link);
        self.downlinks.insert(node, link);
    }

    /// Sends a datagram from one node to another, which may be lost or wait on its way.
    pub(crate) fn send(
        &mut self,
        now: Instant,
        (sender, from): (usize, SocketAddr),
        to: usize,
        bytes: &[u8],
    ) {
        let length = HEADERS + bytes.len();
        self.datagram_bytes += length;
        if self.loss > 0.0 && self.rng.unit() < self.loss {
            return;
        }

        let mut at = now;
        for link in [self.uplinks.get_mut(&sender), self.downlinks.get_mut(&to)].into_iter().flatten() {
            let Some(passed) = link.pass(at, length) else { return };
            at = passed;
        }
        self.post(at, to, Delivery::Datagram { from, bytes: bytes.to_vec() });
    }

    /// Sends a parcel to a node.
    pub(crate) fn post(&mut self, now: Instant, to: usize, delivery: Delivery) {
        self.count += 1;
        self.under_way.insert((now + self.latency, self.count), (to, delivery));
    }

    /// Sends an event to one end of a stream.
    pub(crate) fn notify(&mut self, now: Instant, (to, id): End, update: StreamUpdate) {
        self.post(now, to, Delivery::Stream { id, update });
    }

    /// Connects a stream to `peer`; `None` refuses the connection. `from` is the address of the node that opens it.
    pub(crate) fn connect(&mut self, now: Instant, from: SocketAddr, here: End, peer: Option<usize>) {
        let Some(peer) = peer else {
            return self.notify(now, here, StreamUpdate::Failed("connect: connection refused"));
        };
        self.connections += 1;
        let there = (peer, self.accept());
        self.ends.extend([(here, there), (there, here)]);
        self.notify(now, there, StreamUpdate::Accepted(from));
        self.notify(now, here, StreamUpdate::Connected);
    }

    /// Returns a new id for a node that accepts a stream.
    pub(crate) fn accept(&mut self) -> StreamId {
        self.count += 1;
        StreamId::accepted(self.count)
    }

    /// Carries out an operation of a node on a connected stream.
    pub(crate) fn perform(&mut self, now: Instant, here: End, op: StreamOp<'_>) {
        match op {
            StreamOp::Connect { .. } => unreachable!("`connect` does this"),
            StreamOp::Write(bytes) => {
                let Some(&there) = self.ends.get(&here) else { return };
                for piece in bytes.chunks(PIECE) {
                    self.notify(now, there, StreamUpdate::Data(piece.to_vec()));
                }
            }
            StreamOp::Close | StreamOp::Abort => {
                if let Some(there) = self.ends.remove(&here) {
                    self.notify(now, there, StreamUpdate::End);
                }
            }
        }
    }

    /// Time at which the next parcel arrives.
    pub(crate) fn next(&self) -> Option<Instant> {
        self.under_way.first_key_value().map(|(&(at, _), _)| at)
    }

    /// Takes the next parcel. `None` if it belongs to a stream that its receiver has closed.
    pub(crate) fn take(&mut self) -> Option<(usize, Delivery)> {
        let (_, (to, delivery)) = self.under_way.pop_first()?;
        let is_there = match &delivery {
            Delivery::Datagram { .. }
            | Delivery::Refused { .. }
            | Delivery::Stream { update: StreamUpdate::Failed(_), .. } => true,
            Delivery::Stream { id, .. } => self.ends.contains_key(&(to, *id)),
        };
        is_there.then_some((to, delivery))
    }
}
