//! Calls: conversations between the applications of two nodes, each over a stream of its own.
//!
//! A call carries messages in both directions until one side hangs up. Each side sends a new random number first. The
//! other side returns it with every message, and counts its messages. So a message that was recorded in another call,
//! or earlier in the same one, is refused. A side that has nothing to say sends a sign of life now and then, so that
//! the other side notices when it is gone. What the messages mean is decided by the application.
//!
//! Invariant: the application hears of the end of each call exactly once, unless it hung up itself.

use super::exchange::write;
use super::{Swim, Timer};
use crate::cx::Cx;
use crate::exchange_error::ExchangeError;
use crate::io::{StreamEvent, StreamId};
use crate::limits::{self, CALL_SIGN, CALL_SILENCE};
use crate::member::{CallNews, Event};
use crate::time::Instant;
use crate::wire::message::{StreamMessage, Words};
use crate::wire::native;
use crate::wire::serf::{Side, StreamReader, StreamRefusal, encode_stream_err};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Random number of one side of a call.
type Number = [u8; Words::NUMBER];

/// The open calls of a node.
#[derive(Debug, Default)]
pub(super) struct Calls {
    open: BTreeMap<StreamId, Call>,
}

#[derive(Debug)]
struct Call {
    peer: SocketAddr,
    reader: StreamReader,
    /// Number that this node has issued.
    own_number: Number,
    /// Number that the peer has issued; `None` before its first message.
    theirs: Option<Number>,
    /// Messages that this node has sent.
    sent: u32,
    /// Messages that the peer has sent.
    heard: u32,
    /// Messages of the application that wait for the peer's number.
    waiting: Vec<Box<[u8]>>,
    heard_at: Instant,
    sent_at: Instant,
}

impl Call {
    fn new(peer: SocketAddr, reader: StreamReader, own_number: Number, now: Instant) -> Call {
        let (waiting, theirs) = (Vec::new(), None);
        Call { peer, reader, own_number, theirs, sent: 0, heard: 0, waiting, heard_at: now, sent_at: now }
    }

    /// Time at which this node must say something, or give the peer up.
    fn due(&self) -> Instant {
        (self.heard_at + CALL_SILENCE).min(self.sent_at + CALL_SIGN)
    }

    /// Takes the next message of the peer. `None` if it does not belong here.
    fn take(&mut self, words: &Words<'_>) -> Option<()> {
        self.heard += 1;
        if words.count != self.heard {
            return None;
        }
        if self.heard == 1 {
            self.theirs = Some(words.from.try_into().ok()?);
            if self.sent == 0 {
                // The side that calls does not know this node's number yet, so nobody knows how old its message is.
                return (words.to.is_empty() && words.body.is_empty()).then_some(());
            }
        }
        (words.to == self.own_number).then_some(())
    }
}

impl Calls {
    pub(super) fn has(&self, id: StreamId) -> bool {
        self.open.contains_key(&id)
    }

    fn has_room(&self, for_dialed: bool) -> bool {
        let alike = self.open.keys().filter(|id| id.is_dialed() == for_dialed).count();
        alike < if for_dialed { limits::CALLS } else { limits::CALLS_TAKEN }
    }
}

impl Swim {
    /// Calls the application of the node at this address. Returns `None` if too many calls are open.
    pub(crate) fn call(&mut self, to: SocketAddr, body: Box<[u8]>, cx: &mut Cx<'_>) -> Option<StreamId> {
        if !self.calls.has_room(true) {
            return None;
        }
        let id = self.next_stream();
        let own_number = number(&[], cx);
        let call = Call {
            waiting: vec![body],
            ..Call::new(to, StreamReader::new(Side::Dialed), own_number, cx.now)
        };
        self.calls.open.insert(id, call);
        self.timers.set(Timer::Stream(id), cx.now + self.profile.tcp_timeout);
        cx.out.connect(id, to);
        Some(id)
    }

    /// Whether a call is open and the peer has not answered yet.
    pub(crate) fn is_ringing(&self, id: StreamId) -> bool {
        self.calls.open.get(&id).is_some_and(|call| call.theirs.is_none())
    }

    /// Says something in a call. Has no effect if the call is over.
    pub(crate) fn send_in_call(&mut self, id: StreamId, body: Box<[u8]>, cx: &mut Cx<'_>) {
        let Some(call) = self.calls.open.get_mut(&id) else { return };
        if call.theirs.is_none() {
            call.waiting.push(body);
        } else {
            self.send_call_message(id, &body, cx);
        }
    }

    /// Ends a call after everything has been said.
    pub(crate) fn hang_up(&mut self, id: StreamId, cx: &mut Cx<'_>) {
        if self.calls.open.remove(&id).is_some() {
            self.timers.cancel(Timer::Stream(id));
            cx.out.close(id);
        }
    }

    /// Takes over a stream whose first message was that of a call.
    pub(super) fn take_call(
        &mut self,
        id: StreamId,
        from: SocketAddr,
        reader: StreamReader,
        cx: &mut Cx<'_>,
    ) {
        let theirs = match reader.message() {
            Ok(StreamMessage::Call(words)) => words.from.to_vec(),
            _ => Vec::new(),
        };
        let (own_number, has_room) = (number(&theirs, cx), self.calls.has_room(false));
        self.calls.open.insert(id, Call::new(from, reader, own_number, cx.now));
        if !has_room {
            let why = format!("its agent is busy with {} requests, which is its limit", limits::CALLS_TAKEN);
            write(id, cx, |plain| encode_stream_err(why.as_bytes(), plain));
            return self.lose_call(id, ExchangeError::TooMany, cx);
        }
        self.read_call(id, cx);
        if self.calls.has(id) {
            self.send_call_message(id, &[], cx);
        }
    }

