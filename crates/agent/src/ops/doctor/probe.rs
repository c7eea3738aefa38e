//! The two ends of a network test: the agent that started it, and its peer.
//!
//! Each end sends the other a few small and large packets, and opens a TCP connection. A test ends as soon as enough has
//! arrived, so only a fault waits for a timeout. Invariant: neither end waits longer than [`EXAM_TIME`].

use super::fault::EXAM_LOST;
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
use villein_model::peer::{ExamKind, Examine, Examined, Got, PeerMessage, trailer};
use villein_model::problem::Problem;

/// Pause between two small packets.
const EXAM_PACE: Duration = Duration::from_millis(20);

/// The same in a fast test, which then needs 1 Mbit/s in each direction.
const EXAM_FAST_PACE: Duration = Duration::from_millis(3);

/// Small packets for each large one. Eight large ones do not get lost by chance.
const EXAM_LARGE: u32 = 5;

/// Time after which the agent that was asked says what has arrived, even if something is missing.
const EXAM_ANSWER: Duration = Duration::from_secs(1);

/// Time for which missing packets are awaited after the answer, which may have overtaken them.
const EXAM_REORDERING: Duration = Duration::from_millis(200);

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
    pace: Duration,
    left: u32,
    next: Instant,
}

impl Packets {
    fn new(number: u64, to: SocketAddr, kind: ExamKind, now: Instant) -> Packets {
        let pace = if kind == ExamKind::Fast { EXAM_FAST_PACE } else { EXAM_PACE };
        Packets { number, to, pace, left: EXAM_PACKETS, next: now }
    }

    fn on_tick(&mut self, cx: &mut Cx<'_>) {
        if self.left == 0 || self.next > cx.clock.now {
            return;
        }
        self.left -= 1;
        self.next = cx.clock.now + self.pace;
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
    pub(super) kind: ExamKind,
    began: Instant,
    /// Time at which it is over, whatever is still missing.
    until: Instant,
    packets: Packets,
    /// Packets that have arrived from the other agent.
    pub(super) got: Got,
    /// The direct call first, then those over other members.
    pub(super) calls: Vec<StreamId>,
    /// Whether another member was asked to pass the question on.
    has_detour: bool,
    /// Whether the other agent could connect to this one.
    pub(super) is_greeted: bool,
    /// Why no connection to the other agent could be made.
    pub(super) unconnected: Option<Unconnected>,
    pub(super) answer: Option<Examined>,
    /// Seconds between the two clocks when the answer arrived. The test may end later.
    pub(super) clock_difference: u64,
}

impl Test {
    pub(super) fn begin(round: u64, number: u64, member: &Member, kind: ExamKind, cx: &mut Cx<'_>) -> Test {
        let addr = SocketAddr::new(member.addr.ip(), member.port);
        let question = Examine { node: &member.name, from: cx.node.name(), test: number };
        let body = trailer::with_exam_kind(&PeerMessage::Examine(question), kind);
        cx.command(ReplyTo::Doctor(DoctorCall::Test(number)), Command::Call { to: addr, body });
        Test {
            round,
            number,
            name: member.name.clone(),
            addr,
            kind,
            began: cx.clock.now,
            until: cx.clock.now + EXAM_TIME,
            packets: Packets::new(number, addr, kind, cx.clock.now),
            got: Got::default(),
            calls: Vec::new(),
            has_detour: false,
            is_greeted: false,
            unconnected: None,
            answer: None,
            clock_difference: 0,
        }
    }

    pub(super) fn on_call(&mut self, call: StreamId, news: &CallNews, cx: &mut Cx<'_>) {
        match news {
            CallNews::Heard { body, .. } => {
                if let Some(PeerMessage::Examined(answer)) = PeerMessage::decode(body) {
                    // The call stays open until the test is over, because its end stops the other agent's packets.
                    self.on_answer(answer, cx);
                    self.unconnected.take_if(|_| self.calls.first() == Some(&call));
                } else {
                    cx.hang_up(call);
                }
            }
            CallNews::Lost(why) if self.answer.is_none() && self.calls.first() == Some(&call) => {
                self.unconnected = Some(Unconnected(Some(why.clone())));
            }
            CallNews::Lost(_) => {}
        }
    }

    /// Takes the other agent's results. Only the first answer counts, whichever way it has taken.
    pub(super) fn on_answer(&mut self, answer: Examined, cx: &Cx<'_>) {
        if self.answer.is_some() {
            return;
        }
        self.clock_difference = cx.clock.unix_seconds.abs_diff(answer.unix_seconds);
        self.answer = Some(answer);

        // An early answer must not shorten the time that the other agent's packets have.
        let last_packet = (cx.clock.now + EXAM_REORDERING).max(self.began + EXAM_ANSWER);
        self.until = self.until.min(last_packet);
    }

