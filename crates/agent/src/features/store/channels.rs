//! The calls that carry the store's long messages. Each goes one way, and stays open while it is in use.
//!
//! A replica is called at once. Other hosts take turns for [`STORE_CALLS`] places, so that clients of the store starve neither
//! the log nor the calls of other features. Invariant: a host keeps its place in the line whatever becomes of its messages, and
//! a slow one holds up the line for [`STORE_CALL_TURN`] at most.

use super::mailbox::{Letter, Mailbox};
use crate::cx::Cx;
use crate::cx::effect::ReplyTo;
use crate::limits::{STORE_QUEUE, STORE_WINDOW};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use villein_core::command::{Command, Reply};
use villein_core::io::StreamId;
use villein_core::limits::NODES;
use villein_core::member::CallNews;
use villein_core::store::Envelope;
use villein_core::store::kv::PageId;
use villein_core::time::{Duration, Instant};
use villein_model::peer::PeerMessage;

/// Calls for longer messages that stay open in each direction, beside those with replicas and the slow ones.
const STORE_CALLS: usize = 16;

/// Time after which such a call is slow, and makes way for the next one; and the number of slow calls at which no more begin.
const STORE_CALL_TURN: Duration = Duration::from_secs(1);
const STORE_SLOW_CALLS: usize = 96;

/// Longest delay of an acknowledgement, and the times after which such a call ends: when idle, and without one.
const STORE_ACK: Duration = Duration::from_millis(100);
const STORE_CALL_IDLE: Duration = Duration::from_secs(1);
const STORE_CALL_STALLED: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(super) struct Channels {
    open: BTreeMap<SocketAddr, Channel>,
    /// The messages for hosts that wait for a call, and their bytes.
    waiting: BTreeMap<SocketAddr, Mailbox>,
    waiting_bytes: usize,
    /// Those hosts in their order. The ones that have not accepted their last call have a line of their own.
    line: VecDeque<SocketAddr>,
    slow_line: VecDeque<SocketAddr>,
    unreachable: BTreeSet<SocketAddr>,
    /// When expired answers are next removed from a full queue.
    expire_at: Instant,
    /// The calls of others, each with the bytes that are not acknowledged yet.
    accepted: BTreeMap<StreamId, usize>,
    ack_at: Option<Instant>,
}

#[derive(Debug)]
struct Channel {
    call: Option<StreamId>,
    is_replica: bool,
    /// Whether the receiver has acknowledged the first message, and so takes more.
    is_accepted: bool,
    mailbox: Mailbox,
    /// The letters that were sent, without their messages, each with its unacknowledged bytes. And the sum of those.
    sent: VecDeque<(Letter, usize)>,
    unacknowledged: usize,
    /// The last acknowledgement, or the first message since.
    active_at: Instant,
    /// Until then it takes one of the places; `None` afterwards.
    turn_until: Option<Instant>,
}

impl Channels {
    pub(super) fn is_open(&self, to: SocketAddr) -> bool {
        self.open.contains_key(&to)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.open.is_empty() && self.waiting.is_empty()
    }

    fn mailbox(&mut self, of: SocketAddr) -> Option<&mut Mailbox> {
        self.open.get_mut(&of).map(|channel| &mut channel.mailbox).or(self.waiting.get_mut(&of))
    }

    /// See [`Mailbox::on_ask`].
    pub(super) fn on_ask(&mut self, from: SocketAddr, page: PageId, now: Instant) -> bool {
        self.mailbox(from).is_some_and(|mailbox| mailbox.on_ask(page, now))
    }

