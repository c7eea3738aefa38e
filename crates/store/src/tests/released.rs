//! A log and packets that release 0.5.0 has written, with every kind of command and content.
//!
//! The formats are positional, so any change to a stored or sent type changes them. Never rewrite the files in
//! `tests/golden/0.5.0`: a failure here means that real logs and peers have become unreadable.

mod since_0_6;

use super::{header, list, written};
use crate::file::{Cursor, read};
use crate::kv::Ticket;
use crate::log::{HardState, Log};
use crate::state::{Command, Entry, State};
use crate::transfer::Transfers;
use crate::wire::{Packet, Part};
use raft::eraftpb::{Message, MessageType};
use std::fmt::Write as _;
use villein_core::store::kv::{Change, Op, Session, SessionId, Verb, Write};
use villein_core::store::{Phase, Role, Seat, VoterList, encode};
use villein_core::time::{Duration, Instant};

const LOG: &[u8] = include_bytes!("../../tests/golden/0.5.0/log");

/// One packet in each line: its name, a space, and its bytes in hexadecimal.
const PACKETS: &str = include_str!("../../tests/golden/0.5.0/packets");

/// A log to which one agent writes, and whose entries are committed at once.
struct Script {
    log: Log,
    /// Every entry so far.
    entries: Vec<Entry>,
}

impl Script {
    fn next_index(&self) -> u64 {
        self.log.position().index + 1
    }

    fn commit(&mut self, command: Command) -> u64 {
        let index = self.next_index();
        let entry = Entry { index, term: self.log.hard_state.term, command };
        self.entries.push(entry.clone());
        self.log.append(vec![entry]);
        self.log.hard_state.commit = index;
        self.log.apply(index);
        index
    }

    fn write(&mut self, change: Change) -> u64 {
        let number = self.next_index() + 100;
        self.commit(Command::Write(
            Ticket { run: 0x1234_5678_9abc_def0, number },
            Write { floor: 101, after: 4, change },
        ))
    }

    fn run(&mut self, verb: Verb, key: &str) -> u64 {
        let op = Op { verb, key: key.into(), value: (&b"\0\xff binary"[..]).into(), flags: 1 << 40 };
        self.write(Change::Transaction(vec![op]))
    }

    fn create_session(&mut self, id: SessionId, ttl: Option<Duration>, deletes: bool) {
        let lock_delay = Duration::from_millis(1500);
        let session =
            Session { id, name: "job".into(), node: "a".into(), ttl, lock_delay, deletes, index: 0 };
        self.write(Change::CreateSession(session.into()));
    }

    /// Commits every command, verb and conflict. It leaves keys, tombstones, sessions, a lock and a lock delay.
    fn every_command(&mut self, prefix: &str, first_session: SessionId) {
        let key = |name: &str| format!("{prefix}/{name}");
        let [holder, expired, destroyed] = [0, 1, 2].map(|offset| first_session + offset);
        self.commit(Command::Noop);
        for list in every_list() {
            self.commit(Command::Configure(list.into()));
        }
        self.create_session(holder, Some(Duration::from_secs(30)), false);
        self.create_session(expired, None, true);
        self.create_session(destroyed, None, false);

        let created = self.run(Verb::Set, &key("größe"));
        let modified = self.run(Verb::Cas(created), &key("größe"));
        for verb in [Verb::Get, Verb::GetOrEmpty, Verb::GetTree, Verb::CheckIndex(modified)] {
            self.run(verb, &key("größe"));
        }
        for verb in [Verb::Lock(holder), Verb::Unlock(holder), Verb::Lock(holder), Verb::CheckSession(holder)]
        {
            self.run(verb, &key("lock"));
        }
        for verb in [Verb::CheckNotExists, Verb::Cas(0), Verb::Delete, Verb::Set, Verb::DeleteTree] {
            self.run(verb, &key("gone"));
        }
        let created = self.run(Verb::Set, &key("gone"));
        self.run(Verb::DeleteCas(created), &key("gone"));

        self.run(Verb::Lock(destroyed), &key("released"));
        let delay = self.write(Change::DestroySession(destroyed));
        self.commit(Command::EndDelay(delay));
        self.run(Verb::Lock(expired), &key("delayed"));

        // Each of these leaves a receipt with another conflict.
        self.run(Verb::Lock(holder), &key("delayed"));
        self.commit(Command::EndSession(expired));
        self.run(Verb::Lock(holder), &key("delayed"));
        self.run(Verb::Lock(expired), &key("lock"));
        self.run(Verb::Unlock(expired), &key("lock"));
        self.run(Verb::Get, &key("gone"));
        self.run(Verb::Cas(0), &key("lock"));
        self.run(Verb::Cas(1), &key("lock"));
    }
}

/// Lists in every phase, with seats of every role and both kinds of addresses.
fn every_list() -> [VoterList; 4] {
    let ipv6 = "[2001:db8::1]:7947".parse().expect("it is an address");
    let mut seats = list().seats;
    seats.push(Seat { is_outgoing: true, ..Seat::new("b".into(), u64::MAX, ipv6, Role::Learner) });
    seats.push(Seat { is_evicted: true, ..Seat::new("c".into(), 0, ipv6, Role::Survivor) });
    [Phase::Adopting, Phase::Recovering(Duration::from_millis(12_345)), Phase::Joint, Phase::Stable]
        .map(|phase| VoterList { phase, seats: seats.clone(), ..list() })
}

