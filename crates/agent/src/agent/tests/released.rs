//! The messages between agents that release 0.6.0 has added, as it has sent them.
//!
//! The format is positional, so any change to a type in a message changes it. Never rewrite `tests/golden/messages-0.6.0`: a
//! failure here means that agents of that release no longer understand this one.

mod since_0_10;
mod since_0_7;
mod since_0_8;
mod since_0_9;

use crate::client::exec::{Proof, Selector, Statement, hash};
use villein_core::election::Role;
use villein_model::alerts::{Alert, AlertId, Exchange, Group, Ledger, State};
use villein_model::elections::ElectionView;
use villein_model::expulsion::Progress;
use villein_model::marker::Marker;
use villein_model::peer::{Offer, PeerMessage, Request, trailer};
use villein_model::problem::Severity;

/// One message in each line: its name, a space, and its bytes in hexadecimal.
const MESSAGES: &str = include_str!("../../../tests/golden/messages-0.6.0");

const NONCE: [u8; 32] = *b"0123456789abcdefghijklmnopqrstuv";

fn released(name: &str) -> Vec<u8> {
    bytes_in(MESSAGES, name)
}

/// Asserts that these are the released bytes, and returns them.
fn pinned(messages: &str, name: &str, encoded: &[u8]) -> Vec<u8> {
    let bytes = bytes_in(messages, name);
    assert_eq!(encoded, bytes, "{name}");
    bytes
}

/// Asserts that each code of a golden file is known and has its released alert ID, unless it is no longer reported.
fn assert_codes_are_released(problems: &str, removed: &[&str]) {
    let lines = problems.lines().map(|line| line.split_once(' ').expect("it has two fields"));
    for (code, id) in lines.filter(|(code, _)| !removed.contains(code)) {
        assert!(villein_model::problem::Code::parse(code).is_some(), "{code}");
        assert_eq!(format!("{:016x}", since_0_7::problem(code, false).alert_id(b"b").0), id, "{code}");
    }
}

fn bytes_in(messages: &str, name: &str) -> Vec<u8> {
    let line = messages.lines().filter_map(|line| line.split_once(' ')).find(|(found, _)| *found == name);
    let (_, digits) = line.unwrap_or_else(|| panic!("the release has no message {name}"));
    let byte = |at| u8::from_str_radix(&digits[at..at + 2], 16).expect("the file is hexadecimal");
    (0..digits.len()).step_by(2).map(byte).collect()
}

fn assert_is_released(name: &str, message: &PeerMessage<'_>) {
    let bytes = released(name);
    assert_eq!(message.encode().into_vec(), bytes, "{name}");
    assert_eq!(PeerMessage::decode(&bytes).as_ref(), Some(message), "{name}");
}

fn group() -> Group {
    Group::of([&b"sh ../notify.sh"[..]].into_iter()).expect("it has a handler")
}

#[test]
fn adverts_and_offers_decode_and_are_sent_unchanged() {
    // The fields of an advert are private, so the tests of the election pin them.
    let advert = postcard::from_bytes(&released("advert-body")).expect("it is an advert");
    assert_is_released("advert", &PeerMessage::Advert { from: b"a", duty: b"job", advert });
    for (name, is_withdrawn) in [("offer", false), ("offer-withdrawn", true)] {
        assert_is_released(name, &PeerMessage::QuorumOffer { from: b"a", duty: b"job", is_withdrawn });
    }
}

#[test]
fn election_views_decode_and_are_sent_unchanged() {
    let views = vec![ElectionView {
        offer: Offer { name: "job".into(), why: "drained".into(), is_stuck: true },
        role: Role::Idle,
        peers: vec![("b".into(), Some(Role::Leaving)), ("c".into(), None)],
        with_quorum: vec!["d".into()],
    }];
    let bytes = released("election-views");
    let decoded: Vec<ElectionView> = postcard::from_bytes(&bytes).expect("they are views");
    assert_eq!(format!("{decoded:?}"), format!("{views:?}"));
    assert_eq!(postcard::to_vec(&views), Ok(bytes));
}

/// Hosts find the other hosts of an election, and the other notifying hosts, by these entries.
#[test]
fn catalog_markers_are_unchanged() {
    for (marker, id) in [
        (Marker::Election { duty: "job".into() }.encode(), "~duty:job"),
        (Marker::Notifier(group()).encode(), "~problem:df1fa5cf8c0d662c"),
    ] {
        assert_eq!((&marker.id[..], marker.port, marker.state), (id.as_bytes(), 0, b'n'));
    }
}

#[test]
fn alerts_decode_and_are_sent_unchanged() {
    let kinds = [
        (State::Began, Severity::Warning),
        (State::Changed, Severity::Critical),
        (State::Moved, Severity::Info),
        (State::Ended, Severity::Warning),
        (State::Test, Severity::Info),
    ];
    let mut ledger = Ledger::default();
    for ((state, severity), id) in kinds.into_iter().zip(201..) {
        let alert = Alert {
            sequence: 11,
            unsent: 12,
            state,
            severity,
            began: 13,
            time: 14,
            flaps: 15,
            kind: "kind".into(),
            subject: "subject".into(),
            host: "b".into(),
            sentence: "sentence".into(),
            remedy: "remedy".into(),
            effects: vec!["effect".into()],
            details: None,
        };
        ledger.put(AlertId(id), alert);
    }
    ledger.since = Some(16);

    let exchange = Exchange {
        group: group(),
        from: "a".into(),
        ledger,
        attempt: Some(17),
        approved: None,
        digest: None,
    };
    assert_is_released("alerts", &PeerMessage::Alerts(exchange.into()));
}

#[test]
fn signed_exec_decodes_and_is_sent_unchanged() {
    let command = vec![&b"wc"[..], b"-c"];
    let run = PeerMessage::Run(Request { node: b"b", from: b"a", user: b"alice", command, input: b"input" });
    let bytes = released("run");
    assert_eq!(trailer::with_can_sign(&run, true).into_vec(), bytes);
    assert_eq!((PeerMessage::decode(&bytes), trailer::can_sign(&bytes)), (Some(run), true));

    assert_is_released("challenge", &PeerMessage::Challenge(NONCE));
    assert_is_released("proof", &PeerMessage::Proof(b"proof"));
}

/// The signature is from `ssh-keygen -Y sign`, with a key that was generated for this test.
#[test]
fn released_proof_verifies_the_same_statement() {
    let selector = Selector {
        nodes: vec!["b".into(), "c".into()],
        name: "b.*".into(),
        tags: [("role".into(), "db".into())].into(),
        services: vec!["web".into()],
        all: true,
    };
    let message = Statement {
        node: b"b",
        nonce: &NONCE,
        user: b"alice",
        command: &[b"wc", b"-c"],
        input_hash: &hash(b"input"),
        selector: &selector,
    }
    .message();
    assert_eq!(message, released("statement"));

    let bytes = released("proof-body");
    let proof = Proof::decode(&bytes).expect("it is a proof");
    assert_eq!(proof.selector, selector);
    assert!(proof.signature.verifies(&message));
    assert_eq!(proof.encode(), bytes);
}

#[test]
fn key_replacement_decodes_and_is_sent_unchanged() {
    let progress = Progress {
        obstacle: Some("why".into()),
        expelled: Some(vec!["b".into(), "c".into()]),
        new_key: Some(1 << 60),
        primary_key: 21,
    };
    assert_is_released("ask-replacement", &PeerMessage::AskReplacement);
    assert_is_released("replacement", &PeerMessage::Replacement(progress, true));
}
