//! TCP connections between agents. Each direction delivers its segments in order, and retransmits across a partition.

use super::{Environment, Event, Message, SLOW_LINK_DELAY, World};
use crate::network::{HostId, Latency};
use std::collections::{BTreeMap, VecDeque};
use villein_agent::io::Input;
use villein_core::time::{Duration, Instant};
use villein_model::io::{Conn, ConnEvent, ConnOp, StreamId};

const REFUSED: &str = "connection refused";
const RETRANSMISSION: Duration = Duration::from_millis(400);

/// Bytes of the headers of Ethernet, IP and TCP.
const SEGMENT_HEADERS: u64 = 66;

/// Time that a byte takes on a slow link, which has 4 Mbit/s.
const SLOW_BYTE: Duration = Duration::from_micros(2);

#[derive(Default)]
pub(super) struct Streams {
    /// Both ends of each connection: the dialling one at an even index, the accepting one after it.
    ends: Vec<End>,
    /// Indices of the ends that an agent has open.
    open: BTreeMap<(HostId, StreamId), usize>,
}

struct End {
    host: HostId,
    id: StreamId,
    /// Segments that have not arrived at the other end. The first one is under way. Each has the time of its write.
    outgoing: VecDeque<(Segment, Instant)>,
}

enum Segment {
    Open,
    Accept,
    Data(Vec<u8>),
    Close,
    Reset(&'static str),
}

impl<E: Environment> World<E> {
    pub(super) fn on_stream(&mut self, host: HostId, id: StreamId, op: ConnOp<'_>) {
        let (routes, streams) = (&self.routes, &mut self.streams);
        let (end, segment) = match op {
            ConnOp::Connect { to } => {
                // A line of the snapshot that a power failure has cut may name a port at which nothing listens.
                let Some(&to) = routes.get(&to) else {
                    let event = ConnEvent::Failed(REFUSED);
                    return self.post(host, Duration::ZERO, Input::Conn { conn: Conn::Gossip(id), event });
                };
                let end = streams.ends.len();
                let far = (to, StreamId::accepted(end as u64));
                streams.ends.extend([(host, id), far].map(|(host, id)| End {
                    host,
                    id,
                    outgoing: VecDeque::new(),
                }));
                streams.open.insert((host, id), end);
                (Some(end), Segment::Open)
            }
            ConnOp::Write(bytes) => (streams.open.get(&(host, id)).copied(), Segment::Data(bytes.to_vec())),
            ConnOp::Close | ConnOp::Abort => (streams.open.remove(&(host, id)), Segment::Close),
            _ => unreachable!("{op:?} is for clients"),
        };
        if let Some(end) = end {
            self.send_segment(end, segment);
        }
    }

    /// The number of connections that agents have tried to open so far.
    pub(in crate::agents) fn connections(&self) -> usize {
        self.streams.ends.len() / 2
    }

    /// Closes the connections of an agent that has ended.
    pub(super) fn close_streams(&mut self, host: HostId) {
        let ends = self.streams.open.extract_if(.., |(of, _), _| *of == host).collect::<Vec<_>>();
        for (_, end) in ends {
            self.send_segment(end, Segment::Close);
        }
    }

    fn send_segment(&mut self, end: usize, segment: Segment) {
        let bytes = if let Segment::Data(bytes) = &segment { bytes.len() as u64 } else { 0 };
        let [from, to] = [end, end ^ 1].map(|end| self.streams.ends[end].host.index());
        // The other end acknowledges each segment.
        self.hosts[from].sent_bytes += SEGMENT_HEADERS + bytes;
        self.hosts[to].sent_bytes += SEGMENT_HEADERS;
        let outgoing = &mut self.streams.ends[end].outgoing;
        outgoing.push_back((segment, self.now));
        if outgoing.len() == 1 {
            self.transmit(end);
        }
    }

    /// Tries to send the first segment of an end.
    pub(super) fn transmit(&mut self, end: usize) {
        let (from, to) = (self.streams.ends[end].host, self.streams.ends[end ^ 1].host);
        let have_power = [from, to].iter().all(|host| self.hosts[host.index()].has_power);
        let is_dropped = self.hosts[to.index()].is_firewalled
            && matches!(self.streams.ends[end].outgoing.front(), Some((Segment::Open, _)));
        match self.network.push(self.now, from, to).filter(|_| have_power && !is_dropped) {
            Some(arrival) => self.agenda.plan(self.delayed(arrival, end), Event::Segment(end)),
            None if self.is_open(end) => self.agenda.plan(self.now + RETRANSMISSION, Event::Retransmit(end)),
            None => self.streams.ends[end].outgoing.clear(),
        }
    }

    /// The arrival of the first segment of an end, if its link is long or slow. Segments that were written together share the
    /// delay.
    fn delayed(&self, arrival: Instant, end: usize) -> Instant {
        let (End { host, outgoing, .. }, to) = (&self.streams.ends[end], self.streams.ends[end ^ 1].host);
        let Some((segment, written)) = outgoing.front() else { return arrival };
        let distance = self.network.latency(*host, to).base.saturating_sub(Latency::LAN.base);
        let arrival =
            self.now + arrival.since(self.now).saturating_sub(self.now.since(*written).min(distance));
        if !self.has_slow_link(*host, to) {
            return arrival;
        }
        let bytes = if let Segment::Data(bytes) = segment { bytes.len() } else { 0 };
        arrival.max(*written + distance + SLOW_LINK_DELAY) + SLOW_BYTE * bytes as u32
    }

    /// Delivers the first segment of an end.
    pub(super) fn on_segment(&mut self, sender: usize) {
        let receiver = sender ^ 1;
        let (segment, _) = self.streams.ends[sender].outgoing.pop_front().expect("one is under way");
        if !self.streams.ends[sender].outgoing.is_empty() {
            self.transmit(sender);
        }
        let End { host, id, .. } = self.streams.ends[receiver];
        let conn = Conn::Gossip(id);
        let event = match segment {
            Segment::Open if self.hosts[host.index()].exit.is_none() => {
                self.streams.open.insert((host, id), receiver);
                self.send_segment(receiver, Segment::Accept);
                ConnEvent::Accepted { from: self.hosts[self.streams.ends[sender].host.index()].addr }
            }
            Segment::Open => return self.send_segment(receiver, Segment::Reset(REFUSED)),
            Segment::Data(_) if !self.is_open(receiver) => {
                return self.send_segment(receiver, Segment::Reset("connection reset by peer"));
            }
            _ if !self.is_open(receiver) => return,
            Segment::Data(bytes) => {
                if receiver < sender {
                    let (dialler, other) = (&mut self.hosts[host.index()], self.streams.ends[sender].host);
                    dialler.answered.insert(other, self.now);
                    dialler.first_answered.entry(other).or_insert(self.now);
                }
                return self.deliver(host, Message::Data(conn, bytes));
            }
            Segment::Accept => ConnEvent::Connected,
            Segment::Close => ConnEvent::End,
            Segment::Reset(why) => {
                self.streams.open.remove(&(host, id));
                ConnEvent::Failed(why)
            }
        };
        self.deliver(host, Input::Conn { conn, event }.into());
    }

    fn is_open(&self, end: usize) -> bool {
        let End { host, id, .. } = self.streams.ends[end];
        self.streams.open.get(&(host, id)) == Some(&end)
    }
}
