//! Conversations over streams: push/pull in both directions, pings over TCP, and messages for the layer above
//! (gossip.md 5, 11.3).
//!
//! Each stream carries one request and at most one answer. A push/pull needs the state of the layer above on both
//! sides. So it pauses with [`Notice::StateWanted`] until [`Swim::send_state`] is called. The invariants: each open
//! stream has a deadline; each requested exchange ends in one report; the number of bytes that all streams hold is
//! bounded.

use super::merge::Origin;
use super::verify::verify;
use super::{Extent, Notice, Swim, Timer};
use crate::broadcast::Envelope;
use crate::crypto::Key;
use crate::cx::Cx;
use crate::exchange_error::ExchangeError;
use crate::io::{StreamEvent, StreamId};
use crate::limits;
use crate::metric::{Metric, milliseconds};
use crate::note::Note;
use crate::text::Text;
use crate::time::Instant;
use crate::wire::message::{Ack, Difference, EventSums, Ping, PushNode, PushPull, StreamMessage};
use crate::wire::serf::{
    Side, StreamReader, StreamRefusal, encode_push_pull, encode_stream_ack, encode_stream_err,
    encode_stream_ping,
};
use crate::wire::{Dialect, native};
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};

/// What a closed node answers. The peer shows it to its operator.
const CLOSED: &str = "the host that was called admits nobody, because it has no encryption key: run 'villein init' there and join \
    with its token, or set allow_unencrypted_join there";

/// Reason why the layer above wants an exchange.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// The exchange is part of the join with this number.
    Join(u64),
    /// A failed member may be back.
    Reconnect,
    /// A node of the snapshot may be running.
    Rejoin,
}

/// The streams of a node.
#[derive(Debug, Default)]
pub(super) struct Streams {
    open: BTreeMap<StreamId, Stream>,
    /// Number of open streams that peers opened.
    accepted: usize,
    /// Number of open streams with [`Role::Sweep`]. They have a limit of their own, so that they delay no exchange.
    sweeping: usize,
    /// Exchanges that wait until a stream may be opened.
    waiting: VecDeque<(SocketAddr, Role)>,
    /// Number of streams that this node has opened since its start.
    dialed_ever: u64,
}

#[derive(Debug)]
struct Stream {
    peer: SocketAddr,
    reader: StreamReader,
    role: Role,
    opened: Instant,
    /// Time at which data last arrived, or at which the connection was made; `None` before that.
    heard: Option<Instant>,
}

/// Purpose of a stream, and its progress.
#[derive(Debug)]
pub(super) enum Role {
    /// A peer opened the stream and sends a request.
    Accepted,
    /// The peer has sent a summary. It gets the groups that differ. If events differ, it also gets a summary of the
    /// events that this node remembers.
    Answering(Extent, Option<EventSums>),
    /// The peer must still send its own knowledge of these groups.
    Hearing,
    /// This node has sent a summary of so many groups.
    Comparing { groups: usize },
    /// This node sends its own knowledge of the groups that differ.
    Telling(Extent),
    /// This node exchanges states. Without a purpose, this is the periodic exchange.
    PushPull(Option<Purpose>),
    /// This node asks for the peer's nodes and tells nothing, to see whether it wants an exchange.
    Peek(Purpose),
    /// This node sends a message for the layer above.
    Letter(Box<[u8]>),
    /// This node pings the peer: for a probe or a test, or as a [knock](Swim::ping_for_serf) of the layer above.
    Ping { node: Text, sequence: u32, is_knock: bool },
    /// This node pings the address that it remembers for a node. The ping has no names, because a stranger may be there.
    Sweep { node: Text, sequence: u32 },
}

impl Streams {
    pub(super) fn has_room(&self) -> bool {
        self.open.len() - self.accepted - self.sweeping < limits::DIALED_STREAMS
    }

