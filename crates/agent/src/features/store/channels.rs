//! The calls that carry the store's long messages. Each goes one way, and stays open while it is in use.
//!
//! Invariant: apart from those with replicas, at most [`STORE_CALLS`] stay open in each direction. So clients of the store
//! starve neither the log nor the calls of other features.

use crate::cx::Cx;
use crate::cx::effect::ReplyTo;
use crate::limits::{STORE_ACK, STORE_CALL_IDLE, STORE_CALL_STALLED, STORE_CALLS, STORE_QUEUE, STORE_WINDOW};
use crate::model::peer::PeerMessage;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use villein_core::command::{Command, Reply};
use villein_core::internal::store::Envelope;
use villein_core::io::StreamId;
use villein_core::member::CallNews;
use villein_core::time::Instant;

#[derive(Debug, Default)]
pub(super) struct Channels {
    open: BTreeMap<SocketAddr, Channel>,
    /// Messages that wait for a call of their own, and their bytes.
    waiting: VecDeque<(SocketAddr, Vec<u8>)>,
    waiting_bytes: usize,
    /// The calls of others, each with the bytes that are not acknowledged yet.
    accepted: BTreeMap<StreamId, usize>,
    ack_at: Option<Instant>,
}

#[derive(Debug, Default)]
struct Channel {
    call: Option<StreamId>,
    /// Whether the receiver has acknowledged the first message, and so takes more.
    is_accepted: bool,
    queue: VecDeque<Vec<u8>>,
    queued: usize,
    unacknowledged: usize,
    /// The last acknowledgement, or the first message since.
    active_at: Instant,
}

impl Channels {
    pub(super) fn is_open(&self, to: SocketAddr) -> bool {
        self.open.contains_key(&to)
    }

    pub(super) fn send(&mut self, to: SocketAddr, bytes: Vec<u8>, is_replica: bool, cx: &mut Cx<'_>) {
        let has_room = is_replica || self.open.len() < STORE_CALLS;
        match self.open.get_mut(&to) {
            Some(channel) if is_replica || self.waiting.is_empty() => channel.push(bytes, cx),
            None if has_room => self.dial(to, &bytes, cx),
            _ if self.waiting_bytes < STORE_QUEUE[1] => {
                self.waiting_bytes += bytes.len();
                self.waiting.push_back((to, bytes));
            }
            _ => {}
        }
    }

    fn dial(&mut self, to: SocketAddr, bytes: &[u8], cx: &mut Cx<'_>) {
        self.open.insert(
            to,
            Channel { unacknowledged: bytes.len(), active_at: cx.clock.now, ..Channel::default() },
        );
        cx.command(ReplyTo::Store(to), Command::Call { to, body: PeerMessage::Store(bytes).encode() });
    }

    pub(super) fn on_calling(&mut self, to: SocketAddr, reply: &Reply) {
        match (reply, self.open.get_mut(&to)) {
            (Reply::Calling { call }, Some(channel)) => channel.call = Some(*call),
            _ => _ = self.open.remove(&to),
        }
    }

    /// Returns the message, if another agent has sent one.
    pub(super) fn on_call(&mut self, call: StreamId, news: &CallNews, cx: &mut Cx<'_>) -> Option<Envelope> {
        let message = match news {
            CallNews::Heard { body, is_sealed: true, .. } => PeerMessage::decode(body),
            _ => None,
        };
        match (message, self.open.iter_mut().find(|(_, channel)| channel.call == Some(call))) {
            (Some(PeerMessage::Store(bytes)), None) => return self.on_message(call, bytes, cx),
            (Some(PeerMessage::StoreAck(bytes)), Some((_, channel))) => {
                channel.is_accepted = true;
                channel.active_at = cx.clock.now;
                channel.unacknowledged = channel.unacknowledged.saturating_sub(bytes);
                channel.flush(cx);
            }
            (_, Some((&to, _))) => {
                cx.hang_up(call);
                for bytes in self.open.remove(&to)?.queue {
                    self.send(to, bytes, true, cx);
                }
            }
            (_, None) => {
                cx.hang_up(call);
                self.accepted.remove(&call);
            }
        }
        None
    }

    fn on_message(&mut self, call: StreamId, bytes: &[u8], cx: &mut Cx<'_>) -> Option<Envelope> {
        let envelope = Envelope::decode(bytes);
        let has_room = self.accepted.len() < STORE_CALLS
            || envelope.as_ref().is_some_and(|envelope| cx.voters.includes(&envelope.from));
        match self.accepted.get_mut(&call) {
            Some(count) if *count + bytes.len() < STORE_WINDOW / 4 => {
                *count += bytes.len();
                self.ack_at.get_or_insert(cx.clock.now + STORE_ACK);
            }
            None if !has_room => cx.hang_up(call),
            _ => {
                let count = self.accepted.insert(call, 0).unwrap_or(0);
                cx.send(call, &PeerMessage::StoreAck(count + bytes.len()));
            }
        }
        envelope
    }

    pub(super) fn on_tick(&mut self, cx: &mut Cx<'_>) {
        let now = cx.clock.now;
        let is_crowded = !self.waiting.is_empty();
        if self.ack_at.take_if(|at| *at <= now).is_some() {
            for (call, count) in self.accepted.iter_mut().filter(|(_, count)| **count > 0) {
                cx.send(*call, &PeerMessage::StoreAck(std::mem::take(count)));
            }
        }
        let ended = self
            .open
            .extract_if(.., |_, channel| channel.end() <= now || (is_crowded && channel.unacknowledged == 0));
        for call in ended.filter_map(|(_, channel)| channel.call) {
            cx.hang_up(call);
        }
        while self.open.len() < STORE_CALLS
            && let Some((to, bytes)) = self.waiting.pop_front()
        {
            self.waiting_bytes -= bytes.len();
            self.send(to, bytes, true, cx);
        }
        debug_assert_eq!(
            self.waiting.is_empty(),
            self.waiting_bytes == 0,
            "the limit counts the messages that wait"
        );
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.open.values().map(Channel::end).chain(self.ack_at).min()
    }
}

impl Channel {
    fn push(&mut self, bytes: Vec<u8>, cx: &mut Cx<'_>) {
        if self.queued < STORE_QUEUE[0] {
            self.queued += bytes.len();
            self.queue.push_back(bytes);
            self.flush(cx);
        }
    }

    fn flush(&mut self, cx: &mut Cx<'_>) {
        while let Some(call) = self.call.filter(|_| self.is_accepted && self.unacknowledged < STORE_WINDOW)
            && let Some(bytes) = self.queue.pop_front()
        {
            if self.unacknowledged == 0 {
                self.active_at = cx.clock.now;
            }
            self.queued -= bytes.len();
            self.unacknowledged += bytes.len();
            cx.send(call, &PeerMessage::Store(&bytes));
        }
    }

    fn end(&self) -> Instant {
        self.active_at + if self.unacknowledged == 0 { STORE_CALL_IDLE } else { STORE_CALL_STALLED }
    }
}
