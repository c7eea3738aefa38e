//! One replica, whose disk takes no time, with its peers and clients in the test's hands.

use super::{header, list, packet, seat, written};
use crate::file::Cursor;
use crate::log::Log;
use crate::replica::{Action, Input, Replica};
use crate::state::State;
use crate::wire::Packet;
use raft::eraftpb::{Message, MessageType};
use villein_core::store::kv::{Answer, Ask, Asks, Change, Op, Verb, Write};
use villein_core::store::{Open, Phase, ReplicaId, Seat, ToAgent, ToReplica, VoterList};
use villein_core::time::{Duration, Instant};

pub(super) const OWN: ReplicaId = 9;

pub(super) struct Single {
    pub(super) replica: Replica,
    now: Instant,
    /// What it has sent to other replicas, and its answers, each with the number of its question.
    pub(super) sent: Vec<Message>,
    pub(super) answers: Vec<(u64, Answer)>,
}

impl Single {
    /// The leader of itself and of these voters, which have voted for it and acknowledged nothing.
    pub(super) fn leader(others: &[ReplicaId]) -> Single {
        let seats = [OWN].iter().chain(others).map(|id| Seat { id: *id, ..seat(&id.to_string()) }).collect();
        let mut log = Log::default();
        log.install(State::first(
            VoterList { seats, phase: Phase::Stable, pins: Vec::new(), ..list() },
            None,
        ));
        let file = written(Cursor::default().rewrite(&header(), &log, 1));
        let open =
            Open { name: "a".into(), id: Some(OWN), log: Some(header().log), shared: None, seed: [6; 32] };
        let now = Instant::ORIGIN;
        let replica = Replica::open(&open, Some(&file), now, &mut Vec::new()).expect("it opens");
        let mut single = Single { replica, now, sent: Vec::new(), answers: Vec::new() };
        single.give(Input::Written);
        if let Some(&from) = others.first() {
            single.receive(&Message {
                msg_type: MessageType::MsgTimeoutNow,
                from,
                to: OWN,
                term: 1,
                ..Message::default()
            });
        }
        for &from in others {
            single.receive(&response(MessageType::MsgRequestVoteResponse, from));
        }
        single
    }

    fn give(&mut self, input: Input) {
        let mut out = Vec::new();
        self.replica.handle(self.now, input, &mut out);
        let mut has_written = false;
        for action in out {
            match action {
                Action::Disk(_) => has_written = true,
                Action::ToAgent(ToAgent::Answers { answers, .. }) => self.answers.extend(answers.answers),
                Action::ToAgent(ToAgent::Packet { bytes, .. } | ToAgent::OrderedPacket { bytes, .. }) => {
                    if let Some(Packet::Step(step)) = Packet::decode(&bytes) {
                        self.sent.push(step.into_message());
                    }
                }
                Action::ToAgent(_) => {}
                Action::Exit(_, why) => panic!("the replica exits: {why:?}"),
            }
        }
        if has_written {
            self.give(Input::Written);
        }
    }

    pub(super) fn tick(&mut self) {
        self.now = self.replica.deadline().expect("it runs");
        self.give(Input::Tick);
    }

    pub(super) fn age(&self) -> Duration {
        self.now.since(Instant::ORIGIN)
    }

    pub(super) fn receive(&mut self, message: &Message) {
        self.give(Input::FromAgent(ToReplica::Packet {
            from: message.from.to_string().into(),
            bytes: packet(message).into(),
        }));
    }

    pub(super) fn ask(&mut self, number: u64, ask: Ask) {
        let asks = Asks { run: 1, asks: vec![(number, ask)], takes_parts: false };
        self.give(Input::FromAgent(ToReplica::Asks { from: "client".into(), asks }));
    }

    pub(super) fn set(&mut self, number: u64, key: &str, bytes: usize) {
        let op = Op { value: vec![0; bytes].into(), ..Op::new(Verb::Set, key.into()) };
        let after = self.replica.log().applied();
        self.ask(number, Ask::Write(Write { floor: number, after, change: Change::Transaction(vec![op]) }));
    }
}

/// A response in the term of [`Single::leader`].
pub(super) fn response(msg_type: MessageType, from: ReplicaId) -> Message {
    Message { msg_type, from, to: OWN, term: 2, ..Message::default() }
}