    /// Whether this stream may hold so many more bytes.
    fn can_hold(&self, id: StreamId, more: usize) -> bool {
        let alike = self.open.iter().filter(|(other, _)| other.is_dialed() == id.is_dialed());
        let held: usize = alike.map(|(_, stream)| stream.reader.held()).sum();
        held + more <= limits::STREAMS_HELD
    }

    /// The stream that is closed when a peer opens one too many. Of the address with the most streams, it is the one
    /// that has been silent for the longest time.
    fn least_needed(&self) -> Option<(StreamId, SocketAddr)> {
        let accepted = || self.open.iter().filter(|(id, _)| !id.is_dialed());
        let mut held: BTreeMap<IpAddr, usize> = BTreeMap::new();
        for (_, stream) in accepted() {
            *held.entry(stream.peer.ip()).or_default() += 1;
        }
        let need = |(_, stream): &(&StreamId, &Stream)| {
            (Reverse(held[&stream.peer.ip()]), stream.heard.unwrap_or(stream.opened))
        };
        accepted().min_by_key(need).map(|(id, stream)| (*id, stream.peer))
    }
}

impl Swim {
    /// Exchanges states with the node at this address, as a join (gossip.md 11.2). The exchange ends in
    /// [`Notice::ExchangeDone`]. It waits while many streams are open.
    pub(crate) fn exchange(&mut self, to: SocketAddr, purpose: Purpose, cx: &mut Cx<'_>) {
        self.dial_in_turn(to, (purpose, Role::PushPull(Some(purpose))), cx);
    }

    /// Asks the node at this address whom it knows, with an empty state. Neither side learns anything else. It ends in
    /// [`Notice::Peeked`], or in [`Notice::ExchangeDone`] with an error.
    pub(crate) fn peek(&mut self, to: SocketAddr, purpose: Purpose, cx: &mut Cx<'_>) {
        self.dial_in_turn(to, (purpose, Role::Peek(purpose)), cx);
    }

    fn dial_in_turn(&mut self, to: SocketAddr, (purpose, role): (Purpose, Role), cx: &mut Cx<'_>) {
        if self.streams.has_room() {
            self.dial_for_state(to, role, cx);
        } else if self.streams.waiting.len() < limits::WAITING_EXCHANGES {
            self.streams.waiting.push_back((to, role));
        } else {
            cx.notices.push(Notice::ExchangeDone { purpose, to, result: Err(ExchangeError::TooMany) });
        }
    }

    /// Handles an event of a stream.
    pub(crate) fn on_stream(&mut self, id: StreamId, event: StreamEvent<'_>, cx: &mut Cx<'_>) {
        if let StreamEvent::Accepted { from } = event {
            return self.on_accepted(id, from, cx);
        }
        if self.calls.has(id) {
            return self.on_call(id, event, cx);
        }
        let Some(stream) = self.streams.open.get_mut(&id) else { return };
        let begun = stream.heard.replace(cx.now).is_some();
        let is_halfway = stream.reader.held() > 0;
        match event {
            StreamEvent::Accepted { .. } => {}
            StreamEvent::Connected => self.on_connected(id, cx),
            StreamEvent::Data(bytes) => self.on_data(id, bytes, cx),
            StreamEvent::End => {
                cx.out.close(id);
                let quiet = !id.is_dialed() && !begun;
                let unanswered = id.is_dialed() && !is_halfway;
                let error = if unanswered { ExchangeError::Closed } else { ExchangeError::CutOff };
                self.finish(id, if quiet { Ok(()) } else { Err(error) }, cx);
            }
            StreamEvent::Failed(why) => {
                let error = if begun { ExchangeError::Broken } else { ExchangeError::Connect };
                self.finish(id, Err(error(why.into())), cx);
            }
        }
    }

