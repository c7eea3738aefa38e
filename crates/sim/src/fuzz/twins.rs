//! Two identical nodes that get the same inputs and must do the same.
//!
//! After every input three things are checked here: both nodes return equal actions, every datagram can be sent, and
//! the number of actions is in proportion to the input. The nodes have two peers, which know the cluster's label and
//! keys but never answer.

use super::Progress;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use villein_core::Node;
use villein_core::config::Config;
use villein_core::crypto::{Key, Keyring};
use villein_core::io::{Action, Input, Outbox, StoreOp, StreamEvent, StreamId, StreamOp};
use villein_core::limits;
use villein_core::member::{Event, WireAddr};
use villein_core::rng::Rng;
use villein_core::snapshot::Restored;
use villein_core::time::{Duration, Instant};
use villein_core::wire::message::{
    Alive, Message, Ping, PushNode, Query, SerfMessage, Source, StreamMessage, UserEvent,
};
use villein_core::wire::serf::{
    Batch, Codec, Parts, Settings, Side, StreamReader, decode, encode, encode_push_pull, encode_serf,
};

/// Name of both nodes.
pub(super) const NAME: &[u8] = b"a";

/// Protocol versions that the peers announce.
const VERSIONS: [u8; 6] = [1, 5, 2, 2, 5, 5];

/// Label and keys of the golden bytes, so that the nodes can read these.
const LABEL: &str = "prod-east";
const KEYS: [&[u8]; 3] = [b"0123456789abcdef0123456789abcdef", b"fedcba9876543210", b"0123456789abcdef"];

/// Address for a place: 0 is the node, 1 and 2 are the peers, and the others are unused.
pub(super) fn addr(place: u8) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(127, 0, 0, place + 1)), 7946)
}

/// One of the keys, by number.
pub(super) fn key(number: u8) -> Key {
    Key::from_bytes(KEYS[usize::from(number) % KEYS.len()]).expect("the keys have the right lengths")
}

/// Settings that the bits of a byte choose.
pub(super) fn settings(choice: u8) -> Config {
    let has = |bit: u8| choice & 1 << bit != 0;
    let ring = || Keyring::new(key(0), [key(1), key(2)]).expect("three keys are a ring");
    let default = Config::new(NAME.into(), WireAddr::from_ip(addr(0).ip()), addr(0).port());
    Config {
        label: if has(0) { LABEL.into() } else { default.label.clone() },
        keyring: has(1).then(ring),
        verify_incoming: !has(2),
        compression: has(3),
        snapshot: has(4),
        coalesce: default.coalesce.filter(|_| !has(5)),
        validate_node_names: has(6),
        reclaim_time: Duration::from_secs(if has(7) { 5 } else { 0 }),
        ..default
    }
}

pub(super) struct Twins {
    nodes: Vec<Node>,
    outs: [Outbox; 2],
    now: Instant,
    progress: Progress,
    /// Codec with which the peers encode their messages.
    codec: Codec,
    streams: u64,
    /// Snapshot file of one of the nodes.
    pub(super) file: Vec<u8>,
}

impl Twins {
    /// Creates two nodes that start with this snapshot.
    pub(super) fn new(config: &Config, file: &[u8]) -> Twins {
        let restored = Restored::parse(file, config.rejoin_after_leave);
        let now = Instant::from_nanos(1);
        let node = || Node::new(config.clone(), [7; 32], restored.clone(), now);
        let codec = Codec::new(Settings {
            label: config.label.to_vec(),
            keyring: config.keyring.clone(),
            verify_incoming: false,
            ..Settings::default()
        });
        let outs = [Outbox::new(), Outbox::new()];
        let mut twins = Twins {
            nodes: vec![node(), node()],
            outs,
            now,
            progress: Progress::default(),
            codec,
            streams: 0,
            file: file.to_vec(),
        };
        twins.give(&Input::Tick);
        twins
    }

    /// The first node; the second one has the same state.
    pub(super) fn node(&self) -> &Node {
        &self.nodes[0]
    }

    /// Actions that followed from the last input.
    pub(super) fn out(&self) -> &Outbox {
        &self.outs[0]
    }

    /// Gives an input to both nodes.
    pub(super) fn give(&mut self, input: &Input<'_>) {
        for (node, out) in self.nodes.iter_mut().zip(&mut self.outs) {
            out.clear();
            node.handle(self.now, input.clone(), out);
        }
        let said = match input {
            Input::Datagram { bytes, .. } => self.unfolded(bytes),
            _ => 0,
        };
        self.check(said);
    }