    /// Handles an event of the stream of a call.
    pub(super) fn on_call(&mut self, id: StreamId, event: StreamEvent<'_>, cx: &mut Cx<'_>) {
        match event {
            StreamEvent::Accepted { .. } => {}
            StreamEvent::Connected => self.send_call_message(id, &[], cx),
            StreamEvent::Data(bytes) => {
                let Some(call) = self.calls.open.get_mut(&id) else { return };
                if call.reader.held() + bytes.len() > limits::CALL_HELD || call.reader.push(bytes).is_err() {
                    return self.lose_call(id, ExchangeError::NoRoom, cx);
                }
                self.read_call(id, cx);
            }
            StreamEvent::End => self.lose_call(id, ExchangeError::Closed, cx),
            StreamEvent::Failed(why) => {
                let is_open = self.calls.open.get(&id).is_some_and(|call| call.heard > 0);
                let error = if is_open { ExchangeError::Broken } else { ExchangeError::Connect };
                self.lose_call(id, error(why.into()), cx);
            }
        }
    }

    /// Sends a sign of life, or gives up a peer that sends none.
    pub(super) fn on_call_due(&mut self, id: StreamId, cx: &mut Cx<'_>) {
        let Some(call) = self.calls.open.get_mut(&id) else { return };
        if call.theirs.is_none() {
            let error = if call.sent > 0 { ExchangeError::TimedOut } else { ExchangeError::ConnectTimedOut };
            return self.lose_call(id, error, cx);
        }
        if cx.now.since(call.due()) > CALL_SIGN {
            // This node slept, and has not read yet what has arrived meanwhile.
            call.heard_at = cx.now;
        }
        if cx.now.since(call.heard_at) >= CALL_SILENCE {
            return self.lose_call(id, ExchangeError::TimedOut, cx);
        }
        if cx.now.since(call.sent_at) >= CALL_SIGN {
            self.send_call_message(id, &[], cx);
        } else {
            self.watch_call(id);
        }
    }

    fn watch_call(&mut self, id: StreamId) {
        if let Some(call) = self.calls.open.get(&id)
            && call.theirs.is_some()
        {
            self.timers.set(Timer::Stream(id), call.due());
        }
    }

    fn send_call_message(&mut self, id: StreamId, body: &[u8], cx: &mut Cx<'_>) {
        let Some(call) = self.calls.open.get_mut(&id) else { return };
        call.sent += 1;
        call.sent_at = cx.now;
        let from: &[u8] = if call.sent == 1 { &call.own_number } else { &[] };
        let to = call.theirs.as_ref().map_or(&[][..], |theirs| &theirs[..]);
        let words = StreamMessage::Call(Words { to, from, count: call.sent, body });
        write(id, cx, |plain| native::encode_stream(&words, plain));
        self.watch_call(id);
    }

    /// Reads all messages that have arrived.
    fn read_call(&mut self, id: StreamId, cx: &mut Cx<'_>) {
        let side = if id.is_dialed() { Side::Dialed } else { Side::Accepted };
        while let Some(call) = self.calls.open.get_mut(&id) {
            match call.reader.poll(cx.codec) {
                Ok(true) => {}
                Ok(false) => return,
                Err(refusal) => {
                    let peer = call.peer;
                    if refusal == StreamRefusal::NotEncrypted {
                        self.on_keyless_stream(peer, cx.now);
                    }
                    return self.lose_call(id, ExchangeError::Malformed(refusal.to_string()), cx);
                }
            }
            let reader = std::mem::replace(&mut call.reader, StreamReader::new(side));
            let error = match reader.message() {
                Ok(StreamMessage::Call(words)) if call.take(&words).is_some() => {
                    call.heard_at = cx.now;
                    if !words.body.is_empty() {
                        let (from, body, is_sealed) = (call.peer, words.body.into(), reader.is_sealed());
                        let news = CallNews::Heard { from, body, is_sealed };
                        cx.out.event(Event::Call { call: id, news });
                    }
                    None
                }
                Ok(StreamMessage::Err(text)) => {
                    Some(ExchangeError::Remote(String::from_utf8_lossy(text).into_owned()))
                }
                Ok(_) => Some(ExchangeError::Malformed("unexpected message in a call".into())),
                Err(error) => Some(ExchangeError::Malformed(error.to_string())),
            };
            if let Some(error) = error {
                return self.lose_call(id, error, cx);
            }
            call.reader = reader.next_from(side);
            for body in std::mem::take(&mut call.waiting) {
                self.send_call_message(id, &body, cx);
            }
            self.watch_call(id);
        }
    }

    fn lose_call(&mut self, id: StreamId, why: ExchangeError, cx: &mut Cx<'_>) {
        if self.calls.open.remove(&id).is_some() {
            self.timers.cancel(Timer::Stream(id));
            cx.out.close(id);
            cx.out.event(Event::Call { call: id, news: CallNews::Lost(why) });
        }
    }
}

/// A number that was never issued before. It depends on the time too, because a virtual machine that is restored with
/// its memory draws the same random numbers again.
fn number(theirs: &[u8], cx: &mut Cx<'_>) -> Number {
    let now = cx.now.as_nanos().to_be_bytes();
    cx.rng.nonce(theirs, &now)
}
