//! Questions of any program that reaches the DNS port.
//!
//! The input consists of pieces. The byte before each says whether it is a datagram or comes on the one connection, and
//! how much time passes before.

use super::isolated::{self, IsolatedAgent};
use super::{pieces, twins};
use villein_agent::io::Input;
use villein_config::Settings;
use villein_core::config::Config as NodeConfig;
use villein_core::time::Duration;
use villein_model::domain::Domain;
use villein_model::io::{Conn, ConnEvent, Socket};

/// Longest answer in a datagram. A local client may get more, but one member does not have as many records.
const DATAGRAM: usize = 1232;

/// Seconds that pass before a piece arrives.
const PAUSES: [u64; 4] = [0, 1, 5, 60];

/// Question for the addresses of the agent, and the beginning of the right answer: one record, from who knows.
const QUESTION: &[u8] = b"\x12\x34\0\0\0\x01\0\0\0\0\0\0\x01a\x07cluster\x08internal\0\0\x01\0\x01";
const ANSWER: &[u8] = b"\x12\x34\x84\0\0\x01\0\x01\0\0\0\0";

/// Checks that each question has one answer at most, which is no longer than it may be, and that honest resolvers are
/// still answered.
pub fn names(bytes: &[u8]) {
    let node = twins::settings(1);
    let tags = [("role", "web"), ("service", "web"), ("port", "80")]
        .map(|(name, value)| (name.into(), value.into()));
    let node = NodeConfig { name: "a".into(), tags: tags.into(), ..node };
    let config = Settings { dns_zone: Domain::parse("cluster.internal").ok(), ..isolated::config(node) };
    let mut agent = IsolatedAgent::new(config);
    let (from, conn) = (twins::addr(9), Conn::Dns(1));
    agent.give(Input::Conn { conn, event: ConnEvent::Accepted { from } });
    for (how, piece) in pieces(bytes) {
        agent.pass(Duration::from_secs(PAUSES[usize::from(how >> 6)]));
        if how & 1 == 0 {
            agent.give(Input::Datagram { socket: Socket::Dns, from, bytes: piece });
            let answers = std::mem::take(&mut agent.answers);
            assert!(answers.len() <= 1, "{} answers", answers.len());
            for answer in answers {
                assert!(answer.len() <= DATAGRAM && answer[..2] == piece[..2] && answer[2] & 0x80 != 0);
            }
        } else {
            agent.give(Input::Conn { conn, event: ConnEvent::Data(piece) });
        }
    }
    check_frames(&agent.answered);
    agent.give(Input::Datagram { socket: Socket::Dns, from, bytes: QUESTION });
    let answer = agent.answers.pop().expect("an honest resolver is answered");
    assert!(answer.starts_with(ANSWER), "{}", answer.escape_ascii());
}

/// Checks that whole answers stand behind their lengths.
fn check_frames(mut written: &[u8]) {
    while let Some((length, rest)) = written.split_first_chunk::<2>() {
        let (answer, rest) = rest.split_at(usize::from(u16::from_be_bytes(*length)));
        assert!(answer.len() >= 12 && answer[2] & 0x80 != 0, "{}", answer.escape_ascii());
        written = rest;
    }
    assert!(written.is_empty());
}
