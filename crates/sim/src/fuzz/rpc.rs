//! Bytes from a client of the RPC port.
//!
//! The first byte says whether the client has done the handshake, and the length of the pieces in which its bytes
//! arrive. The other bytes are what it sends.

use std::collections::BTreeMap;

use super::isolated::{self, IsolatedAgent};
use super::twins;
use villein_agent::io::Input;
use villein_core::time::Duration;
use villein_model::io::{Caller, Conn, ConnEvent};
use villein_rpc::framing::Limits;
use villein_rpc::request::{Handshake, Stream};
use villein_rpc::{Decoder, FrameError, Objects, Request, RequestHeader, ResponseHeader};

/// Client that follows the protocol, and client that sends the fuzzed bytes.
const HONEST: u64 = 1;
const STRANGE: u64 = 2;

/// Most bytes that a client receives for each byte that it sends, and for a start without any. A `stats` request takes
/// about eight bytes, and its answer fills a page.
const WORDY: usize = 1024;

/// Checks that the requests of a client do not depend on how their bytes are split, and that other clients are still
/// served.
pub fn rpc(bytes: &[u8]) {
    let Some((how, bytes)) = bytes.split_first() else { return };
    let length = usize::from(how >> 1) + 1;
    check_decoding(bytes, length);
    let mut agent = agent();
    if how & 1 != 0 {
        greet(&mut agent, STRANGE);
    }
    for piece in bytes.chunks(length) {
        send(&mut agent, STRANGE, piece);
    }
    agent.pass(Duration::from_secs(10));
    let written = agent.written.get(&STRANGE).map_or(0, Vec::len);
    assert!(written <= WORDY * (64 + bytes.len()), "{written} bytes for {}", bytes.len());
    if agent.exit.is_none() {
        check_service(&mut agent);
    }
}

fn check_decoding(bytes: &[u8], length: usize) {
    let said = requests(bytes, length);
    assert_eq!(said, requests(bytes, bytes.len().max(1)));
    for (header, request) in said.0 {
        let mut again = Vec::new();
        request.encode(header.seq, &mut again);
        assert_eq!(requests(&again, again.len()).0, [(header, request)]);
    }
}

/// Requests in these bytes when they arrive in pieces of `length`, and the error that ends them.
fn requests(bytes: &[u8], length: usize) -> (Vec<(RequestHeader, Request)>, Option<FrameError>) {
    let (mut decoder, mut requests) = (Decoder::new(), Vec::new());
    for piece in bytes.chunks(length) {
        decoder.push(piece);
        loop {
            match decoder.next_request() {
                Ok(Some(request)) => requests.push(request),
                Ok(None) => break,
                Err(why) => return (requests, Some(why)),
            }
        }
    }
    (requests, None)
}

/// Starts an agent with a client that subscribes to everything.
fn agent() -> IsolatedAgent {
    let mut agent = IsolatedAgent::with_files(isolated::config(twins::settings(2)), BTreeMap::new());
    for client in [HONEST, STRANGE] {
        let from = twins::addr(client as u8);
        let event = ConnEvent::Client { from, caller: Caller::Owner };
        agent.give(Input::Conn { conn: Conn::Rpc(client), event });
    }
    greet(&mut agent, HONEST);
    request(&mut agent, HONEST, 1, &Request::Stream(Stream { filter: "*".into() }));
    agent
}

fn greet(agent: &mut IsolatedAgent, client: u64) {
    request(agent, client, 0, &Request::Handshake(Handshake { version: 1 }));
}

fn request(agent: &mut IsolatedAgent, client: u64, seq: u64, request: &Request) {
    let mut bytes = Vec::new();
    request.encode(seq, &mut bytes);
    send(agent, client, &bytes);
}

fn send(agent: &mut IsolatedAgent, client: u64, bytes: &[u8]) {
    if !agent.closed.contains(&client) && agent.exit.is_none() {
        agent.give(Input::Conn { conn: Conn::Rpc(client), event: ConnEvent::Data(bytes) });
    }
}

/// Checks that the honest client has received only valid objects, and still gets answers.
fn check_service(agent: &mut IsolatedAgent) {
    assert!(!agent.closed.contains(&HONEST), "the honest client was dropped");
    request(agent, HONEST, 77, &Request::Members);
    let mut objects = Objects::new(Limits::RESPONSE);
    objects.push(&agent.written[&HONEST]);
    let mut is_answered = false;
    while let Some(object) = objects.next_object().expect("an agent writes whole objects") {
        is_answered |= ResponseHeader::decode(object).is_ok_and(|header| header == ResponseHeader::ok(77));
    }
    assert!(is_answered && objects.buffered() == 0, "no answer");
}
