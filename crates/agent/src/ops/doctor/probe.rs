//! The two ends of a network test: the agent that started it, and its peer.
//!
//! Each end sends the other a few small and large packets, and opens a TCP connection. Invariant: neither end waits longer
//! than [`EXAM_TIME`].

use crate::cx::Cx;
use crate::cx::effect::{DoctorCall, ReplyTo};
use crate::limits::EXAM_PACKETS;
use crate::problems::host;
use crate::view::View;
use std::fmt;
use std::net::SocketAddr;
use villein_core::command::Command;
use villein_core::exchange_error::ExchangeError;
use villein_core::io::StreamId;
use villein_core::member::{CallNews, Member, MemberHead, Status};
use villein_core::rng::Rng;
use villein_core::text::Text;
use villein_core::time::{Duration, Instant};
use villein_model::peer::{Examine, Examined, Got, PeerMessage};
use villein_model::problem::Problem;

/// See `EXAM_PACKETS`.
const EXAM_PACE: Duration = Duration::from_millis(20);

/// Small packets for each large one. Eight large ones do not get lost by chance.
const EXAM_LARGE: u32 = 5;

/// Time after which the agent that was asked says what has arrived.
const EXAM_ANSWER: Duration = Duration::from_secs(1);

/// Time without an answer after which other members pass the question on.
const EXAM_DETOUR: Duration = Duration::from_millis(1500);

/// Time after which a test is over, whatever is known.
const EXAM_TIME: Duration = Duration::from_secs(5);

/// Bytes around the body of a packet, with encryption and a label of ordinary length.
const AROUND: usize = 100;

/// Packets that one end sends.
#[derive(Debug)]
struct Packets {
    number: u64,
    to: SocketAddr,
    left: u32,
    next: Instant,
}

impl Packets {
    fn new(number: u64, to: SocketAddr, now: Instant) -> Packets {
        Packets { number, to, left: EXAM_PACKETS, next: now }
    }

    fn on_tick(&mut self, cx: &mut Cx<'_>) {
        if self.left == 0 || self.next > cx.clock.now {
            return;
        }
        self.left -= 1;
        self.next = cx.clock.now + EXAM_PACE;
        let place = EXAM_PACKETS - self.left;
        let mut small = self.number.to_be_bytes().to_vec();
        small.push(place as u8);
        cx.command(ReplyTo::Nobody, Command::Tell { to: self.to, body: small.into() });
        if place % EXAM_LARGE == 1 {
            let mut large = self.number.to_be_bytes().to_vec();
            large.resize(cx.settings.node.udp_buffer_size.saturating_sub(AROUND).max(16), 0);
            cx.command(ReplyTo::Nobody, Command::Tell { to: self.to, body: large.into() });
        }
    }

    /// Says something in a datagram.
    fn send_datagram(&self, words: &PeerMessage<'_>, cx: &mut Cx<'_>) {
        let body = [&self.number.to_be_bytes()[..], &words.encode()].concat();
        cx.command(ReplyTo::Nobody, Command::Tell { to: self.to, body: body.into() });
    }

    fn deadline(&self) -> Instant {
        if self.left > 0 { self.next } else { Instant::NEVER }
    }
}

/// A test that this agent has begun.
#[derive(Debug)]
pub(super) struct Test {
    /// Request of the client.
    pub(super) round: u64,
    number: u64,
    pub(super) name: Text,
    pub(super) addr: SocketAddr,
    began: Instant,
    packets: Packets,
    /// The direct call first, then those over other members.
    pub(super) calls: Vec<StreamId>,
    /// Whether another member was asked to pass the question on.
    has_detour: bool,
    /// Whether the other agent could connect to this one.
    pub(super) is_greeted: bool,
    /// Why no connection to the other agent could be made.
    pub(super) unconnected: Option<Unconnected>,
    pub(super) answer: Option<Examined>,
}

impl Test {
    pub(super) fn begin(round: u64, number: u64, member: &Member, cx: &mut Cx<'_>) -> Test {
        let addr = SocketAddr::new(member.addr.ip(), member.port);
        let question = Examine { node: &member.name, from: cx.node.name(), test: number };
        let call = Command::Call { to: addr, body: PeerMessage::Examine(question).encode() };
        cx.command(ReplyTo::Doctor(DoctorCall::Test(number)), call);
        Test {
            round,
            number,
            name: member.name.clone(),
            addr,
            began: cx.clock.now,
            packets: Packets::new(number, addr, cx.clock.now),
            calls: Vec::new(),
            has_detour: false,
            is_greeted: false,
            unconnected: None,
            answer: None,
        }
    }

    pub(super) fn on_call(&mut self, call: StreamId, news: &CallNews, cx: &mut Cx<'_>) {
        match news {
            CallNews::Heard { body, .. } => {
                if let Some(PeerMessage::Examined(answer)) = PeerMessage::decode(body) {
                    self.answer.get_or_insert(answer);
                    self.unconnected.take_if(|_| self.calls.first() == Some(&call));
                }
                cx.hang_up(call);
            }
            CallNews::Lost(why) if self.calls.first() == Some(&call) => {
                self.unconnected = Some(Unconnected(Some(why.clone())));
            }
            CallNews::Lost(_) => {}
        }
    }

