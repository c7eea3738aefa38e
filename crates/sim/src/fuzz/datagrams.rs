//! Datagrams from any sender to a member of a small cluster.
//!
//! The first byte chooses the settings. The pieces follow, each after a byte that chooses the sender and the delay, and
//! whether the piece is wrapped in the cluster's own layers. With these layers, inputs reach the content of encrypted
//! packets.

use super::isolated::{self, IsolatedAgent};
use super::pieces;
use super::twins::{Twins, addr, settings};
use villein_agent::internal::io::Input as AgentInput;
use villein_agent::io::Socket;
use villein_core::io::Input;
use villein_core::time::Duration;
use villein_core::wire::message::{Message, SerfMessage};
use villein_core::wire::serf::{
    check_filter, decode, decode_conflict, decode_coordinate, decode_filter, decode_key_response,
    decode_meta, decode_serf, encode, encode_conflict, encode_coordinate, encode_filter, encode_key_response,
    encode_meta, encode_serf,
};
use villein_core::wire::{Dialect, native};

/// Milliseconds that pass before a piece arrives.
const PAUSES: [u64; 8] = [0, 0, 0, 0, 250, 1000, 5000, 20_000];

/// Most bytes of content that fit into a datagram together with the layers of the cluster.
const CONTENT: usize = 60_000;

/// Checks that a node still works after it has received these datagrams, and that an agent survives them.
pub fn datagrams(bytes: &[u8]) {
    let Some((choice, bytes)) = bytes.split_first() else { return };
    let config = settings(*choice);
    let mut agent = IsolatedAgent::new(isolated::config(config.clone()));
    let mut twins = Twins::new(&config, b"");
    twins.meet_peers();
    for (how, content) in pieces(bytes) {
        let pause = Duration::from_millis(PAUSES[usize::from(how >> 5)]);
        let from = addr(how & 3);
        let is_sealed = how & 4 != 0 && (1..=CONTENT).contains(&content.len());
        let sealed = if is_sealed { twins.seal(content) } else { content.to_vec() };
        check_codec(content);
        twins.pass(pause);
        twins.give(&Input::Datagram { from, bytes: &sealed });
        agent.pass(pause);
        agent.give(AgentInput::Datagram { socket: Socket::Gossip, from, bytes: &sealed });
    }
    twins.pass(Duration::from_secs(3));
    twins.check_service();
    agent.pass(Duration::from_secs(3));
}

/// Checks that a decoded message stays the same when it is encoded and decoded again.
fn check_codec(part: &[u8]) {
    let Ok(message) = decode(part) else { return };
    let mut again = Vec::new();
    native::encode(&message, &mut again);
    assert_eq!(decode(&again).as_ref(), Ok(&message));
    again.clear();
    encode(&message, &mut again);
    // Serf's dialect has fewer fields and leaves out the rest, so there the messages may differ.
    if native::dialect(part) == Dialect::Native {
        return assert!(decode(&again).is_ok());
    }
    assert_eq!(decode(&again).as_ref(), Ok(&message));
    match message {
        Message::User(body) => check_serf_codec(body),
        Message::Alive(alive) => {
            let tags = decode_meta(alive.meta);
            let mut again = Vec::new();
            encode_meta(&tags, 5, &mut again);
            assert_eq!(decode_meta(&again), tags);
        }
        Message::Ack(ack) => {
            let Some(Ok(coordinate)) = ack.payload.map(decode_coordinate) else { return };
            // NaN is not equal to itself, so the bytes are compared.
            let (mut once, mut twice) = (Vec::new(), Vec::new());
            encode_coordinate(&coordinate, &mut once);
            encode_coordinate(&decode_coordinate(&once).expect("our own bytes are understood"), &mut twice);
            assert_eq!(once, twice);
        }
        _ => {}
    }
}

fn check_serf_codec(body: &[u8]) {
    let Ok(message) = decode_serf(body) else { return };
    let mut again = Vec::new();
    encode_serf(&message, &mut again);
    assert_eq!(decode_serf(&again).as_ref(), Ok(&message));
    match message {
        SerfMessage::Relay(relay) => check_serf_codec(relay.inner),
        SerfMessage::Query(query) => {
            for bytes in query.filters {
                let Ok(filter) = decode_filter(bytes) else { continue };
                assert_eq!(check_filter(bytes), Ok(()));
                let mut again = Vec::new();
                encode_filter(&filter, &mut again);
                assert_eq!(decode_filter(&again).as_ref(), Ok(&filter));
            }
        }
        SerfMessage::Response(response) => {
            let Some(payload) = response.payload else { return };
            if let Ok(answer) = decode_key_response(payload) {
                let mut again = Vec::new();
                encode_key_response(&answer, &mut again);
                assert_eq!(decode_key_response(&again).as_ref(), Ok(&answer));
            }
            if let Ok(record) = decode_conflict(payload) {
                let mut again = Vec::new();
                encode_conflict(record.as_ref(), &mut again);
                assert_eq!(decode_conflict(&again), Ok(record));
            }
        }
        _ => {}
    }
}
