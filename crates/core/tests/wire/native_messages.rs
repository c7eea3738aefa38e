//! Messages between agents of Villein have the bytes that released versions read and write.
//!
//! `released/native-64.txt` holds one message of each kind as release 0.1.0 writes it. A change here needs another
//! version byte, and members of older releases must go on getting this one.

use std::collections::BTreeMap;
use std::fmt::Write;
use villein_core::wire::message::*;
use villein_core::wire::native;
use villein_core::wire::serf::{Codec, Settings, Side, StreamReader, decode};

const RELEASED: &str = include_str!("../released/native-64.txt");

/// Messages that were added after release 0.1.0.
const ADDED: &str = "tell 4009046e657773
stream-call 4000000017070861206e756d62657207616e6f74686572020372756e
absent 40080906047765623201c0cf24
noted 40080a060477656231
mention 40080bac02effdb6f50d";

const VIEW: View = View { members: 0x1234_5678, event_ltime: 300, events: 7 };
const ADDR: &[u8] = &[10, 0, 0, 11];
const META: &[u8] = b"\xff\x81\xa4role\xa3web";
const VERSIONS: &[u8] = &[1, 6, 2, 2, 5, 5];

fn source() -> Source<'static> {
    Source { addr: ADDR, port: 7946, node: b"web1" }
}

fn packets() -> Vec<(&'static str, Message<'static>)> {
    let accusation = Accusation { incarnation: 9, node: b"web2", from: b"web1" };
    let alive = Alive { incarnation: 3, node: b"web1", addr: ADDR, port: 7946, meta: META, vsn: VERSIONS };
    let ping = IndirectPing { seq: 8, target: ADDR, port: 7946, node: b"web2", nack: true, source: source() };
    vec![
        ("ping", Message::Ping(Ping { seq: 7, node: b"web2", source: source(), view: VIEW })),
        ("indirect-ping", Message::IndirectPing(ping)),
        ("ack", Message::Ack(Ack { seq: 7, payload: Some(b"\x02where"), view: VIEW })),
        ("nack", Message::Nack(Nack { seq: 8 })),
        ("suspect", Message::Suspect(accusation.clone())),
        ("alive", Message::Alive(alive)),
        ("dead", Message::Dead(accusation)),
        ("left", Message::Dead(Accusation { incarnation: 9, node: b"web2", from: b"web2" })),
        ("user", Message::User(b"\x03 of Serf")),
        ("tell", Message::Tell(b"news")),
    ]
}

fn events() -> Vec<(&'static str, Message<'static>)> {
    let query = Query {
        ltime: 12,
        id: 99,
        addr: ADDR,
        port: 7946,
        source_node: b"web1",
        filters: vec![b"\x00\x91\xa4web2"],
        flags: flags::ACK,
        relay_factor: 2,
        timeout_ns: 16_000_000_000,
        name: b"uptime",
        payload: None,
    };
    let response = Response { ltime: 12, id: 99, from: b"web2", flags: 0, payload: Some(b"up 3 days") };
    let relay = Relay { addr: ADDR, port: 7946, name: b"web1", inner: b"\x05inside" };
    let event = UserEvent { ltime: 300, name: b"deploy", payload: Some(b"1.2"), coalesce: true };
    let state = SerfState {
        ltime: 5,
        event_ltime: 301,
        query_ltime: 13,
        status_ltimes: vec![(b"web1", 4), (b"web2", 5)],
        left_members: vec![b"web3"],
        events: vec![EventSlot { ltime: 300, events: vec![(b"deploy", Some(b"1.2")), (b"ping", None)] }],
    };
    let messages = vec![
        ("leave-intent", SerfMessage::Leave(LeaveIntent { ltime: 6, node: b"web2", prune: true })),
        ("join-intent", SerfMessage::Join(JoinIntent { ltime: 6, node: b"web2" })),
        ("serf-state", SerfMessage::PushPull(state)),
        ("user-event", SerfMessage::UserEvent(event)),
        ("query", SerfMessage::Query(query)),
        ("response", SerfMessage::Response(response)),
        ("relay", SerfMessage::Relay(relay)),
        ("offer", SerfMessage::Offer(Offer { ltime: 300, print: 0xdead_beef })),
        ("fetch", SerfMessage::Fetch(Fetch { ltime: 300, print: 0xdead_beef, node: b"web1" })),
        (
            "absent",
            SerfMessage::Absent(Absent {
                ltime: 6,
                node: b"web2",
                cause: Cause::Shutdown,
                within_ms: 600_000,
            }),
        ),
        ("mention", SerfMessage::Mention(Offer { ltime: 300, print: 0xdead_beef })),
        ("noted", SerfMessage::Noted(JoinIntent { ltime: 6, node: b"web1" })),
    ];
    messages.into_iter().map(|(name, message)| (name, Message::Serf(message))).collect()
}