    /// Continues a push/pull, now that the state of the layer above is known. This node's state is sent before the
    /// state of an asking peer is verified and merged (gossip.md 11.3).
    pub(crate) fn send_state(&mut self, id: StreamId, user_state: &[u8], cx: &mut Cx<'_>) {
        let Some(mut stream) = self.streams.open.remove(&id) else { return };
        // Result of the exchange, if it is over.
        let mut over = None;
        match &stream.role {
            Role::Ping { .. } | Role::Sweep { .. } | Role::Hearing | Role::Letter(_) | Role::Peek(_) => {}
            Role::PushPull(purpose) => self.write_state(id, None, purpose.is_some(), user_state, cx),
            Role::Comparing { .. } => self.write_summary(id, user_state, cx),
            Role::Telling(extent) => {
                self.write_part(id, None, (extent, None), user_state, cx);
                over = Some(Ok(()));
            }
            Role::Answering(extent, events) => {
                self.write_part(id, stream.reader.other_key(), (extent, events.clone()), user_state, cx);
                stream.role = Role::Hearing;
                stream.reader = stream.reader.next();
            }
            Role::Accepted => match stream.reader.message() {
                Ok(StreamMessage::PushPull(theirs)) => {
                    let key = stream.reader.other_key();
                    self.write_state(id, key, theirs.join, user_state, cx);
                    if theirs.join {
                        // A host may connect from another address than it advertises.
                        self.forget_key_mismatch(stream.peer.ip());
                    }
                    let newcomers = key.map(|key| {
                        if theirs.join {
                            self.of_old_key(key, stream.peer, &theirs)
                        } else {
                            self.at_work_with_old_key(key, stream.peer)
                        }
                    });
                    over = Some(self.take_state(&theirs, Origin::Peer, cx));
                    cx.notices.extend(newcomers.flatten());
                }
                Ok(StreamMessage::Summary(theirs)) => {
                    let key = stream.reader.other_key();
                    cx.notices.extend(key.and_then(|key| self.at_work_with_old_key(key, stream.peer)));
                    match self.difference(&theirs, user_state, cx) {
                        (Extent::Part { wanted, .. }, None) if wanted.is_empty() => {
                            let nothing = StreamMessage::Difference(Difference::default());
                            let key = stream.reader.other_key();
                            answer(id, key, cx, |plain| native::encode_stream(&nothing, plain));
                            over = Some(Ok(()));
                        }
                        (extent, events) => {
                            cx.notices.push(Notice::StateWanted { stream: id, extent: extent.clone() });
                            stream.role = Role::Answering(extent, events);
                        }
                    }
                }
                Ok(_) => over = Some(Err(ExchangeError::Malformed("not a push/pull".into()))),
                Err(error) => over = Some(Err(ExchangeError::Malformed(error.to_string()))),
            },
        }
        let hears = matches!(stream.role, Role::Hearing);
        self.streams.open.insert(id, stream);
        if let Some(result) = over {
            cx.out.close(id);
            return self.finish(id, result, cx);
        }
        self.timers.set(Timer::Stream(id), cx.now + self.profile.tcp_timeout);
        if hears {
            // The peer may have sent its part before it got the answer. That is allowed, because the boundaries between
            // pieces of a stream mean nothing.
            self.on_data(id, &[], cx);
        }
    }

    /// Probes over TCP, at the same time as the indirect pings. There is at most one such stream per probe, so it does
    /// not wait until a stream may be opened.
    pub(super) fn ping_by_stream(
        &mut self,
        to: SocketAddr,
        node: Text,
        sequence: u32,
        end: Instant,
        cx: &mut Cx<'_>,
    ) {
        self.dial(to, Role::Ping { node, sequence, is_knock: false }, end, cx);
    }

    /// Pings a node over TCP for the layer above, which gets [`Notice::Knocked`] by `end`. Returns whether there was room.
    pub(crate) fn ping_for_serf(
        &mut self,
        to: SocketAddr,
        node: Text,
        end: Instant,
        cx: &mut Cx<'_>,
    ) -> bool {
        let has_room = self.streams.has_room();
        if has_room {
            let sequence = self.next_sequence();
            self.dial(to, Role::Ping { node, sequence, is_knock: true }, end, cx);
        }
        has_room
    }