    /// Does what is due. Returns whether the test is over.
    pub(super) fn on_tick(&mut self, rng: &mut Rng, cx: &mut Cx<'_>) -> bool {
        self.packets.on_tick(cx);
        let is_over = self.is_complete() || cx.clock.now >= self.until;
        if is_over {
            for call in &self.calls {
                cx.hang_up(*call);
            }
        } else if cx.clock.now >= self.detour_due() {
            self.has_detour = true;
            self.unconnected.get_or_insert(Unconnected(None));
            self.take_detour(rng, cx);
        }
        is_over
    }

    fn is_complete(&self) -> bool {
        self.answer.is_some() && is_enough(&self.got, self.kind)
    }

    fn detour_due(&self) -> Instant {
        if self.has_detour || self.answer.is_some() { Instant::NEVER } else { self.began + EXAM_DETOUR }
    }

    /// Has other members pass the question on. Without a trailer, it asks for a slow test.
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
        if self.is_complete() {
            return self.began;
        }
        self.packets.deadline().min(self.detour_due()).min(self.until)
    }
}

/// A test that another agent has begun.
#[derive(Debug)]
pub(super) struct Visit {
    /// Call in which the answer is given.
    pub(super) call: Option<StreamId>,
    kind: ExamKind,
    began: Instant,
    packets: Packets,
    /// Call that shows whether a connection can be made to the agent that asks.
    pub(super) greeting: Option<StreamId>,
    unconnected: Option<String>,
    is_connected: bool,
    has_answered: bool,
}

impl Visit {
    pub(super) fn begin(
        call: Option<StreamId>,
        number: u64,
        asker: &Member,
        kind: ExamKind,
        cx: &mut Cx<'_>,
    ) -> Visit {
        let addr = SocketAddr::new(asker.addr.ip(), asker.port);
        let greeting = Command::Call { to: addr, body: PeerMessage::Greet(number).encode() };
        cx.command(ReplyTo::Doctor(DoctorCall::Greeting(number)), greeting);
        Visit {
            call,
            kind,
            began: cx.clock.now,
            packets: Packets::new(number, addr, kind, cx.clock.now),
            greeting: None,
            unconnected: None,
            is_connected: false,
            has_answered: false,
        }
    }

    /// The agent that asks has hung up. If it has the answer, it needs no more packets.
    pub(super) fn on_call_ended(&mut self) {
        if self.has_answered {
            self.packets.left = 0;
        }
    }

    /// The agent that asks hangs up as soon as it has heard the greeting.
    pub(super) fn on_greeting(&mut self, news: &CallNews) {
        match news {
            CallNews::Lost(ExchangeError::Closed) | CallNews::Heard { .. } => self.is_connected = true,
            CallNews::Lost(why) => self.unconnected = Some(why.to_string()),
        }
    }

    /// Does what is due. `got` are the packets that have arrived. Returns whether the visit is over.
    pub(super) fn on_tick(&mut self, got: &Got, view: View<'_>, cx: &mut Cx<'_>) -> bool {
        self.packets.on_tick(cx);
        let has_sent_all = self.packets.left == 0;
        let is_late = cx.clock.now.since(self.began) >= EXAM_ANSWER;

        // The agent that asks can count lost packets only when all have been sent.
        let has_sent_enough = has_sent_all || self.kind == ExamKind::Reachability;
        let is_complete = has_sent_enough && self.is_connected && is_enough(got, self.kind);
        if !self.has_answered && (is_complete || is_late) {
            self.answer(got, view, cx);
        }

        // The packets go on after an early answer, because the first ones may have been lost.
        self.has_answered && (has_sent_all || is_late)
    }

    fn answer(&mut self, got: &Got, view: View<'_>, cx: &mut Cx<'_>) {
        self.has_answered = true;
        let unconnected = self.unconnected.take().or_else(|| Some("no response".to_owned()));
        let own = host::problems(view, cx)
            .into_iter()
            .filter(Problem::is_fault)
            .map(|finding| (finding.sentence(), finding.remedy));
        let answer = Examined {
            got: got.clone(),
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
            None => {
                self.packets
                    .send_datagram(&PeerMessage::Examined(Examined { own: Vec::new(), ..answer }), cx);
            }
        }
        if let Some(greeting) = self.greeting {
            cx.hang_up(greeting);
        }
    }

    pub(super) fn deadline(&self) -> Instant {
        self.packets.deadline().min(self.began + EXAM_ANSWER)
    }
}

/// Whether these packets clear their direction of every fault that the test looks for, whatever becomes of the others.
fn is_enough(got: &Got, kind: ExamKind) -> bool {
    let small_needed = match kind {
        ExamKind::Slow | ExamKind::Fast => EXAM_PACKETS - u32::from(EXAM_LOST) + 1,
        ExamKind::Reachability => 1,
    };
    u32::from(got.small) >= small_needed && got.large > 0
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