/// A file that begins with a compacted snapshot, and ends with an entry that has replaced another and is not committed.
fn scripted_file() -> (Vec<u8>, Script) {
    let mut script = Script { log: Log::default(), entries: Vec::new() };
    let mut cursor = Cursor::default();
    script.log.install(State::first(list(), None));
    script.log.hard_state = HardState { term: 2, vote: 9, ..script.log.hard_state };
    script.every_command("snapshot", 1 << 100);
    let mut file = written(cursor.rewrite(&header(), &script.log, 0x5a17));

    let first = script.next_index();
    script.log.hard_state.term = 3;
    script.every_command("entries", 1 << 101);
    file.extend(written(cursor.append(&script.log, first)));

    let index = script.next_index();
    for (term, command) in [(3, Command::EndSession(1 << 100)), (4, Command::Noop)] {
        script.log.hard_state.term = term;
        script.log.append(vec![Entry { index, term, command }]);
        file.extend(written(cursor.append(&script.log, index)));
    }
    (file, script)
}

fn every_packet() -> Vec<(String, Packet)> {
    let (_, script) = scripted_file();
    let base = Message {
        from: 1 << 60,
        to: 9,
        term: 3,
        log_term: 2,
        index: 4,
        commit: 5,
        commit_term: 1,
        context: vec![6, 7].into(),
        ..Message::default()
    };
    let step = |message: Message| Packet::of(&message).expect("this kind is sent");
    let kinds = [
        MessageType::MsgAppend,
        MessageType::MsgAppendResponse,
        MessageType::MsgHeartbeat,
        MessageType::MsgHeartbeatResponse,
        MessageType::MsgRequestPreVote,
        MessageType::MsgRequestPreVoteResponse,
        MessageType::MsgRequestVote,
        MessageType::MsgRequestVoteResponse,
        MessageType::MsgTimeoutNow,
    ];
    let mut packets = Vec::from(
        kinds.map(|msg_type| (format!("{msg_type:?}"), step(Message { msg_type, ..base.clone() }))),
    );

    let rejection = Message { msg_type: kinds[1], reject: true, reject_hint: 8, ..base.clone() };
    packets.push(("rejection".to_owned(), step(rejection)));
    let entries = script.entries.iter().filter(|entry| entry.term == 2).map(Into::into).collect();
    packets.push(("entries".to_owned(), step(Message { msg_type: kinds[0], entries, ..base })));

    let state = script.log.state.expect("the script has a state");
    let bytes = encode(&state);
    let part = Part { from: 1 << 60, to: 9, term: 4, index: state.index, length: bytes.len(), offset: 0 };
    packets.push(("snapshot".to_owned(), Packet::Part(part, bytes.into())));
    packets.push(("received".to_owned(), Packet::Received(Part { offset: 200, ..part })));
    packets
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

fn released_packet(name: &str) -> Vec<u8> {
    let line = PACKETS.lines().filter_map(|line| line.split_once(' ')).find(|(found, _)| *found == name);
    let (_, digits) = line.unwrap_or_else(|| panic!("0.5.0 has no packet {name}"));
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).expect("the file is hexadecimal");
    (0..digits.len()).step_by(2).map(byte).collect()
}

#[test]
fn released_log_opens_with_all_its_contents() {
    let (found_header, log) = read(LOG).expect("the log is intact");
    let (_, script) = scripted_file();
    assert_eq!((found_header, log.hard_state), (header(), script.log.hard_state));
    assert_eq!(
        log.since(log.applied() + 1),
        [Entry { index: log.applied() + 1, term: 4, command: Command::Noop }]
    );
    assert_eq!(log.state, script.log.state);

    let usage = log.state.expect("it has a snapshot").data.usage();
    assert_eq!((usage.keys, usage.sessions), (6, 2));
}

/// A host may be rolled back, so the released binary must read what this one writes.
#[test]
fn same_history_is_written_as_released() {
    assert_eq!(hex(&scripted_file().0), hex(LOG));
}

/// Replicas of both releases apply the same entries, and must not diverge.
#[test]
fn released_entries_lead_to_the_released_state() {
    let Some(Packet::Part(part, bytes)) = Packet::decode(&released_packet("snapshot")) else {
        panic!("it is a part of a snapshot")
    };
    let received = Transfers::default().on_part(part, &bytes, Instant::ORIGIN).expect("the part is whole");
    assert_eq!(read(LOG).expect("the log is intact").1.state, Some(received));
}

#[test]
fn released_packets_decode_and_are_sent_unchanged() {
    let packets = every_packet();
    assert_eq!(packets.len(), PACKETS.lines().count());
    for (name, packet) in packets {
        let released = released_packet(&name);
        assert_eq!(hex(&encode(&packet)), hex(&released), "{name}");
        assert_eq!(Packet::decode(&released), Some(packet), "{name}");
    }
}