    pub(super) fn send(&mut self, letter: Letter, is_replica: bool, cx: &mut Cx<'_>) {
        let (to, now) = (letter.to, cx.clock.now);
        if let Some(channel) = self.open.get_mut(&to) {
            if channel.mailbox.bytes() < STORE_QUEUE[0] {
                channel.mailbox.push(letter);
                channel.flush(cx);
            }
            return;
        }
        if self.waiting_bytes >= STORE_QUEUE[1] && self.expire_at <= now {
            self.expire_at = now + STORE_CALL_TURN;
            self.waiting.values_mut().for_each(|mailbox| mailbox.expire(now));
            self.waiting_bytes = self.waiting.values().map(Mailbox::bytes).sum();
        }
        let mut mailbox = self.take_waiting(to).unwrap_or_else(|| {
            if !is_replica {
                self.line_of(to).push_back(to);
            }
            Mailbox::default()
        });
        if is_replica || mailbox.bytes() < STORE_QUEUE[0] && self.waiting_bytes < STORE_QUEUE[1] {
            mailbox.push(letter);
        }
        if is_replica {
            self.dial(mailbox, true, cx);
        } else {
            self.put_waiting(to, mailbox);
        }
    }

    fn line_of(&mut self, host: SocketAddr) -> &mut VecDeque<SocketAddr> {
        if self.unreachable.contains(&host) { &mut self.slow_line } else { &mut self.line }
    }

    fn take_waiting(&mut self, host: SocketAddr) -> Option<Mailbox> {
        self.waiting.remove(&host).inspect(|mailbox| self.waiting_bytes -= mailbox.bytes())
    }

    fn put_waiting(&mut self, host: SocketAddr, mailbox: Mailbox) {
        self.waiting_bytes += mailbox.bytes();
        self.waiting.insert(host, mailbox);
    }

    /// Does nothing if no letter is wanted any more.
    fn dial(&mut self, mut mailbox: Mailbox, is_replica: bool, cx: &mut Cx<'_>) {
        let now = cx.clock.now;
        let Some(letter) = mailbox.pop(now) else { return };
        let (to, sent) = (letter.to, VecDeque::new());
        let turn_until = (!is_replica && !self.unreachable.contains(&to)).then(|| now + STORE_CALL_TURN);
        let mut channel = Channel {
            call: None,
            is_replica,
            is_accepted: false,
            mailbox,
            sent,
            unacknowledged: 0,
            active_at: now,
            turn_until,
        };
        let body = PeerMessage::Store(&channel.record(letter, now)).encode();
        self.open.insert(to, channel);
        cx.command(ReplyTo::Store(to), Command::Call { to, body });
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
            (Some(PeerMessage::StoreAck(bytes)), Some((to, channel))) => {
                self.unreachable.remove(to);
                channel.on_ack(bytes, cx);
            }
            // A receiver without room takes one message in each call.
            (_, Some((&to, _))) => match self.close(to, cx)? {
                (mailbox, true) => self.dial(mailbox, true, cx),
                (mailbox, false) if mailbox.is_empty() => {}
                (mailbox, false) => {
                    self.line_of(to).push_back(to);
                    self.put_waiting(to, mailbox);
                }
            },
            (_, None) => {
                cx.hang_up(call);
                self.accepted.remove(&call);
            }
        }
        None
    }

    /// Returns the letters that were not sent, and whether they are for a replica.
    fn close(&mut self, to: SocketAddr, cx: &mut Cx<'_>) -> Option<(Mailbox, bool)> {
        let Channel { call, mut mailbox, sent, is_replica, is_accepted, turn_until, .. } =
            self.open.remove(&to)?;
        call.inspect(|call| cx.hang_up(*call));
        for (letter, _) in &sent {
            mailbox.settle(letter);
        }
        if !is_accepted && !is_replica && turn_until.is_none() {
            if self.unreachable.len() >= NODES {
                self.unreachable.clear();
            }
            self.unreachable.insert(to);
        }
        Some((mailbox, is_replica))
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
        if self.ack_at.take_if(|at| *at <= now).is_some() {
            for (call, count) in self.accepted.iter_mut().filter(|(_, count)| **count > 0) {
                cx.send(*call, &PeerMessage::StoreAck(std::mem::take(count)));
            }
        }
        let is_crowded = self.line.len() + self.calls(true) > STORE_CALLS;
        let mut ended = Vec::new();
        for (to, channel) in &mut self.open {
            channel.turn_until.take_if(|until| *until <= now);
            let makes_way = is_crowded && !channel.is_replica && channel.unacknowledged == 0;
            ended.extend((channel.end() <= now || makes_way).then_some(*to));
        }
        for to in ended {
            self.close(to, cx);
        }
        while let Some(to) = self.next_in_line() {
            if let Some(mailbox) = self.take_waiting(to) {
                self.dial(mailbox, false, cx);
            }
        }
    }

    /// Counts the calls to hosts without a replica that are within their turn, or those that are past it.
    fn calls(&self, has_turn: bool) -> usize {
        self.open
            .values()
            .filter(|channel| !channel.is_replica && channel.turn_until.is_some() == has_turn)
            .count()
    }

    fn next_in_line(&mut self) -> Option<SocketAddr> {
        if !self.line.is_empty() && self.calls(true) < STORE_CALLS && self.calls(false) < STORE_SLOW_CALLS {
            self.line.pop_front()
        } else if !self.slow_line.is_empty() && self.calls(false) < STORE_CALLS {
            self.slow_line.pop_front()
        } else {
            None
        }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let turns = self.open.values().filter_map(|channel| channel.turn_until);
        self.open.values().map(Channel::end).chain(turns).chain(self.ack_at).min()
    }
}