    /// Does what is due. Returns whether the test is over.
    pub(super) fn on_tick(&mut self, rng: &mut Rng, cx: &mut Cx<'_>) -> bool {
        self.packets.on_tick(cx);
        let age = cx.clock.now.since(self.began);
        let is_over = self.answer.is_some() || age >= EXAM_TIME;
        if is_over {
            for call in &self.calls {
                cx.hang_up(*call);
            }
        } else if age >= EXAM_DETOUR && !self.has_detour {
            self.has_detour = true;
            self.unconnected.get_or_insert(Unconnected(None));
            self.take_detour(rng, cx);
        }
        is_over
    }

    /// Has other members pass the question on.
    fn take_detour(&self, rng: &mut Rng, cx: &mut Cx<'_>) {
        let mut others: Vec<MemberHead<'_>> = MemberHead::all(cx.node)
            .filter(|member| member.status == Status::Alive && member.versions.is_agent())
            .filter(|member| cx.node.absence(member.name).is_none())
            .filter(|member| *member.name != *self.name && *member.name != *cx.node.name())
            .collect();
        rng.shuffle(&mut others);
        let question = Examine { node: &self.name, from: cx.node.name(), test: self.number };
        self.packets.send_datagram(&PeerMessage::Examine(question), cx);
        let body = PeerMessage::PassOn { node: &self.name, question }.encode();
        for other in others.iter().take(2) {
            let call = Command::Call { to: other.addr, body: body.clone() };
            cx.command(ReplyTo::Doctor(DoctorCall::Test(self.number)), call);
        }
    }

    pub(super) fn deadline(&self) -> Instant {
        if self.answer.is_some() {
            return self.began;
        }
        let next = if self.has_detour { EXAM_TIME } else { EXAM_DETOUR };
        self.packets.deadline().min(self.began + next)
    }
}

/// A test that another agent has begun.
#[derive(Debug)]
pub(super) struct Visit {
    /// Call in which the answer is given.
    pub(super) call: Option<StreamId>,
    began: Instant,
    packets: Packets,
    /// Call that shows whether a connection can be made to the agent that asks.
    pub(super) greeting: Option<StreamId>,
    unconnected: Option<String>,
    is_connected: bool,
}

impl Visit {
    pub(super) fn begin(call: Option<StreamId>, number: u64, asker: &Member, cx: &mut Cx<'_>) -> Visit {
        let addr = SocketAddr::new(asker.addr.ip(), asker.port);
        let greeting = Command::Call { to: addr, body: PeerMessage::Greet(number).encode() };
        cx.command(ReplyTo::Doctor(DoctorCall::Greeting(number)), greeting);
        let packets = Packets::new(number, addr, cx.clock.now);
        Visit { call, began: cx.clock.now, packets, greeting: None, unconnected: None, is_connected: false }
    }

    /// The agent that asks hangs up as soon as it has heard the greeting.
    pub(super) fn on_greeting(&mut self, news: &CallNews) {
        match news {
            CallNews::Lost(ExchangeError::Closed) | CallNews::Heard { .. } => self.is_connected = true,
            CallNews::Lost(why) => self.unconnected = Some(why.to_string()),
        }
    }

    /// Does what is due. Returns whether the answer was given.
    pub(super) fn on_tick(&mut self, got: impl FnOnce() -> Got, view: View<'_>, cx: &mut Cx<'_>) -> bool {
        self.packets.on_tick(cx);
        let is_over = cx.clock.now.since(self.began) >= EXAM_ANSWER;
        if is_over {
            let unconnected = self.unconnected.take().or_else(|| Some("no response".to_owned()));
            let own = host::problems(view, cx)
                .into_iter()
                .filter(Problem::is_fault)
                .map(|finding| (finding.sentence(), finding.remedy));
            let answer = Examined {
                got: got(),
                unconnected: unconnected.filter(|_| !self.is_connected),
                unix_seconds: cx.clock.unix_seconds,
                own: own.collect(),
            };
            match self.call {
                Some(call) => {
                    let body = PeerMessage::Examined(answer).encode();
                    cx.command(ReplyTo::Nobody, Command::Say { call, body });
                }
                // Other problems would not fit into a datagram.
                None => self
                    .packets
                    .send_datagram(&PeerMessage::Examined(Examined { own: Vec::new(), ..answer }), cx),
            }
            if let Some(greeting) = self.greeting {
                cx.hang_up(greeting);
            }
        }
        is_over
    }

    pub(super) fn deadline(&self) -> Instant {
        self.packets.deadline().min(self.began + EXAM_ANSWER)
    }
}

/// The error of a call to another agent; `None` if it has neither failed nor been answered.
#[derive(Clone, Debug, Default)]
pub(super) struct Unconnected(pub(super) Option<ExchangeError>);

impl fmt::Display for Unconnected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Some(error) => error.fmt(f),
            None => f.write_str("no response"),
        }
    }
}