fn streams() -> Vec<(&'static str, StreamMessage<'static>)> {
    let node = PushNode {
        incarnation: 3,
        name: b"web2",
        addr: ADDR,
        port: 7946,
        meta: META,
        state: 2,
        vsn: VERSIONS,
    };
    let state = PushPull { join: true, nodes: vec![node], user_state: b"\x40\x08\x02and more" };
    let events = EventSums { from: 17, parts: vec![0, 5] };
    let summary = Summary { groups: vec![1, 0, 300], view: VIEW, events: events.clone() };
    let difference = Difference { groups: vec![2], events: Some(events), state: state.clone() };
    vec![
        ("stream-push-pull", StreamMessage::PushPull(state)),
        ("stream-user", StreamMessage::User(b"\x40\x08\x05answer")),
        ("stream-ping", StreamMessage::Ping(Ping { seq: 7, node: b"web2", source: source(), view: VIEW })),
        ("stream-ack", StreamMessage::Ack(Ack { seq: 7, payload: None, view: VIEW })),
        ("stream-err", StreamMessage::Err(b"it was cut")),
        ("stream-summary", StreamMessage::Summary(summary)),
        ("stream-difference", StreamMessage::Difference(difference)),
        (
            "stream-call",
            StreamMessage::Call(Words { to: b"a number", from: b"another", count: 2, body: b"run" }),
        ),
    ]
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        write!(text, "{byte:02x}").expect("a string takes everything");
        text
    })
}

fn bytes(hex: &str) -> Vec<u8> {
    let digits: Vec<u8> =
        hex.chars().map(|digit| digit.to_digit(16).expect("a hexadecimal digit") as u8).collect();
    digits.chunks(2).map(|pair| pair[0] << 4 | pair[1]).collect()
}

#[test]
fn every_message_is_written_and_read_as_released() {
    let mut released: BTreeMap<&str, &str> =
        RELEASED.lines().chain(ADDED.lines()).filter_map(|line| line.split_once(' ')).collect();
    let mut take = |name: &str, written: &[u8]| {
        let wanted = released.remove(name).unwrap_or_else(|| panic!("missing: {name} {}", hex(written)));
        assert_eq!(hex(written), wanted, "{name}");
        bytes(wanted)
    };
    for (name, message) in packets().into_iter().chain(events()) {
        let mut written = Vec::new();
        native::encode(&message, &mut written);
        assert_eq!(decode(&take(name, &written)), Ok(message), "{name}");
    }
    for (name, message) in streams() {
        let mut written = Vec::new();
        native::encode_stream(&message, &mut written);
        let mut reader = StreamReader::new(Side::Accepted);
        reader.push(&take(name, &written)).expect("it is short");
        assert!(reader.poll(&mut Codec::new(Settings::default())).expect("it is whole"), "{name}");
        assert_eq!(reader.message(), Ok(message), "{name}");
    }
    assert!(released.is_empty(), "nothing here makes these: {:?}", released.keys());
}

#[test]
fn absent_members_are_encoded_after_the_state() {
    let word = |node, cause, within_ms| Absent { ltime: 6, node, cause, within_ms };
    let all = Absentees(vec![word(b"a", Cause::Restart, 300), word(b"b", Cause::Leave, 0)]);
    let mut written = Vec::new();
    native::encode_absentees(&Absentees::default(), &mut written);
    assert_eq!(hex(&written), "", "a state without any is that of Serf");
    native::encode_absentees(&all, &mut written);
    assert_eq!(hex(&written), "400206016100ac020601620200");
    assert_eq!(native::decode_absentees(&written), all);
    for cut in 0..written.len() {
        assert_eq!(native::decode_absentees(&written[..cut]), Absentees::default(), "{cut}");
    }
}
