//! Requests of any program that reaches the HTTP port.
//!
//! The input consists of pieces for one connection. The byte before each says how much time passes before.

use super::isolated::{self, IsolatedAgent};
use super::{pieces, twins};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use villein_agent::io::{Conn, ConnEvent, Input};
use villein_core::time::Duration;

/// Seconds that pass before a piece arrives.
const PAUSES: [u64; 4] = [0, 0, 5, 70];

/// Checks that whatever a client sends, each answer begins as one of HTTP does, and that honest clients are still
/// answered. The client is on a Unix socket, and may do everything.
pub fn http(bytes: &[u8]) {
    let mut agent = IsolatedAgent::extended(isolated::config(twins::settings(1)), "{}", BTreeMap::new());
    let from = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
    let conn = Conn::Http(1);
    agent.give(Input::Conn { conn, event: ConnEvent::Accepted { from } });
    for (how, piece) in pieces(bytes) {
        agent.pass(Duration::from_secs(PAUSES[usize::from(how >> 6)]));
        agent.give(Input::Conn { conn, event: ConnEvent::Data(piece) });
    }
    assert!(agent.page.is_empty() || agent.page.starts_with(b"HTTP/1.1 "), "{}", agent.page.escape_ascii());
    agent.page.clear();
    let honest = Conn::Http(2);
    agent.give(Input::Conn { conn: honest, event: ConnEvent::Accepted { from } });
    agent.give(Input::Conn {
        conn: honest,
        event: ConnEvent::Data(b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n"),
    });
    assert!(agent.page.starts_with(b"HTTP/1.1 200 OK\r\n"), "{}", agent.page.escape_ascii());
}