    /// Checks whether any agent answers at the address of a node. The layer above gets [`Notice::Swept`] by `end`, and
    /// keeps to [`limits::SWEPT_AT_ONCE`].
    pub(crate) fn sweep(&mut self, to: SocketAddr, node: Text, end: Instant, cx: &mut Cx<'_>) {
        let sequence = self.next_sequence();
        self.streams.sweeping += 1;
        self.dial(to, Role::Sweep { node, sequence }, end, cx);
    }

    /// Sends messages that fit into no datagram, as far as streams may be opened.
    pub(super) fn send_envelopes(&mut self, cx: &mut Cx<'_>) {
        while self.streams.has_room() {
            let Some(Envelope { to, body }) = cx.broadcasts.next_envelope() else { return };
            self.dial(to, Role::Letter(body), cx.now + self.profile.tcp_timeout, cx);
        }
    }

    /// Ends a stream that took too long.
    pub(super) fn on_stream_due(&mut self, id: StreamId, cx: &mut Cx<'_>) {
        if self.calls.has(id) {
            return self.on_call_due(id, cx);
        }
        cx.out.abort(id);
        let begun = self.streams.open.get(&id).is_some_and(|stream| stream.heard.is_some());
        let error =
            if id.is_dialed() && !begun { ExchangeError::ConnectTimedOut } else { ExchangeError::TimedOut };
        self.finish(id, Err(error), cx);
    }

    pub(super) fn dial_for_state(&mut self, to: SocketAddr, role: Role, cx: &mut Cx<'_>) {
        cx.note(Note::PushPullStarted { with: to });
        self.dial(to, role, cx.now + self.profile.tcp_timeout, cx);
    }

    pub(super) fn dial(&mut self, peer: SocketAddr, role: Role, deadline: Instant, cx: &mut Cx<'_>) {
        let id = self.next_stream();
        let reader = StreamReader::new(Side::Dialed);
        self.streams.open.insert(id, Stream { peer, reader, role, opened: cx.now, heard: None });
        self.timers.set(Timer::Stream(id), deadline);
        cx.out.connect(id, peer);
    }

    /// ID for a stream that this node opens.
    pub(super) fn next_stream(&mut self) -> StreamId {
        self.streams.dialed_ever += 1;
        StreamId::dialed(self.streams.dialed_ever)
    }

    fn on_accepted(&mut self, id: StreamId, from: SocketAddr, cx: &mut Cx<'_>) {
        if self.streams.accepted >= limits::ACCEPTED_STREAMS {
            self.make_room(cx);
        }
        cx.note(Note::StreamAccepted { from });
        cx.count(Metric::TcpAccept, 1.0);
        let reader = StreamReader::new(Side::Accepted);
        let stream = Stream { peer: from, reader, role: Role::Accepted, opened: cx.now, heard: None };
        if self.streams.open.insert(id, stream).is_none() {
            self.streams.accepted += 1;
        }
        self.timers.set(Timer::Stream(id), cx.now + self.profile.tcp_timeout);
    }

    /// Closes a stream to make room for another, so that a peer with many streams cannot keep others out. Even a
    /// stranger without the key could open that many.
    fn make_room(&mut self, cx: &mut Cx<'_>) {
        let Some((id, from)) = self.streams.least_needed() else { return };
        cx.note(Note::StreamLimit { from });
        cx.out.abort(id);
        self.finish(id, Ok(()), cx);
    }

