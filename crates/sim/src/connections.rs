//! State of the TCP connections between simulated hosts.
//!
//! Each direction transmits, in this order, the opening, the bytes and the end, one piece at a time. This module keeps
//! the bytes that were sent and the receiver at each end. The network decides when a piece arrives, and the world tells
//! the hosts. The invariant: a connection exists as long as one end can still receive something.

use std::collections::BTreeMap;

use crate::network::HostId;
use villein_core::io::StreamId;
use villein_core::time::Instant;

/// Identifier of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ConnId(u64);

/// End of a connection: 0 is the end that dialled, 1 the other.
pub(crate) type Side = usize;

/// Receiver at one end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Receiver {
    /// The process has been called but has not accepted the connection yet.
    Called,
    /// The node, which knows the connection by this id.
    Open(StreamId),
    /// No receiver any more.
    Closed,
}

/// Next piece that one side has to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    Opening,
    Bytes(usize),
    End,
    Nothing,
}

/// One end of a connection, and the data that its host sends to the other end.
#[derive(Debug)]
pub(crate) struct End {
    pub(crate) host: HostId,
    pub(crate) ear: Receiver,
    /// Whether a piece is on its way, or waits for another attempt.
    pub(crate) is_moving: bool,
    /// Time since which no piece gets through.
    pub(crate) stuck: Option<Instant>,
    is_opening: bool,
    written: Vec<u8>,
    /// Number of bytes of `written` that have arrived.
    read: usize,
    is_finished: bool,
}

impl End {
    fn new(host: HostId, ear: Receiver, is_opening: bool) -> End {
        End {
            host,
            ear,
            is_moving: false,
            stuck: None,
            is_opening,
            written: Vec::new(),
            read: 0,
            is_finished: false,
        }
    }

    pub(crate) fn next(&self) -> Next {
        match self.written.len() - self.read {
            _ if self.is_opening => Next::Opening,
            0 if self.is_finished => Next::End,
            0 => Next::Nothing,
            waiting => Next::Bytes(waiting),
        }
    }

    /// Marks this end as called. Its kernel answers with an opening of its own.
    pub(crate) fn call(&mut self) {
        (self.ear, self.is_opening) = (Receiver::Called, true);
    }

    pub(crate) fn write(&mut self, bytes: &[u8]) {
        self.written.extend_from_slice(bytes);
    }

    pub(crate) fn finish(&mut self) {
        self.is_finished = true;
    }

    /// Marks the opening as arrived.
    pub(crate) fn take_opening(&mut self) {
        self.is_opening = false;
    }

    /// Takes the next `count` bytes, which have arrived.
    pub(crate) fn take(&mut self, count: usize) -> Vec<u8> {
        let bytes = self.written[self.read..self.read + count].to_vec();
        self.read += count;
        if self.read == self.written.len() {
            (self.written, self.read) = (Vec::new(), 0);
        }
        bytes
    }

    /// Marks the end of the stream as arrived.
    pub(crate) fn take_end(&mut self) {
        self.is_finished = false;
    }

    /// Discards everything that has not arrived yet.
    pub(crate) fn forget(&mut self) {
        (self.written, self.read) = (Vec::new(), 0);
        (self.is_opening, self.is_finished) = (false, false);
    }
}

/// All connections.
#[derive(Debug, Default)]
pub(crate) struct Connections {
    table: BTreeMap<ConnId, [End; 2]>,
    by_stream: BTreeMap<(HostId, StreamId), (ConnId, Side)>,
    opened: u64,
}

impl Connections {
    /// Opens a connection from a host to another.
    pub(crate) fn open(&mut self, from: HostId, stream: StreamId, to: HostId) -> ConnId {
        self.opened += 1;
        let id = ConnId(self.opened);
        self.table.insert(
            id,
            [End::new(from, Receiver::Open(stream), true), End::new(to, Receiver::Closed, false)],
        );
        self.by_stream.insert((from, stream), (id, 0));
        id
    }

    /// Lets the called process accept the connection under this id.
    pub(crate) fn accept(&mut self, id: ConnId, stream: StreamId) {
        let end = &mut self.table.get_mut(&id).expect("who is called is there")[1];
        end.ear = Receiver::Open(stream);
        self.by_stream.insert((end.host, stream), (id, 1));
    }

    /// Both ends: first the one at this side, then the other.
    pub(crate) fn ends(&mut self, id: ConnId, side: Side) -> Option<(&mut End, &mut End)> {
        let [first, second] = self.table.get_mut(&id)?;
        Some(if side == 0 { (first, second) } else { (second, first) })
    }

    pub(crate) fn find(&self, host: HostId, stream: StreamId) -> Option<(ConnId, Side)> {
        self.by_stream.get(&(host, stream)).copied()
    }

    /// Closes one end: the process receives nothing more there.
    pub(crate) fn close(&mut self, id: ConnId, side: Side) {
        let Some((end, _)) = self.ends(id, side) else { return };
        let place = (end.host, std::mem::replace(&mut end.ear, Receiver::Closed));
        if let (host, Receiver::Open(stream)) = place {
            self.by_stream.remove(&(host, stream));
        }
        if self.table.get(&id).is_some_and(|ends| ends.iter().all(|end| end.ear == Receiver::Closed)) {
            self.table.remove(&id);
        }
    }

    /// Ends at which the process of a host receives, or will when it accepts.
    pub(crate) fn of(&self, host: HostId) -> Vec<(ConnId, Side)> {
        let is_its = |end: &End| end.host == host && end.ear != Receiver::Closed;
        let sides = |(id, ends): (&ConnId, &[End; 2])| {
            let id = *id;
            [is_its(&ends[0]).then_some((id, 0)), is_its(&ends[1]).then_some((id, 1))]
        };
        self.table.iter().flat_map(sides).flatten().collect()
    }

    /// Number of connections.
    pub(crate) fn len(&self) -> usize {
        self.table.len()
    }
}
