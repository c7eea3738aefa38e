//! What release 0.6.0 has added: version 2 of the log, relayed requests, and digests.
//!
//! Never rewrite the files in `tests/golden/0.6.0`.

use super::{hex, scripted_file};
use crate::digest::METHOD;
use crate::file::{Cursor, read};
use crate::log::Log;
use crate::state::{Command, Entry, State};
use crate::tests::{header, list, written};
use crate::wire::{Addressed, Digest, Numbered, Packet, Part, Relayed, Remedy};
use raft::eraftpb::{Message, MessageType};
use villein_core::store::kv::{Answer, Answers, Ask, Asks, ReplicaDetails, Verb};
use villein_core::store::{LogVersion, Position, Progress, Refusal, Request, encode};

const LOG: &[u8] = include_bytes!("../../../tests/golden/0.6.0/log");

/// One packet in each line: its name, a space, and its bytes in hexadecimal.
const PACKETS: &str = include_str!("../../../tests/golden/0.6.0/packets");

/// The log of 0.5.0 after its upgrade, with a long key in the snapshot and another one in an entry.
fn upgraded_file() -> (Vec<u8>, Log) {
    let (_, mut script) = scripted_file();
    let mut cursor = Cursor::default();
    script.commit(Command::Upgrade(LogVersion::LONG_KEYS));
    script.run(Verb::Set, &"s".repeat(513));
    let mut file = written(cursor.rewrite(&header(), &script.log, 0x5a17));

    let index = script.run(Verb::Set, &"e".repeat(514));
    file.extend(written(cursor.append(&script.log, index)));
    (file, script.log)
}

fn upgraded_state() -> State {
    upgraded_file().1.state.expect("the script has a state")
}

fn relayed<T>(body: T) -> Relayed<T> {
    Relayed { from: 1 << 60, to: 9, term: 4, host: "b".into(), body }
}

fn numbered<T>(body: T) -> Relayed<Numbered<T>> {
    relayed(Numbered { number: 11, version: list().version, body })
}

fn addressed<T>(body: T) -> Addressed<T> {
    Addressed { from: 1 << 60, to: 9, term: 4, body }
}

fn every_packet() -> Vec<(&'static str, Packet)> {
    let asks = Asks { run: 12, asks: vec![(13, Ask::Renew(14))], takes_parts: true };
    let details = ReplicaDetails { follows: true, ..ReplicaDetails::default() };
    let answers =
        Answers { run: 12, leads: Some(15), applied: 16, answers: vec![(13, Answer::Lost)], details };

    let upgrade = Entry { index: 1, term: 4, command: Command::Upgrade(LogVersion::LONG_KEYS) };
    let append = Message {
        msg_type: MessageType::MsgAppend,
        from: 1 << 60,
        to: 9,
        term: 4,
        entries: vec![(&upgrade).into()].into(),
        ..Message::default()
    };

    // The digest is that of a real state, because replicas of two releases that compute it differently seem to have diverged.
    let state = upgraded_state();
    let applied = Position { term: state.term, index: state.index };
    let digest = Digest { applied, method: METHOD, value: state.digest(), is_known_to_differ: false };
    let snapshot = state.encode();
    let part = Part { from: 1 << 60, to: 9, term: 4, index: state.index, length: snapshot.len(), offset: 0 };

    vec![
        ("forward", Packet::Forward(relayed(asks))),
        ("return", Packet::Return(relayed(answers))),
        ("forward-request", Packet::ForwardRequest(numbered(Request::Margin))),
        ("return-progress", Packet::ReturnResponse(numbered(Ok(Progress::default())))),
        ("return-refusal", Packet::ReturnResponse(numbered(Err(Refusal::Count)))),
        ("digest", Packet::Digest(addressed(digest))),
        ("differs-report", Packet::Differs(addressed(Remedy::Report))),
        ("differs-rebuild", Packet::Differs(addressed(Remedy::Rebuild))),
        ("upgrade", Packet::of(&append).expect("this kind is sent")),
        ("snapshot", Packet::Part(part, snapshot.into())),
    ]
}

#[test]
fn released_log_opens_with_its_long_keys() {
    let (found_header, log) = read(LOG).expect("the log is intact");
    let (_, expected) = upgraded_file();
    assert_eq!((found_header, log.hard_state), (header(), expected.hard_state));
    assert_eq!(log.state, expected.state);

    let state = log.state.expect("it has a snapshot");
    assert_eq!((state.version, state.data.usage().keys), (LogVersion::LONG_KEYS, 8));
    assert_eq!(state.digest(), upgraded_state().digest());
}

#[test]
fn same_history_is_written_as_released() {
    assert_eq!(hex(&upgraded_file().0), hex(LOG));
}

#[test]
fn released_packets_decode_and_are_sent_unchanged() {
    let mut lines = Vec::new();
    for (name, packet) in every_packet() {
        if let Packet::Part(_, snapshot) = &packet {
            assert_eq!(State::decode(snapshot), Some(upgraded_state()));
        }
        let bytes = encode(&packet);
        assert_eq!(Packet::decode(&bytes), Some(packet), "{name}");
        lines.push(format!("{name} {}", hex(&bytes)));
    }
    assert_eq!(lines, PACKETS.lines().collect::<Vec<_>>());
}