    /// Gives the bytes to one node in one piece, and to the other in pieces of `length`.
    pub(super) fn give_stream(&mut self, id: StreamId, bytes: &[u8], length: usize) {
        let [whole, parts] = &mut self.outs;
        whole.clear();
        parts.clear();
        if bytes.is_empty() {
            return;
        }
        self.nodes[0].handle(self.now, Input::Stream { id, event: StreamEvent::Data(bytes) }, whole);
        for piece in bytes.chunks(length.max(1)) {
            if is_over(parts, id) {
                break;
            }
            self.nodes[1].handle(self.now, Input::Stream { id, event: StreamEvent::Data(piece) }, parts);
        }
        let said = self.unfolded_stream(id, bytes);
        self.check(said);
    }

    /// Lets time pass, with a tick at each deadline.
    pub(super) fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(at) = self.nodes[0].deadline().filter(|at| *at <= end) {
            self.now = self.now.max(at);
            self.progress.on_tick(self.now);
            self.give(&Input::Tick);
        }
        self.now = end;
    }

    /// Makes two members known to the nodes.
    pub(super) fn meet_peers(&mut self) {
        for place in 1..=2 {
            let (addr, name) = (addr(place), [NAME[0] + place]);
            let IpAddr::V4(ip) = addr.ip() else { unreachable!("all are on the loopback network") };
            let alive = Alive {
                incarnation: 1,
                node: &name,
                addr: &ip.octets(),
                port: addr.port(),
                meta: b"",
                vsn: &VERSIONS,
            };
            let bytes = self.seal(&message(&Message::Alive(alive)));
            self.give(&Input::Datagram { from: addr, bytes: &bytes });
        }
        assert_eq!(self.node().members().count(), 3);
    }

    /// Datagram with this content, encoded as a peer would do it.
    pub(super) fn seal(&mut self, content: &[u8]) -> Vec<u8> {
        let mut batch = Batch::default();
        batch.push(content);
        let mut datagram = Vec::new();
        self.peer().seal(&batch, false, &mut Rng::new([2; 32]), &mut datagram);
        datagram
    }

    /// Stream message with this content, encoded as a peer would do it.
    pub(super) fn seal_stream(&mut self, content: &[u8], dialed: bool) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.peer().seal_stream(content, dialed, &mut Rng::new([2; 32]), &mut bytes);
        bytes
    }

    /// Id of a new stream.
    pub(super) fn next_stream(&mut self) -> StreamId {
        self.streams += 1;
        StreamId::accepted(self.streams)
    }

    /// Whether the node has closed or aborted this stream.
    pub(super) fn is_over(&self, id: StreamId) -> bool {
        is_over(&self.outs[0], id)
    }

    /// Checks that the node answers a ping and a push/pull of a peer, and that it delivers what the peer sends.
    pub(super) fn check_service(&mut self) {
        self.check_hearing();
        let source = Source { addr: &[127, 0, 0, 2], port: 7946, node: b"b" };
        let ping = message(&Message::Ping(Ping { seq: 77, node: NAME, source, ..Ping::default() }));
        let bytes = self.seal(&ping);
        self.give(&Input::Datagram { from: addr(1), bytes: &bytes });
        assert!(self.is_acknowledged(77), "no ack: {:?}", self.out());

        let mut request = Vec::new();
        encode_push_pull(false, std::iter::empty::<PushNode<'_>>(), b"", &mut request);
        let bytes = self.seal_stream(&request, true);
        let id = self.next_stream();
        self.give(&Input::Stream { id, event: StreamEvent::Accepted { from: addr(1) } });
        self.give_stream(id, &bytes, bytes.len());
        assert!(self.has_sent_state(id), "no state: {:?}", self.out());
    }

    /// Checks that the application receives an event and a query of a peer.
    fn check_hearing(&mut self) {
        let stats = self.node().stats();
        let (name, ltime) = (&b"the last"[..], stats.event_time + 1);
        self.hear(&SerfMessage::UserEvent(UserEvent { ltime, name, payload: None, coalesce: false }));
        let is_event = |action: Action<'_>| matches!(action, Action::Event(Event::User { name, .. }) if **name == *b"the last");
        assert!(self.is_delivered(is_event), "no event: {:?}", self.out());

        let ltime = stats.query_time + 1;
        let (addr, port, timeout_ns) = (&[127, 0, 0, 2], 7946, 5_000_000_000);
        self.hear(&SerfMessage::Query(Query {
            ltime,
            id: 7,
            addr,
            port,
            timeout_ns,
            name,
            ..Query::default()
        }));
        let is_query =
            |action| matches!(action, Action::Event(Event::Query { name, .. }) if **name == *b"the last");
        assert!(self.out().actions().any(is_query), "no query: {:?}", self.out());
    }

    /// Whether the application receives this event, now or within three seconds. Earlier events may have to come first.
    fn is_delivered(&mut self, is_it: impl Fn(Action<'_>) -> bool) -> bool {
        let end = self.now + Duration::from_secs(3);
        while !self.out().actions().any(&is_it) {
            let Some(at) = self.node().deadline().filter(|at| *at <= end) else { return false };
            self.now = self.now.max(at);
            self.progress.on_tick(self.now);
            self.give(&Input::Tick);
        }
        true
    }

    /// Gives a message of the Serf layer to the nodes, as if a peer gossiped it.
    fn hear(&mut self, said: &SerfMessage<'_>) {
        let mut body = Vec::new();
        encode_serf(said, &mut body);
        let bytes = self.seal(&message(&Message::User(&body)));
        self.give(&Input::Datagram { from: addr(1), bytes: &bytes });
    }

    /// Codec of a peer, with the present keys of the cluster.
    fn peer(&mut self) -> &mut Codec {
        if let (Some(theirs), Some(ours)) = (self.codec.keyring_mut(), self.nodes[0].keyring()) {
            theirs.clone_from(ours);
        }
        &mut self.codec
    }

    fn is_acknowledged(&mut self, seq: u32) -> bool {
        let [out, _] = &self.outs;
        let mut parts = Parts::default();
        out.actions().any(|action| {
            let Action::Send { to, bytes } = action else { return false };
            to == addr(1)
                && self.codec.open(bytes, &mut parts).is_ok()
                && parts.iter().any(|part| matches!(decode(part), Ok(Message::Ack(ack)) if ack.seq == seq))
        })
    }

    fn has_sent_state(&mut self, stream: StreamId) -> bool {
        let [out, _] = &self.outs;
        let mut reader = StreamReader::new(Side::Dialed);
        for action in out.actions() {
            if let Action::Stream { id, op: StreamOp::Write(bytes) } = action
                && id == stream
            {
                reader.push(bytes).expect("a state is not too long");
            }
        }
        let is_whole = reader.poll(&mut self.codec).expect("a state can be read");
        is_whole
            && matches!(reader.message(), Ok(StreamMessage::PushPull(state)) if state.nodes.iter().any(|node| node.name == NAME))
    }

    /// Size of a datagram plus the size of its decoded content.
    fn unfolded(&mut self, datagram: &[u8]) -> usize {
        let mut parts = Parts::default();
        // A datagram that cannot be decoded counts with its own size only.
        let _ = self.peer().open(datagram, &mut parts);
        datagram.len() + parts.iter().map(<[u8]>::len).sum::<usize>()
    }

    /// The same for a stream message. Each node in a push/pull counts as four bytes.
    fn unfolded_stream(&mut self, id: StreamId, bytes: &[u8]) -> usize {
        let mut reader = StreamReader::new(if id.is_dialed() { Side::Dialed } else { Side::Accepted });
        let is_whole = reader.push(bytes).and_then(|()| reader.poll(self.peer())) == Ok(true);
        let inside = match is_whole.then(|| reader.message()) {
            Some(Ok(StreamMessage::PushPull(state))) => 4 * state.nodes.len() + state.user_state.len(),
            _ => 0,
        };
        bytes.len() + inside
    }

    fn check(&mut self, said: usize) {
        let [one, other] = &self.outs;
        assert!(one.actions().eq(other.actions()), "equal nodes differ: {one:?}\n{other:?}");
        let mut count = 0;
        for action in one.actions() {
            count += 1;
            if let Action::Send { bytes, .. } = action {
                assert!((1..=limits::DATAGRAM).contains(&bytes.len()), "{} bytes", bytes.len());
            }
            if let Action::Store(op) = action {
                store(op, &mut self.file);
            }
        }
        assert!(count <= ACTIONS + said, "{count} actions for {said} bytes");
    }
}

/// Most actions that follow from no input, because they are due at the same time.
const ACTIONS: usize = 200;

fn is_over(out: &Outbox, stream: StreamId) -> bool {
    out.actions().any(|action| {
        matches!(action, Action::Stream { id, op: StreamOp::Close | StreamOp::Abort } if id == stream)
    })
}

/// Applies an operation to the snapshot file. Each write must be valid by itself.
fn store(op: StoreOp<'_>, file: &mut Vec<u8>) {
    let lines = match op {
        StoreOp::Append(lines) => lines,
        StoreOp::Replace(lines) => {
            file.clear();
            lines
        }
        StoreOp::Sync => return,
    };
    let written = Restored::parse(lines, true);
    assert!(!written.torn && written.oddities.is_empty(), "{:?}", written.oddities);
    file.extend_from_slice(lines);
}

fn message(message: &Message<'_>) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(message, &mut bytes);
    bytes
}