    fn on_connected(&mut self, id: StreamId, cx: &mut Cx<'_>) {
        cx.count(Metric::TcpConnect, 1.0);
        match &self.streams.open[&id].role {
            Role::Accepted | Role::Answering(..) | Role::Hearing | Role::Telling(_) => {}
            Role::PushPull(_) => cx.notices.push(Notice::StateWanted { stream: id, extent: Extent::Whole }),
            Role::Comparing { groups } => {
                cx.notices
                    .push(Notice::StateWanted { stream: id, extent: Extent::Summary { groups: *groups } });
            }
            Role::Peek(_) => {
                write(id, cx, |plain| {
                    encode_push_pull(false, std::iter::empty::<PushNode<'_>>(), &[], plain);
                });
            }
            Role::Letter(body) => {
                let letter = StreamMessage::User(body);
                write(id, cx, |plain| native::encode_stream(&letter, plain));
                cx.out.close(id);
                self.finish(id, Ok(()), cx);
            }
            Role::Sweep { sequence, .. } => {
                let ping = Ping { seq: *sequence, ..Ping::default() };
                write(id, cx, |plain| encode_stream_ping(&ping, plain));
            }
            Role::Ping { node, sequence, .. } => {
                let ping =
                    Ping { seq: *sequence, node, source: self.source(Dialect::Serf), ..Ping::default() };
                write(id, cx, |plain| encode_stream_ping(&ping, plain));
            }
        }
    }

    fn on_data(&mut self, id: StreamId, bytes: &[u8], cx: &mut Cx<'_>) {
        if !self.streams.can_hold(id, bytes.len()) {
            cx.out.abort(id);
            return self.finish(id, Err(ExchangeError::NoRoom), cx);
        }
        let Some(stream) = self.streams.open.get_mut(&id) else { return };
        let peer = stream.peer;
        match stream.reader.push(bytes).and_then(|()| stream.reader.poll(cx.codec)) {
            // The stream is read first, because an encrypted one shows that a cluster still counts on this host.
            Ok(true) if !id.is_dialed() && self.refuses(peer) => {
                write(id, cx, |plain| encode_stream_err(CLOSED.as_bytes(), plain));
                cx.out.close(id);
                self.finish(id, Err(ExchangeError::Malformed(CLOSED.to_owned())), cx);
            }
            Ok(true) => self.on_whole_message(id, cx),
            Ok(false) => {}
            Err(refusal) => self.refuse(id, refusal, cx),
        }
    }

    /// Whether a closed node refuses this sender. A node also sends messages to itself.
    pub(crate) fn refuses(&self, from: SocketAddr) -> bool {
        self.is_closed && from.ip().to_canonical() != self.addr.ip().to_canonical()
    }

    /// Closes a stream that cannot be read. A peer that sent a request is told the reason, where the protocol requires
    /// it.
    fn refuse(&mut self, id: StreamId, refusal: StreamRefusal, cx: &mut Cx<'_>) {
        let why = refusal.to_string();
        match (refusal, self.streams.open.get(&id).map(|stream| stream.peer)) {
            (StreamRefusal::Undecryptable, Some(peer)) => self.on_undecryptable(peer, cx),
            (StreamRefusal::NotEncrypted, Some(peer)) => self.on_keyless_stream(peer, cx.now),
            (StreamRefusal::Encrypted, Some(peer)) if !id.is_dialed() => {
                self.on_encrypted_stream(peer, cx.now);
            }
            _ => {}
        }
        if !id.is_dialed() && refusal.is_answered() {
            write(id, cx, |plain| encode_stream_err(why.as_bytes(), plain));
        }
        cx.out.close(id);
        self.finish(id, Err(ExchangeError::Malformed(why)), cx);
    }

    fn on_whole_message(&mut self, id: StreamId, cx: &mut Cx<'_>) {
        // The message borrows from the stream while the rest of the node learns from it.
        let mut stream = self.streams.open.remove(&id).expect("a message came on an open stream");
        if matches!(stream.role, Role::Accepted) && stream.reader.is_push_pull() {
            self.streams.open.insert(id, stream);
            return cx.notices.push(Notice::StateWanted { stream: id, extent: Extent::Whole });
        }
        let result = match (stream.reader.message(), &stream.role) {
            (Ok(StreamMessage::Summary(theirs)), Role::Accepted)
                if (1..=limits::GROUPS).contains(&theirs.groups.len()) =>
            {
                let extent = Extent::Summary { groups: theirs.groups.len() };
                self.streams.open.insert(id, stream);
                return cx.notices.push(Notice::StateWanted { stream: id, extent });
            }
            (Ok(StreamMessage::Difference(theirs)), Role::Comparing { groups }) => {
                let origin = Origin::Asked(stream.peer);
                match self.take_difference(&theirs, *groups, origin, cx) {
                    Ok(Some(extent)) => {
                        cx.notices.push(Notice::StateWanted { stream: id, extent: extent.clone() });
                        stream.role = Role::Telling(extent);
                        self.streams.open.insert(id, stream);
                        return;
                    }
                    result => result.map(drop),
                }
            }
            (Ok(StreamMessage::Difference(theirs)), Role::Hearing) => {
                self.take_state(&theirs.state, Origin::Peer, cx)
            }
            (Ok(StreamMessage::PushPull(theirs)), Role::PushPull(_)) => {
                self.take_state(&theirs, Origin::Asked(stream.peer), cx)
            }
            (Ok(StreamMessage::PushPull(theirs)), Role::Peek(purpose)) => {
                let nodes = self.places(&theirs);
                cx.notices.push(Notice::Peeked { purpose: *purpose, to: stream.peer, nodes });
                Ok(())
            }
            (Ok(StreamMessage::Call(_)), Role::Accepted) => {
                self.streams.accepted -= 1;
                return self.take_call(id, stream.peer, stream.reader, cx);
            }
            (Ok(StreamMessage::User(body)), Role::Accepted) => {
                on_user_message(body, &stream.reader, cx);
                Ok(())
            }
            (Ok(StreamMessage::Ping(ping)), Role::Accepted) => {
                self.answer_stream_ping(id, &stream, &ping, cx);
                Ok(())
            }
            (
                Ok(StreamMessage::Ack(ack)),
                Role::Ping { node, sequence, .. } | Role::Sweep { node, sequence, .. },
            ) if ack.seq == *sequence => {
                (!cx.is_expelled(node)).then_some(()).ok_or(ExchangeError::ConnectTimedOut)
            }
            (
                Ok(StreamMessage::Err(text)),
                Role::PushPull(_) | Role::Peek(_) | Role::Comparing { .. } | Role::Ping { .. },
            ) => Err(ExchangeError::Remote(Text::from(text).to_string())),
            (Ok(_), _) => Err(ExchangeError::Malformed("unexpected message".into())),
            (Err(error), _) => Err(ExchangeError::Malformed(error.to_string())),
        };
        self.streams.open.insert(id, stream);
        cx.out.close(id);
        self.finish(id, result, cx);
    }

    fn answer_stream_ping(&self, id: StreamId, stream: &Stream, ping: &Ping<'_>, cx: &mut Cx<'_>) {
        if !self.is_meant(ping) {
            return cx.note(Note::PingMisdirected { from: stream.peer, node: ping.node.into() });
        }
        answer(id, stream.reader.other_key(), cx, |plain| {
            encode_stream_ack(&Ack { seq: ping.seq, payload: None, ..Ack::default() }, plain);
        });
    }

    fn write_state(&self, id: StreamId, key: Option<&Key>, join: bool, user_state: &[u8], cx: &mut Cx<'_>) {
        let nodes = self.table.iter().map(|(_, entry)| PushNode::from(entry));
        answer(id, key, cx, |plain| encode_push_pull(join, nodes, user_state, plain));
    }

    /// Verifies and merges the state of a peer.
    pub(super) fn take_state(
        &mut self,
        theirs: &PushPull<'_>,
        origin: Origin,
        cx: &mut Cx<'_>,
    ) -> Result<(), ExchangeError> {
        verify(&theirs.nodes, &self.table)?;
        let was_alone = !self.has_company();
        self.merge(&theirs.nodes, origin, cx);
        self.on_state_merged(theirs, (origin, was_alone), cx);
        if !theirs.user_state.is_empty() {
            cx.notices.push(Notice::RemoteState { state: theirs.user_state.to_vec(), join: theirs.join });
        }
        Ok(())
    }

    /// Removes a stream, reports its result, and begins the next waiting exchange.
    fn finish(&mut self, id: StreamId, result: Result<(), ExchangeError>, cx: &mut Cx<'_>) {
        self.timers.cancel(Timer::Stream(id));
        let Some(Stream { peer, role, opened, .. }) = self.streams.open.remove(&id) else { return };
        if matches!(role, Role::PushPull(_) | Role::Comparing { .. } | Role::Telling(_)) {
            cx.count(Metric::PushPullNode, milliseconds(cx.now.since(opened)));
        }
        match (role, result) {
            (Role::Accepted | Role::Answering(..) | Role::Hearing, result) => {
                self.streams.accepted -= 1;
                if let Err(error) = result {
                    cx.note(Note::StreamRefused { from: peer, why: error.to_string() });
                }
            }
            (Role::PushPull(Some(purpose)), result) => {
                if result.is_ok() && matches!(purpose, Purpose::Join(_) | Purpose::Rejoin) {
                    self.ask_another_soon(cx);
                }
                cx.notices.push(Notice::ExchangeDone { purpose, to: peer, result });
            }
            // The peer's program may have been replaced by one that does not know summaries.
            (
                Role::Comparing { .. },
                Err(ExchangeError::Closed | ExchangeError::CutOff | ExchangeError::Broken(_)),
            ) => {
                self.dial_for_state(peer, Role::PushPull(None), cx);
            }
            (Role::PushPull(None) | Role::Comparing { .. } | Role::Telling(_), result) => {
                if let Err(why) = result {
                    cx.note(Note::PushPullFailed { with: peer, why });
                }
            }
            (Role::Letter(_), Err(why)) => cx.note(Note::LetterLost { to: peer, why }),
            (Role::Letter(_) | Role::Peek(_), Ok(())) => {}
            (Role::Peek(purpose), result) => {
                cx.notices.push(Notice::ExchangeDone { purpose, to: peer, result });
            }
            (Role::Sweep { node, .. }, result) => {
                self.streams.sweeping -= 1;
                cx.notices.push(Notice::Swept { node, result });
            }
            (Role::Ping { node, is_knock: true, .. }, result) => {
                cx.notices.push(Notice::Knocked { node, result });
            }
            (Role::Ping { node, sequence, .. }, result) => {
                self.on_stream_ping_done(node, sequence, result, cx);
            }
        }
        while self.streams.has_room() {
            let Some((to, role)) = self.streams.waiting.pop_front() else { return };
            self.dial_for_state(to, role, cx);
        }
    }
}

fn on_user_message(body: &[u8], reader: &StreamReader, cx: &mut Cx<'_>) {
    if !body.is_empty() {
        let is_plaintext = !reader.is_sealed() && cx.codec.keyring().is_some();
        cx.notices.push(Notice::User { body: body.to_vec(), is_plaintext });
    }
}

/// Writes one message to a stream. Only the side that opened the stream sends the label header.
pub(super) fn write(id: StreamId, cx: &mut Cx<'_>, encode: impl FnOnce(&mut Vec<u8>)) {
    answer(id, None, cx, encode);
}

/// Does the same with the key that the peer has used, if it is not this node's primary one.
pub(super) fn answer(id: StreamId, key: Option<&Key>, cx: &mut Cx<'_>, encode: impl FnOnce(&mut Vec<u8>)) {
    let mut plain = Vec::new();
    encode(&mut plain);
    let Cx { codec, rng, out, .. } = cx;
    let length = out.write(id, |bytes| codec.seal_stream_with(key, &plain, id.is_dialed(), rng, bytes));
    cx.count(Metric::TcpSent, length as f64);
}