impl Channel {
    /// Counts a letter as sent, and returns its message.
    fn record(&mut self, mut letter: Letter, now: Instant) -> Vec<u8> {
        let bytes = std::mem::take(&mut letter.messages).pop().expect("a letter for a call has one message");
        if self.unacknowledged == 0 {
            self.active_at = now;
        }
        self.unacknowledged += bytes.len();
        self.sent.push_back((letter, bytes.len()));
        bytes
    }

    fn on_ack(&mut self, mut bytes: usize, cx: &mut Cx<'_>) {
        (self.is_accepted, self.active_at) = (true, cx.clock.now);
        while let Some((letter, length)) = self.sent.pop_front_if(|(_, length)| *length <= bytes) {
            bytes -= length;
            self.unacknowledged -= length;
            self.mailbox.settle(&letter);
        }
        self.flush(cx);
    }

    fn flush(&mut self, cx: &mut Cx<'_>) {
        while let Some(call) = self.call.filter(|_| self.is_accepted && self.unacknowledged < STORE_WINDOW)
            && let Some(letter) = self.mailbox.pop(cx.clock.now)
        {
            let bytes = self.record(letter, cx.clock.now);
            cx.send(call, &PeerMessage::Store(&bytes));
        }
    }

    fn end(&self) -> Instant {
        self.active_at + if self.unacknowledged == 0 { STORE_CALL_IDLE } else { STORE_CALL_STALLED }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cx::effect::Effect;
    use crate::cx::testing::TestCx;
    use crate::features::store::mailbox::tests::answer;
    use villein_config::testing::config;

    const HEALTHY: u16 = 1000;

    /// Sends an answer to so many hosts that never accept a call, and then to a healthy one. Returns whether that is called.
    fn send_to_all(dead: u16, channels: &mut Channels, test: &mut TestCx) -> bool {
        for port in (0..dead).chain([HEALTHY]) {
            channels.send(answer(port, port.into(), test.clock.now), false, &mut test.cx());
        }
        calls_healthy_host(channels, test)
    }

    fn calls_healthy_host(channels: &mut Channels, test: &mut TestCx) -> bool {
        channels.on_tick(&mut test.cx());
        let is_call =
            |effect| matches!(effect, Effect::Command(_, Command::Call { to, .. }) if to.port() == HEALTHY);
        test.effects.drain(..).any(is_call)
    }

    #[test]
    fn unreachable_hosts_delay_another_for_one_turn_and_only_once() {
        let (channels, test) = (&mut Channels::default(), &mut TestCx::new(config()));
        let dead = STORE_CALLS as u16 + 4;
        assert!(!send_to_all(dead, channels, test));
        test.advance(STORE_CALL_TURN);
        assert!(calls_healthy_host(channels, test));

        let healthy = answer(HEALTHY, 0, test.clock.now).to;
        channels.open.get_mut(&healthy).expect("it is called").on_ack(100, &mut test.cx());
        test.advance(STORE_CALL_STALLED);
        channels.on_tick(&mut test.cx());
        assert!(channels.is_idle());
        assert!(send_to_all(dead, channels, test));
    }
}
